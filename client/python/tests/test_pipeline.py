"""Many requests on one connection: each ends once, as a single call would."""

import asyncio

import pytest

from keeper_bed import KEPT_MS, LONG_MS, Gateway, outlast
from relay import Relay
from tenure import Client, Item, Kind, UnavailableError, UnknownError, now_ns
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.call import Call
from tenure._internal.rpc.pipeline import NODE_IN_FLIGHT_MAX
from tenure._internal.rpc.threads import run
from virtual_time import Fault

S = 1_000_000_000


def renewal(key, seconds=10):
    return Call(Request("renew", "default", "me", (Item(key),), 100_000), now_ns() + seconds * S)


async def ends_of(world, calls):
    """Returns (call, milliseconds) in the order of their ends."""
    ends = []
    await world.client().run_jobs(calls, lambda some: ends.extend((one, world.ms) for one in some))
    return ends


async def test_replies_are_matched_in_any_order_and_dated_from_their_sending(world):
    await world.client().claim_many(["a", "b"], ttl_ms=1000)
    world.node.fail_next("renew", 200, 100)
    a, b, sent_ns = renewal("a"), renewal("b"), now_ns()
    assert await ends_of(world, [a, b]) == [(b, 100), (a, 200)]
    assert a.result[0].token < b.result[0].token
    assert a.result[0].deadline_ns == b.result[0].deadline_ns == sent_ns + 99 * S


async def test_no_more_are_in_flight_than_a_node_reads(world):
    world.node.fail_next("renew", 100, *[Fault.IGNORE] * NODE_IN_FLIGHT_MAX)
    calls = [renewal(f"k{number}") for number in range(NODE_IN_FLIGHT_MAX + 2)]
    task = asyncio.create_task(ends_of(world, calls))
    for ms, more in ((99, 0), (101, 1)):
        await world.at(ms)
        assert len(world.node.requests) == NODE_IN_FLIGHT_MAX + more
    assert len(await task) == len(calls) and calls[-1].error.status == "DEADLINE"


async def test_each_has_its_own_deadline_and_a_late_reply_is_dropped(world):
    world.node.fail_next("renew", 3000, 4000)
    past, short, long = renewal("past", 0), renewal("short", 2), renewal("long")
    assert await ends_of(world, [past, short, long]) == [(past, 0), (short, 2050), (long, 4000)]
    assert past.error.status == "DEADLINE" and isinstance(short.error, UnknownError)
    assert long.error is None


def test_a_broken_connection_leaves_unknown_only_what_was_wholly_sent(fake):
    items = tuple(Item(f"{number:0500}") for number in range(4000))  # more than a socket holds
    whole, cut = renewal("whole", 60), Call(Request("release", "n", "me", items), now_ns() + 60 * S)
    fake.on_request = lambda peer, number, *_: peer.number > 0 and peer.answer(
        number, outcomes=[{"outcome": "RELEASED"}] * len(items))
    with Client(fake.path) as client:
        run(client._core.run_jobs([whole, cut], list))
    assert isinstance(whole.error, UnknownError) and cut.error is None
    assert fake.methods() == ["renew", "release"]


async def test_what_is_not_done_is_retried_after_growing_pauses_within_its_deadline(world):
    world.node.fault = lambda _: UnavailableError("no leader", status="NO_LEADER")
    [(call, ms)] = await ends_of(world, [renewal("a")])
    assert call.error.status == "NO_LEADER" and 9500 <= ms < 10_000
    assert len(world.node.requests) < 50


async def test_an_error_that_lasts_is_final(world):
    world.node.fail_next("renew", Fault.REFUSE)
    [(call, ms)] = await ends_of(world, [renewal("a")])
    assert (call.error.status, ms) == ("LIMIT", 0)


@pytest.mark.parametrize("is_for_nobody", [True, False])
def test_a_reply_that_answers_nothing_ends_the_connection(fake, is_for_nobody):
    fake.on_request = lambda peer, number, *_: peer.answer(0 if is_for_nobody else number)
    with Client(fake.path) as client:
        run(client._core.run_jobs([call := renewal("a", 60)], list))
        assert call.error.status == "LINK_LOST" and fake.ended.get(timeout=60) == 0


def test_more_than_the_sockets_hold_goes_both_ways(socket_path, ns):
    items = tuple(Item(f"{number:0500}", 5) for number in range(200))
    jobs = [Call(Request("release", ns, "me", items), now_ns() + 30 * S) for _ in range(50)]
    ended = []
    with Client(socket_path) as client:
        run(client._core.run_jobs(jobs, ended.extend))
    assert len(ended) == len(jobs)
    assert {one.kind for job in jobs for one in job.result} == {Kind.NOT_OWNER}


@pytest.mark.slow
def test_a_pass_and_a_shutdown_cost_one_round_trip_for_all_groups(tmp_path, socket_path, ns):
    """One call for each group would take 10 s, which is more than a TTL or the deadline."""
    spaces = [f"{ns}-{number}" for number in range(100)]
    with Relay(tmp_path / "relay", socket_path) as relay, Gateway(relay.path, ns) as gateway:
        for number, space in enumerate(spaces):
            assert gateway.keeper.claim("box", ttl_ms=2 * KEPT_MS + number, namespace=space).ok
        gateway.claim("long", LONG_MS)
        relay.delay_s = 0.1
        outlast(2 * KEPT_MS)
        assert all(gateway.keeper.holds("box", namespace=space) for space in spaces)
        assert gateway.client.shutdown(gateway.keeper, deadline_ms=6000) == 0
