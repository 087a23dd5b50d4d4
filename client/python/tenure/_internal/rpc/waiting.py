"""A ``take``, ``claim`` or ``acquire`` that waits: "Waiting" in docs/protocol.md, section 3.

It makes several calls if one cannot last so long, or if its node restarts.
"""

from __future__ import annotations

from typing import Callable

from tenure._internal.protocol.protocol import Request, Result
from tenure._internal.protocol.rules import DEADLINE_MS_MAX, WAIT_MS_MAX
from tenure._internal.rpc.call import PAUSE_NS_MIN, Call, is_repeatable, retryable
from tenure._internal.rpc.driver import Driver
from tenure._internal.rpc.lines import Line
from tenure._internal.rpc.pool import Pool
from tenure._internal.rpc.process import NS_PER_MS, now_ns, process_stamp
from tenure._internal.rpc.slots import Lane, Slot
from tenure._internal.rpc.waits import check_process, is_shutdown
from tenure.errors import TenureError, UnknownError
from tenure.results import Outcome

_PAUSE_NS = 50 * NS_PER_MS  # after a call that has failed
_LAST_CALL_NS = 250 * NS_PER_MS  # of the deadline, for the call that ends the ticket
_MISSES_MAX = 2  # calls in a row that get no answer by their deadline: one whole minute at least

# A waiter that has no slot asks for its key after a pause, which grows with the number of such
# waiters so that together they make 500 calls a second at most.
_POLL_NS_MIN = 100 * NS_PER_MS
_POLL_NS_PER_WAITER = 2 * NS_PER_MS
_TICKET_MS_MIN, _TICKET_MS_MAX = 2000, 10_000  # The cluster clamps a ticket's TTL to these.
_WAKES_WITH_PERMITS = 4  # Permits may admit several waiters, and so many can poll at once.
_SLICE_NS = 1000 * NS_PER_MS


async def wait_for_key(
    pool: Pool, request: Request, length_ms: int, finish: Callable[[Result], Outcome]
) -> Outcome:
    """``length_ms`` is the deadline of all calls together."""

    def answer(result: Result) -> Outcome:
        wait.check()  # The call then releases what it was granted.
        if (outcome := finish(result)).token is not None:
            place.leave()  # Here the call still releases the grant after an interrupt.
        return outcome

    end_ns = now_ns() + (request.wait_ms or 0) * NS_PER_MS
    limit_ns = now_ns() + length_ms * NS_PER_MS
    part_ms_max = WAIT_MS_MAX if length_ms > DEADLINE_MS_MAX else length_ms
    # A node that stops, or denies a replaced token, leaves the ticket of a call with ``stay``.
    must_stay = request.method == "acquire" and not request.stay
    stay_ns = min(end_ns, limit_ns - _LAST_CALL_NS) if must_stay else 0
    unknown: UnknownError | None = None
    stamp = process_stamp()
    misses, wait = 0, pool.waits.of_caller(pool.runtime, stamp)
    place = _Place(pool.slot(Lane.WAIT), request)
    try:
        wait.depth += 1
        place.slot.__enter__()
        while True:
            at_ns = now_ns()
            rest_ms = max(-((at_ns - (stay_ns if at_ns < stay_ns else end_ns)) // NS_PER_MS), 0)
            is_last = at_ns >= stay_ns and rest_ms <= part_ms_max
            part_ms = min(rest_ms, part_ms_max)
            deadline_ns = min(limit_ns, at_ns + DEADLINE_MS_MAX * NS_PER_MS)
            call = Call(request.with_wait(part_ms, is_last), deadline_ns)
            try:
                outcome = await _Waiter(pool, call, wait.check, place).run(answer)
            except TenureError as error:
                again_ns = now_ns() + _PAUSE_NS
                misses = misses + 1 if again_ns >= deadline_ns else 0
                if is_shutdown(error):
                    raise
                if isinstance(error, UnknownError):
                    unknown, goes_on = error, is_repeatable(request)
                else:
                    goes_on = misses > 0 or retryable(error)
                if not goes_on or misses == _MISSES_MAX or again_ns >= limit_ns:
                    raise unknown or error from None  # An earlier call may have been granted.
                await pool.runtime.sleep_until(again_ns)
                check_process(stamp)
                continue
            if outcome.token is not None:
                return outcome
            # The node does not wait out every refusal, and says so by answering early.
            if is_last or now_ns() < at_ns + part_ms * NS_PER_MS // 2:
                place.leave()
                return outcome
            unknown, misses = None, 0
    except BaseException:
        place.leave()
        raise
    finally:
        wait.depth -= 1


class _Place:
    """One waiter's slot and its place in a line, which last through all calls of its wait."""

    def __init__(self, slot: Slot, request: Request) -> None:
        self.slot, self._request = slot, request
        self._line: Line | None = None
        self._refused_by = ""  # the key that refused the first poll
        self._polled_ns = 0  # when the last poll was sent
        self._has_ticket = request.method == "acquire"
        self._ticket_ns = min(max(request.ttl_ms or 0, _TICKET_MS_MIN), _TICKET_MS_MAX) * NS_PER_MS

    def note(self, refusal: Outcome, sent_ns: int) -> None:
        """Records a poll. The first one joins a line. The waiter leaves that line when another key
        refuses it or its ticket may have expired, since it no longer knows who is ahead of it."""
        asked, item = self._request, self._request.items[0]
        key = refusal.blocked.key if refusal.blocked else item.key
        may_have_expired = self._has_ticket and now_ns() - self._polled_ns > self._ticket_ns
        if not self._refused_by:
            self._refused_by = key
            self._line = self.slot.line((asked.namespace, key, asked.method, asked.permits,
                                         asked.destroy, asked.grace_ms, item.if_token))
            self._line.join(self.slot, refusal.position)
        elif key != self._refused_by or may_have_expired:
            self.leave_line()
        self._polled_ns = sent_ns
        if self._line is not None:
            self._line.refused_ns = now_ns()
            self._line.holder = refusal.holder.owner if refusal.holder else None

    def must_poll(self) -> bool:
        """False if the waiter has no ticket to keep, and a recent refusal holds for it too."""
        if self._has_ticket or (line := self._line) is None or line.first() is self.slot:
            return True
        return line.holder == self._request.owner or now_ns() - line.refused_ns > self.pause_ns()

    def pause_ns(self) -> int:
        """The time until the next poll."""
        pause_ns = max(_POLL_NS_MIN, self.slot.queue_length * _POLL_NS_PER_WAITER)
        if (line := self._line) is None:
            return pause_ns
        if line.first() is not self.slot:
            return max(pause_ns, self._ticket_ns // 3)  # as often as a node renews a ticket
        # The first polls for its whole line, and sooner if it has just become the first.
        pause_ns = max(_POLL_NS_MIN, pause_ns // max(len(line), 1))
        return min(pause_ns, max(PAUSE_NS_MIN, (now_ns() - line.moved_ns) // 4))

    def leave(self) -> None:
        """Harmless a second time."""
        self.leave_line()
        self.slot.__exit__()

    def leave_line(self) -> None:
        if self._line is not None:
            self._line.leave(self.slot, _WAKES_WITH_PERMITS if self._request.permits else 1)
            self._line = None


class _Waiter(Driver):
    """Waits at the node when there is a slot for that, and polls until then. The waiters that have
    the slots may be after other keys, and may never leave."""

    def __init__(self, pool: Pool, call: Call, check: Callable[[], None], place: _Place) -> None:
        super().__init__(pool, call)
        self._check = check
        self._place = place

    async def _perform(self) -> None:
        request, place, slot = self._call.request, self._place, self._place.slot
        if slot.is_granted:
            place.leave_line()
        if slot.is_granted or not request.wait_ms:
            return await self._ask(request, slot.is_granted)
        end_ns = now_ns() + request.wait_ms * NS_PER_MS
        end_ns = min(end_ns, self._call.deadline_ns - _POLL_NS_MIN)  # for the last answer
        while not slot.is_granted and now_ns() < end_ns:
            with self._pool.slot(Lane.POLL) as poll:
                if await poll.wait(end_ns) and not slot.is_granted and place.must_poll():
                    sent_ns = now_ns()
                    await self._ask(request.with_wait(None, is_last=False), True)
                    if self._call.error is not None or self._call.has_grant():
                        return
                    place.note(self._call.result[0], sent_ns)
            await self._pause(min(now_ns() + place.pause_ns(), end_ns))
        if slot.is_granted:
            place.leave_line()  # A wait at the node loses its ticket if the connection fails.
        rest_ms = max((end_ns - now_ns()) // NS_PER_MS, 0)
        await self._ask(request.with_wait(rest_ms, is_last=True), slot.is_granted)

    async def _pause(self, until_ns: int) -> None:
        """Ends early if the slot is woken. It sleeps in slices, so that it notices a shutdown."""
        while True:
            slice_end_ns = min(until_ns, now_ns() + _SLICE_NS)
            is_woken = await self._place.slot.sleep(slice_end_ns)
            check_process(self._stamp)
            if self._check is not None:
                self._check()
            if is_woken or slice_end_ns == until_ns:
                return

    async def _ask(self, request: Request, has_slot: bool) -> None:
        self._call, self._has_own_slot = Call(request, self._call.deadline_ns), has_slot
        if request.wait_ms:
            self._call.wait_end_ns = now_ns() + request.wait_ms * NS_PER_MS
        await super()._perform()
