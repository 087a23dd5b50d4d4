"""What only an event loop has: cancellation, async callbacks, no threads. See also faces.py."""

import asyncio
import contextlib
import functools
import inspect
import random
import threading
import time

import pytest

import tenure
from keeper_bed import KEPT_MS, LONG_MS, WAIT_S
from tenure import EventKind, Kind, aio

pytestmark = pytest.mark.usefixtures("each_loop")

CANCELLED = 1000
STEPS_MIN = 2


def on_loop(test):
    """Runs it with an asyncio `client` and a `keeper`; no task may fail or be left behind."""
    async def main(node, space, given):
        failures = []
        asyncio.get_running_loop().set_exception_handler(lambda _, said: failures.append(said))
        async with aio.Client(node.socket_path, namespace=space, owner="me") as client:
            async with aio.Keeper(client) as keeper:
                await test(client, keeper, **given)
        await until(lambda: len(asyncio.all_tasks()) == 1)
        assert failures == []

    def run(node, space, **given):
        asyncio.run(main(node, space, given))

    others = list(inspect.signature(test).parameters.values())[2:]
    ours = list(inspect.signature(run).parameters.values())[:2]
    run.__signature__ = inspect.Signature(ours + others)
    return run


async def until(condition):
    end_s = time.monotonic() + WAIT_S
    while not (await result if inspect.isawaitable(result := condition()) else result):
        assert time.monotonic() < end_s
        await asyncio.sleep(0.002)


async def is_free(client, key):
    return await client.owner(key) is None


async def was_cancelled(task):
    await asyncio.wait([task])
    return task.cancelled() or (task.result() and False)


def acquire(how, client, keeper, key):
    async def teardown():
        return await client.teardown(key, ttl_ms=LONG_MS)

    return {
        "claim": lambda: client.claim(key, ttl_ms=LONG_MS, wait_ms=2000),
        "keeper": lambda: keeper.claim(key, ttl_ms=LONG_MS),
        "lock": lambda: client.lock(key, ttl_ms=LONG_MS).acquire(),
        "teardown": teardown,
    }[how]()


def test_both_clients_have_the_same_verbs():
    def verbs(kind):
        return {name: list(inspect.signature(getattr(kind, name)).parameters)
                for name in dir(kind) if name[0] != "_" and callable(getattr(kind, name))}

    ours = verbs(aio.Client)
    assert verbs(tenure.Client) == {name: ours[name] for name in ours
                                    if name not in ("follow", "run", "run_acquire", "run_jobs")}
    assert inspect.iscoroutinefunction(aio.Client.claim)
    assert not inspect.iscoroutinefunction(inspect.unwrap(tenure.Client.claim))


@pytest.fixture
def unhurried(monkeypatch):
    """Lifts the limit on the cleanup of a cancelled call, which test_cancel_timing.py tests."""
    monkeypatch.setattr("tenure._internal.rpc.driver._RELEASE_NS_MAX", int(WAIT_S * 10**9))


@pytest.mark.slow
@pytest.mark.usefixtures("unhurried")
@on_loop
async def test_of_a_thousand_cancelled_claims_none_holds_its_key(client, keeper):
    cancelled, granted = [], []

    async def work(worker):
        span_s = 0.01
        while len(cancelled) < CANCELLED:
            key = f"{worker}-{len(cancelled)}-{len(granted)}"
            how = random.choice(["claim", "keeper"])
            task = asyncio.create_task(acquire(how, client, keeper, key))
            await asyncio.sleep(random.uniform(0, span_s))
            task.cancel()
            is_cancelled = await was_cancelled(task)
            (cancelled if is_cancelled else granted).append(key)
            span_s *= 1.05 if is_cancelled else 0.8  # follows how long a claim takes here

    await asyncio.gather(*map(work, range(16)))
    await asyncio.sleep(1)
    assert {lease.key async for lease in client.leases()} == set(granted)
    assert granted and not any(map(keeper.holds, cancelled))


@pytest.mark.parametrize("again", [False, True], ids=["once", "at_every_await"])
@pytest.mark.parametrize("how", ["claim", "keeper", "lock", "teardown"])
@pytest.mark.slow
@on_loop
async def test_a_cancellation_at_each_step_leaves_no_lease(client, keeper, how, again, monkeypatch):
    """The loop stands still between steps, so the node's answer is there at the next one. Cancel
    scopes, as Starlette has them, cancel again at every await."""
    # No step is skipped.
    monkeypatch.setattr("tenure._internal.rpc.tasks.is_ready", lambda *_: False)
    for steps in range(1, 100):
        key = f"key-{steps}"
        task = asyncio.create_task(acquire(how, client, keeper, key))
        for _ in range(steps):
            await asyncio.sleep(0)
            time.sleep(0.01)
        while task.cancel() and again:
            await asyncio.sleep(0)
        if not await was_cancelled(task):
            break
        await until(functools.partial(is_free, client, key))
        assert not keeper.holds(key)
    assert steps > STEPS_MIN and not task.cancelled()
    if how in ("lock", "teardown"):
        await (task.result().release() if how == "lock" else task.result().end())


@pytest.mark.parametrize("how", ["claim", "lock"])
@on_loop
async def test_a_cancelled_waiter_does_not_get_the_key(client, keeper, how):
    await client.claim("box", ttl_ms=LONG_MS, owner="you")
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(acquire(how, client, keeper, "box"), 0.1)
    await client.release("box", owner="you")
    assert (await client.claim("box", ttl_ms=LONG_MS, owner="next", wait_ms=4000)).ok


@pytest.mark.parametrize("how", ["lock", "teardown", "promote", "release"])
@on_loop
async def test_a_block_that_is_cancelled_at_every_await_releases(client, keeper, how):
    entered = asyncio.Event()

    async def hold():
        async with contextlib.AsyncExitStack() as stack:
            if how == "release":
                await keeper.claim("box", ttl_ms=LONG_MS)
                stack.push_async_callback(keeper.release, "box")
            elif how == "promote":
                reservation = await stack.enter_async_context(await keeper.reserve("box"))
                await stack.enter_async_context(reservation.promote(ttl_ms=LONG_MS))
            else:
                await stack.enter_async_context(getattr(client, how)("box", ttl_ms=LONG_MS))
            entered.set()
            await asyncio.sleep(WAIT_S)

    task = asyncio.create_task(hold())
    await entered.wait()
    assert not await is_free(client, "box")
    while task.cancel():
        await asyncio.sleep(0)
    await until(lambda: is_free(client, "box"))
    await until(lambda: keeper.claim("box", ttl_ms=LONG_MS))


@on_loop
async def test_a_lock_excludes_tasks_and_nothing_starts_a_thread(client, keeper):
    before, steps = set(threading.enumerate()), []
    lock = client.lock("box", ttl_ms=LONG_MS)

    async def work():
        async with lock as lease:
            steps.append(lease.token)
            await keeper.claim("other", ttl_ms=KEPT_MS)
            assert set(threading.enumerate()) <= before
            steps.append(lease.token)

    async with client.teardown("gone", ttl_ms=KEPT_MS), client.watch(prefix="box") as watch:
        assert isinstance(await anext(watch), tenure.ListAgain)
        await asyncio.gather(*(work() for _ in range(10)))
        assert (await anext(watch)).token == steps[0]
    assert steps == sorted(steps) and len(set(steps)) == 10


@on_loop
async def test_callbacks_may_be_async_and_a_listener_may_close_its_keeper(client, _):
    heard = []

    async def listen(event):
        heard.append(event.kind)
        if event.kind is EventKind.SAFE:
            raise asyncio.CancelledError  # as from a task that it has awaited
        await keeper.drop(event.verdict, lambda: client.claim("dropped", ttl_ms=LONG_MS))
        await keeper.close()

    keeper = aio.Keeper(client, on_event=listen)
    await keeper.claim("box", ttl_ms=LONG_MS)
    await client.take("box", ttl_ms=LONG_MS, owner="you")
    await until(lambda: keeper.is_closed)
    assert heard == [EventKind.SAFE, EventKind.LOST] and not await is_free(client, "dropped")


@on_loop
async def test_shutdown_awaits_its_stop_and_reports_what_that_raises(client, keeper):
    reported, kinds = [], []
    asyncio.get_running_loop().set_exception_handler(lambda _, said: reported.append(said))

    async def stop(namespace, key, deadline_ns):
        kinds.append((await client.take(key, ttl_ms=LONG_MS, owner="you")).kind)
        raise LookupError(key)

    await keeper.claim_many(["a", "b"], ttl_ms=LONG_MS)
    assert await client.shutdown(keeper, stop=stop) == 0
    assert kinds == [Kind.TEARDOWN] * 2
    assert [said["exception"].args for said in reported] == [("a",), ("b",)]


@on_loop
async def test_a_key_is_not_reusable_from_the_question_whether_it_is_idle(client, keeper):
    await keeper.claim("box", ttl_ms=LONG_MS)
    assert keeper.reusable("box")
    async with await keeper.reserve("box", lambda: not keeper.reusable("box")):
        assert not keeper.reusable("box")
    assert keeper.reusable("box")


@pytest.mark.slow
@on_loop
async def test_another_task_may_close_a_watch(client, _):
    watch = client.watch()
    await anext(watch)
    waiting = asyncio.ensure_future(anext(watch, "ended"))
    await asyncio.sleep(0.01)
    watch.close()
    assert (await client.hello()).values and await waiting == "ended"


def test_a_client_serves_one_loop_after_the_other_and_holds_up_none(node, space):
    client = aio.Client(node.socket_path, namespace=space)

    async def leave_open():
        await aio.Keeper(client, on_event=lambda event: None).claim("a", ttl_ms=LONG_MS)
        await client.lock("b", ttl_ms=LONG_MS).acquire()

    asyncio.run(leave_open())
    assert asyncio.run(client.count()).count == 2
    asyncio.run(client.close())
    with pytest.raises(RuntimeError, match="no event loop is running"):
        aio.Keeper(client)
