"""The threads and tasks of one client that wait for a key, so that its shutdown can end them.

A waiter counts itself in and out by assignments alone, since a signal handler could raise in a call
that follows a grant. It notices a shutdown at the end of a slice, and cleans up as if interrupted.
"""

from __future__ import annotations

import weakref
from functools import partial
from typing import NamedTuple

from tenure._internal.protocol import rules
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


class Ticket(NamedTuple):
    """What a wait with ``stay`` knew of its ticket when it ended. ``lines`` has the meanings."""

    rank: tuple[int, int]
    is_doubtful: bool
    lapse_ns: int
    expiry_ms: int | None
    by_permits: bool


class Waits:
    """The waits by process and caller, and the tickets that they have left."""

    def __init__(self) -> None:
        self._known: dict[tuple[object, object], weakref.ref[Wait]] = {}
        self._tickets: dict[object, Ticket] = {}  # by namespace, key and owner
        self._sweep_ns = 0

    def of_caller(self, runtime: Runtime, stamp: object = None) -> Wait:
        """The one that the caller is in, else a new one."""
        key = (stamp or process_stamp(), runtime.current())
        if (known := self._known.get(key)) is None or (wait := known()) is None or not wait.depth:
            wait = Wait()
            self._known[key] = weakref.ref(wait, partial(self._known.pop, key))
        return wait

    def keep_ticket(self, name: object, ticket: Ticket) -> None:
        """Lets the next wait that continues the ticket find its place in the line."""
        self._tickets[name] = ticket
        if (at_ns := now_ns()) >= self._sweep_ns:
            self._sweep_ns = at_ns + _SWEEP_NS
            for old_name, old in self._tickets.copy().items():
                if old.lapse_ns + _SWEEP_NS <= at_ns:
                    self._tickets.pop(old_name, None)

    def take_ticket(self, name: object) -> Ticket | None:
        """Returns the ticket of that name, if one was kept, and forgets it."""
        return self._tickets.pop(name, None)

    def cancel(self) -> list[Wait]:
        """Cancels those of this process, and returns them."""
        ours = [known() for key, known in self._known.copy().items() if key[0] == process_stamp()]
        for wait in (waits := list(filter(None, ours))):
            wait.is_cancelled = True
        return waits


async def until_over(waits: list[Wait], runtime: Runtime, deadline_ns: int) -> None:
    """Lets cancelled waits clean up, since the program may end next."""
    end_ns = min(deadline_ns, now_ns() + _LEAVE_NS)
    while any(wait.depth for wait in waits) and now_ns() < end_ns:
        await runtime.sleep_until(now_ns() + PAUSE_NS_MIN)
