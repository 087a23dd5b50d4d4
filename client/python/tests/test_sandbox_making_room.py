"""An acquire that makes room or waits for it while the backend fails, in virtual time."""

import asyncio

import pytest

import tenure.aio
from fleet_bed import Fleet
from sandbox_bed import ID, PAIR, HookedBackend, fails, warm
from tenure.sandbox import BackendError, Capabilities, CapacityError, Health
from tenure.sandbox.backend import NO_INCARNATION

LIMITS = ["capacity", "fleet_capacity", "user_capacity"]
SLOW = dict.fromkeys(("ttl_ms", "grace_ms", "reconcile_interval_ms"), 60_000)  # no pass interferes
METHODS = ("find", "create", "listed", "stop")


@pytest.fixture
def fleet(world):
    with Fleet(world) as made:
        yield made


class Unlabelled(HookedBackend):
    """Like DeerFlow's provisioner, it cannot tell a sandbox from its successor."""

    async def negotiate(self):
        return Capabilities(has_labels=False)

    async def create(self, sandbox_id, identity):
        await super().create(sandbox_id, identity)
        return self.change(sandbox_id, incarnation=NO_INCARNATION)


def fail_between(fleet, *spans, methods=METHODS):
    """Each span has its first and last millisecond, and the error of all calls in it."""
    async def hook(*_):
        for first_ms, last_ms, error in spans:
            if first_ms <= fleet.world.ms <= last_ms:
                raise error

    fleet.backend.before.update(dict.fromkeys(methods, hook))


@pytest.mark.parametrize("kind", [HookedBackend, Unlabelled])
@pytest.mark.parametrize("is_in_use", [True, False])
async def test_a_repeated_stop_spares_the_successor(world, fleet, kind, is_in_use):
    """Only the first pool loses the backend. The third leaves the successor without an owner."""
    own = fleet.backend = kind()
    pool = await fleet.pool(capacity=1, **SLOW)
    shared = fleet.backend = kind()
    shared.instances = own.instances
    second, third = await fleet.pool(**SLOW), await fleet.pool(**SLOW)
    key = (await warm(pool)).id
    shared.change(key, health=Health.DEAD)
    await pool.reconcile()

    async def go_away(_):
        own.before.update(dict.fromkeys(METHODS, fails(ConnectionRefusedError())))
        raise ConnectionRefusedError

    own.before["stop"] = go_away
    acquire = asyncio.create_task(pool.acquire("bob", "1"))
    await asyncio.sleep(1)
    turn = await second.acquire(*PAIR)
    if not is_in_use:
        await turn.release()
    await warm(third)
    await third.shutdown(stop=False)
    own.before.clear()
    await acquire
    assert shared.instances.get(key) == turn.instance and turn.is_protected() == is_in_use


@pytest.mark.parametrize("limit", LIMITS)
@pytest.mark.parametrize("timeout_ms", [0, 700, 2000])
async def test_stops_that_fail_do_not_outlast_the_acquire_timeout(world, fleet, limit, timeout_ms):
    pool = await fleet.pool(**{limit: 40}, acquire_timeout_ms=timeout_ms, **SLOW)
    fleet.stuck.update([(await warm(pool, "alice", str(thread))).id for thread in range(40)])
    began_ms = world.ms
    with pytest.raises(BackendError, match="resource busy"):
        await pool.acquire(*PAIR)
    assert timeout_ms - 1 <= world.ms - began_ms <= timeout_ms + 50


@pytest.mark.parametrize("limit", LIMITS)
@pytest.mark.parametrize("stuck, timeout_ms", [(1, 0), (2, 100), (5, 2000)])
async def test_a_few_undeletable_sandboxes_fail_no_acquire(fleet, limit, stuck, timeout_ms):
    pool = await fleet.pool(**{limit: 8}, acquire_timeout_ms=timeout_ms, **SLOW)
    fleet.stuck.update([(await warm(pool, "alice", str(n))).id for n in range(8)][:stuck])
    assert (await pool.acquire(*PAIR)).holds()


async def wait_for_room(fleet, limit):
    pool = await fleet.pool(**{limit: 1}, **SLOW)
    return pool, (await pool.acquire("alice", "other")).release


async def wait_for_a_teardown(fleet, _):
    await fleet.peer.claim(ID, ttl_ms=60_000, destroy=True)
    return await fleet.pool(**SLOW), lambda: fleet.peer.release(ID)


@pytest.mark.parametrize("wait, limit", [
    *((wait_for_room, limit) for limit in LIMITS), (wait_for_a_teardown, None)])
@pytest.mark.parametrize("error, wait_ms, failure_ms", [
    (OSError("500"), 6000, 900), (OSError("500"), 6000, 4500),
    (ConnectionRefusedError(), 50_000, 115_000)], ids=["brief", "errors", "away"])
async def test_an_earlier_wait_does_not_count_against_the_backend(
    world, fleet, wait, limit, error, wait_ms, failure_ms
):
    pool, end_wait = await wait(fleet, limit)
    fail_between(fleet, (wait_ms, wait_ms + failure_ms, error))
    acquire = asyncio.create_task(pool.acquire(*PAIR))
    await world.at(wait_ms)
    await end_wait()
    assert (await acquire).holds() and world.ms > wait_ms + failure_ms


async def test_a_backend_that_comes_back_with_errors_gets_its_five_seconds(world, fleet):
    pool = await fleet.pool(**SLOW)
    fail_between(fleet, (0, 10_000, ConnectionRefusedError()), (0, 14_000, OSError("starting")))
    assert (await pool.acquire(*PAIR)).holds()


@pytest.mark.parametrize("error, limit_ms", [(OSError("500"), 5000),
                                             (ConnectionRefusedError(), 120_000)])
async def test_queued_acquires_give_a_failing_backend_its_time_together(
    world, fleet, error, limit_ms
):
    pool, end_wait = await wait_for_a_teardown(fleet, None)
    fail_between(fleet, (6000, 10**6, error))
    acquires = asyncio.gather(*(pool.acquire(*PAIR) for _ in range(4)), return_exceptions=True)
    await world.at(6000)
    await end_wait()
    assert {type(one) for one in await acquires} == {BackendError}
    assert limit_ms <= world.ms - 6000 <= limit_ms + 500


@pytest.mark.parametrize("is_own", [True, False], ids=["same_gateway", "other_gateway"])
async def test_an_eviction_keeps_the_slot_of_a_create_without_an_answer(world, fleet, is_own):
    """A destroy that finds nothing has the lease for a moment, which draws the eviction."""
    settings = {"fleet_capacity": 1, "acquire_timeout_ms": 2000, **SLOW}
    pool, other, third = [await fleet.pool(**settings) for _ in range(3)]
    fleet.backend.before["create"] = fails(ConnectionResetError())
    with pytest.raises(BackendError):
        await pool.acquire(*PAIR)
    fleet.backend.before = {"find": lambda _: asyncio.sleep(0.3)}
    acquire = asyncio.create_task((pool if is_own else other).acquire("bob", "1"))
    await asyncio.sleep(0.2)
    assert not await third.destroy(*PAIR)
    with pytest.raises(CapacityError):
        await acquire
    assert await fleet.peer.owner(f"slot/{ID}")


@pytest.mark.parametrize("is_recorded", [True, pytest.param(False, marks=pytest.mark.xfail(
    reason="only a record keeps the slot of an unanswered create, and that can fail",
    raises=AssertionError, strict=True))])
async def test_a_failed_acquire_keeps_the_slot_of_a_create_without_an_answer(
    fleet, monkeypatch, is_recorded
):
    """The other gateway's request for the slot fails, so it cannot tell whose slot that is."""
    pool, other = [await fleet.pool(fleet_capacity=1, **SLOW) for _ in range(2)]

    def refuse(method, prefix):
        original = getattr(tenure.aio.Client, method)

        async def call(client, key, **options):
            if key.startswith(prefix):
                raise tenure.UnavailableError("no leader")
            return await original(client, key, **options)

        monkeypatch.setattr(tenure.aio.Client, method, call)

    if not is_recorded:
        refuse("claim", "ready/")
    fleet.backend.before["create"] = fails(ConnectionResetError())
    with pytest.raises(BackendError):
        await pool.acquire(*PAIR)
    refuse("acquire", "slot/")
    with pytest.raises(tenure.TenureError):
        await other.acquire(*PAIR)
    assert await fleet.peer.owner(f"slot/{ID}")


async def test_an_eviction_frees_the_slot_of_a_sandbox_that_has_vanished(fleet):
    pool, other = [await fleet.pool(fleet_capacity=1, acquire_timeout_ms=0, **SLOW) for _ in "ab"]
    await warm(pool)
    del fleet.backend.instances[ID]
    assert (await other.acquire("bob", "1")).holds()


async def test_a_create_asks_again_for_a_slot_that_was_freed_while_it_waited(fleet):
    """Meanwhile another gateway creates the same sandbox on that slot, and destroys it."""
    pool = await fleet.pool(capacity=1, fleet_capacity=2, **SLOW)
    other = await fleet.pool(fleet_capacity=2, **SLOW)
    blocker = await pool.acquire("bob", "1")
    acquire = asyncio.create_task(pool.acquire(*PAIR))
    await asyncio.sleep(1)
    await warm(other)
    await other.destroy(*PAIR)
    await blocker.release()
    await acquire
    assert await fleet.peer.owner(f"slot/{ID}")
