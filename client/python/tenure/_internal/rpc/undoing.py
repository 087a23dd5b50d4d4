"""Writes whose caller has left while the node may still carry them out.

A node holds an owner's next requests back until a closed connection is settled. A shared or remote
connection gets no such help. So a worker follows the write to its end and releases what it was
granted, and the client's next calls about those keys wait for that worker.
"""

from __future__ import annotations

from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.runtime import Latch, Runtime, Work, try_spawn


class Undoing:
    """The abandoned writes of one client."""

    def __init__(self) -> None:
        self.writes: dict[Latch, Request] = {}

    def start(self, runtime: Runtime, request: Request, work: Work) -> Latch | None:
        """Returns a latch that opens when the work has ended, or None if no worker can start."""
        ended = runtime.latch()

        def on_end() -> None:
            self.writes.pop(ended, None)
            ended.open()

        self.writes[ended] = request
        if try_spawn(runtime, work, "tenure-undo", on_end):
            return ended
        self.writes.pop(ended, None)
        return None

    async def wait(self, request: Request | None, until_ns: int) -> bool:
        """Waits for the writes that could touch the request's keys, or with None for all. Returns
        False if one of them lasts longer. Those of another event loop cannot be waited for."""
        for ended, write in list(self.writes.items()):
            if ended.is_stranded or not ended.is_ours:
                self.writes.pop(ended, None)
            elif ended.is_in_reach and (request is None or _overlap(write, request)):
                if not await ended.wait(until_ns):
                    return False
        return True


def _overlap(write: Request, request: Request) -> bool:
    if write.namespace != request.namespace or request.method == "watch":
        return False
    if not write.items or not request.items:
        return None in (write.owner, request.owner) or write.owner == request.owner
    keys = {item.key for item in write.items}
    return any(item.key in keys for item in request.items)
