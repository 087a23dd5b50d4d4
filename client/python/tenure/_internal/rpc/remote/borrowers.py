"""Queues the callers that have found no idle connection to the network port.

A handshake costs both sides as much as dozens of calls. So only a few of these callers dial at a
time, and the others get the connections that come back meanwhile. Callers are served by urgency,
and then in order. Each urgency may have one dial of its own, so a renewal never waits for a
crowd's. A caller that leaves passes its handshakes on to the others of its urgency.

There is no lock, as in ``slots``. A dial that takes no more steps stops counting, and each queued
caller looks for room once a second. So an interrupt at any point cannot block the queue.
"""

from __future__ import annotations

import enum
from collections.abc import Awaitable, Callable

from tenure._internal.rpc.call import not_connected, not_submitted
from tenure._internal.rpc.connection import Connection
from tenure._internal.rpc.process import NS_PER_MS, now_ns
from tenure._internal.rpc.remote.handshakes import Handshakes
from tenure._internal.rpc.remote.pace import Pace
from tenure._internal.rpc.runtime import Latch
from tenure.errors import TenureError

_DIALS_MIN = 4
_DIALS_MAX = 64  # and one more for each that succeeds, since an outage may have begun unnoticed
_PLENTY = 112  # connections for calls that do not wait. A distant node needs more.
_GROWTH_NS = 250 * NS_PER_MS  # between the dials of such calls, once they have plenty
_LOOK_NS = 1000 * NS_PER_MS
_WAKE_NS = 50 * NS_PER_MS


class Urgency(enum.IntEnum):
    """Who needs a connection, the most urgent first."""

    BACKGROUND = enum.auto()
    """The renewal of a lock, keeper or teardown."""
    RENEWAL = enum.auto()
    RELEASE = enum.auto()
    CALL = enum.auto()
    WAIT = enum.auto()
    """A call that keeps its connection for long: it waits for a key, or begins a watch."""


class Borrower:
    """One caller. ``look`` runs at least once a second. It returns the deadline, and may raise."""

    def __init__(self, urgency: Urgency, woken: Latch, look: Callable[[], int]) -> None:
        self.urgency = urgency
        self.woken = woken
        self.look = look
        self.handed: dict[None, Connection] = {}  # Of two threads that ``pop`` it, one gets it.
        self.stepped_ns = 0  # when its dial has last taken a step
        self.has_waited = False
        self.has_left = False

    def step(self) -> None:
        """Shows that its dial still runs."""
        self.stepped_ns = now_ns()
        self.look()


class Borrowers:
    """The callers of one pool in one event loop, or in all threads. It lasts while it has any."""

    def __init__(self, pace: Pace) -> None:
        self._pace = pace
        self._queues: dict[Urgency, dict[Borrower, bool]] = {urgency: {} for urgency in Urgency}
        self._dialing: dict[Borrower, bool] = {}
        self.handshakes = {urgency: Handshakes() for urgency in Urgency}
        self._made: list[Connection] = []
        self._next_dial_ns = 0  # of a call that does not wait, once those have plenty

    async def serve(
        self, borrower: Borrower, dial: Callable[[], Awaitable[Connection | TenureError]]
    ) -> Connection | TenureError:
        """Returns a connection that has come back, or what ``dial`` returns. The caller must
        ``leave`` in any case."""
        queue = self._queues[borrower.urgency]
        queue[borrower] = True
        self._admit()
        while borrower in queue:
            borrower.has_waited = True
            if now_ns() >= (deadline_ns := borrower.look()):
                return self._pace.error() if self._is_stuck() else not_submitted()
            if not await borrower.woken.wait(min(deadline_ns, now_ns() + _LOOK_NS)):
                if not borrower.woken.is_ours:  # A signal handler has forked.
                    return not_connected()
                self._admit()
        # The thread that has removed this caller may be interrupted before it wakes it.
        await borrower.woken.wait(min(borrower.look(), now_ns() + _WAKE_NS))
        if (handed := borrower.handed.pop(None, None)) is not None:
            if handed.is_fit(False):
                return handed
            handed.close()
            return not_connected()
        if not isinstance(made := await dial(), TenureError):
            self._made = [made, *(one for one in self._made if not (one.is_spent or one is made))]
        return made

    def leave(self, borrower: Borrower) -> Connection | None:
        """Returns a connection that was handed to the borrower too late."""
        borrower.has_left = True
        self._queues[borrower.urgency].pop(borrower, None)
        self._dialing.pop(borrower, None)
        if borrower.woken.is_ours:
            self._admit()
        heirs = sum(one.urgency is borrower.urgency for one in self._dialing.copy())
        self.handshakes[borrower.urgency].shrink(heirs + bool(self._queues[borrower.urgency]))
        return borrower.handed.pop(None, None)

    def hand_over(self, connection: Connection) -> bool:
        """Gives the connection to the first caller in the queue. False if there is none, or if the
        queue is that of another event loop, which may have stopped."""
        for queue in self._queues.values():
            while (first := _first(queue)) is not None:
                if not (first.woken.is_in_reach and first.woken.is_ours):
                    return False
                if queue.pop(first, False):
                    first.handed[None] = connection
                    first.woken.open()
                    if not first.has_left or first.handed.pop(None, None) is None:
                        return True
        return False

    def _is_stuck(self) -> bool:
        return self._pace.is_in_doubt() or not self._made

    def _admit(self) -> None:
        """Wakes the callers that may dial now."""
        at_ns = now_ns()
        active = [one.urgency for one in self._dialing.copy() if at_ns < one.stepped_ns + _LOOK_NS]
        useful = self._pace.useful_dials()
        width = max(_DIALS_MIN, min(useful, _DIALS_MAX + len(self._made)))
        for urgency, queue in self._queues.items():
            while (len(active) < width or urgency not in active) and (first := _first(queue)):
                if Urgency.RENEWAL < urgency < Urgency.WAIT and at_ns < self._next_dial_ns:
                    break
                if queue.pop(first, False):
                    first.stepped_ns, self._dialing[first] = at_ns, True
                    first.woken.open()
                    active.append(urgency)
                    is_short = urgency < Urgency.WAIT
                    if is_short and self._short_count(active) >= max(_PLENTY, 2 * useful):
                        self._next_dial_ns = at_ns + _GROWTH_NS

    def _short_count(self, dialing: list[Urgency]) -> int:
        """How many connections the calls that do not wait have, or are opening."""
        return sum(one < Urgency.WAIT for one in dialing) + sum(map(_comes_back_soon, self._made))


def _comes_back_soon(connection: Connection) -> bool:
    calls = connection.calls.copy().values()
    is_kept = connection.stream is not None or any(call.request.wait_ms for call in calls)
    return not (is_kept or connection.is_spent)


def _first(queue: dict[Borrower, bool]) -> Borrower | None:
    """It reads a copy, since other threads change the queue."""
    return next(iter(queue.copy()), None)
