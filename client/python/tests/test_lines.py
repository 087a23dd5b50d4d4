"""Crowds of waiters in virtual time: how many have a ticket, their order, and what they cost."""

import asyncio
import sys
from dataclasses import dataclass, field
from itertools import islice, pairwise
from operator import is_
from unittest.mock import Mock

import pytest

from tenure import InvalidError, Kind, LockTimeoutError, Permit, TenureError, aio
from tenure._internal.rpc import lines, slots, tasks, wait_for_key
from tenure.testing import Limits
from virtual_time import Fault

pytestmark = pytest.mark.pure

TTL_MS, WAIT_MS = 600_000, 500_000  # A ticket lives for 10 s.
STEP_MS = 20  # The node looks at its waiters every 10 ms.
CROWD = list(range(40))
FRONT = 17  # of the line for a key that admits one holder
FEW = 20

ASKS = {
    "fair lock": lambda client, **how: client.lock("box", **how).acquire(),
    "semaphore": lambda client, **how: client.semaphore("box", limit=1, **how).acquire(),
    "lock": lambda client, **how: client.lock("box", fair=False, **how).acquire(),
}


@pytest.fixture
def remote(monkeypatch):
    """The waits work as at the network port, which the node in memory lacks."""
    monkeypatch.setattr(wait_for_key._Waiter, "_is_remote", lambda _: True)


@pytest.fixture
def few_slots(monkeypatch):
    size = slots._size
    monkeypatch.setattr(slots, "_size", lambda lane: 2 if lane is slots.Lane.WAIT else size(lane))


@pytest.fixture(params=["remote", "few_slots"])
def scarce(request):
    request.getfixturevalue(request.param)


@pytest.fixture(params=["socket", "remote"])
def path(request):
    if request.param == "remote":
        request.getfixturevalue("remote")


class Crowd:
    """Waiters behind the holder of "box". Each notes when it is served, and releases at once."""

    def __init__(self, world):
        self.world, self.holder, self.client = world, world.client("you"), world.client()
        self.tasks, self.served_ms = [], {}

    async def gather(self, call, names=CROWD, step_ms=STEP_MS):
        await self.holder.claim("box", ttl_ms=TTL_MS)
        for name in names:
            self.tasks.append(asyncio.create_task(call(name)))
            if step_ms:
                await self.world.at(self.world.ms + step_ms)
        return self

    async def gather_locks(self, kind, names=CROWD, client=None, step_ms=STEP_MS):
        async def call(name):
            lease = await ASKS[kind](client or self.client, ttl_ms=TTL_MS)
            self.served_ms[name] = self.world.ms
            await lease.release()

        return await self.gather(call, names, step_ms)

    async def burst(self, kind, count):
        """So many locks arrive at once."""
        await self.gather_locks(kind, range(count), step_ms=0)
        await self.world.at(self.world.ms + 200)
        return self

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


async def test_only_the_front_has_tickets_and_all_keep_their_order(world, path):
    crowd = await Crowd(world).gather_locks("fair lock")
    await world.at(55_000)  # Each wait has needed a second call by then.
    assert len(world.node._waiters) == (await crowd.holder.describe("box")).waiting == FRONT
    assert await crowd.drain() <= STEP_MS
    assert list(crowd.served_ms) == CROWD


async def test_readers_and_writers_keep_their_order(world):
    async def call(name):
        async with crowd.client.lock("box", ttl_ms=TTL_MS, shared=name % 2 == 0):
            crowd.served_ms[name] = world.ms

    crowd = Crowd(world)
    await crowd.gather(call, range(100))
    await crowd.drain()
    assert list(crowd.served_ms) == list(range(100))


@pytest.mark.parametrize("kind", ASKS)
async def test_a_hold_in_a_crowd_takes_three_requests(world, scarce, kind):
    """A try, a wait and a release. The node adds one write, which grants the wait."""
    crowd = await Crowd(world).burst(kind, 100)
    await crowd.drain()
    assert len(crowd.served_ms) == 100 and len(world.node.requests) <= 3 * 100 + FEW


async def test_a_long_line_that_stands_still_asks_no_more_than_a_short_one(world, scarce):
    async def requests_in_a_minute(count):
        await crowd.burst("fair lock", count)
        before = len(world.node.requests)
        await world.at(world.ms + 60_000)
        return len(world.node.requests) - before

    crowd = Crowd(world)
    short = await requests_in_a_minute(FEW)
    assert await requests_in_a_minute(100) <= short


async def test_the_tasks_of_a_line_sleep_until_their_turn(world, monkeypatch):
    await Crowd(world).burst("fair lock", 100)
    sleeps, sleep = [], tasks._Waiters.sleep
    monkeypatch.setattr(tasks._Waiters, "sleep", lambda *how: sleeps.append(1) or sleep(*how))
    await world.at(world.ms + 10_000)
    assert len(sleeps) <= 10 * FEW  # Those at the node look for a shutdown each second.


async def test_a_suspend_counts_against_the_wait_of_a_task_in_a_line(world):
    crowd = await Crowd(world).burst("fair lock", FEW)
    late = asyncio.create_task(ASKS["fair lock"](crowd.client, ttl_ms=TTL_MS, wait_ms=20_000))
    await asyncio.sleep(1)
    loop_time = world.loop.time
    world.now_ns += 20 * 10**9
    world.loop.time = lambda: loop_time() - 20
    await asyncio.sleep(1.1)
    assert isinstance(late.exception(), LockTimeoutError)


@pytest.mark.parametrize("kind", ["fair lock", "semaphore"])
async def test_the_waiters_of_a_dead_host_are_not_granted_in_turn(world, remote, kind):
    """The node receives nothing more from the host, and sees no connection close."""
    for _ in range(10):
        asyncio.create_task(ASKS[kind](world.client(), ttl_ms=10_000))
    await world.at(1000)
    world.node.fault = lambda method: Fault.IGNORE
    await world.at(15_100)  # This node renews a ticket until its wait ends, after 5 s.
    world.node.fault = lambda method: None
    assert await world.client("you").acquire("box", ttl_ms=TTL_MS)


async def test_a_remote_wait_without_a_ticket_keeps_its_place_at_the_node(world, remote):
    await Crowd(world).gather_locks("lock", ["lone"])
    await world.at(40_000)
    assert len(world.node.times("claim")) == 3  # the holder's, a try and a wait


async def test_a_lock_joins_a_long_line_without_a_try_that_could_pass_it(world):
    crowd = await Crowd(world).gather_locks("fair lock", range(FEW))
    before = len(world.node.requests)
    late = asyncio.create_task(ASKS["fair lock"](crowd.client, ttl_ms=TTL_MS))
    await world.at(world.ms + 100)
    assert len(world.node.requests) == before
    await crowd.drain()
    await (await late).release()


async def test_locks_wait_in_their_line_while_the_queue_is_full(world):
    world.node._table.limits = Limits(tickets_per_key_max=3)
    crowd = await Crowd(world).burst("fair lock", 100)
    before = len(world.node.requests)
    await world.at(world.ms + 10_000)
    assert len(world.node.requests) - before <= 10 * FRONT
    await crowd.drain()
    assert len(crowd.served_ms) == 100


async def test_a_lock_that_never_gets_a_ticket_times_out(world):
    world.node._table.limits = Limits(tickets_per_key_max=3)
    crowd = await Crowd(world).burst("fair lock", 3)
    began_ms = world.ms
    with pytest.raises(LockTimeoutError):
        await ASKS["fair lock"](crowd.client, ttl_ms=TTL_MS, wait_ms=2500)
    assert world.ms - began_ms == pytest.approx(2500, abs=STEP_MS)


@pytest.mark.parametrize("kind", ["fair lock", "semaphore"])
async def test_a_crowd_comes_back_from_a_short_outage_in_its_order(world, path, kind):
    crowd = await Crowd(world).gather_locks(kind)
    await outage(world, 1000)
    await world.at(world.ms + 2000)
    assert len(world.node._waiters) == FRONT
    assert await crowd.drain() <= STEP_MS
    assert list(crowd.served_ms) == CROWD


# The later outage spans the end of a call.
@pytest.mark.parametrize("kind, before_ms", [("lock", 0), ("semaphore", 0), ("fair lock", 35_000)])
async def test_only_the_front_loses_its_order_in_a_long_outage(world, scarce, kind, before_ms):
    crowd = await Crowd(world).gather_locks(kind)
    await world.at(world.ms + before_ms)
    await outage(world, 20_000)
    await world.at(world.ms + 2000)
    assert await crowd.drain() <= STEP_MS
    served = list(crowd.served_ms)
    assert sorted(served[:FRONT]) + served[FRONT:] == CROWD


async def test_a_whole_line_gives_up_on_a_dead_node_together(world):
    crowd = await Crowd(world).burst("fair lock", 100)
    world.node.crash()
    await world.at(world.ms + 140_000)
    assert all(isinstance(task.exception(), TenureError) for task in crowd.tasks)


async def test_a_shutdown_ends_a_whole_line(world):
    crowd = await Crowd(world).burst("fair lock", 60)
    await crowd.client.shutdown()
    assert all(isinstance(task.exception(), InvalidError) for task in crowd.tasks)
    assert (await crowd.holder.describe("box")).waiting == 0


async def test_no_pause_follows_when_the_front_loses_its_tickets(world, scarce):
    """A node withdraws the ticket of a wait whose connection is reset."""
    crowd = await Crowd(world).gather_locks("fair lock")
    for _ in range(3):
        for waiter in list(world.node._waiters._waiters):
            world.node._close(waiter.caller)
        await world.at(world.ms + 1000)
    assert await crowd.drain() <= 100 + STEP_MS


async def test_another_program_waits_only_for_the_front(world, tmp_path):
    (tmp_path / "other").symlink_to(world.node.socket_path)  # Clients of one path share a line.
    crowd = await Crowd(world).gather_locks("fair lock")
    async with aio.Client(tmp_path / "other") as other:
        await crowd.gather_locks("fair lock", ["other"], other)
        await crowd.drain()
    assert list(crowd.served_ms) == [*CROWD[:FRONT], "other", *CROWD[FRONT:]]


@pytest.mark.parametrize("kind", ["lock", "fair lock"])
@pytest.mark.parametrize("burst, ours, theirs", [(0, 6, 4), (0, 12, 4), (8, 6, 4)])
async def test_two_programs_share_a_lock_by_their_numbers_of_waiters(
        world, remote, tmp_path, kind, burst, ours, theirs):
    """The callers of a burst take one turn each."""
    async def work(client, stays):
        while len(served) < 3 * len(callers):
            lease = await ASKS[kind](client, ttl_ms=TTL_MS)
            served.append(client)
            await asyncio.sleep(STEP_MS / 1000)
            await lease.release()
            if not stays:
                break

    (tmp_path / "other").symlink_to(world.node.socket_path)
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


async def test_a_wait_that_ends_behind_the_front_makes_two_calls(world, remote):
    async def call(name):
        wait_ms = WAIT_MS if name != "brief" else 500
        return await crowd.client.acquire("box", ttl_ms=TTL_MS, wait_ms=wait_ms, owner=str(name))

    crowd = Crowd(world)
    await crowd.gather(call, CROWD[:FEW])
    before, began_ms = len(world.node.times("acquire")), world.ms
    assert not await call("brief") and world.ms >= began_ms + 500
    assert len(world.node.times("acquire")) == before + 2
    assert (await crowd.holder.describe("box")).waiting == FRONT


async def test_a_lone_waiter_without_a_slot_polls_ten_times_a_second(world, few_slots):
    crowd = await Crowd(world).fill_slots()
    await crowd.gather_locks("fair lock", ["lone"])
    await world.at(950)
    assert len(world.node.times("acquire")) <= 1 + 10


@pytest.mark.parametrize("kind", ["lock", "fair lock"])
async def test_only_the_first_of_a_line_without_slots_polls(world, few_slots, kind):
    crowd = await Crowd(world).fill_slots()
    await crowd.gather_locks(kind)
    crowd.tasks.pop(0).cancel()  # The second takes over.
    await world.at(world.ms + STEP_MS)
    before = len(world.node.requests)
    await world.at(world.ms + 1000)
    assert 9 <= len(world.node.requests) - before <= 10
    await crowd.drain()
    assert list(crowd.served_ms) == CROWD[1:]


async def test_waiters_for_distinct_keys_make_one_call_each(world):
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
        owner = "a" if name in (10, 30, 32) else str(name)
        await getattr(crowd.client, verb)("box", ttl_ms=TTL_MS, wait_ms=WAIT_MS, owner=owner)
        crowd.served_ms[name] = world.ms
        if owner != "a":
            await crowd.client.release("box", owner=owner)

    crowd = await Crowd(world).fill_slots()
    await crowd.gather(call, CROWD)
    crowd.tasks[30].cancel()
    await crowd.holder.release("box")
    await crowd.tasks[32]
    assert crowd.served_ms[32] - crowd.served_ms[10] <= STEP_MS


async def test_a_final_refusal_ends_a_wait_behind_the_front(world, remote):
    async def call(name):
        how = {"ttl_ms": TTL_MS, "wait_ms": WAIT_MS, "destroy": True, "if_token": 1}
        return await crowd.client.claim("box", owner="you" if name == "stale" else None, **how)

    crowd = Crowd(world)
    await crowd.gather(call, [*CROWD[:FEW], "stale"])
    assert crowd.tasks[-1].result().kind is Kind.STALE


async def test_a_fair_waiter_costs_no_more_in_a_long_line(world, path):
    """Counts the steps in ``lines``."""
    client, steps = world.client(), 0

    def trace(frame, *_):
        nonlocal steps
        steps += frame.f_code.co_filename == lines.__file__
        return trace if frame.f_code.co_filename == lines.__file__ else None

    async def call():
        await (await ASKS["fair lock"](client, ttl_ms=TTL_MS)).release()

    async def steps_each(count):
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


async def test_a_waiter_leaves_from_the_end_without_a_search_of_the_line(world, monkeypatch):
    """A task group cancels its tasks in any order."""
    crowd, compared = await Crowd(world).burst("fair lock", 100), []
    monkeypatch.setattr(lines.Member, "__eq__", lambda *both: compared.append(1) or is_(*both))
    for task in reversed(crowd.tasks):
        task.cancel()
    await asyncio.wait(crowd.tasks)
    assert len(compared) <= FEW
    assert (await crowd.holder.describe("box")).waiting == 0


def test_a_line_may_change_while_a_thread_looks_at_its_front(monkeypatch):
    def islice_and_leave(*how):
        entries = islice(*how)
        line.remove(leaving)
        return entries

    line, members = lines.Line(), [Mock() for _ in range(4)]
    leaving, *_ = [line.add(member) for member in members]
    monkeypatch.setattr(lines, "islice", islice_and_leave)
    assert line.first(2) == members[1:3]
