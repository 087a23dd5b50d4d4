"""A `Lock` has the methods of other Python locks, and each block releases only its own lease."""

import asyncio
import contextlib
import queue
from datetime import timedelta

import pytest

import tenure
from client_bed import in_threads
from keeper_bed import LONG_MS, SHORT_MS, WAIT_S
from tenure import InvalidError, LockLostError, LockNotHeldError
from test_aio import on_loop


def lose(client):
    client.take("box", ttl_ms=LONG_MS, owner="you")
    client.release("box", owner="you")


def by_with(lock):
    with lock as lease:
        yield lease


def by_exit_stack(lock):
    with contextlib.ExitStack() as stack:
        yield stack.enter_context(lock)


def by_lease(lock):
    yield (lease := lock.acquire())
    lease.release()


@pytest.mark.parametrize("loser_ends_first", [True, False])
@pytest.mark.parametrize("hold", [by_with, by_exit_stack, by_lease])
def test_a_generator_releases_only_its_own_lease(client, hold, loser_ends_first):
    lock = client.lock("box", ttl_ms=LONG_MS)
    loser, holder = hold(lock), hold(lock)
    next(loser)
    lose(client)
    lease = next(holder)
    if not loser_ends_first:
        assert list(holder) == [] and not lock.locked()
    with pytest.raises(LockLostError):
        next(loser)
    assert lease.holds() == lock.locked() == loser_ends_first
    assert list(holder) == [] and not lock.locked()


@on_loop
async def test_an_async_generator_releases_only_its_own_lease(client, _):
    async def hold():
        async with lock as lease:
            yield lease

    lock = client.lock("box", ttl_ms=LONG_MS)
    loser, holder = hold(), hold()
    await anext(loser)
    await client.take("box", ttl_ms=LONG_MS, owner="you")
    await client.release("box", owner="you")
    lease = await anext(holder)
    await loser.aclose()
    assert lease.holds() and await lock.locked()
    await asyncio.ensure_future(holder.aclose())
    assert not await lock.locked()


@on_loop
async def test_a_refused_teardown_does_not_take_the_place_of_a_granted_one(client, _):
    starting = client.teardown("box", ttl_ms=LONG_MS)
    async with starting as first:
        async with starting as second:
            assert not second.ok
        assert first.holds()
    assert await client.owner("box") is None


def test_it_has_the_methods_of_a_threading_lock(client):
    lock, other = client.lock("box", ttl_ms=LONG_MS), client.lock("box", ttl_ms=LONG_MS)
    assert not lock.locked() and lock.acquire(blocking=False).holds() and other.locked()
    assert other.acquire(False) is False and other.acquire(timeout=0.02) is False
    assert other.acquire(timeout=timedelta(milliseconds=20)) is False
    with pytest.raises(LockNotHeldError):
        other.release()
    in_threads(1, lambda _: lock.release())
    with pytest.raises(RuntimeError):
        lock.release()
    for wrong in ({"timeout": -2}, {"timeout": "1"}, {"blocking": False, "timeout": 1}):
        with pytest.raises(InvalidError, match="timeout"):
            lock.acquire(**wrong)


def test_it_decorates_a_function_but_no_generator(client):
    lock = client.lock("box", ttl_ms=LONG_MS)
    assert lock(lambda key: client.owner(key))("box") is not None and not lock.locked()
    for function in (by_with, asyncio.sleep):
        with pytest.raises(TypeError):
            lock(function)


@on_loop
async def test_the_async_lock_has_the_same_methods(client, _):
    lost = asyncio.Queue()
    lock = client.lock("box", ttl_ms=SHORT_MS, on_lost=lost.put)
    lease = await lock.acquire(blocking=False)
    await client.take("box", ttl_ms=LONG_MS, owner="you")
    assert await asyncio.wait_for(lost.get(), WAIT_S) is lease
    with pytest.raises(LockLostError):
        await lock.release()
    assert await lock.acquire(blocking=False) is False and lost.empty()
    decorate = client.lock("other", ttl_ms=LONG_MS)
    assert await decorate(client.owner)("other") is not None and not await decorate.locked()
    with pytest.raises(TypeError):
        decorate(print)


@pytest.mark.parametrize("acquire", [
    lambda client: client.lock("box", ttl_ms=LONG_MS).acquire(),
    lambda client: client.teardown("box", ttl_ms=LONG_MS),
], ids=["lock", "teardown"])
def test_one_that_nothing_refers_to_stays_held_and_warns(client, acquire):
    with pytest.warns(ResourceWarning, match="'box' was dropped"):
        acquire(client)
    assert client.owner("box") is not None


def test_a_lock_or_its_lease_is_reference_enough(client, recwarn):
    lock = client.lock("box", ttl_ms=LONG_MS)
    lock.acquire()
    lock.release()
    client.lock("box", ttl_ms=LONG_MS).acquire().release()
    assert [one for one in recwarn if "dropped" in str(one.message)] == []


@pytest.mark.parametrize("cause", ["takeover", "silent node", "found at the release"])
def test_a_loss_is_logged_and_called_back_once(cause, caplog):
    lost, is_late = queue.Queue(), cause == "found at the release"
    with tenure.testing.MemoryNode() as node, contextlib.ExitStack() as stack:
        client = stack.enter_context(tenure.Client(node.socket_path, deadline_ms=500))
        lock = client.lock("lost", ttl_ms=LONG_MS if is_late else SHORT_MS, on_lost=lost.put)
        with pytest.raises(LockLostError), lock as lease:
            if cause == "silent node":
                stack.enter_context(node.silent())
            else:
                client.take("lost", ttl_ms=LONG_MS, owner="you")
            assert is_late or lost.get(timeout=WAIT_S) is lease
    assert list(lost.queue) == [lease] * is_late
    assert sum("lost the lock on 'lost'" in line for line in caplog.messages) == 1


@pytest.mark.parametrize("options", [{}, {"fair": False}, {"fair": True}, {"shared": True}])
async def test_an_async_lease_has_the_outcome_of_its_grant(world, options):
    async with world.client().lock("box", ttl_ms=300, **options) as lease:
        await world.at(1000)
    assert (lease.outcome.kind.name, lease.outcome.token) == ("GRANTED", lease.token)
