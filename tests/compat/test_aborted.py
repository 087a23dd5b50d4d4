"""Today's node starts on a directory at which the previous release aborts."""
import contextlib

import pytest

import release
from api import ApiError
from harness import Cluster, check

LARGE = {"ns": "n" * 64, "owner": "o" * 255}
TTL_MS = 3_600_000


@pytest.mark.own_core
@pytest.mark.timeout(600)
def case_aborted_by_a_large_owner() -> None:
    with Cluster(1, program=f"{release.build(release.LAST)}/tenured") as cluster:
        node = cluster.nodes[0]
        with node.api(120) as api:
            others = [f"other-{number}" for number in range(100)]
            api.many("claim", others, owner="other", ttl_ms=TTL_MS)
            before = [lease["token"] for lease in api.owners_of(others)]
            for first in range(0, 400_000, 5000):
                keys = [f"{number:0512}" for number in range(first, first + 5000)]
                api.many("claim", keys, ttl_ms=TTL_MS, deadline_ms=60_000, **LARGE)
            api.send("release_all", **LARGE)
            with contextlib.suppress(ApiError):
                api.call("renew_all", ttl_ms=TTL_MS, deadline_ms=60_000, **LARGE)
        for _ in range(2):
            code, node.process = node.process.wait(120), None
            check(code < 0 and "CHECK failed" in node.tail(1), f"exit {code}: {node.tail(1)}")
            node.start()
        node.end()

        node.program = "tenured"
        node.start()
        cluster.wait_ready(deadline_s=120)
        with node.api(120) as api:
            after = [lease and lease["token"] for lease in api.owners_of(others)]
            check(after == before, "another owner's lease is lost")
            check(api.result("count", ns=LARGE["ns"])["count"] == 0, "a released lease is back")
