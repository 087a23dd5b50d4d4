"""One gateway with thousands of leases, as `tests/bench/run keeper` measures it with more."""
import pytest

from harness import Cluster, check, check_time
from many_leases import ManyLeases, most_calls

LEASES = 5000
TTL_MS = 6000
INTERVAL_S = TTL_MS / 3000
REQUESTS_MAX = 15
TAKES = 20


@pytest.mark.time_bound
@pytest.mark.rounds(4, long=30)
def case_keeper(rounds):
    """C13, W8: for so many intervals nothing lapses, few calls are made, and losses are heard long
    before the next renewal."""
    with Cluster() as cluster:
        node, peer = cluster.followers()

        def calls():
            with node.api() as api:
                return api.result("metrics")["fields"]["tenure_calls_total"]

        with ManyLeases(cluster.build, node.socket_path, peer.socket_path, LEASES, TTL_MS,
                        TAKES) as gateway:
            most = most_calls(calls, INTERVAL_S, rounds * INTERVAL_S)
            told = gateway.look()
            losses = gateway.lose()
    check(told["changed"] + told["lost"] == 0, f"leases lapsed or were lost: {told}")
    check(0 < most <= REQUESTS_MAX, f"{most} calls in an interval")
    check_time(losses["p99_ms"] < 1000 * INTERVAL_S / 2, f"losses were heard late: {losses}")
    return (f"{LEASES} leases, none lapsed, at most {most} calls an interval; a loss was told "
            f"after {losses['p50_ms']:.1f} ms (median)")
