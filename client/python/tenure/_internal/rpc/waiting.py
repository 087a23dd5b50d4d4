"""A ``take``, ``claim`` or ``acquire`` that waits: "Waiting" in docs/protocol.md, section 3.

It makes several calls if one cannot last so long, or if its node restarts.
"""

from __future__ import annotations

from typing import Callable

from tenure._internal.protocol.protocol import Request, Result
from tenure._internal.protocol.rules import DEADLINE_MS_MAX, WAIT_MS_MAX
from tenure._internal.rpc.call import Call, is_repeatable, retryable
from tenure._internal.rpc.driver import Driver
from tenure._internal.rpc.pool import Pool
from tenure._internal.rpc.process import NS_PER_MS, now_ns, process_stamp
from tenure._internal.rpc.slots import Lane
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


async def wait_for_key(
    pool: Pool, request: Request, length_ms: int, finish: Callable[[Result], Outcome]
) -> Outcome:
    """``length_ms`` is the deadline of all calls together."""

    def answer(result: Result) -> Outcome:
        wait.check()  # The call then releases what it was granted.
        return finish(result)

    end_ns = now_ns() + (request.wait_ms or 0) * NS_PER_MS
    limit_ns = now_ns() + length_ms * NS_PER_MS
    part_ms_max = WAIT_MS_MAX if length_ms > DEADLINE_MS_MAX else length_ms
    # A node that stops, or denies a replaced token, leaves the ticket of a call with ``stay``.
    must_stay = request.method == "acquire" and not request.stay
    stay_ns = min(end_ns, limit_ns - _LAST_CALL_NS) if must_stay else 0
    unknown: UnknownError | None = None
    stamp = process_stamp()
    misses, wait = 0, pool.waits.of_caller(pool.runtime, stamp)
    try:
        wait.depth += 1
        while True:
            at_ns = now_ns()
            rest_ms = max(-((at_ns - (stay_ns if at_ns < stay_ns else end_ns)) // NS_PER_MS), 0)
            is_last = at_ns >= stay_ns and rest_ms <= part_ms_max
            part_ms = min(rest_ms, part_ms_max)
            deadline_ns = min(limit_ns, at_ns + DEADLINE_MS_MAX * NS_PER_MS)
            call = Call(request.with_wait(part_ms, is_last), deadline_ns)
            try:
                outcome = await _Waiter(pool, call, wait.check).run(answer)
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
            # The node does not wait out every refusal, and says so by answering early.
            if outcome.token is not None or is_last or now_ns() < at_ns + part_ms * NS_PER_MS // 2:
                return outcome
            unknown, misses = None, 0
    finally:
        wait.depth -= 1


class _Waiter(Driver):
    """Waits at the node when there is a slot for that, and polls until then. The waiters that have
    the slots may be after other keys, and may never leave."""

    def __init__(self, pool: Pool, call: Call, check: Callable[[], None]) -> None:
        super().__init__(pool, call)
        self._check = check

    async def _perform(self) -> None:
        request, pool = self._call.request, self._pool
        with pool.slot(Lane.WAIT) as slot:
            if slot.is_granted or not request.wait_ms:
                return await self._ask(request, slot.is_granted)
            end_ns = now_ns() + request.wait_ms * NS_PER_MS
            end_ns = min(end_ns, self._call.deadline_ns - _POLL_NS_MIN)  # for the last answer
            while not slot.is_granted and now_ns() < end_ns:
                with pool.slot(Lane.POLL) as poll:
                    if await poll.wait(end_ns) and not slot.is_granted:
                        await self._ask(request.with_wait(None, is_last=False), True)
                        if self._call.error is not None or self._call.has_grant():
                            return
                pause_ns = max(_POLL_NS_MIN, slot.queue_length * _POLL_NS_PER_WAITER)
                await slot.wait(min(now_ns() + pause_ns, end_ns))
                check_process(self._stamp)
            rest_ms = max((end_ns - now_ns()) // NS_PER_MS, 0)
            await self._ask(request.with_wait(rest_ms, is_last=True), slot.is_granted)

    async def _ask(self, request: Request, has_slot: bool) -> None:
        self._call, self._has_own_slot = Call(request, self._call.deadline_ns), has_slot
        if request.wait_ms:
            self._call.wait_end_ns = now_ns() + request.wait_ms * NS_PER_MS
        await super()._perform()
