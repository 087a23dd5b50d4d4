"""The idle time counts from the last turn, also if another gateway has served it."""

import asyncio

import pytest

from sandbox_bed import ID, PAIR, async_face, until, warm

IDLE_MS = 1000


async def outlast_own_turn(bed):
    """Returns the owner, after a turn elsewhere has ended much later than its own."""
    other, owner = bed.pool(), bed.pool(idle_timeout_ms=IDLE_MS)
    async with other.turn(*PAIR):
        await warm(owner)
        await asyncio.sleep(0.7 * IDLE_MS / 1000)
        await owner.reconcile()
    return owner


@pytest.mark.slow
@async_face
async def test_a_long_turn_elsewhere_counts_as_use(bed):
    owner = await outlast_own_turn(bed)
    await asyncio.sleep(0.35 * IDLE_MS / 1000)
    await owner.reap()
    assert ID in bed.backend.instances
    await asyncio.sleep(0.7 * IDLE_MS / 1000)
    await owner.reconcile()
    await owner.reap()
    await until(lambda: ID not in bed.backend.instances)  # its timer may have begun the stop


@async_face
async def test_a_shutdown_hands_that_use_over(bed):
    owner = await outlast_own_turn(bed)
    await owner.shutdown(stop=False)
    assert int(bed.peer.owner(f"idle/{ID}").meta.split()[1]) < 0.7 * IDLE_MS


@async_face
async def test_that_use_also_counts_when_the_pool_needs_room(bed):
    other, owner = bed.pool(), bed.pool(capacity=2)
    async with other.turn(*PAIR):
        await warm(owner)
        unused = await warm(owner, "bob", "chat")
        await owner.reconcile()
    await warm(owner, "carol", "chat")
    assert ID in bed.backend.instances and unused.id not in bed.backend.instances
