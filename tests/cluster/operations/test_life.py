"""How nodes are born, stopped and kept apart: M12, K15, start, stop, exit codes."""
import os
import random
import signal
import subprocess
import time

import pytest

from harness import Cluster, check, check_time, wait_until

HAND_OVERS = 5  # one of them may meet a busy moment of the machine
GAP_MS_MAX = 300


@pytest.mark.quick
@pytest.mark.time_bound
@pytest.mark.slow
def case_ready():
    """Three nodes become three voters; SIGTERM keeps membership, hands over, exits 0 (M12)."""
    began_s = time.monotonic()
    with Cluster(3) as cluster:
        ready_s = time.monotonic() - began_s
        check(cluster.count_voters() == 3, "three voters")
        leader = cluster.leader()
        with leader.api() as api:
            granted = api.take("box", owner="a", ttl_ms=60000)
        check(granted["outcome"] == "GRANTED", f"take: {granted}")
        stop_s = time.monotonic()
        code = leader.stop()
        stop_s = time.monotonic() - stop_s
        check(code == 0, f"SIGTERM: exit {code}")
        check_time(stop_s < 5.0, f"SIGTERM took {stop_s:.1f} s")
        check(not os.path.exists(leader.socket_path), "the socket is gone after an orderly stop")
        with cluster.leader().api() as api:
            lease = api.owner_of("box")
        check(lease and lease["token"] == granted["token"], f"after the hand-over: {lease}")
        check(cluster.count_voters() == 3, "SIGTERM is not leave")
        cluster.restart(leader)
        for node in cluster.nodes:
            check(node.stop() == 0, f"node {node.number} stops with 0")
    return f"ready after {ready_s:.1f} s, stopped in {stop_s * 1000:.0f} ms"


def stop(node):
    """SIGTERM, as supervisors send it."""
    began_s = time.monotonic()
    code, took_s = node.stop(), time.monotonic() - began_s
    check(code == 0, f"node {node.number}: exit {code}")
    check_time(took_s < 5.0, f"node {node.number} stopped after {took_s:.1f} s")


def gap_ms(cluster):
    """How long the slowest take took while the leader was stopped and another one followed.

    The link between the other two need not be there: the leader stays until it has voted.
    """
    leader = cluster.leader()
    took_ms = []
    with random.choice(cluster.followers()).api() as api:
        leader.process.send_signal(signal.SIGTERM)
        while leader.process.poll() is None or len(took_ms) < 10:
            began_s = time.monotonic()
            outcome = api.take("taken", owner="a", ttl_ms=60000)
            took_ms.append((time.monotonic() - began_s) * 1000)
            check(outcome["outcome"] == "GRANTED", f"while node {leader.number} stops: {outcome}")
    check(leader.process.returncode == 0, f"exit {leader.process.returncode}: {leader.tail()}")
    leader.process = None
    cluster.restart(leader)
    return max(took_ms)


def roles(node):
    with node.api() as api:
        return {member["id"]: member["role"] for member in api.members()}


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=10)
def case_stopped(rounds):
    """M12: SIGTERM of one, of each and of all changes no membership; a leader's is hardly felt."""
    worst_ms = 0
    with Cluster(3) as cluster:
        before = roles(cluster.leader())
        check(list(before.values()) == ["voter"] * 3, f"three voters: {before}")
        with cluster.leader().api() as api:
            token = api.take("box", owner="a", ttl_ms=3_600_000)["token"]
        for _ in range(rounds):
            gaps_ms = sorted(gap_ms(cluster) for _ in range(HAND_OVERS))
            check_time(gaps_ms[-2] < GAP_MS_MAX,
                       f"no service for {[round(gap) for gap in gaps_ms]} ms")
            worst_ms = max(worst_ms, gaps_ms[-1])
            for node in cluster.nodes:
                stop(node)
                check(roles(cluster.leader()) == before, f"without node {node.number}")
                cluster.restart(node)
            for node in cluster.nodes:
                stop(node)
            for node in cluster.nodes:
                node.start()
            cluster.wait_ready()
            check(roles(cluster.leader()) == before, "after a stop of all")
            with cluster.nodes[0].api() as api:
                lease = api.owner_of("box")
            check(lease and lease["token"] == token, f"the lease after a stop of all: {lease}")
    return f"no service for {worst_ms:.0f} ms at worst when a leader stops"


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.slow
def case_voters():
    """A cluster made for one voter stays so, whatever its nodes are configured for."""
    with Cluster(3, ready=False) as cluster:
        first, *others = cluster.nodes
        first.start()
        wait_until(first.status, "node 1 answers")
        check(first.status()["voters_designed"] == 3, "before the birth: the configuration")
        with first.api() as api:
            for name, value in (("voters", 2), ("token_floor", 2 ** 62 + 1)):
                error = api.call("cluster_init", **{name: value}).error
                check(error and error.code == "INVALID" and error.names.get("field") == name,
                      f"{name} {value}: {error}")
        code, out, err = cluster.cli(first, "cluster", "init", "--voters", "1")
        check(code == 0 and "nothing was changed" not in out, f"init: exit {code}: {out}{err}")
        code, out, err = cluster.cli(first, "cluster", "init", "--voters", "5")
        check(code == 0 and "nothing was changed" in out, f"again: exit {code}: {out}{err}")
        for node in others:
            node.start(join=cluster.entrance(first))
        cluster.wait_ready()
        time.sleep(2.0)  # long enough for the growth that must not come
        status = first.status()
        check((status["voters_designed"], status["voters"]) == (1, 1), f"status: {status}")
        check(not status["degraded"], f"status: {status}")
        first.kill()
        cluster.restart(first)
        check(first.status()["voters_designed"] == 1, "after a restart too")
    return "one voter of three nodes"


@pytest.mark.quick
def case_one_process():
    """K15: a second process on a data directory exits 3 and names the first; kill -9 frees it."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        pid = node.process.pid
        command = node.command(None)
        command[command.index(node.socket_path)] = node.socket_path + "2"
        second = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
        said = second.stdout + second.stderr
        check(second.returncode == 3, f"the second exits {second.returncode}: {said}")
        check(f"in use by pid {pid}" in said, f"the second names pid {pid}: {said}")
        check(node.is_ready(), "the first serves on")
        node.process.send_signal(signal.SIGKILL)
        node.process.wait()
        node.process = None
        began_s = time.monotonic()
        node.start()
        wait_until(node.is_ready, "ready again after kill -9")
    return f"ready {(time.monotonic() - began_s) * 1000:.0f} ms after kill -9 and start"
