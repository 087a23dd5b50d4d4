"""A storm of connections at each port of the leader, on a machine whose cores are all busy."""
import contextlib
import functools
import multiprocessing
import os
import socket
import struct
import time

from harness import check
from http_api import HTTP, port_of
from redis_port import redis_cluster
from trial import TENURE

STORM_S = 3
RENEWAL_MS_MAX = 500
PORTS = {
    "socket": lambda node: node.socket_path,
    "network": lambda node: (node.host, node.api_port),
    "redis": lambda node: (node.host, node.redis_port),
    "http": lambda node: (node.host, port_of(node)),
    "peers": lambda node: (node.host, node.port),
}


def connect_and_close(address, end_s, count):
    """Resets each connection, since TIME_WAIT would soon use up the machine's ports."""
    made = 0
    while time.monotonic() < end_s:
        with socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET) as one:
            one.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            one.settimeout(0.01)  # a full backlog must not stop the storm
            made += one.connect_ex(address) == 0
    with count.get_lock():
        count.value += made


def spin(end_s):
    while time.monotonic() < end_s:
        pass


@contextlib.contextmanager
def storm(address, end_s):
    """Two processes connect, and one for each core spins. Yields the count of connections."""
    forking = multiprocessing.get_context("fork")  # a new interpreter would miss part of the storm
    count = forking.Value("q")
    processes = [forking.Process(target=connect_and_close, args=(address, end_s, count))
                 for _ in range(2)]
    processes += [forking.Process(target=spin, args=(end_s,)) for _ in range(os.cpu_count())]
    for process in processes:
        process.start()
    try:
        yield count
    finally:
        for process in processes:
            process.join()


def measure(port, programs):
    with redis_cluster(3, HTTP, with_api=True, build=programs) as cluster:
        leader = cluster.leader()
        with leader.api(timeout_s=60) as api:
            lease = {"key": "held", "owner": "holder", "ttl_ms": 60_000}
            api.retry(lambda: api.claim(**lease))
            term, longest_s = api.status()["term"], 0
            end_s = time.monotonic() + STORM_S
            with storm(PORTS[port](leader), end_s) as count:
                while (began_s := time.monotonic()) < end_s:
                    api.retry(lambda: api.renew(**lease))
                    longest_s = max(longest_s, time.monotonic() - began_s)
                    time.sleep(0.01)
        check(count.value > 0, f"the {port} port has accepted no connection")
        return {"renewal_ms": longest_s * 1000, "connections": count.value,
                "elections": cluster.leader().status()["term"] - term}


def case_storms(trial):
    """The slowest renewal at a leader, while two loops connect to one of its ports and close."""
    trial.interleave({port: {name: functools.partial(measure, port, programs)
                             for name, programs in trial.builds.items()} for port in PORTS})
    for port in PORTS:
        slowest_ms = max(trial.values(port, TENURE, "renewal_ms"))
        trial.bound(slowest_ms < RENEWAL_MS_MAX,
                    f"{port}: the slowest renewal ({slowest_ms:.0f} ms) is under {RENEWAL_MS_MAX}")
        trial.bound(not any(trial.values(port, TENURE, "elections")), f"{port}: no election")
