"""Concurrent calls of an event loop share a connection, and one caller's leaving harms no other."""

import asyncio
import contextlib
import socket

import pytest

from fake_node import packed
from tenure import UnavailableError, UnknownError, aio
from tenure._internal.protocol.reader import BrokenReply, Reader
from tenure._internal.rpc.driver import Driver
from tenure._internal.rpc.pipeline import BATCH_MAX, IN_FLIGHT_MAX
from test_aio import until
from test_client_cost import profile

TTL_MS = LONG_MS = 60_000
SHARED_FUNCTIONS_MAX = 68


class Held:
    """A fake node that answers a key which begins with `held` only when the test says so."""

    def __init__(self, fake):
        self.fake, self.waiting = fake, {}
        fake.on_request = self.serve

    def serve(self, peer, number, method, names):
        key = names.get("key", "")
        if key.startswith("held") and key not in self.waiting:
            self.waiting[key] = (peer, number)
        elif method == "claim":
            peer.grant(number, token=8)
        else:
            peer.grant(number, outcome="RELEASED" if method == "release" else "RENEWED")

    def grant(self, key, **names):
        peer, number = self.waiting[key]
        peer.grant(number, **names)

    async def start(self, client, key, **options):
        task = asyncio.create_task(client.claim(key, ttl_ms=TTL_MS, **options))
        await until(lambda: key in self.waiting)
        return task

    def about(self, key):
        return [(method, names.get("if_token")) for _, method, names in self.fake.requests
                if names.get("key") == key]

    def connection_of(self, key):
        return next(one for one, _, names in self.fake.requests if names.get("key") == key)


def crowded(test):
    """Runs it beside a lone call, so that its own calls share a connection."""
    async def main(fake):
        failures, node = [], Held(fake)
        asyncio.get_running_loop().set_exception_handler(lambda _, said: failures.append(said))
        async with aio.Client(fake.path, owner="me", deadline_ms=LONG_MS) as client:
            lone = await node.start(client, "held-lone")
            await test(node, client)
            node.grant("held-lone")
            assert (await lone).ok
        assert failures == []

    return lambda fake: asyncio.run(main(fake))


def test_a_crowd_of_calls_costs_few_functions_and_system_calls(fake):
    async def main():
        async with aio.Client(fake.path, owner="me", deadline_ms=LONG_MS) as client:
            calls = (client.claim(f"{number}", ttl_ms=TTL_MS) for number in range(2 * BATCH_MAX))
            assert all(await asyncio.gather(*calls))

    def answer_in_one_write(peer, number, *_):
        numbers.setdefault(peer, []).append(number)
        if sum(map(len, numbers.values())) == 2 * BATCH_MAX:
            for one, asked in numbers.items():
                one.grant_all(asked)

    numbers, fake.on_request = {}, answer_in_one_write
    functions, system_calls = profile(lambda: asyncio.run(main()))
    assert fake.connections == 2 and system_calls.count("send") == 2
    assert len(functions) <= SHARED_FUNCTIONS_MAX * 2 * BATCH_MAX


def test_replies_are_split_alike_wherever_a_read_ends():
    messages = [packed(1, number, None, {"key": "k" * 20 * number}) for number in range(1, 4)]
    data = b"".join(messages)
    for cut in range(1, len(data)):
        reader, found = Reader(), []
        for piece in (data[:cut], data[cut:]):
            reader.feed(piece)
            found += [*reader.split(), *iter(reader.next, None)]
            reader.forget()
        assert found == messages and reader.is_empty
    reader.feed(messages[0] + b"\xc1")
    assert reader.split() == messages[:1]
    with pytest.raises(BrokenReply):
        reader.next()


@crowded
async def test_a_late_grant_is_released_before_the_next_call_about_its_key(node, client):
    other, cancelled = await node.start(client, "held-other"), await node.start(client, "held")
    assert node.connection_of("held") == node.connection_of("held-other")
    cancelled.cancel()
    await asyncio.sleep(0)
    again = asyncio.create_task(client.claim("held", ttl_ms=TTL_MS))
    assert await client.claim("free", ttl_ms=TTL_MS)
    node.grant("held", token=7)
    assert (await again).token == 8
    assert node.about("held") == [("claim", None), ("release", 7), ("claim", None)]
    node.grant("held-other")
    assert await other and cancelled.cancelled()


@crowded
async def test_a_lease_that_a_cancelled_caller_had_before_stays(node, client):
    other, cancelled = await node.start(client, "held-other"), await node.start(client, "held")
    cancelled.cancel()
    await asyncio.sleep(0)
    node.grant("held", held_before=True)
    node.grant("held-other")
    await asyncio.wait([other, cancelled])
    assert node.about("held") == [("claim", None)]


@crowded
async def test_a_timeout_fails_no_other_call_and_its_late_grant_is_released(node, client):
    other = await node.start(client, "held-other")
    with pytest.raises(UnknownError):
        await (await node.start(client, "held", deadline_ms=500))
    assert await client.claim("free", ttl_ms=TTL_MS)
    assert node.connection_of("free") != node.connection_of("held")
    node.grant("held", token=7)
    await until(lambda: ("release", 7) in node.about("held"))
    node.grant("held-other")
    assert await other


@crowded
async def test_after_a_timeout_the_key_is_not_read_before_the_late_reply(node, client):
    other = await node.start(client, "held-other")
    with pytest.raises(UnknownError):
        await (await node.start(client, "held", deadline_ms=500))
    with pytest.raises(UnavailableError):
        await client.owner("held", deadline_ms=100)
    assert node.about("held") == [("claim", None)]
    node.grant("held-other")
    assert await other


@crowded
async def test_another_loop_waits_for_a_late_reply_and_fails_no_other_call(node, client):
    other = await node.start(client, "held-other")
    with pytest.raises(UnknownError):
        await (await node.start(client, "held", deadline_ms=500))
    with pytest.raises(UnavailableError):
        await asyncio.to_thread(asyncio.run, client.renew("held", ttl_ms=TTL_MS, deadline_ms=300))
    again = asyncio.create_task(asyncio.to_thread(asyncio.run, client.claim("held", ttl_ms=TTL_MS)))
    node.grant("held", token=7)
    assert (await again).token == 8
    assert node.about("held") == [("claim", None), ("release", 7), ("claim", None)]
    node.grant("held-other")
    assert await other


@pytest.mark.slow
def test_another_loop_closes_the_connection_of_a_stopped_loop_before_it_asks(fake):
    async def give_up():
        others = [await node.start(client, key) for key in ("held-lone", "held-other")]
        with pytest.raises(UnknownError):
            await (await node.start(client, "held", deadline_ms=500))
        return others

    node, client = Held(fake), aio.Client(fake.path, owner="me", deadline_ms=LONG_MS)
    with contextlib.closing(asyncio.new_event_loop()) as first:
        lone, other = first.run_until_complete(give_up())
        asyncio.run(client.renew("held", ttl_ms=TTL_MS))
        with pytest.raises(BrokenPipeError):
            node.grant("held", token=7)
        node.grant("held-lone")
        assert first.run_until_complete(lone)
        with pytest.raises(UnknownError):
            first.run_until_complete(other)
        first.run_until_complete(client.close())


@pytest.mark.slow
def test_a_hang_up_that_the_kernel_refuses_fails_no_call_of_another_loop(fake, monkeypatch):
    async def give_up():
        others = [await node.start(client, key) for key in ("held-lone", "held-other")]
        with pytest.raises(UnknownError):
            await (await node.start(client, "held", deadline_ms=500))
        return others

    node, client = Held(fake), aio.Client(fake.path, owner="me", deadline_ms=LONG_MS)
    with contextlib.closing(asyncio.new_event_loop()) as first, socket.socket() as unconnected:
        others = first.run_until_complete(give_up())
        monkeypatch.setattr(Driver, "_unanswered_socket", lambda _: unconnected)
        assert asyncio.run(client.renew("held", ttl_ms=TTL_MS)).key == "held"
        for key in ("held", "held-lone", "held-other"):
            node.grant(key)
        first.run_until_complete(asyncio.wait(others))
        first.run_until_complete(client.close())


def test_a_release_that_a_closed_loop_has_begun_holds_up_only_its_own_key(fake):
    async def give_up():
        others = [await node.start(client, key) for key in ("held-lone", "held-other")]
        with pytest.raises(UnknownError):
            await (await node.start(client, "held", deadline_ms=500))
        peer, number = node.waiting.pop("held")  # So the release gets no answer either.
        peer.grant(number, token=7)
        node.grant("held-lone")
        node.grant("held-other")
        await asyncio.gather(*others)
        await until(lambda: "held" in node.waiting)

    async def go_on():
        assert await client.claim("free", ttl_ms=TTL_MS, deadline_ms=2000)
        with pytest.raises(UnavailableError):
            await client.owner("held", deadline_ms=50)
        await client.close()

    node, client = Held(fake), aio.Client(fake.path, owner="me", deadline_ms=LONG_MS)
    with contextlib.closing(asyncio.new_event_loop()) as first:
        first.set_exception_handler(lambda *_: None)  # Its worker is destroyed while pending.
        first.run_until_complete(give_up())
    asyncio.run(go_on())
    assert node.about("held") == [("claim", None), ("release", 7)]


@crowded
async def test_a_connection_with_only_abandoned_requests_is_closed(node, client):
    tasks = [await node.start(client, key) for key in ("held-1", "held-2")]
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    with pytest.raises(BrokenPipeError):
        node.grant("held-1")


@crowded
async def test_a_break_leaves_unknown_only_what_was_sent(node, client):
    tasks = [asyncio.create_task(client.claim(f"held-{number}", ttl_ms=TTL_MS))
             for number in range(IN_FLIGHT_MAX)]
    await until(lambda: len(node.waiting) == IN_FLIGHT_MAX + 1)
    queued = asyncio.create_task(client.claim("free", ttl_ms=TTL_MS))
    with pytest.raises(UnavailableError):
        await client.claim("late", ttl_ms=TTL_MS, deadline_ms=20)
    node.waiting["held-0"][0].socket.shutdown(socket.SHUT_RDWR)
    ends = await asyncio.gather(*tasks, return_exceptions=True)
    assert {type(end) for end in ends} == {UnknownError}
    assert await queued and node.about("late") == []


@crowded
async def test_waits_bulk_calls_and_renewals_keep_apart(node, client):
    shared = await node.start(client, "held")
    waiting = await node.start(client, "held-wait", wait_ms=50_000)
    assert all(await asyncio.gather(*(client.renew(key, ttl_ms=TTL_MS) for key in "abc")))
    with contextlib.suppress(UnknownError):  # The fake answers for one key only.
        await client.claim_many(map(str, range(100)), ttl_ms=TTL_MS)
    busy = {node.connection_of("held"), node.connection_of("held-wait")}
    others = {one for one, _, names in node.fake.requests if "held" not in names.get("key", "")}
    assert len(busy) == 2 and busy.isdisjoint(others)
    node.grant("held")
    node.grant("held-wait")
    assert await shared and await waiting


@pytest.mark.parametrize("turns", range(1, 8))
def test_a_loop_that_ends_among_shared_claims_leaves_no_lease(node, client, turns):
    async def main():
        async def claim(key):
            await ours.claim(key, ttl_ms=TTL_MS)
            granted.add(key)

        ours = aio.Client(node.socket_path, namespace=client.namespace, owner="me")
        tasks.extend(asyncio.create_task(claim(f"{number}")) for number in range(40))
        for _ in range(turns):
            await asyncio.sleep(0.001 * (turns % 2))

    tasks, granted = [], set()
    asyncio.run(main())
    keys = [f"{number}" for number in range(40)]
    assert {lease.key for lease in client.owners(keys) if lease} == granted
