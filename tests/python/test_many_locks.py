"""Thousands of locks of one blocking client cost few threads, and outlast their node."""
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import tenure
from harness import Cluster, check, check_time, wait_until

LOCKS = 5000
TTL_S = 10


@pytest.mark.own_core  # A renewal that stalls gets a further thread.
@pytest.mark.time_bound
def case_many_locks() -> str:
    lost: list[tenure.LockLease] = []
    with Cluster(3, with_api=True) as cluster:
        client = tenure.Client(cluster.url(), deadline_ms=30_000)
        node_id = client.hello().values["node_id"]
        victim = next(node for node in cluster.nodes if node.status()["node_id"] == node_id)
        before = set(threading.enumerate())
        locks = [client.lock(f"{n}", ttl_ms=TTL_S * 1000, on_lost=lost.append)
                 for n in range(LOCKS)]
        with ThreadPoolExecutor(16) as pool:
            leases = list(pool.map(tenure.Lock.acquire, locks))

        began, used, threads = time.monotonic(), time.process_time(), 0
        victim.kill()
        while (seconds := time.monotonic() - began) < 1.5 * TTL_S:
            threads = max(threads, len(set(threading.enumerate()) - before))
            time.sleep(0.01)
        cores = (time.process_time() - used) / seconds
        check(not lost and all(lease.holds() for lease in leases), f"{len(lost)} were lost")
        check(threads <= 4, f"{threads} threads")
        check_time(cores <= 0.2, f"{cores:.2f} cores")

        with ThreadPoolExecutor(16) as pool:
            list(pool.map(tenure.Lock.release, locks))
        wait_until(lambda: set(threading.enumerate()) <= before, "no thread is left")
        check(client.count().count == 0, "a lease is left")
        client.close()
    return f"{threads} threads, {cores:.2f} cores"
