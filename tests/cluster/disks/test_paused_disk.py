"""Volumes that pause under their nodes, with each node's log on its volume too."""
import contextlib
import os
import signal
import subprocess
import time

import pytest

from harness import Cluster, check, check_time, wait_until
from node_reports import metric, wait_for_problems
from takers import Takers
from volumes import Volume, paused

GROWTH_MB_MAX = 100


@contextlib.contextmanager
def on_volumes(count=3, **keywords):
    """A cluster, and the volume of each of its nodes."""
    with Cluster(count, ready=False, **keywords) as cluster, contextlib.ExitStack() as stack:
        volumes = {node: stack.enter_context(Volume(node)) for node in cluster.nodes}
        cluster.start()
        yield cluster, volumes


def await_stall(node):
    wait_until(lambda: "warning_disk_stalled" in (node.status() or {}), "it reports the stall")


def await_recovery(cluster):
    """Every node has outlasted the pause, has caught up, and counts as a voter that is up."""
    for node in cluster.nodes:
        check(node.process.poll() is None, f"node {node.number} has ended: {node.tail()}")
        wait_until(lambda node=node: (node.status() or {}).get("ready_voter"),
                   f"node {node.number} has caught up", 60)
    wait_until(lambda: cluster.leader().status()["voters_up"] == len(cluster.nodes), "all are up")
    cluster.digests()


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=10)
def case_paused_shared_volume(rounds):
    """Three voters on one volume, as under a snapshot of shared storage."""
    slowest_s = 0.0
    with Cluster(3, ready=False) as cluster, Volume(*cluster.nodes) as volume:
        cluster.start()
        with Takers(cluster.nodes) as takers:
            for _ in range(rounds):
                with paused(volume):
                    time.sleep(5)
                    wait_until(lambda: cluster.nodes[0].status()["diagnosis"] == "disks_stalled",
                               "the status names the cause")
                    # A voter that has nothing to write cannot find its disk stalled.
                    wait_until(lambda: cluster.nodes[0].status()["voters_up"] == sum(
                        "warning_disk_stalled" not in node.status() for node in cluster.nodes),
                        "no stalled voter counts as up")
                slowest_s = max(slowest_s, takers.await_grants())
        await_recovery(cluster)
        takers.check_tokens(cluster.nodes[0])
    check_time(slowest_s <= 1, f"served {slowest_s:.2f} s after the pause")
    return f"served {slowest_s:.2f} s after the pause; {len(takers.tokens)} leases kept"


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=10)
@pytest.mark.timeout(300)
def case_paused_leader(rounds):
    """Another voter leads, the paused node serves through it and says so, and later votes again."""
    with on_volumes() as (cluster, volumes):
        with Takers(cluster.nodes) as takers:
            for _ in range(rounds):
                leader, others = cluster.leader(), cluster.followers()
                stalls = metric(leader, "disk_stalls_total")
                with paused(volumes[leader]):
                    end_s = time.monotonic() + 8
                    await_stall(leader)
                    wait_until(lambda: cluster.leader() in others, "another voter leads")
                    takers.await_grants()
                    takers.check_tokens(leader)
                    wait_for_problems(cluster, others[0], ("disk_stalled", f":{leader.port}"))
                    wait_for_problems(cluster, leader, ("disk_stalled", leader.data))
                    status = leader.status()
                    check(status["ready"] and not status["ready_voter"], status)
                    check(metric(leader, "disk_stalls_total") == stalls + 1, "the metric counts it")
                    saved = cluster.cli(leader, "snapshot", "save", f"{leader.folder}/backup")
                    check("UNAVAILABLE" in saved[2], f"a backup may be tried again: {saved}")
                    time.sleep(max(0.0, end_s - time.monotonic()))
                wait_until(lambda: "event=disk_resumed" in leader.tail(50), "the log has its end")
                check("event=disk_stalled" in leader.tail(50), leader.tail(50))
                wait_until(lambda: leader.status()["ready_voter"], "it has caught up")
        await_recovery(cluster)
        successor = next(node for node in cluster.nodes if node is not leader
                         and (node is cluster.leader() or cluster.leader() is leader))
        successor.kill()  # the next leader needs the vote of the node that was paused
        takers.check_tokens(leader)
    gap_s = takers.longest_gap_s()
    check_time(gap_s <= 3, f"no grant for {gap_s:.2f} s")
    return f"longest time without a grant at any node {gap_s:.2f} s"


@pytest.mark.silence
@pytest.mark.parametrize("transfer_s", [None, 1, 2.5])
def case_paused_under_hold(transfer_s):
    """A lock at a follower's socket outlasts that follower's pause, and an election during it."""
    with on_volumes() as (cluster, volumes):
        leader, (follower, other) = cluster.leader(), cluster.followers()
        command = [cluster.program("tenure"), "hold", "job", "--ttl", "6s", "--socket",
                   follower.socket_path, "--", "sh", "-c", "echo in; cat"]
        with (subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                               stderr=subprocess.PIPE, text=True) as hold, Takers([leader, other])):
            check(hold.stdout.readline() == "in\n", "the lock is taken")
            with paused(volumes[follower]):
                end_s = time.monotonic() + 10
                if transfer_s:
                    time.sleep(transfer_s)
                    ended = cluster.cli(leader, "cluster", "transfer", other.status()["node_id"])
                    check(ended[0] == 0, ended)
                    wait_until(lambda: cluster.leader() is other, "the other follower leads")
                time.sleep(max(0.0, end_s - time.monotonic()))
                with follower.api() as api:
                    check(api.owner_of("job"), "the lease has ended")
            errors = hold.communicate(timeout=30)[1]
            check(hold.returncode == 0, f"hold ends with {hold.returncode}: {errors}")
        await_recovery(cluster)


@pytest.mark.silence
@pytest.mark.parametrize("count", [1, 3])
def case_paused_embedded(count):
    """An embedded node serves again by itself, and meanwhile through others if it has any."""
    with Cluster(count, ready=False, program="embedded_node") as cluster:
        node = cluster.nodes[0]
        with Volume(node) as volume:
            cluster.start()
            with Takers([node]) as takers:
                with paused(volume):
                    time.sleep(4)
                    await_stall(node)
                    if count > 1:
                        takers.await_grants()
                takers.await_grants()
            await_recovery(cluster)
            takers.check_tokens(node)
            check(node.stop() == 0, node.tail())


@pytest.mark.silence
def case_paused_and_stopped():
    """A node that is told to stop hangs up at once, and ends when the kernel lets it."""
    with on_volumes(1) as (cluster, volumes):
        node = cluster.nodes[0]
        with Takers([node]) as takers, paused(volumes[node]):
            await_stall(node)
            node.process.send_signal(signal.SIGTERM)
            wait_until(lambda: node.status() is None, "it hangs up")
        check(node.stop() == 0, node.tail())
        cluster.restart(node)
        takers.check_tokens(node)


def resident_mb(node):
    with open(f"/proc/{node.process.pid}/statm", encoding="ascii") as pages:
        return int(pages.read().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6


@pytest.mark.silence
@pytest.mark.rounds(10, long=300)
@pytest.mark.timeout(600)
def case_paused_under_load(rounds):
    """The leader's volume pauses for so many seconds, while all nodes are under full load."""
    with on_volumes() as (cluster, volumes):
        node = cluster.leader()
        sockets = ",".join(each.socket_path for each in cluster.nodes)
        with subprocess.Popen([cluster.program("bench_load"), "take", "63", str(rounds + 4),
                               sockets], stdout=subprocess.PIPE, text=True) as load:
            load.stdout.readline()
            time.sleep(2)
            before_mb, most_mb = resident_mb(node), 0.0
            with paused(volumes[node]):
                for _ in range(rounds):
                    time.sleep(1)
                    most_mb = max(most_mb, resident_mb(node))
                missed = node.status()["lag_entries"]
            check(load.wait(60) == 0, "the load has failed")
        await_recovery(cluster)
        check(missed > 0, "nothing was committed during the pause")
        check(most_mb - before_mb <= GROWTH_MB_MAX, f"from {before_mb:.0f} to {most_mb:.0f} MB")
    return f"grew by {most_mb - before_mb:.0f} MB in {rounds} s, and missed {missed} entries"
