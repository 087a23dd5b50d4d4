"""Judges whether a sandbox lives. One failed check, probe or list is never a death.

A sandbox is dead or gone only if the backend says so twice. One that was ready once lives as long
as it answers HTTP at all. So that every gateway knows this, the first one that sees it ready
writes the *ready record* ``ready/ID/INCARNATION``. It also keeps a place in the table for the
sandbox's stop; see ``stopper.py``.
"""

from __future__ import annotations

import asyncio
import itertools
from dataclasses import replace

from tenure import UnavailableError, aio, now_ns
from tenure.sandbox import _log
from tenure.sandbox.backend import CHECK_TIMEOUT_MS, BoundedBackend, Health, Instance
from tenure.sandbox.config import DAY_MS
from tenure.sandbox.errors import BackendError
from tenure.sandbox.registry import Entry, Registry

RECORD_OWNER = "tenure.sandbox"  # shared, so that any gateway can release a record


class HealthChecker:
    """Call its methods with the id locked."""

    def __init__(self, client: aio.Client, registry: Registry, backend: BoundedBackend) -> None:
        self._client = client
        self._registry = registry
        self._backend = backend

    async def check(self, sandbox_id: str, began_ns: int) -> Instance | None:
        """The check before a turn. A check that ended after ``began_ns`` is not repeated, so the
        acquires that queued behind it share its result. But a result counts only while the lease
        has had no break since, because another gateway may have destroyed the sandbox in one."""
        entry, queue = self._registry.entries.get(sandbox_id), self._registry.queues[sandbox_id]
        fallback = None
        if entry is not None and entry.is_verified and entry.instance.health is Health.READY:
            fallback = None if entry.may_be_stopped else entry.instance
        if queue.checked_ns >= began_ns:
            if fallback is not None:
                return fallback
            if queue.error is not None:
                raise queue.error
        queue.error = None
        try:
            return await self.find(sandbox_id, CHECK_TIMEOUT_MS if fallback else None)
        except BackendError as error:
            if fallback is None:
                queue.error = error
                raise
            _log.warning("reusing sandbox %s without a health check: %s", sandbox_id, error)
            return fallback
        finally:
            queue.checked_ns = now_ns()

    async def find(self, sandbox_id: str, timeout_ms: int | None = None) -> Instance | None:
        entry = self._registry.entries.get(sandbox_id)
        found = await self._backend.find(sandbox_id, timeout_ms)
        is_lost = entry is not None if found is None else found.health is Health.DEAD
        if is_lost:
            found = await self._backend.find(sandbox_id, timeout_ms)
        if found is not None and found.health is Health.STARTING and found.is_answering:
            is_known = entry is not None and entry.is_verified and entry.is_for(found)
            if is_known or await self._was_ready(found):
                return replace(found, health=Health.READY)
        return found

    async def end_displaced_turns(self, entry: Entry) -> None:
        """Ends this gateway's turns on a sandbox that has lost its URL to this one. If many
        sandboxes have the same URL, it is that of a router."""
        url = entry.instance.url
        sharing = () if url is None else self._registry.with_url(url)
        others = list(itertools.islice((one for one in sharing if one is not entry), 2))
        if len(others) == 1:
            found = await self.find(others[0].instance.id, CHECK_TIMEOUT_MS)
            if found is None or found.health is Health.DEAD or found.url != url:
                others[0].distrust()
                await asyncio.gather(*(one.release() for one in others[0].turns if one.url == url))

    async def record_ready(self, entry: Entry) -> None:
        """Costs one write in the life of a sandbox."""
        if not entry.is_verified and not await self._was_ready(entry.instance):
            key = ready_key(entry.instance)
            try:
                await self._client.claim(key, ttl_ms=DAY_MS, owner=RECORD_OWNER)
            except UnavailableError:
                if entry.instance.is_answering:  # without a probe, only a stop needs the record
                    raise

    async def _was_ready(self, instance: Instance) -> bool:
        return await self._client.owner(ready_key(instance)) is not None


def ready_key(instance: Instance) -> str:
    return f"ready/{instance.id}/{instance.incarnation}"
