"""The life of a sandbox in the pool, on its async and its blocking face."""

import asyncio
import dataclasses
import json

import pytest
from sandbox_bed import ID, IDENTITY, PAIR, TTL_MS, Gate, async_face, both_faces, fails, until, warm

import tenure
from tenure.sandbox import (
    BackendError, BusyError, CapacityError, ClosedError, Health, IdentityError, Instance,
    NotReadyError, Presence,
)

# --- acquiring ---


@both_faces
async def test_the_lease_is_taken_before_the_sandbox_is_created(bed):
    pool, seen = bed.pool(), []

    async def look(_):
        seen.append(bed.lease())
    bed.backend.before["create"] = look
    sandbox = await pool.acquire(*PAIR)
    assert seen == [(pool.owner_id, "own")]
    assert sandbox.holds() and sandbox.id == ID and sandbox.token == bed.peer.owner(ID).token


@pytest.mark.slow
@both_faces
async def test_nothing_is_created_or_reused_without_a_node(bed):
    pool = bed.pool(deadline_ms=300)
    await warm(pool)
    bed.node.stop()
    for pair in (PAIR, ("bob", "thread-1")):
        with pytest.raises((tenure.UnavailableError, tenure.UnknownError)):
            await pool.acquire(*pair)
    assert bed.backend.log == ["create", "close"] and pool.get(ID) is None


@both_faces
async def test_concurrent_turns_share_one_sandbox(bed):
    pool = bed.pool(idle_timeout_ms=0)
    first, *others = await asyncio.gather(*(pool.acquire(*PAIR) for _ in range(4)))
    for sandbox in others:
        await sandbox.release()
        await sandbox.release()
    await pool.reap()
    assert bed.backend.log == ["create", "close", "close", "close"] and first.holds()


@both_faces
async def test_the_next_turn_takes_the_sandbox_to_another_gateway(bed):
    first, second = bed.pool(), bed.pool()
    before = await first.acquire(*PAIR)
    after = await second.acquire(*PAIR)
    assert after.instance == before.instance and after.token > before.token
    await until(lambda: not before.holds())
    assert not before.handle.is_closed and not await first.destroy(before.instance)
    await first.shutdown()
    assert after.holds() and ID in bed.backend.instances


@both_faces
async def test_an_acquire_waits_for_a_teardown_but_not_for_ever(bed):
    bed.peer.claim(ID, ttl_ms=TTL_MS, destroy=True)
    with pytest.raises(BusyError, match="being stopped"):
        await bed.pool(acquire_timeout_ms=30).acquire(*PAIR)
    waiting = asyncio.create_task(bed.pool().acquire(*PAIR))
    await asyncio.sleep(0.03)
    assert bed.backend.log == []
    bed.peer.release(ID)
    assert (await waiting).holds()


@both_faces
async def test_a_lease_lost_during_start_up_is_taken_again_before_the_turn(bed):
    pool, gate = bed.pool(), Gate()
    bed.backend.before["created"] = gate
    acquire = asyncio.create_task(pool.acquire(*PAIR))
    await gate.reached()
    taken = bed.peer.take(ID, ttl_ms=TTL_MS)
    await asyncio.sleep(0.3)  # the keeper's watch tells it
    gate.is_open = True
    assert (await acquire).token > taken.token and bed.backend.log == ["create"]


# --- readiness and rollback ---


@both_faces
async def test_a_sandbox_that_never_gets_ready_is_stopped_under_our_marker(bed):
    pool, seen = bed.pool(ready_timeout_ms=30), []

    async def look(_):
        seen.append(bed.lease())
    bed.backend.new_health, bed.backend.before["stop"] = Health.STARTING, look
    with pytest.raises(NotReadyError, match="within 30 ms"):
        await pool.acquire(*PAIR)
    assert seen == [(pool.owner_id, "del")]
    assert not bed.backend.instances and bed.count() == 0


@both_faces
async def test_an_unready_sandbox_that_a_peer_has_taken_is_left_alone(bed):
    async def take(_):
        bed.peer.take(ID, ttl_ms=TTL_MS)
    bed.backend.new_health, bed.backend.before["created"] = Health.STARTING, take
    with pytest.raises(NotReadyError):
        await bed.pool(ready_timeout_ms=10).acquire(*PAIR)
    assert bed.backend.log == ["create"] and bed.lease() == ("peer", "own")


@both_faces
async def test_a_sandbox_that_exits_at_once_is_not_created_again_and_again(bed):
    bed.backend.new_health = Health.DEAD
    with pytest.raises(NotReadyError, match="exited"):
        await bed.pool().acquire(*PAIR)
    assert bed.backend.log == ["create", "stop"] and bed.lease() is None


@both_faces
async def test_a_failed_create_leaves_neither_sandbox_nor_lease(bed):
    pool = bed.pool()
    for step in ("create", "created"):
        bed.backend.before = {step: fails(OSError("disk full"))}
        with pytest.raises(BackendError, match="cannot create .* disk full"):
            await pool.acquire(*PAIR)
        assert not bed.backend.instances and bed.lease() is None


@both_faces
async def test_a_failed_acquire_leaves_what_it_found(bed):
    await bed.backend.plant()
    bed.backend.before["find"] = Gate()
    with pytest.raises(BackendError, match="no answer within 20 ms"):
        await bed.pool(backend_timeout_ms=20).acquire(*PAIR)
    assert ID in bed.backend.instances and bed.lease() is None


# --- health ---


@both_faces
async def test_a_dead_active_sandbox_is_closed_stopped_and_replaced(bed):
    pool = bed.pool()
    old = await pool.acquire(*PAIR)
    bed.backend.change(health=Health.DEAD)
    new = await pool.acquire(*PAIR)
    assert bed.backend.log == ["create", "close", "stop", "create"]
    assert new.instance.incarnation != old.instance.incarnation and not old.holds()


@both_faces
async def test_a_dead_warm_sandbox_is_stopped_and_replaced(bed):
    pool = bed.pool()
    old = await warm(pool)
    bed.backend.change(health=Health.DEAD)
    assert (await pool.acquire(*PAIR)).instance.incarnation != old.instance.incarnation
    assert bed.backend.log == ["create", "close", "stop", "create"]


@both_faces
async def test_a_failing_health_check_is_not_a_death(bed):
    pool = bed.pool()
    old = await warm(pool)
    bed.backend.before["find"] = fails(OSError("the engine is busy"))
    assert (await pool.acquire(*PAIR)).instance == old.instance


@pytest.mark.slow
@both_faces
async def test_a_sandbox_that_was_elsewhere_meanwhile_needs_its_health_check(bed):
    pool = bed.pool()
    await warm(pool)
    await warm(bed.pool())
    bed.backend.before["find"] = fails(OSError("the engine is busy"))
    with pytest.raises(BackendError):
        await pool.acquire(*PAIR)


@both_faces
async def test_a_stale_health_verdict_spares_a_newer_sandbox(bed):
    pool, gate = bed.pool(), Gate()
    old = await warm(pool)
    bed.backend.change(health=Health.DEAD)
    bed.backend.before["listed"] = gate
    reconcile = asyncio.create_task(pool.reconcile())
    await gate.reached()
    new = await warm(pool)
    gate.is_open = True
    await reconcile
    await pool.reap()
    assert not await pool.destroy(old.instance)
    assert bed.backend.instances[ID] == new.instance


@both_faces
async def test_a_dead_warm_sandbox_is_reaped_without_an_idle_timeout(bed):
    pool = bed.pool(idle_timeout_ms=None)
    await warm(pool)
    bed.backend.change(health=Health.DEAD)
    await pool.reconcile()
    await pool.reap()
    assert not bed.backend.instances and bed.lease() is None


@both_faces
async def test_a_sandbox_that_has_moved_gets_a_new_handle(bed):
    pool = bed.pool()
    old = await pool.acquire(*PAIR)
    bed.backend.change(url="memory://moved")
    new = await pool.acquire(*PAIR)
    assert new.handle is not old.handle and new.url == new.handle.url == "memory://moved"


# --- adoption ---


@both_faces
async def test_an_orphan_is_adopted_after_the_grace_even_if_unready(bed):
    pool = bed.pool(idle_timeout_ms=None)
    await bed.backend.plant()
    bed.backend.change(health=Health.STARTING)
    bed.clock.advance(TTL_MS - 1)
    await pool.reconcile()
    assert bed.lease() is None
    bed.clock.advance(1)
    await pool.reconcile()
    assert bed.lease() == (pool.owner_id, "own")
    assert bed.peer.owner(ID).identity.hex() == IDENTITY


@both_faces
async def test_a_sandbox_of_a_live_peer_is_not_adopted(bed):
    await bed.backend.plant()
    bed.pass_grace()
    bed.peer.take(ID, ttl_ms=TTL_MS)
    pool = bed.pool(idle_timeout_ms=0)
    await pool.reconcile()
    await pool.reap()
    assert bed.lease() == ("peer", "own") and bed.backend.log == []


@both_faces
async def test_a_sandbox_without_identity_is_reaped_and_never_reused(bed):
    await bed.backend.plant("old-style", None)
    legacy = await bed.backend.plant(ID, None)
    pool = bed.pool()
    bed.pass_grace()
    sandbox = await pool.acquire(*PAIR)
    assert sandbox.instance.incarnation != legacy.incarnation
    await pool.reconcile()
    await pool.reap()
    await until(lambda: list(bed.backend.instances) == [ID])


@both_faces
async def test_a_running_turn_gets_its_lapsed_lease_back(bed):
    pool = bed.pool()
    sandbox = await pool.acquire(*PAIR)
    bed.peer.take(ID, ttl_ms=TTL_MS)
    await until(lambda: not sandbox.holds())
    await pool.reconcile()
    assert bed.lease() == ("peer", "own") and not sandbox.holds()
    bed.peer.release(ID)
    await pool.reconcile()
    await until(sandbox.holds)


# --- reaping and capacity ---


@both_faces
async def test_at_capacity_the_oldest_warm_sandbox_goes_before_a_create(bed):
    pool = bed.pool(capacity=2)
    kept = await warm(pool, "alice", "1")
    await warm(pool, "alice", "2")
    await warm(pool, "alice", "1")
    new = await pool.acquire("alice", "3")
    assert bed.backend.log[-2:] == ["stop", "create"]
    assert set(bed.backend.instances) == {kept.id, new.id}


@both_faces
async def test_concurrent_acquires_keep_the_capacity_and_evict_no_turn(bed):
    pool = bed.pool(capacity=2, acquire_timeout_ms=50)
    bed.backend.before["create"] = lambda _: asyncio.sleep(0.02)
    results = await asyncio.gather(*(pool.acquire("alice", str(n)) for n in range(4)),
                                   return_exceptions=True)
    assert sum(isinstance(result, CapacityError) for result in results) == 2
    assert bed.backend.log == ["create", "create"]
    await until(lambda: bed.count() == 6)  # two sandboxes, turns and ready records


@async_face
async def test_an_acquire_keeps_its_place_while_it_takes_its_lease_back(bed):
    pool, taking = bed.pool(capacity=1, acquire_timeout_ms=50), Gate()
    await warm(pool, "bob", "1")
    keeper = pool._registry.keeper
    take = keeper.take

    async def slow_take(key, **options):
        if key == ID:
            await taking()
        return await take(key, **options)

    async def lose_lease(_):
        bed.peer.take(ID, ttl_ms=TTL_MS)
        await until(lambda: not keeper.holds(ID))
        keeper.take = slow_take
    bed.backend.before["stop"] = lose_lease
    first = asyncio.create_task(pool.acquire(*PAIR))
    await taking.reached()
    [second] = await asyncio.gather(pool.acquire("bob", "2"), return_exceptions=True)
    taking.is_open = True
    assert (await first).holds() and list(bed.backend.instances) == [ID]
    assert isinstance(second, CapacityError)
    bed.backend.before.clear()
    await first.result().release()
    assert (await pool.acquire("bob", "2")).holds()


@both_faces
async def test_an_acquire_waits_for_capacity(bed):
    pool = bed.pool(capacity=1)
    first = await pool.acquire(*PAIR)
    second = asyncio.create_task(pool.acquire("bob", "thread-1"))
    await until(lambda: bed.backend.finds == 2)
    await first.release()
    assert (await second).holds()
    assert bed.backend.log == ["create", "close", "stop", "create"]


@both_faces
async def test_sandboxes_taken_over_beyond_the_capacity_are_reaped(bed):
    pool = bed.pool(capacity=1)
    await warm(pool, "bob", "thread-1")
    await bed.backend.plant()
    await warm(pool)
    await pool.reap()
    assert list(bed.backend.instances) == [ID]


@both_faces
async def test_a_sandbox_whose_stop_failed_is_never_reused(bed):
    pool = bed.pool()
    old = await warm(pool)
    bed.backend.before["stop"] = fails(OSError("timed out"))
    with pytest.raises(BackendError):
        await pool.destroy(old.instance)
    bed.backend.before.clear()
    new = await bed.pool().acquire(*PAIR)
    assert new.instance.incarnation != old.instance.incarnation
    assert bed.peer.count(prefix="stopping/").count == 0


@both_faces
async def test_a_stop_that_outlives_its_marker_hits_no_later_turn(bed):
    pool, gate = bed.pool(), Gate()
    old = await warm(pool)
    bed.backend.before["stop"] = gate
    destroy = asyncio.create_task(pool.destroy(old.instance))
    await gate.reached()
    bed.backend.before.clear()
    bed.pass_grace()
    new = await bed.pool().acquire(*PAIR)
    gate.is_open = True
    await destroy
    assert bed.backend.instances[ID] == new.instance and new.holds()


# --- handles and shutdown ---


@both_faces
async def test_release_closes_the_handle_and_parks_the_sandbox_even_if_closing_fails(bed):
    pool = bed.pool()
    for bed.close_fails in (False, True, False):
        sandbox = await warm(pool)
        assert sandbox.handle.is_closed and not sandbox.holds() and pool.get(ID) is None
    assert bed.backend.log == ["create", "close", "close", "close"]
    assert bed.lease() == (pool.owner_id, "own")


@both_faces
async def test_destroy_closes_the_handle_and_then_stops_even_if_closing_fails(bed):
    pool = bed.pool()
    for bed.close_fails in (False, True):
        assert await pool.destroy((await pool.acquire(*PAIR)).instance)
    assert bed.backend.log == ["create", "close", "stop"] * 2 and bed.lease() is None


@both_faces
async def test_get_does_no_io(bed):
    pool = bed.pool()
    assert pool.get(ID) is None
    sandbox = await pool.acquire(*PAIR)
    finds = bed.backend.finds
    bed.node.stop()
    assert pool.get(ID).handle is sandbox.handle and pool.get("other") is None
    assert bed.backend.finds == finds
    bed.node.start()


@both_faces
async def test_shutdown_closes_and_stops_all_that_is_ours(bed):
    pool = bed.pool()
    turns = [await pool.acquire("alice", str(n)) for n in range(3)]
    await warm(pool)
    assert await pool.shutdown() == 0
    assert all(turn.handle.is_closed and not turn.holds() for turn in turns)
    assert not bed.backend.instances and bed.peer.count().count == 0
    await turns[0].release()
    with pytest.raises(ClosedError):
        await pool.acquire(*PAIR)


@both_faces
async def test_shutdown_can_leave_the_sandboxes_to_other_gateways(bed):
    pool = bed.pool()
    sandbox = await pool.acquire(*PAIR)
    assert await pool.shutdown(stop=False) == 0 and bed.lease() is None
    assert (await bed.pool().acquire(*PAIR)).instance == sandbox.instance


@both_faces
async def test_shutdown_without_a_node_stops_nothing(bed):
    pool = bed.pool(deadline_ms=300)
    await warm(pool)
    bed.node.stop()
    assert await pool.shutdown() == 1 and ID in bed.backend.instances


@both_faces
async def test_shutdown_rolls_back_an_acquire_that_is_creating(bed):
    pool, gate = bed.pool(), Gate()
    bed.backend.before["create"] = gate
    acquire = asyncio.create_task(pool.acquire(*PAIR))
    await gate.reached()
    shutdown = asyncio.create_task(pool.shutdown())
    await asyncio.sleep(0.2)
    gate.is_open = True
    with pytest.raises(ClosedError):
        await acquire
    assert await shutdown == 0 and not bed.backend.instances and bed.lease() is None


# --- identity ---


@both_faces
async def test_pairs_that_collide_at_32_bits_or_when_joined_get_their_own_sandboxes(bed):
    pool = bed.pool()
    pairs = [("alice", "71856"), ("alice", "95049"), ("a:b", "c"), ("a", "b:c")]
    ids = [(await pool.acquire(*pair)).id for pair in pairs]
    assert ids[0][:8] == ids[1][:8] and len(set(ids)) == 4


@both_faces
async def test_a_collision_is_refused_and_the_first_tenant_keeps_its_sandbox(bed):
    pool, other = bed.pool(), bytes(32)
    theirs = await bed.backend.plant(ID, other.hex())
    with pytest.raises(IdentityError):  # the backend knows
        await pool.acquire(*PAIR)
    assert bed.peer.claim(ID, ttl_ms=TTL_MS, identity=other)
    with pytest.raises(IdentityError):  # the lease knows
        await pool.acquire(*PAIR)
    assert bed.backend.instances[ID] == theirs and bed.lease() == ("peer", "own")


# --- locating an exact incarnation ---


@both_faces
async def test_locate_finds_a_stored_instance_without_acquiring_it(bed):
    stored = json.dumps(dataclasses.asdict(await bed.backend.plant()))
    moved, pool = bed.backend.change(url="memory://moved"), bed.pool()
    location = await pool.locate(Instance(**json.loads(stored)))
    assert (location.presence, location.instance) == (Presence.PRESENT, moved)
    assert bed.lease() is None and pool.get(ID) is None


@both_faces
async def test_locate_never_takes_a_replacement_for_the_old_incarnation(bed):
    pool = bed.pool()
    old = await warm(pool)
    await pool.destroy(old.instance)
    assert (await pool.locate(old.instance)).presence is Presence.ABSENT
    await pool.acquire(*PAIR)
    assert (await pool.locate(old.instance)).presence is Presence.ABSENT


@both_faces
async def test_locate_does_not_know_of_another_identity(bed):
    instance = await bed.backend.plant()
    bed.backend.change(identity="0" * 64)
    assert (await bed.pool().locate(instance)).presence is Presence.UNKNOWN


@both_faces
async def test_locate_does_not_know_of_another_scope_whether_the_id_exists_or_not(bed):
    here = await bed.backend.plant()
    for scope in ("memory:other", "docker:default"):
        for sandbox_id in (ID, "absent-here"):
            there = dataclasses.replace(here, scope=scope, id=sandbox_id)
            assert there != here
            assert (await bed.pool().locate(there)).presence is Presence.UNKNOWN


@both_faces
async def test_locate_does_not_know_without_an_address_or_an_answer(bed):
    instance, pool = await bed.backend.plant(), bed.pool()
    bed.backend.change(url=None)
    assert (await pool.locate(instance)).presence is Presence.UNKNOWN
    bed.backend.instances.clear()
    bed.backend.before["find"] = fails(OSError("down"))
    assert (await pool.locate(instance)).presence is Presence.UNKNOWN


@pytest.mark.parametrize("incarnation", ["", None, "a/b"])
def test_there_is_no_instance_without_an_exact_incarnation(incarnation):
    with pytest.raises(tenure.InvalidError, match="incarnation"):
        Instance("memory:default", ID, incarnation, IDENTITY)
