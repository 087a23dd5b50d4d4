"""No number of callers starves a renewal, and every waiter gets its turn. See crowds.py."""

import asyncio
import subprocess
import sys
import threading
import time
from functools import partial
from pathlib import Path

import pytest

from harness import Cluster
from keeper_bed import LONG_MS, wait_for
from tenure import Client, aio
from tenure._internal.lease.releasing import Release
from tenure._internal.rpc import lines, slots, waiting

PROGRAM = Path(__file__).with_name("crowds.py")


@pytest.mark.parametrize("crowd", ["tasks", "threads", "tickets", "other_files"])
@pytest.mark.slow
def test_a_holder_renews_among_more_callers_than_descriptors(node, space, environment, crowd):
    command = [sys.executable, PROGRAM, node.socket_path, space, crowd]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_crowd_on_one_key_costs_a_keeper_linear_work(node, space, monkeypatch):
    """The keeper has an owner of its own. Each change to another test's lease would wake it."""
    async def main():
        async with aio.Client(node.socket_path, namespace=space) as client:
            async with aio.Keeper(client) as keeper:
                await keeper.claim("box", ttl_ms=LONG_MS)
                await asyncio.gather(*(keeper.release("box", deadline_ms=60_000)
                                       for _ in range(60)))

    tries, begin = [], Release.begin
    monkeypatch.setattr(Release, "begin", lambda release: tries.append(1) or begin(release))
    asyncio.run(main())
    assert 60 <= len(tries) <= 5 * 60


@pytest.mark.slow
def test_few_threads_of_a_crowd_wait_at_the_network_port_through_a_restart(monkeypatch):
    """test_lines.py has the order and the pace, in virtual time."""
    async def record(waiter, request, *how):
        if (request.wait_ms or 0) > 1 and not is_released:
            at_node.add(request.owner)
        asked.add(request.owner)
        await ask(waiter, request, *how)

    def lock():
        with client.lock("box", ttl_ms=LONG_MS, fair=True) as lease:
            tokens.append(lease.token)

    asked, at_node, tokens, is_released, ask = set(), set(), [], False, waiting._Waiter._ask
    monkeypatch.setattr(waiting._Waiter, "_ask", record)
    monkeypatch.setattr(lines, "_SHORT", 8)
    crowd = [threading.Thread(target=lock, daemon=True) for _ in range(100)]
    with Cluster(1, with_api=True) as cluster:
        with Client(cluster.url(token_file=cluster.token_file()), deadline_ms=60_000) as client:
            client.claim("box", ttl_ms=LONG_MS)
            for thread in crowd:
                thread.start()
            wait_for(lambda: len(asked) == len(crowd), "all wait")
            cluster.nodes[0].kill()
            cluster.restart(cluster.nodes[0])
            assert client.owner("box") is not None
            is_released = True
            client.release("box")
            for thread in crowd:
                thread.join(60)
    assert len(at_node) <= 70 and len(set(tokens)) == len(crowd)


@pytest.fixture
def asks(monkeypatch) -> list[str]:
    """Leaves one place at the node, and returns the owners of the calls that waiters make.

    A poll counts once it is answered, because calls on two connections can overtake each other."""
    async def record(waiter, request, *how):
        is_poll = (request.wait_ms or 0) <= 1
        if not is_poll:
            owners.append(request.owner)
        await ask(waiter, request, *how)
        if is_poll:
            owners.append(request.owner)

    owners, ask, size = [], waiting._Waiter._ask, slots._size
    monkeypatch.setattr(slots, "_size", lambda lane: 1 if lane is slots.Lane.WAIT else size(lane))
    monkeypatch.setattr(waiting._Waiter, "_ask", record)
    return owners


async def line_up(asks: list[str], call, owners: list[str]) -> list[asyncio.Task]:
    tasks = []
    for owner in owners:
        tasks.append(asyncio.create_task(call(ttl_ms=LONG_MS, wait_ms=60_000, owner=owner)))
        while owner not in asks:
            await asyncio.sleep(0.001)
    return tasks


@pytest.mark.parametrize("verb", ["acquire", "claim"])
def test_only_the_first_of_equal_waiters_polls_often(node, space, asks, verb):
    """The others renew a ticket every 3.3 s, or have none. The next polls when the first leaves."""
    async def main():
        async with aio.Client(node.socket_path, namespace=space) as client:
            await client.claim("box", ttl_ms=LONG_MS, owner="you")
            owners = [f"w{number}" for number in range(20)]
            tasks = await line_up(asks, partial(getattr(client, verb), "box"), owners)
            began_s = time.monotonic()
            for first in owners[1:3]:
                while asks.count(first) < 6:
                    await asyncio.sleep(0.01)
                tasks[owners.index(first)].cancel()
            renewals = (time.monotonic() - began_s) // 3 + 1 if verb == "acquire" else 0
            most = max(map(asks.count, owners[8:]))
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            assert most <= 1 + renewals

    asyncio.run(main())


def test_a_claim_behind_others_is_granted_once_its_owner_has_the_key(node, space, asks):
    async def main():
        async with aio.Client(node.socket_path, namespace=space) as client:
            await client.claim("box", ttl_ms=LONG_MS, owner="you")
            *others, mine = await line_up(asks, partial(client.claim, "box"), ["a", "b", "me"])
            await client.take("box", ttl_ms=LONG_MS, owner="me")
            assert await asyncio.wait_for(mine, 30)
            for task in others:
                task.cancel()
            await asyncio.wait(others)

    asyncio.run(main())


def test_a_waiter_that_gets_a_slot_leaves_its_line(node, space, asks):
    """Its ticket may end with its connection, so it cannot stand in for those behind it."""
    async def main():
        async with aio.Client(node.socket_path, namespace=space) as client:
            await client.claim("box", ttl_ms=LONG_MS, owner="you")
            tasks = await line_up(asks, partial(client.acquire, "box"), ["a", "b", "c", "d"])
            tasks[0].cancel()  # b gets its slot
            while asks.count("c") < 8 and asks.count("d") < 4:
                await asyncio.sleep(0.01)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            assert asks.count("c") >= 8

    asyncio.run(main())
