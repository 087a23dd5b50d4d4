"""Calls that wait for their key: how long they may, and from when the lease counts."""

from __future__ import annotations

import threading
import time

import pytest

from client_bed import NS_PER_MS
from keeper_bed import wait_for
from harness import check_time
from tenure import Client, InvalidError, Kind, now_ns

TTL_MS = 60_000
BELIEVED_NS = TTL_MS * 99 // 100 * NS_PER_MS


def test_a_lease_that_was_waited_for_counts_from_its_grant(socket_path: str, ns: str) -> None:
    def release() -> None:
        wait_for(lambda: client.metrics().values["tenure_waiting"] == 1, "somebody waits")
        time.sleep(0.1)
        client.release("k", owner="you")

    with Client(socket_path, namespace=ns, owner="me", deadline_ms=60_000) as client:
        client.take("k", ttl_ms=TTL_MS, owner="you")
        releaser = threading.Thread(target=release)
        releaser.start()
        called_ns = now_ns()
        outcome = client.claim("k", ttl_ms=TTL_MS, wait_ms=60_000)
        returned_ns = now_ns()
        releaser.join()
    assert outcome.kind is Kind.GRANTED and outcome.deadline_ns is not None
    assert outcome.waited_ms >= 100
    begun_ns = outcome.deadline_ns - BELIEVED_NS
    assert called_ns + outcome.waited_ms * NS_PER_MS <= begun_ns <= returned_ns


@pytest.mark.time_bound
def test_a_refusal_waits_for_so_long_and_is_returned(socket_path: str, ns: str) -> None:
    with Client(socket_path, namespace=ns, owner="me") as client:
        client.claim("k", ttl_ms=TTL_MS, destroy=True, owner="you")
        called_ns = now_ns()
        outcome = client.take("k", ttl_ms=TTL_MS, wait_ms=200, deadline_ms=5000)
        took_ms = (now_ns() - called_ns) / NS_PER_MS
        assert outcome.kind is Kind.TEARDOWN and took_ms >= 200
        check_time(outcome.waited_ms < 200 and took_ms < 5000, f"{outcome} after {took_ms} ms")


@pytest.mark.parametrize("wait_ms, shown", [(5001, "5001"), (-1, "-1"), (1.5, "a float")])
def test_nobody_waits_for_longer_than_the_call_lasts(wait_ms: int, shown: str) -> None:
    client = Client("/nobody/listens")
    with pytest.raises(InvalidError) as caught:
        client.claim("k", ttl_ms=TTL_MS, wait_ms=wait_ms, deadline_ms=5000)
    assert (caught.value.field, caught.value.value) == ("wait_ms", shown)
