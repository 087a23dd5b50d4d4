"""What time it is for a node in memory: the host's clock, or one that a test moves by hand."""

from __future__ import annotations

from typing import Protocol

from tenure._internal.rpc.process import now_ns
from tenure.duration import Duration, to_ms

_NS_PER_MS = 1_000_000


class Clock(Protocol):
    """Whatever tells milliseconds that never run backwards; from where they count is its own."""

    def now_ms(self) -> int:
        """Whole milliseconds."""


class BootClock:
    """CLOCK_BOOTTIME, which counts while the host is suspended: the clock of a real node."""

    def now_ms(self) -> int:
        """Milliseconds since the host was booted."""
        return now_ns() // _NS_PER_MS


class ManualClock:
    """A clock that stands still until it is told to move, so that no test has to sleep::

        clock = ManualClock()
        with MemoryNode(clock=clock) as node:
            client = tenure.Client(node.socket_path)
            client.take("sandbox-1", ttl_ms=30_000)
            clock.advance(30_000)
            assert client.owner("sandbox-1") is not None   # due, and still there
            clock.advance(1)
            assert client.owner("sandbox-1") is None       # expired

    Only leases, tombstones and graces follow it. Deadlines of calls, ``wait_ms`` and
    ``Outcome.deadline_ns`` are of the client, which goes by the host's clock.
    """

    def __init__(self) -> None:
        self._now_ms = 0

    def now_ms(self) -> int:
        """How far it was moved so far, in milliseconds."""
        return self._now_ms

    def advance(self, ms: Duration) -> None:
        """Moves it on by ``ms`` milliseconds, at once; ValueError unless 0 or more."""
        step_ms = to_ms(ms)
        if isinstance(step_ms, bool) or not isinstance(step_ms, int) or step_ms < 0:
            raise ValueError(f"ms must be a whole number of milliseconds, 0 or more, got {ms!r}")
        self._now_ms += step_ms
