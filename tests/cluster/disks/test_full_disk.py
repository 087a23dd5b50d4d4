"""K4: full disks under a follower, the leader, and a majority. Nobody has to do anything but make
room.

While a file that is named after a node exists there is no room on its disk for anything new; what
libraft has prepared can still be written (disk_trap.c).
"""
import os
import time

import pytest

from disk_faults import fill, small_disks
from full_disks import KEYS, PREPARED_LEN, full, switch_of, write_much
from harness import Cluster, check, check_time, wait_until
from node_reports import wait_state

BACK_S = 5.0

SEGMENT_LEN = 8 << 20
SMALL_LEN = 120 << 20  # three segments, the reserve, and what must be free before it is made
# Nothing of the log becomes free by a snapshot.
RESERVE_OPTIONS = ["--reserve", "16MiB", "--snapshot-bytes", "1GiB"]


def expect_service(cluster, node, what):
    """One full disk of three: everything goes on, and the node has caught up when there is room."""
    serving = next(other for other in cluster.nodes if other is not node)
    with full(node):
        error = write_much(serving)
        check(error is None, f"{what} full: {error}")
        if what == "follower":
            wait_until(lambda: (status := cluster.leader().status())["degraded"] and
                       status["redundancy_left"] == 0, "one that can't write is missed")
    began_s = time.monotonic()
    wait_until(lambda: (own := node.status()) and (other := serving.status()) and
               own["applied_index"] >= other["commit_index"], f"the {what} has caught up")
    took_s = time.monotonic() - began_s
    check_time(took_s <= BACK_S, f"the {what} was back after {took_s:.1f} s")
    return took_s


def expect_refusal_and_return(cluster):
    """Two full disks of three: UNAVAILABLE, naming the disk; reads go on; and all comes back."""
    # A leader whose disk was full hands over, and only a leader with room names the others' disks.
    wait_until(lambda: not any("disk" in node.status()["warnings"] for node in cluster.nodes),
               "no node warns of its disk")
    serving, *others = cluster.leader(), *cluster.followers()
    with full(*others):
        with serving.api() as api:
            # A write that fails does not prove that the disks are full: it may have been slow, or
            # too large for the room that is left. So write on for as long as a take succeeds.
            def is_refused_for_disk():
                error = api.call("take", key="k", owner="a", ttl_ms=1000, deadline_ms=500).error
                if not error:
                    write_much(serving)
                return error and error.names.get("status") == "DISK_FULL"
            wait_until(is_refused_for_disk, "a take is refused, and the refusal names the disk", 90)
            lease = api.owner_of(KEYS[0])
            check(lease and lease["owner"] == "a", f"reads go on: {lease}")
    began_s = time.monotonic()
    with serving.api() as api:
        api.retry(lambda: api.take("k", owner="a", ttl_ms=1000))
    took_s = time.monotonic() - began_s
    check_time(took_s <= BACK_S, f"served again after {took_s:.1f} s")
    return took_s


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=3)
@pytest.mark.timeout(300)
def case_full_nodes(rounds):
    """K4: one full disk costs nothing, two cost the service, for as long as they are full."""
    back_s = []
    with Cluster(3) as cluster:
        for node in cluster.nodes:
            check(node.stop() == 0, "stops")
            node.start(traps={"TRAP_FAULT": "enospc/room@1+", "TRAP_SWITCH": switch_of(node)})
            cluster.wait_ready()
        pids = [node.process.pid for node in cluster.nodes]
        for _ in range(rounds):
            back_s.append(expect_service(cluster, cluster.followers()[0], "follower"))
            back_s.append(expect_service(cluster, cluster.leader(), "leader"))
            back_s.append(expect_refusal_and_return(cluster))
        check(all(node.process.poll() is None for node in cluster.nodes), "all live")
        check(pids == [node.status()["pid"] for node in cluster.nodes], "and never died")
        cluster.digests()
    return f"back {max(back_s):.1f} s after there was room, at most"


def free_len(node):
    room = os.statvfs(node.data)
    return room.f_bavail * room.f_frsize


def expect_reserves(nodes, present):
    """The reserve of each of them is there, or was given back."""
    for node in nodes:
        path = os.path.join(node.data, "reserve")
        wait_until(lambda path=path: os.path.exists(path) == present,
                   f"node {node.number}: reserve {'there' if present else 'given back'}")


def write_at_last(node, length):
    """So many bytes, whatever has to be asked again meanwhile."""
    with node.api() as api:
        def is_written():
            outcomes = api.many("claim", KEYS, owner="a", ttl_ms=600000, deadline_ms=5000)
            return {outcome["outcome"] for outcome in outcomes} == {"GRANTED"}
        for _ in range(0, length, sum(map(len, KEYS))):
            wait_until(lambda: api.retry(is_written), "there is room by the reserve")


def case_reserve():
    """K4: all disks are full and what libraft had prepared is used up. In the room of the reserve
    leases are released, and a member that is down is taken out."""
    with Cluster(3, ready=False, options=RESERVE_OPTIONS) as cluster, \
            small_disks(cluster, cluster.nodes, SMALL_LEN):
        cluster.start()
        expect_reserves(cluster.nodes, True)
        leader, (down, other) = cluster.leader(), cluster.followers()
        down_id = down.status()["node_id"]
        down.kill()
        up = [leader, other]
        for node in up:
            fill(os.path.join(node.data, "ballast"))
        write_at_last(leader, PREPARED_LEN)
        expect_reserves(up, False)
        for node in up:
            check(free_len(node) < SEGMENT_LEN, f"node {node.number} has {free_len(node)} free")
        with other.api() as api:
            words = {outcome["outcome"] for outcome in api.many("release", KEYS, owner="a")}
            check(words == {"RELEASED"}, f"releases: {words}")
        wait_state(up, down_id, "down")
        code, out, err = cluster.cli(leader, "cluster", "remove", down_id, "--force")
        check(code == 0, f"remove: exit {code}: {out}{err}")
        check(all(node.process.poll() is None for node in up), "both live")
        cluster.digests()
    return f"{len(KEYS)} leases released and a member removed on full disks"
