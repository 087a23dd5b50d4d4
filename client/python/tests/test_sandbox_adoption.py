"""Pools with a `capacity` share the orphans, and stop none for which the fleet has room."""

import asyncio

import pytest
from fleet_bed import GRACE_MS, RECONCILE_MS, TTL_MS, Fleet, crash
from sandbox_bed import fails, warm
from virtual_time import NS_PER_MS

from tenure.sandbox import Health

pytestmark = pytest.mark.pure

SETTLED_S = (TTL_MS + GRACE_MS + 7 * RECONCILE_MS) / 1000


@pytest.fixture
def fleet(world):
    with Fleet(world) as made:
        yield made


async def gateway(fleet, sandboxes, **settings):
    pool = await fleet.pool(**settings)
    for thread in range(sandboxes):
        await warm(pool, f"user-{len(fleet.pools)}", str(thread))
    return pool


async def owned(fleet, pools):
    leases = await fleet.peer.owners(list(fleet.backend.instances))
    owners = [lease.owner for lease in leases if lease]
    return [owners.count(pool.owner_id) for pool in pools]


async def leave(pool):
    await pool.shutdown(stop="last")


@pytest.mark.parametrize("end, pause_s", [(leave, 0), (leave, 2), (leave, 6), (crash, 0)])
async def test_a_rollout_stops_nothing_and_fills_no_gateway(fleet, end, pause_s):
    pools = [await gateway(fleet, 4, capacity=6) for _ in range(3)]
    for _ in range(3):
        await end(pools.pop(0))
        pools.append(await fleet.pool(capacity=6))
        await asyncio.sleep(pause_s)
    await asyncio.sleep(SETTLED_S)
    assert not fleet.stops and await owned(fleet, pools) == [4, 4, 4]


@pytest.mark.parametrize("end", [leave, crash])
async def test_unequal_gateways_use_all_their_room(fleet, end):
    pools = [await fleet.pool(capacity=capacity) for capacity in (1, 2, 7)]
    await end(await gateway(fleet, 10))
    await asyncio.sleep(SETTLED_S)
    assert not fleet.stops and await owned(fleet, pools) == [1, 2, 7]


async def test_a_full_gateway_leaves_a_recycled_workers_sandboxes_to_its_successors(fleet):
    full, worker = [await gateway(fleet, 2, capacity=2) for _ in range(2)]
    for _ in range(4):
        await leave(worker)
        worker = await fleet.pool(capacity=2)
        await asyncio.sleep(GRACE_MS / 1000 + 0.1)
    assert not fleet.stops and await owned(fleet, [full, worker]) == [2, 2]


async def test_the_first_gateway_after_a_long_stop_waits_for_the_second(fleet):
    await (await gateway(fleet, 4)).shutdown(stop=False)
    await asyncio.sleep(600)
    pools = []
    for _ in range(2):
        pools.append(await fleet.pool(capacity=2))
        await asyncio.sleep(GRACE_MS / 1000)
    assert not fleet.stops and await owned(fleet, pools) == [2, 2]


async def test_an_outage_of_the_backend_does_not_use_up_the_wait(fleet):
    pools = [await fleet.pool(capacity=2) for _ in range(2)]
    await leave(await gateway(fleet, 4))
    await asyncio.sleep(2)
    fleet.backend.before["listed"] = fails(ConnectionRefusedError())
    await asyncio.sleep(SETTLED_S)
    del fleet.backend.before["listed"]
    await asyncio.sleep(3)
    assert not fleet.stops and await owned(fleet, pools) == [2, 2]


async def test_an_orphan_that_fits_nowhere_keeps_its_slot_until_it_is_stopped(world, fleet):
    interval_ms = 2 * TTL_MS
    settings = {"capacity": 1, "fleet_capacity": 2, "reconcile_interval_ms": interval_ms}
    _, leaving = [await gateway(fleet, 1, **settings) for _ in range(2)]
    kept, _ = fleet.backend.instances
    await leave(leaving)
    await world.at(GRACE_MS + 4 * interval_ms)
    assert not fleet.stops and (await fleet.peer.count(prefix="slot/")).count == 2
    await world.at(GRACE_MS + 7 * interval_ms)
    assert list(fleet.backend.instances) == [kept]


async def test_a_nearly_full_pool_makes_one_claim_for_many_orphans(world, fleet):
    pool = await gateway(fleet, 1, capacity=2)
    await leave(await gateway(fleet, 20))
    await world.at(world.ms + 100)
    world.node.requests.clear()
    await pool.reconcile()
    assert len(world.node.times("claim")) == 1


async def test_a_short_lived_pool_stops_all_orphans_that_are_idle_for_too_long(fleet):
    await (await gateway(fleet, 10)).shutdown(stop=False)
    await asyncio.sleep(100)
    pool = await fleet.pool(capacity=2, idle_timeout_ms=60_000)
    await pool.reconcile()
    await pool.reap()
    await pool.shutdown(stop=False)
    assert not fleet.backend.instances


@pytest.mark.parametrize("is_dead", [False, True])
async def test_idle_or_dead_orphans_take_no_room_from_warm_ones(fleet, is_dead):
    first = await gateway(fleet, 30)
    useless = set(fleet.backend.instances)
    await asyncio.sleep(0 if is_dead else 10)
    second = await gateway(fleet, 4)
    pools = [await fleet.pool(capacity=2, idle_timeout_ms=None if is_dead else 14_000)
             for _ in range(2)]
    await leave(first)
    await asyncio.sleep(0.01)
    await leave(second)
    for key in useless if is_dead else ():
        fleet.backend.change(key, health=Health.DEAD)
    await asyncio.sleep(SETTLED_S - 2)  # the warm ones are not idle yet
    assert {key for _, key in fleet.stops} == useless and await owned(fleet, pools) == [2, 2]


async def test_an_acquire_evicts_an_idle_orphan_before_a_warm_one(fleet):
    leaving = await gateway(fleet, 20, capacity=20)
    idle = set(fleet.backend.instances)
    await asyncio.sleep(100)
    pool = await fleet.pool(capacity=2, idle_timeout_ms=60_000)
    await leave(await gateway(fleet, 1))
    await asyncio.sleep(GRACE_MS / 1000 + 2)
    stopped = []
    fleet.backend.before["stop"] = lambda one: asyncio.sleep(1, stopped.append(one.id))
    await leave(leaving)
    await asyncio.sleep(GRACE_MS / 1000 + 0.5)
    await warm(pool)
    assert set(stopped[:len(idle)]) == idle


async def slow_lists(fleet):
    fleet.backend.before["listed"] = lambda: asyncio.sleep(0.7 * RECONCILE_MS / 1000)


async def outage_as_the_grace_ends(fleet):
    await asyncio.sleep(GRACE_MS / 1000 - 0.1)
    fleet.backend.before["listed"] = fails(ConnectionRefusedError())
    await asyncio.sleep(2 * RECONCILE_MS / 1000)
    del fleet.backend.before["listed"]


async def pause_as_the_grace_ends(fleet):
    await asyncio.sleep(GRACE_MS / 1000 - 0.1)
    fleet.world.now_ns += RECONCILE_MS * NS_PER_MS


@pytest.mark.parametrize("delay", [slow_lists, outage_as_the_grace_ends, pause_as_the_grace_ends])
async def test_pools_that_are_all_late_still_share_the_orphans(fleet, delay):
    pools = [await fleet.pool(capacity=6) for _ in range(3)]
    await leave(await gateway(fleet, 9))
    await delay(fleet)
    await asyncio.sleep(SETTLED_S)
    assert not fleet.stops and await owned(fleet, pools) == [3, 3, 3]


async def test_a_gateway_that_is_back_within_three_intervals_loses_nothing(world, fleet):
    full, big = await gateway(fleet, 2, capacity=2), await gateway(fleet, 8, capacity=8)
    await world.at(950)
    await leave(big)
    await asyncio.sleep((GRACE_MS + 2.9 * RECONCILE_MS) / 1000)
    big = await fleet.pool(capacity=8)
    await asyncio.sleep(SETTLED_S)
    assert not fleet.stops and await owned(fleet, [full, big]) == [2, 8]


@pytest.mark.parametrize("started_ms", [50, 500, 950])
async def test_a_killed_gateway_has_three_intervals_after_its_leases(world, fleet, started_ms):
    """The grace is three intervals, as by default. A longer one can hide this limit."""
    settings = {"grace_ms": 3 * RECONCILE_MS}
    full = await gateway(fleet, 2, capacity=2, **settings)
    await world.at(started_ms)
    big = await gateway(fleet, 8, capacity=8, **settings)
    await crash(big)
    while await owned(fleet, [big]) != [0]:
        await asyncio.sleep(0.01)
    await asyncio.sleep(2.9 * RECONCILE_MS / 1000)
    big = await fleet.pool(capacity=8, **settings)
    await asyncio.sleep(SETTLED_S)
    assert not fleet.stops and await owned(fleet, [full, big]) == [2, 8]


async def test_an_outage_after_the_grace_does_not_use_up_the_wait_either(fleet):
    full = await gateway(fleet, 2, capacity=2)
    await leave(await gateway(fleet, 2))
    await asyncio.sleep((GRACE_MS + 1.5 * RECONCILE_MS) / 1000)
    fleet.backend.before["listed"] = fails(ConnectionRefusedError())
    await asyncio.sleep(SETTLED_S)
    del fleet.backend.before["listed"]
    await asyncio.sleep(1.1 * RECONCILE_MS / 1000)
    late = await fleet.pool(capacity=2)
    await asyncio.sleep(SETTLED_S)
    assert not fleet.stops and await owned(fleet, [full, late]) == [2, 2]


async def test_a_pass_that_overlaps_another_does_not_undo_its_adoption(world, fleet, monkeypatch):
    """A script that calls `reconcile` on a new pool also starts the background pass."""
    pool, node = await fleet.pool(reconcile_interval_ms=60_000), world.node
    await world.at(GRACE_MS + 1000)
    await fleet.backend.plant()
    put = node._put

    def put_grants_late(connection, reply, grants):
        if "GRANTED" not in repr(reply):
            return put(connection, reply, grants)
        world.loop.call_later(0.1, put, connection, reply, grants)
        world.loop.call_later(0.101, node._attend, connection, 0)

    monkeypatch.setattr(node, "_put", put_grants_late)
    first = asyncio.create_task(pool.reconcile())
    await asyncio.sleep(0.05)
    await asyncio.gather(first, pool.reconcile())
    assert await owned(fleet, [pool]) == [1]
