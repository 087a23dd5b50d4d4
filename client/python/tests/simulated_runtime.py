"""A `Runtime` whose threads are coroutines on a virtual clock. They run one at a time, in the order
in which they were woken, and only in `run`."""

import contextlib
import inspect
import types
from collections import deque

from tenure._internal.rpc.process import NEVER_NS
from tenure._internal.rpc.runtime import Latch


class Thread:
    def __init__(self, coroutine):
        self.coroutine = coroutine
        self.wake_ns = NEVER_NS
        self.on_wake = None  # Awaited once, after its next wait. It may raise, as on a signal.


class SimulatedRuntime:
    is_event_loop = False

    def __init__(self, now_ns, times_out):
        """`times_out()` decides whether a wait for a latch reaches its deadline at once."""
        self.now_ns, self.times_out = now_ns, times_out
        self.threads = []
        self._ready = deque()
        self._current = None

    # --- for the simulator ---

    def start(self, coroutine):
        self.threads.append(thread := Thread(coroutine))
        self.wake(thread)
        return thread

    def wake(self, thread):
        if thread not in self._ready:
            self._ready.append(thread)

    def next_timer_ns(self):
        return min([thread.wake_ns for thread in self.threads], default=NEVER_NS)

    def fire_timers(self):
        for thread in self.threads:
            if thread.wake_ns <= self.now_ns:
                self.wake(thread)

    def run(self):
        """Runs until every thread waits. Raises what a thread raises."""
        while self._ready:
            thread = self._current = self._ready.popleft()
            try:
                thread.wake_ns = thread.coroutine.send(None)
            except StopIteration:
                self.threads.remove(thread)

    def kill(self):
        """Ends the threads of a failed history, whose clean-up would wait or fail."""
        for self._current in self.threads:
            with contextlib.suppress(Exception):
                self._current.coroutine.close()

    @types.coroutine
    def wait_in(self, waiters, until_ns=NEVER_NS):
        """Suspends the caller, which is in that list until it is woken."""
        waiters.append(thread := self._current)
        yield until_ns
        waiters.remove(thread)

    # --- for the keeper ---

    def spawn(self, work, name, on_end=None):
        async def run_work():
            await work()
            if on_end:
                on_end()

        self.start(run_work())
        return lambda: None

    async def sleep_until(self, until_ns):
        while self.now_ns < until_ns:
            await self.wait_in([], until_ns)

    def latch(self):
        return _Latch(self)

    def mailbox(self):
        return _Mailbox(self)

    def current(self):
        return self._current

    def is_in_worker(self):
        return False

    def finish(self, work):
        return work

    contain = finish

    async def call(self, function):
        result = function()
        return await result if inspect.isawaitable(result) else result

    def report(self, error):
        raise error


class _Latch(Latch):
    def __init__(self, runtime):
        super().__init__()
        self._runtime, self._waiters = runtime, []

    def open(self):
        self.is_open = True
        for thread in self._waiters:
            self._runtime.wake(thread)

    async def wait(self, until_ns=NEVER_NS, crowd=0):
        runtime, thread = self._runtime, self._runtime.current()
        if not self.is_open and not (until_ns < NEVER_NS and runtime.times_out()):
            await runtime.wait_in(self._waiters, until_ns)
        is_open, on_wake, thread.on_wake = self.is_open, thread.on_wake, None
        if on_wake:
            await on_wake()
        return is_open


class _Mailbox:
    def __init__(self, runtime):
        self._runtime, self._messages, self._readers = runtime, deque(), []

    def put(self, message):
        self._messages.append(message)
        for thread in self._readers:
            self._runtime.wake(thread)

    def drain(self):
        return [self._messages.popleft() for _ in range(len(self._messages))]

    async def get(self, until_ns=NEVER_NS):
        if not self._messages:
            await self._runtime.wait_in(self._readers, until_ns)
        return self._messages.popleft() if self._messages else None
