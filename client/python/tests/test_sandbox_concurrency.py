"""The pool and its event loop: races with its own reaper, cancellation, threads and forks."""

import asyncio
import concurrent.futures
import os
import signal
import threading

import pytest
from sandbox_bed import ID, PAIR, Gate, Handle, async_face, on_faces, until, warm

from tenure import aio
from tenure.sandbox import ClosedError, Config, Health, MemoryBackend, NotReadyError, Pool
from tenure.sandbox.registry import Registry
from tenure.testing import MemoryNode


def hold_up(monkeypatch, kind, method):
    """A gate before that method of the client."""
    gate, original = Gate(), getattr(kind, method)

    async def held_up(*arguments, **options):
        await gate()
        return await original(*arguments, **options)
    monkeypatch.setattr(kind, method, held_up)
    return gate


async def cancel(task):
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


@async_face
async def test_a_reserved_sandbox_is_not_adopted_before_its_marker_is_claimed(bed):
    with pytest.MonkeyPatch.context() as monkeypatch:
        pool = bed.pool(ready_timeout_ms=10)
        gate = hold_up(monkeypatch, aio.Reservation, "promote")
        bed.backend.new_health = Health.STARTING
        acquire = asyncio.create_task(pool.acquire(*PAIR))
        await gate.reached()
        bed.peer.release(ID, owner=pool.owner_id)
        bed.pass_grace()
        await pool.reconcile()
        assert bed.lease() is None
        gate.is_open = True
        with pytest.raises(NotReadyError):
            await acquire
    assert not bed.backend.instances


@async_face
async def test_an_acquire_does_not_get_what_its_own_reaper_has_reserved(bed):
    with pytest.MonkeyPatch.context() as monkeypatch:
        gate, pool = hold_up(monkeypatch, aio.Reservation, "promote"), bed.pool(idle_timeout_ms=0)
        old = await warm(pool)
        await gate.reached()
        acquire = asyncio.create_task(pool.acquire(*PAIR))
        await asyncio.wait([acquire], timeout=0.05)
        gate.is_open = True
        assert (await acquire).instance.incarnation != old.instance.incarnation


@async_face
async def test_the_reaper_asks_again_whether_a_sandbox_is_idle(bed):
    with pytest.MonkeyPatch.context() as monkeypatch:
        gate, pool = hold_up(monkeypatch, aio.Keeper, "reserve"), bed.pool(idle_timeout_ms=0)
        await warm(pool)
        await gate.reached()
        sandbox = await pool.acquire(*PAIR)
        gate.is_open = True
        await asyncio.sleep(0.05)
    assert sandbox.holds() and "stop" not in bed.backend.log


@async_face
async def test_no_stop_is_sent_once_the_marker_is_gone(bed):
    pool = bed.pool(ttl_ms=500)
    sandbox = await warm(pool)
    with pytest.MonkeyPatch.context() as monkeypatch:
        gate = hold_up(monkeypatch, Registry, "end_turns")
        destroy = asyncio.create_task(pool.destroy(sandbox.instance))
        await gate.reached()
        bed.pass_grace()
        await asyncio.sleep(0.5)
        gate.is_open = True
        assert not await destroy
    assert "stop" not in bed.backend.log


@async_face
async def test_readiness_is_polled_without_blocking_the_loop(bed):
    bed.backend.new_health = Health.STARTING
    acquire = asyncio.create_task(bed.pool().acquire(*PAIR))
    await until(lambda: bed.backend.finds >= 4)
    assert not acquire.done()
    bed.backend.change(health=Health.READY)
    assert (await acquire).holds()


@async_face
async def test_a_slow_health_check_holds_up_neither_the_loop_nor_other_threads(bed):
    pool, gate = bed.pool(), Gate()
    await warm(pool)
    bed.backend.before["find"] = lambda key: gate() if key == ID else asyncio.sleep(0)
    slow = asyncio.create_task(pool.acquire(*PAIR))
    await gate.reached()
    assert (await pool.acquire("bob", "thread-1")).holds() and not slow.done()
    gate.is_open = True
    assert (await slow).holds()


@async_face
async def test_waiting_for_a_lock_takes_no_thread_executor_or_file(bed):
    def refuse(*arguments, **_):
        raise AssertionError(f"the async pool has called this with {arguments}")
    pool = bed.pool()
    await warm(pool, "imports", "are done")
    with pytest.MonkeyPatch.context() as monkeypatch:
        for name in ("threading.Thread.start", "asyncio.BaseEventLoop.run_in_executor",
                     "builtins.open", "os.open", "time.sleep"):
            monkeypatch.setattr(name, refuse)
        turns = await asyncio.gather(*(warm(pool) for _ in range(40)))
        assert await pool.destroy(turns[0].instance)


@async_face
async def test_a_cancelled_waiter_frees_no_lock_leaves_none_and_blocks_no_successor(bed):
    pool, gate = bed.pool(idle_timeout_ms=0), Gate()
    bed.backend.before["create"] = gate
    first, second, third = (asyncio.create_task(pool.acquire(*PAIR)) for _ in range(3))
    await gate.reached()
    await cancel(second)
    await asyncio.sleep(0.05)
    assert gate.waiting == 1 and bed.backend.finds == 1  # the first one still has the lock
    gate.is_open = True
    for sandbox in (await first, await third):
        await sandbox.release()
    await until(lambda: not bed.backend.instances)  # a lock or a turn would keep the reaper away
    assert bed.backend.log == ["create", "close", "close", "stop"]


@async_face
async def test_a_cancelled_acquire_keeps_its_lock_until_the_backend_is_done(bed):
    pool, gate = bed.pool(), Gate()
    bed.backend.new_health, bed.backend.before["create"] = Health.STARTING, gate
    first = asyncio.create_task(pool.acquire(*PAIR))
    await gate.reached()
    await cancel(first)
    second = asyncio.create_task(pool.acquire(*PAIR))
    await asyncio.sleep(0.05)
    assert bed.backend.finds == 1
    bed.backend.before["stop"] = lambda _: asyncio.sleep(0, setattr(
        bed.backend, "new_health", Health.READY))
    gate.is_open = True
    assert (await second).holds() and bed.backend.log == ["create", "stop", "create"]


@async_face
async def test_an_acquire_cancelled_at_any_step_leaves_no_turn(bed):
    pool = bed.pool(idle_timeout_ms=0)
    for steps in range(60):
        acquire = asyncio.create_task(pool.acquire("alice", str(steps)))
        for _ in range(steps):
            await asyncio.sleep(0)
        if not acquire.cancel():
            await acquire.result().release()
    await until(lambda: not bed.backend.instances and bed.count() == 0)


@async_face
async def test_an_acquire_cancelled_just_after_it_has_succeeded_leaves_no_turn(bed):
    acquire = asyncio.create_task(bed.pool(idle_timeout_ms=0).acquire(*PAIR))
    with pytest.MonkeyPatch.context() as monkeypatch:
        loop = asyncio.get_running_loop()
        monkeypatch.setattr(Handle, "__enter__", lambda _: loop.call_soon(acquire.cancel))
        await asyncio.wait([acquire])
    assert acquire.cancelled()
    await until(lambda: bed.backend.log == ["create", "close", "stop"])


@on_faces(Pool)
async def test_blocking_handles_are_opened_and_closed_off_the_loop(bed):
    threads = (await warm(bed.pool())).handle.threads
    assert threads and not threads & {"tenure-pool", "MainThread"}


@pytest.fixture
def pool():
    with MemoryNode() as node:
        config = Config(idle_timeout_ms=0, capacity=3)
        with Pool(backend := MemoryBackend(), config, socket_path=node.socket_path) as made:
            made.backend = backend
            yield made
        assert not backend.instances
    assert "tenure-pool" not in {thread.name for thread in threading.enumerate()}


@pytest.mark.slow
def test_many_threads_share_a_blocking_pool(pool):
    def turn(number):
        with pool.turn("alice", str(number % 5)) as sandbox:
            instances = dict(pool.backend.instances)
            return instances[sandbox.id] == sandbox.instance and len(instances) <= 3
    with concurrent.futures.ThreadPoolExecutor(8) as threads:
        assert all(threads.map(turn, range(100)))


def test_an_interrupted_acquire_leaves_no_turn(pool):
    create, main, interrupted = pool.backend.create, threading.get_ident(), threading.Event()

    async def interrupt(*arguments):
        await asyncio.sleep(0.1)
        signal.pthread_kill(main, signal.SIGUSR1)
        await until(interrupted.is_set)
        return await create(*arguments)
    pool.backend.create = interrupt
    previous = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            pool.acquire(*PAIR)
    finally:
        signal.signal(signal.SIGUSR1, previous)
    interrupted.set()
    pool.acquire(*PAIR).release()
    assert pool.get(ID) is None


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_child_process_cannot_use_or_shut_down_its_parents_pool(pool):
    sandbox = pool.acquire(*PAIR)
    if (child := os.fork()) == 0:
        try:
            pool.acquire(*PAIR)
        except ClosedError:
            os._exit(sandbox.holds() or pool.shutdown())
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0 and sandbox.holds()
