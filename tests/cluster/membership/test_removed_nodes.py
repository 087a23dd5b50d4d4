"""A node that was removed has no effect by accident."""
import os
import time

import pytest

from api import ApiError
from ephemeral_nodes import Sidecar, invite
from forming import LEASE, expect_held, take
from harness import Cluster, check, wait_until
from node_reports import findings, lines_of
from old_disks import recover, remove, with_removed_voter, with_replaced_listed_voter
from rolling_restarts import await_redundant, with_role

LEADERLESS_S = 10  # for which a node without a leader ignores such a recovery
STOPPED = 3


def await_ignored(cluster, nodes, old):
    for node in nodes:
        wait_until(lambda node=node: node.process.poll() is not None
                   or "recovery_ignored" in (node.status() or {}).get("warnings", ""),
                   f"node {node.number} reports the recovery")
        check(node.process.poll() is None, f"node {node.number} has stopped: {node.tail()}")
        check(old.address in findings(cluster, node)["recovery_ignored"]["what"], "its address")


def exit_code_of(node):
    code = node.process.wait(3 * LEADERLESS_S)
    node.process = None
    return code


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize("recoveries", [1, 2])
def case_drill_on_a_removed_voter(recoveries):
    """Voters, standbys and a sidecar go on, also if each restarts beside it. The drill stops."""
    with with_removed_voter(7) as (cluster, old):
        members = cluster.up()
        token = take(members[0], "box")
        for _ in range(recoveries):
            recover(old)
        old.start()
        await_ignored(cluster, members, old)
        for node in members:
            check(exit_code_of(old) == STOPPED, old.tail())
            node.kill()
            os.remove(os.path.join(old.data, "superseded"))
            old.start()
            cluster.restart(node)
        check("gone on with a leader" in lines_of(old, "superseded")[0], old.tail())
        for node in members:
            check(node.status()["generation"] == 1, f"node {node.number} has followed")
            expect_held(node, "box", token)


def case_drill_beside_listed_voters():
    """The old disk keeps its options, and its successor has its name. An ephemeral node stays."""
    with with_replaced_listed_voter() as (cluster, listed, old, emptied):
        sidecar = Sidecar(cluster, invite(cluster, cluster.leader()))
        sidecar.join()
        token = take(sidecar, "box")
        recover(old)
        old.start()
        await_ignored(cluster, [node for node in listed if node is not emptied], old)
        for node in (*listed, sidecar):
            expect_held(node, "box", token)


def case_drill_during_an_outage():
    """A voter without a leader stops in the end, but starts again once the mistake is mended."""
    with with_removed_voter() as (cluster, old):
        await_redundant(cluster.leader())
        alone, *others = cluster.up()
        token = take(alone, "box")
        for node in others:
            node.kill()
        # Until it steps down, a leader that has lost its majority still tells the drill to stop.
        wait_until(lambda: alone.status()["leader_id"] == "", "the voter has no leader")
        recover(old)
        began_s = time.monotonic()
        old.start()
        check(exit_code_of(alone) == STOPPED and time.monotonic() - began_s >= LEADERLESS_S,
              f"it has not waited for a leader: {alone.tail()}")
        check("its data is unchanged" in lines_of(alone, "superseded")[0], alone.tail())
        old.kill()
        os.remove(os.path.join(alone.data, "superseded"))
        for node in (alone, *others):
            node.start()
        cluster.wait_ready([alone])
        expect_held(alone, "box", token)


@pytest.mark.silence
def case_nodes_that_joined_a_drill_stop():
    """The cluster stands still, so a new ephemeral node finds only the drill."""
    with with_removed_voter(invites=True) as (cluster, old):
        members = cluster.up()
        token = take(members[0], "box")
        for node in members:
            node.pause()
        recover(old)
        cluster.restart(old)
        misled = Sidecar(cluster, cluster.invitation)
        misled.join()
        check(misled.status()["generation"] == 2, "it has joined the drill")
        stray_token = take(misled, "other")
        for node in members:
            node.resume()
        check(exit_code_of(old) == STOPPED and exit_code_of(misled) == STOPPED, misled.tail())
        misled.join()
        expect_held(misled, "box", token)
        check(take(misled, "other") > stray_token, "tokens have gone back")


def case_real_recovery_met_through_a_newcomer():
    """The pair that was left behind meets only a node that it has never had, and still stops."""
    with Cluster(4, ready=False) as cluster:
        survivor, *pair, newcomer = cluster.nodes
        cluster.start([survivor, *pair])
        await_redundant(survivor)
        for node in cluster.up():
            node.kill()
        recover(survivor)
        cluster.restart(survivor)
        newcomer.start(join=cluster.entrance(survivor))
        wait_until(newcomer.is_member, "the newcomer is a member")
        survivor.kill()
        newcomer.kill()
        for node in pair:
            node.start()
        cluster.wait_ready(pair)
        newcomer.port = survivor.port
        newcomer.start()
        for node in pair:
            check(exit_code_of(node) == STOPPED, node.tail())
            check("If `tenure list`" in lines_of(node, "superseded")[0], "it says what to check")


def case_mistaken_recovery_is_undone():
    """A member's recovery stops the others. Without their markers they start again."""
    with Cluster(3) as cluster:
        mistaken, *others = cluster.nodes
        mistaken.kill()
        token = take(others[0], "box")
        recover(mistaken)
        mistaken.start()
        for node in others:
            check(exit_code_of(node) == STOPPED, node.tail())
        mistaken.kill()
        for node in others:
            os.remove(os.path.join(node.data, "superseded"))
            node.start()
        cluster.wait_ready(others)
        expect_held(others[0], "box", token)


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.slow
def case_removed_sidecar_writes_nothing():
    """Its calls wait for the leader from its start on, so they arrive before it is told."""
    with Cluster(6) as cluster:
        await_redundant(cluster.leader())
        old, = wait_until(lambda: with_role(cluster, "spare"), "a sidecar")
        token = take(cluster.leader(), "box")
        said = remove(cluster, old)
        for _ in range(3):
            for node in cluster.up():
                node.pause()
            old.start()
            wait_until(old.status, "the old node answers")
            with old.api() as api:
                api.send("take", key="box", **{**LEASE, "owner": "rival"}, deadline_ms=10_000)
                for node in cluster.nodes:
                    if node.is_paused:
                        node.resume()
                try:
                    reply = api.receive()[1]
                    check(reply.error, f"the removed node was served: {reply.result}")
                except ApiError:
                    pass  # it has exited
            check(exit_code_of(old) == STOPPED, old.tail())
            expect_held(cluster.leader(), "box", token)
        check("rotate-authority" in said, "the removal says that its keys stay valid")
