"""A call over the network port. It differs from a local one when its outcome is unknown, and when
its caller leaves: no node holds the owner back, or takes a grant back."""

from __future__ import annotations

from functools import partial
from typing import Callable, TypeVar

from tenure._internal.protocol.protocol import Request, Result
from tenure._internal.rpc import answers
from tenure._internal.rpc.call import ACQUIRING, Call
from tenure._internal.rpc.channels import RENEWALS
from tenure._internal.rpc.connection import Connection
from tenure._internal.rpc.pool import Connections
from tenure._internal.rpc.process import now_ns
from tenure._internal.rpc.session import NS_PER_MS, PAUSE_NS_MIN
from tenure.errors import TenureError, UnavailableError, UnknownError
from tenure.results import Item

_UNDO_NS = 5000 * NS_PER_MS  # for finding out whether an abandoned wait was granted
_CHECK_NS = 1000 * NS_PER_MS

_Answer = TypeVar("_Answer")


def new_call(
    pool: Connections, request: Request, deadline_ns: int, finish: Callable[[Result], _Answer]
) -> Call[_Answer]:
    """A call of the kind that the pool's node needs."""
    if pool.remote is None:
        return Call(pool, request, deadline_ns, finish)
    return RemoteCall(pool, request, deadline_ns, finish)


class RemoteCall(Call[_Answer]):
    """Its connection encodes the request for each attempt, with the time left and the channel."""

    _left: Connection | None = None  # It guards a ticket until its channel is closed.

    def _prepare(self, request: Request) -> None:
        self._attempt, self._message = request, b""

    async def _perform(self) -> TenureError | None:
        try:
            return await self._repeat()
        finally:
            self._close_left()

    async def _repeat(self) -> TenureError | None:
        request, remote, runtime = self._request, self._pool.remote, self._pool.runtime
        if remote is None:
            raise AssertionError("a remote call has a cluster")
        unknown: UnknownError | None = None
        while True:
            if remote.channels.unclosed and remote.channels.must_wait(request):
                until_ns = self._deadline_ns
                if self.check is not None:
                    self.check()
                    until_ns = min(until_ns, now_ns() + _CHECK_NS)
                if error := await remote.wait_until_closed(runtime, until_ns):
                    if until_ns < self._deadline_ns and isinstance(error, UnavailableError):
                        continue
                    return unknown or error
            if unknown is not None:
                self._close_left()
                if not is_repeatable(request) or now_ns() + PAUSE_NS_MIN >= self._deadline_ns:
                    return unknown
                await runtime.sleep_until(now_ns() + PAUSE_NS_MIN)
                self._request = self._shorten(request)
                self._prepare(self._request)
            error = await super()._perform()
            if error is None or request.read_only:
                return error
            if not isinstance(error, UnknownError):
                return unknown or error  # The earlier attempt may have been done.
            unknown = error

    def _disconnect(self) -> None:
        connection = self._connection
        if connection and self._is_asked and self._is_sent and connection.guards_ticket():
            self._left, self._connection = connection, None
            connection.give_up(self._number)
        super()._disconnect()

    def _close_left(self) -> None:
        connection, self._left = self._left, None
        if connection is not None:
            connection.close()

    async def _abandon(self) -> None:
        connection = self._connection
        if connection is not None and connection.is_ours and self._is_asked:
            if self._request.method in ACQUIRING:
                self._connection = None
                if not await self._undo_in_background(partial(self._follow, connection)):
                    connection.close()
                return
        await super()._abandon()

    async def _follow(self, connection: Connection) -> None:
        """Reads the reply that the caller has not waited for, and releases what it grants."""
        self._connection = connection
        try:
            if self._attempt.wait_ms or not self._is_sent:
                connection.give_up(self._number)
                if not await self._may_be_granted():
                    return
                self._deadline_ns = now_ns() + _UNDO_NS
            connection.reader.rewind()
            await self._receive(connection)
            if self._connection is not None:
                self._connection = None
                self._pool.give(connection)
        finally:
            self._disconnect()
        await self._release_late()

    async def _may_be_granted(self) -> bool:
        """The read waits until the request's channel is closed. So if the owner has none of the
        keys, the request will never get one. Otherwise its reply tells whether they are new."""
        request = self._request
        keys = tuple(Item(item.key) for item in request.items)
        read = Request("owner", request.namespace, None, keys)
        call = RemoteCall(self._pool, read, now_ns() + _UNDO_NS, answers.leases)
        await call.attempt()
        leases = () if call._result is None else answers.leases(call._result)
        return not leases or any(one is not None and one.owner == request.owner for one in leases)


def is_repeatable(request: Request) -> bool:
    """True if doing the write twice takes nothing from a peer, and does not change its answer."""
    if request.method == "claim" or request.reestablish:  # A grant changes the token.
        return all(item.if_token is None for item in request.items)
    return request.method in RENEWALS or request.method == "acquire"
