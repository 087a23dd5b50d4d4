"""Two gateways, one of whose nodes loses a burst of writes with the leader."""
import time

from cuts import lose_writes
from harness import Cluster, check
from tenure.sandbox import Config, MemoryBackend, Pool


def case_lost_burst_stops_no_live_sandbox() -> None:
    """Gateway B is at its capacity, so it would stop A's sandbox as soon as it had adopted it."""
    backend = MemoryBackend()
    config = Config(ttl_ms=10_000, grace_ms=10_000, reconcile_interval_ms=500, capacity=1)
    with Cluster() as cluster:
        node_a, node_b = cluster.followers()
        with Pool(backend, config, socket_path=node_a.socket_path) as gateway_a, \
                Pool(backend, config, socket_path=node_b.socket_path) as gateway_b:
            used, other = gateway_a.acquire("alice", "1"), gateway_b.acquire("bob", "1")
            with node_a.api(30) as api:
                lose_writes(cluster, node_a, api, 1024, 1024)
            time.sleep((config.ttl_ms + config.grace_ms) / 1000 + 3)
            other.release()
            gateway_b.acquire("bob", "2").release()
            check(used.id in backend.instances, "B has stopped the sandbox that A uses")
            check(used.holds(), "A has lost its sandbox")
            used.release()
