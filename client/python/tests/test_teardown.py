"""A marker that is held while a sandbox is being stopped, however long that takes."""

from __future__ import annotations

from typing import Any

import pytest

from fake_node import FakeNode, Peer
from keeper_bed import LONG_MS, Gateway, wait_for
from tenure import Client, InvalidError, Keeper, Kind, UnknownError
from tenure._internal.keeper import teardown as core

DEADLINE_MS = 20_000  # for hangs


def test_it_ends_when_the_stop_fails(gateway: Gateway) -> None:
    with pytest.raises(RuntimeError), gateway.client.teardown("box", ttl_ms=LONG_MS):
        raise RuntimeError("of a stop")
    assert gateway.claimed_by_other("box") is Kind.GRANTED


@pytest.mark.parametrize("step", ["begin", "end"])
def test_it_ends_when_its_beginning_or_end_is_interrupted(
    gateway: Gateway, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    begin = core.Teardown.begin

    async def strike(self: core.Teardown, *given: Any) -> None:
        if step == "begin":
            await begin(self, *given)
        raise KeyboardInterrupt

    monkeypatch.setattr(core.Teardown, {"begin": "begin", "end": "_end"}[step], strike)
    with pytest.raises(KeyboardInterrupt), gateway.client.teardown("box", ttl_ms=LONG_MS):
        pass
    wait_for(lambda: gateway.claimed_by_other("box") is Kind.GRANTED, "it is released")


def test_what_a_peer_has_is_left_alone(gateway: Gateway) -> None:
    gateway.take_away("box")
    with gateway.client.teardown("box", ttl_ms=LONG_MS) as teardown:
        assert not teardown.ok and not teardown.holds()
        assert teardown.outcome.kind is Kind.HELD
    lease = gateway.other.owner("box")
    assert lease is not None and lease.owner == "gateway-b"


def test_a_claim_that_was_not_answered_is_asked_again(fake: FakeNode) -> None:
    def once_silent(peer: Peer, number: int, method: str, names: dict[str, Any]) -> object:
        return len(fake.requests) > 1 and peer.grant(number)

    fake.on_request = once_silent
    with Client(fake.path) as client:
        assert client.teardown("box", ttl_ms=LONG_MS).ok
    assert fake.methods() == ["claim", "claim"]


def test_what_may_have_been_claimed_stays_unknown(fake: FakeNode) -> None:
    def once_silent(peer: Peer, number: int, method: str, names: dict[str, Any]) -> object:
        return len(fake.requests) > 1 and not peer.refuse(number, "UNAVAILABLE", "LIMIT")

    fake.on_request = once_silent
    with Client(fake.path) as client, pytest.raises(UnknownError):
        client.teardown("box", ttl_ms=LONG_MS)


def test_a_limit_as_the_outcome_leaves_a_claim_unknown(fake: FakeNode) -> None:
    def once_silent(peer: Peer, number: int, method: str, names: dict[str, Any]) -> object:
        limited = {"outcome": "UNAVAILABLE", "limit": "leases"}
        return len(fake.requests) > 1 and peer.answer(number, outcomes=[limited])

    fake.on_request = once_silent
    with Client(fake.path) as client, pytest.raises(UnknownError):
        client.teardown("box", ttl_ms=LONG_MS)
    assert fake.methods() == ["claim", "claim"]


@pytest.mark.parametrize("ending", ["teardown", "shutdown"])
def test_a_release_that_was_not_answered_is_asked_again(fake: FakeNode, ending: str) -> None:
    def answer(peer: Peer, number: int, method: str, names: dict[str, Any]) -> object:
        if method == "release" and len(fake.requests) > 3:
            return peer.answer(number, outcomes=[{"outcome": "RELEASED"}])
        return method == "claim" and peer.grant(number)

    fake.on_request = answer
    with Client(fake.path) as client:
        if ending == "teardown":
            teardown = client.teardown("box", ttl_ms=LONG_MS)
            assert teardown.end(deadline_ms=DEADLINE_MS)
        else:
            keeper = Keeper(client)
            assert keeper.claim("box", ttl_ms=LONG_MS).ok
            assert client.shutdown(keeper, deadline_ms=DEADLINE_MS) == 0
    assert fake.methods() == ["claim", "release", "release", "release"]


@pytest.mark.parametrize("stops", [True, False])
def test_a_gateway_lets_go_what_it_was_granted_unheard(fake: FakeNode, stops: bool) -> None:
    """What it acquired again has another token than its keeper knows."""
    ends: list[tuple[str, int]] = []
    stopped: list[str] = []

    def answer(peer: Peer, number: int, method: str, names: dict[str, Any]) -> object:
        if method == "claim" and "if_token" not in names:
            return len(fake.requests) == 1 and peer.grant(number)
        if method == "renew":  # it may come before the shutdown, and would tell the keeper
            return peer.refuse(number, "UNAVAILABLE", "LIMIT")
        token = names.get("if_token") or names["keys"][0]["if_token"]
        if token != 9:
            holder = {"owner": "me", "state": "own", "token": 9, "ms_left": LONG_MS}
            return peer.answer(number, outcomes=[{"outcome": "STALE", "holder": holder}])
        ends.append((method, token))
        return peer.grant(number, outcome="RELEASED" if method == "release" else "GRANTED")

    fake.on_request = answer
    with Client(fake.path, owner="me") as client:
        keeper = Keeper(client)
        assert keeper.claim("box", ttl_ms=LONG_MS).ok
        with pytest.raises(UnknownError):
            keeper.claim("box", ttl_ms=LONG_MS)
        stop = (lambda _, key, __: stopped.append(key)) if stops else None
        assert client.shutdown(keeper, stop=stop, deadline_ms=DEADLINE_MS) == 0
    assert stopped == ["box"] * stops
    assert ends[0] == ("claim" if stops else "release", 9)


def test_it_ends_in_time_where_the_node_is_gone(fake: FakeNode) -> None:
    with Client(fake.path) as client:
        teardown = client.teardown("box", ttl_ms=LONG_MS)
        fake.on_request = lambda peer, number, *_: peer.refuse(number, "UNAVAILABLE", "LIMIT")
        assert teardown.end(deadline_ms=50) is False
        assert not teardown.holds()


@pytest.mark.parametrize("wrong", [{"ttl_ms": 9}, {"ttl_ms": LONG_MS, "deadline_ms": 60_001}])
def test_what_breaks_a_rule_is_not_sent(fake: FakeNode, wrong: dict[str, int]) -> None:
    with Client(fake.path) as client, pytest.raises(InvalidError):
        client.teardown("box", **wrong)
    assert fake.requests == []
