"""Machines with their own engines: the guide's network through a reboot, and a script's exit."""
import contextlib
import json
import shutil
import subprocess
import sys

import pytest

import release
from engines import DockerEngine
from harness import Cluster, Skip, check, wait_until
from own_host import DROP_INS, OwnHost
from test_example import GATEWAY, block_of

CONNECT = ('$SIG{ALRM} = sub { exit }; alarm 2; socket(S, 2, 1, 0); print "yes" if '
           'connect(S, pack("S n C4 x8", 2, 9000, split(/[.]/, $ARGV[0])))')
SERVICE = """
import socket, subprocess, sys
with socket.create_server(("", 9000)):
    subprocess.run(sys.argv[1:], check=True)
"""
# Asks the engine's resolver for a name, and waits for the answer.
LOOK_UP = r"""
$SIG{ALRM} = sub { exit }; alarm 5; socket(S, 2, 2, 0);
$query = pack("n6 C/a C/a x n2", 1, 256, 1, 0, 0, 0, $ARGV[0], "test", 1, 1);
send(S, $query, 0, pack("S n C4 x8", 2, 53, 127, 0, 0, 11)); recv(S, $answer, 512, 0);
"""
# Has one turn, and exits at the end of its input.
SCRIPT = """
import json, sys
from tenure.sandbox import Config, DockerBackend, Pool
with Pool(DockerBackend(**json.loads(sys.argv[1])), Config(fleet="named")) as pool:
    with pool.turn(sys.argv[2], "chat") as turn:
        print(turn.instance.incarnation, flush=True)
    sys.stdin.read()
"""


def set_up_network(host):
    host.sh("systemctl() { :; }\n" + block_of("docs/sandbox-pool.md", "### Networks", "sh"))


def reaches_host(host, network):
    interface = "docker0" if network == "bridge" else network
    address = host.sh('ip -4 -brief address show "$1"', interface).split()[2].partition("/")[0]
    return "yes" == host.sh('"$@"', sys.executable, "-c", SERVICE, "docker", "run", "--rm",
                            f"--network={network}", host.image, "/perl", "-e", CONNECT, address)


@pytest.mark.engine
@pytest.mark.timeout(400)
def case_the_network_stays_closed_through_restarts_and_a_reboot(tmp_path):
    if not shutil.which("systemd-analyze"):
        raise Skip("no systemd; `scripts/setup --all` installs it")
    with DockerEngine() as engine, OwnHost(tmp_path, engine.name) as host:
        set_up_network(host)
        check(reaches_host(host, "bridge"), "the host's service is not reached from any network")
        check(not reaches_host(host, "apart"), "a sandbox reaches the host")
        host.reboot()
        check(not reaches_host(host, "apart"), "a sandbox reaches the host after a reboot")
        for _ in range(2):
            host.restart_engine()
        rules = host.sh("iptables -t mangle -S")
        check(rules.count("-i apart") == 1, f"after two restarts, the rules are {rules}")
        (tmp_path / DROP_INS).with_suffix("").write_text("[Service]\nExecStart=/bin/true\n")
        said = host.sh("systemd-analyze verify docker.service 2>&1")
        check("apart.conf" not in said and "docker.service" not in said, said)


@pytest.mark.engine
@pytest.mark.timeout(400)
def case_a_sandbox_of_the_example_looks_up_no_name_outside(tmp_path):
    with (DockerEngine() as engine, OwnHost(tmp_path, engine.name) as host, Cluster(1) as cluster):
        set_up_network(host)
        host.sh('"$@" >/dev/null 2>&1 &', sys.executable, "-B", GATEWAY, "--network=apart",
                f"--socket={cluster.nodes[0].socket_path}", engine.name, *engine.command)
        ask = "curl -sf --noproxy '*' 127.0.0.1:8001/alice/chat/ || :"
        wait_until(lambda: host.sh(ask), "the gateway serves", 120, 0.3)
        host.sh('docker exec $(docker ps -q) /perl -e "$@"', LOOK_UP, "secret")
        host.sh('docker run --network=apart "$@"', engine.name, "/perl", "-e", LOOK_UP, "control")
        check("control" in host.lookups(), "no container's lookup reaches the name server")
        check("secret" not in host.lookups(), "a sandbox's lookup has got out")


class Scripts(contextlib.ExitStack):
    """Programs with a default exit, in one fleet."""

    def __enter__(self):
        self.engine = self.enter_context(DockerEngine())
        [self.node] = self.enter_context(Cluster(1)).nodes
        return self

    def start(self, host, user, commit=None):
        package = {"PYTHONPATH": f"{release.unpack(commit)}/client/python"} if commit else {}
        options = {**self.engine.options, "port": None, "network": "none"}
        script = self.enter_context(subprocess.Popen(
            [*host.on(), sys.executable, "-B", "-c", SCRIPT, json.dumps(options), user],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            env=host.environment(TENURE_SOCKET=self.node.socket_path, **package)))
        check(script.stdout.readline(), f"the turn of {user} has failed")
        return script


def left_after_exit(script, host):
    script.stdin.close()
    check(script.wait(60) == 0, "the script has failed")
    return len(host.sh("docker ps -aq").split())


@pytest.mark.engine
@pytest.mark.timeout(400)
def case_a_script_on_two_hosts_leaves_no_sandbox(tmp_path):
    with Scripts() as scripts:
        here, there = (scripts.enter_context(OwnHost(tmp_path / name, scripts.engine.name))
                       for name in ("here", "there"))
        first, second = scripts.start(here, "alice"), scripts.start(there, "bob")
        check(left_after_exit(first, here) == 0, "a sandbox was left to the other host")
        check(left_after_exit(second, there) == 0, "the last script has left its sandbox")


@pytest.mark.engine
@pytest.mark.timeout(400)
def case_two_releases_on_one_host_keep_each_others_sandboxes(tmp_path):
    with Scripts() as scripts:
        host = scripts.enter_context(OwnHost(tmp_path, scripts.engine.name))
        leaving = scripts.start(host, "user-1", release.LAST)
        for count, commit in enumerate((None, release.LAST, None), start=2):
            heir = scripts.start(host, f"user-{count}", commit)
            check(left_after_exit(leaving, host) == count, f"exit {count - 1} has stopped one")
            leaving = heir
        check(left_after_exit(leaving, host) == 0, "the last script has left sandboxes")
