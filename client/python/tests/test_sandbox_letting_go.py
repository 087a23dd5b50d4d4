"""A pool renews no lease that it has no use for, however the work under that lease has ended."""

import asyncio

import pytest
from fleet_bed import GRACE_MS, TTL_MS, Fleet
from sandbox_bed import ID, PAIR, warm
from virtual_time import NS_PER_MS, Fault

from tenure import TenureError
from tenure.sandbox import Config


@pytest.fixture
def fleet(world):
    with Fleet(world) as made:
        yield made


async def fail_late_in_an_outage(world, fleet, method, call):
    """The quorum goes during the backend's `method`, which fails when no lease is held any more.
    The leases outlast the outage, since the cluster's clock stands still."""
    async def fail(sandbox_id):
        if sandbox_id == ID:
            del fleet.backend.before[method]
            world.node.stop()
            await asyncio.sleep(TTL_MS / 1000)
            fleet.backend.instances.clear()
            raise OSError("no space left on device")

    fleet.backend.before[method] = fail
    with pytest.raises(TenureError):
        await call
    world.node.start()
    assert await fleet.owner() is not None


@pytest.mark.parametrize("steps", range(8))
async def test_a_turn_ends_although_a_handler_blocks_the_loop(world, fleet, steps):
    ttl_ms = Config().ttl_ms
    first, second = [await fleet.pool(ttl_ms=ttl_ms, grace_ms=ttl_ms, user_capacity=1)
                     for _ in range(2)]
    release = asyncio.create_task((await first.acquire(*PAIR)).release())
    for _ in range(steps):
        await asyncio.sleep(0)
    world.now_ns += 6000 * NS_PER_MS
    await release
    await world.at(world.ms + ttl_ms)
    assert await fleet.turns() == 0
    await second.acquire(PAIR[0], "another thread")
    assert ID not in fleet.backend.instances


async def test_an_acquire_that_fails_late_in_an_outage_leaves_no_lease(world, fleet):
    pool = await fleet.pool()
    await fail_late_in_an_outage(world, fleet, "create", pool.acquire(*PAIR))
    await world.at(world.ms + 2 * TTL_MS)
    assert await fleet.owner() is None and await fleet.turns() == 0


async def test_an_eviction_that_fails_late_in_an_outage_leaves_no_lease(world, fleet):
    first, second = await fleet.pool(fleet_capacity=1), await fleet.pool(fleet_capacity=1)
    await warm(first)
    await fail_late_in_an_outage(world, fleet, "find", second.acquire("bob", "thread-1"))
    await world.at(world.ms + 2 * TTL_MS)
    assert await fleet.owner() is None


@pytest.mark.parametrize("is_gone", [False, True])
async def test_a_stop_that_gets_no_marker_still_answers_for_the_lease(world, fleet, is_gone):
    pool = await fleet.pool()
    instance = (await warm(pool)).instance
    world.node.fail_next("claim", Fault.REFUSE)
    with pytest.raises(TenureError):
        await pool.destroy(instance)
    if is_gone:
        fleet.backend.instances.clear()
        await world.at(world.ms + 2 * TTL_MS)
    else:
        assert await pool.destroy(instance)
    assert await fleet.owner() is None


async def test_an_adoption_that_gives_way_to_other_work_leaves_no_lease(world, fleet):
    first = await fleet.pool(fleet_capacity=1)
    second = await fleet.pool(fleet_capacity=1, reconcile_interval_ms=60_000)
    await warm(first)
    await first.shutdown(stop=False)
    await world.at(world.ms + GRACE_MS + 100)
    world.node.fail_next("claim", 100)
    adoption = asyncio.create_task(second.reconcile())
    await world.at(world.ms + 50)
    async with second._registry.locked(ID):  # as an eviction does while it waits for its place
        await adoption
        assert await fleet.owner() == second.owner_id
    fleet.backend.instances.clear()
    await world.at(world.ms + 2 * TTL_MS)
    assert await fleet.owner() is None


async def test_the_last_pool_outwaits_a_turn_whose_release_was_not_sent(world, fleet):
    pool = await fleet.pool()
    await warm(pool)
    await fleet.peer.claim(f"turn/{ID}/unreleased", ttl_ms=10_000)
    assert await pool.shutdown(stop="last", timeout_ms=30_000) == 0
    assert not fleet.backend.instances and fleet.stops[0][0] >= 10_000


@pytest.mark.parametrize("stop", [True, "last", False])
async def test_a_shutdown_does_not_count_a_sandbox_whose_stop_it_has_awaited(world, fleet, stop):
    pool = await fleet.pool(idle_timeout_ms=100)
    fleet.backend.before["stop"] = lambda _: asyncio.sleep(1)
    await warm(pool)
    await world.at(world.ms + 500)
    assert await pool.shutdown(stop=stop) == 0 and not fleet.backend.instances


async def test_a_failed_acquire_keeps_the_slot_of_a_sandbox_that_a_peer_has_made(world, fleet):
    limits = {"fleet_capacity": 5, "ttl_ms": 30_000, "grace_ms": 30_000}
    full = await fleet.pool(capacity=1, acquire_timeout_ms=1000, **limits)
    other = await fleet.pool(**limits)
    await full.acquire("bob", "thread-1")
    waiting = asyncio.create_task(full.acquire(*PAIR))
    await world.at(world.ms + 100)
    await warm(other)
    with pytest.raises(TenureError):
        await waiting
    assert ID in fleet.backend.instances and await fleet.peer.owner(f"slot/{ID}")


@pytest.mark.parametrize("cancel_ms", [200, 2300], ids=["in the wait", "in the take"])
async def test_a_cancelled_acquire_keeps_that_slot_too(world, fleet, cancel_ms):
    limits = {"fleet_capacity": 5, "ttl_ms": 30_000, "grace_ms": 30_000}
    full, other = await fleet.pool(capacity=1, **limits), await fleet.pool(**limits)
    await warm(full, "bob", "thread-1")
    fleet.backend.before["stop"] = lambda _: asyncio.sleep(2)
    began_ms, waiting = world.ms, asyncio.create_task(full.acquire(*PAIR))
    await world.at(began_ms + 100)
    await warm(other)
    world.node.fault = lambda method: 600 if method == "take" else None
    await world.at(began_ms + cancel_ms)
    waiting.cancel()
    await asyncio.sleep(5)
    assert ID in fleet.backend.instances and await fleet.peer.owner(f"slot/{ID}")
