"""A blocking call of one key on an idle connection, at each step at which it can go otherwise."""

import itertools
import os
import signal
import threading
from datetime import timedelta
from decimal import Decimal

import pytest

from fake_node import BASE, GRANTED, packed
from keeper_bed import LONG_MS, wait_for
from tenure import Client, InvalidError, UnknownError
from tenure._internal.rpc.process import process_stamp
from test_interrupts import interrupted

pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")


@pytest.fixture
def warm(fake):
    """A client that has an idle connection."""
    with Client(fake.path, owner="me", deadline_ms=60_000) as client:
        client.take("first", ttl_ms=1000)
        fake.requests.clear()
        yield client


def test_it_sends_and_returns_what_a_first_call_does(fake):
    def serve(peer, number, method, _):
        holder = {"owner": "you", "state": "own", "token": 1, "ms_left": 2}
        peer.answer(number, outcomes=[{**GRANTED, "holder": holder, "place": 3}], leases=[None])

    fake.on_request = serve
    for call in (lambda c: c.take("a", ttl_ms=1000.0, meta=bytearray(b"m"), identity=b"i"),
                 lambda c: c.claim("ä", ttl_ms=timedelta(seconds=1), namespace="x", owner="o"),
                 lambda c: c.renew("a", ttl_ms=1000, if_token=7, reestablish=True, meta=b""),
                 lambda c: c.heartbeat("a", ttl_ms=1000, if_token=7),
                 lambda c: c.release("a", if_token=0, deadline_ms=50_000),
                 lambda c: c.owner("a", namespace="x")):
        with Client(fake.path, deadline_ms=60_000) as client:
            answers = [call(client), call(client)]
        first, second = ({**vars(one), "deadline_ns": 0} if one else one for one in answers)
        assert first == second
        first, second = ((peer, method, {**names, "deadline_ns": 0})
                         for peer, method, names in fake.requests[-2:])
        assert all(first[2].pop(name) for name in ("client_host", "client_pid", "client_program"))
        first[2].pop("client_pid_namespace", None)  # only in a container
        assert first == second


@pytest.mark.parametrize("field, value", [
    ("key", ""), ("key", 1), ("ttl_ms", Decimal(1000)), ("ttl_ms", 9), ("ttl_ms", None),
    ("namespace", "X"), ("namespace", []), ("owner", ""), ("owner", {}), ("meta", b"m"),
    ("if_token", True), ("reestablish", 0), ("deadline_ms", 9)])
def test_a_call_that_was_accepted_before_excuses_no_argument(fake, warm, field, value):
    warm.renew("a", ttl_ms=1000)
    with pytest.raises(InvalidError) as caught:
        warm.renew(**{"key": "a", "ttl_ms": 1000, field: value})
    assert caught.value.field == field and fake.methods() == ["renew"]


def reply(number, **names):
    return packed(1, number, None, {**BASE, "outcomes": [GRANTED], **names})


@pytest.mark.parametrize("serve", [
    lambda peer, number: peer.socket.sendall(reply(number, filler=bytes(5000))),
    lambda peer, number: peer.socket.sendall(reply(number + 1, index=9) + reply(number)),
    lambda peer, number: threading.Timer(1.1, peer.grant, [number]).start(),
], ids=["long", "behind another", "after a slice"])
def test_an_unusual_reply_is_read_and_nothing_is_sent_twice(fake, warm, serve):
    fake.on_request = lambda peer, number, *_: serve(peer, number)
    assert warm.take("a", ttl_ms=1000).position.index == 1
    assert fake.methods() == ["take"] and fake.connections == 1


def test_a_refusal_that_may_pass_is_retried_on_the_same_connection(fake, warm):
    def serve(peer, number, *_):
        if len(fake.requests) == 1:
            return peer.refuse(number, "UNAVAILABLE", "NO_LEADER")
        return peer.grant(number)

    fake.on_request = serve
    assert warm.take("a", ttl_ms=1000).ok
    assert fake.methods() == ["take", "take"] and fake.connections == 1


def test_a_write_whose_connection_breaks_is_not_repeated(fake, warm):
    fake.on_request = lambda *_: False
    with pytest.raises(UnknownError) as caught:
        warm.take("a", ttl_ms=1000)
    assert caught.value.status == "LINK_LOST" and fake.methods() == ["take"]


def test_what_a_broken_reply_has_granted_is_released_once(fake, warm):
    fake.on_request = lambda peer, number, method, _: (
        peer.socket.sendall(reply(number, place=-1 if method == "take" else 0)))
    with pytest.raises(UnknownError):
        warm.take("a", ttl_ms=1000)
    assert fake.methods() == ["take", "release"]


@pytest.mark.slow
@pytest.mark.parametrize("is_long", [False, True], ids=["short reply", "long reply"])
def test_an_interrupt_at_any_step_leaves_no_lease_and_no_slot(client, monkeypatch, is_long):
    if is_long:
        monkeypatch.setattr("tenure._internal.protocol.reader._SHORT_LEN", 8)
    lanes = client._core._pool.lanes(process_stamp()).values()
    for step in itertools.count():
        key = f"key-{step}"
        client.take("warm", ttl_ms=LONG_MS)
        if not interrupted(step, lambda: client.take(key, ttl_ms=LONG_MS)):
            break
        wait_for(lambda: client.owner(key) is None, f"{key} is released")
        assert not any(lane.in_use for lane in lanes), step
    assert step > 50 and client.owner(key) is not None


def test_a_child_forked_on_top_of_it_leaves_the_answer_to_the_parent(fake, warm):
    parent, reaped, statuses = os.getpid(), threading.Event(), []

    def on_signal(*_):
        if child := os.fork():
            statuses.append(os.waitpid(child, 0)[1])
            reaped.set()

    def serve(peer, number, *_):
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        reaped.wait(60)
        peer.grant(number)

    fake.on_request, before = serve, signal.signal(signal.SIGUSR1, on_signal)
    try:
        assert warm.take("a", ttl_ms=1000).token == 7
    except UnknownError:
        if os.getpid() == parent:
            raise
        os._exit(0)
    finally:
        if os.getpid() != parent:
            os._exit(1)
        signal.signal(signal.SIGUSR1, before)
    assert statuses == [0] and fake.methods() == ["take"] and fake.connections == 1
