"""A gateway against itself: its reaper and its acquires are one owner to the node, and must not get
one sandbox both."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest

from fake_node import FakeNode, Peer
from keeper_bed import LONG_MS, WAIT_S, Gateway
from tenure import EventKind, InvalidError, Kind, Reservation, State, UnavailableError
from tenure.testing import MemoryNode

ROUNDS = 1000


def reserve(gateway: Gateway, key: str = "box") -> Reservation:
    reservation = gateway.keeper.reserve(key)
    assert reservation is not None
    return reservation


def test_a_reserved_key_is_refused_and_the_others_are_not(gateway: Gateway) -> None:
    keys = ["a", "box", "held", "box", "b"]
    gateway.take_away("held")
    with reserve(gateway):
        assert gateway.keeper.reserve("box") is None
        outcomes = gateway.keeper.claim_many(keys, ttl_ms=LONG_MS)
        assert [one.key for one in outcomes] == keys
        assert [one.kind for one in outcomes] == [
            Kind.GRANTED, Kind.TEARDOWN, Kind.HELD, Kind.TEARDOWN, Kind.GRANTED
        ]
        holder = outcomes[1].holder
        assert holder is not None and (holder.owner, holder.state) == ("gateway-a", State.DEL)
        for acquire in (gateway.keeper.claim, gateway.keeper.take):
            assert acquire("box", ttl_ms=LONG_MS).kind is Kind.TEARDOWN
        assert not gateway.keeper.holds("box")
        assert gateway.claimed_by_other("box") is Kind.GRANTED  # nobody asked the node
        gateway.other.release("box")
    gateway.claim("box")


def test_what_is_reserved_is_not_asked_of_the_node(fake: FakeNode) -> None:
    with Gateway(fake.path, "default") as gateway, reserve(gateway):
        assert gateway.keeper.claim("box", ttl_ms=LONG_MS).kind is Kind.TEARDOWN
        assert fake.requests == []


def test_what_is_in_use_stays_free(gateway: Gateway) -> None:
    asked: list[str] = []

    def say_no() -> bool:
        asked.append("box")
        return False

    assert gateway.keeper.reserve("box", say_no) is None
    gateway.claim("box")
    assert gateway.keeper.reserve("box", say_no) is None
    assert len(asked) == 2 and gateway.keeper.reusable("box")


def test_a_question_that_fails_reserves_nothing(gateway: Gateway) -> None:
    with pytest.raises(ZeroDivisionError):
        gateway.keeper.reserve("box", lambda: 1 // 0 == 0)
    gateway.claim("box")


def test_acquires_wait_while_it_is_asked(gateway: Gateway) -> None:
    """Still reapable and reserved are one critical section: who comes between sees its end."""
    gateway.claim("box")
    answers: dict[str, object] = {}
    keeper = gateway.keeper

    def ask() -> None:
        answers["reusable"] = keeper.reusable("box")

    def claim() -> None:
        answers["claim"] = keeper.claim("box", ttl_ms=LONG_MS).kind

    comers = [threading.Thread(target=come) for come in (ask, claim)]

    def is_idle() -> bool:
        for comer in comers:
            comer.start()
        for comer in comers:
            comer.join(0.05)  # it would be through by then, if it could
        assert answers == {}
        return True

    reservation = keeper.reserve("box", is_idle)
    for comer in comers:
        comer.join(WAIT_S)
    assert reservation is not None
    assert answers == {"reusable": False, "claim": Kind.TEARDOWN}


def test_what_is_being_acquired_is_left_alone(fake: FakeNode) -> None:
    is_asked, may_answer = threading.Event(), threading.Event()

    def hesitate(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        is_asked.set()
        may_answer.wait(WAIT_S)
        peer.grant(number)

    fake.on_request = hesitate
    with Gateway(fake.path, "default") as gateway:
        claiming = threading.Thread(target=gateway.claim, args=("box",))
        claiming.start()
        assert is_asked.wait(WAIT_S)
        questions: list[int] = []
        assert gateway.keeper.reserve("box", lambda: not questions.append(1)) is None
        assert questions == []  # nobody was asked whether it is idle
        may_answer.set()
        claiming.join(WAIT_S)
        assert gateway.keeper.reusable("box")


def test_its_teardown_keeps_everybody_out(gateway: Gateway) -> None:
    gateway.claim("box")
    gateway.expect(EventKind.SAFE, "box")
    reservation = reserve(gateway)
    assert gateway.keeper.holds("box") and not gateway.keeper.reusable("box")
    with reservation, reservation.promote(ttl_ms=LONG_MS) as teardown:
        assert teardown.ok and not gateway.keeper.holds("box")
        reservation.end()  # the teardown has it now
        with pytest.raises(InvalidError):
            reservation.promote(ttl_ms=LONG_MS)
        assert gateway.claimed_by_other("box") is Kind.HELD
        assert gateway.keeper.claim("box", ttl_ms=LONG_MS).kind is Kind.TEARDOWN
        assert gateway.keeper.reserve("box") is None
    assert gateway.events.empty()  # what one tears down oneself is not lost
    gateway.claim("box")
    with pytest.raises(InvalidError):
        reservation.promote(ttl_ms=LONG_MS)


def test_it_lasts_until_the_marker_is_released(fake: FakeNode) -> None:
    """There is no moment at which an acquire of our own could come between."""
    free: list[bool] = []

    def look(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        if method == "release":
            free.append(gateway.keeper.reserve("box") is not None)
            peer.answer(number, outcomes=[{"outcome": "RELEASED"}])
        else:
            peer.grant(number)

    fake.on_request = look
    with Gateway(fake.path, "default") as gateway:
        reserve(gateway).promote(ttl_ms=LONG_MS).end()
        assert free == [False]
        reserve(gateway).end()


def test_a_refused_teardown_leaves_it_reserved(gateway: Gateway) -> None:
    gateway.take_away("box")
    with reserve(gateway) as reservation:
        teardown = reservation.promote(ttl_ms=LONG_MS)
        assert not teardown.ok and teardown.outcome.kind is Kind.HELD
        assert teardown.end()
        assert gateway.keeper.reserve("box") is None
    reserve(gateway).end()


def test_a_refused_teardown_tells_that_the_lease_is_lost(gateway: Gateway) -> None:
    gateway.claim("box")
    gateway.expect(EventKind.SAFE, "box")
    gateway.take_away("box")
    with reserve(gateway) as reservation:
        assert reservation.promote(ttl_ms=LONG_MS).outcome.kind is Kind.HELD
        assert not gateway.keeper.holds("box")
        assert gateway.expect(EventKind.LOST, "box").is_final


def test_a_release_of_ours_leaves_the_marker(gateway: Gateway) -> None:
    """It comes from a user that has gone, and means the lease."""
    gateway.claim("box")
    with reserve(gateway).promote(ttl_ms=LONG_MS):
        assert gateway.keeper.release("box").kind is Kind.NOT_OWNER
        assert gateway.claimed_by_other("box") is Kind.HELD
    gateway.claim("box")
    assert gateway.keeper.release("box").ok


@pytest.mark.usefixtures("patient")
def test_a_teardown_that_could_not_be_claimed_leaves_the_lease() -> None:
    with MemoryNode() as node, Gateway(node.socket_path, "default") as gateway:
        gateway.claim("box")
        with reserve(gateway) as reservation:
            with node.unavailable(), pytest.raises(UnavailableError):
                reservation.promote(ttl_ms=LONG_MS, deadline_ms=20)
            assert gateway.keeper.holds("box") and not gateway.keeper.reusable("box")
            assert reservation.promote(ttl_ms=LONG_MS).end()
        assert gateway.claimed_by_other("box") is Kind.GRANTED


# --- a user and a reaper that go by the books ---------------------------------------------------


class Books:
    """Who uses the sandbox, and what was done to it."""

    def __init__(self, gateway: Gateway) -> None:
        self.keeper = gateway.keeper
        self.users = 0
        self.stops = 0  # odd while the sandbox is being stopped
        self.served = self.refused = self.hurt = 0
        self.failure: BaseException | None = None
        self.is_over = False

    def use(self) -> None:
        """Comes and goes; whoever is let in must find the sandbox untouched until it goes."""
        try:
            # On a busy machine, all rounds can be over before the reaper has had its turn.
            end_s = time.monotonic() + WAIT_S
            while self.served + self.refused < ROUNDS or (
                self.stops == 0 and time.monotonic() < end_s
            ):
                self.users += 1
                if self.keeper.reusable("box") or self.keeper.claim("box", ttl_ms=LONG_MS).ok:
                    stops = self.stops
                    time.sleep(0)  # lets the reaper run
                    is_held = self.keeper.holds("box")
                    self.hurt += not is_held or stops % 2 == 1 or stops != self.stops
                    self.served += 1
                else:
                    self.refused += 1
                self.users -= 1
                time.sleep(0)
        except BaseException as error:
            self.failure = error
        self.is_over = True

    def reap(self) -> bool:
        """Stops it, if nobody uses it."""
        reservation = self.keeper.reserve("box", lambda: self.users == 0)
        if reservation is None:
            return False
        with reservation, reservation.promote(ttl_ms=LONG_MS) as teardown:
            assert teardown.ok
            self.stops += 1
            time.sleep(0)
            self.stops += 1
        return True


@pytest.fixture
def hasty() -> Iterator[None]:
    """Threads take turns a hundred times as often."""
    before = sys.getswitchinterval()
    sys.setswitchinterval(before / 100)
    yield
    sys.setswitchinterval(before)


@pytest.mark.slow
def test_nobody_is_handed_what_is_being_stopped(hasty: None) -> None:
    with MemoryNode() as node, Gateway(node.socket_path, "default") as gateway:
        books = Books(gateway)
        user = threading.Thread(target=books.use)
        user.start()
        reaped = 0
        while not books.is_over:
            reaped += books.reap()
        user.join(WAIT_S)
        assert books.failure is None
        assert reaped > 0 and books.served > 0 and books.served + books.refused >= ROUNDS
        assert books.hurt == 0
        assert books.reap()  # now it is idle in any case
