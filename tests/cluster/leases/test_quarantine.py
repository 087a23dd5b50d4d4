"""What a node whose state differs does across restarts and changes of the voters: P10."""
import os
import time

import pytest

from api import ApiError
from harness import Cluster, check, wait_until
from log_file import change_entries
from node_reports import findings, id_of, wait_for_problems
from rolling_restarts import await_voters, fleet
from wrong_tables import (STEP, TTL_MS, append, expect_counted_as_down, is_out, name_of,
                          quarantine, start_and_tamper, voters)

SNAPSHOTS = ["--snapshot-entries", "400"]  # each node takes one after 200 to 400 entries


def mark(node, name):
    return os.path.join(node.data, "raft", name)


def owner_at(node):
    """Who has Alice's key according to that node, or the status with which it refuses."""
    with node.api() as api:
        try:
            lease = api.owner_of("box-tampered", stale=True)
        except ApiError as error:
            return error.names.get("status")
    return lease["owner"] if lease else "nobody"


def restart(node, index=0):
    """Returns when the node has applied that index again, whether or not it serves."""
    if node.process:
        check(node.stop() == 0, f"node {node.number} stops in order")
    node.start()
    wait_until(lambda: (node.status() or {}).get("applied_index", -1) >= index,
               f"node {node.number} has replayed its log")


def has_snapshot_after(node, index):
    names = os.listdir(os.path.join(node.data, "raft"))
    return any(name.startswith("snapshot-") and int(name.split("-")[2]) > index for name in names)


def expect_served(node, what):
    with node.api() as api:
        def is_held():
            try:
                return api.claim("box-tampered", owner="bob", ttl_ms=TTL_MS)
            except ApiError:
                return None
        outcome = wait_until(is_held, what, pause_s=0.1)
    check(outcome["outcome"] == "HELD", f"Bob claims Alice's key: {outcome}")


@pytest.mark.timeout(180)
@pytest.mark.parametrize("is_healed", [False, True])
def case_restart(is_healed):
    """A quarantined node is restarted with a snapshot of its wrong state, or with a mended log."""
    with Cluster(3, options=[] if is_healed else SNAPSHOTS) as cluster:
        wrong = start_and_tamper(cluster)
        quarantine(cluster, wrong)
        found = wrong.status()["digest_compared_index"]
        if is_healed:
            heal(wrong)
        else:
            append(cluster.leader(), 3 * STEP, until=lambda: has_snapshot_after(wrong, found))
            wait_until(lambda: has_snapshot_after(wrong, found), "a snapshot of the wrong state")
        restart(wrong, found)
        answer = owner_at(wrong)
        check(answer == "QUARANTINED" or (is_healed and answer == "alice"), f"it reads {answer}")
        append(cluster.leader(), STEP)
        wait_until(lambda: wrong.status()["digest_compared_index"] > found, "it compares again")
        if is_healed:
            cluster.wait_ready([wrong])
            wait_until(lambda: not os.path.exists(mark(wrong, "quarantined")), "the mark is gone")
        check(owner_at(wrong) == ("alice" if is_healed else "QUARANTINED"), "after the comparison")


@pytest.mark.silence
@pytest.mark.timeout(180)
def case_mark_before_snapshot():
    """The disk is slow to create the mark. The node takes its next snapshot only after that."""
    with Cluster(3, options=SNAPSHOTS) as cluster:
        switch = os.path.join(cluster.folder, "switch")
        open(switch, "x", encoding="ascii").close()
        wrong = start_and_tamper(cluster, traps={"TRAP_FROM": "quarantined", "TRAP_SWITCH": switch,
                                                 "TRAP_FAULT": "stall/make@1"})
        quarantine(cluster, wrong)
        found = wrong.status()["applied_index"]
        append(cluster.leader(), 2 * STEP)
        wait_until(lambda: wrong.status()["applied_index"] > found + 400, "a snapshot is due")
        check(not os.path.exists(mark(wrong, "quarantined")), "the disk was not slow")
        check(not has_snapshot_after(wrong, found), "a snapshot came before the mark")
        os.remove(switch)
        append(cluster.leader(), 2 * STEP, until=lambda: has_snapshot_after(wrong, found))
        wait_until(lambda: has_snapshot_after(wrong, found), "the snapshot")
        check(os.path.exists(mark(wrong, "quarantined")), "there is no mark")


@pytest.mark.silence
@pytest.mark.timeout(180)
@pytest.mark.parametrize("is_lent", [True, False])
def case_lent_vote(is_lent):
    """One voter is quarantined. Another lends its vote to the standby, or keeps running."""
    with Cluster(4) as cluster:
        wait_until(lambda: sorted(node.status()["role"] for node in cluster.nodes)
                   == ["standby", "voter", "voter", "voter"], "a standby")
        wrong = start_and_tamper(cluster)
        quarantine(cluster, wrong)
        leader = cluster.leader()
        if is_lent:
            lender = next(node for node in voters(cluster) if node not in (leader, wrong))
            check(lender.stop() == 0, "the lender stops in order")
            wait_until(lambda: len(voters(cluster)) == 3, "the standby has the vote")
        end_s = time.monotonic() + 3  # a split is declared after a second
        while time.monotonic() < end_s:
            check(not is_out(leader), f"the leader has stopped: {leader.status()['reason']}")
            time.sleep(0.05)
        expect_served(leader, "the sound majority serves")


@pytest.mark.timeout(180)
def case_counts_as_down():
    """Without a standby the voter keeps its vote. The findings end when it has healed."""
    with Cluster(3) as cluster:
        wrong = start_and_tamper(cluster)
        others = [node for node in cluster.nodes if node is not wrong]
        quarantine(cluster, wrong)
        expect_counted_as_down(cluster, wrong, others)
        heal(wrong)
        restart(wrong)
        append(cluster.leader(), 2 * STEP, until=lambda: not is_out(wrong))
        for node in cluster.nodes:
            wait_for_problems(cluster, node)


@pytest.mark.timeout(180)
def case_standby_gets_the_vote():
    with fleet(3, 1) as (cluster, _, _):
        wrong = start_and_tamper(cluster)
        quarantine(cluster, wrong)
        await_voters(cluster, [node for node in cluster.nodes if node is not wrong])
        wait_for_problems(cluster, cluster.leader(), ("quarantined", name_of(wrong)))
        check(not cluster.leader().status()["degraded"], "the cluster is still degraded")
        check(owner_at(wrong) == "QUARANTINED", f"it reads {owner_at(wrong)}")


def heal(node):
    check(node.stop() == 0, f"node {node.number} stops in order")
    change_entries(os.path.join(node.data, "raft"), b"box-tempered", b"box-tampered")


def expect_served_soon(node, what):
    """Soon is well before the comparison that follows a quiet minute."""
    wait_until(node.is_ready, what, 20, pause_s=0.1)
    expect_served(node, what)


@pytest.mark.silence
@pytest.mark.timeout(180)
@pytest.mark.parametrize("name", ["disputed", "quarantined"])
def case_restarted_voter_hands_over(name):
    """Two of five voters are down, and the wrong one restarts and campaigns first. Its mark depends
    on whether those two have helped to find it."""
    with Cluster(5) as cluster:
        check(cluster.cli(cluster.leader(), "cluster", "set", "voters", "5")[0] == 0, "set voters")
        await_voters(cluster, cluster.nodes)
        wrong = start_and_tamper(cluster)
        leader = cluster.leader()
        sound, *absent = [node for node in cluster.followers() if node is not wrong]
        if name == "disputed":
            for node in absent:
                node.kill()
        quarantine(cluster, wrong)
        wait_until(lambda: os.path.exists(mark(wrong, name)), "the mark")
        for node in cluster.up():
            node.kill()
        for node in (leader, sound):
            node.options += ["--election", "4s"]
        for node in (wrong, leader, sound):
            node.start()
        if name == "disputed":
            wait_until(lambda: (wrong.status() or {}).get("state") == "leader", "it is elected")
        expect_served_soon(sound, "a sound voter takes over")
        check(owner_at(wrong) == "QUARANTINED", f"it reads {owner_at(wrong)}")


def wait_for_split(cluster, nodes):
    append(cluster.leader(), 2 * STEP, until=lambda: any(is_out(node) for node in nodes))
    wait_until(lambda: all(is_out(node) for node in nodes), "neither voter serves")


@pytest.mark.silence
@pytest.mark.timeout(180)
def case_split_blames_nobody():
    """One voter is down and the leader's table is wrong, which no node can know."""
    with fleet(3, 1) as (cluster, _, _):
        wrong = start_and_tamper(cluster)
        code, _, said = cluster.cli(cluster.leader(), "cluster", "transfer", id_of(wrong))
        check(code == 0, f"transfer: {said}")
        sound, absent = [node for node in voters(cluster) if node is not wrong]
        append(wrong, STEP - 8 - wrong.status()["applied_index"])
        absent.kill()  # the comparison comes before the standby gets this vote
        wait_for_split(cluster, [sound, wrong])
        time.sleep(6)  # a member is named after about 4 s
        for node in cluster.up():
            found = findings(cluster, node)
            check("quarantined" not in found, f"node {node.number}: {found.get('quarantined')}")
        check("states_differ" in findings(cluster, wrong), "doctor does not report the dispute")


@pytest.mark.timeout(180)
def case_restart_in_a_split():
    """Two voters differ, and the wrong one restarts. Only the third voter ends that."""
    with Cluster(3) as cluster:
        wrong = start_and_tamper(cluster)
        sound = cluster.leader()
        absent = next(node for node in cluster.nodes if node not in (sound, wrong))
        absent.kill()
        wait_for_split(cluster, [sound, wrong])
        restart(wrong, wrong.status()["applied_index"])
        check(owner_at(wrong) == "QUARANTINED", f"it reads {owner_at(wrong)}")
        absent.start()
        expect_served(sound, "the third voter breaks the tie")
        check(owner_at(wrong) == "QUARANTINED", f"it reads {owner_at(wrong)}")


@pytest.mark.silence
@pytest.mark.timeout(180)
@pytest.mark.parametrize("is_healed", [True, False])
def case_both_sides_restart(is_healed):
    with Cluster(3) as cluster:
        wrong = start_and_tamper(cluster)
        sound = cluster.leader()
        next(node for node in cluster.nodes if node not in (sound, wrong)).kill()
        wait_for_split(cluster, [sound, wrong])
        check(sound.stop() == 0, "the sound voter stops in order")
        if is_healed:
            heal(wrong)
        restart(wrong)
        restart(sound)
        if is_healed:
            expect_served_soon(sound, "the dispute ends")
        else:
            time.sleep(4)  # they compare after a quiet second, and decide after another
            check({owner_at(node) for node in cluster.up()} == {"QUARANTINED"}, "a node serves")


@pytest.mark.silence
@pytest.mark.timeout(240)
def case_split_with_a_voter_far_behind():
    """The third voter needs a snapshot, which nobody sends. Then the steps of disasters.md."""
    with Cluster(3, options=SNAPSHOTS) as cluster:
        absent = cluster.followers()[0]
        absent.kill()
        append(cluster.leader(), 6 * STEP)
        wrong = cluster.followers()[0]
        index = wrong.status()["applied_index"]
        append(cluster.leader(), 3 * STEP, until=lambda: has_snapshot_after(wrong, index))
        wrong = start_and_tamper(cluster)
        sound = next(node for node in cluster.up() if node is not wrong)
        wait_for_split(cluster, [sound, wrong])
        absent.start()
        time.sleep(3)
        check(not any(node.is_ready() for node in cluster.nodes), "a node serves")
        check(absent.status()["applied_index"] < STEP, "the third voter needed no snapshot")

        for node in (wrong, sound):
            check(node.stop() == 0, f"node {node.number} stops in order")
        os.remove(mark(sound, "disputed"))
        sound.start()
        cluster.wait_ready([sound, absent])
        expect_served(absent, "the chosen state is served")
        restart(wrong)
        append(cluster.leader(), STEP)
        wait_until(lambda: wrong.status()["digest_compared_index"], "the other voter compares")
        check(owner_at(wrong) == "QUARANTINED", f"it reads {owner_at(wrong)}")


@pytest.mark.timeout(180)
@pytest.mark.parametrize("count", [1, 3])
def case_all_marked(count):
    """Voters that all have the mark send no digests. They serve once the operator removes it."""
    with Cluster(count) as cluster:
        with cluster.leader().api() as api:
            api.take("box-tampered", owner="alice", ttl_ms=TTL_MS)
        for node in cluster.nodes:
            node.kill()
            open(mark(node, "quarantined"), "x", encoding="ascii").close()
        for node in cluster.nodes:
            restart(node)
        check({owner_at(node) for node in cluster.nodes} == {"QUARANTINED"}, "a node serves")
        for node in cluster.nodes:
            node.kill()
            os.remove(mark(node, "quarantined"))
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
        expect_served(cluster.leader(), "the cluster serves")


@pytest.mark.timeout(180)
def case_recovery_removes_the_mark():
    with Cluster(3) as cluster:
        wrong = start_and_tamper(cluster)
        quarantine(cluster, wrong)
        for node in (wrong, *[node for node in cluster.nodes if node is not wrong]):
            check(node.stop() == 0, f"node {node.number} stops in order")
        check(os.path.exists(mark(wrong, "quarantined")), "there is no mark")
        for node in cluster.nodes:
            _, found = cluster.cli_json(node, "cluster", "recover", "--dry-run", "--data",
                                        node.data)
            check(found.get("state_differs", False) == (node is wrong), f"the dry run: {found}")
        check(recover(cluster, wrong, "--yes-i-know", "--wait-for-holders=0s", "--force")[0] == 0,
              "it is not recovered")
        cluster.restart(wrong)


def recover(cluster, node, *options):
    code, out, err = cluster.cli(node, "cluster", "recover", "--data", node.data, *options)
    return code, out + err


@pytest.mark.parametrize("name", ["quarantined", "disputed"])
def case_recovery_refuses_a_marked_node(name):
    """The control is a survivor without the mark."""
    with Cluster(3) as cluster:
        marked, sound, _ = cluster.nodes
        for node in cluster.nodes:
            node.kill()
        open(mark(marked, name), "x", encoding="ascii").close()
        code, said = recover(cluster, marked, "--yes-i-know", "--wait-for-holders=0s")
        check(code == 3 and "table differs" in said and "--force" in said, f"exit {code}: {said}")
        _, said = recover(cluster, marked, "--dry-run")
        for words in ("generation: 1\n", "would_refuse: this node's table differs", "Leave out"):
            check(words in said, f"the dry run lacks {words!r}: {said}")
        check("would_refuse" not in recover(cluster, sound, "--dry-run")[1], "the control")
        check(recover(cluster, sound, "--yes-i-know", "--wait-for-holders=0s")[0] == 0,
              "the control is refused")
        check(recover(cluster, marked, "--yes-i-know", "--wait-for-holders=0s", "--force")[0] == 0,
              "--force is refused")
        cluster.restart(marked)
