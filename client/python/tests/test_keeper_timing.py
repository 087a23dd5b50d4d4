"""When a keeper renews its leases, warns of them and gives them up, in virtual time."""

import pytest

import tenure.aio
from tenure import IncompatibleError, Kind, UnavailableError
from virtual_time import Fault

pytestmark = pytest.mark.pure

TTL_MS = 3000


def keeping(world, events):
    """A keeper that notes the time and the kind of each event."""
    def note(event):
        events.append((world.ms, event.kind.value + " finally" * event.is_final))

    return tenure.aio.Keeper(world.client(), on_event=note)


async def test_a_lease_is_renewed_each_third_of_its_ttl(world):
    events, other = [], world.client("you")
    async with keeping(world, events) as keeper:
        token = (await keeper.claim("box", ttl_ms=TTL_MS)).token
        await world.at(10_000)
        # The first renewal asks for what the keeper may have missed before it watched.
        assert world.node.times("renew") == list(range(0, 10_001, 1000))
        lease = await other.owner("box")
        assert (lease.owner, lease.token) == ("me", token) and keeper.holds("box")
        assert (await keeper.release("box")).kind is Kind.RELEASED
        assert not keeper.holds("box") and await other.owner("box") is None
    assert events == [(0, "SAFE")]


async def test_what_a_table_has_lost_comes_back_with_its_metadata(world):
    async with keeping(world, []) as keeper:
        await keeper.claim("box", ttl_ms=TTL_MS, meta=b"url", identity=b"alice")
        await world.at(100)
        world.node.stop()
        world.node.start(forget=True)
        await world.at(100 + 1000)
        lease = await world.client("you").owner("box")
        assert (lease.meta, lease.identity) == (b"url", b"alice") and keeper.holds("box")


async def test_a_node_that_shows_no_changes_is_asked_for_them_every_ten_seconds(world):
    refusal = IncompatibleError("no such method", status="METHOD")
    world.node.fault = lambda method: refusal if method == "watch" else None
    async with keeping(world, []) as keeper:
        await keeper.claim("box", ttl_ms=TTL_MS)
        await world.at(25_000)
        assert keeper.holds("box") and world.node.times("watch") == [0, 10_000, 20_000]


async def test_without_renewals_it_warns_and_then_gives_up_a_hundredth_before_the_ttl(world):
    events = []
    async with keeping(world, events) as keeper:
        await keeper.claim("box", ttl_ms=TTL_MS)
        await world.at(1)
        world.node.fault = lambda _: Fault.REFUSE
        await world.at(2969)
        assert keeper.holds("box")
        await world.at(2970)
        assert not keeper.holds("box")
        assert events == [(0, "SAFE"), (1000, "JEOPARDY"), (2970, "LOST")]
        # Each regular renewal is repeated after a twentieth of the TTL.
        assert world.node.times("renew") == [0, *range(1000, 2000, 150), *range(2000, 2970, 150)]


async def test_what_came_back_too_late_is_let_go(world):
    """It was established again, which nobody heard of before the deadline."""
    def fault(method):
        if method == "watch":
            return Fault.IGNORE
        if method != "renew" or len(world.node.times("renew")) == 1 or not keeper.holds("box"):
            return None
        return Fault.DROP_REPLY if len(world.node.times("renew")) == 2 else Fault.DROP_REQUEST

    events, other, world.node.fault = [], world.client("you"), fault
    async with keeping(world, events) as keeper:
        token = (await keeper.claim("box", ttl_ms=TTL_MS)).token
        world.node.stop()
        world.node.start(forget=True)
        await world.at(2969)
        assert (await other.owner("box")).token > token and not world.node.times("release")
        await world.at(2970 + TTL_MS // 20)
        assert await other.owner("box") is None and len(world.node.times("release")) == 1
        assert (2970, "LOST") in events and not keeper.holds("box")


async def test_a_failed_release_of_an_older_token_leaves_the_lease(world):
    async with keeping(world, []) as keeper:
        older, newer = [(await keeper.claim("box", ttl_ms=TTL_MS)).token for _ in range(2)]
        world.node.stop()
        with pytest.raises(UnavailableError):
            await keeper.release("box", if_token=older, deadline_ms=20)
        world.node.start()
        await world.at(2 * TTL_MS)
        assert keeper.holds("box") and (await world.client("you").owner("box")).token == newer


async def test_a_slow_renewal_warns_and_may_take_all_the_time_that_the_lease_has_left(world):
    events = []
    async with keeping(world, events) as keeper:
        await keeper.claim("box", ttl_ms=30_000)
        await world.at(1)
        world.node.fail_next("renew", 19_000, 19_000)  # The second is its hedge.
        await world.at(29_000)
        assert events == [(0, "SAFE"), (15_050, "JEOPARDY"), (29_000, "SAFE")]


async def test_a_renewal_without_an_answer_is_not_taken_for_a_pause_of_the_process(world):
    events = []
    async with tenure.aio.Keeper(world.client(), on_event=events.append) as keeper:
        await keeper.claim("box", ttl_ms=60_000)
        await world.at(1)
        world.node.fault = lambda method: Fault.IGNORE if method == "renew" else None
        await world.at(60_000)
        assert events[-1].cause == "unreachable"


@pytest.mark.parametrize("fault", [Fault.IGNORE, UnavailableError("x", status="NO_LEADER")])
async def test_closing_neither_waits_for_an_overdue_renewal_nor_repeats_it(world, fault):
    async with keeping(world, []) as keeper:
        await keeper.claim("box", ttl_ms=60_000)
        await world.at(1)
        world.node.fault = lambda _: fault
        await world.at(20_001)
    assert world.ms <= 25_050
    await world.at(60_000)
    assert world.node.times("renew")[-1] <= 25_050


@pytest.mark.parametrize("ttl_ms, claim_ms", [(15_000, 19_000), (600, 21_000)])
async def test_a_slow_renewal_of_a_long_lease_does_not_block_a_short_one(world, ttl_ms, claim_ms):
    events = []
    async with keeping(world, events) as keeper:
        await keeper.claim("long", ttl_ms=60_000)
        await world.at(1)
        world.node.fail_next("renew", 30_000)
        await world.at(claim_ms)
        await keeper.claim("short", ttl_ms=ttl_ms)
        await world.at(70_000)
        assert keeper.holds("short") and keeper.holds("long")
    assert "LOST" not in [kind for _, kind in events]
