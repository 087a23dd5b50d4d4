"""A ``take``, ``claim`` or ``acquire`` that waits: "Waiting" in docs/protocol.md, section 3.

It makes several calls if one cannot last so long, or if its node restarts.
"""

from __future__ import annotations

from typing import Callable

from tenure._internal.protocol.protocol import Request, Result
from tenure._internal.protocol.rules import DEADLINE_MS_MAX, WAIT_MS_MAX
from tenure._internal.rpc.blocked_loop import warn_if_on_loop
from tenure._internal.rpc.call import Call, is_repeatable, not_connected, retryable
from tenure._internal.rpc.contender import POLL_NS_MIN, Contender
from tenure._internal.rpc.driver import Driver
from tenure._internal.rpc.pool import Pool
from tenure._internal.rpc.process import NS_PER_MS, now_ns, process_stamp
from tenure._internal.rpc.waits import check_process, is_shutdown
from tenure.errors import TenureError, UnknownError
from tenure.results import Item, Kind, Outcome

_PAUSE_NS = 50 * NS_PER_MS  # after a call that has failed
_LAST_CALL_NS = 250 * NS_PER_MS  # of the deadline, for the call that ends the ticket
_MISSES_MAX = 2  # calls in a row that get no answer by their deadline: one whole minute at least
_SLICE_NS = 1000 * NS_PER_MS
_PASSING = (Kind.HELD, Kind.TEARDOWN, Kind.GRACE, Kind.MISMATCH)


async def wait_for_key(
    pool: Pool, request: Request, length_ms: int, finish: Callable[[Result], Outcome]
) -> Outcome:
    """``length_ms`` is the deadline of all calls together."""

    def answer(result: Result) -> Outcome:
        wait.check()  # The call then releases what it was granted.
        if (outcome := finish(result)).token is not None:
            contender.leave(True)  # Here the call still releases the grant after an interrupt.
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
    contender = Contender(pool, request, stamp)
    try:
        wait.depth += 1
        contender.enter()
        while True:
            at_ns = now_ns()
            rest_ms = max(-((at_ns - (stay_ns if at_ns < stay_ns else end_ns)) // NS_PER_MS), 0)
            is_last = at_ns >= stay_ns and rest_ms <= part_ms_max
            part_ms = min(rest_ms, part_ms_max)
            deadline_ns = min(limit_ns, at_ns + DEADLINE_MS_MAX * NS_PER_MS)
            call = Call(request.with_wait(part_ms, is_last), deadline_ns)
            try:
                waiter = _Waiter(pool, call, wait.check, contender, rest_ms <= part_ms_max, is_last)
                outcome = await waiter.run(answer)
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
            is_early = now_ns() < at_ns + part_ms * NS_PER_MS // 2
            if is_last or is_early or not _is_waited_out(request, outcome):
                contender.leave()
                return outcome
            unknown, misses = None, 0
    except BaseException:
        contender.leave()
        raise
    finally:
        wait.depth -= 1


def _is_waited_out(request: Request, outcome: Outcome) -> bool:
    """False for a grant, and for a refusal that is final."""
    return outcome.kind in _PASSING or (outcome.kind is Kind.FULL and request.method == "acquire")


class _Waiter(Driver):
    """Makes one call of a wait. It waits at the node when its line allows that, and polls until
    then. The waiters that have the slots may be after other keys, and may never leave."""

    def __init__(
        self,
        pool: Pool,
        call: Call,
        check: Callable[[], None],
        contender: Contender,
        ends_wait: bool,
        is_last: bool,
    ) -> None:
        """A call that ``ends_wait`` is not the last if another has to end the ticket."""
        super().__init__(pool, call)
        self._check, self._contender, self._ends_wait = check, contender, ends_wait
        self._is_last, self._is_at_node = is_last, False
        self._is_due: Callable[[], bool] | None = None

    async def _perform(self) -> None:
        request, deadline_ns = self._call.request, self._call.deadline_ns
        contender = self._contender
        end_ns = now_ns() + (request.wait_ms or 0) * NS_PER_MS
        if contender.may_wait():
            return await self._ask(request, True)
        end_ns = min(end_ns, deadline_ns - POLL_NS_MIN)  # for the last answer
        # A call that another follows ends with a poll, unless the waiter's turn does not come.
        last_ns = end_ns if self._ends_wait else max(end_ns, deadline_ns - _SLICE_NS)
        while not contender.may_wait() and now_ns() < last_ns:
            if now_ns() < (poll_ns := contender.poll_ns(end_ns)):
                await self._pause(min(poll_ns, last_ns))
            elif await self._poll_in_turn(request, end_ns, last_ns):
                if self._call.error or not _is_waited_out(request, self._call.result[0]):
                    return
                if not self._ends_wait and now_ns() >= end_ns:
                    return
        is_refused = self._call.result is not None and self._call.request.method == request.method
        if is_refused and self._ends_wait and not self._is_last and now_ns() >= end_ns:
            return  # The last call follows at once.
        rest_ms = max((end_ns - now_ns()) // NS_PER_MS, 0)
        await self._ask(request.with_wait(rest_ms, is_last=True), contender.may_wait())

    async def _poll_in_turn(self, request: Request, end_ns: int, last_ns: int) -> bool:
        """Returns True once a poll or a failure has become the call's result."""

        def is_due() -> bool:
            return contender.poll_ns(end_ns) <= now_ns()

        contender = self._contender
        with contender.poll_slot() as slot:
            while not contender.may_wait() and is_due() and now_ns() < last_ns:
                if not slot.is_granted:
                    await self._pause(last_ns)
                elif contender.must_withdraw:
                    key = Item(contender.key)
                    withdraw = Request("withdraw", request.namespace, request.owner, (key,))
                    await self._ask(withdraw, False, is_due)
                    return self._call.error is not None
                else:
                    await self._ask(request.with_wait(None, is_last=False), False, is_due)
                    return True
        return False

    async def _pause(self, until_ns: int) -> None:
        """Ends early if the waiter is woken, and after a slice, so that it notices a shutdown."""
        await self._contender.bell.wait(min(until_ns, now_ns() + _SLICE_NS))
        check_process(self._stamp)
        if self._check is not None:
            self._check()

    async def _ask(
        self, request: Request, is_at_node: bool, is_due: Callable[[], bool] | None = None
    ) -> None:
        """A poll has ``is_due`` and a slot. A last call without a slot gets one as any call."""
        call = self._call = Call(request, self._call.deadline_ns)
        if request.wait_ms:
            call.wait_end_ns = now_ns() + request.wait_ms * NS_PER_MS
        self._is_at_node, self._has_own_slot = is_at_node, is_at_node or is_due is not None
        self._is_due = self._contender.may_wait if is_at_node else is_due
        calls = self._contender.calls
        await super()._perform()
        if call.error is None and request.method == "withdraw":
            self._contender.note_withdrawal()
        elif call.error is None and not call.has_grant():
            self._contender.note_refusal(call.result[0], call.sent_ns, calls)

    def _may_send(self) -> bool:
        """An attempt can wait for its connection through an outage, and lose its turn meanwhile.
        The call then ends, and the next one waits in the line."""
        if self._is_due is not None and not self._is_due():
            self._call.is_wanted = False
            self._call.fail(not_connected())
            return False
        if self._is_at_node:
            self._contender.note_wait()
        return True

    async def _wait_for_retry(self) -> bool:
        if self._call.is_wanted:
            self._contender.note_failure(isinstance(self._call.error, UnknownError))
        return await super()._wait_for_retry()
