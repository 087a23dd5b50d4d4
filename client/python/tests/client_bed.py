"""What the tests of the client drive it with: a stopwatch, and many threads."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable

from tenure import now_ns

NS_PER_MS = 1_000_000
TIME_BOUNDS = bool(os.environ.get("TENURE_TIME_BOUNDS"))  # set by `tests/bench/run bounds`
# By how much a call may end after its deadline. The larger one only tells a call that hangs.
SLACK_MS = 100 if TIME_BOUNDS else 2000


class Stopwatch:
    """How long a block took, in ms of CLOCK_BOOTTIME and of this thread's processor time."""

    def __enter__(self) -> Stopwatch:
        self._began_ns = now_ns()
        self._cpu_ns = time.thread_time_ns()
        return self

    def __exit__(self, *_: object) -> None:
        self.ms = (now_ns() - self._began_ns) / NS_PER_MS
        self.cpu_ms = (time.thread_time_ns() - self._cpu_ns) / NS_PER_MS


def in_threads(count: int, work: Callable[[int], object]) -> None:
    """Runs ``work`` with each number below ``count`` in a thread of its own, and waits for all."""
    threads = [threading.Thread(target=work, args=(number,)) for number in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
