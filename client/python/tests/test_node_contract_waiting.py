"""The contract of a node: takes and claims that wait for their key."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from typing import Any

import pytest

from harness import check_time
from nodes import A, B, TTL_MS, Map, Wire

WAIT_MS = 4000  # within the deadline of who names none
LONG_MS = 30_000  # no test lasts so long


class Caller:
    """One who waits, on a connection of its own."""

    def __init__(self, socket_path: str, method: str, **parameters: object) -> None:
        self.wire = Wire(socket_path)
        deadline_ns = time.clock_gettime_ns(time.CLOCK_BOOTTIME) + LONG_MS * 1_000_000
        names = {
            "key": "k", "ttl_ms": TTL_MS, "wait_ms": LONG_MS, "deadline_ns": deadline_ns,
            **parameters,
        }
        self.wire.write([0, 1, method, names])

    def hear(self) -> tuple[Map, Map]:
        """(outcome, reply), when it comes."""
        _, _, error, result = self.wire.read()
        assert error is None, error
        return result["outcomes"][0], result


@pytest.fixture
def waiting(socket_path: str, wire: Wire, ns: str) -> Iterator[Any]:
    """Makes callers who wait by the time that they are there."""
    with contextlib.ExitStack() as stack:

        def wait(method: str, **parameters: object) -> Caller:
            before = count_waiting(wire)
            caller = Caller(socket_path, method, ns=ns, **parameters)
            stack.callback(caller.wire.close)
            wait_until_waiting(wire, before + 1)
            return caller

        yield wait


def count_waiting(wire: Wire) -> int:
    waiting = wire.ask("metrics")["fields"]["tenure_waiting"]
    assert isinstance(waiting, int)
    return waiting


def wait_until_waiting(wire: Wire, count: int) -> None:
    end_s = time.monotonic() + 10
    while count_waiting(wire) != count:
        assert time.monotonic() < end_s, f"not {count} wait"
        time.sleep(0.002)


def test_those_who_wait_for_a_key_get_it_in_their_order(wire: Wire, ns: str, waiting: Any) -> None:
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)
    callers = [waiting("claim", owner=owner) for owner in (B, "third", "last")]
    time.sleep(0.05)
    wire.one("release", "k", ns=ns, owner=A)
    tokens = []
    for caller, owner in zip(callers, (B, "third", "last")):
        outcome, reply = caller.hear()
        assert outcome["outcome"] == "GRANTED" and 50 <= reply["waited_ms"] < LONG_MS
        tokens.append(outcome["token"])
        wire.one("release", "k", ns=ns, owner=owner)
    assert tokens == sorted(tokens)


def test_a_refusal_is_the_answer_when_the_time_is_over(wire: Wire, ns: str) -> None:
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)
    began_s = time.monotonic()
    outcome = wire.one("claim", "k", ns=ns, owner=B, ttl_ms=TTL_MS, wait_ms=200)
    assert (outcome["outcome"], outcome["holder"]["owner"]) == ("HELD", A)
    assert time.monotonic() - began_s >= 0.2


def test_what_is_free_is_not_waited_for(wire: Wire, ns: str) -> None:
    reply = wire.ask("take", ns=ns, key="k", owner=A, ttl_ms=TTL_MS, wait_ms=WAIT_MS)
    assert reply["outcomes"][0]["outcome"] == "GRANTED"
    # waited_ms counts until the first submission, which takes a busy node some milliseconds.
    assert reply.get("waited_ms", 0) < WAIT_MS / 4


def test_a_take_waits_for_the_end_of_a_teardown(wire: Wire, ns: str, waiting: Any) -> None:
    wire.one("claim", "k", ns=ns, owner=A, ttl_ms=TTL_MS, destroy=True)
    caller = waiting("take", owner=B)
    wire.one("release", "k", ns=ns, owner=A)
    assert caller.hear()[0]["outcome"] == "GRANTED"


@pytest.mark.slow
@pytest.mark.time_bound
def test_an_adoption_waits_for_the_end_of_the_grace(wire: Wire, ns: str) -> None:
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)
    wire.one("release", "k", ns=ns, owner=A)
    asked = {"ns": ns, "key": "k", "owner": B, "ttl_ms": TTL_MS, "adopt": True, "grace_ms": 1000}
    reply = wire.ask("claim", wait_ms=WAIT_MS, **asked)
    assert reply["outcomes"][0]["outcome"] == "GRANTED" and reply["waited_ms"] > 0
    check_time(reply["waited_ms"] <= 1100, reply)


def test_an_expiry_is_waited_for(wire: Wire, ns: str) -> None:
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=100)
    outcome = wire.one("claim", "k", ns=ns, owner=B, ttl_ms=TTL_MS, wait_ms=WAIT_MS)
    assert outcome["outcome"] == "GRANTED"


def test_whoever_is_gone_waits_no_more(wire: Wire, ns: str, waiting: Any) -> None:
    wire.one("take", "k", ns=ns, owner=A, ttl_ms=TTL_MS)
    before = count_waiting(wire)
    waiting("claim", owner=B).wire.close()
    wait_until_waiting(wire, before)
    wire.one("release", "k", ns=ns, owner=A)
    assert wire.lease("k", ns=ns) is None
