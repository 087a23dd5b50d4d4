"""Trouble at one voter of three, which must not slow the other two. Tests and benchmarks share it.

Each scenario first repeats a delay, since three of them stretch a node's timeouts
(raft/timing/timeouts.c). It then needs a quick failover.
"""
import contextlib
import functools
import pathlib
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

from harness import Cluster, Node, Skip, check_time, wait_until
from takers import Takers

SYNC_S = 0.8  # of a slow disk; a write may wait for two syncs, and after 2 s the disk is paused


class Voters(NamedTuple):
    leader: Node
    healthy: Node  # the follower with the lower id, which campaigns first
    other: Node


def disk_switch(node: Node) -> pathlib.Path:
    """While this file exists, each sync of the node takes SYNC_S."""
    return pathlib.Path(node.folder, "slow")


@contextlib.contextmanager
def sick_cluster(build: str | None) -> Iterator[Voters]:
    with Cluster(ready=False, build=build) as cluster:
        for node in cluster.nodes:
            node.start = functools.partial(node.start, traps={
                "TRAP_FAULT": "stall/log,sync@1+", "TRAP_STALL_MS": str(round(SYNC_S * 1000)),
                "TRAP_SWITCH": str(disk_switch(node))})
        cluster.start()
        leader = cluster.leader()
        yield Voters(leader, *sorted(set(cluster.nodes) - {leader}, key=id_of))


def field(node: Node, name: str):
    return wait_until(node.status, "a status")[name]


def id_of(node: Node) -> int:
    return int(field(node, "node_id"), 16)


def pause(node: Node, *lengths_s: float) -> None:
    for length_s in lengths_s:
        node.pause()
        time.sleep(length_s)
        node.resume()
        time.sleep(0.3)


def hang_after_pauses(voters: Voters) -> None:
    """A follower pauses three times. The leader hangs 2 s later, so that follower has to vote."""
    pause(voters.other, 1.5, 1.5, 1.5)
    time.sleep(1.7)
    voters.leader.pause()
    time.sleep(1)  # the grants that were under way have arrived


def growing_pauses(voters: Voters) -> None:
    """The first leader pauses ever longer. Each step is too small to exceed a stretched timeout."""
    pause(voters.leader, 0.2, 0.2, 0.2, 0.2, 0.3, 0.3, 0.5, 0.5, 0.8, 0.8, 1.3, 1.3, 2.2, 2.2, 4)


def failed_transfer(voters: Voters) -> None:
    """A follower pauses three times, and again just as it is asked to lead."""
    successor = id_of(voters.other)
    pause(voters.other, 1.5, 1.5, 1.5)
    with voters.leader.api() as api:
        voters.other.pause()
        api.call("cluster_transfer", node_id=successor)
    time.sleep(1)


def stale_candidate(voters: Voters) -> None:
    """A candidate falls behind after its pre-vote, and the leader dies. Only the other follower
    can win, and that one had slow syncs."""
    leader, candidate, other = voters
    disk_switch(other).touch()
    time.sleep(5 * SYNC_S)
    disk_switch(other).unlink()
    time.sleep(SYNC_S)
    term = field(candidate, "term")
    leader.pause()
    time.sleep(0.1)  # the followers have stored all entries, and do not miss the leader yet
    disk_switch(candidate).touch()  # nobody hears of its new term until it has stored that
    wait_until(lambda: field(candidate, "term") > term, "an election begins")
    leader.resume()
    with other.api() as api:
        api.call("take", key="missed", owner="a", ttl_ms=60_000, deadline_ms=500)
    # The take must come before the candidate's sync ends, or the candidate misses nothing.
    if field(other, "term") != term:
        check_time(False, "the candidate has not fallen behind")
        raise Skip("the machine is too busy: the candidate has not fallen behind")
    leader.kill()
    disk_switch(candidate).unlink()
    time.sleep(1)


SCENARIOS = {scenario.__name__: scenario for scenario in (
    hang_after_pauses, growing_pauses, failed_transfer, stale_candidate)}


def play(name: str, build: str | None = None, holders: Callable = contextlib.nullcontext) -> float:
    """Plays a scenario on a new cluster, inside `with holders(healthy node)`. Returns the longest
    time between two grants at that node, in seconds."""
    with sick_cluster(build) as voters, holders(voters.healthy):
        with Takers([voters.healthy]) as takers:
            SCENARIOS[name](voters)
            takers.await_grants()
        return takers.longest_gap_s()
