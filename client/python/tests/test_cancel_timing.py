"""How long a cancelled claim tries to release its grant, in virtual time."""

import asyncio

import pytest

from tenure import aio

TTL_MS = 30_000


async def cancel_granted_claim(world, how, release_ms):
    """Cancels a claim whose grant is on its way, at a node that holds the release up for that long.
    Returns the milliseconds that the cancellation took."""
    client = world.client()
    claiming = asyncio.create_task(
        (aio.Keeper(client) if how == "keeper" else client).claim("box", ttl_ms=TTL_MS))

    def hold_up(method):
        if method == "claim":
            claiming.cancel()
        return release_ms if method == "release" else None

    world.node.fault = hold_up
    await asyncio.wait([claiming])
    assert claiming.cancelled()
    return world.ms


@pytest.mark.parametrize("how", ["client", "keeper"])
async def test_a_cancellation_waits_for_a_release_that_takes_under_a_second(world, how):
    assert await cancel_granted_claim(world, how, release_ms=990) == 990
    assert await world.client("you").owner("box") is None


@pytest.mark.parametrize("how", ["client", "keeper"])
async def test_after_a_longer_stall_the_grant_stays_unrenewed_until_its_ttl(world, how):
    assert await cancel_granted_claim(world, how, release_ms=1500) == pytest.approx(1000, abs=100)
    other = world.client("you")
    await world.at(TTL_MS - 1)
    assert (await other.owner("box")).owner == "me"
    await world.at(TTL_MS + 1)
    assert await other.owner("box") is None
