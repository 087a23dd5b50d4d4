"""What an outage, a lapse or another gateway's stop costs a pool, in virtual time."""

import asyncio

import pytest

from fleet_bed import GRACE_MS, RECONCILE_MS, Fleet
from sandbox_bed import ID, PAIR, fails, warm
from tenure import State, aio
from tenure.sandbox import BackendError, EndReason, MemoryBackend, Spec
from tenure.sandbox.health import RECORD_OWNER


@pytest.fixture
def fleet(world):
    with Fleet(world) as made:
        yield made


async def fill(pool, count):
    return [(await warm(pool, "bob", str(thread))).instance for thread in range(count)]


def go_away_at_the_next_stop(fleet, is_carried_out=False):
    """The backend refuses connections for a second."""
    async def connect(*_):
        if back_ms and fleet.world.ms < back_ms[0]:
            raise ConnectionRefusedError

    async def stop(instance):
        await asyncio.sleep(0.01)
        if not back_ms:
            back_ms.append(fleet.world.ms + 1000)
            if is_carried_out:
                await MemoryBackend.stop(fleet.backend, instance)
        await connect()

    back_ms = []
    fleet.backend.before.update(find=connect, create=connect, listed=connect, stop=stop)


async def count_lost(fleet, instances):
    recorded = {one.key.split("/")[1] async for one in fleet.peer.leases(prefix="stopping/")}
    return sum(one.id in recorded or one.id not in fleet.backend.instances for one in instances)


async def test_a_crowd_in_an_outage_costs_one_sandbox_each(world, fleet):
    pool = await fleet.pool(capacity=20, reconcile_interval_ms=10_000)
    instances = await fill(pool, 20)
    go_away_at_the_next_stop(fleet)
    await asyncio.gather(*(pool.acquire("alice", str(thread)) for thread in range(8)))
    assert await count_lost(fleet, instances) == 8


async def test_a_stop_whose_reply_is_lost_in_an_outage_costs_one_sandbox(world, fleet):
    pool = await fleet.pool(capacity=3, reconcile_interval_ms=10_000)
    instances = await fill(pool, 3)
    go_away_at_the_next_stop(fleet, is_carried_out=True)
    await pool.acquire(*PAIR)
    assert await count_lost(fleet, instances) == 1
    await pool.reconcile()
    assert pool.end_counts[EndReason.CAPACITY] == 1


async def test_a_slow_backend_with_an_undeletable_sandbox_is_no_outage(world, fleet):
    pool = await fleet.pool(capacity=3)
    fleet.stuck.add((await fill(pool, 3))[0].id)
    fleet.backend.before["find"] = lambda _: asyncio.sleep(6)
    await pool.acquire(*PAIR)
    assert world.ms < 13_000


@pytest.mark.parametrize("is_destroyed", [True, False])
async def test_a_sandbox_that_another_gateway_destroys_has_not_vanished(world, fleet, is_destroyed):
    pool, other = await fleet.pool(), await fleet.pool()
    await pool.acquire(*PAIR)
    if is_destroyed:
        await other.destroy(*PAIR)
    else:
        del fleet.backend.instances[ID]
    await world.at(5 * RECONCILE_MS)
    assert pool.get(ID) is None
    assert pool.end_counts[EndReason.VANISHED] == (not is_destroyed)


@pytest.mark.parametrize("is_destroyed", [True, False])
async def test_a_sandbox_that_is_destroyed_during_its_check_has_not_vanished(fleet, is_destroyed):
    async def end_it(_):
        del fleet.backend.before["find"]
        if is_destroyed:
            await other.destroy(*PAIR)
        else:
            del fleet.backend.instances[ID]

    pool, other = await fleet.pool(), await fleet.pool()
    await warm(pool)
    fleet.backend.before["find"] = end_it
    await pool.acquire(*PAIR)
    assert pool.end_counts[EndReason.VANISHED] == (not is_destroyed)


@pytest.mark.parametrize("has_record", [True, False], ids=["record", "restored"])
async def test_a_late_stop_of_a_sandbox_that_was_adopted_again_is_no_vanishing(
    world, fleet, has_record
):
    pool = await fleet.pool()
    await warm(pool)
    fleet.backend.before["stop"] = fails(ConnectionResetError())
    with pytest.raises(BackendError):
        await pool.destroy(*PAIR)
    pool._reaper.reap = lambda: asyncio.sleep(0)  # the late stop comes before its repetition
    await world.at(2 * GRACE_MS)
    assert await fleet.owner()
    stopped = fleet.backend.instances.pop(ID)
    if not has_record:
        await fleet.peer.release(f"stopping/{ID}/{stopped.incarnation}", owner=RECORD_OWNER)
    await world.at(3 * GRACE_MS)
    assert pool.end_counts[EndReason.DESTROYED] == has_record
    assert not pool.end_counts[EndReason.VANISHED]


@pytest.mark.parametrize("is_overtaken", [True, False])
async def test_a_stop_that_outlasts_its_marker_is_reported_once(fleet, is_overtaken):
    async def lose_the_marker(_):
        del fleet.backend.before["stop"]
        await fleet.peer.release(ID, owner=await fleet.owner())
        await asyncio.sleep(2)
        if is_overtaken:
            await other.destroy(*PAIR)

    pool, other = await fleet.pool(), await fleet.pool()
    await warm(pool)
    fleet.backend.before["stop"] = lose_the_marker
    await pool.destroy(*PAIR)
    assert sum(one.end_counts[EndReason.DESTROYED] for one in (pool, other)) == 1


@pytest.mark.parametrize("is_overtaken", [True, False])
async def test_a_stop_after_a_break_is_reported_once_without_a_lookup(
    fleet, monkeypatch, is_overtaken
):
    """The lease has a break just before the marker, and then the backend fails a lookup."""
    async def late_promote(*arguments, **options):
        monkeypatch.undo()
        if is_overtaken:
            await other.destroy(*PAIR)
        else:
            await fleet.peer.take(ID, ttl_ms=1000)
            await fleet.peer.release(ID)
        fleet.backend.before["find"] = fails(ConnectionRefusedError())
        return await promote(*arguments, **options)

    pool, other, promote = await fleet.pool(), await fleet.pool(), aio.Reservation.promote
    await warm(pool)
    monkeypatch.setattr(aio.Reservation, "promote", late_promote)
    await pool.destroy(*PAIR)
    assert sum(one.end_counts[EndReason.DESTROYED] for one in (pool, other)) == 1


@pytest.mark.parametrize("is_stopped", [True, False])
async def test_a_turn_is_not_protected_after_a_stop_during_its_lapse(world, fleet, is_stopped):
    pool, other = await fleet.pool(), await fleet.pool(capacity=1)
    turn = await pool.acquire(*PAIR)
    await warm(other)
    async for lease in fleet.peer.leases(prefix="turn/"):
        await pool._registry.keeper.release(lease.key)
    if is_stopped:
        await warm(other, "bob", "1")
    fleet.backend.before["listed"] = lambda: asyncio.sleep(5)
    await world.at(2 * RECONCILE_MS)
    assert await fleet.turns() == 1
    assert turn.is_protected() == (ID in fleet.backend.instances) == (not is_stopped)


@pytest.mark.parametrize("take_ms", [0, 1000], ids=["under_the_marker", "after_the_stop"])
@pytest.mark.parametrize("is_known", [True, False], ids=["known", "unknown"])
async def test_a_turn_that_begins_during_a_peers_stop_gets_a_new_sandbox(
    fleet, monkeypatch, is_known, take_ms
):
    """The sandbox is healthy until its stop ends, so a check before the take would pass."""
    async def late_take(*arguments, **options):
        await asyncio.sleep(take_ms / 1000)
        return await take(*arguments, **options)

    pool, other, take = await fleet.pool(), await fleet.pool(), aio.Keeper.take
    if is_known:
        await warm(pool)
    old = (await warm(other)).instance
    fleet.backend.before["stop"] = lambda _: asyncio.sleep(0.5)
    shutdown = asyncio.create_task(other.shutdown(stop=True))
    await asyncio.sleep(0.1)
    assert (await fleet.peer.owner(ID)).state is State.DEL and fleet.backend.instances[ID] == old
    monkeypatch.setattr(aio.Keeper, "take", late_take)
    turn = await pool.acquire(*PAIR)
    await shutdown
    assert turn.is_protected() and turn.instance == fleet.backend.instances.get(ID) != old


async def test_a_peer_cannot_stop_a_sandbox_between_a_turns_health_check_and_its_take(fleet):
    """The peer takes the lease while the check's answer is on its way, so a second take follows."""
    async def find_before_a_shutdown(sandbox_id):
        del fleet.backend.find
        found = await fleet.backend.find(sandbox_id)
        await warm(other)
        await other.shutdown(stop=True)
        assert await fleet.owner() is None
        return found

    pool, other = await fleet.pool(), await fleet.pool()
    old = (await warm(pool)).instance
    fleet.backend.find = find_before_a_shutdown
    turn = await pool.acquire(*PAIR)
    assert turn.holds() and turn.instance == fleet.backend.instances.get(ID) == old


async def test_an_acquire_after_a_destroy_does_not_share_a_check_from_before_it(fleet):
    """The check's answer is late, and the second acquire queues behind the first."""
    async def find_before_a_destroy(sandbox_id):
        del fleet.backend.find
        found = await fleet.backend.find(sandbox_id)
        assert await other.destroy(*PAIR)
        later.append(asyncio.create_task(pool.acquire(*PAIR)))
        await asyncio.sleep(0.1)
        return found

    pool, other, later = await fleet.pool(), await fleet.pool(), []
    old = (await warm(pool)).instance
    fleet.backend.find = find_before_a_destroy
    await pool.acquire(*PAIR)
    assert (await later[0]).instance == fleet.backend.instances.get(ID) != old
    assert not any(pool.end_counts.values())


async def test_a_create_that_loses_to_another_specification_replaces_the_winner(fleet):
    class Contested(MemoryBackend):
        async def create(self, sandbox_id, identity, *, spec, **_):
            if rivals:
                await super().create(sandbox_id, identity, spec=rivals.pop())
            return await super().create(sandbox_id, identity, spec=spec)

    rivals, fleet.backend = [Spec(env={"LEVEL": "1"})], Contested()
    pool = await fleet.pool()
    assert (await warm(pool)).instance.spec_digest == Spec().digest
    assert pool.end_counts[EndReason.SPEC_CHANGED] == 1


@pytest.mark.parametrize("is_own", [True, False], ids=["same pool", "another pool"])
async def test_a_destroy_whose_stop_has_failed_is_finished_after_the_grace(world, fleet, is_own):
    pool = await fleet.pool()
    await warm(pool)
    fleet.stuck.add(ID)
    with pytest.raises(BackendError):
        await pool.destroy(*PAIR)
    if not is_own:
        await pool.shutdown(stop=False)
        pool = await fleet.pool()
    fleet.stuck.clear()
    await world.at(GRACE_MS + 2 * RECONCILE_MS)
    assert not fleet.backend.instances
    assert pool.end_counts[EndReason.DESTROYED if is_own else EndReason.UNFINISHED_STOP] == 1


@pytest.fixture
def remains(fleet):
    """The backend removes a vanished sandbox's remains by its stop."""
    fleet.backend.remove_remains = fleet.backend.stop


async def test_a_sandbox_that_has_only_left_the_list_gets_no_stop(world, fleet):
    """As a container that somebody has renamed to keep it."""
    await warm(await fleet.pool())
    del fleet.backend.instances[ID]
    await world.at(4 * GRACE_MS)
    assert not fleet.stops and not await fleet.owner()


@pytest.mark.usefixtures("remains")
@pytest.mark.parametrize("noticer", ["reaper", "destroy", "destroy elsewhere", "turns of two",
                                     "another pool"])
async def test_a_vanished_sandbox_is_stopped_once_under_the_marker(world, fleet, noticer):
    async def note(instance):
        stops.append((instance, (await fleet.peer.owner(ID)).state))

    pool, other, stops = await fleet.pool(), await fleet.pool(), []
    if noticer == "turns of two":
        await other.acquire(*PAIR)
    instance = (await warm(pool)).instance
    if noticer == "another pool":  # it vanishes as an orphan
        await world.at(2 * RECONCILE_MS)
        await pool.shutdown(stop=False)
    fleet.backend.before["stop"] = note
    del fleet.backend.instances[ID]
    if noticer.startswith("destroy"):
        assert not await (pool if noticer == "destroy" else other).destroy(*PAIR)
    await world.at(4 * GRACE_MS)
    assert stops == [(instance, State.DEL)] and not await fleet.owner()


@pytest.mark.usefixtures("remains")
async def test_the_stop_of_a_vanished_sandbox_is_repeated_until_it_succeeds(world, fleet):
    await warm(await fleet.pool())
    fleet.stuck.add(ID)
    del fleet.backend.instances[ID]
    await world.at(GRACE_MS)
    failed_count = len(fleet.stops)
    fleet.stuck.clear()
    await world.at(3 * GRACE_MS)
    assert len(fleet.stops) - 1 == failed_count > 0


@pytest.mark.usefixtures("remains")
@pytest.mark.parametrize("rival", ["turn", "sandbox"])
async def test_a_vanished_sandbox_gets_no_stop_that_could_hit_its_successor(world, fleet, rival):
    """The rival comes just after the reaper has seen that there is no sandbox."""
    async def find(sandbox_id):
        found = fleet.backend.instances.get(sandbox_id)
        if not looks:
            if rival == "turn":
                await fleet.peer.claim(f"turn/{ID}/rival", ttl_ms=2 * GRACE_MS)
            else:
                await fleet.backend.plant()
        looks.append(found)
        return found

    pool, looks = await fleet.pool(reconcile_interval_ms=60_000), []
    await warm(pool)
    del fleet.backend.instances[ID]
    await pool.reconcile()
    fleet.backend.find = find
    await pool.reap()
    assert looks and not fleet.stops
