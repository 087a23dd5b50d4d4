"""What tests of the keeper stand on: a gateway that keeps leases, and another one that is after
them."""

from __future__ import annotations

import queue
import time
from collections.abc import Callable

from tenure import Client, Event, EventKind, Keeper, Kind, now_ns

LONG_MS = 60_000  # no test lasts so long
KEPT_MS = 1500  # to be kept alive: a machine that is busy may stand still for a second
SHORT_MS = 300  # to be lost
WAIT_S = 20.0  # for hangs


class Gateway:
    """``events`` has what the keeper told."""

    def __init__(self, socket_path: str, namespace: str) -> None:
        self.client = Client(socket_path, namespace=namespace, owner="gateway-a")
        self.other = Client(socket_path, namespace=namespace, owner="gateway-b")
        self.events: queue.Queue[Event] = queue.Queue()
        self.keeper = Keeper(self.client, on_event=self.events.put)

    def __enter__(self) -> Gateway:
        return self

    def __exit__(self, *_: object) -> None:
        self.keeper.close()
        self.client.close()
        self.other.close()

    def claim(self, key: str, ttl_ms: int = LONG_MS) -> int:
        """By the keeper; returns the token."""
        outcome = self.keeper.claim(key, ttl_ms=ttl_ms)
        assert outcome.kind is Kind.GRANTED and outcome.token is not None
        return outcome.token

    def take_away(self, key: str) -> None:
        """By the other one."""
        assert self.other.take(key, ttl_ms=LONG_MS).ok

    def claimed_by_other(self, key: str) -> Kind:
        return self.other.claim(key, ttl_ms=LONG_MS).kind

    def expect(self, kind: EventKind, key: str) -> Event:
        """The next event, which has to come."""
        event = self.events.get(timeout=WAIT_S)
        assert (event.kind, event.verdict.key) == (kind, key)
        return event

    def expect_loss(self, key: str) -> Event:
        """Likewise, where the machine may have been so busy that it was in danger before."""
        event = self.events.get(timeout=WAIT_S)
        while event.kind is not EventKind.LOST:
            event = self.events.get(timeout=WAIT_S)
        assert event.verdict.key == key
        return event


def outlast(ttl_ms: int) -> None:
    """Until a lease that nobody renews would have ended."""
    end_ns = now_ns() + ttl_ms * 11 // 10 * 1_000_000
    wait_for(lambda: now_ns() > end_ns, "its TTL is over")


def wait_for(condition: Callable[[], bool], what: str) -> None:
    """Until that is true; fails where it never is."""
    end_s = time.monotonic() + WAIT_S
    while not condition():
        assert time.monotonic() < end_s, f"never: {what}"
        time.sleep(0.002)
