"""A node that a recovery has stopped stays stopped, and the manual's way on raises the tokens."""
import contextlib
import os
import pathlib
import shutil

import pytest

from api import ApiError
from forming import LEASE, expect_held, take
from harness import Cluster, check, check_time, wait_until
from node_reports import lines_of
from old_disks import recover, with_removed_voter, with_replaced_listed_voter
from rolling_restarts import await_redundant
from supervisor import STOPPED, Supervisor


def inspect(cluster, node):
    code, found = cluster.cli_json(node, "snapshot", "inspect", node.data)
    check(code == 0, f"inspect: exit {code}: {found}")
    return found


def keep_one_side(cluster, kept, given_up):
    """The steps of "Keep one side" in disasters.md. Returns the node that goes on."""
    for node in cluster.up():
        node.kill()
    largest = max(inspect(cluster, node)["token"] for node in given_up)
    best = max(kept, key=lambda node: [inspect(cluster, node)[name] for name in ("term", "index")])
    pathlib.Path(best.data, "superseded").unlink(missing_ok=True)
    code, found = cluster.cli_json(best, "cluster", "recover", "--data", best.data, "--yes-i-know",
                                   "--wait-for-holders=0s")
    check(code == 0 and found["token"] > largest, f"exit {code}: {found}")
    for node in (*kept, *given_up):
        if node is not best:
            shutil.rmtree(node.data)
            os.mkdir(node.data)
    cluster.restart(best)
    return best


def expect_larger_tokens(cluster, best, others, earlier):
    check(take(best, "first") > earlier, "tokens have gone back")
    for node in others:
        node.start(join=cluster.entrance(best))
    cluster.wait_ready(others)
    wait_until(lambda: cluster.count_voters() == 3, "three voters")


def expect_advice(node, *words):
    """At the stop, and at each refusal to start."""
    lines = lines_of(node, "superseded")
    for line in lines[0], lines[-1]:
        check(all(word in line for word in ("If `tenure list`", *words)), line)
        check(line.rstrip('"\n').endswith("A recovery by mistake"), f"it is cut short: {line}")


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.slow
def case_restarted_drill_grants_nothing():
    with with_removed_voter() as (cluster, old):
        members = cluster.up()
        token = take(members[0], "box")
        recover(old)
        with Supervisor(old) as supervisor:
            supervisor.expect_stays_stopped()
            for node in members:  # from now on, nobody can tell it to stop
                node.pause()
            supervisor.expect_stays_stopped()
        for node in members:
            node.resume()
        expect_advice(old, "as in a drill")
        expect_held(members[0], "box", token)
        code, _, said = cluster.cli(old, "cluster", "recover", "--data", old.data, "--yes-i-know",
                                    "--wait-for-holders=0s",
                                    "--force")
        check(code == STOPPED and "remove the file `superseded`" in said, f"exit {code}: {said}")


@pytest.mark.time_bound
def case_drill_that_is_killed_while_it_stops():
    """It dials for another second after it was disowned."""
    with with_removed_voter() as (cluster, old):
        members = cluster.up()
        recover(old)
        old.start()
        wait_until(lambda: os.path.exists(f"{old.data}/superseded"), "the marker", pause_s=0.005)
        old.kill()
        check_time(not lines_of(old, "superseded"), "the marker came only at the exit")
        for node in members:
            node.pause()
        with Supervisor(old) as supervisor:
            supervisor.expect_stays_stopped()


def case_listed_drill_grants_nothing_while_it_stops():
    """With automatic bootstrap it also looks for rival clusters, and finds none."""
    with with_replaced_listed_voter() as (_, listed, old, _):
        take(listed[0], "box")
        recover(old)
        old.start()
        wait_until(lambda: os.path.exists(f"{old.data}/superseded"), "the marker", pause_s=0.005)

        def has_exited():
            with contextlib.suppress(ApiError, OSError), old.api() as api:
                answer = api.claim("box", **{**LEASE, "owner": "rival"}, deadline_ms=100)
                check(answer["outcome"] != "GRANTED", f"the key has two holders: {answer}")
            return old.process.poll() is not None
        wait_until(has_exited, "the drill stops", pause_s=0.002)
        old.process = None


@pytest.mark.silence
def case_voter_that_missed_the_survivors_join_stays_stopped():
    """It takes a real recovery for a drill. With a second old disk it would be a majority."""
    with Cluster(4, ready=False) as cluster:
        first, second, away, survivor = cluster.nodes
        cluster.start([first, second, away])
        await_redundant(first)
        away.kill()
        cluster.wait_ready([first, second])
        survivor.start(join=cluster.entrance(first))
        wait_until(lambda: (survivor.status() or {}).get("role") in ("voter", "standby"), "a log")
        cluster.wait_ready([survivor])
        for node in cluster.up():
            node.kill()
        recover(survivor)
        cluster.restart(survivor)
        token = take(survivor, "box")
        with Supervisor(away) as supervisor:
            supervisor.await_stop()
            with survivor.api() as api:
                wait_until(lambda: api.claim("orphan", **LEASE, adopt=True, grace_ms=3000)[
                    "outcome"] == "GRANTED", "its restarts do not hold adoption up")
            survivor.pause()
            second.start()
            supervisor.expect_stays_stopped(restarts=30)
            check(not second.is_ready(), "the two old disks have a leader")
        expect_advice(away, "had no leader")
        survivor.resume()
        expect_held(survivor, "box", token)


def case_tokens_rise_after_a_members_recovery_is_undone():
    with Cluster(3) as cluster, contextlib.ExitStack() as stack:
        mistaken, *others = cluster.nodes
        mistaken.kill()
        token = take(others[0], "box")
        supervisors = [stack.enter_context(Supervisor(node)) for node in others]
        recover(mistaken)
        cluster.restart(mistaken)
        stray_token = take(mistaken, "stray")
        for supervisor in supervisors:
            supervisor.expect_stays_stopped()
        stack.close()
        expect_advice(others[0], "recovered without this node")
        best = keep_one_side(cluster, others, [mistaken])
        expect_larger_tokens(cluster, best, [one for one in cluster.nodes if one is not best],
                             stray_token)
        expect_held(mistaken, "box", token)


def case_tokens_rise_after_a_drill_during_an_outage_is_undone():
    """Two voters never meet the drill, so they could not know of its tokens."""
    with with_removed_voter() as (cluster, old):
        await_redundant(cluster.leader())
        alone, *others = members = cluster.up()
        token = take(alone, "box")
        for node in others:
            node.kill()
        wait_until(lambda: alone.status()["leader_id"] == "", "the voter has no leader")
        recover(old)
        cluster.restart(old)
        stray_token = take(old, "stray")
        with Supervisor(alone) as supervisor:
            supervisor.expect_stays_stopped()
        best = keep_one_side(cluster, members, [old])
        expect_larger_tokens(cluster, best, [one for one in members if one is not best],
                             stray_token)
        expect_held(best, "box", token)


def case_tokens_rise_after_a_second_cluster_is_given_up():
    with Cluster(3) as cluster:
        second, *kept = cluster.nodes
        second.kill()
        token, path = take(kept[0], "box"), f"{cluster.folder}/snapshot"
        check(cluster.cli(kept[0], "snapshot", "save", path)[0] == 0, "a snapshot is saved")
        shutil.rmtree(second.data)
        check(cluster.cli(second, "snapshot", "restore", path, "--wait-for-holders=0s", "--data",
                          second.data)[0] == 0,
              "it is restored")
        cluster.restart(second)
        stray_token = take(second, "stray")
        best = keep_one_side(cluster, kept, [second])
        expect_larger_tokens(cluster, best, [one for one in cluster.nodes if one is not best],
                             stray_token)
        expect_held(best, "box", token)


def case_tokens_rise_after_a_rollback_is_kept():
    with Cluster(3) as cluster:
        newest, *rolled_back = cluster.nodes
        for node in rolled_back:
            node.kill()
            shutil.copytree(node.data, f"{node.data}.backup")
            cluster.restart(node)
        lost_token = take(newest, "lost")
        for node in rolled_back:
            node.kill()
            shutil.rmtree(node.data)
            os.rename(f"{node.data}.backup", node.data)
        best = keep_one_side(cluster, rolled_back, [newest])
        expect_larger_tokens(cluster, best, [one for one in cluster.nodes if one is not best],
                             lost_token)
