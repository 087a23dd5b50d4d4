"""A voter that has lost its term, its vote and its log never returns under its old id (P11).

In each case the first node is cut off while it leads, and the other two grant a key. Then both of
those die, and one comes back with only some of its files. If the first node counted that one as
its voter, it would grant the key again.
"""
import contextlib
import os
import shutil

import pytest

from api import ApiError
from cuts import set_cut
from forming import configure, log_of, make_secret, wait_formed
from harness import Cluster, check, leader_of, wait_until

TTL_MS = 600000
CLAIM_MS = 4000  # long enough for a join, a refill of the log and a grant
EXIT_REFUSED = 3


@contextlib.contextmanager
def three_voters(tls=True, listed=False):
    """The first node leads, and goes on doing so for long after it has lost its majority."""
    with Cluster(3, options=("--reserve", "1MiB"), with_proxies=True, tls=tls,
                 ready=False) as cluster:
        first = cluster.nodes[0]
        if listed:
            secret = make_secret(cluster)
            for node in cluster.nodes:
                configure(node, cluster.nodes, secret)
        first.options += ["--election", "10s"]
        if listed:
            for node in cluster.nodes:
                node.start()
            wait_formed(cluster.nodes)
        else:
            cluster.start()
        wait_until(lambda: cluster.leader() is first or
                   cluster.cli(first, "cluster", "transfer", first.status()["node_id"])[0] == 0,
                   "the first node leads")
        cluster.digests()
        yield cluster


def claim(node, owner):
    with node.api() as api:
        return api.retry(lambda: api.claim("box", owner=owner, ttl_ms=TTL_MS))["outcome"]


def grant_without_first(cluster):
    """Leaves only the first node running, which has not heard of the grant or of its term."""
    first, *others = cluster.nodes
    set_cut(cluster, first, True)
    elected = wait_until(lambda: leader_of(others), "the others elect a leader")
    check(claim(elected, "a") == "GRANTED", "the key is not granted")
    for node in others:
        node.kill()
    for node in cluster.nodes:
        node.proxy.drop()
    set_cut(cluster, first, False)


def keep_only(node, *prefixes):
    """Deletes each file of the data directory whose path does not begin with one of these."""
    for directory, _, names in os.walk(node.data):
        for name in names:
            path = os.path.join(directory, name)
            if not os.path.relpath(path, node.data).startswith(prefixes):
                os.unlink(path)


def expect_no_second_holder(node):
    """The node may have no answer, since it may have no majority."""
    with contextlib.suppress(ApiError), node.api() as api:
        outcome = api.claim("box", owner="b", ttl_ms=TTL_MS, deadline_ms=CLAIM_MS)
        check(outcome["outcome"] == "HELD", f"the key has a second holder: {outcome}")


def expect_refused(node, asked):
    """The node exits, also when its supervisor starts it again."""
    for _ in range(2):
        node.start()
        wait_until(lambda: node.process.poll() is not None or node.status(), "it exits or runs")
        if node.process.poll() is None:
            expect_no_second_holder(asked)
        check(node.process.poll() == EXIT_REFUSED, f"it was not refused: {node.tail()}")
        check("event=data_refused" in node.tail(1), f"it does not say why: {node.tail()}")
        node.kill()


@pytest.mark.silence
@pytest.mark.parametrize("way", ["token", "plaintext", "bootstrap_expect"])
def case_emptied_voter_keeps_credentials(way):
    """Only `credentials` is left: the node joins under a new id, once there is a majority."""
    with three_voters(tls=way != "plaintext", listed=way == "bootstrap_expect") as cluster:
        first, second, emptied = cluster.nodes
        entrance = None if way == "bootstrap_expect" else cluster.entrance(first)
        old_id = emptied.status()["node_id"]
        grant_without_first(cluster)
        keep_only(emptied, "credentials")
        emptied.start(join=entrance)
        expect_no_second_holder(first)
        second.start()
        wait_until(emptied.is_member, "the emptied node joins")
        check(emptied.status()["node_id"] != old_id, "it has its old id")
        check(claim(emptied, "b") == "HELD", "the grant is lost")
        check(way == "bootstrap_expect" or "event=old_id_discarded" in log_of(emptied),
              "it does not log that its id has changed")


@pytest.mark.silence
def case_emptied_voter_control():
    """Nothing is deleted: the node keeps its id, and the key its holder."""
    with three_voters() as cluster:
        first, _, third = cluster.nodes
        entrance = cluster.entrance(first)
        old_id = third.status()["node_id"]
        grant_without_first(cluster)
        third.start(join=entrance)
        check(claim(first, "b") == "HELD", "the grant is lost")
        check(third.status()["node_id"] == old_id, "it has another id")


@pytest.mark.silence
@pytest.mark.parametrize("left", ["", "owner- raft/owner- member"], ids=["alone", "with_marks"])
def case_emptied_voter_keeps_identity(left):
    """The node has its id, but neither a term nor a watermark: it refuses to start."""
    with three_voters() as cluster:
        first, _, emptied = cluster.nodes
        grant_without_first(cluster)
        keep_only(emptied, "identity", "credentials", "peers", *left.split())
        expect_refused(emptied, first)


@pytest.mark.silence
def case_emptied_voter_before_its_watermark():
    """raft/ is deleted before the watermark has recorded an entry: the node refuses to start."""
    with three_voters() as cluster:
        first, _, emptied = cluster.nodes
        grant_without_first(cluster)
        shutil.rmtree(os.path.join(emptied.data, "raft"))
        with open(os.path.join(emptied.data, "watermark"), "r+b") as watermark:
            watermark.write(bytes(os.path.getsize(watermark.name)))  # as in a node's first second
        expect_refused(emptied, first)


@pytest.mark.silence
@pytest.mark.parametrize("left", ["", "owner- raft/owner- raft/meta"], ids=["alone", "with_term"])
def case_emptied_voter_made_the_cluster(left):
    """The node that ran `cluster init` keeps its id: it must not bootstrap the cluster again."""
    with three_voters() as cluster:
        first = cluster.nodes[0]
        grant_without_first(cluster)
        first.kill()
        keep_only(first, "identity", "credentials", "peers", *left.split())
        expect_refused(first, first)


@pytest.mark.silence
def case_emptied_voter_keeps_its_term():
    """Only the log and the watermark are lost: the node votes for nobody until it is refilled."""
    with three_voters() as cluster:
        first, second, emptied = cluster.nodes
        grant_without_first(cluster)
        keep_only(emptied, "identity", "credentials", "peers", "owner-", "raft/owner-", "raft/meta")
        first.kill()
        first.options = []  # so that it campaigns in time
        first.start()
        emptied.start()
        wait_until(first.status, "the first node answers")
        expect_no_second_holder(first)
        second.start()
        wait_until(lambda: "event=log_complete" in log_of(emptied), "its log is refilled")
        check(claim(emptied, "b") == "HELD", "the grant is lost")


def case_emptied_voter_not_for_a_repeated_join():
    """A node that is killed between its certificate and its identity keeps its key, and so can use
    a token that admits one node."""
    with Cluster(2, options=("--reserve", "1MiB"), ready=False) as cluster:
        first, second = cluster.nodes
        cluster.found()
        token = cluster.entrance(first)
        second.start(join=token, traps={"TRAP_FROM": "identity.new", "TRAP_FAULT": "kill@1"})
        wait_until(lambda: second.process.poll() is not None, "it is killed")
        second.kill()
        check("event=invited" in log_of(first), "the token is unused")
        check("identity" not in os.listdir(second.data), "it was killed too late")
        second.start(join=token)
        wait_until(second.is_member, "it joins")
        check("joining" not in os.listdir(second.data), "its key still counts as unused")


@pytest.mark.quick
@pytest.mark.slow
def case_emptied_voter_had_a_dead_token():
    """A node asks a cluster that is gone, and then makes its own. Its key has thus been used, so
    without its log it joins under a new id."""
    with Cluster(3, options=("--reserve", "1MiB"), ready=False) as cluster:
        other, node, third = cluster.nodes
        cluster.found()
        token = cluster.entrance(other)
        other.kill()
        shutil.rmtree(other.data)
        node.start(join=token)
        wait_until(node.status, "it answers")
        node.kill()
        node.start()
        wait_until(node.status, "it answers")
        check(cluster.cli(node, "cluster", "init")[0] == 0, "cluster init")
        cluster.wait_ready([node])
        for joiner in other, third:
            joiner.start(join=cluster.entrance(node))
        wait_until(lambda: cluster.count_voters() == 3, "three voters")
        old_id, token = node.status()["node_id"], cluster.entrance(node)
        node.stop()
        keep_only(node, "credentials", "joining", "peers")
        node.start(join=token)
        wait_until(node.is_member, "it joins")
        check(node.status()["node_id"] != old_id, "it has its old id without its log")
