"""The chart's two scripts beside real nodes. test_safe_stop.py in tests/cluster tests the wait."""
import contextlib
import os
import pathlib
import signal
import socket
import subprocess
import time

import pytest

from forming import take, voters, wait_formed
from harness import check, wait_until
from stop_hook import HOOK, await_waiting, hook_of


@contextlib.contextmanager
def formed(count=3):
    with voters(count) as cluster:
        for node in cluster.nodes:
            node.options.append("--http=127.0.0.1:0")
            node.start()
        wait_formed(cluster.nodes)
        await_redundancy(cluster.nodes, count // 2)
        yield cluster


def await_redundancy(nodes, left):
    wait_until(lambda: all((status := node.status()) and status["ready_voter"] and
                           status["redundancy_left"] == left for node in nodes),
               f"the cluster can lose {left} voters")


def case_all_hosts_drained():
    """While the first voter is away, the other two wait, although both are to stop."""
    with formed() as cluster:
        first, second, third = cluster.nodes
        with hook_of(third) as hook:
            hook.wait(30)
        third.stop()
        await_redundancy([first, second], 0)
        with hook_of(first) as one, hook_of(second) as other:
            for hook in one, other, one:
                await_waiting(hook)
            take(first, "box")


@pytest.mark.timeout(240)
def case_drain_with_full_table():
    """No lease is granted for the turn. One voter stops all the same, and the other one waits,
    although its hook began as much earlier as its turn is later."""
    with formed() as cluster:
        first, second, _ = cluster.nodes
        take(first, "box")
        check(cluster.cli(first, "cluster", "set", "leases_max", "1")[0] == 0, "the table is full")
        with hook_of(second) as earlier:
            with contextlib.suppress(subprocess.TimeoutExpired):
                earlier.wait(5)
            with hook_of(first) as later:
                wait_until(lambda: 0 in (earlier.poll(), later.poll()), "one hook ends", 40)
                node, waiting = (second, later) if earlier.poll() == 0 else (first, earlier)
                time.sleep(1)  # the kubelet's delay
                node.stop()
                await_waiting(waiting)


def case_drain_of_slow_voter():
    """The voter with the slow disk may stop, but only while both others are up."""
    with formed() as cluster:
        slow, second, third = cluster.nodes
        switch = pathlib.Path(slow.folder, "slow")
        slow.stop()
        slow.start(traps={"TRAP_FAULT": "stall/log@1+", "TRAP_SWITCH": str(switch),
                          "TRAP_STALL_MS": "600"})
        await_redundancy(cluster.nodes, 1)
        take(second, "box")  # a live lease keeps the log growing
        switch.touch()
        wait_until(lambda: all("names_disk_slow" in (status := node.status()) and
                               status["redundancy_left"] == 0 for node in cluster.nodes),
                   "the disk is known as slow", 60)
        with hook_of(second) as hook:
            await_waiting(hook)
        with hook_of(slow) as hook:
            hook.wait(30)
        (third if cluster.leader() is second else second).kill()
        wait_until(lambda: "names_voters_down" in slow.status(), "the loss is noticed")
        with hook_of(slow) as hook:
            await_waiting(hook)


def case_slow_voter_that_stays_ready():
    """Only another voter's trouble holds it up. A real slow voter is ready only now and then, so
    a function stands in for `tenure`."""
    script = """
        tenure() { echo voters: 3; echo names_disk_slow: n1; echo $ALSO; [[ $* != *--redundant ]]; }
        sleep() { exit 9; }
        POD_NAME=n1 ALSO="names_$1: n2" source "$0"
    """
    for field, code in (("wall_clocks", 0), ("others_down", 0), ("voters_down", 9), ("behind", 9)):
        done = subprocess.run(["bash", "-c", script, HOOK, field], timeout=30)
        check(done.returncode == code, f"{field}: {done.returncode}")


def ports_of(cluster):
    return [node.status()["http_address"] for node in cluster.nodes]


def expect_verdict(verdict, ports, strategy="RollingUpdate", ready_pods=0):
    done = subprocess.run(["bash", HOOK.with_name("pre-upgrade.sh"), strategy, *ports],
                          env={**os.environ, "READY_PODS": str(ready_pods)},
                          capture_output=True, text=True, timeout=90)
    check(verdict in done.stdout and done.returncode == verdict.startswith("Refused") and
          not done.stderr, f"expected {verdict}: {done}")


def case_upgrade_beside_missing_voter():
    """It is refused, unless it begins with that voter, stops none, or finds no quorum."""
    with formed() as cluster:
        ports = ports_of(cluster)
        expect_verdict("Allowed: the upgrade stops no voter", ports)
        cluster.nodes[0].kill()
        await_redundancy(cluster.nodes[1:], 0)
        expect_verdict("Refused: the cluster cannot lose a voter", ports)
        expect_verdict("Allowed: the upgrade stops no voter", ports, "OnDelete")
        expect_verdict("Allowed: the last voter is down", ports[::-1])
        cluster.nodes[1].kill()
        wait_until(lambda: not cluster.nodes[2].is_ready(), "the quorum is lost")
        expect_verdict("Allowed: no voter is ready", ports)


def case_upgrade_beside_dead_host():
    """A voter that does not answer is no pod for an upgrade to repair, even if it is the last."""
    with formed() as cluster:
        ports = ports_of(cluster)
        cluster.nodes[2].process.send_signal(signal.SIGSTOP)
        await_redundancy(cluster.nodes[:2], 0)
        expect_verdict("Refused: the cluster cannot lose a voter", ports)
        expect_verdict("Refused: no ready voter is reachable", ports[2:])
        cluster.nodes[2].kill()


def case_upgrade_behind_rejecting_policy():
    """Such a policy refuses connections as crashed voters do, but Kubernetes counts ready pods."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        ports = [f"127.0.0.1:{closed.getsockname()[1]}"] * 3
        expect_verdict("Refused: no ready voter is reachable", ports, ready_pods=2)
        expect_verdict("Allowed: no voter is ready", ports)


def case_upgrade_to_fewer_voters():
    """Five voters cannot become three, whichever of them answers."""
    with formed(5) as cluster:
        ports = ports_of(cluster)
        cluster.nodes[0].kill()
        await_redundancy(cluster.nodes[1:], 1)
        expect_verdict("Allowed: the upgrade stops no voter", ports)
        expect_verdict("Refused: the cluster has 5 voters", ports[:3], "OnDelete")
