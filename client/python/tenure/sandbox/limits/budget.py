"""The time that one acquire has. A throttle may delay the acquire, but must not make it fail.

So its timeouts stand still while a throttle holds up this acquire, or one for which it may be
waiting. They do so for at most the default total, because an overload may never end. After that,
no throttle holds the acquire up.

A ``total_timeout_ms`` that the program has set never moves. The pool cannot know how long a create
will take, so the throttles then get only the time that the other timeouts leave over. That does not
hold where creates share a machine: all at once would all finish late, so the queue serves more.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from contextvars import ContextVar

from tenure import now_ns
from tenure.sandbox.config import Config
from tenure.sandbox.registry import NS_PER_MS

BUDGET: ContextVar[Budget] = ContextVar("budget")
"""Of the acquire that the current task serves."""


class Delay:
    """A stopwatch that runs while a throttle holds up any acquire of a group."""

    def __init__(self) -> None:
        self._waiters = 0
        self._total_ns = 0
        self._read_ns = 0

    def read_ns(self) -> int:
        previous_ns, self._read_ns = self._read_ns, now_ns()
        if self._waiters:
            self._total_ns += self._read_ns - previous_ns
        return self._total_ns

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        self.read_ns()
        self._waiters += 1
        try:
            yield
        finally:
            self.read_ns()
            self._waiters -= 1


class Budget:
    """The deadlines of an acquire that begins now."""

    def __init__(self, config: Config, delay: Delay, shares_machine: bool) -> None:
        steps_ms = config.acquire_timeout_ms + config.backend_timeout_ms + config.ready_timeout_ms
        self.began_ns = now_ns()
        self.total_ms = config.total_timeout_ms or steps_ms
        self._wait_ns = config.acquire_timeout_ms * NS_PER_MS
        self._is_fixed = config.total_timeout_ms is not None
        is_hurried = self._is_fixed and not shares_machine
        spare_ms = max(self.total_ms - steps_ms, 0) if is_hurried else self.total_ms
        self._spare_ns = spare_ms * NS_PER_MS
        self._delay = delay
        self._earlier_delay_ns = delay.read_ns()

    def start_ns(self) -> int:
        """The time from which the timeouts count."""
        return self.began_ns + self._delay_ns()

    def wait_left_ns(self) -> int:
        """How much longer the acquire may wait for a teardown, for other turns or for room."""
        return self.start_ns() + self._wait_ns - now_ns()

    def left_s(self) -> float:
        """How much longer the whole acquire may take."""
        start_ns = self.began_ns if self._is_fixed else self.start_ns()
        return (start_ns + self.total_ms * NS_PER_MS - now_ns()) / 1e9

    async def wait_if_spare(self, admission: asyncio.Future[None]) -> None:
        """Waits for a throttle, for as long as that cannot make the acquire fail."""
        spare_s = (self._spare_ns - self._delay_ns()) / 1e9
        with self._delay.running():
            await asyncio.wait([admission], timeout=spare_s)

    def _delay_ns(self) -> int:
        return min(self._delay.read_ns() - self._earlier_delay_ns, self._spare_ns)
