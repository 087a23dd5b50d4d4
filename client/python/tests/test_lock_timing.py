"""When a lock is renewed, handed over and given up, in virtual time."""

import asyncio
import contextlib

import pytest

from tenure import Kind, LockLostError, UnavailableError
from virtual_time import Fault

pytestmark = pytest.mark.pure

ANSWER_GRACE_MS = 50


async def test_it_is_renewed_each_third_of_its_ttl_and_handed_over_at_once(world):
    client = world.client()
    async with client.lock("box", ttl_ms=60, meta=b"job") as lease:
        waiter = asyncio.create_task(client.lock("box", ttl_ms=60).acquire())
        await world.at(1000)
        assert world.node.times("renew") == list(range(20, 1001, 20))
        listed = await client.owner("box")
        assert (listed.owner, listed.token, listed.meta) == (lease.owner, lease.token, b"job")
        assert lease.holds() and lease.owner.startswith("me/lock-") and not waiter.done()
        assert (await client.claim("box", ttl_ms=60)).kind is Kind.HELD
    second = await waiter
    assert world.ms == 1000 and second.token > lease.token and not lease.holds()
    await second.release()
    assert await client.owner("box") is None


@pytest.mark.parametrize("fault", ["unavailable", "silent"])
async def test_it_is_given_up_a_hundredth_before_its_ttl(world, fault):
    lost = []
    lock = world.client().lock("box", ttl_ms=30_000, on_lost=lambda _: lost.append(world.ms))
    lease = await lock.acquire()
    with getattr(world.node, fault)():
        await world.at(29_699)
        assert lease.holds()
        await world.at(29_700)
        assert not lease.holds()
        with pytest.raises(LockLostError, match="not renewed"):
            await world.at(40_000)
            await lease.release()
    assert len(lost) == 1 and 29_700 <= lost[0] <= 29_700 + ANSWER_GRACE_MS


HOLDING = {
    "lock": lambda client: client.lock("box", ttl_ms=10_000),
    "campaign": lambda client: client.election("box").campaign(ttl_ms=10_000, meta=b"here"),
    "semaphore": lambda client: client.semaphore("box", limit=1, ttl_ms=10_000),
}


@pytest.mark.parametrize("away_ms", [16_000, 40_000])
@pytest.mark.parametrize("make", HOLDING.values(), ids=HOLDING)
async def test_after_an_outage_it_does_not_wait_for_its_own_old_lease(world, make, away_ms):
    client, tokens = world.client(), []

    async def stay_a_candidate():
        while True:
            with contextlib.suppress(LockLostError, UnavailableError):
                async with make(client) as lease:
                    tokens.append(lease.token)
                    while lease.holds():
                        await asyncio.sleep(0.1)

    candidate = asyncio.create_task(stay_a_candidate())
    await world.at(1000)
    with world.node.unavailable():
        await world.at(1000 + away_ms)
    await world.at(1000 + away_ms + 500)  # the longest pause between two attempts
    [listed] = (await client.list()).leases
    assert tokens[0] < tokens[1] == listed.token and not candidate.done()


async def test_an_old_lease_is_taken_over_once_and_only_by_a_lock_of_its_kind(world):
    client = world.client()
    lease = await client.lock("box", ttl_ms=10_000, shared=True).acquire()
    world.node.fail_next("release", Fault.REFUSE)
    await lease.release()
    assert not await client.lock("box", ttl_ms=10_000, fair=True).acquire(blocking=False)
    reading = client.lock("box", ttl_ms=10_000, shared=True)
    async with reading as first, reading as second:
        assert lease.owner == first.owner != second.owner and first.token > lease.token
        assert (await client.describe("box")).used == 2
