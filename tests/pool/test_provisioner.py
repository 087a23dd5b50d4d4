"""DeerFlow's own provisioner program, unchanged, as the backend of two pools on a real node.

Only the Kubernetes API is a stand-in. The program gets an empty environment and a kubeconfig that
names the stand-in, so it reaches nothing else. Nothing of DeerFlow is kept here.
"""
import contextlib
import json
import pathlib
import subprocess
import tempfile
import urllib.request

import pytest

from test_containers import error_of
from harness import Cluster, check, free_port, wait_until
from kubernetes_api import KubernetesApi
from tenure.sandbox import (
    BackendError, Config, DeerFlowBackend, Layout, Mount, Pool, Spec, Support,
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


def life_cycle(api, make_pool):
    first, second = make_pool(), make_pool()
    uid = uid_in_turn(first, "alice", "chat")
    check(uid_in_turn(first, "alice", "chat") == uid_in_turn(second, "alice", "chat") == uid,
          "the sandbox was not reused")
    api.fails_to_read_pods = True
    check(uid_in_turn(first, "alice", "chat") == uid, "an error of the API has replaced it")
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
    reaper = make_pool(idle_timeout_ms=0)
    wait_until(lambda: list(api.live_pods()) == ["sandbox-0123456789abcdef"],
               "the orphans are adopted and reaped, and DeerFlow's own sandbox stays", 120, 0.1)
    check(len(api.services) == 1, f"Services were left: {list(api.services)}")
    reaper.shutdown()


def specifications(api, make_pool, root):
    layout = Layout(root, shared=[])
    acp = layout.path("carol", "chat", "workspace").parents[1] / "acp-workspace"
    specs = [layout("carol", "chat").extend(
        mounts=[Mount(acp, "/mnt/acp-workspace", read_only=True)],
        options={"provision_lark_cli_runtime": True})]
    acp.mkdir()
    pool = make_pool(spec=lambda *_: specs[-1], mounts=True)
    found = pool.capabilities()
    is_supported = found.support is Support.SUPPORTED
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
    return found


@pytest.mark.long_only
def case_provisioner(pytestconfig):
    checkout = pytestconfig.getoption("deerflow", None)
    if not checkout:
        pytest.skip("needs --deerflow CHECKOUT")
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        api, cluster = stack.enter_context(KubernetesApi()), stack.enter_context(Cluster(1))
        url = stack.enter_context(running(pathlib.Path(checkout).resolve(), api, folder))

        def make_pool(spec=None, mounts=False, **settings):
            config = Config(grace_ms=3000, reconcile_interval_ms=1000, **settings)
            return stack.enter_context(Pool(
                DeerFlowBackend(url, api_key=API_KEY, mounts=mounts), config, spec=spec,
                socket_path=cluster.nodes[0].socket_path))

        check(get(f"{url}/api/sandboxes", {"sandbox_id": "0123456789abcdef", "thread_id": "t"}),
              "the provisioner creates nothing")
        life_cycle(api, make_pool)
        found = specifications(api, make_pool, folder / "deer-flow")
    return f"acquired, reused, adopted and reaped; {found.support.value}, contract {found.contract}"
