"""Which failures a call tries again, when, and with which error it ends, in virtual time."""

import asyncio

import pytest

from tenure import (
    DeniedError,
    IncompatibleError,
    InternalError,
    InvalidError,
    UnavailableError,
    UnknownError,
)
from virtual_time import NS_PER_MS, Fault

pytestmark = pytest.mark.pure

BUSY = UnavailableError("busy", status="BUSY")
LASTING = ["LIMIT", "UNINITIALISED", "HINDERED", "QUARANTINED", "DEADLINE"]
FINAL = [UnknownError, InvalidError, DeniedError, IncompatibleError, InternalError]


async def error_of(world, method="take"):
    client = world.client()
    call = client.take("a", ttl_ms=1000) if method == "take" else client.owner("a")
    [result] = await asyncio.gather(call, return_exceptions=True)
    return result if isinstance(result, Exception) else None


@pytest.mark.parametrize("status", ["BUSY", "UNAVAILABLE", "NO_LEADER", "A_NEWER_ONE"])
async def test_what_may_pass_is_tried_again(world, status):
    world.node.fail_next("take", UnavailableError("x", status=status))
    assert await error_of(world) is None and len(world.node.requests) == 2


@pytest.mark.parametrize("method", ["take", "owner"])
@pytest.mark.parametrize("error", [*(UnavailableError("x", status=status) for status in LASTING),
                                   *(kind("x") for kind in FINAL)], ids=lambda error: error.status)
async def test_any_other_error_of_the_node_is_final(world, method, error):
    world.node.fail_next(method, error)
    assert (await error_of(world, method)).status == error.status and world.ms == 0


@pytest.mark.parametrize("method, fault, status, ms", [
    ("take", Fault.DROP_REQUEST, "LINK_LOST", 0),
    ("owner", Fault.DROP_REQUEST, "NOT_CONNECTED", 4995),
    ("take", Fault.IGNORE, "UNKNOWN", 5050),
    ("owner", Fault.IGNORE, "UNKNOWN", 5050)])
async def test_a_call_without_a_reply(world, method, fault, status, ms):
    world.node.fault = lambda _: fault
    assert ((await error_of(world, method)).status, world.ms) == (status, ms)


@pytest.mark.parametrize("method", ["take", "owner"])
async def test_a_break_after_the_deadline_is_a_timeout(world, method):
    world.node.fault = lambda _: Fault.IGNORE
    world.loop.call_later(5.01, world.node.crash)
    assert ((await error_of(world, method)).status, world.ms) == ("UNKNOWN", 5010)


async def test_a_node_that_is_down_is_tried_until_just_before_the_deadline(world):
    world.node.stop()
    assert ((await error_of(world)).status, world.ms) == ("NOT_CONNECTED", 4995)


async def test_pauses_are_random_and_double_up_to_half_a_second(world):
    world.node.fault = lambda _: BUSY
    assert (await error_of(world)).status == "BUSY"
    *times, last_ms = world.node.times("take")
    shares = [(after - before) / min(5 << number, 500)
              for number, (before, after) in enumerate(zip(times, times[1:]))]
    assert 0.5 <= min(shares) < 0.7 and 0.8 < max(shares) <= 1 and last_ms == 4995


async def test_a_caller_that_wakes_after_its_deadline_sends_nothing_and_keeps_its_error(world):
    world.node.fail_next("take", BUSY)
    task = asyncio.create_task(error_of(world))
    await world.at(1)
    world.now_ns += 5000 * NS_PER_MS
    assert (await task).status == "BUSY" and world.node.times("take") == [0]


async def test_an_idle_connection_that_is_gone_costs_no_pause(world):
    client = world.client()
    await client.hello()
    world.node.stop()
    world.node.start()
    assert await client.take("a", ttl_ms=1000) and world.ms == 0
