"""The contract of a node: what whoever watches is told, and how it goes on after a break."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from nodes import A, B, TTL_MS, Map, Wire


class Watcher:
    """A stream of changes. It has begun when this is made."""

    def __init__(self, socket_path: str, **parameters: object) -> None:
        self.wire = Wire(socket_path)
        self.wire.write([0, 7, "watch", parameters])
        self.resume = b""
        self.changes: list[Map] = []
        self.hear()

    def hear(self) -> None:
        kind, name, told = self.wire.read()
        assert (kind, name, told["id"]) == (2, "changes", 7)
        self.resume = told["resume"]
        self.changes += told["changes"]

    def see(self, count: int) -> list[Map]:
        """The next changes."""
        while len(self.changes) < count:
            self.hear()
        seen, self.changes = self.changes[:count], self.changes[count:]
        return seen


@pytest.fixture
def watch(socket_path: str, ns: str) -> Iterator[Any]:
    """Begins streams, of the test's own namespace unless it is said."""
    with contextlib.ExitStack() as stack:

        def begin(**parameters: object) -> Watcher:
            watcher = Watcher(socket_path, **{"ns": ns, **parameters})
            stack.callback(watcher.wire.close)
            return watcher

        yield begin


def kinds(changes: list[Map]) -> list[tuple[str, str]]:
    return [(one["change"], one["owner"]) for one in changes]


def test_every_change_is_told_in_the_order_of_the_log(wire: Wire, ns: str, watch: Any) -> None:
    watcher = watch()
    asked: Map = {"ns": ns, "ttl_ms": TTL_MS}
    wire.one("claim", "k", owner=A, **asked)
    wire.one("claim", "k", owner=A, **asked)
    taken = wire.one("take", "k", owner=B, **asked)
    wire.one("renew", "k", owner=B, **asked)  # changes nobody's mind
    wire.one("claim", "k", owner=B, destroy=True, **asked)
    wire.one("claim", "k", owner=B, destroy=True, **asked)
    wire.one("release", "k", ns=ns, owner=B)
    wire.one("renew", "k", owner=B, reestablish=True, **asked)
    wire.ask("purge", ns=ns)
    wire.one("claim", "k", ns=ns, owner=A, ttl_ms=10, destroy=True)
    seen = watcher.see(9)
    assert kinds(seen) == [
        ("granted", A), ("regranted", A), ("transferred", B), ("teardown", B), ("released", B),
        ("reestablished", B), ("purged", B), ("teardown", A), ("expired", A),
    ]
    places = [(one["index"], one["place"]) for one in seen]
    assert places == sorted(places)
    transferred = seen[2]
    assert {**transferred, "index": 0, "place": 0} == {
        "change": "transferred", "ns": ns, "key": "k", "owner": B, "previous_owner": A,
        "state": "own", "token": taken["token"], "index": 0, "place": 0,
    }
    assert seen[-1]["state"] == "del" and "previous_owner" not in seen[0]


def test_a_stream_has_only_what_fits(wire: Wire, ns: str, watch: Any) -> None:
    by_key, by_owner = watch(prefix="a/"), watch(owner=A)
    other = f"{ns}-2"
    for space, key, owner in ((other, "a/1", A), (ns, "b", A), (ns, "a/2", B), (ns, "b", B)):
        wire.one("take", key, ns=space, owner=owner, ttl_ms=TTL_MS)
    wire.one("release", "b", ns=ns, owner=B)
    wire.one("take", "a/3", ns=ns, owner=A, ttl_ms=TTL_MS)
    assert [one["key"] for one in by_key.see(2)] == ["a/2", "a/3"]
    assert kinds(by_owner.see(3)) == [("granted", A), ("transferred", B), ("granted", A)]


def test_without_a_namespace_all_are_watched(wire: Wire, ns: str, socket_path: str) -> None:
    watcher = Watcher(socket_path, prefix=ns)
    for space in (ns, "default"):
        wire.one("take", ns, ns=space, owner=A, ttl_ms=TTL_MS)
    assert [one["ns"] for one in watcher.see(2)] == [ns, "default"]
    watcher.wire.close()


def test_what_was_missed_comes_when_the_stream_goes_on(wire: Wire, ns: str, watch: Any) -> None:
    first = watch()
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)
    assert kinds(first.see(1)) == [("granted", A)]
    first.wire.close()
    keys = [f"{number}" for number in range(300)]
    wire.many("claim", keys, ns=ns, owner=B, ttl_ms=TTL_MS)
    second = watch(**{"from": first.resume})
    assert [one["key"] for one in second.see(300)] == keys


def test_a_position_of_another_cluster_is_to_be_listed_again(wire: Wire, watch: Any) -> None:
    foreign = bytes(16) + watch().resume[16:]
    assert wire.ask("watch", **{"from": foreign})["list_again"] is True


def test_a_connection_has_one_stream_and_other_answers(wire: Wire, ns: str, watch: Any) -> None:
    watcher = watch()
    error = watcher.wire.refusal("watch")
    assert (error["code"], error["field"], error["value"], error["rule"]) == (
        "INVALID", "watch", "another", "must be the only watch on its connection"
    )
    assert watcher.wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)["outcome"] == "GRANTED"
