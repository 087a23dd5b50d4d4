"""What one call costs, counted and not timed. The client is bound by the interpreter, and with
threads by its system calls, of which all but getpid hand over the GIL."""

import asyncio
import select
import socket
import sys
import threading

import pytest

from tenure import Client, aio

FUNCTIONS_MAX = 38


def profile(call):
    """(functions of the package that it enters, its system calls but for recv, which C calls)."""
    functions, system_calls = [], []

    def count(frame, event, called):
        if not frame.f_globals.get("__name__", "").startswith("tenure."):
            return
        if event == "call":
            functions.append(frame.f_code.co_name)
        elif event == "c_call" and is_system_call(called):
            system_calls.append(called.__name__)

    sys.setprofile(count)
    try:
        call()
    finally:
        sys.setprofile(None)
    return functions, system_calls


def is_system_call(called):
    if isinstance(called.__self__, socket.socket):
        return called.__name__ != "fileno"
    return called.__qualname__ in ("poll.poll", "getpid")


@pytest.mark.parametrize("verb", ["take", "claim", "acquire", "renew", "heartbeat"])
def test_a_call_on_an_idle_connection_does_little(fake, monkeypatch, verb):
    # One wait, however slow the machine.
    monkeypatch.setattr("tenure._internal.rpc.connection._SLICE_MS", 60_000)
    with Client(fake.path, owner="me", deadline_ms=60_000) as client:
        getattr(client, verb)("a", ttl_ms=1000)
        functions, system_calls = profile(lambda: getattr(client, verb)("a", ttl_ms=1000))
    assert system_calls == ["getpid", "poll", "send", "poll"]
    assert len(functions) <= FUNCTIONS_MAX, functions


def test_a_call_beside_another_thread_does_not_check_its_connection(fake, monkeypatch):
    def serve(peer, number, method, names):
        if names["key"] == "slow":
            asked.set()
            done.wait(60)
        peer.grant(number)
        return names["key"] != "last"

    monkeypatch.setattr("tenure._internal.rpc.connection._SLICE_MS", 60_000)
    asked, done, fake.on_request = threading.Event(), threading.Event(), serve
    with Client(fake.path, owner="me", deadline_ms=60_000) as client:
        other = threading.Thread(target=lambda: client.take("slow", ttl_ms=1000))
        other.start()
        assert asked.wait(60) and client.take("a", ttl_ms=1000)
        _, system_calls = profile(lambda: client.take("last", ttl_ms=1000))
        fake.ended.get(timeout=60)
        assert client.take("after the node has closed the idle connection", ttl_ms=1000)
        done.set()
        other.join()
    assert [name for name in system_calls if name != "getpid"] == ["send", "poll"]


def test_a_short_lock_makes_two_calls_and_leaves_no_thread(fake):
    fake.on_request = lambda peer, number, method, _: peer.grant(
        number, outcome="RELEASED" if method == "release" else "GRANTED")
    with Client(fake.path, deadline_ms=60_000) as client:
        def lock():
            with client.lock("a", ttl_ms=600_000):
                pass

        before = set(threading.enumerate())
        for _ in range(2):
            lock()
            assert "tenure-lock" not in {one.name for one in set(threading.enumerate()) - before}
    assert fake.methods() == ["acquire", "release"] * 2


def test_an_answer_that_comes_within_a_turn_of_the_loop_is_taken_in_the_next(fake):
    answered = threading.Event()

    def answer(peer, number, *_):
        peer.grant(number)
        answered.set()

    async def main():
        async with aio.Client(fake.path) as client:
            task = asyncio.create_task(client.take("a", ttl_ms=1000))
            await asyncio.sleep(0)
            assert answered.wait(10)
            await asyncio.sleep(0)
            assert task.done() and task.result().ok

    fake.on_request = answer
    asyncio.run(main())


def test_the_client_waits_where_poll_was_removed(fake, monkeypatch):
    """As eventlet does."""
    monkeypatch.delattr(select, "poll")
    with Client(fake.path) as client:
        assert client.take("a", ttl_ms=1000).ok and client.take("a", ttl_ms=1000).ok
    assert fake.connections == 1
