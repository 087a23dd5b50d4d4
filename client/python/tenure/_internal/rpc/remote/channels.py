"""The channels of a remote client: docs/protocol.md, section 3.1.

Every write names a channel. When a write's outcome is unknown its channel is retired, and a worker
closes it in the cluster. It does so at once, since a node that still has the write may submit it
while the program makes no further call.
"""

from __future__ import annotations

import os
import weakref
from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.call import PAUSE_NS_MIN, RENEWALS, Call, jitter, not_connected
from tenure._internal.rpc.connection import Connection
from tenure._internal.rpc.process import NEVER_NS, NS_PER_MS, now_ns, process_stamp
from tenure._internal.rpc.runtime import Latch, Runtime, try_spawn
from tenure.errors import TenureError, UnavailableError, UnknownError

_CLOSING_NS = 60_000 * NS_PER_MS  # How long a worker tries. The next call starts another.
_PAUSE_NS_MAX = 100 * NS_PER_MS  # Calls wait for the close, so only a long outage makes it rarer.
_BATCH_MAX = 256  # of closes in flight

_ABOUT_THE_NODE = frozenset(("hello", "status", "metrics", "members", "whoami", "watch"))

Connect = Callable[[Runtime, int], Awaitable["Connection | TenureError"]]


class Channel(NamedTuple):
    """A random number, and the cluster's clock when it was drawn."""

    number: int
    clock_ms: int

    def parameters(self) -> dict[str, object]:
        """How a request names it."""
        return {"!channel": self.number, "channel_ms": self.clock_ms}


class Channels:
    """The channels of one client in one process. Threads and event loops share them."""

    def __init__(self, give: Callable[[Connection], None] = Connection.close) -> None:
        """``give`` takes the connection of a worker that has ended."""
        self._give = give
        self.stamp = process_stamp()
        self.clock_ms = 0
        """The cluster's clock at the latest login, write or close. That of a read is not committed,
        so it may be ahead of the next leader's."""
        self.unclosed: dict[Channel, dict[tuple[str | None, str | None], list[Request]]] = {}
        """The retired channels, each with its unanswered writes by namespace and owner."""
        self._current: dict[None, Channel] = {}  # Of two threads that draw, ``setdefault`` picks.
        self._error: TenureError | None = None  # of the last attempt to close
        # Each event loop has its own worker, since another loop may have stopped.
        self._workers: weakref.WeakValueDictionary[object, Latch] = weakref.WeakValueDictionary()

    def draw(self) -> Channel:
        """A new channel."""
        return Channel(int.from_bytes(os.urandom(8), "big") or 1, self.clock_ms)

    def current(self) -> Channel:
        """The channel of all writes that do not wait."""
        return self._current.get(None) or self._current.setdefault(None, self.draw())

    def must_wait(self, call: Call) -> bool:
        """True if the call may not be sent before the retired channels are closed."""
        request = call.whole_request()
        if request.method in RENEWALS:
            return any(
                may_shorten(write, request)
                for writes in list(self.unclosed.values())
                for owner in (request.owner, None)  # A write without an owner is about all owners.
                for write in writes.get((request.namespace, owner), ())
            )
        return bool(self.unclosed) and not (request.stale or request.method in _ABOUT_THE_NODE)

    def retire(self, channel: Channel, write: Request, runtime: Runtime, connect: Connect) -> None:
        """Stops using the channel of a write that may be under way, and starts to close it."""
        writes = self.unclosed.setdefault(channel, {})
        writes.setdefault((write.namespace, write.owner), []).append(write)
        if self._current.get(None) == channel:
            self._current.pop(None, None)
        self._start(runtime, connect)

    async def wait_until_closed(
        self, runtime: Runtime, connect: Connect, deadline_ns: int
    ) -> TenureError | None:
        """Waits for the channels that are retired by now. An error is never UNKNOWN."""
        awaited = set(self.unclosed)
        while not awaited.isdisjoint(self.unclosed):
            ended = self._start(runtime, connect)
            if ended is None:
                await self._close(runtime, connect, deadline_ns)
            is_late = ended is not None and not await ended.wait(deadline_ns)
            if awaited.isdisjoint(self.unclosed):
                break
            if not isinstance(self._error, (UnavailableError, type(None))):
                return self._error
            if is_late or now_ns() + _PAUSE_NS_MAX >= deadline_ns:
                return UnavailableError(
                    "nothing was done, since an earlier write must be ruled out first: "
                    f"{self._error or 'the cluster has not answered yet'}",
                    status="DEADLINE" if self._error is None else self._error.status,
                )
        return None

    def _start(self, runtime: Runtime, connect: Connect) -> Latch | None:
        """The latch of the caller's worker, or None if no worker can be started."""
        ended = runtime.latch()
        if ended.is_stranded:
            return None
        running = self._workers.get(runtime.scheduler())
        if running is not None and not running.is_open:
            return running
        awaited = set(self.unclosed)

        def on_end() -> None:
            ended.open()
            if self.unclosed and awaited.isdisjoint(self.unclosed):  # They were retired meanwhile.
                self._start(runtime, connect)

        work = partial(self._close, runtime, connect, now_ns() + _CLOSING_NS)
        is_started = False
        try:
            # Other callers run while a thread starts, and must not each start a worker too.
            self._workers[runtime.scheduler()] = ended
            is_started = try_spawn(runtime, work, "tenure-channels", on_end)
        finally:
            if not is_started:
                ended.open()
        return ended if is_started else None

    async def _close(self, runtime: Runtime, connect: Connect, end_ns: int) -> None:
        """Keeps its connection between attempts, since a handshake costs a busy node much."""
        awaited, began_ns, pause_ns = set(self.unclosed), now_ns(), PAUSE_NS_MIN
        connection: Connection | None = None
        try:
            while awaited := awaited.intersection(self.unclosed):
                if connection and not (connection.is_reusable() and connection.is_fit(False)):
                    connection.close()
                    connection = None
                made = connection or await connect(runtime, end_ns)
                if isinstance(made, TenureError):
                    error: TenureError | None = made
                else:
                    error = await self._close_on(connection := made, list(awaited), end_ns)
                self._error = error
                if error is not None:
                    if not isinstance(error, UnavailableError) or now_ns() + pause_ns >= end_ns:
                        return
                    await runtime.sleep_until(now_ns() + jitter(pause_ns))
                    pause_ns = min(2 * pause_ns, max(_PAUSE_NS_MAX, (now_ns() - began_ns) // 64))
            self._error = None
        finally:
            if connection is not None:
                self._give(connection)

    async def _close_on(
        self, connection: Connection, channels: list[Channel], end_ns: int
    ) -> TenureError | None:
        request, error = Request("close_channel"), None
        calls = {one: Call(request, NEVER_NS, one.parameters()) for one in channels[:_BATCH_MAX]}
        for call in calls.values():
            connection.submit(call)
        await connection.complete(end_ns)
        for channel, call in calls.items():
            if call.error is None:
                self.unclosed.pop(channel, None)
            error = error or call.error
        return not_connected() if isinstance(error, UnknownError) else error


def may_shorten(write: Request, renewal: Request) -> bool:
    """True if the write, done after the renewal, could end one of its leases sooner. A release has
    no TTL, and a teardown ends the lease as well. A request without keys is about all keys."""
    ttl_ms = 0 if write.destroy else write.ttl_ms or 0
    if write.method == "withdraw" or ttl_ms >= (renewal.ttl_ms or 0):
        return False
    keys = {item.key for item in write.items}
    return not keys or not renewal.items or any(item.key in keys for item in renewal.items)
