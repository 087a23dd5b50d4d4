"""The HTTP backend against a provisioner on loopback, the Docker backend against a scripted
command, and bad settings. tests/pool runs the Docker backend on a real engine."""

import asyncio
import contextlib
import dataclasses
import http.server
import json
import socket
import subprocess
import sys
import threading
import urllib.parse
import uuid

import pytest
from sandbox_bed import ID, IDENTITY, PAIR, both_faces, warm

from tenure import InvalidError
from tenure.sandbox import (
    AsyncPool, BackendError, Config, DeerFlowBackend, DockerBackend, Health, HttpBackend, Instance,
    MemoryBackend, Presence, Spec,
)
from tenure.sandbox.backend import BoundedBackend, is_unreachable, may_take_effect
from tenure.testing import MemoryNode

PREFIX = "/api/v1/namespaces/blue/sandboxes"


class Provisioner(http.server.BaseHTTPRequestHandler):
    """The protocol of sandbox/remote.py. `server.raw` is sent in place of an answer."""

    def serve(self):
        server, url = self.server, urllib.parse.urlsplit(self.path)
        body = self.rfile.read(int(self.headers["Content-Length"]))
        server.authorization = self.headers["Authorization"]
        sandboxes, key = server.sandboxes, url.path.removeprefix(PREFIX).lstrip("/")
        if self.command == "PUT":
            sandboxes.setdefault(key, {"id": key, "incarnation": uuid.uuid4().hex, "url": "u:1",
                                       "health": "ready", **json.loads(body)})
        elif key in sandboxes and url.query == f"incarnation={sandboxes[key].get('incarnation')}":
            del sandboxes[key]
        found = {"sandbox": sandboxes.get(key)} if key else {"sandboxes": [*sandboxes.values()]}
        self.wfile.write(server.raw or answer(**found))

    do_GET = do_PUT = do_DELETE = serve


def answer(status=200, **fields):
    body = json.dumps({"version": 1, "namespace": "blue", **fields})
    return (f"HTTP/1.1 {status} X\r\nTransfer-Encoding: chunked\r\n\r\n"
            f"{len(body):x}\r\n{body}\r\n0\r\n\r\n").encode()


@contextlib.contextmanager
def provisioner():
    with http.server.HTTPServer(("127.0.0.1", 0), Provisioner) as server:
        server.sandboxes, server.raw = {}, None
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server, HttpBackend(f"http://127.0.0.1:{server.server_port}/api/",
                                      namespace="blue", headers={"Authorization": "Bearer test"})
        finally:
            server.shutdown()


@both_faces
async def test_remote_discovery_carries_the_verified_identity(bed):
    with provisioner() as (server, backend):
        created = await warm(bed.pool(backend))
        second = bed.pool(backend)
        found = await second.acquire(*PAIR)
        assert found.instance == created.instance == Instance(
            "http:blue", ID, server.sandboxes[ID]["incarnation"], IDENTITY, "u:1")
        assert await second.shutdown(stop=True) == 0
        assert not server.sandboxes and server.authorization == "Bearer test"


@both_faces
async def test_a_remote_sandbox_is_validated_before_each_reuse(bed):
    with provisioner() as (server, backend):
        pool = bed.pool(backend)
        old = await pool.acquire(*PAIR)
        server.sandboxes[ID]["url"] = "u:2"
        assert (await warm(pool)).handle.url == "u:2" and old.holds()
        server.sandboxes[ID]["incarnation"] = "recreated"
        assert (await warm(pool)).instance.incarnation == "recreated"
        assert old.handle.is_closed and not old.holds()
        await backend.stop(old.instance)
        assert ID in server.sandboxes


@pytest.mark.slow
@both_faces
async def test_an_unverifiable_answer_is_no_discovery(bed):
    with provisioner() as (server, backend):
        server.sandboxes[ID] = {"id": ID, "url": "u:1", "health": "ready"}
        with pytest.raises(BackendError, match="unverifiable.*incarnation"):
            await bed.pool(backend).acquire(*PAIR)
        other = await backend.create("other", IDENTITY)
        assert await backend.list() == [other] and ID in server.sandboxes


@both_faces
async def test_only_the_provisioners_own_answer_means_absent(bed):
    with provisioner() as (server, backend):
        pool, instance = bed.pool(backend), await backend.create(ID, IDENTITY)
        for server.raw in (
            answer(404, sandbox=None), answer(sandbox=None, namespace="green"),
            answer(sandbox=None, version=2), answer(), answer(sandbox=None)[:-12], b"nonsense",
            b"HTTP/1.0 200 OK\r\n\r\n[]", answer(sandbox=7),
            answer(sandbox={**dataclasses.asdict(instance), "id": "other"}),
            answer(sandbox={**dataclasses.asdict(instance), "health": "fine"}),
        ):
            assert (await pool.locate(instance)).presence is Presence.UNKNOWN, server.raw
            with pytest.raises(BackendError):
                await backend.stop(instance)
        server.raw = answer(sandbox=dataclasses.asdict(instance))
        with pytest.raises(BackendError, match="still has"):
            await backend.stop(instance)
        server.raw = answer(sandbox=None)
        assert (await pool.locate(instance)).presence is Presence.ABSENT


@both_faces
async def test_a_create_keeps_its_slot_if_the_provisioners_answer_was_lost(bed):
    with provisioner() as (server, backend):
        pool, create, used = bed.pool(backend, fleet_capacity=9), backend.create, []

        async def create_with_answer(*arguments):
            server.raw = raw
            try:
                return await create(*arguments)
            finally:
                server.raw = None
                server.sandboxes.clear()  # it has not appeared yet
        backend.create = create_with_answer
        for raw in (answer(400), answer(504), answer(502), answer(sandbox=None)[:-12]):
            with pytest.raises(BackendError):
                await pool.acquire("alice")
            used.append(bed.peer.describe("quota/fleet").used)
        assert used == [0, 1, 2, 3]


@pytest.mark.slow
def test_a_shutdown_at_exit_reaches_a_provisioner_by_its_name(environment):
    program = """if True:
        import atexit, sys, tenure.sandbox as sandbox
        backend = sandbox.HttpBackend(sys.argv[1], namespace="blue")
        pool = sandbox.Pool(backend, socket_path=sys.argv[2])
        atexit.register(lambda: print(pool.shutdown()))
        pool.acquire("alice", "thread-1").release()
    """
    with provisioner() as (server, _), MemoryNode() as node:
        url = f"http://localhost:{server.server_port}/api"
        left = subprocess.check_output([sys.executable, "-c", program, url, node.socket_path],
                                       env=environment, timeout=60)
        assert left == b"0\n" and not server.sandboxes


def test_an_explanation_names_the_path_and_the_status_of_the_probe():
    with provisioner() as (server, _):
        server.raw = answer(404, detail=f"tenure-{ID}")
        url = f"http://127.0.0.1:{server.server_port}"
        inspect = ["sh", "-c", """echo '{"Status": "running", "Running": true}'"""]
        for backend in (DockerBackend("image", network="none", docker=inspect, ready_path="/up"),
                        DeerFlowBackend(url, ready_path="/up")):
            reason = asyncio.run(backend.explain(Instance("any", ID, "c0ffee", IDENTITY, url)))
            assert "GET /up returns status 404" in reason


def scripted(state="running", status="Up 1 second", others="exit 0", network="none", **options):
    """A Docker backend whose `ps` shows one container, and whose other commands run `others`."""
    line = "\t".join(("c0ffee", state, status, ID, IDENTITY, "127.0.0.1:49153->80/tcp",
                      f"sandboxes-{ID}", "", "", "", ""))
    script = f'case "$*" in ps*=id=*) ;; ps*) echo "{line}";; *) {others};; esac'
    return DockerBackend("image", docker=["sh", "-c", script, "docker"], ready_path=None,
                         network=network, **options)


@pytest.mark.parametrize("state, status, port, health", [
    ("running", "Up 1 second", 80, Health.READY),
    ("running", "Up 1 second", 81, Health.STARTING),
    ("running", "Up 1 second (healthy)", None, Health.READY),
    ("running", "Up 1 second (health: starting)", 80, Health.STARTING),
    ("running", "Up 1 second (starting)", 80, Health.STARTING),  # Podman
    ("running", "Up 1 second (unhealthy)", 80, Health.STARTING),
    ("created", "Created", 80, Health.DEAD),  # `docker start` has not helped
    ("paused", "Up 1 second (Paused)", 80, Health.STARTING),
    ("exited", "Exited (0) 1 second ago", 80, Health.DEAD),
])
def test_docker_states(state, status, port, health):
    url = "http://127.0.0.1:49153" if port == 80 else None
    backend = scripted(state, status, port=port, network="bridge", host="127.0.0.1")
    assert asyncio.run(backend.find(ID)) == Instance(
        "docker:sandboxes", ID, "c0ffee", IDENTITY, url, health)


@pytest.mark.parametrize("engine, exec_says, health", [
    ("Podman Engine", "runc: exec failed: cannot exec in a stopped container", Health.DEAD),
    ("Podman Engine", "crun: the container `c0ffee` is not running", Health.DEAD),
    ("Podman Engine", "exec: /: is a directory", Health.READY),
    ("Docker Engine", "cannot exec in a stopped container", Health.READY),
])
def test_only_podmans_runtime_can_say_that_a_running_container_is_dead(engine, exec_says, health):
    others = f"case $1 in version) echo {engine};; *) echo '{exec_says}' >&2; exit 125;; esac"
    assert asyncio.run(scripted(others=others).find(ID)).health is health


def test_docker_accepts_losing_a_race_and_reports_other_failures():
    loser = scripted(others="echo the name is already in use >&2; exit 125")
    asyncio.run(loser.stop(asyncio.run(loser.create(ID, IDENTITY))))
    with pytest.raises(BackendError, match="docker run exited with 125: no such image"):
        asyncio.run(scripted(others="echo no such image >&2; exit 125").create(ID, IDENTITY))
    with pytest.raises(BackendError, match="cannot run /nonexistent"):
        asyncio.run(DockerBackend("image", network="none", docker=["/nonexistent"]).find(ID))


@pytest.mark.parametrize("line, is_pull", [
    ("Unable to find image locally", True), ("Trying to pull image...", True), ("WARNING", False),
])
def test_a_timeout_names_a_pull(line, is_pull):
    backend = BoundedBackend(scripted(others=f"echo {line} >&2; exec sleep 60"), 500, False)
    with pytest.raises(BackendError, match="no answer within 500 ms") as raised:
        asyncio.run(backend.create(ID, IDENTITY))
    assert ("pull it first" in str(raised.value)) == is_pull and may_take_effect(raised.value)


def test_a_proxy_of_the_spec_is_named_on_the_command_line_without_its_value(tmp_path, monkeypatch):
    monkeypatch.delenv("HTTPS_PROXY", raising=False)
    monkeypatch.delenv("https_proxy", raising=False)
    (program := tmp_path / "docker").write_text('#!/bin/sh\necho "$@" >$0.run; cat >$0.env; exit 1')
    program.chmod(0o755)
    backend = DockerBackend("image", network="none", docker=[str(program)])
    with pytest.raises(BackendError):
        asyncio.run(backend.create(ID, IDENTITY, spec=Spec(env={"HTTPS_PROXY": "secret"})))
    words = (tmp_path / "docker.run").read_text()
    assert "--env=HTTPS_PROXY --env=https_proxy " in words and "secret" not in words
    assert (tmp_path / "docker.env").read_text() == "HTTPS_PROXY=secret\nhttps_proxy=secret\n"


@pytest.mark.parametrize("sees_file, sees_port, is_on_subnet, gets_port", [
    (True, True, True, True),  # the host of a rootless engine, whose own subnet may be the same
    (True, True, False, True),
    (False, True, False, True),  # the host of a virtual machine
    (False, True, True, False),  # a container that happens to use that port itself
    (True, False, False, False),
    (False, False, False, False),
])
def test_only_the_engines_host_gets_the_published_port(
        tmp_path, sees_file, sees_port, is_on_subnet, gets_port):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1] if sees_port else 0  # 0 can always be bound
        settings = json.dumps({
            "SandboxKey": str(tmp_path if sees_file else tmp_path / "missing"),
            "Ports": {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": str(port)}]},
            "Networks": {"net": {"NetworkID": "0", "IPAddress": "127.0.0.2",
                                 "IPPrefixLen": 8 if is_on_subnet else 32,
                                 "Gateway": "203.0.113.1"}}})
        found = asyncio.run(scripted(others=f"echo '{settings}'", port=80, network="net").find(ID))
    assert found.url == (f"http://127.0.0.1:{port}" if gets_port else "http://127.0.0.2:80")


def test_a_routed_network_is_named_as_the_cause_and_leaves_no_container(tmp_path):
    settings = json.dumps({
        "Ports": {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": ""}]},
        "Networks": {"net": {"NetworkID": "0", "IPAddress": "127.0.0.2"}}})
    others = f"echo \"$@\" >{tmp_path}/last; echo '{settings}'"
    with pytest.raises(BackendError, match='net has the gateway mode "routed".*gateway_mode_ipv4'):
        asyncio.run(scripted(others=others, port=80, network="net").create(ID, IDENTITY))
    assert (tmp_path / "last").read_text() == f"rm --force --volumes sandboxes-{ID}\n"


@pytest.mark.parametrize("field, make", [
    ("ttl_ms", lambda: Config(ttl_ms=9)),
    ("ttl_ms", lambda: Config(ttl_ms=None)),
    ("idle_timeout_ms", lambda: Config(idle_timeout_ms=float("inf"))),
    ("grace_ms", lambda: Config(ttl_ms=1000, grace_ms=999)),
    ("capacity", lambda: Config(capacity=0)),
    ("capacity", lambda: Config(capacity=True)),
    ("deadline_ms", lambda: Config(deadline_ms=60_001)),
    ("backend", lambda: AsyncPool("image")),
    ("config", lambda: AsyncPool(MemoryBackend(), {"ttl_ms": 1000})),
    ("namespace", lambda: AsyncPool(MemoryBackend(), namespace="No Way")),
    ("image", lambda: DockerBackend("--rm")),
    ("name", lambda: DockerBackend("image", name="a b")),
    ("port", lambda: DockerBackend("image", port="80")),
    ("network", lambda: DockerBackend("image", port=80, network="none")),
    ("revision", lambda: DockerBackend("image", network="none", revision=2)),
    ("command", lambda: DockerBackend("image", command="sleep 1")),
    ("url", lambda: HttpBackend("127.0.0.1:80")),
    ("url", lambda: HttpBackend("http://127.0.0.1:port")),
    ("headers", lambda: HttpBackend("http://127.0.0.1", headers={"A": "b\r\nC: d"})),
])
def test_a_bad_setting_is_refused_at_construction(field, make):
    with pytest.raises(InvalidError) as raised:
        make()
    assert raised.value.field == field


@pytest.mark.parametrize("message, is_away", [
    ("Cannot connect to the Docker daemon at unix:///run/docker.sock. Is it running?", True),
    ("failed to connect to the docker API at unix:///run/docker.sock", True),
    ("Error: unable to connect to Podman socket: connect: no such file or directory", True),
    ("error during connect: EOF", True),
    ("permission denied while trying to connect to the Docker daemon socket", False),
])
def test_docker_tells_an_engine_that_is_away_from_one_that_refuses(message, is_away):
    backend = DockerBackend("image", network="none",
                            docker=["sh", "-c", f"echo '{message}' >&2; exit 1"])
    with pytest.raises(BackendError) as raised:
        asyncio.run(backend.find(ID))
    assert is_unreachable(raised.value) == is_away


@pytest.mark.parametrize("status, is_away", [(502, True), (503, True), (504, True), (401, False)])
def test_a_proxy_says_that_its_provisioner_is_away(status, is_away):
    with provisioner() as (server, ours):
        server.raw = answer(status)
        for backend in (ours, DeerFlowBackend(f"http://127.0.0.1:{server.server_port}")):
            with pytest.raises(BackendError) as raised:
                asyncio.run(backend.find(ID))
            assert is_unreachable(raised.value) == is_away
