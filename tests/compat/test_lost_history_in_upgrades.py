"""Replicas of two releases stay equal through a hidden teardown and a restore."""
import pytest

import release
from harness import Cluster, check, wait_until
from lost_history import (claim_and_keep, erase, expect_list_again, hide_teardown, one, reestablish,
                          renew_all, restore, save_snapshot, take_briefly)

LAST_WITHOUT_GATE = "ee431b02"


def lead(cluster, node):
    wait_until(lambda: cluster.leader() is node or not cluster.cli(
        node, "cluster", "transfer", node.status()["node_id"])[0], f"node {node.number} leads")


def play(cluster, name):
    """Each release leads, and each is called. Only the older leader re-establishes."""
    new, old, _ = cluster.nodes
    for leader in new, old:
        lead(cluster, leader)
        for node in new, old:
            key = f"{name}-{leader.number}-{node.number}"
            version = claim_and_keep(node, f"{key}-kept")
            tokens = {key: hide_teardown(node, key)}
            tokens[f"{key}-brief"] = take_briefly(node, f"{key}-brief", "alice")
            outcomes = reestablish(node, tokens)
            expected = ["LAPSED", "UNAVAILABLE"] if leader is new else ["REESTABLISHED"] * 2
            check(outcomes == expected, f"{key}: {outcomes}")
            left = [each["reason"] for each in renew_all(node, version)["departures"]]
            check(left == ["taken", "settled", "expired"], f"{key}: {left}")
            cluster.digests()


@pytest.mark.timeout(600)
def case_lost_history_in_mixed_cluster():
    """The older release also opens what a restore has stored, and then says list_again itself."""
    old_program = f"{release.build(LAST_WITHOUT_GATE)}/tenured"
    with Cluster(ready=False) as cluster:
        new, *others = cluster.nodes
        for node in others:
            node.program = old_program
        cluster.start()
        path = save_snapshot(cluster, new)
        play(cluster, "before")
        versions = {}
        for leader in others[0], new:
            lead(cluster, leader)
            versions[leader] = claim_and_keep(leader, "k")

        lead(cluster, others[0])
        one(new, "release", "k", "alice")
        check(renew_all(new, versions[new]).get("list_again"), "the older leader skips a departure")

        for node in others:
            erase(node)
        restore(cluster, new, path)
        check(new.stop() == 0, "it stops in order")
        new.program = old_program
        cluster.restart(new)
        expect_list_again(new, versions[others[0]])
        check(new.stop() == 0, "it stops in order")
        new.program = "tenured"
        cluster.restart(new)
        expect_list_again(new, versions[new])
        for node in others:
            node.start(join=cluster.entrance(new))
        cluster.wait_ready()
        wait_until(lambda: cluster.count_voters() == 3, "three voters")
        play(cluster, "after")
