"""Replies as they may come: in pieces, broken, for somebody else, or without an outcome."""

from __future__ import annotations

import contextlib
import socket
from collections import deque
from typing import Any

import pytest

from fake_node import GRANTED, FakeNode, Peer, packed
from tenure import Client, UnavailableError, UnknownError
from tenure._internal.rpc import connection
from tenure._internal.rpc.threads import THREADS


def test_a_large_answer_comes_in_pieces(fake: FakeNode) -> None:
    lease = {"ns": "default", "key": "k" * 512, "owner": "o", "state": "own", "ttl_ms": 10,
             "ms_left": 1, "token": 1, "since_ms": 1, "meta": bytes(1024)}
    fake.on_request = lambda peer, number, *_: peer.answer(number, leases=[lease] * 1000)
    with Client(fake.path) as client:
        assert len(client.list().leases) == 1000


def test_all_that_is_there_is_received_before_it_is_read() -> None:
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    message = packed(1, 1, None, {"filler": bytes(150_000)})
    with contextlib.closing(connection.Connection(ours, THREADS)) as receiving, theirs:
        theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
        theirs.sendall(message)
        receiving.stream = deque()
        receiving.receive()
        assert [reply.number for reply in receiving.stream] == [1]


def test_a_reply_to_somebody_else_is_dropped(fake: FakeNode) -> None:
    def noisy(peer: Peer, number: int, *_: object) -> None:
        peer.grant(number + 1, token=1)
        peer.grant(number, token=2)

    fake.on_request = noisy
    with Client(fake.path) as client:
        assert client.take("a", ttl_ms=10).token == 2


def test_a_node_that_talks_of_other_calls_without_end_is_left(fake: FakeNode) -> None:
    other = packed(1, 2**32 - 1, None, {"filler": bytes(7 * 1024 * 1024)})

    def serve(peer: Peer, *_: object) -> bool:
        for _ in range(3):
            peer.socket.sendall(other)
        return bool(peer.socket.recv(1))

    fake.on_request = serve
    with Client(fake.path) as client, pytest.raises(UnknownError) as caught:
        client.take("a", ttl_ms=1000, deadline_ms=60_000)
    assert caught.value.status == "LINK_LOST"


def test_what_a_broken_answer_has_granted_is_released(fake: FakeNode) -> None:
    def serve(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        if method == "claim":
            before = {**GRANTED, "held_before": True}
            peer.answer(number, outcomes=[GRANTED, {"outcome": "GRANTED"}, before])
        else:
            peer.answer(number, outcomes=[{"outcome": "RELEASED"}])

    fake.on_request = serve
    with Client(fake.path) as client, pytest.raises(UnknownError):
        client.claim_many(["a", "b", "c"], ttl_ms=1000)
    assert fake.methods() == ["claim", "release"]
    names = fake.requests[1][2]
    assert (names["key"], names["if_token"]) == ("a", 7)


@pytest.mark.parametrize(
    "outcome, error",
    [({"outcome": "UNAVAILABLE", "limit": "leases"}, UnavailableError),
     ({"outcome": "UNKNOWN"}, UnknownError)],
)
def test_one_key_without_an_outcome_is_an_error(
    fake: FakeNode, outcome: dict[str, Any], error: type[Exception]
) -> None:
    fake.on_request = lambda peer, number, *_: peer.answer(number, outcomes=[outcome])
    with Client(fake.path) as client:
        with pytest.raises(error):
            client.take("a", ttl_ms=10)
        assert client.claim_many(["a"], ttl_ms=10)[0].kind.value == outcome["outcome"]


@pytest.mark.parametrize("count", [0, 1, 3])
def test_an_answer_for_other_keys_is_none(fake: FakeNode, count: int) -> None:
    released = {"outcome": "RELEASED"}
    fake.on_request = lambda peer, number, *_: peer.answer(
        number,
        outcomes=[released] * count,
        leases=[None] * (count if len(fake.requests) < 4 else 2),
    )
    with Client(fake.path) as client:
        with pytest.raises(UnknownError):
            client.release_many(["a", "b"])
        assert client.owners(["a", "b"]) == [None, None]
    assert fake.methods() == ["release", "owner", "owner", "owner"]  # a read is asked again
