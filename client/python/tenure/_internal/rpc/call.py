"""One call while it runs: what the session decides is done here, on one connection at a time.

If anything is raised in the middle, a KeyboardInterrupt or a cancellation, the connection is
closed and never used again: no later call can find this call's reply on it. A lease that the node
has granted in a reply that nobody will see is released, by its token, as far as that is possible:
an exception that comes when the call has just returned its outcome is the caller's.

On an event loop, concurrent calls share a connection, which one caller's leaving must not close.
Such a request is followed to its end by a worker: see ``rpc.undoing``.
"""

from __future__ import annotations

import contextlib
import itertools
from dataclasses import replace
from functools import partial
from typing import Any, Awaitable, Callable, Generic, TypeVar

from tenure._internal.protocol.protocol import (
    Reply,
    Request,
    Result,
    decodable_outcomes,
    decode_result,
    encode_request,
)
from tenure._internal.protocol.reader import BrokenReply
from tenure._internal.rpc.connection import PROBE_NUMBER, Connection
from tenure._internal.rpc.pool import Connections
from tenure._internal.rpc.process import clock_offset_ns, now_ns, process_stamp
from tenure._internal.rpc.runtime import Work
from tenure._internal.rpc.session import (
    ANSWER_GRACE_NS,
    NS_PER_MS,
    Action,
    Event,
    Session,
    not_submitted,
)
from tenure._internal.rpc.shared import Exchange
from tenure._internal.rpc.slots import Lane
from tenure.errors import TenureError
from tenure.results import Item, Kind, Outcome

_OVERRUN_NS_MAX = 100 * NS_PER_MS  # by which a call may end after its deadline
_RELEASE_NS_MIN = 40 * NS_PER_MS
_RELEASE_NS_MAX = 1000 * NS_PER_MS
_LATE_RELEASE_NS = 5000 * NS_PER_MS  # of a worker, for which no caller waits so long

# A waiter that has no slot asks for its key after a pause, which grows with the number of such
# waiters so that together they make 500 calls a second at most.
_POLL_NS_MIN = 100 * NS_PER_MS
_POLL_NS_PER_WAITER = 2 * NS_PER_MS

ACQUIRING = frozenset(("take", "claim", "acquire"))
_RENEWING = frozenset(("renew", "heartbeat", "renew_all", "release", "release_all"))

# The node answers these at once and briefly, so they hold up no other call on their connection.
_SHARING = ACQUIRING | _RENEWING | {"withdraw", "owner", "count", "hello", "status"}
_SHARING_KEYS_MAX = 16

# The numbers of calls start again below that of probes. ``itertools.cycle`` would store them all.
next_number = itertools.chain.from_iterable(itertools.repeat(range(1, PROBE_NUMBER))).__next__

# Looking a member up in its enum costs as much as calling a function.
_ANSWERED, _CALL, _GRANTED = Event.ANSWERED, Lane.CALL, Kind.GRANTED

LANES = dict.fromkeys(_RENEWING, Lane.RENEW)
"""The methods that do not use ``Lane.CALL``."""


_Answer = TypeVar("_Answer")


class Call(Generic[_Answer]):
    """A checked request on its way; ``run`` once.

    ``finish`` makes the caller's answer of the result and may raise a TenureError instead.
    """

    check: Callable[[], None] | None = None
    """It is called at least once a second while the call waits, and may raise to end it."""
    _connection: Connection | None = None
    _exchange: Exchange | None = None  # on a shared connection, until its end has been seen
    _is_asked = False  # the connection has some of the request and no answer was read
    _is_sent = False  # it has all of it
    _is_hurried = False  # Other calls are under way in its lane.
    _sent_ns = 0
    _wait_end_ns = 0
    _stamp: tuple[int, int] | None = None  # of the process whose the connection is
    _result: Result | None = None

    def __init__(
        self,
        pool: Connections,
        request: Request,
        deadline_ns: int,
        finish: Callable[[Result], _Answer],
    ) -> None:
        self._pool = pool
        self._request = request
        self._deadline_ns = deadline_ns
        self._number = next_number()
        self._finish = finish
        request.clock_offset_ns = clock_offset_ns()
        self._prepare(request)

    def _prepare(self, request: Request) -> None:
        """Sets the request of the next attempts."""
        self._attempt = request
        self._message = encode_request(request, self._number, self._deadline_ns)

    def _encode(self, connection: Connection) -> bytes:
        if self._message and not self._attempt.wait_ms and not connection.is_new:
            return self._message
        return connection.encode(self._shorten(self._attempt), self._number, self._deadline_ns)

    def _shorten(self, request: Request) -> Request:
        """A wait that is sent again ends when the first would have."""
        if not request.wait_ms:
            return request
        rest_ms = -((now_ns() - self._wait_end_ns) // NS_PER_MS)
        return replace(request, wait_ms=max(min(request.wait_ms, rest_ms), 1))

    def take_over(
        self,
        number: int,
        sent_ns: int,
        stamp: tuple[int, int],
        connection: Connection | None,
        result: Result | None = None,
    ) -> Call[_Answer]:
        """Continues a call that ``rpc.straight`` has sent. With a ``result`` it can only be
        abandoned, and may have given its connection back."""
        self._number, self._sent_ns, self._stamp = number, sent_ns, stamp
        self._connection, self._result = connection, result
        self._is_asked = self._is_sent = True
        self._prepare(self._request)
        return self

    async def run(self) -> _Answer:
        """The answer; raises a TenureError, by the deadline + 50 ms at the latest.

        CPython looks for signals after calls and on jumps: none are left behind the ``try``, so
        that an answer cannot be dropped on its way to the caller of the client.
        """
        try:
            pool = self._pool
            if pool.undoing.writes and pool.lane is None and self._request.method != "watch":
                if not await pool.undoing.wait(self._request, self._deadline_ns):
                    raise not_submitted()
            error = await self._perform()
            if error is not None:
                raise error
            if self._result is None:
                raise AssertionError("a call ends with an error or a result")
            answer = self._finish(self._result)
        except BaseException:
            await self._abandon()
            raise
        return answer

    async def attempt(self) -> None:
        """As ``run`` where nobody wants to know how it ended: raises only what a signal handler
        raises. It does not wait for abandoned writes, since it cleans up after one."""
        try:
            await self._perform()
        except BaseException:
            await self._abandon()
            raise

    def _perform(self) -> Awaitable[TenureError | None]:
        request, pool = self._request, self._pool
        if request.wait_ms:
            return self._wait_for_key()
        if self._is_asked:  # ``take_over``: the caller has a slot.
            return self._converse()
        lane = pool.lane or LANES.get(request.method) or _CALL
        if pool.runtime.is_event_loop and request.method in _SHARING:
            if len(request.items) <= _SHARING_KEYS_MAX:
                return self._share(lane)
        return self._queue(lane)

    async def _share(self, lane: Lane) -> TenureError | None:
        """Makes the call on the shared connection of its lane, unless it is alone there."""
        pool, session = self._pool, None
        sharing, key = pool.sharing, (pool.runtime.scheduler(), lane)
        while (shared := sharing.find(pool, key)) is not None:
            exchange = self._exchange = Exchange(
                shared, self._attempt, self._number, self._message, self._deadline_ns
            )
            shared.submit(exchange)
            await exchange.future
            event = self._read_end(exchange)
            if exchange.event is not None:
                self._exchange = None
            if event is _ANSWERED and exchange.error is None:
                return None
            session = session or Session(self._deadline_ns, self._request.read_only)
            if session.step(event, exchange.error, now_ns()) is Action.FINISH:
                return session.error
            await pool.runtime.sleep_until(session.wait_until_ns)
        try:
            sharing.lone.add(key)
            return await self._queue(lane, session)
        finally:
            sharing.lone.discard(key)

    def _read_end(self, exchange: Exchange) -> Event:
        """Decodes the result, if the exchange has one."""
        if exchange.event is not _ANSWERED or exchange.error is not None:
            return exchange.event or Event.TIMED_OUT
        self._sent_ns = exchange.sent_ns
        try:
            self._decode(exchange.result)
        except BrokenReply:
            exchange.shared.is_retired = True
            return Event.LOST
        if self._request.method in ACQUIRING and self._pool.lacks_spare():
            if has_grant(self._result):
                exchange.shared.set_aside()
        return _ANSWERED

    async def _queue(self, lane: Lane, session: Session | None = None) -> TenureError | None:
        """Makes the call on a connection of its own, when its lane has a slot."""
        with self._pool.slot(lane) as slot:
            if not slot.is_granted and not await slot.wait(self._deadline_ns):
                return not_submitted()
            self._is_hurried = not slot.is_alone
            return await self._converse(session)

    async def _wait_for_key(self) -> TenureError | None:
        """Waits at the node when there is a slot for that, and polls until then: the waiters that
        have the slots may be after other keys, and may never leave."""
        self._wait_end_ns = self._wait_end_ns or now_ns() + (self._request.wait_ms or 0) * NS_PER_MS
        with self._pool.slot(Lane.WAIT) as slot:
            if slot.is_granted:
                return await self._converse()
            # The last poll needs time for its answer.
            end_ns = min(self._wait_end_ns, self._deadline_ns - _POLL_NS_MIN)
            while not slot.is_granted and now_ns() < end_ns:
                with self._pool.slot(Lane.POLL) as poll:
                    if await poll.wait(end_ns) and not slot.is_granted:
                        self._prepare(self._request.with_wait(None, is_last=False))
                        error = await self._converse()
                        if error is not None or has_grant(self._result):
                            return error
                pause_ns = max(_POLL_NS_MIN, slot.queue_length * _POLL_NS_PER_WAITER)
                await slot.wait(min(now_ns() + pause_ns, end_ns))
            rest_ms = max((end_ns - now_ns()) // NS_PER_MS, 0)
            self._prepare(self._request.with_wait(rest_ms, is_last=True))
            return await (self._converse() if slot.is_granted else self._queue(Lane.CALL))

    async def _converse(self, session: Session | None = None) -> TenureError | None:
        session = session or Session(self._deadline_ns, self._request.read_only)
        action = session.start(is_sent=self._is_asked)
        while action is not Action.FINISH:
            if self.check is not None:
                self.check()
            connection = self._connection
            if action is Action.WAIT:
                await self._pool.runtime.sleep_until(session.wait_until_ns)
                event, error = Event.WAITED, None
            elif connection is None:  # That is when the session asks for one.
                event, error = await self._connect(session.fresh)
            elif action is Action.SEND:
                event, error = await self._send(connection)
            else:
                event, error = await self._receive(connection)
            action = session.step(event, error, now_ns())
        is_granted = self._request.method in ACQUIRING and has_grant(self._result)
        connection, self._connection = self._connection, None
        if connection is not None:
            self._pool.give(connection, is_granted)
        return session.error

    async def _connect(self, is_fresh: bool) -> tuple[Event, TenureError | None]:
        idle = None if is_fresh else self._pool.take(self._is_hurried)
        made = idle or await self._pool.connect(self._deadline_ns)
        if isinstance(made, TenureError):
            return Event.CONNECT_FAILED, made
        self._connection, self._stamp = made, made.stamp
        return Event.REUSED if idle else Event.CONNECTED, None

    async def _send(self, connection: Connection) -> tuple[Event, TenureError | None]:
        connection.begin()
        self._sent_ns = now_ns()
        message = self._encode(connection)
        self._is_asked, self._is_sent = True, False
        error = await connection.send(message, self._deadline_ns)
        if error is not None:
            self._disconnect()
            return Event.SEND_FAILED, error
        self._is_sent = True
        return Event.SENT, None

    async def _receive(self, connection: Connection) -> tuple[Event, TenureError | None]:
        until_ns = self._deadline_ns + ANSWER_GRACE_NS
        try:
            while connection.reader.is_new or (reply := self._find(connection)) is None:
                if connection.reader.is_ended:
                    raise BrokenReply("the connection ended")
                # Where nothing came until then, nothing can come after the last look.
                if not await connection.listen(until_ns, self.check) and not connection.last_look():
                    self._disconnect()
                    return Event.TIMED_OUT, None
            if reply.error is None:
                self._decode(reply.result)
        except BrokenReply:
            self._disconnect()
            return Event.LOST, None
        self._is_asked = False
        if reply.number == 0:
            self._disconnect()
            return Event.REFUSED, reply.error
        return Event.ANSWERED, reply.error

    def _decode(self, result: object) -> None:
        try:
            self._result = decode_result(self._request, result, self._sent_ns)
        except BrokenReply:
            # The call ends in an error, and what was granted is released with it.
            self._result = decodable_outcomes(self._request, result, self._sent_ns)
            raise

    def _find(self, connection: Connection) -> Reply | None:
        """Our reply or one that speaks of the connection, if it is there; others are dropped."""
        while (reply := connection.next_reply()) is not None:
            if reply.number == self._number:
                return reply
            if reply.number == 0:
                if reply.error is None:
                    raise BrokenReply("a result for nobody")
                return reply
        return None

    def _disconnect(self) -> None:
        self._is_asked = False
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    # --- when something was raised in the middle ---

    async def _abandon(self) -> None:
        exchange, self._exchange = self._exchange, None
        if exchange is not None:
            exchange.shared.abandon(exchange)
            if exchange.event in (None, _ANSWERED) and not self._request.read_only:
                await self._undo_in_background(partial(self._follow_exchange, exchange))
            return
        connection, self._connection = self._connection, None
        is_ours = self._stamp in (None, process_stamp())
        if connection is not None:
            try:
                if self._is_asked and is_ours:
                    self._look_for_result(connection)
            finally:
                connection.close()
        # A child that was forked on top of the call leaves the answer to the parent.
        dropped = _new_grants(self._result) if is_ours else ()
        self._result = None  # A second call of this method releases nothing.
        if dropped:
            began_ns = now_ns()
            length_ns = min(max(self._deadline_ns - began_ns, _RELEASE_NS_MIN), _RELEASE_NS_MAX)
            limit_ns = self._deadline_ns + _OVERRUN_NS_MAX - ANSWER_GRACE_NS
            release = self._release(dropped, min(began_ns + length_ns, limit_ns))
            await self._pool.runtime.finish(release)

    async def _undo_in_background(self, work: Work) -> bool:
        """Returns False if no worker can start. A caller that may have been granted a lease waits
        a second for the worker, within its deadline: the program may be about to end."""
        runtime = self._pool.runtime
        until_ns = min(now_ns() + _RELEASE_NS_MAX, self._deadline_ns + ANSWER_GRACE_NS)
        ended = self._pool.undoing.start(runtime, self._request, work)
        if ended is not None and self._request.method in ACQUIRING and now_ns() < until_ns:
            await runtime.finish(ended.wait(until_ns))
        return ended is not None

    async def _follow_exchange(self, exchange: Exchange) -> None:
        await exchange.wait_for_end()
        self._read_end(exchange)
        await self._release_late()

    async def _release_late(self) -> None:
        if dropped := _new_grants(self._result):
            await self._release(dropped, now_ns() + _LATE_RELEASE_NS)

    def _look_for_result(self, connection: Connection) -> None:
        """Either the answer is there, or the node can no longer write it and settles it."""
        connection.last_look()
        connection.reader.rewind()
        with contextlib.suppress(BrokenReply):
            reply = self._find(connection)
            if reply is not None and reply.error is None:
                self._decode(reply.result)

    async def _release(self, items: tuple[Item, ...], end_ns: int) -> None:
        """Best effort: where it fails the leases end with their TTL."""
        request = Request(
            "release", namespace=self._request.namespace, owner=self._request.owner, items=items
        )
        call: type[Call[Any]] = type(self)
        await call(self._pool, request, end_ns, _ignore).attempt()


def _ignore(result: Result) -> None:
    """Of a release that nobody waits for."""


def has_grant(result: Result | None) -> bool:
    """True if some key of the result was granted."""
    for one in result if isinstance(result, tuple) else ():
        if isinstance(one, Outcome) and one.kind is _GRANTED:
            return True
    return False


def _new_grants(result: Result | None) -> tuple[Item, ...]:
    """What the result has given to the caller that it did not have before."""
    if not isinstance(result, tuple):
        return ()
    return tuple(
        Item(one.key, if_token=one.token)
        for one in result
        if isinstance(one, Outcome) and one.kind is Kind.GRANTED and not one.held_before
    )
