"""`fleet_capacity` and `user_capacity`: what counts, for how long, and what makes room."""

import asyncio
import dataclasses

import pytest

import tenure
from sandbox_bed import ID, PAIR, TTL_MS, Gate, async_face, both_faces, fails, until, warm
from tenure.sandbox import BackendError, CapacityError, Config, Health, NotReadyError

SLOT_TTL_MS = 4 * TTL_MS


def used(bed, key="fleet"):
    return bed.peer.describe(f"quota/{key}").used


def impatient(bed, **limits):
    return bed.pool(acquire_timeout_ms=0, **limits)


async def refusal(pool, *pair):
    with pytest.raises(CapacityError) as caught:
        await pool.acquire(*pair)
    return caught.value


async def crash(pool):
    """It does nothing more, and releases nothing."""
    await pool._registry.keeper.close()
    pool._registry.entries.clear()


@both_faces
async def test_limits_hold_across_gateways_and_a_refusal_names_its_limit(bed):
    one, other = (impatient(bed, user_capacity=1, fleet_capacity=2) for _ in range(2))
    await one.acquire(*PAIR)
    error = await refusal(other, "alice", "thread-2")
    assert error.detail == "user_capacity" and "'alice' has 1 sandbox," in str(error)
    await other.acquire("bob")
    error = await refusal(one, "carol", "thread-1")
    assert error.detail == "fleet_capacity" and "fleet_capacity at 2" in str(error)
    assert [(row.key, row.used, row.waiting) for row in bed.peer.queues()] == [
        ("quota/fleet", 2, 0), ("quota/user/alice", 1, 0), ("quota/user/bob", 1, 0)]
    await asyncio.gather(one.shutdown(), other.shutdown())
    assert bed.peer.queues() == [] and not bed.backend.instances


@async_face
async def test_a_takeover_is_not_counted_twice_nor_refused(bed):
    one, other = (impatient(bed, user_capacity=1, fleet_capacity=1) for _ in range(2))
    first = await one.acquire(*PAIR)
    assert (await other.acquire(*PAIR)).instance == first.instance
    assert (used(bed), used(bed, "user/alice")) == (1, 1)


@async_face
async def test_a_sandbox_counts_until_its_stop_has_ended(bed):
    one, other = impatient(bed, fleet_capacity=1), bed.pool(fleet_capacity=1)
    gate = bed.backend.before["stop"] = Gate()
    stopping = asyncio.create_task(one.destroy((await warm(one)).instance))
    await gate.reached()
    assert (await refusal(one, "bob")).detail == "fleet_capacity"
    waiting = asyncio.create_task(other.acquire("bob"))
    await until(lambda: bed.peer.describe("quota/fleet").waiting)
    gate.is_open = True
    assert await stopping and await waiting
    assert [step for step in bed.backend.log if step != "close"] == ["create", "stop", "create"]


@async_face
async def test_a_sandbox_whose_stop_failed_still_counts(bed):
    pool = impatient(bed, fleet_capacity=1)
    await warm(pool)
    bed.backend.before["stop"] = fails(OSError("engine"))
    with pytest.raises(BackendError):
        await pool.acquire("bob")
    assert (await refusal(pool, "bob")).detail == "fleet_capacity"


@async_face
async def test_a_warm_sandbox_of_the_right_user_makes_room_on_any_gateway(bed):
    one, other = (impatient(bed, user_capacity=2, fleet_capacity=4) for _ in range(2))
    bob = await warm(other, "bob", "1")
    _, newer = await warm(one, "alice", "1"), await warm(one, "alice", "2")
    third = await other.acquire("alice", "3")
    assert set(bed.backend.instances) == {bob.id, newer.id, third.id}
    carol, dave = await other.acquire("carol", "1"), await other.acquire("dave", "1")
    assert set(bed.backend.instances) == {newer.id, third.id, carol.id, dave.id}
    assert used(bed) == 4


@async_face
async def test_a_sandbox_with_a_turn_elsewhere_is_not_evicted_and_stays_counted(bed):
    one, other = bed.pool(fleet_capacity=1), impatient(bed, fleet_capacity=1, idle_timeout_ms=0)
    turn = await one.acquire(*PAIR)
    await warm(other)
    await until(lambda: bed.lease() is None)  # with no idle time, the timer reaps at once
    await refusal(other, "bob")
    assert turn.is_protected() and list(bed.backend.instances) == [ID]


@pytest.mark.slow
@async_face
async def test_waiters_are_served_in_order_and_a_user_at_her_limit_holds_up_nobody(bed):
    pools = [bed.pool(user_capacity=1, fleet_capacity=2) for _ in range(2)]
    await pools[0].acquire(*PAIR)
    blocked = asyncio.create_task(pools[1].acquire("alice", "2"))
    await until(lambda: bed.peer.describe("quota/user/alice").waiting)
    turn, tasks = await pools[1].acquire("bob", "1"), []
    for number, user in enumerate(("carol", "dave", "erin")):
        tasks.append(asyncio.create_task(pools[number % 2].acquire(user, "1")))
        await until(lambda: bed.peer.describe("quota/fleet").waiting == len(tasks))
    for task in tasks:
        assert not task.done()
        await turn.release()
        turn = await task
    blocked.cancel()
    await until(lambda: not bed.peer.describe("quota/user/alice").waiting)


@async_face
async def test_waiters_share_their_searches_for_a_warm_sandbox(bed):
    pool, searches = bed.pool(fleet_capacity=1), []
    await pool.acquire(*PAIR)
    evictor = pool._acquirer._pool.evictor
    search = evictor._search
    evictor._search = lambda key: searches.append(key) or search(key)
    assert not any(await asyncio.gather(*(evictor.evict("quota/fleet", 0) for _ in range(20))))
    assert 1 <= len(searches) < 5


@async_face
async def test_the_sandbox_of_a_crashed_gateway_counts_until_and_after_its_adoption(bed):
    crashed, heir = bed.pool(user_capacity=1), impatient(bed, user_capacity=1)
    await crashed.acquire(*PAIR)
    await crash(crashed)
    bed.pass_grace()
    assert (await refusal(heir, "alice", "2")).detail == "user_capacity"
    bed.pass_grace()
    await heir.reconcile()
    assert bed.lease() == (heir.owner_id, "own")
    assert bed.peer.owner(f"slot/{ID}").ms_left == SLOT_TTL_MS and used(bed, "user/alice") == 1
    second = await heir.acquire("alice", "2")
    assert list(bed.backend.instances) == [second.id]


@async_face
async def test_the_slot_of_a_sandbox_that_died_with_its_gateway_expires(bed):
    crashed = bed.pool(fleet_capacity=1)
    await crashed.acquire(*PAIR)
    await crash(crashed)
    bed.backend.instances.clear()
    bed.clock.advance(SLOT_TTL_MS + 1)
    assert await impatient(bed, fleet_capacity=1).acquire("bob")


@async_face
async def test_an_unknown_orphan_counts_for_the_fleet_and_from_its_next_turn_for_its_user(bed):
    pool = impatient(bed, fleet_capacity=1)
    bed.pass_grace()
    await pool.acquire("bob")
    await bed.backend.plant()
    await pool.reconcile()
    assert (used(bed), used(bed, "user/alice")) == (2, 0)
    await pool.acquire(*PAIR)
    assert (used(bed), used(bed, "user/alice")) == (2, 1)


@async_face
async def test_a_sandbox_that_was_never_made_or_has_vanished_frees_its_slot(bed):
    pool = impatient(bed, fleet_capacity=1)
    bed.backend.before["create"] = fails(OSError("engine"))
    with pytest.raises(BackendError):
        await pool.acquire(*PAIR)
    assert used(bed) == 0
    bed.backend.before.clear()
    bed.backend.new_health = Health.DEAD
    with pytest.raises(NotReadyError):
        await pool.acquire(*PAIR)
    assert used(bed) == 0
    bed.backend.new_health = Health.READY
    for other in (pool, impatient(bed, fleet_capacity=1)):
        await warm(pool)
        bed.backend.instances.clear()
        await (pool.reconcile() if other is pool else other.acquire("bob"))
        assert used(bed, "user/alice") == 0


@async_face
async def test_each_gateway_applies_its_own_limits_to_the_same_count(bed):
    low, high = impatient(bed, fleet_capacity=1), impatient(bed, user_capacity=5)
    await low.acquire(*PAIR)
    await high.acquire("bob")
    assert "the fleet has 2 sandboxes" in str(await refusal(low, "carol"))
    await bed.pool().acquire("dave")
    assert used(bed) == 2 and len(bed.backend.instances) == 3


@async_face
async def test_any_text_is_a_user_of_its_own(bed):
    pool = impatient(bed, user_capacity=1)
    users = ["", "a", "A", "a/b", "a\n", "../fleet", "ü" * 1000, "\0"]
    for user in users:
        await pool.acquire(user, "1")
        assert (await refusal(pool, user, "2")).detail == "user_capacity"
    assert used(bed) == len(bed.peer.queues(prefix="quota/user/")) == len(users)


@async_face
async def test_a_crowd_on_three_gateways_never_exceeds_a_limit(bed):
    pools, users = [bed.pool(user_capacity=2, fleet_capacity=4) for _ in range(3)], {}

    async def check(sandbox_id):
        running = [users[one] for one in bed.backend.instances]
        assert len(running) <= 4 and running.count(users[sandbox_id]) <= 2

    async def work(number):
        for step in range(4):
            pair = (f"user-{(number + step) % 3}", str(number * step % 4))
            users[tenure.derive_id(*pair).id] = pair[0]
            await warm(pools[(number + step // 2) % 3], *pair)

    bed.backend.before["created"] = check
    await asyncio.gather(*map(work, range(6)))
    assert used(bed) == len(bed.backend.instances) and "stop" in bed.backend.log


@pytest.mark.parametrize("field", ["fleet_capacity", "user_capacity"])
@pytest.mark.parametrize("value", [0, True, 1.0, "1", 2**32])
def test_a_wrong_limit_is_refused(field, value):
    with pytest.raises(tenure.InvalidError, match=field):
        dataclasses.replace(Config(), **{field: value})


@async_face
async def test_a_create_without_an_answer_keeps_no_slot_once_a_later_one_has_succeeded(bed):
    pool = impatient(bed, user_capacity=1)
    bed.backend.before["create"] = fails(ConnectionResetError())
    with pytest.raises(BackendError):
        await pool.acquire(*PAIR)
    del bed.backend.before["create"]
    await warm(pool)
    bed.backend.instances.clear()
    await pool.reconcile()
    assert used(bed) == 0
