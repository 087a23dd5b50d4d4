"""The contract of a node: when a key that somebody had may be adopted."""

from __future__ import annotations

import time

from nodes import A, B, TTL_MS, Map, Wire


def _adopt(wire: Wire, ns: str, grace_ms: int, key: str = "k", **more: object) -> Map:
    return wire.one(
        "claim", key, ns=ns, owner=B, ttl_ms=TTL_MS, adopt=True, grace_ms=grace_ms, **more
    )


def test_a_key_is_adopted_after_the_grace_and_not_before(wire: Wire, ns: str) -> None:
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)
    released_s = time.monotonic()
    wire.one("release", "k", ns=ns, owner=A)
    refused = _adopt(wire, ns, 60_000)
    assert refused["outcome"] == "GRACE" and 30_000 < refused["grace_ms_left"] <= 60_000
    while _adopt(wire, ns, 400)["outcome"] == "GRACE":
        assert time.monotonic() < released_s + 20
        time.sleep(0.02)
    assert time.monotonic() - released_s > 0.35


def test_a_grace_of_zero_is_over_at_once(wire: Wire, ns: str) -> None:
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)
    wire.one("release", "k", ns=ns, owner=A)
    assert _adopt(wire, ns, 0, destroy=True)["outcome"] == "GRANTED"


def test_adopt_without_a_grace_is_a_grace_of_zero(wire: Wire, ns: str) -> None:
    granted = wire.one("claim", "k", ns=ns, owner=B, ttl_ms=TTL_MS, adopt=True)
    assert granted["outcome"] == "GRANTED"


def test_the_grace_of_an_expired_lease_counts_from_its_expiry(wire: Wire, ns: str) -> None:
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=10)
    time.sleep(0.4)
    refused = _adopt(wire, ns, 100_000)
    assert refused["outcome"] == "GRACE" and 90_000 < refused["grace_ms_left"] <= 99_800


def test_the_grace_of_a_purged_namespace_counts_from_the_purge(wire: Wire, ns: str) -> None:
    time.sleep(0.3)
    wire.ask("purge", ns=ns)
    refused = _adopt(wire, ns, 200, "nobody had it")
    assert refused["outcome"] == "GRACE" and refused["grace_ms_left"] <= 200


def test_a_refusal_by_grace_changes_nothing(wire: Wire, ns: str) -> None:
    assert _adopt(wire, ns, 600_000)["outcome"] == "GRACE"
    assert wire.lease("k", ns=ns) is None
    assert wire.one("claim", "k", ns=ns, owner=A, ttl_ms=TTL_MS)["outcome"] == "GRANTED"
