"""When a teardown marker is refreshed and given up, also in a shutdown, in virtual time."""

import asyncio

import pytest

import tenure.aio
from tenure import Kind, UnknownError, now_ns
from virtual_time import Fault

pytestmark = pytest.mark.pure

TTL_MS = 3000


async def claimed_by_other(world, key="box"):
    return (await world.client("you").claim(key, ttl_ms=60_000)).kind


@pytest.mark.parametrize("is_promoted", [False, True])
async def test_it_keeps_everybody_out_until_it_ends(world, is_promoted):
    client = world.client()
    async with tenure.aio.Keeper(client) as keeper:
        await keeper.claim("box", ttl_ms=TTL_MS)
        starting = ((await keeper.reserve("box")).promote(ttl_ms=TTL_MS) if is_promoted
                    else client.teardown("box", ttl_ms=TTL_MS))
        async with starting as teardown:
            await world.at(10_000)
            assert world.node.times("heartbeat") == list(range(1000, 10_001, 1000))
            assert teardown.ok and teardown.holds() and await claimed_by_other(world) is Kind.HELD
            assert (await keeper.claim("box", ttl_ms=TTL_MS)).kind is Kind.TEARDOWN
    assert not teardown.holds() and await claimed_by_other(world) is Kind.GRANTED
    assert await teardown.end() and world.ms == 10_000


async def test_a_node_that_breaks_each_connection_is_not_flooded(world):
    world.node.fault = lambda _: Fault.DROP_REQUEST
    with pytest.raises(UnknownError):
        await world.client().teardown("box", ttl_ms=TTL_MS, deadline_ms=1000)
    assert world.node.times("claim") == list(range(0, 1000, 50))


async def test_a_refresh_that_fails_by_a_bug_is_not_the_last(world, monkeypatch):
    client, failure = world.client(), RuntimeError("a bug")
    run_jobs = client.run_jobs

    def fail_once(*given, **names):
        if not world.reported:
            raise failure
        return run_jobs(*given, **names)

    monkeypatch.setattr(client, "run_jobs", fail_once)
    async with client.teardown("box", ttl_ms=TTL_MS) as teardown:
        await world.at(4000)
        assert world.node.times("heartbeat") == [1150, 2000, 3000, 4000] and teardown.holds()
        assert await claimed_by_other(world) is Kind.HELD
    assert world.reported.pop() is failure


async def test_a_refresh_that_was_not_answered_comes_again_after_a_twentieth_of_the_ttl(world):
    world.node.fail_next("heartbeat", Fault.DROP_REQUEST, Fault.DROP_REQUEST)
    async with world.client().teardown("box", ttl_ms=TTL_MS) as teardown:
        await world.at(4000)
        assert world.node.times("heartbeat") == [1000, 1150, 1300, 2000, 3000, 4000]
        assert teardown.holds()


async def test_refreshes_that_take_a_third_of_the_ttl_keep_the_marker(world):
    world.node.fault = lambda method: 10_000 if method == "heartbeat" else None
    async with world.client().teardown("box", ttl_ms=31_000) as teardown:
        await world.at(100_000)
        assert teardown.holds() and await claimed_by_other(world) is Kind.HELD
    await world.at(110_000)


async def test_it_is_given_up_before_others_may_have_it(world):
    async with world.client().teardown("box", ttl_ms=TTL_MS) as teardown:
        world.node.fault = lambda method: Fault.REFUSE if method == "heartbeat" else None
        await world.at(2969)
        assert teardown.holds()
        await world.at(2970)
        assert not teardown.holds()
        await world.at(3000)
        assert await claimed_by_other(world) is Kind.HELD
        await world.at(3001)
        assert await claimed_by_other(world) is Kind.GRANTED


async def with_leases(world, *keys):
    """A client, and its keeper that holds the keys."""
    client = world.client()
    keeper = tenure.aio.Keeper(client)
    for key in keys:
        assert await keeper.claim(key, ttl_ms=TTL_MS)
    return client, keeper


async def test_a_shutdown_stops_one_after_the_other_each_under_its_marker(world):
    async def stop(namespace, key, deadline_ns):
        """The first stop outlasts both leases: the second has lapsed when its turn comes."""
        await asyncio.sleep(2 * TTL_MS / 1000)
        assert await claimed_by_other(world, key) is Kind.HELD
        stopped.append((world.ms, namespace, key, deadline_ns))

    stopped, end_ns = [], now_ns() + 20_000 * 10**6
    client, keeper = await with_leases(world, "b", "a")
    assert await client.shutdown(keeper, stop=stop, deadline_ms=20_000) == 0
    assert stopped == [(6000, "default", "a", end_ns), (12_000, "default", "b", end_ns)]
    assert [await claimed_by_other(world, key) for key in "ab"] == [Kind.GRANTED] * 2


async def test_a_stop_that_outlasts_the_shutdown_keeps_its_marker(world):
    async def stop(*_):
        await world.at(10_000)
        seen.append(await claimed_by_other(world))

    seen, (client, keeper) = [], await with_leases(world, "box")
    world.node.fault = lambda _: 15  # longer than the shortest deadline of a call
    await client.shutdown(keeper, stop=stop, deadline_ms=1000)
    assert seen == [Kind.HELD]


async def test_a_refresh_that_hangs_does_not_hold_up_the_shutdown(world):
    client, keeper = await with_leases(world, "box")
    world.node.fault = lambda method: Fault.IGNORE if method == "heartbeat" else None
    assert await client.shutdown(keeper, stop=lambda *_: world.at(1001), deadline_ms=1500) == 1
    assert world.node.times("heartbeat") == [1000] and 1499 <= world.ms <= 1500


@pytest.mark.parametrize("is_renewing", [False, True])
async def test_a_silent_node_costs_a_shutdown_its_deadline_and_no_more(world, is_renewing):
    client, keeper = await with_leases(world, "a", "b")
    await world.at(999 if is_renewing else 1)
    with world.node.silent():
        await world.at(1001 if is_renewing else 1)
        began_ms = world.ms
        assert await client.shutdown(keeper, deadline_ms=200) == 2
        assert world.ms - began_ms == (200 if is_renewing else 250)  # A call has 50 ms of grace.
    assert keeper.is_closed is not is_renewing  # While a renewal hangs, nothing is let go.
    assert not is_renewing or await client.shutdown(keeper) == 0


async def test_refreshes_that_keep_failing_are_repeated_with_jitter(world):
    world.node.fail_next("heartbeat", *[Fault.REFUSE] * 6)
    async with world.client().teardown("box", ttl_ms=20_000):
        await world.at(13_000)
    times = world.node.times("heartbeat")[2:]
    pauses = {later - earlier for earlier, later in zip(times, times[1:])}
    assert len(pauses) == 4 and 500 <= min(pauses) and max(pauses) <= 1000
