"""A date that was wrong at some earlier moment locks no member out."""
import contextlib
import time

import pytest

from clocks import give_clocks
from forming import OPTIONS, empty, log_of, voters, wait_formed
from harness import Cluster, check, wait_until

DAY_S = 24 * 3600
YEAR_S = 365 * DAY_S


def set_all(clocks, shift_s):
    for clock in clocks:
        clock.set(shift_s)


def has_current_certificate(node):
    status = node.status()
    return status and status["ready"] and 29 * DAY_S < status["certificate_left_s"] < 31 * DAY_S


def correct_while_down(nodes, clocks):
    """As a reboot does it. Each node is then restarted once more, with its new certificate."""
    for node in nodes:
        node.kill()
    set_all(clocks, 0)
    for node in nodes:
        node.start()
    for node in nodes:
        wait_until(lambda: has_current_certificate(node), f"node {node.number} is back", 60)
    for node in nodes:
        node.kill()
        node.cluster.restart(node)


@contextlib.contextmanager
def voter_and_spare(shift_s):
    """A spare has no CA key, so it needs a link to get another certificate."""
    with Cluster(2, options=OPTIONS, ready=False) as cluster:
        clocks = give_clocks(cluster)
        set_all(clocks, shift_s)
        voter, spare = cluster.nodes
        cluster.found("--voters", "1", "--token-floor", "1")
        spare.options = ["--no-vote"]
        spare.start(join=cluster.entrance(voter))
        wait_until(spare.is_member, "the spare is a member")
        yield cluster, clocks


@pytest.mark.timeout(240)
def case_date_at_bootstrap():
    """Three voters form with the date ahead; it is corrected, and one of them restarts."""
    with voters() as cluster:
        clocks = give_clocks(cluster)
        set_all(clocks, YEAR_S)
        for node in cluster.nodes:
            node.start()
        wait_formed(cluster.nodes)
        set_all(clocks, 0)
        for node in cluster.nodes:
            node.kill()
            cluster.restart(node)
        for node in cluster.nodes:
            wait_until(lambda: has_current_certificate(node), f"node {node.number} renews", 60)


@pytest.mark.timeout(240)
def case_date_at_join():
    """Bootstrap and join happen ahead, a little behind, and at a date that was never set."""
    for shift_s in (YEAR_S, -40 * DAY_S, 1000 - int(time.time())):
        with voter_and_spare(shift_s) as (cluster, clocks):
            correct_while_down(cluster.nodes, clocks)


@pytest.mark.timeout(240)
def case_date_at_rotation():
    """A new CA and new certificates are made at a wrong date; a new node joins afterwards."""
    with voter_and_spare(0) as (cluster, clocks):
        voter, spare = cluster.nodes
        for shift_s in (20 * YEAR_S, -20 * YEAR_S):
            set_all(clocks, shift_s)
            code, _, err = cluster.cli(voter, "cluster", "rotate-authority")
            check(code == 0, f"rotate-authority: {err}")
            correct_while_down(cluster.nodes, clocks)
        spare.kill()
        check(cluster.cli(voter, "cluster", "remove", "--force", spare_id(voter))[0] == 0, "remove")
        empty(spare)
        spare.start(join=cluster.entrance(voter))
        wait_until(spare.is_member, "a node joins under that CA")


def spare_id(voter):
    with voter.api() as api:
        return next(member["id"] for member in api.members() if member["role"] == "spare")


@pytest.mark.timeout(240)
def case_date_ends_removed():
    """The expired certificate of a removed node is still refused, and its `doctor` says why."""
    with voter_and_spare(0) as (cluster, clocks):
        voter, spare = cluster.nodes
        spare.kill()
        check(cluster.cli(voter, "cluster", "remove", "--force", spare_id(voter))[0] == 0, "remove")
        set_all(clocks, 31 * DAY_S)
        wait_until(lambda: has_current_certificate(voter), "the voter goes by the new date")
        spare.start()
        wait_until(lambda: "certificate has expired" in log_of(voter), "the voter refuses it")
        wait_until(lambda: "expired" in (spare.status() or {}).get(
            "warning_certificate_refused", ""), "a warning")
        check("certificate_refused" in cluster.cli(spare, "doctor")[1], "a finding")
