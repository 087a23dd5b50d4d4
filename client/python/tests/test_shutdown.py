"""The end of a gateway: what it held is stopped under a marker or released, what a peer has is left
alone, and nothing hangs."""

from __future__ import annotations

import threading
from collections.abc import Callable

import pytest

from keeper_bed import LONG_MS, WAIT_S, Gateway
from tenure import Client, EventKind, InvalidError, Keeper, Kind

DEADLINE_MS = 20_000


def end(gateway: Gateway, stop: Callable[[str], object]) -> int:
    """With a ``stop`` that wants the key only."""
    return gateway.client.shutdown(
        gateway.keeper, stop=lambda _, key, __: stop(key), deadline_ms=DEADLINE_MS
    )


def test_leases_are_released(gateway: Gateway) -> None:
    for key in ("a", "b", "lost"):
        gateway.claim(key)
    assert gateway.keeper.claim("a", ttl_ms=LONG_MS, namespace="elsewhere").ok
    gateway.take_away("lost")
    assert gateway.client.shutdown(gateway.keeper) == 0
    assert gateway.keeper.is_closed and not gateway.keeper.holds("a")
    assert [gateway.claimed_by_other(key) for key in ("a", "b")] == [Kind.GRANTED] * 2
    assert gateway.other.release("lost").ok  # which was not ours to release
    assert gateway.other.claim("a", ttl_ms=LONG_MS, namespace="elsewhere").ok
    assert gateway.other.release("a", namespace="elsewhere").ok


def test_what_a_peer_has_by_then_is_left_alone(gateway: Gateway) -> None:
    stopped: list[str] = []

    def take_the_rest(key: str) -> None:
        stopped.append(key)
        gateway.take_away("b")

    gateway.claim("a")
    gateway.claim("b")
    assert end(gateway, take_the_rest) == 0
    assert stopped == ["a"]
    assert gateway.other.release("b").ok


def stand_in(gateway: Gateway, socket_path: str, key: str) -> None:
    """The key becomes the lease of another process under our own name."""
    gateway.take_away(key)
    gateway.other.release(key)
    with Client(socket_path, namespace=gateway.client.namespace, owner="gateway-a") as twin:
        assert twin.claim(key, ttl_ms=LONG_MS).ok


def test_another_process_of_our_name_keeps_its_lease(gateway: Gateway, socket_path: str) -> None:
    stopped: list[str] = []

    def stop(key: str) -> None:
        stopped.append(key)
        stand_in(gateway, socket_path, "b")

    gateway.claim("a")
    gateway.claim("b")
    assert end(gateway, stop) == 1
    assert stopped == ["a"]
    assert gateway.claimed_by_other("b") is Kind.HELD


def test_nor_is_it_released(gateway: Gateway, socket_path: str) -> None:
    gateway.claim("a")
    stand_in(gateway, socket_path, "a")
    assert gateway.client.shutdown(gateway.keeper) in (0, 1)  # the keeper may know by now
    assert gateway.claimed_by_other("a") is Kind.HELD


def test_a_stop_that_fails_does_not_keep_the_others_from_it(
    gateway: Gateway, monkeypatch: pytest.MonkeyPatch
) -> None:
    reported: list[object] = []
    monkeypatch.setattr(threading, "excepthook", lambda given: reported.append(given.exc_value))
    failures = {key: RuntimeError(key) for key in ("a", "b")}

    def fail(key: str) -> None:
        raise failures[key]

    gateway.claim("a")
    gateway.claim("b")
    assert end(gateway, fail) == 0
    assert reported == list(failures.values())
    assert gateway.claimed_by_other("a") is Kind.GRANTED


def test_where_a_listener_hangs_nothing_is_closed_and_it_may_be_tried_again(
    socket_path: str, ns: str
) -> None:
    is_told, may_go_on = threading.Event(), threading.Event()

    def hang(_: object) -> None:
        is_told.set()
        may_go_on.wait(WAIT_S)

    with Client(socket_path, namespace=ns) as client:
        keeper = Keeper(client, on_event=hang)
        keeper.claim("a", ttl_ms=LONG_MS)
        assert is_told.wait(WAIT_S)
        assert client.shutdown(keeper, deadline_ms=50) == 1
        assert not keeper.is_closed and keeper.holds("a")
        may_go_on.set()
        assert client.shutdown(keeper) == 0
        assert keeper.is_closed and client.owner("a") is None
        assert client.shutdown(keeper) == 0


def test_without_a_keeper_the_client_is_closed(gateway: Gateway) -> None:
    gateway.claim("a")
    gateway.expect(EventKind.SAFE, "a")
    assert gateway.other.shutdown() == 0
    for wrong_ms in (9, 86_400_001):
        with pytest.raises(InvalidError):
            gateway.client.shutdown(gateway.keeper, deadline_ms=wrong_ms)
    assert gateway.keeper.holds("a")
