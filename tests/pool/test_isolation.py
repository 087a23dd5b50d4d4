"""What one user's sandbox cannot do to another's, the host or the gateway, on a real engine."""
import contextlib
import json
import os
import pathlib
import signal
import socket
import subprocess
import sys

import pytest

from engines import docker, environment, need_an_engine
from harness import Cluster, Skip, check
from tenure import InvalidError
from tenure.sandbox import Spec
from test_containers import Bed, error_of, make_network, need_root, need_the_hosts_network, perl
from test_example import connects

CGROUPS = pathlib.Path("/sys/fs/cgroup")
HOST_MEMORY = 256 << 20
HOST_PIDS = 200

# The test host is small, so the gateway scales the default limit of processes down to fit it.
GATEWAY = """
import json, subprocess, sys
from tenure.sandbox import DockerBackend, Pool, docker
docker._PIDS_LIMIT = 60
with Pool(DockerBackend(**json.loads(sys.argv[2])), socket_path=sys.argv[1]) as pool:
    for user in sys.stdin:
        with pool.turn(user.strip(), "chat") as turn:
            container = turn.instance.incarnation
            subprocess.run(["docker", "exec", container, "/perl", "-e", "exit"], check=True)
            print(container, flush=True)
"""
# Each worker is smaller than the gateway. Each loop asks for more than the host has.
TAKE_MEMORY = r"""
for (1 .. 40) {
    pipe(my $is_full, my $fills);
    if (!fork) { close(STDOUT); close(STDERR); vec($memory, 10e6, 8) = 1; close($fills); sleep }
    close($fills); <$is_full>;
}
"""
LEAK = f'push(@kept, "x" x 1e6) for 1 .. {2 * HOST_MEMORY // 10**6}'
START_PROCESSES = r"""
for (1 .. 1000) {
    if ((fork // -1) == 0) { close(STDOUT); close(STDERR); sleep }
}
"""


@contextlib.contextmanager
def capped_host():
    """Yields the name of a cgroup with hard limits, which stands for the machine of a gateway, its
    node and its sandboxes."""
    need_root()
    need_an_engine()
    driver = docker("info", "--format={{.CgroupDriver}} {{.CgroupVersion}}").strip()
    if driver != "cgroupfs 1":
        raise Skip("needs cgroup v1 with the driver cgroupfs")
    name = f"tenure-test-host-{os.getpid()}"
    memory, pids = CGROUPS / "memory" / name, CGROUPS / "pids" / name
    try:
        memory.mkdir()
        pids.mkdir()
        (memory / "memory.limit_in_bytes").write_text(str(HOST_MEMORY))
        (memory / "memory.swappiness").write_text("0")
        (pids / "pids.max").write_text(str(HOST_PIDS))
        yield name
    finally:
        for folder in CGROUPS.glob(f"*/{name}"):  # the engine makes it for each controller
            with contextlib.suppress(FileNotFoundError):  # two controllers share one folder
                folder.rmdir()


def move_to(host, pid):
    for controller in ("memory", "pids"):
        (CGROUPS / controller / host / "cgroup.procs").write_text(str(pid))


@pytest.mark.engine
@pytest.mark.timeout(180)
@pytest.mark.parametrize("resource", ["memory", "processes"])
def case_a_greedy_sandbox_leaves_the_gateway_and_its_node_running(resource):
    def serve(user):
        print(user, file=gateway.stdin, flush=True)
        container = gateway.stdout.readline().strip()
        check(container, f"the gateway has ended before the turn of {user}")
        return container

    with capped_host() as host, Bed() as bed:
        [node] = bed.enter_context(Cluster(1)).nodes
        move_to(host, node.process.pid)
        options = {**bed.engine.options, "run_args": [f"--cgroup-parent=/{host}"]}
        gateway = bed.enter_context(subprocess.Popen(
            ["sh", "-c", 'read go && exec "$@"', "sh", sys.executable, "-B", "-c", GATEWAY,
             node.socket_path, json.dumps(options)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment()))
        bed.callback(gateway.kill)
        move_to(host, gateway.pid)
        print("go", file=gateway.stdin, flush=True)

        alice = serve("alice")
        program = TAKE_MEMORY if resource == "memory" else START_PROCESSES
        subprocess.run(["docker", "exec", alice, "/perl", "-e", program], timeout=100)
        if resource == "memory":
            refusals = CGROUPS / "memory" / host / "memory.failcnt"
            check(int(refusals.read_text()), "the host had memory enough")
        else:
            refusals = CGROUPS / "pids" / host / alice / "pids.events"
            check(refusals.read_text().split() != ["max", "0"], "no process was refused")
        check(gateway.poll() is None, f"the gateway has ended with {gateway.returncode}")
        check(node.process.poll() is None, f"the node has ended with {node.process.returncode}")
        check(serve("bob") != alice, "Bob has Alice's sandbox")


@pytest.mark.engine
@pytest.mark.timeout(180)
def case_a_program_that_leaks_memory_is_killed_before_idle_sandboxes():
    """Another program uses a quarter of the host's memory, as some do on any host."""
    def start(program):
        process = bed.enter_context(subprocess.Popen(
            ["perl", "-e", f"<STDIN> or exit; {program}"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        bed.callback(process.kill)
        move_to(host, process.pid)
        pathlib.Path(f"/proc/{process.pid}/oom_score_adj").write_text("0")
        print("go", file=process.stdin, flush=True)
        return process

    with capped_host() as host, Bed() as bed:
        pool = bed.pool(run_args=[f"--cgroup-parent=/{host}"])
        sandboxes = [pool.acquire(user, "chat") for user in ("alice", "bob")]
        for sandbox in sandboxes:
            sandbox.release()
        start(f"vec($memory, {HOST_MEMORY // 4}, 8) = 1; close(STDOUT); sleep").stdout.read()
        leak = start(LEAK)
        check(leak.wait(100) == -signal.SIGKILL, f"the program has ended with {leak.returncode}")
        for sandbox in sandboxes:  # the engine's own state lags behind a kill
            cgroup = CGROUPS / "memory" / host / sandbox.instance.incarnation / "cgroup.procs"
            check(cgroup.exists() and cgroup.read_text(), "an idle sandbox was killed")


@pytest.mark.engine
def case_run_args_and_a_spec_override_the_default_limits():
    def limits(user, spec=Spec(), **options):
        with bed.pool(spec=lambda *_: spec, **options).turn(user, "chat") as turn:
            container = turn.instance.incarnation
            pids = docker("inspect", "--format={{.HostConfig.PidsLimit}}", container)
            return int(pids), int(perl(turn, 'open(F, "<", "/proc/self/oom_score_adj"); print <F>'))

    with Bed() as bed:
        seen = [limits("alice"),
                limits("bob", run_args=["--pids-limit=5000", "--oom-score-adj=700"]),
                limits("carol", Spec(options={"pids_limit": 6000}))]
        check(seen == [(4096, 500), (5000, 700), (6000, 500)], f"the limits are {seen}")


@pytest.mark.engine
def case_a_sandbox_without_a_port_reaches_the_host_only_by_choice():
    def reaches_host(user, network):
        with bed.pool(port=None, network=network).turn(user, "chat") as turn:
            return connects(turn.instance.incarnation, host, str(service.getsockname()[1]))

    with Bed() as bed:
        need_the_hosts_network()
        error_of(InvalidError, lambda: bed.backend(port=None, network=None))
        network = make_network(bed)
        host = docker("network", "inspect", "--format={{(index .IPAM.Config 0).Gateway}}", network)
        host = host.strip()
        service = bed.enter_context(socket.create_server((host, 0)))
        check(reaches_host("alice", network), "the service is not reached from a plain network")
        check(not reaches_host("bob", "none"), "a sandbox without a network reaches the host")


@pytest.mark.engine
def case_a_private_key_reaches_the_sandbox_and_not_the_command_line(monkeypatch):
    """The gateway has other values under both names."""
    env = {"KEY": "-----BEGIN-----\nsecret\n", "HTTPS_PROXY": "http://own:secret@127.0.0.1:2"}
    monkeypatch.setenv("KEY", "the gateway's")
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:1")
    with Bed() as bed:
        program = pathlib.Path(bed.folder, "docker")
        program.write_text('#!/bin/sh\necho "$@" >>"$0.words"\nexec docker "$@"\n')
        program.chmod(0o755)
        pool = bed.pool(spec=lambda *_: Spec(env=env), docker=[str(program)])
        with pool.turn("alice", "chat") as turn:
            seen = perl(turn, 'print "$ENV{KEY}|$ENV{HTTPS_PROXY}"')
        check(seen == "|".join(env.values()), f"the environment is {seen!r}")
        words = program.with_suffix(".words").read_text()
        check("--env=KEY" in words and "secret" not in words, f"the commands were {words}")


@pytest.mark.engine
def case_a_gateway_outside_the_engines_virtual_machine_uses_the_published_port():
    """Like the host of such a machine, the gateway sees neither the engine's bridge nor its
    namespaces. A server on the gateway's own loopback stands for the forwarded port."""
    program = """if True:
        import http.server, json, sys, threading, tenure.sandbox as sandbox
        port = int(sys.argv[3])
        server = http.server.HTTPServer(("127.0.0.1", port), http.server.SimpleHTTPRequestHandler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        backend = sandbox.DockerBackend(**json.loads(sys.argv[1]))
        config = sandbox.Config(ready_timeout_ms=5000)
        with sandbox.Pool(backend, config, socket_path=sys.argv[2]) as pool:
            with pool.turn("alice", "chat") as turn:
                assert turn.url == f"http://127.0.0.1:{port}", turn.url
    """
    need_root()
    with Bed() as bed:
        network = make_network(bed)
        with bed.pool(network=network).turn("alice", "chat") as turn:
            namespace = docker("inspect", "--format={{.NetworkSettings.SandboxKey}}",
                               turn.instance.incarnation)
        hide = 'mount -t tmpfs tmpfs "$0" && ip link set lo up && exec "$@"'
        subprocess.run(
            ["unshare", "--net", "--mount", "sh", "-c", hide, os.path.dirname(namespace),
             sys.executable, "-B", "-c", program,
             json.dumps({**bed.engine.options, "network": network}), bed.node.socket_path,
             turn.url.rpartition(":")[2]], env=environment(), cwd=bed.folder, check=True)
