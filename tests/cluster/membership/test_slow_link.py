"""A follower whose link carries a snapshot more slowly than the leader compacts its log."""
import time

import pytest

from harness import Cluster, check
from hosts import Network
from node_reports import metric

TTL_MS = 600000
WRITES_PER_S = 200
LEASES = 4000  # with their long keys 1.8 MB, which take the link four seconds


@pytest.mark.rounds(1, long=4)
@pytest.mark.timeout(180)
def case_slow_link(rounds):
    """It catches up by one snapshot while the writes go on; the table grows with the rounds."""
    options = ["--snapshot-entries", "300", "--reserve", "1MiB"]
    with Network(3) as network, Cluster(3, options=options, network=network) as cluster:
        slow = cluster.followers()[0]
        slow.kill()
        leader = cluster.leader()
        network.limit_rate(leader.number - 1, [slow.number - 1], "4mbit")
        with leader.api(60.0) as api:
            for first in range(0, rounds * LEASES, 50):
                api.many("claim", [f"{number:0400}" for number in range(first, first + 50)],
                         owner="a", ttl_ms=TTL_MS)
            for _ in range(600):
                api.take("box", owner="a", ttl_ms=TTL_MS)
            slow.start()
            began_s, lag = time.monotonic(), None
            while lag is None or lag > WRITES_PER_S // 2:
                check(time.monotonic() - began_s < 25 * rounds, f"still {lag} entries behind")
                for _ in range(WRITES_PER_S // 10):
                    api.retry(lambda: api.take("box", owner="a", ttl_ms=TTL_MS))
                time.sleep(0.1)
                status = slow.status()
                lag = api.status()["last_index"] - status["last_index"] if status else None
        took_s = time.monotonic() - began_s
        installed = metric(slow, "raft_snapshots_installed_total")
        check(installed == 1, f"{installed} snapshots were installed")
        cluster.digests()
    return f"caught up in {took_s:.1f} s by one snapshot"
