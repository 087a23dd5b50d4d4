"""One call while it runs: what the session decides is done here, on one connection at a time.

If anything is raised in the middle, a KeyboardInterrupt or a cancellation, the connection is
closed and never used again: no later call can find this call's reply on it. A lease that the node
has granted in a reply that nobody will see is released, by its token, as far as that is possible:
an exception that comes when the call has just returned its outcome is the caller's.
"""

from __future__ import annotations

import contextlib
import itertools
from typing import Callable, Generic, TypeVar

from tenure._internal.protocol.protocol import (
    Reply,
    Request,
    Result,
    decodable_outcomes,
    decode_result,
    encode_request,
    parse_reply,
)
from tenure._internal.protocol.reader import BrokenReply, Reader
from tenure._internal.protocol.rules import U32_MAX
from tenure._internal.rpc.connection import Connection
from tenure._internal.rpc.pool import Connections
from tenure._internal.rpc.process import clock_offset_ns, now_ns, process_stamp
from tenure._internal.rpc.session import (
    ANSWER_GRACE_NS,
    NS_PER_MS,
    Action,
    Event,
    Session,
    not_submitted,
)
from tenure._internal.rpc.slots import Lane
from tenure.errors import TenureError
from tenure.results import Item, Kind, Outcome

_OVERRUN_NS_MAX = 100 * NS_PER_MS  # by which a call may end after its deadline
_RELEASE_NS_MIN = 40 * NS_PER_MS
_RELEASE_NS_MAX = 1000 * NS_PER_MS

# A waiter that has no slot asks for its key after a pause, which grows with the number of such
# waiters so that together they make 500 calls a second at most.
_POLL_NS_MIN = 100 * NS_PER_MS
_POLL_NS_PER_WAITER = 2 * NS_PER_MS

_ACQUIRING = frozenset(("take", "claim", "acquire"))
_RENEWING = frozenset(("renew", "heartbeat", "renew_all", "release", "release_all"))

PROBE_NUMBER = U32_MAX
"""No call has it: for what is asked beside one."""

_numbers = itertools.count()


_Answer = TypeVar("_Answer")


class Call(Generic[_Answer]):
    """A checked request on its way; ``run`` once.

    ``finish`` makes the caller's answer of the result and may raise a TenureError instead.
    """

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
        self._number = next(_numbers) % (PROBE_NUMBER - 1) + 1
        request.clock_offset_ns = clock_offset_ns()
        self._message = encode_request(request, self._number, deadline_ns)
        self._session = Session(deadline_ns, request.read_only)
        self._connection: Connection | None = None
        self._is_asked = False  # the connection has some of the request and no answer was read
        self._sent_ns = 0
        self._stamp: tuple[int, int] | None = None  # of the process whose the connection is
        self._result: Result | None = None
        self._finish = finish

    async def run(self) -> _Answer:
        """The answer; raises a TenureError, by the deadline + 50 ms at the latest.

        CPython looks for signals after calls and on jumps: none are left behind the ``try``, so
        that an answer cannot be dropped on its way to the caller of the client.
        """
        try:
            error = await (self._wait_for_key() if self._request.wait_ms else self._queue())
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
        raises."""
        try:
            await self._queue()
        except BaseException:
            await self._abandon()
            raise

    async def _queue(self) -> TenureError | None:
        """Makes the call when its lane has a slot."""
        lane = Lane.RENEW if self._request.method in _RENEWING else Lane.CALL
        with self._pool.slot(lane) as slot:
            if not slot.is_granted and not await slot.wait(self._deadline_ns):
                return not_submitted()
            return await self._converse()

    async def _wait_for_key(self) -> TenureError | None:
        """Waits at the node when there is a slot for that, and polls until then: the waiters that
        have the slots may be after other keys, and may never leave."""
        with self._pool.slot(Lane.WAIT) as slot:
            if slot.is_granted:
                return await self._converse()
            wait_ns = (self._request.wait_ms or 0) * NS_PER_MS
            # The last poll needs time for its answer.
            end_ns = min(now_ns() + wait_ns, self._deadline_ns - _POLL_NS_MIN)
            while not slot.is_granted and now_ns() < end_ns:
                with self._pool.slot(Lane.POLL) as poll:
                    if await poll.wait(end_ns) and not slot.is_granted:
                        self._restart(None, is_last=False)
                        error = await self._converse()
                        if error is not None or _has_grant(self._result):
                            return error
                pause_ns = max(_POLL_NS_MIN, slot.queue_length * _POLL_NS_PER_WAITER)
                await slot.wait(min(now_ns() + pause_ns, end_ns))
            self._restart(max((end_ns - now_ns()) // NS_PER_MS, 0), is_last=True)
            return await (self._converse() if slot.is_granted else self._queue())

    def _restart(self, wait_ms: int | None, is_last: bool) -> None:
        request = self._request.with_wait(wait_ms, is_last)
        self._message = encode_request(request, self._number, self._deadline_ns)
        self._session = Session(self._deadline_ns, request.read_only)

    async def _converse(self) -> TenureError | None:
        session = self._session
        action = session.start()
        while action is not Action.FINISH:
            if action is Action.CONNECT:
                event, error = self._connect()
            elif action is Action.SEND:
                event, error = await self._send()
            elif action is Action.RECEIVE:
                event, error = await self._receive()
            else:
                await self._pool.runtime.sleep_until(session.wait_until_ns)
                event, error = Event.WAITED, None
            action = session.step(event, error, now_ns())
        has_grant = self._request.method in _ACQUIRING and _has_grant(self._result)
        connection, self._connection = self._connection, None
        if connection is not None:
            self._pool.give(connection, has_grant)
        return session.error

    def _connect(self) -> tuple[Event, TenureError | None]:
        """The session asks for it only when there is no connection."""
        idle = None if self._session.fresh else self._pool.take()
        made = idle or self._pool.connect()
        if isinstance(made, TenureError):
            return Event.CONNECT_FAILED, made
        self._connection, self._stamp = made, made.stamp
        return Event.REUSED if idle else Event.CONNECTED, None

    async def _send(self) -> tuple[Event, TenureError | None]:
        connection = self._open()
        connection.begin()
        self._sent_ns = now_ns()
        self._is_asked = True
        error = await connection.send(self._message, self._deadline_ns)
        if error is not None:
            self._disconnect()
            return Event.SEND_FAILED, error
        return Event.SENT, None

    async def _receive(self) -> tuple[Event, TenureError | None]:
        connection = self._open()
        until_ns = self._deadline_ns + ANSWER_GRACE_NS
        try:
            while True:
                # Where nothing came until then, nothing can come after the last look.
                if not await connection.listen(until_ns) and not connection.last_look():
                    self._disconnect()
                    return Event.TIMED_OUT, None
                if (reply := self._find(connection.reader)) is not None:
                    break
                if connection.reader.is_ended:
                    raise BrokenReply("the connection ended")
            if reply.error is None:
                self._decode(reply)
        except BrokenReply:
            self._disconnect()
            return Event.LOST, None
        self._is_asked = False
        if reply.number == 0:
            self._disconnect()
            return Event.REFUSED, reply.error
        return Event.ANSWERED, reply.error

    def _decode(self, reply: Reply) -> None:
        try:
            self._result = decode_result(self._request, reply.result, self._sent_ns)
        except BrokenReply:
            # The call ends in an error, and what was granted is released with it.
            self._result = decodable_outcomes(self._request, reply.result, self._sent_ns)
            raise

    def _find(self, reader: Reader) -> Reply | None:
        """Our reply or one that speaks of the connection, if it is there; others are dropped."""
        while (message := reader.next()) is not None:
            reply = parse_reply(message)
            if reply.number == self._number:
                return reply
            if reply.number == 0:
                if reply.error is None:
                    raise BrokenReply("a result for nobody")
                return reply
        return None

    def _open(self) -> Connection:
        if self._connection is None:
            raise AssertionError("the session sends and receives on a connection")
        return self._connection

    def _disconnect(self) -> None:
        self._is_asked = False
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    # --- when something was raised in the middle ---

    async def _abandon(self) -> None:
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
        if dropped:
            await self._pool.runtime.finish(self._release(dropped))

    def _look_for_result(self, connection: Connection) -> None:
        """Either the answer is there, or the node can no longer write it and settles it."""
        connection.last_look()
        connection.reader.rewind()
        with contextlib.suppress(BrokenReply):
            reply = self._find(connection.reader)
            if reply is not None and reply.error is None:
                self._decode(reply)

    async def _release(self, items: tuple[Item, ...]) -> None:
        """Best effort: where it fails the leases end with their TTL."""
        request = Request(
            "release", namespace=self._request.namespace, owner=self._request.owner, items=items
        )
        began_ns = now_ns()
        length_ns = min(max(self._deadline_ns - began_ns, _RELEASE_NS_MIN), _RELEASE_NS_MAX)
        end_ns = min(began_ns + length_ns, self._deadline_ns + _OVERRUN_NS_MAX - ANSWER_GRACE_NS)
        await Call(self._pool, request, end_ns, _ignore).attempt()


def _ignore(result: Result) -> None:
    """Of a release that nobody waits for."""


def _has_grant(result: Result | None) -> bool:
    for one in result if isinstance(result, tuple) else ():
        if isinstance(one, Outcome) and one.kind is Kind.GRANTED:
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
