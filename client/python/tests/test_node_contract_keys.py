"""The contract of a node: many keys in one call, and what is shown of a lease."""

from __future__ import annotations

import time

import pytest

from nodes import A, B, TTL_MS, Wire


def test_many_keys_are_answered_in_the_order_of_the_request(wire: Wire, ns: str) -> None:
    wire.one("take", "mine", ns=ns, owner=A, ttl_ms=TTL_MS)
    wire.one("take", "theirs", ns=ns, owner=B, ttl_ms=TTL_MS)
    asked = ["theirs", "mine", "free", "mine"]
    outcomes = wire.many("renew", asked, ns=ns, owner=A, ttl_ms=TTL_MS)
    assert [one["outcome"] for one in outcomes] == ["LOST", "RENEWED", "LAPSED", "RENEWED"]


def test_each_of_many_keys_has_its_own_guard_and_attachments(wire: Wire, ns: str) -> None:
    first, second = (
        wire.one("take", key, ns=ns, owner=A, ttl_ms=TTL_MS)["token"] for key in ("a", "b")
    )
    outcomes = wire.many(
        "claim",
        [
            {"key": "a", "if_token": first, "meta": b"m"},
            {"key": "b", "if_token": second + 1},
            "c",
        ],
        ns=ns,
        owner=A,
        ttl_ms=TTL_MS,
        destroy=True,
    )
    assert [one["outcome"] for one in outcomes] == ["GRANTED", "STALE", "GRANTED"]
    lease = wire.lease("a", ns=ns)
    assert lease is not None and (lease["state"], lease["meta"]) == ("del", b"m")


def test_a_key_that_is_named_twice_is_done_once_as_first_named(wire: Wire, ns: str) -> None:
    outcomes = wire.many(
        "claim",
        [{"key": "k", "meta": b"first"}, {"key": "k", "meta": b"second"}],
        ns=ns,
        owner=A,
        ttl_ms=TTL_MS,
    )
    assert outcomes[0] == outcomes[1] and outcomes[0]["outcome"] == "GRANTED"
    lease = wire.lease("k", ns=ns)
    assert lease is not None and lease["meta"] == b"first"


@pytest.mark.slow
def test_ten_thousand_keys_are_granted_renewed_and_released(wire: Wire, ns: str) -> None:
    keys = [f"k/{number}" for number in range(10_000)]
    granted = wire.many("claim", keys, ns=ns, owner=A, ttl_ms=TTL_MS)
    tokens = [one["token"] for one in granted]
    assert tokens == sorted(set(tokens))
    for method, outcome in (("renew", "RENEWED"), ("release", "RELEASED")):
        ttl = {} if method == "release" else {"ttl_ms": TTL_MS}
        outcomes = wire.many(method, keys, ns=ns, owner=A, **ttl)
        assert {one["outcome"] for one in outcomes} == {outcome}


def test_owner_answers_each_key_with_its_lease_or_nil(wire: Wire, ns: str) -> None:
    wire.one("take", "a", ns=ns, owner=A, ttl_ms=TTL_MS)
    leases = wire.ask("owner", ns=ns, keys=["x", "a", "x", "a"])["leases"]
    assert [lease and lease["owner"] for lease in leases] == [None, A, None, A]


def test_a_lease_is_shown_with_all_its_names(wire: Wire, ns: str) -> None:
    granted = wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS, meta=b"\xff", identity=b"i")
    reply = wire.ask("owner", ns=ns, key="k")
    [lease] = reply["leases"]
    assert 0 < TTL_MS - lease.pop("ms_left") + 1 < 5000
    assert 0 <= reply["clock_ms"] - lease.pop("since_ms") < 5000
    assert lease == {
        "ns": ns,
        "key": "k",
        "owner": A,
        "state": "own",
        "ttl_ms": TTL_MS,
        "token": granted["token"],
        "meta": b"\xff",
        "identity": b"i",
    }
    assert reply["place"] == 4294967295 and "stale" not in reply


def test_a_lease_without_attachments_does_not_name_them(wire: Wire, ns: str) -> None:
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)
    lease = wire.lease("k", ns=ns)
    assert lease is not None and not {"meta", "identity"} & set(lease)


def test_empty_attachments_are_there(wire: Wire, ns: str) -> None:
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS, meta=b"", identity=b"")
    lease = wire.lease("k", ns=ns)
    assert lease is not None and (lease["meta"], lease["identity"]) == (b"", b"")


def test_since_lasts_as_long_as_the_same_owner_has_the_lease(wire: Wire, ns: str) -> None:
    def since() -> int:
        lease = wire.lease("k", ns=ns)
        assert lease is not None
        return int(lease["since_ms"])

    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)
    first = since()
    time.sleep(0.02)
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)
    wire.one("claim", "k", ns=ns, owner=A, ttl_ms=TTL_MS, destroy=True)
    assert since() == first
    wire.one("release", "k", ns=ns, owner=A)
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)
    again = since()
    assert again > first
    time.sleep(0.02)
    wire.one("take", "k", ns=ns, owner=B, ttl_ms=TTL_MS)
    assert since() > again


def test_a_stale_read_says_so(wire: Wire, ns: str) -> None:
    assert wire.ask("owner", ns=ns, key="k", stale=True)["stale"] is True
    assert wire.ask("list", ns=ns, stale=True)["stale"] is True
    assert wire.ask("count", ns=ns, stale=True)["stale"] is True


def test_keys_of_different_namespaces_never_meet(wire: Wire, ns: str) -> None:
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)
    assert wire.lease("k", ns=ns + ".other") is None
    granted = wire.one("claim", "k", ns=ns + ".other", owner=B, ttl_ms=TTL_MS)
    assert granted["outcome"] == "GRANTED"
