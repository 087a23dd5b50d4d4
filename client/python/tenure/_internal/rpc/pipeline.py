"""Many calls on one connection at once, so that together they cost one round trip.

``run_batch`` drives a pipeline for the renewals of a worker, and an event loop drives a
``SharedPipeline`` for its tasks. Each call has its own deadline, and ends as it would alone.
"""

from __future__ import annotations

import weakref
from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, cast

from tenure._internal.rpc.call import Call, not_connected, not_submitted
from tenure._internal.rpc.connection import Connection
from tenure._internal.rpc.pool import Pool
from tenure._internal.rpc.process import NEVER_NS, NS_PER_MS, now_ns, process_stamp
from tenure._internal.rpc.remote.borrowers import Urgency
from tenure._internal.rpc.runtime import SLICE_S, try_spawn
from tenure._internal.rpc.slots import Lane, LaneSlots
from tenure.errors import TenureError, UnavailableError

if TYPE_CHECKING:
    import asyncio  # The blocking client does without it.

Pulse = Callable[[], int]
"""A thread calls this at each step of a batch. It returns the latest instant for the next step."""

NODE_IN_FLIGHT_MAX = 1024
"""A node reads no more requests from one connection until it has answered some."""

IN_FLIGHT_MAX = 128
"""The limit of an event loop. It keeps each iteration short, which renewals depend on."""

BATCH_MAX = 32
"""An event loop writes so many requests without waiting for its iteration to end. The node then
works on them while the loop prepares the next ones."""

_OUTPUT_LEN_MAX = 16 * 1024  # Further calls stay in the queue until the socket has taken this.
_TICK_NS_MIN = 5 * NS_PER_MS  # Each tick looks at every call.
_HEDGE_POLL_NS = 20 * NS_PER_MS  # A batch waits on its own socket, and polls for hedged replies.
_SLOW_SEND_NS = 20 * NS_PER_MS  # After a longer one, assume that another thread keeps the GIL.
_FIRST_CHECK_NS = 100 * NS_PER_MS  # until a remote connection has calls, and can say when to check


class Pipeline:
    """A queue in front of a connection. It makes one attempt for each call, and never waits."""

    def __init__(self, pool: Pool, in_flight_max: int, is_spare: bool) -> None:
        self.connection: Connection | None = None
        self.queue: OrderedDict[int, Call] = OrderedDict()
        self.expiry_ns = NEVER_NS  # No call times out before this.
        self._pool = pool
        self._in_flight_max = in_flight_max
        self._is_spare = is_spare  # The pool is to keep the connection for renewals.
        self._abandoned: set[int] = set()  # The calls that were sent, and that nobody waits for.

    def add(self, call: Call) -> None:
        """Queues the call."""
        self.queue[call.number] = call
        if call.expiry_ns < self.expiry_ns:
            self.expiry_ns = call.expiry_ns

    def is_over(self) -> bool:
        """True if its connection is broken, or no longer needed."""
        if (connection := self.connection) is None:
            return False
        is_needed = self.queue or not self._abandoned.issuperset(connection.calls)
        return connection.is_broken or not is_needed

    def send(self) -> None:
        """Sends as many of the queued calls as the connection has room for."""
        if (connection := self.connection) is None:
            return
        if connection.is_broken or connection.is_outdated():
            self._fail_queued(not_connected())
        while self.queue and len(connection.calls) < self._in_flight_max:
            if len(connection.output) >= _OUTPUT_LEN_MAX:
                connection.flush()
                if connection.output:
                    return
            number = next(iter(self.queue))
            connection.submit(self.queue[number])
            del self.queue[number]
        connection.flush()

    def expire(self) -> None:
        """Times out the calls that are overdue, after a last look for their replies."""
        if (at_ns := now_ns()) < self.expiry_ns:
            return
        connection, self.expiry_ns = self.connection, NEVER_NS
        if connection is not None:
            connection.receive()
        for call in [*self.queue.values(), *(connection.calls.values() if connection else ())]:
            if call.expiry_ns > at_ns:
                self.expiry_ns = min(self.expiry_ns, call.expiry_ns)
            elif self.queue.pop(call.number, None) is not None:
                call.fail(not_submitted())
            elif connection is not None:
                connection.is_spent = True  # The node may never answer.
                connection.give_up(call)
                self._abandoned.add(call.number)
                call.expire()

    def unanswered(self) -> list[Call]:
        """The calls that are sent or queued, and still awaited."""
        sent = self.connection.calls.values() if self.connection else ()
        return [call for call in (*sent, *self.queue.values()) if call.on_end is not None]

    def resolve(self, call: Call, result: object) -> None:
        """Ends an awaited call with a result that has come on another connection."""
        if call.on_end is not None:
            self.queue.pop(call.number, None)
            self._abandoned.add(call.number)
            call.succeed(result)

    def close(self, error: TenureError | None = None) -> None:
        """Ends all attempts and gives the connection back. ``error`` is why there is none."""
        connection, self.connection = self.connection, None
        try:
            if connection is not None:
                for number in connection.calls:  # An interrupt may have left a call in both.
                    self.queue.pop(number, None)
                self._pool.give(connection, self._is_spare)
        finally:
            # If one call's deadline has ended the connecting, the others try again.
            self._fail_queued(error if error and error.status != "DEADLINE" else not_connected())

    def _fail_queued(self, error: TenureError) -> None:
        while self.queue:
            self.queue.popitem(last=False)[1].fail(error)


class _Hedge:
    """Sends a batch's renewals again on a new connection, if they are unanswered after a third of
    the TTL: a relay before a unix socket may have gone silent. The first result counts.

    The originals go on, because a cancelled write makes a slow node hold the owner's next one back.
    A remote connection needs no hedge, since it probes its node.
    """

    def __init__(self, pool: Pool, pipeline: Pipeline, calls: Sequence[Call]) -> None:
        self._pool, self._pipeline = pool, pipeline
        ttl_ms = 0 if pool.remote else min(filter(None, map(_hedged_ttl_ms, calls)), default=0)
        self.due_ns = now_ns() + ttl_ms * NS_PER_MS // 3 if ttl_ms else NEVER_NS
        self._originals: dict[Call, Call] = {}  # By their copies.
        self._ended: deque[Call] = deque()  # The worker hands the copies back here.

    def step(self) -> None:
        """Starts the worker if it is due, and passes its results on."""
        if (at_ns := now_ns()) < self.due_ns:
            return
        self.due_ns = at_ns + _HEDGE_POLL_NS
        if not self._originals:
            for call in filter(_hedged_ttl_ms, self._pipeline.unanswered()):
                self._originals[Call(call.request, call.deadline_ns)] = call
            if copies := list(self._originals):
                try_spawn(self._pool.runtime, partial(self._send, copies), "tenure-hedge")
        while self._ended:
            if (copy := self._ended.popleft()).error is None:
                self._pipeline.resolve(self._originals[copy], copy.result)

    async def _send(self, copies: list[Call]) -> None:
        deadline_ns = max(copy.deadline_ns for copy in copies)
        made = await self._pool.connect(Urgency.BACKGROUND, lambda: deadline_ns)
        if isinstance(made, TenureError):
            return
        pipeline = Pipeline(self._pool, NODE_IN_FLIGHT_MAX, is_spare=True)
        pipeline.connection = made
        try:
            for copy in copies:
                copy.on_end = self._ended.append
                pipeline.add(copy)
            while pipeline.connection is not None:
                await _advance(self._pool, pipeline, NEVER_NS, [])
        finally:
            pipeline.close()


def _hedged_ttl_ms(call: Call) -> int | None:
    """Returns None for a release, and for a renewal that could grant the lease again."""
    return call.request.ttl_ms if call.is_wanted and not call.request.reestablish else None


async def run_batch(
    pool: Pool,
    calls: Sequence[Call],
    on_ended: Callable[[list[Call]], object],
    pulse: Pulse | None = None,
) -> None:
    """Makes renewals and releases, which leave nothing to undo if their caller is interrupted.
    ``on_ended`` gets each call once, as soon as it has a result or a final error."""
    pipeline = Pipeline(pool, NODE_IN_FLIGHT_MAX, is_spare=True)
    if pool.undoing.writes:
        await pool.undoing.clear_way(calls)
    hedge = _Hedge(pool, pipeline, calls)
    attempted: list[Call] = []
    # The failed calls share one pause, so that a node that is down sees one connect for all.
    paused, resume_ns, left = list(calls), 0, len(calls)
    try:
        while left:
            if resume_ns <= now_ns():
                for call in paused:
                    call.on_end = attempted.append
                    pipeline.add(call)
                paused, resume_ns = [], NEVER_NS
            until_ns = min(resume_ns, hedge.due_ns, pulse() if pulse else NEVER_NS)
            await _advance(pool, pipeline, until_ns, attempted, pulse)
            hedge.step()
            ended = []
            for call in attempted:
                # A keeper has to know if a lease may have been granted again.
                may_repeat = pool.remote is not None and not call.request.reestablish
                if call.error and (retry_ns := call.plan_retry(now_ns(), may_repeat)):
                    paused.append(call)
                    resume_ns = min(resume_ns, retry_ns)
                else:
                    ended.append(call)
            attempted.clear()
            if ended:
                left -= len(ended)
                on_ended(ended)
    finally:
        pipeline.close()


async def _advance(
    pool: Pool, pipeline: Pipeline, until_ns: int, attempted: list[Call], pulse: Pulse | None = None
) -> None:
    """Connects if need be, sends, and waits until a reply or that instant has come."""
    queued, remote = pipeline.queue.values(), pool.remote
    if remote and remote.may_hold_back() and any(map(remote.channels.must_wait, queued)):
        deadline_ns = min(call.deadline_ns for call in queued)
        if error := await remote.wait_until_closed(pool.runtime, deadline_ns):
            return pipeline.close(None if isinstance(error, UnavailableError) else error)
    if pipeline.connection is None:
        if not queued:
            return await pool.runtime.sleep_until(until_ns)
        is_hurried = not pool.runtime.is_event_loop and next(iter(queued)).error is None
        idle = pool.take(process_stamp(), is_hurried, is_background=True)
        made = idle or await pool.connect(
            Urgency.BACKGROUND, lambda: min(call.deadline_ns for call in queued)
        )
        if isinstance(made, TenureError):
            return pipeline.close(made)
        pipeline.connection = made
    began_ns = now_ns()
    pipeline.send()
    if pulse is not None and now_ns() - began_ns > _SLOW_SEND_NS:
        until_ns = min(until_ns, pulse())
        pipeline.connection.receive()  # The replies may be there, and a poll would cost the GIL.
    if not attempted:
        await pipeline.connection.wait(min(until_ns, pipeline.expiry_ns))
    pipeline.expire()
    if pipeline.is_over():
        pipeline.close()


class SharedPipeline(Pipeline):
    """The concurrent calls of one event loop in one lane. It writes the requests of one iteration
    of the loop together.

    It ends with its last call, so an idle client is bound to no loop. If abandoned calls are left
    by then, their connection is closed, and a local node settles them.
    """

    def __init__(self, pool: Pool, lane: LaneSlots) -> None:
        super().__init__(pool, IN_FLIGHT_MAX, is_spare=lane.lane is Lane.BACKGROUND)
        self.loop = cast("asyncio.AbstractEventLoop", pool.runtime.scheduler())
        self.is_retired = False  # New calls must start another pipeline.
        self._lane = lane
        self._descriptor = -1  # The loop watches it from the end of the first iteration.
        self._is_iteration_ending = False
        self._is_blocked = False  # The loop calls ``send`` when the socket has room.
        self._timer: asyncio.TimerHandle | None = None

    def start(self, connection: Connection, first: Call) -> asyncio.Future[None]:
        """Takes the connection, and submits the call that has borrowed it ahead of the others."""
        self.connection = connection
        self._lane.occupy(self)
        ended = self.submit(first)
        self.queue.move_to_end(first.number, last=False)
        return ended

    def submit(self, call: Call) -> asyncio.Future[None]:
        """Queues the call, and returns ``end_of`` it."""
        ended, is_earliest = self.end_of(call), call.expiry_ns < self.expiry_ns
        self.add(call)
        if is_earliest:
            self._set_timer()
        if not self._is_iteration_ending:
            self._end_iteration_soon()
        elif len(self.queue) == BATCH_MAX and self._descriptor >= 0:
            self._guard(self.send)
        return ended

    def end_of(self, call: Call) -> asyncio.Future[None]:
        """Returns a future for the end of the attempt, which goes on if the future is cancelled."""

        def wake(_: Call) -> None:
            if not future.done() and not self.loop.is_closed():
                future.set_result(None)

        future: asyncio.Future[None] = self.loop.create_future()
        call.on_end = wake
        return future

    def abandon(self, call: Call) -> None:
        """Notes that the caller has left. A remote node takes no grant back, so there the pipeline
        still waits for the reply."""
        self.queue.pop(call.number, None)
        if call.is_pending and self.connection is not None:
            if not self.connection.is_remote or self.loop.is_closed():
                self._abandoned.add(call.number)
        self.close_if_over()

    def set_aside(self) -> None:
        """Has the connection given back soon, for the pool to keep for renewals."""
        self.is_retired = self._is_spare = True

    def close_if_over(self) -> None:
        """Closes it unless a caller still waits for a reply."""
        if self.is_over():
            self.close()

    def send(self) -> None:
        if (connection := self.connection) is None:
            return
        if self._descriptor < 0:
            self._descriptor = connection.socket.fileno()
            self.loop.add_reader(self._descriptor, self._guard, self._receive)
        super().send()
        # Calls that wait in the lane need this pipeline's slot.
        if self._lane.waiting or connection.is_spent or connection.is_outdated():
            self.is_retired = True
        if connection.output and not self._is_blocked:
            self.loop.add_writer(self._descriptor, self._guard, self._end_iteration)
        elif self._is_blocked and not connection.output:
            self.loop.remove_writer(self._descriptor)
        self._is_blocked = bool(connection.output)

    def close(self, error: TenureError | None = None) -> None:
        self.is_retired = True
        if self._timer is not None:
            self._timer.cancel()
        try:
            # A forked child shares its parent's epoll instance, and must not change it.
            if self.connection is not None and self._descriptor >= 0 and self.connection.is_ours:
                self.loop.remove_reader(self._descriptor)
                if self._is_blocked:
                    self.loop.remove_writer(self._descriptor)
        finally:
            super().close(error)
            self._lane.vacate(weakref.ref(self))

    def _guard(self, step: Callable[[], None]) -> None:
        """Ends the connection if a signal handler raises in the middle of the step."""
        try:
            step()
        except BaseException:
            if self.connection is not None:
                self.connection.is_spent = True
                self.close()
            raise

    def _receive(self) -> None:
        if self.connection is not None:
            self.connection.receive()
            if self.connection.is_spent:
                self.is_retired = True
            # The callers that were just woken run first, so their next calls find the pipeline.
            if not self._is_iteration_ending:
                self._end_iteration_soon()

    def _end_iteration_soon(self) -> None:
        self.loop.call_soon(self._guard, self._end_iteration)
        self._is_iteration_ending = True

    def _end_iteration(self) -> None:
        self._is_iteration_ending = False
        self.send()
        self.close_if_over()

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        at_ns, due_ns = now_ns(), self.expiry_ns
        if self.connection is not None and self.connection.calls:
            due_ns = min(due_ns, self.connection.check_node(at_ns))
        elif self._pool.remote is not None:
            due_ns = min(due_ns, at_ns + _FIRST_CHECK_NS)
        delay_s = min(max(due_ns - at_ns, _TICK_NS_MIN) / 1e9, SLICE_S)
        self._timer = self.loop.call_later(delay_s, self._guard, self._tick)

    def _tick(self) -> None:
        self.expire()
        self._set_timer()
        self._end_iteration()
