"""Nodes of two releases in one cluster: U1, U2, U3.

`tenured_before` knows the first format of entries and snapshots only: to it the present release is
the next version, and changing a setting is an operation that it has never heard of.
"""
import hashlib
import os
import subprocess

import pytest

from api import ApiError
from harness import Cluster, TestFailure, check, wait_until
from redis_upgrade import BEFORE, NOW, upgrade_redis
from write_load import Load, check_present


@pytest.mark.rounds(1, long=10)
@pytest.mark.timeout(300)
def case_upgrade(rounds):
    """U1, U2: up, down and up again, node by node, under load; what is new waits for the last."""
    compared = refused = 0
    with Cluster(3, program=BEFORE, tls=False) as cluster:  # a join token is new, too
        loads = [Load(node, f"load-{node.number}") for node in cluster.nodes]
        for load in loads:
            load.start()
        for programs in [(NOW, BEFORE)] * rounds + [(NOW,)]:
            for program in programs:
                for node in cluster.nodes:
                    if any(one.program == BEFORE for one in cluster.nodes):
                        refused += check_refused(cluster)
                    exchange(cluster, node, program)
                    compared += 1
        for load in loads:
            load.end()
        cluster.digests()
        with cluster.nodes[0].api() as api:
            wait_until(lambda: accepts(api), "all know what is new")
            check(api.result("cluster_settings")["fields"]["standbys_wanted"] == 1, "it is set")
            status = api.status()
        check((status["format"], status["format_common"]) == (2, 7), f"status: {status}")
        cluster.digests()
        for load in loads:
            check_present(load, rounds)
    return (f"{compared} nodes exchanged, digests equal each time; {refused} changes refused while "
            f"a member could not read them")


def exchange(cluster, node, program):
    """Restarts the node as another release; the states agree, compared at one index (U1)."""
    check(node.stop() == 0, f"node {node.number} stops in order")
    node.program = program
    cluster.restart(node)
    seen = node.status()["digest_compared_index"]
    wait_until(lambda: node.status()["digest_compared_index"] > seen, "a comparison")
    for other in cluster.nodes:
        status = other.status()
        check(status["digest_equal"] and status["format"] == 1,
              f"node {other.number} differs: {status}")


def accepts(api):
    """True once a change is done, False while a member is not known to understand it."""
    try:
        api.result("cluster_set", settings={"standbys_wanted": 1})
        return True
    except ApiError as error:
        check(error.code == "INCOMPATIBLE", f"{error}")
        return False


def check_refused(cluster):
    """On whichever node it is asked, the leader included; returns how often it was."""
    for node in cluster.nodes:
        with node.api() as api:
            try:
                done = api.retry(lambda api=api: api.result(
                    "cluster_set", settings={"standbys_wanted": 1}))
                raise TestFailure(f"node {node.number} did what others can't read: {done}")
            except ApiError as error:
                detail = error.names.get("detail", "")
                check(error.code == "INCOMPATIBLE" and "needs format version 2" in detail
                      and ("version 1 in common" in detail or "not reported its version" in detail),
                      f"node {node.number}: {error}")
    return len(cluster.nodes)


def case_older_release():
    """U3: an older release does not start on newer data, says why, and leaves every byte alone."""
    with Cluster(1, options=["--snapshot-entries", "200"]) as cluster:
        node = cluster.nodes[0]
        with node.api() as api:
            api.result("cluster_set", settings={"standbys_wanted": 1})
        check_stays_out(cluster, node, "an entry has format version 2, this node knows version 1")
        with node.api() as api:  # now the entry is behind a snapshot
            for number in range(700):
                api.take(f"box-{number % 50}", owner="a", ttl_ms=600000)
        wait_until(lambda: any(name.startswith("snapshot-")
                               for name in os.listdir(os.path.join(node.data, "raft"))),
                   "a snapshot")
        check_stays_out(cluster, node,
                        "the snapshot has format version 2, this node knows version 1")
        with node.api() as api:
            check(api.result("cluster_settings")["fields"]["standbys_wanted"] == 1, "it is there")
    return "exit 3 with both versions named, before an entry and before a snapshot"


@pytest.mark.timeout(180)
def case_older_newcomer():
    """U2: whoever can't read the log gets none: a spare that serves, and votes once it can."""
    with Cluster(3, ready=False) as cluster:
        first, newcomer, third = cluster.nodes
        cluster.found()
        with first.api() as api:
            api.result("cluster_set", settings={"standbys_wanted": 1})
        newcomer.program = BEFORE
        newcomer.start(join=cluster.entrance(first))
        third.start(join=cluster.entrance(first))
        cluster.wait_ready()
        wait_until(lambda: third.status()["role"] == "standby", "the other one has the log")
        wait_until(lambda: newcomer.status()["role"] == "spare", "it is a member all the same")
        with newcomer.api() as api:
            check(api.take("box", owner="a", ttl_ms=600000)["outcome"] == "GRANTED", "it serves")
        check(newcomer.stop() == 0, "stops")
        newcomer.program = NOW
        cluster.restart(newcomer)
        wait_until(lambda: cluster.count_voters() == 3, "three voters")
        cluster.digests()
    return "a spare until it could read the log"


@pytest.mark.quick
@pytest.mark.slow
def case_upgrade_redis():
    return upgrade_redis()


def check_stays_out(cluster, node, why):
    """The older release ends at once; the present one goes on from the same files."""
    check(node.stop() == 0, "stops")
    before = contents(node.data)
    node.program = BEFORE
    node.start()
    code = node.process.wait(20.0)
    node.process = None
    check(code == 3 and why in node.tail(2), f"exit {code}: {node.tail(3)}")
    for word in ("--dry-run", "--yes-i-know"):
        done = subprocess.run([cluster.program(BEFORE), "--recover", node.data, word],
                              capture_output=True, text=True, timeout=30, check=False)
        check(done.returncode == 3 and why in done.stderr, f"recover {word}: {done}")
    after = contents(node.data)
    check(after == before, f"changed: {set(after.items()) ^ set(before.items())}")
    node.program = NOW
    cluster.restart(node)


def contents(folder):
    """The digest of every file below the folder, by its path; the lock names who had it last."""
    found = {}
    for place, _, names in os.walk(folder):
        for name in set(names) - {"lock"}:
            path = os.path.join(place, name)
            with open(path, "rb") as file:
                found[os.path.relpath(path, folder)] = hashlib.sha256(file.read()).hexdigest()
    return found
