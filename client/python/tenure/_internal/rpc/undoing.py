"""Writes whose caller has left while the node may still carry them out.

A node holds an owner's next requests back until a closed connection is settled. A shared or remote
connection gets no such help. So a worker follows the write to its end and releases what it was
granted, and the client's next calls about those keys wait for that worker.

A call from another event loop cannot rely on that worker, and a renewal must not wait for a node
that may hang. At the network port they retire the write's channel instead, and wait until that is
closed. Only they do, because a close holds up all calls of the client. A call from another loop
also disarms a worker that does not end, which could otherwise end a lease that this call has seen.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import NamedTuple

from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.call import RENEWALS, Call
from tenure._internal.rpc.process import now_ns
from tenure._internal.rpc.remote.channels import may_shorten
from tenure._internal.rpc.runtime import Latch, Runtime, Work, try_spawn


class Abandoned(NamedTuple):
    """A write. At the network port, ``retire`` retires its channel unless it has been answered.
    ``disarm`` makes the write and its worker harmless by the given instant, or returns False."""

    request: Request
    retire: Callable[[], None] | None = None
    disarm: Callable[[Latch, int], Awaitable[bool]] | None = None


class Undoing:
    """The abandoned writes of one client."""

    def __init__(self) -> None:
        self.writes: dict[Latch, Abandoned] = {}

    def start(self, runtime: Runtime, write: Abandoned, work: Work) -> Latch | None:
        """Returns a latch that opens when the work has ended, or None if no worker can start."""
        ended = runtime.latch()

        def on_end() -> None:
            self.writes.pop(ended, None)
            ended.open()

        self.writes[ended] = write
        if try_spawn(runtime, work, "tenure-undo", on_end):
            return ended
        self.writes.pop(ended, None)
        return None

    def add(self, ended: Latch, write: Abandoned) -> None:
        """For a write that already has a worker, which opens the latch when it ends."""
        if not ended.is_open:
            self.writes[ended] = write

    async def wait(self, request: Request | None, until_ns: int) -> bool:
        """Waits for the writes that could touch the request's keys, or with None for all. Returns
        False if one of them lasts longer."""
        for ended, (write, retire, disarm) in list(self.writes.items()):
            is_over = ended.is_open or ended.is_stranded or not ended.is_ours
            is_near = request is None or _overlap(write, request)
            if is_over or is_near:
                if is_over or not ended.is_in_reach:
                    if retire is not None:
                        retire()
                    if disarm and request and ended.is_ours and not ended.is_open:
                        if is_near and request.owner in (None, write.owner):
                            if not await disarm(ended, until_ns):
                                return False
                        elif is_over and not await disarm(ended, now_ns()):
                            continue  # The node may still do its release, so it is not forgotten.
                elif not await ended.wait(until_ns):
                    return False
            if is_over:
                self.writes.pop(ended, None)
        return True

    async def clear_way(self, calls: Iterable[Call]) -> None:
        """Keeps the renewals among the calls from overtaking a write that could shorten their
        leases. If that takes until a renewal's deadline, the renewal is never sent."""
        renewals: dict[object, list[Call]] = {}
        for call in calls:
            if call.request.method in RENEWALS:
                renewals.setdefault((call.request.namespace, call.request.owner), []).append(call)
        for ended, (write, retire, _) in list(self.writes.items()):
            for call in renewals.get((write.namespace, write.owner), ()):
                if not may_shorten(write, call.request):
                    continue
                if retire is not None:
                    retire()
                else:
                    await ended.wait(call.deadline_ns)


def _overlap(write: Request, request: Request) -> bool:
    if write.namespace != request.namespace or request.method == "watch":
        return False
    if not write.items or not request.items:
        return None in (write.owner, request.owner) or write.owner == request.owner
    keys = {item.key for item in write.items}
    return any(item.key in keys for item in request.items)
