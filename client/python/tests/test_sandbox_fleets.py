"""Two fleets on one backend, and a fleet whose cluster is restored or recovered."""

import asyncio
import re

import pytest
from fleet_bed import GRACE_MS, RECONCILE_MS, TTL_MS, Fleet, crash
from sandbox_bed import ID, IDENTITY, PAIR, warm

from tenure import InvalidError
from tenure.sandbox import Config, Health, IdentityError, Instance, MemoryBackend, fleet_mark
from tenure.sandbox.backend import NO_INCARNATION
from tenure.sandbox.config import DAY_MS
from tenure.testing import Limits

pytestmark = pytest.mark.pure

ADOPTION_MS = TTL_MS + GRACE_MS + RECONCILE_MS
BOB = ("bob", "thread-1")


@pytest.fixture
def fleet(world):
    with Fleet(world) as made:
        yield made


@pytest.fixture(params=["cluster", "namespace", "named"])
def elsewhere(request, world):
    """What puts a pool into another fleet."""
    if request.param == "namespace":
        return {"namespace": "staging"}
    return {"node": world.add_node(), **({"fleet": "staging"} if request.param == "named" else {})}


def warnings(caplog):
    return [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]


@pytest.mark.parametrize("stop", [True, "last"])
async def test_a_pool_stops_no_sandbox_of_another_fleet(world, fleet, elsewhere, stop, caplog):
    ours = await fleet.pool()
    turn, _ = await ours.acquire(*PAIR), await warm(ours, *BOB)
    theirs = await fleet.pool(idle_timeout_ms=1000, capacity=1, **elsewhere)
    await world.at(5 * ADOPTION_MS)
    own = await warm(theirs, "carol", "thread-1")
    assert not await theirs.destroy(*PAIR) and not await theirs.destroy(turn.instance)
    assert await theirs.shutdown(stop=stop) == 0
    assert [key for _, key in fleet.stops] == [own.id] and turn.holds()
    [warning] = [text for text in warnings(caplog) if own.id not in text]
    assert "another fleet" in warning and "different names" in warning


async def test_a_pool_hands_out_no_sandbox_of_another_fleet(world, fleet, elsewhere):
    turn = await (await fleet.pool()).acquire(*PAIR)
    theirs = await fleet.pool(fleet_capacity=1, **elsewhere)
    await warm(theirs, *BOB)
    with pytest.raises(IdentityError, match="another fleet"):
        await theirs.acquire(*PAIR)
    assert not fleet.stops and turn.holds() and fleet.backend.log == ["create"] * 2


async def test_of_two_fleets_that_create_one_id_together_one_gets_it(world, fleet, elsewhere):
    pools = [await fleet.pool(fleet_capacity=1), await fleet.pool(fleet_capacity=1, **elsewhere)]
    fleet.create_slowly(100)
    results = await asyncio.gather(*(one.acquire(*PAIR) for one in pools), return_exceptions=True)
    [loser] = [one for one, result in zip(pools, results) if isinstance(result, IdentityError)]
    assert not fleet.stops and await loser.acquire(*BOB) and world.ms == 200


async def leftover(fleet, **fields):
    """The sandbox of a fleet that no longer runs."""
    await fleet.backend.plant()
    return fleet.backend.change(fleet="another", **fields)


@pytest.mark.parametrize("limit", [None, 1])
async def test_a_dead_sandbox_of_another_fleet_is_replaced(world, fleet, limit):
    dead = await leftover(fleet, health=Health.DEAD)
    pools = [await fleet.pool(capacity=limit, fleet_capacity=limit) for _ in range(2)]
    await world.at(ADOPTION_MS)
    assert not fleet.stops
    first, second = await asyncio.gather(*(pool.acquire(*PAIR) for pool in pools))
    assert first.instance == second.instance == fleet.backend.instances[ID]
    assert first.instance.incarnation != dead.incarnation


@pytest.mark.parametrize("fields", [
    {"health": Health.STARTING}, {"health": Health.DEAD, "incarnation": NO_INCARNATION}])
async def test_another_fleets_sandbox_stays_if_a_stop_could_hit_a_live_one(world, fleet, fields):
    await leftover(fleet, **fields)
    with pytest.raises(IdentityError, match="another fleet"):
        await (await fleet.pool()).acquire(*PAIR)
    assert not fleet.stops and not await fleet.owner()


async def test_another_fleets_sandbox_that_seemed_dead_once_stays(world, fleet):
    answers = iter([Health.DEAD])

    async def answer(_):
        fleet.backend.change(health=next(answers, Health.STARTING))
    await leftover(fleet)
    fleet.backend.before["find"] = answer
    pool = await fleet.pool(fleet_capacity=1)
    with pytest.raises(IdentityError, match="another fleet"):
        await pool.acquire(*PAIR)
    assert not fleet.stops and await pool.acquire(*BOB)


async def test_a_fleet_that_replaces_its_dead_sandbox_first_keeps_the_new_one(world, fleet):
    async def replace(_):
        fleet.backend.change(incarnation="new", health=Health.READY)
    await leftover(fleet, health=Health.DEAD)
    fleet.backend.before["stop"] = replace
    with pytest.raises(IdentityError, match="another fleet"):
        await (await fleet.pool()).acquire(*PAIR)
    assert fleet.backend.instances[ID].incarnation == "new"


async def test_the_advised_record_takes_the_sandboxes_over(world, fleet, caplog):
    gone = await fleet.pool(node=world.add_node())
    old = await warm(gone)
    await crash(gone)
    pool = await fleet.pool()
    await world.at(ADOPTION_MS)
    [(key, meta)] = re.findall(r"tenure claim (\S+) .* --owner tenure.sandbox --meta (\S+)",
                               caplog.text)
    await fleet.peer.claim(key, ttl_ms=DAY_MS, owner="tenure.sandbox")  # of any cluster, or none
    with pytest.raises(IdentityError):
        await (await fleet.pool()).acquire(*PAIR)
    await fleet.peer.claim(key, ttl_ms=2 * RECONCILE_MS, owner="tenure.sandbox", meta=meta.encode())
    assert (await warm(pool)).instance == old.instance
    await world.at(2 * ADOPTION_MS)
    assert (await fleet.peer.owner(key)).ttl_ms == DAY_MS
    await fleet.peer.release(key, owner="tenure.sandbox")
    await world.at(3 * ADOPTION_MS)
    assert await pool.shutdown() == 0 and not fleet.stops


async def test_a_sandbox_without_a_mark_belongs_to_any_fleet(world, fleet, caplog):
    planted = await fleet.backend.plant()
    assert (await warm(await fleet.pool())).instance == planted and planted.fleet is None
    assert not warnings(caplog)


async def test_a_backend_of_ones_own_stores_the_mark(world, fleet):
    async def create(key, identity):
        return fleet.backend.instances.setdefault(
            key, Instance("memory:default", key, "1", identity, fleet=fleet_mark()))
    fleet.backend.create = create
    await warm(await fleet.pool(namespace="a:" + "x" * 62, fleet="f" * 48))
    assert re.fullmatch("f{48}-[0-9a-f]{8}", fleet.backend.instances[ID].fleet)
    assert (await MemoryBackend().create(ID, IDENTITY)).fleet is None


@pytest.mark.parametrize("outage_ms", [0, 3 * TTL_MS])
async def test_sandboxes_stay_with_a_fleet_that_lives_through_restores(
        world, fleet, outage_ms, caplog):
    first, second = await fleet.pool(), await fleet.pool()
    kept, orphan = await warm(first), await warm(second, *BOB)
    for _ in range(2):
        world.node.stop()
        await world.at(world.ms + outage_ms)
        world.node.start(forget=True)
        await world.at(world.ms + 2000)
        # Only pools that are younger than the restore go on.
        older, first = [first, second], await fleet.pool()
        second = await fleet.pool()
        await older[0].shutdown(stop=False)
        await crash(older[1])
        await world.at(world.ms + ADOPTION_MS)
        assert all(await fleet.peer.owners([kept.id, orphan.id]))
    assert (await warm(first)).instance == kept.instance and not fleet.stops
    assert "another fleet" not in caplog.text


@pytest.mark.parametrize("event", ["restore", "recover"])
async def test_an_idle_sandbox_is_stopped_only_after_the_grace(world, fleet, event):
    await warm(await fleet.pool(idle_timeout_ms=1000))
    getattr(world.node, event)()
    await world.at(GRACE_MS - 1)
    assert not fleet.stops
    await world.at(GRACE_MS + 2 * ADOPTION_MS)
    assert len(fleet.stops) == 1


async def test_a_recovery_writes_again_only_the_records_of_earlier_clusters(world, fleet):
    await warm(await fleet.pool())
    old_mark = fleet.backend.instances[ID].fleet
    for event in (world.node.restore, world.node.recover):
        event()
        await world.at(world.ms + ADOPTION_MS)
        keys = [one.key async for one in fleet.peer.leases(prefix="fleet/")]
        assert keys == [f"fleet/{old_mark}"]


async def test_a_pool_that_leaves_right_after_a_restore_passes_the_old_mark_on(world, fleet):
    pool = await fleet.pool()
    old = await warm(pool)
    world.node.restore()
    await pool.shutdown(stop=False)
    assert (await warm(await fleet.pool())).instance == old.instance


async def test_a_table_without_room_for_the_record_loses_no_sandbox(world, fleet):
    pool = await fleet.pool()
    await warm(pool)
    world.node._limits = Limits(leases_max=1)
    world.node.restore()
    await world.at(ADOPTION_MS)
    assert [one.id for one in await pool._acquirer._pool.backend.list()] == [ID]


@pytest.mark.parametrize("name, is_kept", [(None, False), ("production", True)])
async def test_only_a_name_outlives_all_pools_and_their_cluster(world, fleet, name, is_kept):
    pool = await fleet.pool(fleet=name)
    await warm(pool)
    await crash(pool)
    world.node.restore()
    await fleet.pool(fleet=name)
    await world.at(ADOPTION_MS)
    assert bool(await fleet.owner()) == is_kept


async def test_pools_with_and_without_the_name_share_a_fleet_during_a_rollout(world, fleet):
    plain, named = await fleet.pool(), await fleet.pool(fleet="production")
    for creator, other, pair in ((plain, named, PAIR), (named, plain, BOB)):
        assert (await warm(creator, *pair)).instance == (await warm(other, *pair)).instance


async def test_a_wrong_name_does_harm_only_while_its_pool_runs(world, fleet):
    await (await fleet.pool(node=world.add_node(), fleet="production")).acquire(*PAIR)
    wrong, _ = await fleet.pool(fleet="production"), await fleet.pool(idle_timeout_ms=1000)
    await world.at(2 * RECONCILE_MS)
    await wrong.shutdown()
    await world.at(5 * ADOPTION_MS)
    assert not fleet.stops


@pytest.mark.parametrize("name", ["", "a b", "-a", "a" * 49, "a\n", 7, b"a"])
def test_a_bad_name_is_refused(name):
    with pytest.raises(InvalidError, match="fleet must be"):
        Config(fleet=name)


async def test_a_shutdown_records_the_old_mark_at_a_slow_node_after_a_restore(world, fleet):
    pool = await fleet.pool(ttl_ms=30_000, grace_ms=30_000, reconcile_interval_ms=10_000)
    old = await warm(pool)
    await world.at(100)
    world.node.restore()
    world.node.fault = lambda _: 400
    assert await pool.shutdown(stop=False) == 0
    world.node.fault = lambda _: None
    assert (await warm(await fleet.pool())).instance == old.instance


@pytest.mark.parametrize("timeout_ms, left_count", [(60_000, 0), (20_000, 1)])
async def test_a_full_stop_waits_out_the_grace_after_a_restore_if_it_has_time(
        world, fleet, timeout_ms, left_count):
    pool = await fleet.pool(ttl_ms=30_000, grace_ms=30_000, reconcile_interval_ms=10_000)
    await warm(pool)
    await world.at(100)
    world.node.restore()
    assert await pool.shutdown(stop="last", timeout_ms=timeout_ms) == left_count
    assert len(fleet.backend.instances) == left_count
    assert all(at_ms >= 30_100 for at_ms, _ in fleet.stops)
