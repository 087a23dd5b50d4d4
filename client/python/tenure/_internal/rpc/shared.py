"""One connection for the concurrent calls of an event loop.

The requests of one turn of the loop are written together, and their replies are read together.
A call that is alone has a connection to itself, as have calls that wait and calls with many keys.

A shared connection is borrowed from the pool while it has calls, so an idle client is bound to no
loop. When only abandoned requests are left on it, it is closed, and the node settles them.
"""

from __future__ import annotations

import contextlib
import weakref
from collections import OrderedDict
from typing import TYPE_CHECKING, Any, Callable, Protocol

from tenure._internal.protocol.protocol import Reply, Request
from tenure._internal.protocol.reader import BrokenReply
from tenure._internal.rpc.connection import Connection
from tenure._internal.rpc.process import NEVER_NS, now_ns
from tenure._internal.rpc.runtime import SLICE_S, Runtime
from tenure._internal.rpc.session import (
    ANSWER_GRACE_NS,
    NS_PER_MS,
    Event,
    not_connected,
    not_submitted,
)
from tenure._internal.rpc.slots import Lane, Slot
from tenure.errors import TenureError

if TYPE_CHECKING:
    import asyncio  # The blocking client does without it.

IN_FLIGHT_MAX = 128
"""The other requests queue, and are certainly not done if their deadline passes there. The limit
also keeps a turn of the loop short, which renewals depend on."""

BATCH_MAX = 32
"""So many requests are written without waiting for the end of the turn. The node then works on
them while the loop prepares the next ones."""

_TICK_NS_MIN = 5 * NS_PER_MS  # Each tick looks at every request.


class Source(Protocol):
    """Where connections are borrowed."""

    runtime: Runtime

    def take(self, is_hurried: bool = False) -> Connection | None:
        """One that is there already, or None. It is the caller's until given back. See
        ``Connection.is_fit`` for ``is_hurried``."""

    async def connect(self, deadline_ns: int) -> Connection | TenureError:
        """A new one, or why there is none."""

    def give(self, connection: Connection, has_grant: bool = False) -> None:
        """Takes one back, whatever it has been through. ``has_grant``: it brought a lease."""

    def slot(self, lane: Lane) -> Slot:
        """What a call must be granted before it takes a connection."""


class Exchange:
    """A request on a shared connection. ``future`` is resolved when it ends or times out.

    ``event`` is None until it ends. A cancellation of the future does not end it.
    """

    event: Event | None = None
    error: TenureError | None = None
    result: object = None
    sent_ns = 0
    end_offset = 0  # of its last byte in all that is written to the connection

    def __init__(
        self,
        shared: SharedConnection,
        request: Request,
        number: int,
        message: bytes,
        deadline_ns: int,
    ) -> None:
        """``message`` is empty if the connection has to encode the request."""
        self.shared = shared
        self.request = request
        self.number = number
        self.message = message
        self.deadline_ns = deadline_ns
        self.future: asyncio.Future[None] = shared.loop.create_future()

    def end(self, event: Event | None, error: TenureError | None = None) -> None:
        """Wakes the caller."""
        self.event, self.error = event, error
        if not self.future.done() and not self.shared.loop.is_closed():
            self.future.set_result(None)

    async def wait_for_end(self) -> None:
        """For a request that was abandoned."""
        while self.event is None:
            self.future = self.shared.loop.create_future()
            await self.future


class SharedConnection:
    """Connects for its first request, and ends with its last. A retired one takes no new request.
    """

    def __init__(self, source: Source, lane: Lane, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.is_retired = False
        self._has_grant = False
        self._source = source
        self._lane = lane
        self._slot: Slot | None = None
        self._connection: Connection | None = None
        self._descriptor = -1
        self._unsent: OrderedDict[int, Exchange] = OrderedDict()
        self._sent: dict[int, Exchange] = {}
        self._abandoned: set[int] = set()  # of ``_sent``
        self._output = bytearray()
        self._written = 0
        self._is_flush_due = False
        self._is_blocked = False  # The loop calls ``_flush`` when the socket has room.
        self._is_ended = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ns = NEVER_NS
        self._stop_opening = source.runtime.spawn(self._open, "tenure-connect")

    def submit(self, exchange: Exchange) -> None:
        """Queues the request."""
        self._unsent[exchange.number] = exchange
        if exchange.deadline_ns + ANSWER_GRACE_NS < self._timer_ns:
            self._set_timer(exchange.deadline_ns + ANSWER_GRACE_NS)
        if not self._is_flush_due:
            self._is_flush_due = True
            self.loop.call_soon(self._guard, self._end_turn)
        elif len(self._unsent) == BATCH_MAX:
            self._guard(self._flush)

    def abandon(self, exchange: Exchange) -> None:
        """The caller waits no longer. The request ends at once unless it has been sent.

        A remote node takes no grant back, so there the reply is awaited until the deadline.
        """
        if self._unsent.pop(exchange.number, None) is not None:
            exchange.end(Event.SEND_FAILED, not_submitted())
        elif exchange.number in self._sent and self._connection is not None:
            if not self._connection.is_remote or self.loop.is_closed():
                self._abandoned.add(exchange.number)
        self.end_if_idle()

    def set_aside(self) -> None:
        """Has the connection given back soon, as one that has brought a grant."""
        self.is_retired = self._has_grant = True

    def end_if_idle(self) -> None:
        """Gives the connection back, or closes it, unless a caller waits for a reply."""
        if not self._unsent and len(self._sent) == len(self._abandoned):
            self._end(is_sound=not self._sent)

    async def _open(self) -> None:
        made: Connection | TenureError = not_connected()
        try:
            self._slot = self._source.slot(self._lane).__enter__()
            await self._slot.wait(NEVER_NS)
            # ``_end`` cancels this worker when the last request has timed out.
            made = self._source.take() or await self._source.connect(NEVER_NS)
        finally:
            self._stop_opening = _do_nothing
            if isinstance(made, TenureError):
                self._end(is_sound=False, error=made)
        if isinstance(made, Connection):
            self._connection, self._descriptor = made, made.fileno()
            self._guard(self._begin)

    def _begin(self) -> None:
        if self._connection is not None:
            self._connection.begin()
            self.loop.add_reader(self._descriptor, self._guard, self._read)
            self._set_timer(min(self._timer_ns, self._connection.look_after()))
            self._end_turn()

    def _guard(self, step: Callable[[], None]) -> None:
        """A signal handler may raise in the middle of a step. Then nobody knows how much has been
        written, so the connection ends."""
        try:
            step()
        except BrokenReply:
            self._end(is_sound=False)
        except BaseException:
            self._written = NEVER_NS
            self._end(is_sound=False)
            raise

    def _end_turn(self) -> None:
        self._is_flush_due = False
        self._flush()
        self.end_if_idle()

    def _flush(self) -> None:
        connection, unsent, sent, output = self._connection, self._unsent, self._sent, self._output
        if connection is None:
            return
        if self._slot is not None and self._slot.queue_length:
            self.is_retired = True  # Other clients need the slot.
        if connection.is_outdated():
            self.is_retired = True
            self._fail_unsent(not_connected())
        at_ns = now_ns()
        while unsent and len(sent) < IN_FLIGHT_MAX:
            number = next(iter(unsent))
            one = sent[number] = unsent[number]
            del unsent[number]
            if at_ns >= one.deadline_ns:
                sent.pop(number).end(Event.SEND_FAILED, not_submitted())
                continue
            message = b"" if connection.is_new else one.message
            output += message or connection.encode(one.request, number, one.deadline_ns)
            one.sent_ns, one.end_offset = at_ns, self._written + len(output)
        if output:
            if (length := connection.write(output)) is None:
                raise BrokenReply("the connection ended")
            self._written += length
            del output[:length]
        if output and not self._is_blocked:
            self.loop.add_writer(self._descriptor, self._guard, self._flush)
        elif self._is_blocked and not output:
            self.loop.remove_writer(self._descriptor)
        self._is_blocked = bool(output)

    def _read(self) -> None:
        if (connection := self._connection) is None:
            return
        connection.read()
        self._deliver(connection)
        if connection.reader.is_ended:
            raise BrokenReply("the connection ended")
        connection.reader.forget()
        # The callers that were just woken run first, so their next requests find the connection.
        if not self._is_flush_due:
            self._is_flush_due = True
            self.loop.call_soon(self._guard, self._end_turn)

    def _deliver(self, connection: Connection) -> None:
        for reply in connection.replies():
            if (exchange := self._sent.get(reply.number)) is not None:
                exchange.result = reply.result
                exchange.end(Event.ANSWERED, reply.error)
                del self._sent[reply.number]
                self._abandoned.discard(reply.number)
            elif reply.number == 0:
                self._refuse_all(reply)

    def _refuse_all(self, reply: Reply) -> None:
        while reply.error is not None and self._sent:
            self._sent.popitem()[1].end(Event.REFUSED, reply.error)
        raise BrokenReply("the node ends the connection")

    def _fail_unsent(self, error: TenureError) -> None:
        while self._unsent:
            self._unsent.popitem(last=False)[1].end(Event.SEND_FAILED, error)

    def _set_timer(self, at_ns: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        delay_s = min(max(at_ns - now_ns(), _TICK_NS_MIN) / 1e9, SLICE_S)
        self._timer, self._timer_ns = self.loop.call_later(delay_s, self._guard, self._tick), at_ns

    def _tick(self) -> None:
        """Times requests out, after a last look for their replies."""
        late_ns = now_ns() - ANSWER_GRACE_NS
        self._read()
        first_ns = NEVER_NS
        for one in [*self._unsent.values(), *self._sent.values()]:
            if one.deadline_ns > late_ns:
                first_ns = min(first_ns, one.deadline_ns + ANSWER_GRACE_NS)
            elif self._unsent.pop(one.number, None) is not None:
                one.end(Event.SEND_FAILED, not_submitted())
            elif self._connection is not None:
                # The node may never answer, so the connection is left to run dry.
                self.is_retired = True
                self._abandoned.add(one.number)
                self._connection.give_up(one.number)
                one.end(None)
        if self._connection is not None:
            first_ns = min(first_ns, self._connection.look_after())
        self._set_timer(first_ns)
        self.end_if_idle()

    def _end(self, is_sound: bool, error: TenureError | None = None) -> None:
        if self._is_ended:
            return
        self._is_ended = self.is_retired = True
        connection, self._connection = self._connection, None
        if self._timer is not None:
            self._timer.cancel()
        try:
            if connection is None:
                self._stop_opening()
            else:
                self._let_go(connection, is_sound)
        finally:
            for one in self._sent.values():
                is_whole = one.end_offset <= self._written
                one.end(Event.LOST if is_whole else Event.SEND_FAILED, not_connected())
            self._sent.clear()
            self._fail_unsent(error or not_connected())
            if self._slot is not None:
                self._slot.__exit__()

    def _let_go(self, connection: Connection, is_sound: bool) -> None:
        if connection.is_ours:  # A child shares its parent's epoll instance.
            self.loop.remove_reader(self._descriptor)
            if self._is_blocked:
                self.loop.remove_writer(self._descriptor)
        if is_sound:
            self._source.give(connection, self._has_grant)
            return
        try:
            connection.last_look()
            connection.reader.rewind()
            with contextlib.suppress(BrokenReply):
                self._deliver(connection)
        finally:
            connection.close()


def _do_nothing() -> None:
    """Stands for a worker that has ended."""


class Sharing:
    """The shared connections of one pool, and the lanes in which a call runs alone."""

    def __init__(self) -> None:
        self.lone: set[tuple[object, Lane]] = set()
        # The references are weak so that a loop that was closed with calls pending is collected.
        self._shared: dict[tuple[object, Lane], weakref.ref[SharedConnection]] = {}

    def find(self, source: Source, key: tuple[Any, Lane]) -> SharedConnection | None:
        """The connection for a call in that loop and lane, or None if the call would be alone."""
        known = self._shared.get(key)
        shared = None if known is None else known()
        if shared is not None and not shared.is_retired:
            return shared
        if key not in self.lone:
            return None
        shared, table = SharedConnection(source, key[1], key[0]), self._shared
        table[key] = weakref.ref(shared, lambda gone: table.get(key) is gone and table.pop(key))
        return shared

    def end_idle(self, runtime: Runtime) -> None:
        """Has the running loop's idle connections given back now, not at the end of its turn."""
        for (loop, _), known in list(self._shared.items()):
            if (shared := known()) is not None and runtime.latch().is_in_reach:
                if loop is runtime.scheduler():
                    shared.end_if_idle()
