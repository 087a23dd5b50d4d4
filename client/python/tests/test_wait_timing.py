"""Waits for a key over a restart of their node and a shutdown of their client, in virtual time."""

import asyncio

import pytest

import tenure.aio
from tenure import InvalidError, Kind, LockTimeoutError, Permit, UnavailableError, UnknownError
from virtual_time import Fault

pytestmark = pytest.mark.pure

TTL_MS = 600_000  # A ticket lives for 10 s.
RETRY_MS = 500  # the longest pause between two attempts to connect

QUEUEING = {
    "acquire": lambda client, **wait: client.acquire("box", ttl_ms=TTL_MS, **wait),
    "keeper": lambda client, **wait: keeping(client, **wait),
    "fair lock": lambda client, **wait: client.lock(
        "box", ttl_ms=TTL_MS, fair=True, **wait).acquire(),
    "quota": lambda client, **wait: client.lock(
        client.owner_id, ttl_ms=TTL_MS, permits=[Permit("box", limit=1)], **wait).acquire(),
}
WAITING = {
    **QUEUEING,
    "claim": lambda client, **wait: client.claim("box", ttl_ms=TTL_MS, **wait),
    "lock": lambda client, **wait: client.lock(
        "box", ttl_ms=TTL_MS, fair=False, **wait).acquire(),
}
each_kind = pytest.mark.parametrize("wait", WAITING.values(), ids=WAITING)
each_ending = pytest.mark.parametrize("ending", ["stop", "crash"])


async def keeping(client, **wait):
    async with tenure.aio.Keeper(client) as keeper:
        return await keeper.acquire("box", ttl_ms=TTL_MS, **wait)


async def behind_a_holder(world, wait, **options):
    """The holder's client, the waiter's, and the task that waits."""
    holder, waiter = world.client("you"), world.client()
    await holder.claim("box", ttl_ms=TTL_MS)
    return holder, waiter, asyncio.create_task(wait(waiter, **options))


async def let_go(granted):
    assert granted.token
    if isinstance(granted, tenure.aio.LockLease):
        await granted.release()


async def restart(world, ending, at_ms, away_ms):
    await world.at(at_ms)
    getattr(world.node, ending)()
    await world.at(at_ms + away_ms)
    world.node.start()


@each_ending
@pytest.mark.parametrize("wait_ms", [4000, 40_000, 600_000])
@pytest.mark.parametrize("wait", QUEUEING.values(), ids=QUEUEING)
async def test_a_ticket_keeps_its_place_over_a_restart(world, wait, wait_ms, ending):
    holder, _, task = await behind_a_holder(world, wait, wait_ms=wait_ms)
    await world.at(1)
    before = [one.ticket for one in (await holder.describe("box")).waiters]
    await restart(world, ending, 1000, 1000)
    await world.at(2000 + RETRY_MS)
    assert [one.ticket for one in (await holder.describe("box")).waiters] == before != []
    await holder.release("box")
    await let_go(await task)
    assert world.ms == 2000 + RETRY_MS


@each_ending
@each_kind
@pytest.mark.parametrize("at_ms", [1000, 49_999])
async def test_a_wait_outlasts_a_minute_without_its_node(world, wait, ending, at_ms):
    holder, _, task = await behind_a_holder(world, wait, wait_ms=500_000)
    await restart(world, ending, at_ms, 60_000)
    await holder.release("box")
    await let_go(await task)
    assert world.ms <= at_ms + 60_000 + RETRY_MS


@each_ending
@each_kind
@pytest.mark.parametrize("wait_ms", [3000, 5000, 40_000, 120_000])
async def test_a_wait_ends_on_time_after_a_restart_and_leaves_no_ticket(
        world, wait, wait_ms, ending):
    holder, _, task = await behind_a_holder(world, wait, wait_ms=wait_ms)
    await restart(world, ending, 1000, 1000)
    [result] = await asyncio.gather(task, return_exceptions=True)
    assert isinstance(result, LockTimeoutError) or result.kind is Kind.HELD
    assert wait_ms <= world.ms <= wait_ms + 20  # two looks of the node
    assert await holder.queues() == []


@pytest.mark.parametrize("ending, error", [("stop", UnavailableError), ("crash", UnknownError)])
@pytest.mark.parametrize("wait_ms, end_ms", [(3000, 5000), (40_000, 45_000), (500_000, 121_100)])
async def test_a_node_that_stays_away_is_reported(world, ending, error, wait_ms, end_ms):
    _, _, task = await behind_a_holder(world, WAITING["claim"], wait_ms=wait_ms)
    await world.at(1000)
    getattr(world.node, ending)()
    with pytest.raises(error):
        await task
    assert end_ms - (1100 if wait_ms > 60_000 else 5) <= world.ms <= end_ms


async def test_a_wait_that_one_call_cannot_hold_takes_several(world):
    await world.client("you").claim("box", ttl_ms=120_000)
    assert await world.client().claim("box", ttl_ms=TTL_MS, wait_ms=3_600_000)
    assert world.node.times("claim") == [0, 0, 50_000, 100_000]
    assert world.ms == 120_010


async def test_a_take_whose_answer_is_lost_is_not_repeated(world):
    world.node.fail_next("take", Fault.DROP_REPLY)
    with pytest.raises(UnknownError):
        await world.client().take("box", ttl_ms=TTL_MS, wait_ms=40_000)
    assert world.node.times("take") == [0]


async def test_a_refusal_that_the_node_does_not_wait_out_ends_the_wait(world):
    outcome = await world.client().claim(
        "box", ttl_ms=TTL_MS, destroy=True, if_token=1, wait_ms=500_000)
    assert outcome.kind is Kind.LAPSED and world.node.times("claim") == [0]


@each_kind
@pytest.mark.parametrize("meanwhile", ["nothing", "release", "crash"])
async def test_a_shutdown_ends_a_wait_and_leaves_nothing(world, wait, meanwhile):
    holder, client, task = await behind_a_holder(world, wait, wait_ms=500_000)
    await world.at(1500)
    shutdown = asyncio.create_task(client.shutdown())
    await world.at(1501)
    if meanwhile == "release":
        await holder.release("box")
    elif meanwhile == "crash":
        await restart(world, "crash", 1501, 10)
    assert await shutdown == 0 and task.done() and world.ms <= 2010
    with pytest.raises(InvalidError, match="shut down during the wait"):
        await task
    await holder.release("box")
    assert (await holder.count()).count == 0 and await holder.queues() == []
    await let_go(await wait(client, wait_ms=1000))


@each_kind
async def test_closing_the_client_ends_no_wait(world, wait):
    holder, client, task = await behind_a_holder(world, wait, wait_ms=500_000)
    await world.at(1000)
    await client.close()
    await world.at(5000)
    await holder.release("box")
    await let_go(await task)
