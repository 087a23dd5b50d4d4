"""A node of 0.12.0 reports a quarantine and a stop alike. Beside it, the two are told apart."""
import contextlib
import os
import threading
import time
import uuid

import pytest

import release
from harness import check
from node_reports import wait_for_problems
from python_holders import holding
from rolling_restarts import await_voters, expect_voters, fleet, restart_in_turn
from takers import Takers
from wrong_tables import expect_counted_as_down, name_of, quarantine, start_and_tamper

UNTOLD = "d0307481"  # 0.12.0
PATIENCE_S = 7  # longer than a node needs to take a peer for quarantined


def program_of(age):
    return os.path.join(release.build(UNTOLD) if age == "old" else os.environ["TENURE_BUILD"],
                        "tenured")


def switch(node, age):
    node.kill()  # a stop would move its vote
    node.program = program_of(age)
    node.cluster.restart(node)


@pytest.mark.timeout(600)
@pytest.mark.parametrize("leader_age, follower_age", [("new", "old"), ("old", "new")])
@pytest.mark.parametrize("standby_count", [0, 1])
def case_quarantine_beside_old_nodes(leader_age, follower_age, standby_count):
    with fleet(3, standby_count, program=program_of(leader_age)) as (cluster, servers, _):
        leader = cluster.leader()
        for node in cluster.followers():
            switch(node, follower_age)
        wrong = start_and_tamper(cluster)
        quarantine(cluster, wrong)
        if leader_age == "old":
            time.sleep(PATIENCE_S)
            expect_voters(cluster, servers)
            check(leader.status()["voters_up"] == 3, f"the old leader has {leader.status()}")
            for node in set(cluster.followers()) - {wrong}:
                check(node.status().get("names_quarantined") == name_of(wrong),
                      f"a new follower has {node.status()}")
        elif standby_count:
            await_voters(cluster, set(cluster.nodes) - {wrong})
        else:
            expect_counted_as_down(cluster, wrong, [leader])
        check(cluster.leader() is leader, "another node leads")


@contextlib.contextmanager
def no_quarantine_seen(cluster):
    def watch():
        while not is_over.wait(0.05):
            seen.extend((node.status() or {}).get("names_quarantined") for node in cluster.up())

    seen, is_over = [], threading.Event()
    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
    check(set(seen) == {None}, f"the nodes that counted as quarantined: {set(seen)}")


@pytest.mark.timeout(600)
@pytest.mark.parametrize("leader_age, follower_age", [("new", "old"), ("old", "new")])
def case_restarts_beside_old_nodes(leader_age, follower_age):
    """Each server stops gracefully under load, first the followers and then the leader."""
    with fleet(program=program_of(leader_age)) as (cluster, servers, sidecars):
        leader = cluster.leader()
        followers = [node for node in servers if node is not leader]
        for node in followers + sidecars[:1]:
            switch(node, follower_age)
        sockets = [node.socket_path for node in sidecars]
        with (holding(sockets, uuid.uuid4().hex) as check_holders, Takers(sidecars) as takers,
              Takers(servers), no_quarantine_seen(cluster)):
            restart_in_turn([*followers, leader])
            takers.await_grants()
            check_holders()
        takers.check_tokens(leader)
        expect_voters(cluster, servers)
        for node in cluster.nodes:
            wait_for_problems(cluster, node)
        return f"{len(takers.tokens)} leases were granted and kept"
