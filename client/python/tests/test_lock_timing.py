"""When a lock is renewed, handed over and given up, in virtual time."""

import asyncio

import pytest

from tenure import Kind, LockLostError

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
