"""A ``take``, ``claim`` or ``acquire`` that waits: "Waiting in line" in docs/protocol.md.

It stands in one of the ``lines`` until its turn comes. At the front it waits at the node, for which
it needs a slot. If none is free, only the first of a line polls, which keeps its ticket.

It makes several calls if one cannot last so long, or if its node restarts.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace

from tenure._internal.protocol.protocol import Request, Result
from tenure._internal.protocol.rules import DEADLINE_MS_MAX, WAIT_MS_MAX
from tenure._internal.rpc.active_waits import Wait, check_process, is_shutdown
from tenure._internal.rpc.blocked_loop import warn_if_on_loop
from tenure._internal.rpc.call import LEADERLESS, PAUSE_NS_MIN, Call, is_repeatable, retryable
from tenure._internal.rpc.driver import Driver
from tenure._internal.rpc.lines import Member
from tenure._internal.rpc.pool import Pool
from tenure._internal.rpc.process import NS_PER_MS, now_ns, process_stamp
from tenure._internal.rpc.runtime import slice_s
from tenure._internal.rpc.slots import Bell, Lane, Slot
from tenure.errors import TenureError, UnavailableError, UnknownError
from tenure.results import Kind, Outcome

_PAUSE_NS = 50 * NS_PER_MS  # after a call that has failed
_LAST_CALL_NS = 250 * NS_PER_MS  # of the deadline, for the call that ends the ticket
_MISSES_MAX = 2  # calls in a row that get no answer by their deadline: one whole minute at least
_FULL_NS = 1000 * NS_PER_MS  # A lock pauses so long before it asks again for a ticket.
_TICKET_MS_MIN, _TICKET_MS_MAX = 2000, 10_000  # The cluster clamps a ticket's TTL to these.
_PASSING = (Kind.HELD, Kind.TEARDOWN, Kind.GRACE, Kind.MISMATCH)

# The pause between polls grows with the number of waiters that lack a connection, so that together
# they make 500 calls a second at most.
_POLL_NS_MIN = 100 * NS_PER_MS
_POLL_NS_PER_WAITER = 2 * NS_PER_MS


async def wait_for_key(
    pool: Pool, request: Request, length_ms: int, finish: Callable[[Result], Outcome]
) -> Outcome:
    """``length_ms`` is the deadline of all calls together."""

    def answer(result: Result) -> Outcome:
        wait.check()  # The call then releases what it was granted.
        if (outcome := finish(result)).token is not None:
            place.leave(True)  # Here the call still releases the grant after an interrupt.
        return outcome

    if not pool.runtime.is_event_loop:
        warn_if_on_loop()
    end_ns = now_ns() + (request.wait_ms or 0) * NS_PER_MS
    limit_ns = now_ns() + length_ms * NS_PER_MS
    part_ms_max = WAIT_MS_MAX if length_ms > DEADLINE_MS_MAX else length_ms
    # A node that stops, or denies a replaced token, leaves the ticket of a call with ``stay``.
    must_stay = request.method == "acquire" and not request.stay
    stay_ns = min(end_ns, limit_ns - _LAST_CALL_NS) if must_stay else 0
    unknown: UnknownError | None = None
    stamp = process_stamp()
    misses, wait = 0, pool.waits.of_caller(pool.runtime, stamp)
    place = _Place(pool, request, stamp, wait.is_lock)
    stand_ns = min(end_ns, limit_ns - _POLL_NS_MIN)  # leaves time for the last answer
    try:
        wait.depth += 1
        wait.wake = place.bell.ring
        place.enter()
        while True:
            await _stand(pool, place, wait, stand_ns, stamp)
            at_ns = now_ns()
            is_try, place.must_try = not place.has_turn(), False
            rest_ms = max(-((at_ns - (stay_ns if at_ns < stay_ns else end_ns)) // NS_PER_MS), 0)
            is_last = at_ns >= stay_ns and rest_ms <= part_ms_max
            part_ms = min(rest_ms, part_ms_max)
            deadline_ns = min(limit_ns, at_ns + DEADLINE_MS_MAX * NS_PER_MS)
            if is_try:
                part = replace(request, wait_ms=None, stay=False)
            else:
                part = request.with_wait(part_ms, is_last)
            waiter = _Waiter(pool, Call(part, deadline_ns), wait.check, place, is_last)
            try:
                outcome = await waiter.run(answer)
            except TenureError as error:
                again_ns = now_ns() + _PAUSE_NS
                misses = misses + 1 if again_ns >= deadline_ns else 0
                if is_shutdown(error):
                    raise
                if wait.is_lock and is_full(error) and again_ns < end_ns:
                    await place.bell.wait(min(now_ns() + _FULL_NS, end_ns))
                    check_process(stamp)
                    continue
                if isinstance(error, UnknownError):
                    unknown, goes_on = error, is_repeatable(request)
                else:
                    goes_on = misses > 0 or retryable(error)
                if misses == _MISSES_MAX:
                    place.fail_others(error)
                if not goes_on or misses == _MISSES_MAX or again_ns >= limit_ns:
                    raise unknown or error from None  # An earlier call may have been granted.
                place.must_try = True
                await pool.runtime.sleep_until(again_ns)
                check_process(stamp)
                continue
            if outcome.token is not None:
                return outcome
            is_over = at_ns >= stand_ns if is_try else waiter.has_ended_wait()
            if is_over or not _is_waited_out(request, outcome):
                place.leave()
                return outcome
            unknown, misses = None, 0
    except BaseException:
        place.leave()
        raise
    finally:
        wait.depth -= 1


def is_full(error: TenureError) -> bool:
    """True if the cluster has refused a ticket because a queue, or all of them, are full."""
    return error.status == "LIMIT" and error.detail in ("tickets", "tickets_per_key")


async def _stand(pool: Pool, place: _Place, wait: Wait, until_ns: int, stamp: object) -> None:
    """Waits inside the process until there is a reason to ask."""
    while True:
        if place.error is not None:
            raise _given_up(place.error)
        place.ask_for_slot()
        if place.has_turn() or place.must_try or now_ns() >= until_ns:
            return
        wait.check()
        if pool.runtime.is_event_loop:
            await place.bell.wait(until_ns)
        else:  # A thread that was interrupted on its way out of the line may have woken nobody.
            crowd = len(place.line.members)
            look_ns = min(until_ns, now_ns() + int(slice_s(crowd) * 1e9))
            if not await place.bell.wait(look_ns, crowd):
                place.line.advance()
        check_process(stamp)


def _given_up(cause: TenureError) -> UnavailableError:
    """The error of a waiter that has sent nothing. Its status is final for a lock, which would
    otherwise ask the absent node once more, unless the node only lacks a leader."""
    return UnavailableError(
        f"nothing was done, since an earlier waiter for this key gave up on the node: {cause}",
        status=cause.status if cause.status in LEADERLESS else "DEADLINE",
    )


def _is_waited_out(request: Request, outcome: Outcome) -> bool:
    """False for a grant, and for a refusal that is final."""
    return outcome.kind in _PASSING or (outcome.kind is Kind.FULL and request.method == "acquire")


class _Place(Member):
    """What lets a wait ask the node: its place in line, and its slot. It lasts through all calls
    of the wait."""

    error: TenureError | None = None  # A waiter ahead of it has given up on the node with this.
    _asks_at_once = False
    _slot: Slot | None = None

    def __init__(self, pool: Pool, request: Request, stamp: object, is_lock: bool) -> None:
        self._pool, self._request, self._lane = pool, request, pool.lanes(stamp)[Lane.WAIT]
        super().__init__(self._lane, request, Bell(pool.runtime))
        # It asks once without a ticket, wherever it stands: its owner may have the key already, or
        # the refusal may be final. A lock does so before its wait, if need be.
        self.must_try = not is_lock
        self._wants_ticket = request.stay and not is_lock

    def enter(self) -> None:
        """Joins the end of the line. It asks at once if the program wants a ticket by ``stay``, or
        if an earlier call has left a ticket, which would otherwise block the queue."""
        request = self._request
        has_ticket = request.method == "acquire" and self._pool.waits.take_ticket(request)
        self.is_front = self._asks_at_once = has_ticket or self._wants_ticket
        self.join_line()

    def leave(self, is_granted: bool = False) -> None:
        """Harmless a second time."""
        self.leave_line()
        if self._slot is not None:
            self._slot.__exit__()
        if is_granted:
            self.line.granted_ns = now_ns()
            for member in self.same_owner.first(1):  # The holder of a key is granted it again.
                member.must_try = True
                member.bell.ring()
        elif self._request.stay and self.has_turn():
            self._pool.waits.keep_ticket(self._request)
        self.line.advance()

    def fail_others(self, error: TenureError) -> None:
        """Ends the waits inside the process, or each would take as long to give up on the node."""
        for member in self.line.first(sys.maxsize):
            if not member.has_turn():
                member.error = error
                member.bell.ring()

    def ask_for_slot(self) -> None:
        """Only the waiter itself calls this, since nobody else would give the slot back."""
        if self.is_front and self._slot is None:
            self._slot = Slot(self._pool.runtime, self._lane, self.bell)
            self._slot.__enter__()

    def may_wait(self) -> bool:
        """True if it may wait at the node."""
        return self._slot is not None and self._slot.is_granted

    def has_turn(self) -> bool:
        """True if it may wait at the node or poll, and so have a ticket. It then stays true."""
        return self.is_first or self._asks_at_once or self.may_wait()

    def pause_ns(self) -> int:
        """The time until its next poll. It is short after a grant in its line, like most holds."""
        pause_ns = max(_POLL_NS_MIN, len(self._lane.waiting) * _POLL_NS_PER_WAITER)
        return min(pause_ns, max(PAUSE_NS_MIN, (now_ns() - self.line.granted_ns) // 4))


class _Waiter(Driver):
    """Makes one call of a wait. It waits at the node once it has a slot, and polls until then.
    The waiters that have the slots may be after other keys, and may never leave."""

    def __init__(
        self, pool: Pool, call: Call, check: Callable[[], None], place: _Place, is_last: bool
    ) -> None:
        super().__init__(pool, call)
        self._check, self._place, self._is_last = check, place, is_last
        self._began_ns, self._part_ms = now_ns(), call.request.wait_ms or 0

    def has_ended_wait(self) -> bool:
        """True if no call follows this one's refusal. The node does not wait out every refusal,
        and says so by answering early."""
        return self._is_last or now_ns() < self._began_ns + self._part_ms * NS_PER_MS // 2

    async def _perform(self) -> None:
        request, place, poll_ns = self._call.request, self._place, 0
        end_ns = now_ns() + (request.wait_ms or 0) * NS_PER_MS
        if not request.wait_ms:
            return await self._ask(request, place.may_wait())
        if place.may_wait():
            return await self._wait_at_node(request)
        end_ns = min(end_ns, self._call.deadline_ns - _POLL_NS_MIN)  # for the last answer
        while not place.may_wait() and now_ns() < end_ns:
            if now_ns() < poll_ns:
                await self._pause(min(poll_ns, end_ns))
            elif await self._poll_in_turn(request, end_ns):
                if self._call.error or not _is_waited_out(request, self._call.result[0]):
                    return
                poll_ns = now_ns() + place.pause_ns()
        if poll_ns and not self._is_last and now_ns() >= end_ns:
            return  # The next call follows at once.
        rest_ms = max((end_ns - now_ns()) // NS_PER_MS, 0)
        await self._wait_at_node(request.with_wait(rest_ms, is_last=True))

    async def _wait_at_node(self, request: Request) -> None:
        """At the network port an ``acquire`` waits for half a ticket's TTL at most. A node cannot
        see that a host has died, and would grant the key to each of the host's waiters in turn.
        Other calls stay whole, since without a ticket each new one would lose its place."""
        half_ms = min(max(request.ttl_ms or 0, _TICKET_MS_MIN), _TICKET_MS_MAX) // 2
        if request.method == "acquire" and self._is_remote() and (request.wait_ms or 0) > half_ms:
            request = request.with_wait(half_ms, is_last=False)
            self._part_ms, self._is_last = half_ms, False
        await self._ask(request, self._place.may_wait())

    def _is_remote(self) -> bool:
        return self._pool.remote is not None

    async def _poll_in_turn(self, request: Request, end_ns: int) -> bool:
        """Returns True once a poll or a failure has become the call's result."""
        lane = self._pool.lanes(self._stamp)[Lane.POLL]
        with Slot(self._pool.runtime, lane, self._place.bell) as slot:
            while not self._place.may_wait() and now_ns() < end_ns:
                if slot.is_granted:
                    await self._ask(request.with_wait(None, is_last=False), True)
                    return True
                await self._pause(end_ns)
        return False

    async def _pause(self, until_ns: int) -> None:
        """Ends early if the waiter is woken."""
        await self._place.bell.wait(until_ns)
        check_process(self._stamp)
        if self._check is not None:
            self._check()

    async def _ask(self, request: Request, has_slot: bool) -> None:
        """A call without a slot gets one as any call."""
        call = self._call = Call(request, self._call.deadline_ns)
        if request.wait_ms:
            call.wait_end_ns = now_ns() + request.wait_ms * NS_PER_MS
        self._has_own_slot = has_slot
        await super()._perform()
