"""In each example, a user can fill neither the gateway's memory nor the host's disk, and shares
nothing with the next user."""
import asyncio
import contextlib
import http.client
import importlib.util
import os
import pathlib
import re
import runpy
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from engines import DockerEngine, docker, environment
from harness import Cluster, Skip, check, free_port, wait_until
from test_containers import need_root
from test_example import GATEWAY, ROOT, block_of, get

DEBIAN = "debian:trixie-slim"
FLOOD_MB = 200
# Serves each request in a process of its own. The path says how.
PAGES = r"""
socket(S, 2, 1, 0); bind(S, pack("S n N x8", 2, 8080, 0)); listen(S, 64); $SIG{CHLD} = "IGNORE";
while (accept(my $client, S)) {
    next if fork;
    sysread($client, $_, 4096); ($how, $count) = m{^GET /(\w*)/?(\d*)};
    if ($how eq "slow") { open(F, ">/tmp/slow-$$"); sleep }
    $rest = {short => "Content-Length: 9\r\n\r\n",
             negative => "Transfer-Encoding: chunked\r\n\r\n-1\r\n"}->{$how} // "\r\n";
    syswrite($client, "HTTP/1.1 200 OK\r\n$rest");
    syswrite($client, "x" x 2**20) for 1 .. $count;
    exit;
}
"""


def need_debian():
    if subprocess.run([f"{ROOT}/tests/container/base", DEBIAN]).returncode != 0:
        raise Skip("there is no image of Debian")


def need(module):
    if importlib.util.find_spec(module) is None:
        raise Skip(f"no {module}; `scripts/setup --all` installs it")


@contextlib.contextmanager
def serving(engine, port, *arguments, **options):
    """Yields the process of a gateway."""
    with Cluster(1) as cluster, subprocess.Popen(
            [sys.executable, "-B", *arguments], **options,
            env=environment(TENURE_SOCKET=cluster.nodes[0].socket_path)) as gateway:
        try:
            wait_until(lambda: get(port, "/"), f"the gateway of {engine.name} listens", 60)
            yield gateway
        finally:
            gateway.kill()


def check_memory(gateway):
    status = pathlib.Path(f"/proc/{gateway.pid}/status").read_text()
    peak_mb = int(re.search(r"VmHWM:\s*(\d+)", status)[1]) // 1024
    check(peak_mb < FLOOD_MB * 3 // 4, f"the gateway has used {peak_mb} MB")


def check_disk(container, perl="perl"):
    need_root()
    program = """print grep { open(F, ">>", $_) } qw(/file /etc/hosts /tmp/file);
        open(LOG, ">", "/proc/1/fd/1") or die; print LOG "x" x 9999, "\\n" for 1 .. 500"""
    written = docker("exec", container, perl, "-e", program)
    log = docker("inspect", "--format={{.LogPath}}", container).strip()
    size = os.path.getsize(log)
    check(written == "/tmp/file" and size < 1_500_000, f"it wrote {written}, and a log of {size}")


@pytest.mark.engine
@pytest.mark.timeout(600)
@pytest.mark.parametrize("flood", ["output", "script", "disk"])
def case_the_gateway_of_the_manual(flood, tmp_path):
    def run(script):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=90)) as link:
            link.request("POST", "/alice/chat", script)
            response = link.getresponse()
            return response.status, response.read()

    need("uvicorn")
    port, program = free_port(), block_of("docs/gateways.md", "## Start three gateways", "python")
    with DockerEngine() as engine:
        need_debian()
        (tmp_path / "gateway.py").write_text(program.replace('"tour"', f'"{engine.name}"'))
        with serving(engine, port, "-m", "uvicorn", "gateway:app", f"--port={port}",
                     cwd=tmp_path) as gateway:
            check(run("echo hello >note") == (200, b""), "the first turn has failed")
            if flood == "output":
                status, answer = run(f"head -c {FLOOD_MB}M /dev/zero; echo end")
                check_memory(gateway)
                check((status, answer) == (200, b"end\n".rjust(10**6, b"\0")), "not the last MB")
            elif flood == "script":
                check(run("echo end".rjust(10**6)) == (200, b"end\n"), "the longest is refused")
                check(run("echo end".rjust(10**6 + 1))[0] == 413, "a longer script is read")
            else:
                check_disk(*engine.containers())
            check(run("cat note") == (200, b"hello\n"), "the file is lost")


@pytest.mark.engine
@pytest.mark.timeout(300)
@pytest.mark.parametrize("flood", ["pages", "slow pages", "disk"])
def case_the_example_gateway(flood):
    def slow_count():
        count = 'opendir(D, "/tmp"); print scalar grep(/slow/, readdir(D))'
        return int(docker("exec", alices, "/perl", "-e", count))

    port = free_port()
    with DockerEngine() as engine, ThreadPoolExecutor(40) as callers, serving(
            engine, port, GATEWAY, f"--port={port}", f"--name={engine.name}", "--network=bridge",
            "--ttl-ms=30000", engine.name, "/perl", "-e", f'mkdir("/tmp"); {PAGES}') as gateway:
        _, alices, body = get(port, "/alice/chat/page/16")
        check(body == b"x" * (16 << 20), "the longest answer is not passed on")
        if flood == "pages":
            paths = (f"page/{FLOOD_MB}", f"negative/{FLOOD_MB}", "page/17", "short")
            statuses = [get(port, f"/alice/chat/{path}")[0] for path in paths]
            check_memory(gateway)
            check(statuses == [502] * 4, f"the statuses are {statuses}")
        elif flood == "slow pages":
            for _ in range(40):  # asyncio has at most 32 threads
                callers.submit(get, port, "/alice/chat/slow")
            wait_until(lambda: slow_count() == 40, "no request waits for another", 25, 0.3)
        else:
            check_disk(alices, "/perl")
        check(get(port, "/bob/chat/")[0] == 200, "Bob is not served")


@pytest.mark.engine
@pytest.mark.timeout(600)
def case_the_first_pool_fills_no_disk():
    program = block_of("docs/sandbox-pool.md", "## Docker", "py").partition("with Pool")[0]
    with DockerEngine() as engine:
        need_debian()
        names = {}
        exec(program.replace("first-steps", engine.name), names)
        check_disk(asyncio.run(names["backend"].create("alice", "0" * 64)).incarnation)


@pytest.fixture
def compose_app(monkeypatch):
    """The globals of the Compose example's gateway. Its pool is never started."""
    need("httpx")
    monkeypatch.setenv("API_KEY", "key")
    monkeypatch.setenv("PROVISIONER_URL", "http://provisioner.invalid")
    monkeypatch.setattr("logging.Logger.setLevel", lambda *_: None)
    monkeypatch.setattr("logging.basicConfig", lambda **_: None)
    return runpy.run_path(f"{ROOT}/deploy/compose/gateways/app.py")


@pytest.mark.engine
@pytest.mark.timeout(300)
def case_the_compose_example_fills_no_disk(compose_app, monkeypatch):
    with DockerEngine() as engine:
        base = docker("create", engine.name, *engine.command).strip()
        docker("commit", base, engine.name)  # so that the image has a command
        docker("rm", base)
        monkeypatch.delenv("PROVISIONER_URL")
        monkeypatch.setenv("SANDBOX_IMAGE", engine.name)
        monkeypatch.setenv("SANDBOX_POOL", engine.name)
        created = asyncio.run(compose_app["make_backend"]().create("alice", "0" * 64))
        check_disk(created.incarnation, "/perl")


def case_the_compose_example_gives_no_sandbox_the_cookie_of_another(compose_app):
    """A provisioner's sandboxes often differ only in their port, which a cookie ignores."""
    async def echo(reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.0 200 OK\r\nSet-Cookie: session=secret\r\n\r\n" + head)
        writer.close()

    async def turn():
        async with await asyncio.start_server(echo, "127.0.0.1") as sandbox:
            url = f"http://127.0.0.1:{sandbox.sockets[0].getsockname()[1]}/"
            return (await compose_app["post"](url, "")).body

    async def two_turns():
        return [await turn(), await turn()]

    _, bobs = asyncio.run(two_turns())
    check(bobs.startswith(b"POST / ") and b"session" not in bobs, f"Bob's sandbox got {bobs}")
