"""The stream of changes, over breaks of its connection.

A message of the node says how to go on behind it. What was handed out counts as dealt with once the
next change is asked for; whatever is raised in between, by a signal handler among it, ends the
connection, and the stream begins again behind that: changes may come twice, but none is missed.
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import AsyncIterator
from dataclasses import replace
from types import TracebackType

from tenure._internal.protocol.protocol import Changes, Request, decode_result
from tenure._internal.protocol.reader import BrokenReply
from tenure._internal.rpc import answers
from tenure._internal.rpc.call import PROBE_NUMBER, Call, retryable
from tenure._internal.rpc.connection import PROBE, Connection
from tenure._internal.rpc.driver import Driver
from tenure._internal.rpc.pool import Pool
from tenure._internal.rpc.process import NS_PER_MS, now_ns
from tenure._internal.rpc.remote.login import TokenConnection
from tenure._internal.rpc.runtime import SLICE_S
from tenure.results import Change, ListAgain

_SLICE_NS = int(SLICE_S * 1e9)
_QUIET_NS = 5000 * NS_PER_MS  # of a stream, before the node is asked whether it is there
_PATIENCE_NS = 5000 * NS_PER_MS  # with its answer: a busy machine may stand still for a second

Told = Change | ListAgain


class Watch(AsyncIterator[Told]):
    """Changes of leases for ``async for``, in order; see ``tenure.Watch``."""

    def __init__(self, pool: Pool, request: Request, length_ms: int) -> None:
        """For the client. ``length_ms``: of the call that begins the stream, each time."""
        self._pool = pool
        self._connection: Connection | None = None
        self._received_ns = 0
        self._asked_ns = 0  # when the ``hello`` was sent that has no answer yet
        self._request = request
        self._length_ms = length_ms
        self._ahead: deque[Told] = deque()  # what was heard and is not handed out
        self._dealt = request.resume  # how to go on behind what was dealt with
        self._heard = request.resume  # and behind what was heard
        self._is_stopped = False
        self._is_reading = False

    @property
    def resume(self) -> bytes | None:
        """How to go on later, by ``Client.watch(resume=...)`` at this node, when all that was
        handed out has been dealt with. None: there is nothing to go on from."""
        return self._dealt if self._ahead else self._heard

    def stop(self) -> None:
        """Ends the iteration, within a second or with the call that looks for the node."""
        self._is_stopped = True

    def close(self) -> None:
        """Ends the stream; leaving the block does it. During an iteration it is ``stop``."""
        self._is_stopped = True
        if not self._is_reading:  # else the socket is waited on, and the reader closes it
            self._dealt = self.resume
            self._go_back()

    async def __aenter__(self) -> Watch:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    async def __anext__(self) -> Told:
        try:
            self._is_reading = True
            while self._is_stopped or not self._ahead:
                self._dealt = self.resume
                if self._is_stopped:
                    raise StopAsyncIteration
                await self._read()
            told = self._ahead.popleft()
        except BaseException:
            self._go_back()
            raise
        finally:
            self._is_reading = False
        return told

    def _go_back(self) -> None:
        """The stream begins again behind what was dealt with."""
        self._heard = self._dealt
        self._ahead.clear()
        self._disconnect()

    async def _read(self) -> None:
        """Takes in the next message, if it comes within a second."""
        connection = self._connection
        changes = await self._begin() if connection is None else await self._listen(connection)
        if changes is None:
            return
        if changes.resume is None:
            self._disconnect()
        elif self._dealt is None:
            self._ahead.append(ListAgain())
        self._ahead.extend(changes.changes)
        self._heard = changes.resume

    async def _begin(self) -> Changes:
        """The first message comes at once."""
        request = replace(self._request, resume=self._dealt)
        opener = _Opener(self._pool, Call(request, now_ns() + self._length_ms * NS_PER_MS))
        try:
            changes = await opener.run(answers.of(Changes))
        finally:
            self._connection = opener.opened
        self._received_ns, self._asked_ns = now_ns(), 0
        return changes

    async def _listen(self, connection: Connection) -> Changes | None:
        until_ns = now_ns() + _SLICE_NS
        while not connection.stream:
            if not connection.is_ours or not await connection.wait(until_ns):
                self._check_node(connection)
                return None
        reply = connection.stream.popleft()
        self._received_ns, self._asked_ns = now_ns(), 0
        if reply.number == PROBE_NUMBER:
            return None
        if reply.error is None:
            with contextlib.suppress(BrokenReply):
                return answers.of(Changes)(decode_result(self._request, reply.result, 0))
        elif not (isinstance(connection, TokenConnection) and retryable(reply.error)):
            raise reply.error
        self._disconnect()  # Another node or another token may do.
        return None

    def _check_node(self, connection: Connection) -> None:
        """A node that hangs is as quiet as one without changes, so the watch sends it ``hello``. A
        remote connection does that by itself."""
        at_ns = now_ns()
        is_silent = 0 < self._asked_ns <= at_ns - _PATIENCE_NS
        if is_silent or connection.is_broken or not connection.is_ours:
            self._disconnect()
        elif not (connection.is_remote or self._asked_ns or at_ns < self._received_ns + _QUIET_NS):
            self._asked_ns = at_ns
            connection.post(PROBE)

    def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()


class _Opener(Driver):
    """Makes the call that begins a stream on a connection of its own, which the watch keeps."""

    opened: Connection | None = None

    def _borrow_idle(self) -> Connection | None:
        return self._connection

    async def _borrow(self) -> Connection | None:
        if (connection := await super()._borrow()) is not None:
            connection.stream = deque()
        return connection

    def _give_back(self) -> None:
        self.opened, self._connection = self.opened or self._connection, None
        super()._give_back()
