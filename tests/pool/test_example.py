"""The pool's examples as their guides run them, with real containers."""
import contextlib
import http.client
import os
import pathlib
import re
import socket
import subprocess
import sys

import pytest

from engines import DockerEngine, docker, environment
from harness import Cluster, Skip, check, free_port, wait_until
from test_containers import need_root, need_the_hosts_network

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..")
GATEWAY = os.path.join(ROOT, "client", "python", "examples", "gateway.py")


def block_of(page, heading, language):
    section = pathlib.Path(ROOT, page).read_text("utf-8").split(f"\n{heading}\n")[1]
    return section.split(f"```{language}\n")[1].split("```")[0]


def get(port, path):
    """(status, container, body), or None while nobody listens."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=90)) as link:
        try:
            link.request("GET", path)
        except ConnectionRefusedError:
            return None
        response = link.getresponse()
        return response.status, response.getheader("X-Sandbox"), response.read()


@contextlib.contextmanager
def network_of_the_manual():
    """Makes the network and its rule as the guide does, with names of this run. test_hosts.py runs
    the guide's whole setup."""
    need_root()
    need_the_hosts_network()
    setup = block_of("docs/sandbox-pool.md", "### Networks", "sh")
    create = re.search("(?m)^docker (network create .*) apart$", setup)[1]
    rule = "iptables -I " + re.search("PREROUTING .* DROP", setup)[0]
    with DockerEngine() as engine, contextlib.ExitStack() as stack:
        bridge = engine.name[-15:].lstrip("-")  # the longest name of an interface
        docker(*create.replace("apart", bridge).split(), engine.name)
        stack.callback(docker, "network", "rm", engine.name)
        rule = rule.replace("apart", bridge)
        subprocess.run(rule.split(), check=True)
        stack.callback(subprocess.run, rule.replace(" -I ", " -D ").split(), check=True)
        try:
            yield engine
        finally:
            if containers := engine.containers():
                docker("rm", "--force", *containers)


def connects(container, address, port):
    program = ('$SIG{ALRM} = sub { exit }; alarm 2; socket(S, 2, 1, 0); print "yes" if '
               'connect(S, pack("S n C4 x8", 2, $ARGV[1], split(/[.]/, $ARGV[0])))')
    return docker("exec", container, "/perl", "-e", program, address, port) == "yes"


def check_apart(container, neighbour):
    """Tries the neighbour's own port, the one that is published for it, and one of the host."""
    address, host = docker("inspect", "--format={{range .NetworkSettings.Networks}}"
                           "{{.IPAddress}} {{.Gateway}}{{end}}", neighbour).split()
    published = docker("port", neighbour, "8080").strip().rpartition(":")[2]
    check(connects(neighbour, address, "8080"), "the neighbour does not reach its own port")
    check(not connects(container, address, "8080"), "a sandbox reaches its neighbour's port")
    check(not connects(container, host, published), "a sandbox reaches a published port")
    with socket.create_server((host, 0)) as service:
        port = str(service.getsockname()[1])
        check(not connects(container, host, port), "a sandbox reaches a service of the host")


@pytest.mark.engine
@pytest.mark.timeout(180)
def case_example():
    with network_of_the_manual() as engine, Cluster(1) as cluster, contextlib.ExitStack() as stack:
        def start(idle_ms):
            port = free_port()
            process = stack.enter_context(subprocess.Popen(
                [sys.executable, "-B", GATEWAY, f"--port={port}", f"--name={engine.name}",
                 f"--network={engine.name}", "--ttl-ms=2000", f"--idle-ms={idle_ms}",
                 engine.name, *engine.command],
                env=environment(TENURE_SOCKET=cluster.nodes[0].socket_path)))
            stack.callback(process.kill)
            check(wait_until(lambda: get(port, "/"), "it listens")[0] == 404, "no usage")
            return process, port

        (first, first_port), (second, second_port) = start(600_000), start(600_000)
        status, container, body = get(first_port, "/alice/chat/hello")
        check(status == 200 and body.startswith(b"GET /hello "), f"got {status}: {body}")
        check(get(second_port, "/alice/chat")[1] == container, "the thread got another container")
        bobs = get(first_port, "/bob/chat")[1]
        check(bobs not in (container, None), "two users share one")
        check_apart(bobs, container)
        first.terminate()
        check(first.wait(60) == 0, "the gateway fails on SIGTERM")
        check(get(second_port, "/bob/chat")[1] == bobs, "a shutdown did not hand its sandbox over")
        second.kill()
        reaper, _ = start(100)
        wait_until(lambda: not engine.containers(), "the orphans are reaped", 60, 0.3)
        reaper.kill()
        last, last_port = start(600_000)
        check(get(last_port, "/carol/chat")[0] == 200, "the last gateway does not serve")
        last.terminate()
        check(last.wait(60) == 0, "the last gateway fails on SIGTERM")
        check(not engine.containers(), "the last gateway has left its container running")
    return "shared, kept apart, handed over, adopted, reaped and shut down"


@pytest.mark.engine
@pytest.mark.timeout(600)
def case_first_pool_on_docker():
    """The program under "Docker" in sandbox-pool.md, with a pool name of this run."""
    program = block_of("docs/sandbox-pool.md", "## Docker", "py")
    with DockerEngine() as engine, Cluster(1) as cluster:
        if subprocess.run([f"{ROOT}/tests/container/base", "debian:trixie-slim"]).returncode != 0:
            raise Skip("there is no image of Debian")
        check('"first-steps"' in program, "the program has another pool name")
        program = program.replace("first-steps", engine.name)
        done = subprocess.run([sys.executable, "-B", "-c", program],
                              env=environment(TENURE_SOCKET=cluster.nodes[0].socket_path),
                              capture_output=True, text=True, timeout=120, check=False)
        check((done.returncode, done.stdout) == (0, "hello\n"), f"the program has failed: {done}")
        check(not engine.containers(), "the program has left a container")
