"""A program that ends inside every block of the package: endings.py SOCKET SPACE ENDING.

Each block has a key of its own name. test_endings.py checks how the program exits and what is left.
"""

import asyncio
import contextlib
import gc
import os
import signal
import sys
import threading
import time

import tenure
import tenure.aio

TTL_MS = 600_000
SOCKET, SPACE, ENDING = sys.argv[1:]
kept = []  # What must still be alive when the interpreter exits.


def blocks():
    with tenure.Client(SOCKET, namespace=SPACE) as client, tenure.Keeper(client) as keeper:
        assert keeper.claim("kept", ttl_ms=TTL_MS)
        lock = client.lock("acquired", ttl_ms=TTL_MS)
        with (
            client.lock("lock", ttl_ms=TTL_MS),
            client.semaphore("semaphore", limit=2, ttl_ms=TTL_MS),
            client.election("elected").campaign(ttl_ms=TTL_MS),
            client.teardown("teardown", ttl_ms=TTL_MS),
            keeper.reserve("reserved"),
            keeper.reserve("promoted").promote(ttl_ms=TTL_MS),
            client.watch() as watch,
        ):
            next(watch)
            lock.acquire()
            try:
                for _ in client.leases(limit=1):
                    assert client.count().count == 7
                    print("inside", flush=True)
                    yield
                    return
            finally:
                lock.release()


async def async_blocks():
    client = tenure.aio.Client(SOCKET, namespace=SPACE)
    async with client, tenure.aio.Keeper(client) as keeper:
        assert await keeper.claim("kept", ttl_ms=TTL_MS)
        lock = client.lock("acquired", ttl_ms=TTL_MS)
        async with (
            client.lock("lock", ttl_ms=TTL_MS),
            client.semaphore("semaphore", limit=2, ttl_ms=TTL_MS),
            client.election("elected").campaign(ttl_ms=TTL_MS),
            client.teardown("teardown", ttl_ms=TTL_MS),
            await keeper.reserve("reserved"),
            (await keeper.reserve("promoted")).promote(ttl_ms=TTL_MS),
            client.watch() as watch,
        ):
            await anext(watch)
            await lock.acquire()
            try:
                assert (await client.count()).count == 7
                print("inside", flush=True)
                yield
            finally:
                await lock.release()


inside = contextlib.contextmanager(blocks)
async_inside = contextlib.asynccontextmanager(async_blocks)


def leave_in_child():
    """The child goes on to leave the blocks, and the parent sees that it has released nothing."""
    if (child := os.fork()) == 0:
        sys.exit(0)
    assert os.waitpid(child, 0)[1] == 0
    with tenure.Client(SOCKET, namespace=SPACE) as client:
        assert client.count().count == 7


# --- the blocking client ---


def suspended_generator():
    kept.append(blocks())
    next(kept[0])


def exits():
    with inside():
        sys.exit(3)


def raises():
    with inside():
        raise LookupError


def interrupted():
    with inside():
        signal.raise_signal(signal.SIGINT)


def daemon_thread():
    def hold():
        with inside():
            entered.set()
            threading.Event().wait()

    entered = threading.Event()
    threading.Thread(target=hold, daemon=True).start()
    entered.wait()


def collected():
    cycle = [blocks()]
    cycle.append(cycle)
    next(cycle[0])
    del cycle
    gc.collect()


def collected_on(name):
    """Only the package's thread of that name collects the garbage."""
    def collect(frame, event, _):
        if is_garbage and threading.current_thread().name == name:
            is_garbage.clear()
            gc.collect()
            done.set()

    global TTL_MS
    TTL_MS = 3000  # The workers wake at least once a second.
    is_garbage, done = [], threading.Event()
    gc.disable()
    threading.setprofile(collect)
    cycle = [blocks()]
    cycle.append(cycle)
    next(cycle[0])
    del cycle
    is_garbage.append(True)
    done.wait()
    for thread in threading.enumerate():
        if thread.name in ("tenure-lock", "tenure-teardown", "tenure-keeper"):
            thread.join()


def collected_on_a_locks_thread():
    collected_on("tenure-lock")


def collected_on_the_keepers_thread():
    collected_on("tenure-keeper")


def forks():
    with inside():
        leave_in_child()


def locks_while_the_interpreter_exits():
    def late():
        try:
            yield
        finally:
            with contextlib.suppress(tenure.UnavailableError), client.lock("late", ttl_ms=TTL_MS):
                pass

    client = tenure.Client(SOCKET, namespace=SPACE)
    with inside():
        kept.append(late())
        next(kept[0])


# --- asyncio ---


async def start_holder():
    async def hold():
        async with async_inside():
            entered.set()
            await asyncio.sleep(TTL_MS)

    entered = asyncio.Event()
    kept.append(asyncio.create_task(hold()))
    await entered.wait()
    return kept[-1]


async def suspended_async_generator():
    kept.append(async_blocks())
    await anext(kept[0])


async def collected_async_generator():
    await anext(async_blocks())
    while len(asyncio.all_tasks()) == 1:
        await asyncio.sleep(0)
    await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()})


async def async_exits():
    async with async_inside():
        sys.exit(3)


async def async_raises():
    async with async_inside():
        raise LookupError


async def async_interrupted():
    await start_holder()
    signal.raise_signal(signal.SIGINT)
    await asyncio.sleep(TTL_MS)


async def run_ends():
    await start_holder()


async def cancel_all(holder_first):
    holder = await start_holder()
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in sorted(tasks, key=lambda task: task is holder, reverse=holder_first):
        task.cancel()
        await asyncio.sleep(0)
    await asyncio.wait(tasks)


async def all_cancelled_holder_first():
    await cancel_all(True)


async def all_cancelled_holder_last():
    await cancel_all(False)


async def cancelled_at_every_await():
    holder = await start_holder()
    while holder.cancel():
        await asyncio.sleep(0)


async def cancelled_again_by_the_end_of_run():
    (await start_holder()).cancel()
    await asyncio.sleep(0)


async def times_out():
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(await start_holder(), 0.001)


async def async_forks():
    async with async_inside():
        if (child := os.fork()) == 0:
            os._exit(0)  # asyncio does not support a child that goes on with its parent's loop.
        assert os.waitpid(child, 0)[1] == 0


def loop_in_a_daemon_thread():
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    asyncio.run_coroutine_threadsafe(start_holder(), loop).result()


def hold_in_a_pending_task(loop):
    """The blocks are in the task's own coroutine, which may not suspend when it is destroyed."""
    async def hold():
        client = tenure.aio.Client(SOCKET, namespace=SPACE)
        async with client, tenure.aio.Keeper(client) as keeper:
            assert await keeper.claim("kept", ttl_ms=TTL_MS)
            async with (
                client.lock("lock", ttl_ms=TTL_MS),
                client.semaphore("semaphore", limit=2, ttl_ms=TTL_MS),
                client.teardown("teardown", ttl_ms=TTL_MS),
                await keeper.reserve("reserved"),
                (await keeper.reserve("promoted")).promote(ttl_ms=TTL_MS),
                client.watch() as watch,
            ):
                await anext(watch)
                print("inside", flush=True)
                loop.stop()
                await loop.create_future()

    loop.set_exception_handler(lambda _, said: "destroyed" in said["message"] or print(said))
    kept.append(loop.create_task(hold()))
    loop.run_forever()


def loop_left_open():
    hold_in_a_pending_task(asyncio.new_event_loop())


def loop_closed():
    loop = asyncio.new_event_loop()
    hold_in_a_pending_task(loop)
    loop.close()
    kept.clear()
    gc.collect()


def pending_task_collected():
    async def collect():
        kept.clear()
        gc.collect()
        async with tenure.aio.Client(SOCKET, namespace=SPACE) as client:
            while (await client.count()).count > 1:
                await asyncio.sleep(0.002)

    loop = asyncio.new_event_loop()
    hold_in_a_pending_task(loop)
    loop.run_until_complete(collect())
    loop.close()


# --- waiters: the test holds the key "taken" ---


def interrupted_waiter():
    def interrupt():
        while not client.describe("taken").waiting:
            time.sleep(0.002)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    with tenure.Client(SOCKET, namespace=SPACE) as client, contextlib.suppress(KeyboardInterrupt):
        threading.Thread(target=interrupt, daemon=True).start()
        client.lock("taken", ttl_ms=TTL_MS, shared=True).acquire()


async def run_ends_with_waiters():
    client, permits = tenure.aio.Client(SOCKET, namespace=SPACE), [tenure.Permit("taken")]
    calls = [client.semaphore("taken", limit=1, ttl_ms=TTL_MS).acquire(),
             client.acquire("a", ttl_ms=TTL_MS, wait_ms=TTL_MS, permits=permits),
             tenure.aio.Keeper(client).acquire("b", ttl_ms=TTL_MS, wait_ms=TTL_MS, permits=permits)]
    kept.extend(map(asyncio.create_task, calls))
    while (await client.describe("taken")).waiting < len(calls):
        await asyncio.sleep(0.002)


def loop_closed_with_waiters():
    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda _, said: "destroyed" in said["message"] or print(said))
    loop.run_until_complete(run_ends_with_waiters())
    loop.close()
    kept.clear()
    gc.collect()


if asyncio.iscoroutine(ending := globals()[ENDING]()):
    asyncio.run(ending)
