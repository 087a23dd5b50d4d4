"""Leases that a keeper holds: renewed, lost, released, and what a child or a signal makes of it."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from client_bed import in_threads
from fake_node import GRANTED, FakeNode, Peer
from keeper_bed import KEPT_MS, LONG_MS, WAIT_S, Gateway, wait_for
from tenure import (
    Client,
    EventKind,
    InvalidError,
    Item,
    Keeper,
    Kind,
    UnavailableError,
    UnknownError,
)
from tenure._internal.keeper.desk import Step


KINDS = {"claim": "GRANTED", "renew": "RENEWED"}


class Signalled(BaseException):
    """Raised by a handler."""


@pytest.fixture
def struck() -> Iterator[None]:
    """SIGUSR1 raises Signalled."""

    def on_signal(*_: object) -> None:
        raise Signalled

    before = signal.signal(signal.SIGUSR1, on_signal)
    yield
    signal.signal(signal.SIGUSR1, before)


def test_a_verdict_counts_until_the_next_acquire(gateway: Gateway) -> None:
    drops: list[int] = []
    token = gateway.claim("box", KEPT_MS)
    for number in range(2):
        gateway.take_away("box")
        event = gateway.expect_loss("box")
        assert event.is_final and event.verdict.token == token
        assert not gateway.keeper.holds("box")
        if number == 0:  # it is acquired again before anybody acts upon that
            gateway.other.release("box")
            token = gateway.claim("box", KEPT_MS)
        is_dropped = gateway.keeper.drop(event.verdict, lambda: drops.append(number))
        assert is_dropped is (number == 1)
        assert gateway.keeper.holds("box") is (number == 0)
    assert drops == [1]


def test_a_loss_is_told_when_it_happens(gateway: Gateway) -> None:
    """Long before the next renewal, in whatever namespace, whether the keeper watches already or
    not yet."""
    for number in range(5):
        space = f"{gateway.client.namespace}-{number % 2}"
        assert gateway.keeper.claim("box", ttl_ms=10 * LONG_MS, namespace=space).ok
        gateway.expect(EventKind.SAFE, "box")
        assert gateway.other.take("box", ttl_ms=LONG_MS, namespace=space).ok
        assert gateway.expect(EventKind.LOST, "box").is_final
        gateway.other.release("box", namespace=space)


def test_a_takeover_is_believed_unasked(fake: FakeNode) -> None:
    """What is asked would wait while thousands are renewed."""
    streams: list[tuple[Peer, int]] = []

    def answer(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        if method == "watch":
            streams.append((peer, number))
            peer.write(2, "changes", {"id": number, "resume": b"0", "changes": []})
        else:
            peer.answer(number, outcomes=[{**GRANTED, "outcome": KINDS[method]}])

    fake.shows_changes = True
    fake.on_request = answer
    with Gateway(fake.path, "default") as gateway:
        gateway.claim("box")
        gateway.expect(EventKind.SAFE, "box")
        wait_for(lambda: "renew" in fake.methods(), "it asks what it missed")
        peer, number = streams[0]
        change = {"change": "transferred", "ns": "default", "key": "box", "owner": "gateway-b",
                  "previous_owner": "gateway-a", "state": "own", "token": 8, "index": 9, "place": 0}
        peer.write(2, "changes", {"id": number, "resume": b"1", "changes": [change]})
        assert gateway.expect(EventKind.LOST, "box").is_final
        assert fake.methods().count("renew") == 1


def test_a_grant_to_our_name_elsewhere_is_a_loss(gateway: Gateway, socket_path: str) -> None:
    """Likewise when another process acquires it under our name. Our own acquires are none."""
    for _ in range(5):
        gateway.claim("box", 10 * LONG_MS)
        assert gateway.keeper.holds("box")
    owner, space = gateway.client.owner_id, gateway.client.namespace
    with Client(socket_path, namespace=space, owner=owner) as twin:
        assert twin.claim("box", ttl_ms=LONG_MS).ok
        assert gateway.expect_loss("box").is_final


def test_a_loss_names_the_present_token(gateway: Gateway) -> None:
    gateway.claim("box")
    assert gateway.expect(EventKind.SAFE, "box").present_token == 0
    taken = gateway.other.take("box", ttl_ms=LONG_MS)
    assert gateway.expect_loss("box").present_token == taken.token


def test_many_are_claimed_in_one_call(gateway: Gateway) -> None:
    gateway.take_away("held")
    keys = [Item("a", meta=b"url"), "held", "b"]
    kinds = [one.kind for one in gateway.keeper.claim_many(keys, ttl_ms=LONG_MS)]
    assert kinds == [Kind.GRANTED, Kind.HELD, Kind.GRANTED]
    assert [gateway.keeper.holds(key) for key in ("a", "held", "b")] == [True, False, True]
    refused = gateway.keeper.claim_many(["c"], ttl_ms=LONG_MS, grace_ms=600_000)
    assert refused[0].kind is Kind.GRACE and not gateway.keeper.holds("c")


def test_a_take_is_held_where_it_was_granted(gateway: Gateway) -> None:
    gateway.take_away("box")
    assert gateway.keeper.take("box", ttl_ms=LONG_MS, namespace=None).ok
    assert gateway.keeper.holds("box") and not gateway.keeper.holds("box", namespace="elsewhere")


def test_claims_and_releases_do_not_cross(gateway: Gateway) -> None:
    """Whatever crosses, nobody believes in what the table has not, and nothing is left there."""

    rounds: list[int] = []

    def work(_: int) -> None:
        for number in range(50):
            gateway.claim("box")
            gateway.keeper.release("box")
            rounds.append(number)

    in_threads(4, work)
    assert len(rounds) == 4 * 50
    assert gateway.other.owner("box") is None
    assert not gateway.keeper.holds("box")


def test_a_stale_release_leaves_the_lease(gateway: Gateway) -> None:
    token = gateway.claim("box")
    assert gateway.keeper.release("box", if_token=token - 1).kind is Kind.STALE
    assert gateway.keeper.holds("box")


def test_who_waits_for_a_release_waits_until_its_deadline(fake: FakeNode) -> None:
    is_asked, may_answer = threading.Event(), threading.Event()

    def hesitate(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        if method == "release":
            is_asked.set()
            may_answer.wait(WAIT_S)
            peer.answer(number, outcomes=[{"outcome": "RELEASED"}])
        else:
            peer.grant(number)

    fake.on_request = hesitate
    with Gateway(fake.path, "default") as gateway:
        releasing = threading.Thread(target=lambda: gateway.keeper.release("box"))
        releasing.start()
        assert is_asked.wait(WAIT_S)
        with pytest.raises(UnavailableError) as caught:
            gateway.keeper.claim("box", ttl_ms=LONG_MS, deadline_ms=20)
        assert caught.value.status == "DEADLINE"
        assert fake.methods() == ["release"]
        may_answer.set()
        releasing.join(WAIT_S)
        gateway.claim("box")


def test_an_unknown_claim_is_not_believed(fake: FakeNode) -> None:
    fake.on_request = lambda *_: False
    with Gateway(fake.path, "default") as gateway:
        with pytest.raises(UnknownError):
            gateway.keeper.claim("box", ttl_ms=LONG_MS)
        assert not gateway.keeper.holds("box")


def test_an_interrupted_claim_leaves_nothing_behind(fake: FakeNode, struck: None) -> None:
    """Or its key could never be released again."""

    def strike(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        fake.on_request = lambda peer, number, *_: peer.grant(number)
        os.kill(os.getpid(), signal.SIGUSR1)

    with Gateway(fake.path, "default") as gateway:
        fake.on_request = strike
        with pytest.raises(Signalled):
            gateway.keeper.claim("box", ttl_ms=LONG_MS)
        assert gateway.keeper.release("box", deadline_ms=1000).ok
        gateway.claim("box")


@pytest.mark.parametrize("call", ["release", "drop", "reserve", "end"])
def test_a_key_is_free_where_the_end_of_a_call_is_interrupted(
    gateway: Gateway, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    gateway.claim("box")
    gateway.take_away("box")
    gateway.keeper.claim("box", ttl_ms=LONG_MS)
    verdict = gateway.expect_loss("box").verdict
    gateway.other.release("box")
    reservation = gateway.keeper.reserve("box") if call == "end" else None
    desk = gateway.keeper._core._engine.desk
    tell = desk.tell

    def strike(_: Step) -> None:
        monkeypatch.setattr(desk, "tell", tell)
        raise Signalled

    monkeypatch.setattr(desk, "tell", strike)
    with pytest.raises(Signalled):
        if call == "release":
            gateway.keeper.release("box")
        elif call == "drop":
            gateway.keeper.drop(verdict, lambda: None)
        elif reservation is not None:
            with reservation:
                pass
        else:
            gateway.keeper.reserve("box", lambda: False)
    gateway.claim("box")


def test_a_fork_in_the_middle_leaves_a_child_that_goes_on(gateway: Gateway) -> None:
    children: list[int] = []

    def fork() -> bool:
        children.append(os.fork())
        if children == [0]:
            signal.alarm(int(WAIT_S))  # for hangs
        return True

    code = 1
    try:
        reservation = gateway.keeper.reserve("box", fork)
    except InvalidError:
        code = 0
    finally:
        if children == [0]:
            os._exit(code)
    assert os.waitpid(children[0], 0)[1] == 0
    assert reservation is not None
    reservation.end()


def test_a_child_process_holds_nothing(gateway: Gateway) -> None:
    gateway.claim("box")
    child = os.fork()
    if child == 0:
        code = 1
        signal.alarm(int(WAIT_S))  # for hangs
        try:
            keeper = gateway.keeper
            try:
                keeper.release("box")
            except InvalidError as error:
                is_held = keeper.holds("box") or keeper.reusable("box")
                reservation = keeper.reserve("box")
                keeper.close()
                is_refused = error.field == "keeper" and reservation is None
                code = 0 if is_refused and not is_held else 2
        finally:
            os._exit(code)
    assert os.waitpid(child, 0)[1] == 0
    assert gateway.keeper.holds("box")


@pytest.mark.parametrize("wrong", [{"ttl_ms": 9}, {"ttl_ms": LONG_MS, "deadline_ms": 9},
                                   {"ttl_ms": LONG_MS, "namespace": "?"}])
def test_what_breaks_a_rule_is_not_sent(fake: FakeNode, wrong: dict[str, Any]) -> None:
    with Gateway(fake.path, "default") as gateway:
        with pytest.raises(InvalidError):
            gateway.keeper.claim("box", **wrong)
        with pytest.raises(InvalidError):
            gateway.keeper.claim([], ttl_ms=LONG_MS)  # type: ignore[arg-type]
        assert fake.requests == []


@pytest.mark.parametrize("failure", [RuntimeError("of a listener"), SystemExit(1)])
def test_a_listener_that_fails_hears_the_next_event(
    gateway: Gateway, monkeypatch: pytest.MonkeyPatch, failure: BaseException
) -> None:
    reported: list[object] = []
    heard = threading.Semaphore(0)

    def hook(given: threading.ExceptHookArgs) -> None:
        reported.append(given.exc_value)
        raise RuntimeError("of a hook")

    monkeypatch.setattr(threading, "excepthook", hook)

    def fail(_: object) -> None:
        heard.release()
        raise failure

    keeper = Keeper(gateway.client, on_event=fail)
    keeper.claim("a", ttl_ms=LONG_MS)
    keeper.claim("b", ttl_ms=LONG_MS)
    assert heard.acquire(timeout=WAIT_S) and heard.acquire(timeout=WAIT_S)
    keeper.close()
    assert reported == [failure, failure]


def test_c8_a_listener_may_close_its_keeper(gateway: Gateway) -> None:
    closed = threading.Event()

    def close(_: object) -> None:
        keeper.close()
        closed.set()

    before = set(threading.enumerate())
    keeper = Keeper(gateway.client, on_event=close)
    teller, = (each for each in set(threading.enumerate()) - before if each.name == "tenure-events")
    keeper.claim("box", ttl_ms=LONG_MS)
    assert closed.wait(WAIT_S) and keeper.is_closed
    teller.join(WAIT_S)
    assert not teller.is_alive()


def test_a_closed_keeper_holds_nothing_and_leaves_no_thread(socket_path: str, ns: str) -> None:
    before = set(threading.enumerate())
    with Client(socket_path, namespace=ns) as client:
        with Keeper(client) as keeper:
            keeper.claim("box", ttl_ms=LONG_MS)
            assert len(set(threading.enumerate()) - before) == 3
        assert keeper.is_closed and not keeper.holds("box")
        with pytest.raises(InvalidError):
            keeper.claim("box", ttl_ms=LONG_MS)
        keeper.close()
        assert client.owner("box") is not None
    wait_for(lambda: set(threading.enumerate()) <= before, "its threads have ended")


def test_a_lost_lease_stays_in_memory_until_it_is_dropped(gateway):
    """The guide tells a listener to call `drop` for this reason."""
    table = gateway.keeper._core._engine.keeping.all
    gateway.claim("a")
    gateway.take_away("a")
    verdict = gateway.expect_loss("a").verdict
    assert len(table) == 1
    assert gateway.keeper.drop(verdict, lambda: None)
    wait_for(lambda: not table, "it is forgotten, once no renewal of it is under way")
