"""What is asked again, on which connection, and what is not, since it may have been done."""

from __future__ import annotations

from typing import Any

import pytest

from client_bed import SLACK_MS, Stopwatch
from fake_node import FakeNode, Peer
from tenure import Client, UnavailableError, UnknownError


def test_what_is_not_done_is_asked_again_on_the_same_connection(fake: FakeNode) -> None:
    def no_leader_twice(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        if len(fake.requests) < 3:
            peer.refuse(number, "UNAVAILABLE", "NO_LEADER")
        else:
            peer.grant(number)

    fake.on_request = no_leader_twice
    with Client(fake.path) as client:
        assert client.take("a", ttl_ms=10).ok
    assert len(fake.requests) == 3 and fake.connections == 1


@pytest.mark.slow
@pytest.mark.usefixtures("patient")
@pytest.mark.time_bound
def test_what_stays_not_done_is_unavailable_by_the_deadline(fake: FakeNode) -> None:
    fake.on_request = lambda peer, number, *_: peer.refuse(number, "UNAVAILABLE", "NO_LEADER")
    with Client(fake.path, deadline_ms=1000) as client, Stopwatch() as watch:
        with pytest.raises(UnavailableError) as caught:
            client.take("a", ttl_ms=10)
    assert caught.value.status == "NO_LEADER" and watch.ms <= 1000 + SLACK_MS


def test_a_lasting_limit_is_told_at_once(fake: FakeNode) -> None:
    fake.on_request = lambda peer, number, *_: peer.refuse(number, "UNAVAILABLE", "LIMIT")
    with Client(fake.path) as client, pytest.raises(UnavailableError):
        client.take("a", ttl_ms=10)
    assert len(fake.requests) == 1


def test_a_node_that_has_no_room_is_asked_again_on_a_fresh_connection(fake: FakeNode) -> None:
    def busy_once(peer: Peer, number: int, method: str, names: dict[str, Any]) -> object:
        if peer.number > 0:
            return peer.grant(number)
        peer.refuse(0, "UNAVAILABLE", "BUSY")
        return False

    fake.on_request = busy_once
    with Client(fake.path) as client:
        assert client.take("a", ttl_ms=10).ok
    assert fake.connections == 2


@pytest.mark.parametrize("noise", [b"", b"\xc1", b"HTTP/1.1 400\r\n", b"\x94\x01\x01\xc0"])
def test_a_write_whose_connection_breaks_is_unknown_and_not_sent_again(
    fake: FakeNode, noise: bytes
) -> None:
    def breaks(peer: Peer, *_: object) -> object:
        peer.socket.sendall(noise)
        return False

    fake.on_request = breaks
    with Client(fake.path) as client, pytest.raises(UnknownError) as caught:
        client.take("a", ttl_ms=10)
    assert caught.value.status == "LINK_LOST" and len(fake.requests) == 1


def test_a_read_whose_connection_breaks_is_asked_again(fake: FakeNode) -> None:
    def breaks_once(peer: Peer, number: int, *_: object) -> object:
        return False if peer.number == 0 else peer.answer(number, leases=[None])

    fake.on_request = breaks_once
    with Client(fake.path) as client:
        assert client.owner("a") is None
    assert fake.connections == 2
