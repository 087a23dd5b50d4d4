"""Holders keep their leases while nodes pause, sync slowly or are far apart."""
import contextlib
import importlib
import itertools
import os
import pathlib
import sys
import time

import pytest

from harness import Cluster, check, wait_until
from hosts import Network
from test_disk_accidents import expect_warning

PACKAGE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "client", "python")
HOLDERS = 12
TTL_S = 10
TROUBLE_S = 1.5 * TTL_S  # no lease outlasts this without a renewal


def term_of(nodes):
    return max(wait_until(node.status, "a status")["term"] for node in nodes)


@contextlib.contextmanager
def holders_at(nodes):
    """Holds locks at these nodes during the block, and fails if one is lost. Their renewals are
    spread evenly, so that a fault meets some holder at its worst moment."""
    sys.path.insert(0, PACKAGE)
    tenure = importlib.import_module("tenure")
    with contextlib.ExitStack() as clients:
        locks, leases = [], []
        for number, node in zip(range(HOLDERS), itertools.cycle(nodes)):
            next_s = time.monotonic() + TTL_S / 3 / HOLDERS
            client = clients.enter_context(tenure.Client(node.socket_path))
            locks.append(client.lock(f"job-{number}", ttl_ms=TTL_S * 1000))
            leases.append(locks[-1].acquire())
            time.sleep(max(0, next_s - time.monotonic()))
        before = term_of(nodes)
        yield
        lost = sum(not lease.holds() for lease in leases)
        result = f"{lost} of {HOLDERS} holders lost, in {term_of(nodes) - before} elections"
        print(f"    {result}")
        check(lost == 0, result)


def pause_repeatedly(nodes, pause_s, run_s):
    end_s = time.monotonic() + TROUBLE_S
    while time.monotonic() < end_s:
        for node in nodes:
            node.pause()
        time.sleep(pause_s)
        for node in nodes:
            node.resume()
        time.sleep(run_s)


def prepare_disks(cluster):
    """Restarts each node on a disk that slow_disks() can slow down."""
    for node in cluster.nodes:
        check(node.stop() == 0, f"node {node.number} stops")
        node.start(traps={"TRAP_FAULT": "stall/log,sync@1+", "TRAP_STALL_MS": "600",
                          "TRAP_SWITCH": f"{node.folder}/slow",
                          "TRAP_COUNT": f"{node.folder}/syncs"})
        cluster.wait_ready()


def slow_disks(*nodes):
    """From now on each sync of these nodes takes 600 ms, whether of the log or of a vote."""
    for node in nodes:
        pathlib.Path(node.folder, "slow").touch()
    wait_until(lambda: all(os.path.getsize(f"{node.folder}/syncs") > 1 for node in nodes),
               "a slow sync has ended")


@pytest.mark.parametrize("pause_ms", [500, 750])
def case_throttled_quorum(pause_ms):
    """One voter is down, and the others run for only 50 ms at a time, as under a CPU limit."""
    with Cluster() as cluster:
        cluster.followers()[0].kill()
        with holders_at(cluster.up()):
            pause_repeatedly(cluster.up(), pause_ms / 1000, 0.05)
        expect_warning(cluster, cluster.up()[0], "starved", "repeatedly stood still")


def case_throttled_in_turns():
    """The two voters never run at the same time, in a cluster with an access policy."""
    with Cluster() as cluster:
        cluster.token_file()
        cluster.followers()[0].kill()
        nodes = cluster.up()
        with holders_at(nodes):
            for node in nodes:
                node.pause()
            for node in nodes * round(TROUBLE_S / 0.8):
                node.resume()
                time.sleep(0.05)
                node.pause()
                time.sleep(0.35)
            for node in nodes:
                node.resume()


def case_long_election_option():
    """With an `election` of 3 s, a leader that pauses for 0.7 s stays the leader."""
    with Cluster(options=["--election", "3s"]) as cluster, holders_at(cluster.nodes):
        before = term_of(cluster.nodes)
        pause_repeatedly([cluster.leader()], 0.7, 2.0)
        check(term_of(cluster.nodes) == before, "the leader was deposed")


def case_slow_syncs_failover():
    """The leader dies, and its successor needs the vote of a node with a slow disk."""
    with Cluster() as cluster:
        prepare_disks(cluster)
        leader, followers = cluster.leader(), cluster.followers()
        with holders_at(followers):
            slow_disks(followers[0])
            leader.kill()
            time.sleep(TROUBLE_S)


def case_slow_syncs_handover():
    """The leader and one follower have slow disks, so a handover needs a slow vote."""
    with Cluster() as cluster:
        prepare_disks(cluster)
        with holders_at(cluster.nodes):
            slow_disks(cluster.leader(), cluster.followers()[0])
            time.sleep(TROUBLE_S + 5)  # the leader first has to notice that its disk is slow


@pytest.mark.parametrize("options", [[], ["--tick", "300ms", "--election", "3s"]],
                         ids=["default", "tuned"])
def case_distant_failover(options):
    """The leader dies, with round trips of 300 ms between the nodes. The first vote succeeds."""
    with Network(3) as network, Cluster(options=options, network=network) as cluster:
        for host in range(3):
            network.ways(host, range(host), delay_ms=150)
        time.sleep(2)  # the sudden distance may cause an election
        leader, followers = cluster.leader(), cluster.followers()
        with holders_at(followers):
            check(cluster.leader() is leader, "the leader changed without a fault")
            before = term_of(followers)
            leader.kill()
            time.sleep(TROUBLE_S)
        check(term_of(followers) == before + 1, "the first vote failed")
