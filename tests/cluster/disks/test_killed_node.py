"""What a killed node finds on its disk is the log that Raft gave it."""
import itertools
import signal

import pytest

from harness import Cluster, check, wait_until
from log_damage import expect_all, grant
from lost_cut import OPTIONS, owner_at, replace_entry_during_snapshot
from node_reports import lines_of

FILE_CALLS = "make,room,name,remove,cut"  # those that change a file's name or size


def answer_of(node):
    check(node.process.poll() is None, f"node {node.number} has exited: {node.tail(3)}")
    return owner_at(node)


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.slow
@pytest.mark.rounds(3, quick=1, long=20)
@pytest.mark.timeout(600)
def case_lost_cut(rounds):
    """An entry that was replaced during a snapshot does not come back after a kill."""
    for _ in range(rounds):
        with Cluster(options=OPTIONS, with_proxies=True) as cluster:
            old = replace_entry_during_snapshot(cluster)
            for node in cluster.nodes:
                node.kill()
            for node in sorted(cluster.nodes, key=lambda node: node is not old):
                node.start()
            for node in cluster.nodes:
                owner = wait_until(lambda node=node: answer_of(node), "it answers")
                check(owner == "bob", f"node {node.number} reads {owner} as the owner")
            cluster.digests()
    return f"Bob alone held the key in {rounds} rounds"


def is_killed_at(point, follower, leader):
    """The follower starts, catches up, follows for a while and stops, unless that call comes."""
    follower.start(traps={"TRAP_FAULT": f"kill/{FILE_CALLS}@{point}"})
    for count in (0, 40):
        grant(leader, "meanwhile", count)
        index = leader.status()["applied_index"]
        wait_until(lambda index=index: follower.process.poll() is not None
                   or (follower.status() or {}).get("applied_index", 0) >= index, "it catches up")
    code = follower.stop()
    check(code in (0, -signal.SIGKILL), f"call {point}: exit {code}: {follower.tail(3)}")
    return code != 0


@pytest.mark.timeout(600)
@pytest.mark.parametrize("missed", [pytest.param(20, id="entries"),
                                    pytest.param(400, id="snapshot", marks=pytest.mark.own_core)])
def case_killed_follower(missed):
    """A follower is killed before each call that changes a file's name or size: while it starts
    after a kill, catches up, takes snapshots and stops. Its log never counts as incomplete."""
    with Cluster(options=["--reserve", "1MiB", "--snapshot-entries", "32"]) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        for point in itertools.count(1):
            follower.kill()
            tokens = grant(leader, "missed", missed)
            was_killed = is_killed_at(point, follower, leader)
            cluster.restart(follower)
            check(not lines_of(follower, "log_incomplete"), f"call {point} left a false mark")
            expect_all(follower, tokens)
            if not was_killed:
                break
        check(point > 20, f"only {point} calls: the trap does not see the disk")
        cluster.digests()
    return f"killed at {point - 1} calls"
