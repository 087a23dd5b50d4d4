"""Runs one suite against both clients.

With the face `aio`, the blocking classes that a test makes wrap a `tenure.aio.Client` in place of
their own core, and each call is a task on an event loop in another thread. So all sockets, timers
and workers are those of asyncio. The face `uvloop` does the same on that loop.
"""

import asyncio
import threading
import types

import pytest

import tenure.aio
from tenure._internal.rpc.tasks import Tasks
from tenure._internal.rpc.threads import THREADS
from tenure._internal.rpc.threads import run as run_blocking

MODULES = {
    "test_client_construction", "test_client_deadline", "test_client_replies", "test_client_retry",
    "test_client_verbs", "test_client_waiting", "test_keeper", "test_keeper_release", "test_lock",
    "test_reserve", "test_shutdown", "test_teardown", "test_teardown_exclusion", "test_watch",
    "test_client_snapshot", "test_queue_verbs", "test_fair_lock", "test_election",
}

# These use each way in which the client waits on a loop. test_aio.py runs on both loops too.
UVLOOP_MODULES = {"test_client_deadline", "test_lock", "test_shutdown", "test_watch"}
TOO_SLOW_FOR_UVLOOP = ("a_thousand", "node_that_hangs", "in_real_time")

# Tests with these in their names are about signals, forks and threads. test_aio.py has what
# corresponds to them on an event loop.
BLOCKING_ONLY = ("interrupt", "handler", "signal", "fork", "child", "no_thread", "listener_may",
                 "listener_that_fails", "lost_on_its_way")


class _Runtime(Tasks):
    async def call(self, function):
        """The suite's callbacks block, and call the client."""
        return await asyncio.to_thread(function)

    def report(self, error):
        THREADS.report(error)


class _Client(tenure.aio.Client):
    runtime = _Runtime()


def parametrize(metafunc):
    name = metafunc.function.__name__
    is_once = any(word in name for word in BLOCKING_ONLY)
    if metafunc.module.__name__ in MODULES and not is_once:
        loops = ["aio", "uvloop"] if metafunc.module.__name__ in UVLOOP_MODULES else ["aio"]
        metafunc.parametrize("face", ["blocking", *loops], indirect=True)


def drop_repeats(items):
    """Where a test runs on a real node and on one in memory, asyncio gets only the real one."""
    def is_repeat(item):
        given = item.callspec.params if hasattr(item, "callspec") else {}
        is_on_uvloop = "uvloop" in (given.get("face"), given.get("each_loop"))
        if is_on_uvloop and any(word in item.name for word in TOO_SLOW_FOR_UVLOOP):
            return True
        return given.get("face", "blocking") != "blocking" and given.get("socket_path") == "memory"

    items[:] = [item for item in items if not is_repeat(item)]


def loops_of(name):
    """The module that makes loops of "uvloop", else asyncio."""
    return pytest.importorskip("uvloop") if name == "uvloop" else asyncio


@pytest.fixture(params=["asyncio", "uvloop"])
def each_loop(request, monkeypatch):
    """`asyncio.run` makes a loop of that kind."""
    monkeypatch.setattr("asyncio.events.new_event_loop", loops_of(request.param).new_event_loop)


@pytest.fixture(autouse=True)
def face(request):
    if getattr(request, "param", "blocking") == "blocking":
        yield
        return
    older = set(threading.enumerate()) - {threading.current_thread()}
    loop, failures = loops_of(request.param).new_event_loop(), []
    loop.set_exception_handler(lambda _, context: failures.append(context))
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()

    async def awaited(work):
        return await work

    def run(work):
        # A thread that an earlier test has left, such as a breaker's probe, has a blocking client.
        # Its calls would stop this test's loop.
        if threading.current_thread() in older:
            return run_blocking(work)
        return asyncio.run_coroutine_threadsafe(awaited(work), loop).result()

    async def new_keeper(client, on_event):
        return tenure.aio.Keeper(client, on_event=on_event)

    async def cancel_the_rest():
        while rest := asyncio.all_tasks() - {asyncio.current_task()}:
            for task in rest:
                task.cancel()
            await asyncio.wait(rest)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("tenure._internal.rpc.blocking.run", run)
        for module in ("client", "election", "keeper", "lock", "reservation", "teardown", "watch"):
            patch.setattr(f"tenure.{module}.run", run)
        patch.setattr("tenure.client._Core", _Client)
        patch.setattr("tenure.keeper.core", types.SimpleNamespace(
            Keeper=lambda client, on_event: run(new_keeper(client, on_event))))
        yield
    run(cancel_the_rest())
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()
    assert failures == []
