"""The rule of docs/sizing.md gives the writes of loads that were not used to write it.

The rule is applied to the locks that a load has completed, so a slow machine changes both sides.
Bytes and traffic depend on the file system and the time to sync, and are only printed."""
import asyncio
import collections
import itertools
import pathlib
import random
import time

import pytest

import tenure.aio
from harness import Cluster, check
from hosts import Network

SETTLE_S = 5
MEASURE_S = 20


class Load:
    """Callers at all nodes, and the writes that the rule counts for them."""

    def __init__(self, clients):
        self.clients = itertools.cycle(clients)
        self.tasks = []
        self.renewals_per_s = 0
        self.lock_writes = 0

    def start(self, work, *arguments):
        async def after_a_moment(client):  # so that the callers do not renew in step
            await asyncio.sleep(random.uniform(0, 3))
            await work(client, *arguments)
        self.tasks.append(asyncio.create_task(after_a_moment(next(self.clients))))

    def stand(self, make_lock, ttl_s, holders=1, tickets=0, plain_waiters=0):
        """The callers that get the lock keep it, and the others keep waiting."""
        async def keep(client):
            async with make_lock(client, ttl_s * 1000):
                await asyncio.Future()
        for _ in range(holders + tickets + plain_waiters):
            self.start(keep)
        self.renewals_per_s += holders * 3 / ttl_s + tickets * 3 / min(max(ttl_s, 2), 10)

    def repeat(self, make_lock, callers, hold_s, pause_s, writes):
        async def take_turns(client):
            while True:
                async with make_lock(client, 30_000):
                    await asyncio.sleep(hold_s)
                self.lock_writes += writes
                await asyncio.sleep(random.uniform(0, 2 * pause_s))
        for _ in range(callers):
            self.start(take_turns)


def lock(key, **options):
    return lambda client, ttl_ms: client.lock(key, ttl_ms=ttl_ms, **options)


def shop(load):
    """Short locks on new keys, beside 40 long jobs."""
    orders = itertools.count()
    load.repeat(lambda client, ttl_ms: client.lock(f"order-{next(orders)}", ttl_ms=ttl_ms),
                callers=15, hold_s=0.1, pause_s=0.6, writes=2)
    for number in range(40):
        load.stand(lock(f"job-{number}"), ttl_s=9)


def services(load):
    """Five elections of eight candidates, and a semaphore of 4 that 30 callers want."""
    for name in "abcde":
        load.stand(lambda client, ttl_ms, name=name: client.election(name).campaign(ttl_ms=ttl_ms),
                   ttl_s=15, tickets=7)
    load.stand(lambda client, ttl_ms: client.semaphore("gpus", limit=4, ttl_ms=ttl_ms),
               ttl_s=5, holders=4, tickets=26)


def workers(load):
    """Turns at a semaphore and at three locks, and 25 plain waiters behind a held key."""
    load.repeat(lambda client, ttl_ms: client.semaphore("calls", limit=2, ttl_ms=ttl_ms),
                callers=7, hold_s=0.25, pause_s=0.01, writes=4)
    for number in range(3):
        load.repeat(lock(f"account-{number}"), callers=4, hold_s=0.3, pause_s=0.1, writes=4)
    load.stand(lock("migration", fair=False), ttl_s=20, plain_waiters=25)


def counters(cluster, load):
    node = cluster.nodes[0]
    with node.api() as api:
        metrics = api.result("metrics")["fields"]
    process = pathlib.Path(f"/proc/{node.process.pid}")
    return collections.Counter(
        seconds=time.monotonic(), lock_writes=load.lock_writes,
        writes=metrics["tenure_raft_commands_applied_total"],
        entries=metrics["tenure_raft_entries_applied_total"],
        disk_kb=int((process / "io").read_text().split("\nwrite_bytes:")[1].split()[0]) / 1000,
        traffic_kb=int((process / "net/dev").read_text().split("lo:")[1].split()[0]) / 1000)


async def measure(cluster, play):
    """Returns the writes a second by the rule, and the counters' growth in a second."""
    clients = [tenure.aio.Client(node.socket_path) for node in cluster.nodes]
    load = Load(clients)
    play(load)
    await asyncio.sleep(SETTLE_S)
    before = counters(cluster, load)
    await asyncio.sleep(MEASURE_S)
    grown = counters(cluster, load) - before
    ended = [task for task in load.tasks if not task.cancel()]
    await asyncio.gather(*load.tasks, return_exceptions=True)
    for client in clients:
        await client.close()
    check(not ended, f"callers have failed: {ended}")
    rates = {name: grown[name] / grown["seconds"] for name in before}
    return load.renewals_per_s + rates["lock_writes"], rates


@pytest.mark.parametrize("play", [shop, services, workers])
def case_sizing(play):
    with Network(2) as network:
        cluster = Cluster(3)
        for node in cluster.nodes:
            node.prefix = network.on(0)  # so that loopback carries only the nodes' traffic
        with cluster:
            writes, seen = asyncio.run(measure(cluster, play))
    figures = (f"measured, by the rule, at most: writes {seen['writes']:.1f}, {writes:.1f}; "
               f"entries {seen['entries']:.1f}")
    for name, base, of_entry, of_write in (("disk_kb", 6, 4.2, 0.25),
                                           ("traffic_kb", 14, 1.3, 0.35)):
        near, most = (base + of_entry * entries + of_write * writes
                      for entries in (seen["entries"], writes + 5))
        figures += f"; {name} {seen[name]:.0f}, {near:.0f}, {most:.0f}"
    check(abs(writes - seen["writes"]) <= seen["writes"] / 3, f"the rule is off: {figures}")
    return figures
