"""Crowds of equal waiters in virtual time: how many need a connection, their order, their pace."""

import asyncio
import sys
from dataclasses import dataclass, field
from itertools import pairwise

import pytest

from tenure import Kind, LockTimeoutError, Permit, aio
from tenure._internal.rpc import contender, lines, slots

pytestmark = pytest.mark.pure

TTL_MS, WAIT_MS = 600_000, 500_000  # A ticket lives for 10 s.
STEP_MS = 20  # The node looks at its waiters every 10 ms.
CROWD = list(range(40))
FEW = 20

ASKS = {
    "fair lock": lambda client, **how: client.lock("box", **how).acquire(),
    "semaphore": lambda client, **how: client.semaphore("box", limit=1, **how).acquire(),
    "lock": lambda client, **how: client.lock("box", fair=False, **how).acquire(),
}


@pytest.fixture
def network_port(monkeypatch):
    """The lines work as at the network port, which the node in memory lacks."""
    monkeypatch.setattr(contender.Contender, "_is_remote", True)


@pytest.fixture
def remote(network_port, monkeypatch):
    """CROWD makes a long line."""
    monkeypatch.setattr(lines, "_SHORT", 8)


@pytest.fixture
def few_slots(monkeypatch):
    size = slots._size
    monkeypatch.setattr(slots, "_size", lambda lane: 2 if lane is slots.Lane.WAIT else size(lane))


@pytest.fixture(params=["remote", "few_slots"])
def scarce(request):
    request.getfixturevalue(request.param)


class Crowd:
    """Waiters behind the holder of "box". Each notes when it is served, and releases at once."""

    def __init__(self, world):
        self.world, self.holder, self.client = world, world.client("you"), world.client()
        self.tasks, self.served_ms = [], {}

    async def gather(self, call, names=CROWD):
        await self.holder.claim("box", ttl_ms=TTL_MS)
        for name in names:
            self.tasks.append(asyncio.create_task(call(name)))
            await self.world.at(self.world.ms + STEP_MS)
        return self

    async def gather_locks(self, kind, names=CROWD, client=None):
        async def call(name):
            lease = await ASKS[kind](client or self.client, ttl_ms=TTL_MS)
            self.served_ms[name] = self.world.ms
            await lease.release()

        return await self.gather(call, names)

    async def fill_slots(self):
        """Two waits for another key, which never end."""
        await self.holder.claim("other", ttl_ms=TTL_MS)
        self.others = asyncio.gather(
            *(self.client.claim("other", ttl_ms=TTL_MS, wait_ms=WAIT_MS) for _ in range(2)),
            return_exceptions=True)
        return self

    async def drain(self):
        """Returns the longest time for which the key was idle."""
        began_ms = self.world.ms
        await self.holder.release("box")
        await asyncio.gather(*self.tasks)
        times_ms = [began_ms, *self.served_ms.values()]
        return max(after - before for before, after in pairwise(times_ms))


async def outage(world, length_ms):
    """The cluster's clock runs on, as when only this program is cut off."""
    world.node.crash()
    await world.at(world.ms + length_ms)
    world.node.start()
    world.node._clock_offset_ms += length_ms


async def test_few_waiters_of_a_key_wait_at_the_node_and_all_keep_their_order(world, remote):
    crowd = await Crowd(world).gather_locks("fair lock")
    await world.at(55_000)  # Each wait has needed a second call by then.
    assert len(world.node._waiters) <= FEW
    assert await crowd.drain() <= STEP_MS
    assert list(crowd.served_ms)[FEW:] == CROWD[FEW:]


@pytest.mark.parametrize("length_ms", [1000, 12_000])
async def test_all_waiters_for_a_plain_lock_return_to_the_node(world, remote, length_ms):
    crowd = await Crowd(world).gather_locks("lock")
    await outage(world, length_ms)
    await world.at(world.ms + 2000)
    assert len(world.node._waiters) == len(CROWD)
    assert await crowd.drain() <= STEP_MS


@pytest.mark.parametrize("kind", ["fair lock", "semaphore"])
async def test_a_crowd_comes_back_from_an_outage_in_its_order(world, remote, kind):
    crowd = await Crowd(world).gather_locks(kind)
    await outage(world, 1000)
    await world.at(world.ms + 2000)
    assert len(world.node._waiters) <= FEW + 10  # The old front waits beside a new one.
    assert await crowd.drain() <= STEP_MS
    assert list(crowd.served_ms) == CROWD


# The later outage spans the end of a call.
@pytest.mark.parametrize("kind, before_ms", [("semaphore", 0), ("fair lock", 35_000)])
async def test_waiters_whose_tickets_have_expired_rejoin_their_line(world, scarce, kind, before_ms):
    crowd = await Crowd(world).gather_locks(kind)
    await world.at(world.ms + before_ms)
    await outage(world, 20_000)
    assert await crowd.drain() <= 500 + STEP_MS  # the longest pause between attempts to connect
    assert list(crowd.served_ms) == CROWD
    assert crowd.served_ms[CROWD[-1]] - crowd.served_ms[0] <= len(CROWD) * STEP_MS


async def test_waiters_give_way_to_earlier_ones_whose_tickets_have_expired(world, scarce):
    crowd = await Crowd(world).gather_locks("fair lock")
    await outage(world, 9400)  # Only the tickets of the later waiters outlast it.
    await world.at(world.ms + 2000)
    assert await crowd.drain() <= 100 + STEP_MS
    assert list(crowd.served_ms) == CROWD


async def test_a_newcomer_in_an_outage_stays_behind_the_expired_tickets(world, remote):
    crowd = await Crowd(world).gather_locks("fair lock")

    async def come_late():
        await world.at(world.ms + 19_000)
        await crowd.client.acquire("box", ttl_ms=TTL_MS, wait_ms=WAIT_MS)
        crowd.served_ms["late"] = world.ms
        await crowd.client.release("box")

    crowd.tasks.append(asyncio.create_task(come_late()))
    await outage(world, 20_000)
    await crowd.drain()
    assert list(crowd.served_ms) == [*CROWD, "late"]


async def test_no_pause_follows_when_the_front_loses_its_tickets(world, scarce):
    """A node withdraws the ticket of a wait whose connection is reset."""
    crowd = await Crowd(world).gather_locks("fair lock")
    for _ in range(3):
        for waiter in list(world.node._waiters._waiters):
            world.node._close(waiter.caller)
        await world.at(world.ms + 1000)
    assert await crowd.drain() <= 100 + STEP_MS


async def test_a_front_whose_tickets_were_replaced_unnoticed_holds_the_line_up_once(world, remote):
    crowd = await Crowd(world).gather_locks("fair lock")
    for waiter in (await crowd.holder.describe("box")).waiters[:FEW]:
        if any(one.request.owner == waiter.owner.encode() for one in world.node._waiters._waiters):
            await crowd.holder.withdraw("box", owner=waiter.owner)
    began_ms = world.ms
    await crowd.drain()
    assert world.ms - began_ms <= 1000 + len(CROWD) * STEP_MS


async def test_a_waiter_behind_the_front_keeps_its_place_before_other_programs(world, remote):
    crowd = await Crowd(world).gather_locks("fair lock")
    await crowd.gather_locks("semaphore", ["other"], world.client("other"))
    await world.at(12_000)
    await crowd.drain()
    assert list(crowd.served_ms) == [*CROWD, "other"]


@pytest.mark.parametrize("kind", ["lock", "fair lock"])
@pytest.mark.parametrize("burst, ours, theirs", [(0, 6, 4), (0, 12, 4), (0, 30, 9), (8, 6, 4)])
async def test_two_programs_share_a_lock_by_their_numbers_of_waiters(
        world, remote, tmp_path, kind, burst, ours, theirs):
    """A line of nine is short. The callers of a burst take one turn each."""
    async def work(client, stays):
        while len(served) < 3 * len(callers):
            lease = await ASKS[kind](client, ttl_ms=TTL_MS)
            served.append(client)
            await asyncio.sleep(STEP_MS / 1000)
            await lease.release()
            if not stays:
                break

    (tmp_path / "other").symlink_to(world.node.socket_path)  # Clients of one path share a line.
    served, we = [], world.client()
    async with aio.Client(tmp_path / "other") as they:
        callers = [(we, False)] * burst + [(we, True)] * ours + [(they, True)] * theirs
        await asyncio.gather(*(work(*caller) for caller in callers))
    two_rounds = served[len(callers):][:2 * (ours + theirs)]
    assert two_rounds.count(we) == pytest.approx(2 * ours, abs=1)


@pytest.mark.parametrize("verb", ["claim", "acquire"])
@pytest.mark.parametrize("kind", [bytes, bytearray, lambda data: memoryview(bytearray(data))])
async def test_a_wait_takes_any_kind_of_bytes(world, verb, kind):
    client, how = world.client(), {"meta": kind(b"meta"), "identity": kind(b"id")}
    await client.claim("box", ttl_ms=1000, owner="you")
    assert await getattr(client, verb)("box", ttl_ms=TTL_MS, wait_ms=2000, **how)
    lease = await client.owner("box")
    assert (lease.meta, lease.identity) == (b"meta", b"id")


@pytest.mark.parametrize("permits", [False, True])
async def test_a_wait_takes_arguments_that_have_no_hash(world, permits):
    class Text(str):
        __hash__ = None

    class Number(int):
        __hash__ = None

    @dataclass(frozen=True)
    class Tagged(Permit):
        tags: list = field(default_factory=list)

    client = world.client()
    await client.claim("box", ttl_ms=1000, owner="you")
    how = {"permits": [Tagged("pool", limit=Number(2))]} if permits else {"grace_ms": Number(0)}
    ask = client.acquire if permits else client.claim
    assert await ask(Text("box"), ttl_ms=TTL_MS, wait_ms=2000, owner=Text("me"), **how)
    assert (await client.withdraw(Text("box"))).count == 0


async def test_the_waiters_of_a_thread_pool_keep_their_places_in_a_stall(world, network_port):
    crowd = await Crowd(world).gather_locks("fair lock", range(64))
    world.node._tick()
    world.node._clock_offset_ms += 11_000  # The node renews tickets meanwhile, the client does not.
    await crowd.gather_locks("semaphore", ["other"], world.client("other"))
    await crowd.drain()
    assert list(crowd.served_ms) == [*range(64), "other"]


@pytest.mark.parametrize("kind, method", [("fair lock", "acquire"), ("lock", "claim")])
async def test_the_waiters_of_a_thread_pool_do_not_poll(world, network_port, kind, method):
    crowd = await Crowd(world).gather_locks(kind, range(64))
    await crowd.drain()
    assert len(world.node.times(method)) == 2 * 64 + (method == "claim")  # a try and a wait each


async def test_a_wait_that_ends_behind_the_front_makes_two_calls(world, remote):
    async def call(name):
        wait_ms = WAIT_MS if name != "brief" else 500
        return await crowd.client.acquire("box", ttl_ms=TTL_MS, wait_ms=wait_ms, owner=str(name))

    crowd = Crowd(world)
    await crowd.gather(call, CROWD[:FEW])
    before, began_ms = len(world.node.times("acquire")), world.ms
    assert not await call("brief") and world.ms >= began_ms + 500
    assert len(world.node.times("acquire")) == before + 2
    assert (await crowd.holder.describe("box")).waiting == FEW


async def test_a_lone_waiter_without_a_slot_polls_ten_times_a_second(world, few_slots):
    crowd = await Crowd(world).fill_slots()
    await crowd.gather_locks("fair lock", ["lone"])
    await world.at(950)
    assert len(world.node.times("acquire")) <= 1 + 10


async def test_waiters_for_distinct_keys_make_one_call_each(world, remote):
    holder, client, keys = world.client("you"), world.client(), list(map(str, CROWD))
    await holder.claim_many(keys, ttl_ms=TTL_MS)
    waits = asyncio.gather(*(client.acquire(key, ttl_ms=TTL_MS, wait_ms=40_000) for key in keys))
    await world.at(10_000)
    await holder.release_many(keys)
    assert all(await waits) and len(world.node.times("acquire")) == len(keys)


@pytest.mark.parametrize("limit", [30, None])
async def test_a_key_with_many_places_fills_at_once(world, remote, limit):
    async def call(name):
        permits = [Permit("box", limit=limit)]
        await crowd.client.acquire(str(name), ttl_ms=TTL_MS, wait_ms=WAIT_MS, permits=permits)
        crowd.served_ms[name] = world.ms

    crowd = Crowd(world)
    await crowd.gather(call)
    await crowd.holder.release("box")
    await world.at(world.ms + 1)
    assert sorted(crowd.served_ms) == CROWD[:limit]


async def test_waiters_that_repeat_a_call_with_stay_are_served_without_a_pause(world, scarce):
    """Their calls begin in another order than their tickets have."""
    async def call(name):
        how = {"ttl_ms": TTL_MS, "wait_ms": 9000 - 200 * name, "owner": str(name), "stay": True}
        while not await crowd.client.acquire("box", **how):
            pass
        crowd.served_ms[name] = world.ms
        await crowd.client.release("box", owner=str(name))

    crowd = await Crowd(world).fill_slots()
    await crowd.gather(call, CROWD[:30])
    await world.at(9500)
    assert await crowd.drain() <= 100 + STEP_MS
    assert list(crowd.served_ms) == CROWD[:30]


async def test_a_waiter_that_has_withdrawn_queues_at_the_end(world, remote):
    async def call(name):
        how = {"ttl_ms": TTL_MS, "owner": str(name)}
        if name < 25:
            await crowd.client.acquire("box", wait_ms=4000 - 100 * name, stay=True, **how)
            await crowd.client.withdraw("box", owner=str(name))
        await crowd.client.acquire("box", wait_ms=WAIT_MS, **how)
        crowd.served_ms[name] = world.ms
        await crowd.client.release("box", owner=str(name))

    crowd = Crowd(world)
    await crowd.gather(call)
    await world.at(4500)
    assert await crowd.drain() <= STEP_MS


async def test_a_lock_that_has_timed_out_queues_at_the_end(world, remote):
    """Its owner is used again, but its ticket is gone."""
    async def call(name):
        with pytest.raises(LockTimeoutError):
            await ASKS["fair lock"](crowd.client, ttl_ms=TTL_MS, wait_ms=4000 - 100 * name)
        lease = await ASKS["fair lock"](crowd.client, ttl_ms=TTL_MS)
        crowd.served_ms[name] = world.ms
        await lease.release()

    crowd = Crowd(world)
    await crowd.gather(call, CROWD[:35])
    await world.at(4500)
    assert await crowd.drain() <= STEP_MS


@pytest.mark.parametrize("verb", ["claim", "acquire"])
async def test_the_other_waits_of_an_owner_end_with_its_grant(world, scarce, verb):
    async def call(name):
        owner = "a" if name in (10, 12) else str(name)
        await getattr(crowd.client, verb)("box", ttl_ms=TTL_MS, wait_ms=WAIT_MS, owner=owner)
        crowd.served_ms[name] = world.ms
        if owner != "a":
            await crowd.client.release("box", owner=owner)

    crowd = await Crowd(world).fill_slots()
    await crowd.gather(call, CROWD[:13])
    await crowd.holder.release("box")
    await crowd.tasks[12]
    assert crowd.served_ms[12] - crowd.served_ms[10] <= STEP_MS


async def test_a_final_refusal_ends_a_wait_behind_the_front(world, remote):
    async def call(name):
        how = {"ttl_ms": TTL_MS, "wait_ms": WAIT_MS, "destroy": True, "if_token": 1}
        return await crowd.client.claim("box", owner="you" if name == "stale" else None, **how)

    crowd = Crowd(world)
    await crowd.gather(call, [*CROWD[:FEW], "stale"])
    assert crowd.tasks[-1].result().kind is Kind.STALE


@pytest.mark.parametrize("path", ["socket", "network_port"])
async def test_a_fair_waiter_costs_no_more_in_a_long_line(world, request, monkeypatch, path):
    """Counts the steps in ``lines``. At the socket, half of the waiters have a slot."""
    if path == "network_port":
        request.getfixturevalue("remote")
    client, size, steps = world.client(), slots._size, 0

    def trace(frame, *_):
        nonlocal steps
        steps += frame.f_code.co_filename == lines.__file__
        return trace if frame.f_code.co_filename == lines.__file__ else None

    async def call():
        await (await ASKS["fair lock"](client, ttl_ms=TTL_MS)).release()

    async def steps_each(count):
        monkeypatch.setattr(
            slots, "_size", lambda lane: count // 2 if lane is slots.Lane.WAIT else size(lane))
        held = await ASKS["fair lock"](client, ttl_ms=TTL_MS)
        before, tracer = steps, sys.gettrace()
        sys.settrace(trace)
        try:
            crowd = asyncio.gather(*(call() for _ in range(count)))
            await world.at(world.ms + 200)
            await held.release()
            await crowd
        finally:
            sys.settrace(tracer)
        return (steps - before) / count

    assert await steps_each(120) < 1.3 * await steps_each(30)


def test_joining_and_leaving_a_long_line_takes_few_comparisons():
    class Index(int):
        def __eq__(self, other):
            compared.append(other)
            return int(self) == int(other)

    compared, line = [], lines.Line(1, has_rear=True)
    members = [lines.Member(str(number), "box", lambda: None) for number in range(500)]
    for member in members:
        line.put(member)
    for number, member in enumerate(members):
        member.rank = (Index(number), 0)
        line.put(member)
    assert list(line.members()) == members
    for member in members:
        line.remove(member)
    assert len(line) == 0 and len(compared) < 100 * len(members)
