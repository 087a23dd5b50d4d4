"""Where the gate of formats lets an entry through to an older release, that node stops and applies
nothing, and the others serve. These are the two limits that tests/search/formats finds."""
import pytest

from harness import Cluster, check, equal_digests, wait_until
from redis_upgrade import BEFORE, NOW

RAISE = {"settings": {"leases_max": 1000}, "deadline_ms": 30_000}  # needs format 2
WHY = "has format version 2, this node knows version 1"


def await_common_format(node, holds):
    wait_until(lambda: holds(node.status()["format_common"]), "the leader has the reports")


def expect_stop_and_return(cluster, node):
    code = node.process.wait(30)
    node.process = None
    check(code == 3 and WHY in node.tail(), f"exit {code}: {node.tail()}")
    node.program = NOW
    cluster.restart(node)
    cluster.digests()


@pytest.mark.parametrize("is_heard", [False, True])
def case_downgrade_beside_a_rise(is_heard):
    """A voter is stopped for its downgrade. The leader goes by that node's last report."""
    with Cluster(3, tls=False) as cluster:
        leader, node = cluster.leader(), cluster.followers()[0]
        await_common_format(leader, lambda common: common > 1)
        node.kill()
        node.program = BEFORE
        if is_heard:
            cluster.restart(node)
            await_common_format(leader, lambda common: common == 1)
        with leader.api(40) as api:
            error = api.call("cluster_set", **RAISE).error
        if is_heard:
            check(error and error.code == "INCOMPATIBLE", f"the format has risen: {error}")
            return
        check(not error, f"{error}")
        node.start()
        expect_stop_and_return(cluster, node)


@pytest.mark.parametrize("is_applied", [False, True])
def case_promotion_beside_a_rise(is_applied):
    """An older spare offers itself for a role while the entry that raises the format waits."""
    with Cluster(4, tls=False, ready=False, options=["--election", "10s"]) as cluster:
        *voters, spare = cluster.nodes
        cluster.start(voters)
        spare.program, spare.options = BEFORE, ["--no-vote"]
        spare.start(join=cluster.entrance(voters[0]))
        wait_until(spare.is_member, "the spare is a member")
        leader = cluster.leader()
        followers = [node for node in voters if node is not leader]
        await_common_format(leader, lambda common: common > 1)
        spare.kill()
        spare.options = []
        with leader.api(40) as api:
            if is_applied:
                api.result("cluster_set", **RAISE)
                cluster.restart(spare)
                api.take("k", owner="a", ttl_ms=1000)
                equal_digests(voters)
                check(spare.status()["role"] == "spare", "it was promoted")
                return
            for node in followers:
                node.pause()
            api.send("cluster_set", **RAISE)
            spare.start()
            wait_until(lambda: spare.process.poll() is not None or leader.status()["standbys"],
                       "the leader promotes it")
            for node in followers:
                node.resume()
            check(not api.receive()[1].error, "the setting is changed")
        expect_stop_and_return(cluster, spare)
