"""Pools that leave: who stops the sandboxes, and when."""

import asyncio
import itertools
import re

import pytest
from fleet_bed import GRACE_MS, RECONCILE_MS, TTL_MS, Fleet, crash, hang
from sandbox_bed import ID, PAIR, fails, warm

from tenure import InvalidError
from tenure.sandbox import AsyncPool, MemoryBackend
from virtual_time import Fault

pytestmark = pytest.mark.pure

DEFAULTS = {"ttl_ms": 30_000, "grace_ms": 30_000, "reconcile_interval_ms": 10_000}
BOB = ("bob", "thread-1")


@pytest.fixture
def fleet(world):
    with Fleet(world) as made:
        yield made


async def gateways(fleet, count, **settings):
    """Each has a warm sandbox."""
    pools = [await fleet.pool(**settings) for _ in range(count)]
    for number, pool in enumerate(pools):
        await warm(pool, "alice", str(number))
    return pools


# --- the default ---


async def test_a_worker_that_leaves_its_block_keeps_the_sandboxes_for_the_other(world, fleet):
    async with await fleet.pool(**DEFAULTS) as staying:
        async with await fleet.pool(**DEFAULTS) as leaving:
            await warm(leaving, *PAIR)
            await warm(leaving, *BOB)
            before = dict(fleet.backend.instances)
        await warm(staying, *PAIR)
        assert fleet.backend.instances == before and not fleet.stops
    assert not fleet.backend.instances and (await fleet.peer.count()).count == 0


@pytest.mark.parametrize("stop", [None, True, False, "last"])
async def test_the_last_does_not_count_what_it_has_stopped_for_another(world, fleet, caplog, stop):
    last, leaving = [await fleet.pool(**DEFAULTS) for _ in range(2)]
    await warm(last)
    await warm(leaving)
    assert await leaving.shutdown() == 0
    assert await last.shutdown(stop=stop) == 0
    assert not fleet.backend.instances and "for adoption" not in caplog.text


async def test_a_slow_node_does_not_use_up_the_other_workers_time_to_answer(world, fleet):
    leaving, _ = await gateways(fleet, 2, **DEFAULTS)
    world.node.fault = lambda method: 2000 if world.ms < 1000 else None
    assert await leaving.shutdown() == 0 and world.ms >= 2000 and not fleet.stops


async def test_by_default_a_killed_pool_gets_no_sandboxes(world, fleet):
    [leaving], killed = await gateways(fleet, 1, **DEFAULTS), await fleet.pool(**DEFAULTS)
    await crash(killed)
    assert await leaving.shutdown() == 0 and not fleet.backend.instances and world.ms < 1100


async def test_by_default_a_pool_of_another_backend_gets_no_sandboxes(world, fleet):
    pools = await gateways(fleet, 2, **DEFAULTS)
    async with AsyncPool(MemoryBackend("other"), socket_path=world.node.socket_path):
        assert [await pool.shutdown() for pool in pools] == [0, 0]
        assert not fleet.backend.instances


@pytest.mark.parametrize("idle_ms", [0, 7000])
@pytest.mark.parametrize("stop, zero, word", [
    (None, b"0", b"last"), ("last", b"", b"last"), (False, b"", b"release")])
async def test_a_pool_of_0_15_0_can_read_each_idle_record(world, fleet, idle_ms, stop, zero, word):
    """If it is the last pool, it must know the kind of exit. If it adopts, it needs the time."""
    leaving, _ = await fleet.pool(**DEFAULTS), await fleet.pool(**DEFAULTS)
    await warm(leaving)
    await world.at(world.ms + idle_ms)
    await leaving.shutdown(stop=stop)
    record = await fleet.peer.owner(f"idle/{ID}")
    fields = re.fullmatch(rb"(\S+) (0?)(\d+) (last|release)", record.meta)  # as 0.15.0 reads it
    assert fields and fields.group(2, 4) == (zero, word)
    assert idle_ms <= int(fields[3]) < idle_ms + 1000


@pytest.mark.parametrize("script_ms", [0, 100_000], ids=["unowned", "adopted"])
@pytest.mark.parametrize("stop, left", [(None, 0), ("last", 1), (False, 1)])
async def test_the_last_script_stops_with_false_only_what_the_default_has_left(
        world, fleet, script_ms, stop, left):
    [worker] = await gateways(fleet, 1, **DEFAULTS)
    first, last = await fleet.pool(**DEFAULTS), await fleet.pool(**DEFAULTS)
    await worker.shutdown(stop=stop)
    await world.at(world.ms + script_ms)
    assert await first.shutdown(stop=False) == 0 and not fleet.stops
    await world.at(world.ms + script_ms)
    assert await last.shutdown(stop=False) == 0 and len(fleet.backend.instances) == left


@pytest.mark.parametrize("script_ms", [0, 100_000], ids=["unowned", "adopted"])
async def test_false_keeps_what_the_default_has_left_once_it_had_a_turn(world, fleet, script_ms):
    worker, heir = await fleet.pool(**DEFAULTS), await fleet.pool(**DEFAULTS)
    await warm(worker)
    await worker.shutdown()
    await world.at(world.ms + script_ms)
    await warm(heir)
    assert await heir.shutdown(stop=False) == 0 and not fleet.stops


async def test_a_pool_that_has_missed_a_takeover_leaves_the_record_alone(world, fleet):
    [worker], unaware = await gateways(fleet, 1, **DEFAULTS), await fleet.pool(**DEFAULTS)
    await worker.shutdown()
    await world.at(101_000)  # it has adopted the sandbox
    world.node.fault = lambda method: Fault.REFUSE if method == "watch" else None
    world.node.stop()
    world.node.start()
    taker = await fleet.pool(**DEFAULTS)
    await warm(taker, "alice", "0")
    await taker.shutdown(stop=False)
    assert await unaware.shutdown(stop=False) == 0 and not fleet.stops


# --- stop="last" ---


async def test_a_rollout_keeps_the_sandboxes_and_the_full_stop_leaves_none(world, fleet, caplog):
    pools = await gateways(fleet, 3, **DEFAULTS)
    before = dict(fleet.backend.instances)
    for number in range(3):
        assert await pools[number].shutdown(stop="last") == 0
        pools[number] = await fleet.pool(**DEFAULTS)
    assert fleet.backend.instances == before and world.ms < 500
    for pool in pools:
        assert await pool.shutdown(stop="last") == 0
    assert not fleet.backend.instances and (await fleet.peer.count()).count == 0
    assert world.ms < 1000 and not caplog.text


async def test_a_pool_without_sandboxes_counts_as_serving(world, fleet):
    [leaving], _ = await gateways(fleet, 1), await fleet.pool()
    assert await leaving.shutdown(stop="last") == 0 and not fleet.stops


async def test_a_pool_of_another_fleet_does_not_count(world, fleet):
    [leaving], _ = await gateways(fleet, 1), await fleet.pool(namespace="staging")
    assert await leaving.shutdown(stop="last") == 0 and not fleet.backend.instances


@pytest.mark.parametrize("stops", [
    ("last",) * 3, ("last", "last", True), (True, "last", "last"),
    (None,) * 3, (None, "last", None)])
@pytest.mark.parametrize("delays_ms", list(itertools.product([0, 1, 60, 40_000], repeat=2)))
async def test_a_joint_stop_leaves_none_in_any_order(world, fleet, stops, delays_ms):
    pools = await gateways(fleet, 3, **DEFAULTS)
    world.node.fault = lambda method: 1

    async def leave(pool, stop, delay_ms):
        await asyncio.sleep(delay_ms / 1000)
        return await pool.shutdown(stop=stop, timeout_ms=8000)
    assert await asyncio.gather(*map(leave, pools, stops, (0, *delays_ms))) == [0] * 3
    assert not fleet.backend.instances


async def test_the_pools_of_a_joint_stop_share_the_work(world, fleet):
    pools = [await fleet.pool(**DEFAULTS) for _ in range(3)]
    for number in range(96):
        await warm(pools[number % 3], "alice", str(number))
    fleet.backend.before["stop"] = lambda _: asyncio.sleep(1)
    await asyncio.gather(*(pool.shutdown(stop="last", timeout_ms=8000) for pool in pools))
    assert not fleet.backend.instances and world.ms < 6000


@pytest.mark.parametrize("stop, left", [(True, 1), ("last", 0)])
async def test_only_last_stops_what_was_left_with_false(world, fleet, stop, left):
    first, second = await gateways(fleet, 2, **DEFAULTS)
    await first.shutdown(stop=False)
    assert await second.shutdown(stop=stop) == 0 and len(fleet.backend.instances) == left


async def test_a_pool_that_was_just_killed_does_not_count_as_serving(world, fleet, caplog):
    killed, last = await gateways(fleet, 2, **DEFAULTS)
    await crash(killed)
    assert await last.shutdown(stop="last", timeout_ms=8000) == 1
    assert len(fleet.backend.instances) == 1 and world.ms == 4000
    assert f"count as dead: {killed.owner_id}" in caplog.text


@pytest.mark.parametrize("killed_s", [8, 18, 22, 27, 31, 52])
async def test_the_last_reports_each_sandbox_that_it_leaves_to_a_silent_pool(
        world, fleet, caplog, killed_s):
    """The sandbox's lease outlasts the pool's own by 9 s."""
    killed, last = [await fleet.pool(**DEFAULTS) for _ in range(2)]
    await world.at(9000)
    await warm(killed)
    await crash(killed)
    await world.at(9000 + killed_s * 1000)
    assert await last.shutdown(stop="last", timeout_ms=8000) == 1 and not fleet.stops
    assert "leaves 1 sandboxes" in caplog.text and "remove them at the backend" in caplog.text


@pytest.mark.parametrize("killed_ms, timeout_ms, left", [
    (0, 30_000, 0), (TTL_MS + 1, 30_000, 0), (TTL_MS + 1, GRACE_MS, 1),
])
async def test_the_last_waits_for_the_orphans_of_a_killed_pool_if_it_has_the_time(
        world, fleet, killed_ms, timeout_ms, left):
    killed, last = await gateways(fleet, 2)
    await crash(killed)
    await world.at(killed_ms)
    assert await last.shutdown(stop="last", timeout_ms=timeout_ms) == left
    assert len(fleet.backend.instances) == left
    assert world.ms == killed_ms if left else fleet.stops[-1][0] >= TTL_MS + GRACE_MS


async def test_the_last_leaves_a_live_owner_its_sandbox_and_does_not_wait_long(world, fleet):
    await fleet.backend.plant()
    last = await fleet.pool()

    async def renew():  # a live owner that is no pool of this fleet
        while await fleet.peer.claim(ID, ttl_ms=TTL_MS):
            await asyncio.sleep(1)
    asyncio.create_task(renew())
    await world.at(1)
    assert await last.shutdown(stop="last") == 0 and not fleet.stops and world.ms < 2000


async def test_a_slow_peer_keeps_the_sandboxes_alive(world, fleet):
    leaving, _ = await gateways(fleet, 2, **DEFAULTS)
    world.node.fault = lambda method: 3000 if method == "claim" and world.ms == 0 else None
    assert await leaving.shutdown(stop="last", timeout_ms=8000) == 0 and not fleet.stops


async def test_a_peer_counts_again_after_an_outage_that_outlasted_its_lease(world, fleet):
    leaving, _ = await gateways(fleet, 2)
    world.node.fault = lambda _: Fault.REFUSE
    await world.at(3 * TTL_MS)
    world.node.fault = lambda _: None
    await world.at(3 * TTL_MS + GRACE_MS + 2 * RECONCILE_MS)
    await leaving.shutdown(stop="last")
    assert not fleet.stops


async def test_without_an_answer_from_the_node_nothing_is_stopped(world, fleet):
    [pool] = await gateways(fleet, 1)
    world.node.fault = lambda _: Fault.REFUSE
    assert await pool.shutdown(stop="last") == 1 and not fleet.stops


async def test_a_sandbox_without_a_thread_is_not_handed_over(world, fleet):
    leaving, _ = await fleet.pool(), await fleet.pool()
    await leaving.acquire("alice")
    assert await leaving.shutdown(stop="last") == 0 and not fleet.backend.instances


async def test_a_misspelt_stop_is_refused_and_the_pool_goes_on(world, fleet):
    pool = await fleet.pool()
    with pytest.raises(InvalidError, match='True, False or "last"'):
        await pool.shutdown(stop="Last")
    assert await warm(pool)


# --- idle time ---


@pytest.mark.parametrize("stop", [False, "last"])
@pytest.mark.parametrize("life_ms", [900, 2500, 7000])
async def test_an_idle_sandbox_is_stopped_although_no_worker_lives_that_long(
        world, fleet, stop, life_ms):
    pool = await fleet.pool(idle_timeout_ms=20_000)
    await warm(pool)
    while world.ms < 40_000:
        await world.at(world.ms + life_ms)
        leaving, pool = pool, await fleet.pool(idle_timeout_ms=20_000)
        await leaving.shutdown(stop=stop)
    [(stopped_ms, _)] = fleet.stops
    assert 20_000 <= stopped_ms <= 20_000 + GRACE_MS + RECONCILE_MS
    assert not (await fleet.peer.count(prefix="idle/")).count


async def test_a_turn_that_the_shutdown_ends_counts_as_use(world, fleet):
    leaving, _ = await fleet.pool(), await fleet.pool(idle_timeout_ms=20_000)
    await leaving.acquire(*PAIR)
    await world.at(50_000)
    await leaving.shutdown(stop=False)
    await world.at(90_000)
    assert fleet.stops == [(70_000, ID)]


@pytest.mark.parametrize("is_left", [False, True], ids=["discarded", "record-left"])
async def test_a_turn_after_the_handover_restarts_the_idle_time(world, fleet, is_left):
    leaving, other = await fleet.pool(), await fleet.pool()
    await warm(leaving)
    await world.at(50_000)
    await leaving.shutdown(stop=False)
    await (fleet.peer.take(ID, ttl_ms=TTL_MS) if is_left else warm(other))
    await crash(other)
    await world.at(50_000 if is_left else 50_001 + TTL_MS)
    await fleet.pool(idle_timeout_ms=20_000)
    await world.at(70_000)
    assert await fleet.owner() and not fleet.stops


@pytest.mark.parametrize("leaves", [False, True], ids=["stays", "leaves"])
async def test_a_pool_that_claims_a_sandbox_back_counts_the_later_turns_of_others(
        world, fleet, leaves):
    settings = {"idle_timeout_ms": 55_000, "reconcile_interval_ms": 10_000}
    first, second, _ = [await fleet.pool(**settings) for _ in range(3)]
    turn = await first.acquire(*PAIR)
    await warm(second)
    await world.at(1000)
    await turn.release()
    await world.at(9000)
    await warm(second)
    await second.shutdown(stop="last")
    await (first.shutdown(stop="last") if leaves else first.reconcile())
    await world.at(90_000)
    [(stopped_ms, _)] = fleet.stops
    assert 64_000 <= stopped_ms <= 74_000


async def test_the_record_of_a_sandbox_that_is_gone_is_released(world, fleet):
    leaving, _ = await gateways(fleet, 2)
    await leaving.shutdown(stop=False)
    assert (await fleet.peer.count(prefix="idle/")).count == 1
    fleet.backend.instances.clear()
    await world.at(2 * RECONCILE_MS)
    assert (await fleet.peer.count(prefix="idle/")).count == 0


@pytest.mark.parametrize("limit", ["fleet_capacity", "user_capacity"])
async def test_a_sandbox_that_was_handed_over_can_be_evicted_at_once(world, fleet, limit):
    leaving, other = [await fleet.pool(**DEFAULTS, **{limit: 1}) for _ in range(2)]
    await warm(leaving)
    await leaving.shutdown(stop=False)
    assert await other.acquire("alice", "thread-2") and world.ms < 100


# --- slow stops ---


async def test_a_shutdown_that_runs_out_of_time_names_the_slow_call(world, fleet, caplog):
    pool = await fleet.pool()
    await warm(pool)
    fleet.backend.before["stop"] = hang
    assert await pool.shutdown(stop="last", timeout_ms=8000) == 1 and world.ms == 8000
    assert f"has been trying to stop {ID} for 8 s" in caplog.text


# --- trouble during a joint stop ---


async def leave_in_turn(pools, gap_ms=0, timeout_ms=8000):
    async def leave(number, pool):
        await asyncio.sleep(number * gap_ms / 1000)
        return await pool.shutdown(stop="last", timeout_ms=timeout_ms)
    return await asyncio.gather(*itertools.starmap(leave, enumerate(pools)))


async def test_a_joint_stop_outlasts_an_outage_of_the_cluster(world, fleet):
    pools = await gateways(fleet, 3, **DEFAULTS)
    world.node.fault = lambda _: Fault.IGNORE if world.ms < 6000 else None
    assert await leave_in_turn(pools, timeout_ms=30_000) == [0] * 3 and not fleet.backend.instances


@pytest.mark.parametrize("method", ["listed", "find", "stop"])
async def test_a_joint_stop_outlasts_an_outage_of_the_backend(world, fleet, method):
    async def away(*_):
        if world.ms < 3000:
            raise ConnectionRefusedError
    pools = await gateways(fleet, 3, **DEFAULTS)
    fleet.backend.before[method] = away
    assert await leave_in_turn(pools, 100) == [0] * 3 and not fleet.backend.instances


async def test_a_stop_that_the_backend_refuses_is_counted_and_not_repeated_for_long(world, fleet):
    pools = await gateways(fleet, 2, **DEFAULTS)
    fleet.stuck.update(fleet.backend.instances)
    assert await leave_in_turn(pools, 100) == [0, 2] and world.ms < 1000


async def test_a_slow_create_does_not_keep_the_last_from_the_others_sandboxes(world, fleet):
    pools = await gateways(fleet, 2, **DEFAULTS)
    fleet.backend.before["create"] = hang
    acquire = asyncio.create_task(pools[1].acquire(*BOB))
    await leave_in_turn(pools, 100)
    await asyncio.gather(acquire, return_exceptions=True)
    assert not fleet.backend.instances


@pytest.mark.parametrize("count, stop_s", [(3, 4.5), (96, 1)])
async def test_the_last_has_time_for_the_work_of_three(world, fleet, count, stop_s):
    pools = [await fleet.pool(**DEFAULTS) for _ in range(3)]
    for number in range(count):
        await warm(pools[number % 3], "alice", str(number))
    fleet.backend.before["stop"] = lambda _: asyncio.sleep(stop_s)
    assert await leave_in_turn(pools, 100) == [0] * 3 and not fleet.backend.instances


async def test_a_distant_node_does_not_stretch_the_wait_for_a_killed_pool(world, fleet):
    killed, last = await fleet.pool(**DEFAULTS), *await gateways(fleet, 1, **DEFAULTS)
    await crash(killed)
    world.node.fault = lambda _: 50
    assert await leave_in_turn([last]) == [0] and not fleet.backend.instances


async def test_an_acquire_that_is_rolled_back_keeps_no_sandbox_alive(world, fleet):
    async def slow_once(_):
        del fleet.backend.before["find"]
        await asyncio.sleep(0.3)
    pools = [await fleet.pool(**DEFAULTS) for _ in range(2)]
    await warm(pools[1])
    fleet.backend.before["find"] = slow_once
    acquire = asyncio.create_task(pools[0].acquire(*PAIR))
    await world.at(10)
    await warm(pools[1])
    await leave_in_turn(pools)
    await asyncio.gather(acquire, return_exceptions=True)
    assert not fleet.backend.instances


async def test_a_peer_that_cannot_watch_still_counts_as_serving(world, fleet):
    world.node.fault = lambda method: Fault.REFUSE if method == "watch" else None
    leaving, _ = await gateways(fleet, 2, **DEFAULTS)
    await world.at(5000)
    assert await leave_in_turn([leaving]) == [0] and not fleet.stops


@pytest.mark.parametrize("stop, limit_ms", [(False, 1100), (True, 5200)])
async def test_a_pool_without_sandboxes_does_not_wait_long_for_its_node(
        world, fleet, stop, limit_ms):
    pool = await fleet.pool()
    world.node.fault = lambda _: Fault.IGNORE
    assert await pool.shutdown(stop=stop) == 0 and world.ms <= limit_ms


async def test_true_stops_what_was_left_to_it_after_a_short_outage(world, fleet):
    first, second = await gateways(fleet, 1, **DEFAULTS) + [await fleet.pool(**DEFAULTS)]
    await first.shutdown(stop="last")
    world.node.stop()
    world.loop.call_later(1.5, world.node.start)
    assert await second.shutdown() == 0 and not fleet.backend.instances


async def test_a_slow_stop_hides_neither_the_count_nor_a_stop_to_repeat(world, fleet):
    async def stop(instance):
        if instance.id == ID:
            await hang()
        if world.ms < 300:
            raise ConnectionRefusedError
    pools = await gateways(fleet, 2, **DEFAULTS)
    await warm(pools[1])
    fleet.backend.before["stop"] = stop
    assert await leave_in_turn(pools, 100) == [0, 1] and list(fleet.backend.instances) == [ID]


@pytest.mark.parametrize("fault", [Fault.DROP_REPLY, Fault.REFUSE])
async def test_whichever_call_of_the_node_fails_the_count_is_right(world, fleet, fault):
    for number in range(25):
        fleet.backend.instances.clear()
        [pool] = await gateways(fleet, 1, namespace=str(number), **DEFAULTS)
        faults = iter([None] * number + [fault])
        world.node.fault = lambda _, faults=faults: next(faults, None)
        assert await leave_in_turn([pool]) == [len(fleet.backend.instances)], number
        world.node.fault = lambda _: None


async def test_the_turn_of_a_killed_pool_is_counted_and_not_waited_for(world, fleet):
    last, killed = [await fleet.pool(**DEFAULTS) for _ in range(2)]
    await killed.acquire(*PAIR)
    await crash(killed)
    await warm(last)
    assert await leave_in_turn([last], timeout_ms=25_000) == [1] and world.ms < 10_000


async def test_a_backend_that_refuses_to_list_costs_no_time(world, fleet):
    pools = await gateways(fleet, 2, **DEFAULTS)
    fleet.backend.before["listed"] = fails(PermissionError())
    assert await leave_in_turn(pools, 100) == [0, 0] and world.ms < 1000
    assert not fleet.backend.instances


async def test_turns_end_without_the_node(world, fleet):
    pool = await fleet.pool(**DEFAULTS)
    await pool.acquire(*PAIR)
    world.node.stop()
    leaving = asyncio.create_task(leave_in_turn([pool]))
    await world.at(500)
    assert pool.get(ID) is None and await leaving == [1]


@pytest.mark.parametrize("stop", [False, True])
async def test_evictions_that_wait_do_not_hold_up_a_shutdown(world, fleet, stop):
    pool = await fleet.pool(fleet_capacity=40, **DEFAULTS)
    await asyncio.gather(*(warm(pool, "old", str(number)) for number in range(40)))
    fleet.backend.before["stop"] = lambda _: asyncio.sleep(2 if world.ms < 100 or not stop else 0)
    acquires = asyncio.gather(*(pool.acquire("new", str(number)) for number in range(40)),
                              return_exceptions=True)
    await world.at(200)
    assert await pool.shutdown(stop=stop, timeout_ms=8000) == 0 and world.ms < 3000
    assert len(fleet.backend.instances) == (0 if stop else 32) and await acquires
