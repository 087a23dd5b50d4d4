"""The stream of changes, over breaks of its connection.

A message of the node says how to go on behind it. What was handed out counts as dealt with once the
next change is asked for; whatever is raised in between, by a signal handler among it, ends the
connection, and the stream begins again behind that: changes may come twice, but none is missed.
"""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from types import TracebackType
from typing import AsyncIterator, Union

from tenure._internal.protocol.protocol import (
    Changes,
    Request,
    Result,
    decode_result,
    encode_request,
)
from tenure._internal.protocol.reader import BrokenReply
from tenure._internal.rpc.connection import PROBE_NUMBER, Connection
from tenure._internal.rpc.login import TokenConnection
from tenure._internal.rpc.pool import Pool
from tenure._internal.rpc.process import now_ns
from tenure._internal.rpc.remote_call import new_call
from tenure._internal.rpc.runtime import SLICE_S
from tenure._internal.rpc.session import NS_PER_MS, retryable
from tenure._internal.rpc.slots import Lane, Slot
from tenure.errors import TenureError
from tenure.results import Change, ListAgain

_SLICE_NS = int(SLICE_S * 1e9)
_QUIET_NS = 5000 * NS_PER_MS  # of a stream, before the node is asked whether it is there
_PATIENCE_NS = 5000 * NS_PER_MS  # with its answer: a busy machine may stand still for a second

Told = Union[Change, ListAgain]


class Watch(AsyncIterator[Told]):
    """Changes of leases for ``async for``, in order; see ``tenure.Watch``."""

    def __init__(self, pool: Pool, request: Request, length_ms: int) -> None:
        """For the client. ``length_ms``: of the call that begins the stream, each time."""
        self._line = _Line(pool)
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
        self._line.close()

    async def _read(self) -> None:
        """Takes in the next message, if it comes within a second."""
        connection = self._line.connection
        changes = await self._begin() if connection is None else await self._listen(connection)
        if changes is None:
            return
        if changes.resume is None:
            self._line.close()
        elif self._dealt is None:
            self._ahead.append(ListAgain())
        self._ahead.extend(changes.changes)
        self._heard = changes.resume

    async def _begin(self) -> Changes:
        """The first message comes at once."""
        request = replace(self._request, resume=self._dealt)
        deadline_ns = now_ns() + self._length_ms * NS_PER_MS
        return await new_call(self._line, request, deadline_ns, _changes).run()

    async def _listen(self, connection: Connection) -> Changes | None:
        try:
            while (reply := connection.next_reply()) is None:
                if connection.reader.is_ended:
                    raise BrokenReply("the connection ended")
                connection.reader.forget()
                if not await connection.listen(now_ns() + _SLICE_NS):
                    await self._line.look_after()
                    return None
                self._line.hear()
            if reply.number == PROBE_NUMBER:
                return None
            if reply.error is None:
                return _changes(decode_result(self._request, reply.result, 0))
            if isinstance(connection, TokenConnection) and retryable(reply.error):
                raise BrokenReply("another node or another token may do")
        except BrokenReply:
            self._line.close()
            return None
        raise reply.error


class _Line:
    """Makes connections for the call that begins a stream, and keeps the one that it leaves: no
    other call can have it."""

    lane: Lane | None = None

    def __init__(self, pool: Pool) -> None:
        self.runtime, self.remote = pool.runtime, pool.remote
        self.sharing, self.undoing = pool.sharing, pool.undoing
        self._pool = pool
        self._heard_ns = 0
        self._asked_ns = 0  # since when the node has not said whether it is there; 0: not asked
        self.connection: Connection | None = None

    def take(self, is_hurried: bool = False) -> Connection | None:
        """There is none yet."""
        return None

    def lacks_spare(self) -> bool:
        """A stream brings no grant."""
        return False

    async def connect(self, deadline_ns: int) -> Connection | TenureError:
        """As the pool does."""
        return await self._pool.connect(deadline_ns)

    def slot(self, lane: Lane) -> Slot:
        """As the pool does."""
        return self._pool.slot(lane)

    def give(self, connection: Connection, has_grant: bool = False) -> None:
        """The stream goes on there."""
        self.hear()
        self.connection = connection

    def hear(self) -> None:
        """The node has said something."""
        self._heard_ns = now_ns()
        self._asked_ns = 0

    async def look_after(self) -> None:
        """Where nothing happens and where the node is stopped or hangs, the stream looks the same.
        So it is asked whether it is there, and the stream ends if it does not say so."""
        at_ns = now_ns()
        if self.remote is not None:
            return  # A remote connection does that by itself.
        if self._asked_ns != 0:
            if at_ns - self._asked_ns >= _PATIENCE_NS:
                self.close()
        elif at_ns - self._heard_ns >= _QUIET_NS and self.connection is not None:
            self._asked_ns = at_ns
            probe = encode_request(Request("hello"), PROBE_NUMBER)
            await self.connection.send(probe, at_ns + _SLICE_NS)

    def close(self) -> None:
        """Harmless where there is none."""
        connection, self.connection = self.connection, None
        if connection is not None:
            connection.close()


def _changes(result: Result) -> Changes:
    if not isinstance(result, Changes):
        raise AssertionError("whoever watches is told changes")
    return result
