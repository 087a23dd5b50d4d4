"""DeerFlow's own provisioner program, unchanged, as the backend of two pools on a real node.

Only the Kubernetes API is a stand-in. The program gets an empty environment and a kubeconfig that
names the stand-in, so it reaches nothing else. Nothing of DeerFlow is kept here.
"""
import asyncio
import contextlib
import dataclasses
import json
import pathlib
import subprocess
import tempfile
import time
import urllib.request

import pytest

from test_containers import error_of
from harness import Cluster, check, free_port, wait_until
from kubernetes_api import CRASH_LOOP, RUNNING, KubernetesApi
from tenure import InvalidError
from tenure.sandbox import (
    BackendError, Config, DeerFlowBackend, EndReason, Layout, Mount, NotReadyError, Pool, Spec,
    Support,
)

PROGRAM = "docker/provisioner/app.py"
API_KEY = "key-of-this-test"
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def get(url, body=None):
    headers = {"X-API-Key": API_KEY, "Content-Type": "application/json"}
    request = urllib.request.Request(url, body and json.dumps(body).encode(), headers)
    with contextlib.suppress(OSError), DIRECT.open(request, timeout=60) as response:
        return json.load(response)


@contextlib.contextmanager
def running(checkout, api, folder):
    (folder / "app.py").write_bytes((checkout / PROGRAM).read_bytes())
    (folder / "kubeconfig").write_text(json.dumps({
        "current-context": "test", "users": [],
        "contexts": [{"name": "test", "context": {"cluster": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": api.url}}]}))
    environment = {"KUBECONFIG_PATH": folder / "kubeconfig",
                   "NODE_HOST": "127.0.0.1", "PROVISIONER_API_KEY": API_KEY,
                   "SANDBOX_IMAGE": "never-pulled", "USERDATA_PVC_NAME": "files",
                   "DEER_FLOW_HOST_BASE_DIR": folder / "deer-flow", "LARK_CLI_INIT_IMAGE": "init"}
    port = free_port()
    command = [checkout / "backend/.venv/bin/python", "-m", "uvicorn", "app:app", f"--port={port}"]
    with open(folder / "log", "wb") as log, subprocess.Popen(
            command, cwd=folder, env=environment, stdout=log, stderr=log) as process:
        try:
            url = f"http://127.0.0.1:{port}"
            wait_until(lambda: process.poll() is not None or get(f"{url}/health"), "it starts", 120)
            check(process.poll() is None, "the provisioner has exited")
            yield url
        except BaseException:
            print((folder / "log").read_text()[-3000:])
            raise
        finally:
            process.kill()


def uid_in_turn(pool, *pair):
    """The Pod's UID, as the sandbox itself tells it."""
    with pool.turn(*pair) as turn:
        uid = get(turn.url)
    check(uid, "a sandbox that does not answer was handed out")
    return uid


@dataclasses.dataclass
class Bed:
    """`source` is the provisioner's program, from which the cases learn what to expect of it."""

    api: KubernetesApi
    url: str
    source: str
    root: pathlib.Path
    socket_path: str
    stack: contextlib.ExitStack

    def backend(self, **options):
        return DeerFlowBackend(self.url, api_key=API_KEY, **options)

    def pool(self, spec=None, mounts=False, **settings):
        config = Config(**{"grace_ms": 3000, "reconcile_interval_ms": 1000, **settings})
        return self.stack.enter_context(
            Pool(self.backend(mounts=mounts), config, spec=spec, socket_path=self.socket_path))

    def pod_name(self):
        (name,) = self.api.live_pods()
        return name


@contextlib.contextmanager
def provisioned(pytestconfig):
    if not (checkout := pytestconfig.getoption("deerflow", None)):
        pytest.skip("needs --deerflow CHECKOUT")
    checkout = pathlib.Path(checkout).resolve()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        api, cluster = stack.enter_context(KubernetesApi()), stack.enter_context(Cluster(1))
        url = stack.enter_context(running(checkout, api, folder))
        yield Bed(api, url, (checkout / PROGRAM).read_text(), folder / "deer-flow",
                  cluster.nodes[0].socket_path, stack)


def life_cycle(bed):
    check(get(f"{bed.url}/api/sandboxes", {"sandbox_id": "0123456789abcdef", "thread_id": "t"}),
          "the provisioner creates nothing")
    api, first, second = bed.api, bed.pool(), bed.pool()
    uid = uid_in_turn(first, "alice", "chat")
    check(uid_in_turn(first, "alice", "chat") == uid_in_turn(second, "alice", "chat") == uid,
          "the sandbox was not reused")
    api.fails_to_read_pods = True
    check(uid_in_turn(second, "alice", "chat") == uid, "an error of the API has replaced it")
    api.fails_to_read_pods = False
    check(api.created_count == 2, "one Pod for DeerFlow's gateway and one for the pool")

    with first.turn("alice", "chat") as turn:
        check(first.destroy(turn.instance), "it was not destroyed")
    check(uid_in_turn(first, "alice", "chat") != uid, "the terminating Pod was handed out")
    uid_in_turn(first, "../Bob,:", "chat")
    uid_in_turn(first, "alice", None)
    paths = [mount["subPath"] for pod in api.live_pods().values()
             for mount in pod["spec"]["containers"][0]["volumeMounts"] if "subPath" in mount]
    check(len(set(paths)) == len(paths) >= 3 and ".." not in str(paths), f"workspaces: {paths}")

    check(first.shutdown(stop=False) == second.shutdown(stop=False) == 0, "a lease was kept")
    reaper = bed.pool(idle_timeout_ms=0)
    wait_until(lambda: list(api.live_pods()) == ["sandbox-0123456789abcdef"],
               "the orphans are adopted and reaped, and DeerFlow's own sandbox stays", 120, 0.1)
    check(len(api.services) == 1, f"Services were left: {list(api.services)}")
    reaper.shutdown()


def specifications(bed):
    api, root = bed.api, bed.root
    layout = Layout(root, shared=[])
    acp = layout.path("carol", "chat", "workspace").parents[1] / "acp-workspace"
    specs = [layout("carol", "chat").extend(
        mounts=[Mount(acp, "/mnt/acp-workspace", read_only=True)],
        options={"provision_lark_cli_runtime": True})]
    acp.mkdir()
    pool = bed.pool(spec=lambda *_: specs[-1], mounts=True)
    is_supported = pool.capabilities().support is Support.SUPPORTED
    with pool.turn("carol", "chat") as turn:
        check(turn.has_mounts == is_supported, "has_mounts is wrong")
    if is_supported:
        pod = api.live_pods()[f"sandbox-tenure-{turn.id}"]["spec"]
        mounts = {one["mountPath"]: one for one in pod["containers"][0]["volumeMounts"]}
        check(root.parent / mounts["/mnt/user-data"]["subPath"] / "outputs"
              == layout.path("carol", "chat", "outputs"), f"another workspace: {mounts}")
        check(mounts["/mnt/acp-workspace"]["readOnly"] and pod["initContainers"], f"got {pod}")
        check(root.parent / mounts["/mnt/acp-workspace"]["subPath"] == acp, f"got {mounts}")
        specs.append(Spec(mounts=[Mount(root / "other", "/etc")]))
        count = api.created_count
        message = error_of(BackendError, lambda: pool.acquire("carol", "chat"))
        check("/etc" in message and api.created_count == count, message)
    check(pool.shutdown() == 0, "a sandbox was left")


def a_turn_follows_a_stop(bed):
    pool = bed.pool()
    uid = uid_in_turn(pool, "alice", "chat")
    check(pool.destroy("alice", "chat") and bed.api.terminating, "no Pod terminates")
    check(uid_in_turn(pool, "alice", "chat") != uid, "the terminating Pod was handed out")
    check(pool.shutdown() == 0 and not bed.api.services, "a Service was left")


def eviction(bed, seconds, reason):
    pool = bed.pool()
    uid_in_turn(pool, "alice", "chat")
    bed.api.evict(bed.pod_name(), seconds)
    wait_until(lambda: not bed.api.services, "the Service is removed", 20)
    wait_until(lambda: pool.end_counts[reason] == 1, f"the end is reported as {reason}")


def an_evicted_pod_leaves_no_service(bed):
    eviction(bed, 0, EndReason.VANISHED)


def a_pod_that_terminates_is_dead(bed):
    eviction(bed, 30, EndReason.DIED)


def the_successor_of_an_evicted_pod_stays(bed):
    """The second pool has never seen the first Pod, so its own Pod gets the old Service."""
    first = bed.pool(reconcile_interval_ms=60_000)
    uid = uid_in_turn(first, "alice", "chat")
    bed.api.evict(bed.pod_name())
    second = bed.pool()
    with second.turn("alice", "chat") as turn:
        for pool in (first, second):
            pool.reconcile()
            pool.reap()
        check(get(turn.url) not in (None, uid), "the new Pod does not answer")
    bed.api.evict(bed.pod_name())
    wait_until(lambda: not bed.api.services, "the Service is removed", 20)


def a_late_stop_spares_the_new_pod(bed):
    pool = bed.pool()
    with pool.turn("alice", "chat") as old:
        pool.destroy(old.instance)
    with pool.turn("alice", "chat") as turn:
        uid = get(turn.url)
        error_of(BackendError, lambda: asyncio.run(bed.backend().stop(old.instance)))
        check(uid and get(turn.url) == uid, "the new Pod was deleted")


def variables(bed):
    env = {"TOKEN": "secret"}
    pool = bed.pool(spec=lambda *_: Spec(env=env))
    if "environment=req.environment" not in bed.source:
        message = error_of(InvalidError, lambda: pool.acquire("alice", "chat"))
        check("environment" in message and not bed.api.pods, message)
        return
    uid_in_turn(pool, "alice", "chat")
    found = bed.api.pods[bed.pod_name()]["spec"]["containers"][0]["env"]
    check(found == [{"name": "TOKEN", "value": "secret"}], f"the Pod has {found}")
    env["a.b"] = "1"
    message = error_of(BackendError, lambda: pool.acquire("alice", "chat"))
    check("a.b" in message and "secret" not in message, message)


def a_crash_loop(bed):
    is_reported = "sandbox_crash_looping" in bed.source
    pool, began_s = bed.pool(ready_timeout_ms=60_000 if is_reported else 2000), time.monotonic()
    bed.api.started_status = CRASH_LOOP
    message = error_of(NotReadyError, lambda: pool.acquire("alice", "chat"))
    check(time.monotonic() - began_s < 20, f"the acquire has waited: {message}")
    check(("crash loop" in message) == is_reported and not bed.api.services, message)
    bed.api.started_status = RUNNING
    uid_in_turn(pool, "alice", "chat")


@pytest.mark.long_only
@pytest.mark.parametrize("play", [
    life_cycle, specifications, a_turn_follows_a_stop, an_evicted_pod_leaves_no_service,
    a_pod_that_terminates_is_dead, the_successor_of_an_evicted_pod_stays,
    a_late_stop_spares_the_new_pod, variables, a_crash_loop,
])
def case_provisioner(pytestconfig, play):
    with provisioned(pytestconfig) as bed:
        play(bed)
