"""A sandbox pool on a node whose table has no room for another lease."""
import contextlib

import pytest

from harness import Cluster, check, wait_until
from tenure import Client, UnavailableError
from tenure.sandbox import BackendError, Config, MemoryBackend, Pool


class Backend(MemoryBackend):
    is_stuck = False

    async def stop(self, instance):
        if self.is_stuck:
            raise OSError("device or resource busy")
        await super().stop(instance)


@contextlib.contextmanager
def full_table(cluster):
    """The limit is below the number of leases, so one stop makes no room for the next."""
    def limit(count):
        done = cluster.cli(cluster.nodes[0], "cluster", "set", "leases_max", str(count))
        check(done[0] == 0, str(done))

    with Client(cluster.nodes[0].socket_path, namespace="other") as tenant:
        tenant.claim("first", ttl_ms=600_000)
        limit(1)
        with pytest.raises(UnavailableError):
            tenant.claim("second", ttl_ms=600_000)
    yield
    limit(1000)


def gateway(cluster, backend, **settings):
    return Pool(backend, Config(**settings), socket_path=cluster.nodes[0].socket_path)


@pytest.mark.quick
def case_full_table_stops_idle_sandboxes():
    backend = Backend()
    with Cluster(1) as cluster, gateway(cluster, backend, idle_timeout_ms=100) as pool:
        busy, *idle = (pool.acquire("alice", str(thread)) for thread in range(6))
        with full_table(cluster):
            for sandbox in idle:
                sandbox.release()
            wait_until(lambda: set(backend.instances) == {busy.id}, "the idle sandboxes stop")
            check(busy.holds(), "the sandbox in use has lost its lease")
        busy.release()


def case_full_table_records_an_unfinished_stop():
    backend = Backend()
    with Cluster(1) as cluster, gateway(cluster, backend) as pool:
        sandbox = pool.acquire("alice", "1")
        sandbox.release()
        doomed = backend.instances[sandbox.id].incarnation
        backend.is_stuck = True
        with full_table(cluster), pytest.raises(BackendError):
            pool.destroy("alice", "1")
        backend.is_stuck = False
        with gateway(cluster, backend) as other:
            other.acquire("alice", "1").release()
            check(backend.instances[sandbox.id].incarnation != doomed, "it is used again")
