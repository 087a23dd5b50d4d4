"""A waiter that is cancelled at any moment leaves neither ticket nor lease."""

import asyncio
import random

import pytest

from keeper_bed import LONG_MS
from tenure import Permit
from test_aio import on_loop, until


async def is_clean(client):
    return (await client.count()).count == 0 and await client.queues() == []


@pytest.mark.parametrize("how", ["client", "keeper", "semaphore"])
@on_loop
async def test_cancelled_waiters_leave_nothing_and_exceed_no_limit(client, keeper, how):
    inside, rng, permits = set(), random.Random(1), [Permit("pool", limit=2)]

    async def work(key):
        inside.add(key)
        try:
            assert len(inside) <= 2
            await asyncio.sleep(0.002)
        finally:
            inside.remove(key)

    async def enter(key):
        if how == "semaphore":
            async with client.semaphore("pool", limit=2, ttl_ms=LONG_MS):
                return await work(key)
        caller = client if how == "client" else keeper
        assert await caller.acquire(key, ttl_ms=LONG_MS, wait_ms=600_000, permits=permits)
        try:
            await work(key)
        finally:
            await asyncio.shield(caller.release(key))

    tasks = [asyncio.create_task(enter(f"key-{number}")) for number in range(40)]
    for task in rng.sample(tasks, 30):
        task.cancel()
        await asyncio.sleep(rng.choice((0, 0, 0.001, 0.003)))
    await asyncio.wait(tasks)
    assert [task.result() for task in tasks if not task.cancelled()][9:]
    await until(lambda: is_clean(client))


@on_loop
async def test_a_waiter_that_is_cancelled_between_two_calls_withdraws(client, keeper, monkeypatch):
    """Without a place to wait at the node it polls, so no closed connection ends its ticket."""
    monkeypatch.setattr("tenure._internal.rpc.slots._size", lambda lane: 1)
    await client.claim_many(["first", "box", "lock"], ttl_ms=LONG_MS, owner="you")
    calls = [client.acquire("first", ttl_ms=LONG_MS, wait_ms=LONG_MS),
             client.acquire("box", ttl_ms=LONG_MS, wait_ms=LONG_MS),
             client.lock("lock", ttl_ms=LONG_MS, fair=True).acquire()]
    tasks = [asyncio.create_task(call) for call in calls]

    async def all_wait():
        return len(await client.queues()) == 3

    await until(all_wait)
    for task in reversed(tasks):
        task.cancel()
        await asyncio.wait([task])
    assert await client.queues() == []
