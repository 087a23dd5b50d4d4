"""Who waits for a key at a node in memory: refused requests that carry ``wait_ms``.

Pure. They are asked again, in the order in which they came, when leases have changed or the grace
that the refusal named is over; a refusal is the answer only when their time is.
"""

from __future__ import annotations

from dataclasses import dataclass

from tenure.testing.answer import Answer, carry_out
from tenure.testing.queues import Ticket
from tenure.testing.request import DEADLINE_MS_DEFAULT, Request
from tenure.testing.table import LeaseTable

_NS_PER_MS = 1_000_000
_REFUSALS = frozenset(("HELD", "TEARDOWN", "GRACE", "MISMATCH"))


@dataclass(eq=False)
class Waiter[C]:
    """One request, and its last refusal."""

    caller: C
    request: Request
    arrived_ns: int
    until_ns: int
    answer: Answer
    changes_seen: int = 0  # by the table, when that was given
    again_ms: int | None = None  # when its grace is over, in cluster time
    ticket: Ticket | None = None  # of an acquire

    def has_a_chance(self, table: LeaseTable) -> bool:
        """Something is not as it was when it was refused."""
        is_over = self.again_ms is not None and self.again_ms <= table.clock_ms
        return is_over or self.changes_seen != table.changes + table.queues.changes

    def hear(self, answer: Answer, table: LeaseTable) -> bool:
        """What the table has just answered. True: a refusal, which is waited out."""
        self.answer = answer
        [outcome] = answer.result["outcomes"]
        self.changes_seen = table.changes + table.queues.changes
        self.again_ms = None
        request = self.request
        if request.method == "acquire":
            name = (request.namespace, request.items[0].key, request.owner or b"")
            self.ticket = table.queues.tickets.get(name)
            if self.ticket is not None:
                self.ticket.is_awaited = True
            return self.ticket is not None
        if outcome["outcome"] == "GRACE":
            self.again_ms = table.clock_ms + outcome["grace_ms_left"]
        return outcome["outcome"] in _REFUSALS

    def give_up(self, table: LeaseTable, keeps_ticket: bool) -> None:
        """The wait has ended without a grant."""
        if self.ticket is not None:
            self.ticket.is_awaited = False
            if not keeps_ticket:
                table.withdraw(*self.ticket.name)


class Waiters[C]:
    """All of them, in the order in which they came."""

    def __init__(self) -> None:
        self._waiters: list[Waiter[C]] = []

    def __len__(self) -> int:
        return len(self._waiters)

    def add(
        self, caller: C, request: Request, answer: Answer, table: LeaseTable, now_ns: int
    ) -> bool:
        """False: this answer is not waited out."""
        if request.wait_ms == 0:
            return False
        deadline_ns = request.deadline_ns or now_ns + DEADLINE_MS_DEFAULT * _NS_PER_MS
        until_ns = min(now_ns + request.wait_ms * _NS_PER_MS, deadline_ns)
        waiter = Waiter(caller, request, now_ns, until_ns, answer)
        is_refused = waiter.hear(answer, table)
        if is_refused:
            self._waiters.append(waiter)
        return is_refused

    def leave(self, caller: C, table: LeaseTable) -> None:
        """Whoever is gone waits no more."""
        for waiter in self._waiters:
            if waiter.caller is caller:
                waiter.give_up(table, keeps_ticket=False)
        self._waiters = [one for one in self._waiters if one.caller is not caller]

    def end(self, table: LeaseTable) -> list[Waiter[C]]:
        """All of them, who wait no more."""
        waiters, self._waiters = self._waiters, []
        for waiter in waiters:
            waiter.give_up(table, waiter.request.stay)
        return waiters

    def serve(self, table: LeaseTable, now_ns: int, *, can_ask: bool) -> list[Waiter[C]]:
        """Those whose answer is final; they wait no more. ``can_ask``: the table may be asked."""
        final = []
        while can_ask and (waiter := self._next(table)) is not None:
            answer = carry_out(table, waiter.request)
            waited_ms = (now_ns - waiter.arrived_ns) // _NS_PER_MS
            if waited_ms > 0:
                answer.result["waited_ms"] = waited_ms
            if not waiter.hear(answer, table):
                self._waiters.remove(waiter)
                final.append(waiter)
        over = [one for one in self._waiters if one.until_ns <= now_ns]
        self._waiters = [one for one in self._waiters if one.until_ns > now_ns]
        for waiter in over:
            waiter.give_up(table, waiter.request.stay)
        return final + over

    def _next(self, table: LeaseTable) -> Waiter[C] | None:
        """Whose turn it is. What one was granted may be what another waited for."""
        return next((one for one in self._waiters if one.has_a_chance(table)), None)
