"""Ids that are derived from what they stand for: the bytes that every client library gives."""

from __future__ import annotations

import itertools

import pytest

from nodes import ROOT
from tenure import Client, InvalidError, Kind, derive_id

X50 = "x" * 50

# As in tests/client/rpc/test_derive.c.
SAMPLES = {
    "an empty part": ("",),
    "a user and a thread": ("alice", "thread-1"),
    "three parts": ("default", "alice", "thread-1"),
    "not ASCII": ("Zoë", "糸"),
    "55 bytes": ("47 bytes" + "-" * 36 + "47.",),
    "56 bytes": ("48 bytes" + "-" * 37 + "48.",),
    "63 bytes": ("55 bytes" + "-" * 44 + "55.",),
    "64 bytes": ("56 bytes" + "-" * 45 + "56.",),
    "several blocks": (3 * X50, 2 * X50),
}


def golden() -> dict[str, bytes]:
    """What each name of the file stands for."""
    text = (ROOT / "tests" / "golden" / "derived_ids.hex").read_text()
    return {
        name: bytes.fromhex(digits)
        for name, digits in (line.split(": ") for line in text.splitlines())
    }


def test_it_gives_what_other_languages_give() -> None:
    pinned = {
        name.removesuffix(", identity"): identity
        for name, identity in golden().items()
        if name.endswith(", identity")
    }
    derived = {name: derive_id(*parts) for name, parts in SAMPLES.items()}
    assert {name: one.identity for name, one in derived.items()} == pinned
    assert all(one.id == one.identity.hex()[:32] for one in derived.values())


def test_where_a_part_ends_counts() -> None:
    alike = [("ab", "c"), ("a", "bc"), ("abc",), ("ab", "", "c"), ("c", "ab"), ("ab", "c", ""),
             ("abc", ""), ("", "ab", "c"), ()]
    for one, other in itertools.combinations(alike, 2):
        assert derive_id(*one).id != derive_id(*other).id


@pytest.mark.parametrize("part", [None, b"alice", 7, "\ud800"])
def test_a_part_is_a_text(part: object) -> None:
    with pytest.raises(InvalidError) as caught:
        derive_id("alice", part)  # type: ignore[arg-type]
    assert caught.value.field == "parts"


def test_who_comes_to_the_key_from_other_parts_is_refused(socket_path: str, ns: str) -> None:
    alice, bob = derive_id("alice", "thread-1"), derive_id("bob", "thread-1")
    with Client(socket_path, namespace=ns) as client:
        assert client.take(alice.id, ttl_ms=60_000, identity=alice.identity).ok
        for verb in (client.take, client.claim):
            assert verb(alice.id, ttl_ms=60_000, identity=alice.identity).ok
            collision = verb(alice.id, ttl_ms=60_000, identity=bob.identity)
            assert collision.kind is Kind.MISMATCH
