"""Makes room at a limit of the fleet or of a user, by stopping a warm sandbox of any gateway.

Without that, the warm sandboxes of one gateway would keep the others out until their idle timeout.
Another gateway's sandbox is taken over first, and then stopped like any other.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass, field

from tenure import State, TenureError, aio, now_ns
from tenure.sandbox.backend import BoundedBackend
from tenure.sandbox.quota import SLOT_PREFIX, Quota
from tenure.sandbox.registry import NS_PER_MS, Entry, Registry
from tenure.sandbox.stopper import Stopper

_CANDIDATES_MAX = 1000  # whose leases one call reads
_SEARCH_AGE_NS_MAX = 250 * NS_PER_MS


@dataclass
class Evictor:
    """Prefers this gateway's own sandboxes, and among the others the least recently acquired."""

    _client: aio.Client
    _registry: Registry
    _quota: Quota
    _stopper: Stopper
    _backend: BoundedBackend
    _ttl_ms: int
    # Each with its start.
    _searches: dict[str, tuple[int, asyncio.Task[set[str]]]] = field(default_factory=dict)

    async def evict(self, quota_key: str, began_ns: int) -> bool:
        """Stops one sandbox that counts on that key and has no turn. False: none was stopped.

        The sandbox's lock makes concurrent evictions choose different ones. It is free when it is
        chosen, so a caller that holds the lock of another id never waits for it.
        """
        registry, idle = self._registry, await self._shared_search(quota_key, began_ns)
        for entry in registry.warm():
            if entry.instance.id in idle:
                async with registry.locked(entry.instance.id):
                    return await self._stopper.stop(entry, _has_no_turn)
        leases = await self._client.owners(list(idle)[:_CANDIDATES_MAX]) if idle else []
        # A sandbox without a lease is an orphan in its grace, and one with a marker is leaving.
        for lease in sorted(filter(None, leases), key=lambda lease: lease.token):
            known = registry.entries.get(lease.key)
            is_in_use = registry.is_busy(lease.key) or (known is not None and known.turns)
            if lease.state is State.OWN and not is_in_use:
                async with registry.locked(lease.key):
                    return await self._take_and_stop(lease.key)
        return False

    async def _shared_search(self, quota_key: str, began_ns: int) -> set[str]:
        """Acquires that wait share a search that is recent and began after them. A search for each
        would let a crowd keep the event loop from renewing leases."""
        oldest_ns = now_ns() - _SEARCH_AGE_NS_MAX
        self._searches = {key: one for key, one in self._searches.items() if one[0] > oldest_ns}
        if quota_key not in self._searches or self._searches[quota_key][0] < began_ns:
            self._searches[quota_key] = (now_ns(), self._registry.spawn(self._search(quota_key)))
        return await asyncio.shield(self._searches[quota_key][1])

    async def _search(self, quota_key: str) -> set[str]:
        """The ids of the sandboxes that count on the key and have no turn."""
        holders = (await self._client.describe(quota_key)).holders
        in_use = {turn.key.split("/")[1] async for turn in self._client.leases(prefix="turn/")}
        return {holder.key.removeprefix(SLOT_PREFIX) for holder in holders} - in_use

    async def _take_and_stop(self, sandbox_id: str) -> bool:
        registry, keeper = self._registry, self._registry.keeper
        if await self._stopper.has_turns_elsewhere(sandbox_id):  # one may have begun since
            return False
        if not await keeper.take(sandbox_id, ttl_ms=self._ttl_ms):
            return False
        registry.entries.pop(sandbox_id, None)  # from before another gateway took it over
        try:
            found = await self._backend.find(sandbox_id)
            if found is None:
                await self._quota.release_unused(sandbox_id)
                return True
            entry = registry.entries[sandbox_id] = Entry(found)
            return await self._stopper.stop(entry, _has_no_turn)
        finally:
            if sandbox_id not in registry.entries and keeper.holds(sandbox_id):
                with contextlib.suppress(TenureError):  # its TTL ends it
                    await keeper.release(sandbox_id)


def _has_no_turn(entry: Entry) -> bool:
    return not entry.turns
