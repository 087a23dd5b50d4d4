"""What a node without a quorum shows of the leases: its own copy, or that it cannot know them."""
import json

import pytest

from api import ApiError
from dashboard_bed import cluster_with_http, get
from harness import Node, check, wait_until
from snapshot_files import snapshots_of

TTL_MS = 600_000
READS: dict[str, dict[str, str]] = {
    "count": {}, "list": {}, "namespaces": {}, "queues": {},
    "owner": {"key": "late-0"}, "describe": {"key": "late-0"},
}


def take_keys(node: Node, prefix: str, count: int) -> None:
    with node.api() as api:
        for number in range(count):
            key = f"{prefix}-{number}"
            api.retry(lambda key=key: api.take(key, owner="alice", ttl_ms=TTL_MS))


def expect_leases_shown(node: Node, count: int) -> None:
    with node.api() as api:
        shown = (api.result("count", stale=True)["count"], api.status()["leases_own"],
                 api.result("metrics")["fields"]["tenure_leases_own"])
    check(shown == (count,) * 3, f"of {count} leases it shows {shown}")


def expect_no_table_shown(node: Node) -> None:
    with node.api() as api:
        for method, parameters in READS.items():
            with pytest.raises(ApiError, match="UNAVAILABLE"):
                api.result(method, stale=True, deadline_ms=50, **parameters)
        with pytest.raises(ApiError, match="UNAVAILABLE"):
            api.result("watch")
        check("leases_own" not in api.status(), "the status counts leases")
        check("tenure_leases_own" not in api.result("metrics")["fields"], "a metric counts leases")
    status, body = get(node, "/api/leases")
    check(status == 503, f"the dashboard lists {status}: {body}")
    sample = json.loads(get(node, "/api/overview")[1])["sample"]
    check(sample["leases"] is None, f"the dashboard plots {sample['leases']} leases")


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize("has_snapshot", [False, True], ids=["log", "snapshot"])
def case_one_node_starts_alone(has_snapshot: bool) -> None:
    with cluster_with_http(3) as cluster:
        node, other = cluster.followers()
        if has_snapshot:
            node.kill()
            cluster.options = ["--snapshot-entries", "16"]
            cluster.restart(node)
        take_keys(node, "early", 40)
        if has_snapshot:
            wait_until(lambda: snapshots_of(node), "a snapshot")
            node.kill()
            cluster.options = []
            cluster.restart(node)
        take_keys(node, "late", 5)
        cluster.digests()
        for each in cluster.up():
            each.kill()
        node.start()
        wait_until(node.status, "it answers")
        expect_no_table_shown(node)

        other.start()
        cluster.wait_ready([node, other])
        other.kill()
        wait_until(lambda: not node.is_ready(), "the quorum is lost")
        expect_leases_shown(node, 45)
