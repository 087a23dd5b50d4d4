"""However a release or the end of a teardown goes, the renewals stop. In virtual time."""

import asyncio
import contextlib

import pytest

import tenure.aio
from tenure import EventKind, InvalidError, TenureError, UnavailableError
from virtual_time import NS_PER_MS, Fault

pytestmark = pytest.mark.pure

TTL_MS = 3000
TURNS = range(1, 16)  # of the event loop, which span a whole call


@contextlib.asynccontextmanager
async def holding_box(world):
    """Yields a keeper that holds "box", and the list of its LOST events' `is_final`."""
    def note(event):
        if event.kind is EventKind.LOST:
            losses.append(event.is_final)

    losses = []
    async with tenure.aio.Keeper(world.client(), on_event=note) as keeper:
        assert await keeper.take("box", ttl_ms=TTL_MS)
        await world.at(world.ms + 10)
        yield keeper, losses


async def is_free_in_two_ttls(world, key="box"):
    await world.at(world.ms + 2 * TTL_MS)
    return await world.client("you").owner(key) is None


async def begin_take(world, keeper, fault):
    world.node.fail_next("take", fault)
    take = asyncio.create_task(keeper.take("box", ttl_ms=TTL_MS, deadline_ms=500))
    await world.at(world.ms + 10)
    return take


async def pass_turns(count):
    for _ in range(count):
        await asyncio.sleep(0)


async def cancel(*tasks):
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_release_that_ends_behind_a_failing_take_loses_only_its_lease(world, is_cancelled):
    async with holding_box(world) as (keeper, losses):
        await keeper.take("other", ttl_ms=TTL_MS)
        take = await begin_take(world, keeper, Fault.IGNORE)
        with pytest.raises(TimeoutError if is_cancelled else UnavailableError):
            release = keeper.release("box", deadline_ms=100)
            await asyncio.wait_for(release, 0.05 if is_cancelled else None)
        assert not keeper.holds("box")
        with pytest.raises(TenureError):
            await take
        assert await is_free_in_two_ttls(world) and losses == [True]
        assert keeper.holds("other")


async def test_a_cancelled_release_lets_go_long_before_its_deadline(world):
    async with holding_box(world) as (keeper, _):
        world.node.fail_next("take", Fault.IGNORE)
        take = asyncio.create_task(keeper.take("box", ttl_ms=TTL_MS, deadline_ms=60_000))
        await world.at(world.ms + 10)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(keeper.release("box", deadline_ms=60_000), 0.05)
        assert not keeper.holds("box") and await is_free_in_two_ttls(world)
        await cancel(take)


async def test_a_take_that_is_granted_after_the_release_timed_out_holds_the_key(world):
    async with holding_box(world) as (keeper, losses):
        take = await begin_take(world, keeper, 300)
        with pytest.raises(UnavailableError):
            await keeper.release("box", deadline_ms=100)
        assert await take and not await is_free_in_two_ttls(world)
        assert keeper.holds("box") and losses == []


@pytest.mark.parametrize("options, error", [
    ({"if_token": 0, "deadline_ms": 100}, UnavailableError),
    ({"deadline_ms": -1}, InvalidError),
])
async def test_an_unsent_release_that_is_invalid_or_of_another_token_leaves_the_lease(
    world, options, error
):
    async with holding_box(world) as (keeper, losses):
        take = await begin_take(world, keeper, Fault.IGNORE)
        with pytest.raises(error):
            await keeper.release("box", **options)
        with pytest.raises(TenureError):
            await take
        assert not await is_free_in_two_ttls(world) and losses == []


async def test_a_release_that_times_out_behind_a_reestablishment_frees_the_key(world):
    async with holding_box(world) as (keeper, losses):
        world.node.fail_next("renew", None, *[500] * 5)
        await world.client("you").purge(namespace="default")
        await world.at(world.ms + 50)
        with pytest.raises(UnavailableError):
            await keeper.release("box", deadline_ms=100)
        assert await is_free_in_two_ttls(world) and losses == [True]


async def test_a_release_on_a_blocked_loop_frees_the_key_without_an_event(world):
    for turns in TURNS:
        async with holding_box(world) as (keeper, losses):
            release = asyncio.create_task(keeper.release("box", deadline_ms=100))
            await pass_turns(turns)
            world.now_ns += 200 * NS_PER_MS
            with contextlib.suppress(TenureError):
                await release
            assert await is_free_in_two_ttls(world) and losses == [], turns


async def test_a_cancelled_release_frees_the_key(world):
    for turns in TURNS:
        async with holding_box(world) as (keeper, losses):
            release = asyncio.create_task(keeper.release("box"))
            await pass_turns(turns)
            await cancel(release)
            assert await is_free_in_two_ttls(world) and losses == [], turns


async def test_takes_that_are_cancelled_together_leave_no_lease(world):
    async with holding_box(world) as (keeper, _):
        for turns in TURNS:
            key = f"key-{turns}"
            world.node.fail_next("take", 50, 50)  # Both answers come in one turn.
            takes = [asyncio.create_task(keeper.take(key, ttl_ms=TTL_MS)) for _ in range(2)]
            await asyncio.sleep(0.05)
            await pass_turns(turns)
            await cancel(*takes)
            is_unwanted = all(take.cancelled() for take in takes)
            assert await is_free_in_two_ttls(world, key) == is_unwanted, turns


@pytest.mark.parametrize("fault", [None, Fault.IGNORE, Fault.REFUSE])
async def test_a_teardown_whose_end_is_late_and_cancelled_leaves_no_marker(world, fault):
    world.node.fault = lambda method: fault if method == "release" else None
    for turns in TURNS[:5]:
        async with holding_box(world) as (keeper, _):
            teardown = await (await keeper.reserve("box")).promote(ttl_ms=TTL_MS)
            end = asyncio.create_task(teardown.end(deadline_ms=100))
            await pass_turns(turns)
            world.now_ns += 200 * NS_PER_MS
            await cancel(end)
            assert await is_free_in_two_ttls(world), turns
            assert await keeper.take("box", ttl_ms=TTL_MS), "the reservation stays"
