"""The threads and tasks of one client that wait for a key, so that its shutdown can end them.

A waiter counts itself in and out by assignments alone, since a signal handler could raise in a call
that follows a grant. It notices a shutdown within a slice, and cleans up as if interrupted.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable
from functools import partial

from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.call import PAUSE_NS_MIN
from tenure._internal.rpc.process import NS_PER_MS, now_ns, process_stamp
from tenure._internal.rpc.runtime import Runtime
from tenure.errors import TenureError

_RULE = "was shut down during the wait"
_RULE_FORK = "began this wait before a fork, so it goes on only in the parent"
_LEAVE_NS = 3000 * NS_PER_MS  # a second each to notice, to release a grant, and to withdraw
_SWEEP_NS = 10_000 * NS_PER_MS  # the longest TTL of a ticket


class Wait:
    """``depth`` counts the functions of one caller that wait or clean up; 0: it is over."""

    depth = 0
    is_cancelled = False
    is_lock = False  # The caller acquires a lock, and is not in a verb that the program called.
    wake: Callable[[], None] | None = None  # Ends its sleep in a line.

    def check(self) -> None:
        """Raises InvalidError after a shutdown, but only once, so that the cleanup can run."""
        if self.is_cancelled:
            self.is_cancelled = False
            raise rules.misused("client", "", _RULE, f"the client {_RULE}")


def check_process(stamp: object) -> None:
    """Raises InvalidError in a child that a signal handler has forked on top of a wait."""
    if stamp != process_stamp():
        raise rules.misused("client", "", _RULE_FORK, f"the client {_RULE_FORK}")


def is_shutdown(error: BaseException) -> bool:
    """True for what ``Wait.check`` raises."""
    return isinstance(error, TenureError) and error.rule == _RULE


def _ticket_name(request: Request) -> object:
    return request.namespace, request.items[0].key.encode(), request.owner


class Waits:
    """The waits by process and caller, and the tickets that they have left."""

    def __init__(self) -> None:
        self._known: dict[tuple[object, object], weakref.ref[Wait]] = {}
        self._tickets: dict[object, int] = {}  # when each was left
        self._sweep_ns = 0

    def of_caller(self, runtime: Runtime, stamp: object = None) -> Wait:
        """The one that the caller is in, else a new one."""
        key = (stamp or process_stamp(), runtime.current())
        if (known := self._known.get(key)) is None or (wait := known()) is None or not wait.depth:
            wait = Wait()
            self._known[key] = weakref.ref(wait, partial(self._known.pop, key))
        return wait

    def keep_ticket(self, request: Request) -> None:
        """Lets the next wait that continues the ticket ask at once."""
        at_ns = self._tickets[_ticket_name(request)] = now_ns()
        if at_ns >= self._sweep_ns:
            self._sweep_ns = at_ns + _SWEEP_NS
            for name, left_ns in self._tickets.copy().items():
                if left_ns + _SWEEP_NS <= at_ns:
                    self._tickets.pop(name, None)

    def take_ticket(self, request: Request) -> bool:
        """True if a wait has left such a ticket, which is then forgotten."""
        return self._tickets.pop(_ticket_name(request), None) is not None

    def cancel(self) -> list[Wait]:
        """Cancels those of this process, and returns them."""
        ours = [known() for key, known in self._known.copy().items() if key[0] == process_stamp()]
        for wait in (waits := list(filter(None, ours))):
            wait.is_cancelled = True
            if wait.wake is not None:
                wait.wake()
        return waits


async def until_over(waits: list[Wait], runtime: Runtime, deadline_ns: int) -> None:
    """Lets cancelled waits clean up, since the program may end next."""
    end_ns = min(deadline_ns, now_ns() + _LEAVE_NS)
    while any(wait.depth for wait in waits) and now_ns() < end_ns:
        await runtime.sleep_until(now_ns() + PAUSE_NS_MIN)
