"""What nodes do and say when a recovery or a restore could leave two clusters."""
import pytest

from ephemeral_nodes import Sidecar, invite
from forming import OPTIONS, empty, expect_waiting, voters, wait_formed
from harness import Cluster, check, wait_until
from node_reports import wait_for_problems
from rival_clusters import (CALLS, expect_fenced, expect_reported, grow_from_one, restore_on,
                            status_of)


def case_founder_left_behind():
    """A recovered cluster still claims the nodes that it gave up, until it has its voters again."""
    with Cluster(3, options=OPTIONS, ready=False) as cluster:
        founder, survivor, third = cluster.nodes
        cluster_id, _ = grow_from_one(cluster)
        empty(founder)
        empty(third)
        check(survivor.stop() == 0, "the survivor stops")
        code, _, err = cluster.cli(survivor, "cluster", "recover", "--data", survivor.data,
                                   "--yes-i-know", "--wait-for-holders=0s")
        check(code == 0, f"cluster recover: {err}")
        founder.start()
        wait_formed([founder])
        survivor.start()
        expect_reported(cluster, founder, cluster_id)
        expect_reported(cluster, survivor, founder.address)
        empty(founder)
        founder.start()
        expect_waiting(cluster, founder, cluster_id, CALLS)
        founder.kill()
        founder.options = []
        token = cluster.entrance(survivor, uses=2)
        for node in founder, third:
            node.start(join=token)
        check(wait_formed(cluster.nodes) == cluster_id, "another cluster")


def case_fenced_reports():
    """A fenced node names the cause once and counts its refusals, and its sidecar knows too."""
    with voters() as cluster:
        first, second, third = cluster.nodes
        restore_on(cluster, [first, second])
        third.kill()
        cluster.restart(first)
        sidecar = Sidecar(cluster, invite(cluster, first))
        sidecar.join()
        second.start()
        expect_fenced(cluster, first)
        metrics = cluster.cli_json(first, "metrics")[1]
        check(metrics["tenure_calls_unavailable_total"] > 0, "the refusal is not counted")
        code, _, err = cluster.cli(first, "take", "box", "--owner", "a", "--ttl", "1m")
        check(code == 3 and "second cluster" in " ".join(err.split()), f"exit {code}: {err}")
        wait_for_problems(cluster, first, ("two_clusters",), ("degraded",))
        wait_until(lambda: status_of(sidecar, "diagnosis") == "commit_stalled", "the sidecar knows")
        second.kill()
        wait_until(lambda: status_of(sidecar, "write"), "the sidecar expects writes to work again")


@pytest.mark.silence
def case_sidecar_left_alone():
    """A sidecar names no leader that it no longer hears, and a rebuilt cluster is one problem."""
    with Cluster(1, options=OPTIONS) as cluster:
        voter = cluster.nodes[0]
        sidecar = Sidecar(cluster, invite(cluster, voter))
        sidecar.join()
        voter.pause()
        wait_until(lambda: status_of(sidecar, "reason") == "no leader is known", "it has no leader")
        check(status_of(sidecar, "leader_id") == "", "its status names a leader")
        with sidecar.api() as api:
            check(not any(row["leader"] for row in api.members()), "its members have a leader")
        empty(voter)
        cluster.found()
        wait_for_problems(cluster, sidecar, ("certificate_refused", "another cluster"))
