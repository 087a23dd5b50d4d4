"""The pool's decisions in virtual time: grace, reaping, turns, eviction and capacity."""

import asyncio

import pytest
from fleet_bed import GRACE_MS, RECONCILE_MS, TTL_MS, Fleet, crash, hang
from sandbox_bed import ID, PAIR, fails, warm

import tenure
from tenure.sandbox import BackendError, BusyError, CapacityError, Health, NotReadyError
from virtual_time import Fault

pytestmark = pytest.mark.pure

SLOT_TTL_MS = 2 * TTL_MS + GRACE_MS + RECONCILE_MS
LIMITS = ("capacity", "fleet_capacity", "user_capacity")
BOB = ("bob", "thread-1")


@pytest.fixture
def fleet(world):
    with Fleet(world) as made:
        yield made


# --- grace ---


async def test_a_dead_gateways_sandbox_is_adopted_after_ttl_and_grace(world, fleet):
    dead, other = await fleet.pool(), await fleet.pool(reconcile_interval_ms=700)
    await dead.acquire(*PAIR)
    await crash(dead)
    await world.at(TTL_MS + GRACE_MS - 1)
    assert await fleet.owner() is None
    await world.at(TTL_MS + GRACE_MS)
    assert await fleet.owner() == other.owner_id and not fleet.stops


async def test_an_orphan_has_the_whole_idle_timeout_after_its_adoption(world, fleet):
    await fleet.backend.plant()
    await fleet.pool(idle_timeout_ms=4000)
    await world.at(20_000)
    assert fleet.stops == [(GRACE_MS + 4000, ID)]


async def test_a_live_gateway_keeps_its_sandbox_and_its_turn(world, fleet):
    pool, _ = await fleet.pool(), await fleet.pool(idle_timeout_ms=1000)
    turn = await pool.acquire(*PAIR)
    await world.at(10 * (TTL_MS + GRACE_MS))
    assert turn.holds() and turn.is_protected() and await fleet.owner() == pool.owner_id
    assert not fleet.stops


async def test_a_turn_that_was_cut_off_has_its_leases_back_before_the_grace_ends(world, fleet):
    pool = await fleet.pool()
    turn = await pool.acquire(*PAIR)
    await world.at(1)
    world.node.fault = lambda _: Fault.REFUSE
    await world.at(TTL_MS * 0.99 - 1)
    assert turn.holds() and turn.is_protected()
    await world.at(TTL_MS * 0.99)
    assert not turn.holds() and not turn.is_protected()
    await world.at(TTL_MS + 500)
    world.node.fault = lambda _: None
    await world.at(TTL_MS + RECONCILE_MS)
    assert turn.holds() and turn.is_protected()


# --- reaping and turns ---


@pytest.mark.parametrize("released_ms, stopped_ms", [(999, 5000), (1001, 6000)])
async def test_a_sandbox_is_stopped_at_the_first_pass_after_its_idle_timeout(
        world, fleet, released_ms, stopped_ms):
    turn = await (await fleet.pool(idle_timeout_ms=4000)).acquire(*PAIR)
    await world.at(released_ms)
    await turn.release()
    await world.at(10_000)
    assert fleet.stops == [(stopped_ms, ID)]


async def test_each_turn_restarts_the_idle_timeout(world, fleet):
    pool = await fleet.pool(idle_timeout_ms=4000)
    for ms in (0, 3999, 7998):
        await world.at(ms)
        await warm(pool)
    await world.at(20_000)
    assert fleet.stops == [(12_000, ID)]


async def test_abandoned_turns_end_first_and_then_warm_sandboxes_expire(world, fleet):
    pool = await fleet.pool(idle_timeout_ms=2000, turn_timeout_ms=4000)
    abandoned, touched = await pool.acquire(*PAIR), await pool.acquire(*BOB)
    await world.at(3999)
    touched.touch()
    assert abandoned.is_protected()
    await world.at(4000)
    assert not abandoned.is_protected() and touched.holds() and await fleet.turns() == 1
    await world.at(20_000)
    assert fleet.stops == [(6000, ID), (10_000, touched.id)]


@pytest.mark.parametrize("ms, is_stopped", [(TTL_MS, False), (TTL_MS + 1, True)])
async def test_the_turn_of_a_dead_gateway_protects_for_its_ttl(world, fleet, ms, is_stopped):
    dead, other = await fleet.pool(), await fleet.pool()
    await dead.acquire(*PAIR)
    await crash(dead)
    await warm(other)
    await world.at(ms)
    await other.shutdown(stop=True)
    assert bool(fleet.stops) == is_stopped


@pytest.mark.parametrize("die", [
    lambda backend: backend.change(health=Health.DEAD), lambda backend: backend.instances.clear(),
    lambda backend: backend.change(incarnation="another"),
], ids=["dead", "gone", "replaced"])
async def test_the_turns_on_a_dead_sandbox_end_at_the_next_pass_of_each_gateway(world, fleet, die):
    turns = [await (await fleet.pool()).acquire(*PAIR) for _ in range(2)]
    await world.at(1)
    die(fleet.backend)
    await world.at(RECONCILE_MS)
    assert not any(turn.holds() or turn.is_protected() for turn in turns)


@pytest.mark.parametrize("change, is_ended", [
    ({"health": Health.DEAD}, True), ({"url": "memory://moved"}, True), ({}, False),
], ids=["dead", "moved", "router"])
async def test_a_turn_ends_before_its_url_is_handed_out_again(world, fleet, change, is_ended):
    pool = await fleet.pool()
    alice = await pool.acquire(*PAIR)
    fleet.backend.change(**change)
    derived = tenure.derive_id(*BOB)
    await fleet.backend.plant(derived.id, derived.identity.hex())
    fleet.backend.change(derived.id, url=alice.url)
    assert (await pool.acquire(*BOB)).url == alice.url and alice.holds() != is_ended
    fleet.backend.before["find"] = fails(OSError("the engine is busy"))
    [again] = await asyncio.gather(pool.acquire(*PAIR), return_exceptions=True)
    assert isinstance(again, BackendError) == is_ended  # no reuse without a check


async def test_a_sandbox_without_a_thread_is_stopped_if_connect_fails(world, fleet):
    def connect(_):
        raise OSError("refused")
    pool = await fleet.pool(connect=connect, fleet_capacity=5)
    for pair in (("alice",), ("alice",), PAIR):
        with pytest.raises(OSError, match="refused"):
            await pool.acquire(*pair)
    assert list(fleet.backend.instances) == [ID]
    assert (await fleet.peer.describe("quota/fleet")).used == 1


# --- limits on waiting ---


async def test_a_sandbox_has_ready_timeout_ms_and_one_poll(world, fleet):
    fleet.backend.new_health = Health.STARTING
    with pytest.raises(NotReadyError):
        await (await fleet.pool(ready_timeout_ms=7000)).acquire(*PAIR)
    assert 7000 <= world.ms <= 7250 and fleet.stops == [(world.ms, ID)]


async def test_a_hung_backend_delays_a_warm_turn_by_5_s(world, fleet):
    pool = await fleet.pool()
    await warm(pool)
    fleet.backend.before["find"], fleet.backend.finds = hang, 0
    await asyncio.gather(*(warm(pool) for _ in range(5)))
    assert (world.ms, fleet.backend.finds) == (5000, 1)


async def test_a_handle_that_hangs_blocks_neither_later_acquires_nor_the_release(world, fleet):
    class Handle:
        async def __aenter__(self):
            if world.ms == 0:
                await hang()
        __aexit__ = hang
    pool = await fleet.pool(lambda _: Handle(), total_timeout_ms=2000, backend_timeout_ms=500)
    with pytest.raises(BusyError, match="connect"):
        await pool.acquire(*PAIR)
    assert world.ms == 2000
    await warm(pool)
    assert world.ms == 2500 and pool.get(ID) is None


async def test_shutdown_has_one_deadline_and_counts_what_it_left(world, fleet, caplog):
    pool = await fleet.pool()
    for number in range(12):
        await warm(pool, "alice", str(number))
    fleet.backend.before["stop"] = hang
    assert await pool.shutdown(timeout_ms=700) == 12 and world.ms == 700
    assert "leaves 12 sandboxes" in caplog.text


async def test_shutdown_logs_why_it_left_a_sandbox(world, fleet, caplog):
    pool = await fleet.pool()
    fleet.stuck.add((await warm(pool)).id)
    assert await pool.shutdown() == 1 and "resource busy" in caplog.text


# --- eviction and capacity ---


@pytest.mark.parametrize("limit, poll_ms", [*zip(LIMITS, (250, 500, 500))])
async def test_an_acquire_gets_the_room_of_a_released_sandbox_within_a_poll(
        world, fleet, limit, poll_ms):
    pool = await fleet.pool(**{limit: 1})
    first = await pool.acquire(*PAIR)
    second = asyncio.create_task(pool.acquire("alice", "thread-2"))
    await world.at(20_000)
    await first.release()
    await second
    assert fleet.stops[0][0] >= 20_000 and world.ms <= 20_000 + poll_ms


@pytest.mark.parametrize("limit, poll_ms", [*zip(LIMITS, (250, 0, 0))])
async def test_an_acquire_waits_for_room_for_acquire_timeout_ms(world, fleet, limit, poll_ms):
    pool = await fleet.pool(acquire_timeout_ms=7000, **{limit: 1})
    await pool.acquire(*PAIR)
    with pytest.raises(CapacityError) as raised:
        await pool.acquire("alice", "thread-2")
    assert 7000 <= world.ms <= 7000 + poll_ms and raised.value.detail == limit and not fleet.stops


async def fill(world, pool, count):
    """The ids of so many warm sandboxes, the oldest first."""
    ids = []
    for number in range(count):
        ids.append((await warm(pool, "alice", str(number))).id)
        await world.at(world.ms + 1)
    return ids


@pytest.mark.parametrize("limit, intervals_ms, stopped", [
    # The gateway that reconciles adopts it, and repeats its stop.
    *((limit, [RECONCILE_MS], [0, 1, 2, 0, 3]) for limit in LIMITS),
    ("fleet_capacity", [RECONCILE_MS, 60_000], [0, 1, 2, 0, 3]),
    ("fleet_capacity", [60_000, RECONCILE_MS], [0, 1, 2, 0, 3]),
])
async def test_a_sandbox_that_cannot_be_stopped_keeps_its_place_and_the_next_is_evicted(
        world, fleet, limit, intervals_ms, stopped):
    pools = [await fleet.pool(reconcile_interval_ms=ms, **{limit: 4}) for ms in intervals_ms]
    ids = await fill(world, pools[0], 4)
    fleet.stuck.add(ids[0])
    for number, ms in enumerate((100, 200, 2 * GRACE_MS)):  # it has been adopted before the last
        await world.at(ms)
        await pools[-1].acquire("alice", f"new-{number}")
        assert len(fleet.backend.instances) == 4
    assert [ids.index(key) for _, key in fleet.stops] == stopped


@pytest.mark.parametrize("limit", LIMITS)
async def test_the_error_of_a_stop_is_raised_if_nothing_else_makes_room(world, fleet, limit):
    pool = await fleet.pool(acquire_timeout_ms=2000, **{limit: 1})
    fleet.stuck.add((await warm(pool)).id)
    with pytest.raises(BackendError, match="resource busy"):
        await pool.acquire("alice", "thread-2")
    fleet.stuck.clear()
    await world.at(GRACE_MS - 1)  # the adoption would repeat the stop
    assert list(fleet.backend.instances) == [ID]
    turn = await pool.acquire("alice", "thread-2")
    assert list(fleet.backend.instances) == [turn.id]


@pytest.mark.parametrize("limit", LIMITS)
async def test_a_create_whose_outcome_is_unknown_keeps_its_place(world, fleet, limit):
    pool = await fleet.pool(backend_timeout_ms=1000, **{limit: 2})
    fleet.create_slowly(3000)
    acquires = asyncio.gather(*(pool.acquire("alice", str(n)) for n in range(6)),
                              return_exceptions=True)
    counts = set()
    for ms in range(0, 40_000, 250):
        await world.at(ms)
        counts.add(len(fleet.backend.instances))
    assert max(counts) == 2 and all(isinstance(one, BackendError) for one in await acquires)


@pytest.mark.parametrize("limit", LIMITS)
@pytest.mark.parametrize("errors, free_ms", [
    ([OSError("no such image")], 0), ([ConnectionRefusedError()], 0),
    ([ConnectionResetError()], SLOT_TTL_MS), ([TimeoutError(), OSError("in use")], SLOT_TTL_MS),
], ids=["failed", "refused", "reset", "failed-after-a-timeout"])
async def test_the_place_of_a_sandbox_that_never_appears_becomes_free(
        world, fleet, limit, errors, free_ms):
    pool = await fleet.pool(acquire_timeout_ms=0, **{limit: 1})
    for error in errors:
        fleet.backend.before["create"] = fails(error)
        with pytest.raises(BackendError):
            await pool.acquire(*PAIR)
    del fleet.backend.before["create"]
    if free_ms:
        await world.at(free_ms - 20)  # a refusal takes up to the node's next look
        with pytest.raises(CapacityError):
            await pool.acquire("alice", "thread-2")
    await world.at(free_ms)
    assert await pool.acquire("alice", "thread-2")


# --- destroying by user and thread ---


async def test_any_gateway_destroys_a_thread_and_creates_or_evicts_nothing(world, fleet):
    owner, other = await fleet.pool(fleet_capacity=2), await fleet.pool(fleet_capacity=2)
    turn, bob = await owner.acquire(*PAIR), await warm(other, *BOB)
    assert not await other.destroy("carol", "thread-1") and not fleet.stops
    assert await other.destroy(*PAIR) and not await other.destroy(*PAIR)
    assert fleet.stops == [(0, ID)] and fleet.backend.log.count("create") == 2
    await world.at(RECONCILE_MS)
    assert not turn.is_protected()
    ready = f"ready/{bob.id}/{fleet.backend.instances[bob.id].incarnation}"
    assert {lease.key async for lease in fleet.peer.leases()} == {
        bob.id, f"slot/{bob.id}", ready, f"pool/{owner.owner_id}", f"pool/{other.owner_id}"}


async def test_destroy_needs_no_grace_and_returns_only_when_the_sandbox_is_gone(world, fleet):
    await fleet.backend.plant()
    fleet.backend.before["stop"] = lambda _: asyncio.sleep(2)
    first = asyncio.create_task((await fleet.pool()).destroy(*PAIR))
    await world.at(1)
    assert not await (await fleet.pool()).destroy(*PAIR) and await first
    assert 2000 <= world.ms <= 2250 and not fleet.backend.instances


async def test_destroy_spares_another_tenant_and_refuses_bad_arguments(world, fleet):
    pool, theirs = await fleet.pool(), await fleet.backend.plant(ID, "0" * 64)
    with pytest.raises(tenure.sandbox.IdentityError):
        await pool.destroy(*PAIR)
    for arguments in (("alice",), ("alice", 7), (None, "thread-1"), (theirs, "thread-1")):
        with pytest.raises(tenure.InvalidError):
            await pool.destroy(*arguments)
    assert not fleet.stops and await fleet.owner() is None
