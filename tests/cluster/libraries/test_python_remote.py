"""The Python client at the network port, while its node is killed, frozen or cut off."""
import asyncio
import inspect
import os
import sys
import time

import pytest

from cuts import cut_off
from harness import Cluster, check, check_time, wait_until
from proxy import Proxy

sys.path.insert(0, os.path.join(os.path.dirname(__file__), "../../../client/python"))

import tenure.aio  # noqa: E402 the path comes first

TTL_MS, LONG_MS, PATIENCE_S = 10_000, 600_000, 60
RESUMES_S = {"kill": 1, "freeze": 3, "cut": 3}


def starting_at(port, client):
    """The client, which tries that port first."""
    nodes = getattr(client, "_core", client)._pool.remote.nodes
    nodes.hosts = tuple(sorted(nodes.hosts, key=lambda host: host.port != port))
    return client


async def call(function, *arguments, **options):
    """Calls a method of either client."""
    if inspect.iscoroutinefunction(function):
        return await function(*arguments, **options)
    return await asyncio.to_thread(function, *arguments, **options)


async def until(condition, what):
    return await asyncio.to_thread(wait_until, condition, what, PATIENCE_S, 0.05)


async def follow_watch(package, url, victim, observer, inflict):
    """Returns how many seconds the first call after the fault took."""
    def next_change():
        return call(watch.__anext__ if package is tenure.aio else watch.__next__)

    client = starting_at(victim.api_port, package.Client(url, namespace=observer.namespace))
    watch = client.watch(prefix="watched")
    await next_change()
    pending = asyncio.ensure_future(next_change())
    await inflict()
    began_s = time.monotonic()
    check(await call(client.claim, "new", ttl_ms=TTL_MS, deadline_ms=30_000), "a claim")
    resumed_s = time.monotonic() - began_s
    observer.claim("watched", ttl_ms=TTL_MS)
    change = await pending
    if isinstance(change, tenure.ListAgain):
        observer.claim("watched", ttl_ms=TTL_MS)
        change = await next_change()
    check(change.key == "watched", f"the watch goes on: {change}")
    watch.close()
    await call(client.close)
    return resumed_s


async def play_round(cluster, url, fault, victim, number):
    async def inflict():
        if await both_watch.wait() == 0:
            faults[fault]()
        await both_watch.wait()

    faults = {"kill": victim.kill, "freeze": victim.pause, "cut": lambda: cut_off(cluster, victim)}
    both_watch = asyncio.Barrier(2)
    witness = next(node for node in cluster.nodes if node is not victim)
    watches = [follow_watch(package, url, victim, tenure.Client(
        witness.socket_path, namespace=f"{package.__name__}-{number}", deadline_ms=30_000), inflict)
        for package in (tenure, tenure.aio)]
    return max(await asyncio.wait_for(asyncio.gather(*watches), PATIENCE_S))


@pytest.mark.time_bound
@pytest.mark.rounds(3, long=100)
@pytest.mark.timeout(180)
def case_python_failover(rounds):
    """Calls and watches of both clients go on when their node fails; tests/holders has their locks.
    The faults take turns, and so do a follower and the leader."""
    slowest = dict.fromkeys(RESUMES_S, 0)
    with Cluster(with_proxies=True, with_api=True) as cluster:
        url = cluster.url()
        for number in range(rounds):
            fault = list(RESUMES_S)[number % 3]
            victim = cluster.leader() if number % 2 else cluster.followers()[0]
            resumed_s = asyncio.run(play_round(cluster, url, fault, victim, number))
            slowest[fault] = max(slowest[fault], resumed_s)
            for node in cluster.nodes:
                node.proxy.heal()
            {"kill": victim.start, "freeze": victim.resume, "cut": lambda: None}[fault]()
            cluster.wait_ready()
    figures = "calls resumed within " + ", ".join(
        f"{seconds:.2f} s of a {fault}" for fault, seconds in slowest.items())
    check_time(all(slowest[fault] <= RESUMES_S[fault] for fault in slowest), figures)
    return figures


class Delaying(Proxy):
    """Delivers what a client has sent, but not that the client has gone."""

    def __init__(self, port):
        self.kept = []
        super().__init__(port, lambda _: 1)

    def _forget(self, pair):
        self.pairs.remove(pair)
        self.kept.append(pair)


async def take_late(cluster, token_file, package, key):
    slow, other = cluster.followers()
    proxy = Delaying(slow.api_port)
    url = f"tenure://127.0.0.1:{proxy.port},{other.api_address}?token_file={token_file}"
    client = starting_at(proxy.port, package.Client(url, deadline_ms=30_000))
    peer = tenure.Client(slow.socket_path, owner="peer", deadline_ms=30_000)
    try:
        await call(client.hello)
        proxy.cut_from([1])
        try:
            check(False, f"a take without an answer: {await call(client.take, key, ttl_ms=TTL_MS)}")
        except tenure.UnknownError:
            pass
        check(peer.claim(key, ttl_ms=LONG_MS), "the take has not happened")
        refused = peer.metrics().values["tenure_calls_unavailable_total"]
        proxy.heal()
        await until(lambda: peer.owner(key).owner != "peer" or
                    peer.metrics().values["tenure_calls_unavailable_total"] > refused,
                    "the node gets the take")
        check(peer.owner(key).owner == "peer", "the late take has taken the key back")
        check(await call(client.take, key, ttl_ms=TTL_MS), "a take on the new channel")
    finally:
        await call(client.close)
        proxy.close()


@pytest.mark.rounds(1, long=10)
def case_python_late_take(rounds):
    """A take that reaches its node after the client has failed over takes nothing."""
    async def both(number):
        for package in (tenure, tenure.aio):
            await take_late(cluster, token_file, package, f"{package.__name__}-{number}")

    with Cluster(with_api=True) as cluster:
        token_file = cluster.token_file()
        for number in range(rounds):
            asyncio.run(both(number))
