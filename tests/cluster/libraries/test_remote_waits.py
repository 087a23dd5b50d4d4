"""A remote client waits for a short lease in several requests, because the node takes 1 % of each
wait off the lease's first deadline."""
import time

import pytest

import tenure
from harness import Cluster, check
from node_reports import metric
from remote_callers import PATIENT_MS, tenure as command_line

WAIT_MS = 3000


def from_c(cluster, url, verb, ttl_ms, wait_ms):
    _, said = command_line(cluster, url, verb, "k", "--owner", "waiter", "--ttl", f"{ttl_ms}ms",
                           "--wait", f"{wait_ms}ms")
    return said


def from_python(_, url, verb, ttl_ms, wait_ms):
    with tenure.Client(url, owner="waiter") as client:
        return getattr(client, verb)("k", ttl_ms=ttl_ms, wait_ms=wait_ms).kind.value


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize("verb", ["claim", "acquire"])
@pytest.mark.parametrize("call", [from_c, from_python])
def case_remote_wait_in_parts(call, verb):
    with Cluster(1, with_api=True) as cluster, cluster.nodes[0].api() as api:
        node, url = cluster.nodes[0], cluster.url()

        def calls_of_refused_wait(ttl_ms):
            before, began = metric(node, "waiting_in_vain_total"), time.monotonic()
            said = call(cluster, url, verb, ttl_ms, WAIT_MS)
            check("HELD" in said, f"the wait ended with {said}")
            check(time.monotonic() - began > WAIT_MS / 1000 - 0.1, "the wait ended early")
            return metric(node, "waiting_in_vain_total") - before

        api.take("k", owner="holder", ttl_ms=600_000)
        whole, parts = calls_of_refused_wait(10_000), calls_of_refused_wait(20)
        check(whole <= 2 and 4 <= parts <= 9, f"{parts} calls for 150 TTLs, and {whole} for one")
        api.take("k", owner="holder", ttl_ms=2000)
        said = call(cluster, url, verb, 20, PATIENT_MS)
        check("GRANTED" in said, f"a wait beyond its first part ended with {said}")
