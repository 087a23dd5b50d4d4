"""Undoes an acquire that ends without a turn."""

from __future__ import annotations

from tenure.sandbox.acquire.request import Request
from tenure.sandbox.ends import EndReason
from tenure.sandbox.registry import Entry


class Rollback:
    """Lives while an acquire has its id locked. Only a sandbox that the acquire has created, and
    that nobody can have used, is stopped. One that it has found stays."""

    def __init__(self, request: Request) -> None:
        self._request = request
        self._created: Entry | None = None
        self._reason = EndReason.ACQUIRE_FAILED

    def add(self, created: Entry) -> None:
        self._created = created

    def includes(self, entry: Entry) -> bool:
        return entry is self._created

    def spare(self) -> None:
        """From now on the sandbox may be in use, so it outlives a failure of this acquire."""
        self._created = None

    def note_reason(self, reason: EndReason) -> None:
        """The sandbox's end will be reported with this reason."""
        self._reason = reason

    async def run(self) -> None:
        """Also frees a slot and a lease that have no sandbox."""
        request, pool, doomed = self._request, self._request.pool, self._created
        if request.plan.thread is None:  # no later acquire can use it
            doomed = pool.registry.entries.get(request.id)
        if doomed is not None:
            await pool.stopper.try_stop(doomed, self._reason)
        if request.slot.is_unused and request.id not in pool.registry.entries:
            request.slot.leave_alone()
            await pool.quota.release_unused(request.id, pool.backend)
        await pool.registry.release_unused(request.id)
