"""Makes room at a limit of the fleet or of a user, by stopping a warm sandbox of any gateway.

Without that, the warm sandboxes of one gateway would keep the others out until their idle timeout.
Another gateway's sandbox is taken over first, and then stopped like any other.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

from tenure import State, aio, now_ns
from tenure.sandbox.adoption import Adoption
from tenure.sandbox.config import Config
from tenure.sandbox.ends import EndReason
from tenure.sandbox.leave.handover import Handovers
from tenure.sandbox.limits.quota import FLEET_KEY, SLOT_PREFIX
from tenure.sandbox.limits.throttle import Throttle
from tenure.sandbox.registry import NS_PER_MS, Entry, Registry
from tenure.sandbox.shielding import shield
from tenure.sandbox.stopper import Stopper

_CANDIDATES_MAX = 1000  # whose leases one call reads
_GUESSES_MAX = 8  # of this gateway's sandboxes that are tried before a search
_SEARCH_AGE_NS_MAX = 250 * NS_PER_MS


@dataclass
class Evictor:
    """Prefers this gateway's own sandboxes, and among the others the least recently acquired."""

    _client: aio.Client
    _registry: Registry
    _handovers: Handovers
    _adoption: Adoption
    _stopper: Stopper
    _config: Config
    # Each with its start.
    _searches: dict[str, tuple[int, asyncio.Task[set[str]]]] = field(default_factory=dict)
    _stops: Throttle = field(default_factory=Throttle)
    _after: str | None = None  # the slot behind which the next search of the fleet goes on

    async def evict(self, quota_key: str, began_ns: int) -> bool:
        """Stops one sandbox that counts on that key and has no turn. False: none was stopped.

        The sandbox's lock makes concurrent evictions choose different ones. It is free when it is
        chosen, so a caller that holds the lock of another id never waits for it.
        """
        if quota_key == FLEET_KEY and await self._evict_own():
            return True
        reason = EndReason.FLEET_CAPACITY if quota_key == FLEET_KEY else EndReason.USER_CAPACITY
        return await self._evict_any(await self._shared_search(quota_key, began_ns), reason)

    async def repeat(self, ids: list[str]) -> bool:
        """Repeats one of these failed stops. Its sandbox is lost anyway, since it has a stop
        record. False: none was stopped."""
        registry = self._registry
        for sandbox_id in ids:
            is_known = sandbox_id in registry.entries or registry.is_busy(sandbox_id)
            if is_known or sandbox_id not in registry.ends.unconfirmed:
                continue
            async with registry.locked(sandbox_id), self._stops.place():
                if await registry.keeper.claim(sandbox_id, ttl_ms=self._config.ttl_ms):
                    return await self._stopper.stop_by_id(sandbox_id, EndReason.UNFINISHED_STOP)
        return False

    async def _evict_own(self) -> bool:
        """Nearly every sandbox counts for the fleet, so two reads usually save the search."""
        registry, tried = self._registry, set[Entry]()
        while len(tried) < _GUESSES_MAX:
            if (entry := next((one for one in registry.warm() if one not in tried), None)) is None:
                break
            tried.add(entry)
            async with registry.locked(sandbox_id := entry.instance.id):
                has_slot = await self._client.owner(SLOT_PREFIX + sandbox_id) is not None
                if has_slot and not await self._stopper.has_turns_elsewhere(sandbox_id):
                    if await self._stop(entry, EndReason.FLEET_CAPACITY):
                        return True
        return False

    async def _evict_any(self, idle: set[str], reason: EndReason) -> bool:
        registry = self._registry
        known = (registry.entries.get(key) for key in idle if key not in registry.stopping)
        if warm := [entry for entry in known if entry is not None and registry.is_warm(entry)]:
            entry = min(warm, key=registry.eviction_order)
            async with registry.locked(entry.instance.id):
                return await self._stop(entry, reason)
        for sandbox_id in await self._oldest_first(list(idle)[:_CANDIDATES_MAX]):
            found = registry.entries.get(sandbox_id)
            if not registry.is_busy(sandbox_id) and not (found is not None and found.turns):
                async with registry.locked(sandbox_id), self._stops.place():
                    return await self._take_and_stop(sandbox_id, reason)
        return await self._evict_orphan(idle, reason)

    async def _evict_orphan(self, idle: set[str], reason: EndReason) -> bool:
        """A pool that is at its ``capacity`` adopts an orphan long after its grace. Meanwhile the
        orphan's slot must not keep its user, or the fleet, from a new sandbox."""
        registry, config = self._registry, self._config
        for sandbox_id in idle:
            is_known = sandbox_id in registry.entries or registry.is_busy(sandbox_id)
            if is_known or not self._adoption.may_be_free(sandbox_id):
                continue
            async with registry.locked(sandbox_id), self._stops.place():
                if registry.is_closed:
                    return False
                outcome = await registry.keeper.claim(
                    sandbox_id, ttl_ms=config.ttl_ms, grace_ms=config.grace_ms
                )
                if outcome.ok:
                    return await self._stopper.stop_by_id(sandbox_id, reason)
            if outcome.grace_ms_left is None:  # Another pool has adopted it.
                return False
            self._adoption.note_grace(sandbox_id, now_ns() + outcome.grace_ms_left * NS_PER_MS)
        return False

    async def _oldest_first(self, ids: list[str]) -> list[str]:
        """Leaves out a sandbox with a marker, which is being stopped. It also leaves out an orphan
        in its grace, unless the last owner has handed it over."""
        leases = await self._client.owners(ids) if ids else []
        tokens = {one.key: one.token for one in leases if one and one.state is State.OWN}
        unowned = [key for key, lease in zip(ids, leases) if lease is None]
        tokens |= {key: one.token for key, one in (await self._handovers.read(unowned)).items()}
        return sorted(tokens, key=tokens.__getitem__)

    async def _shared_search(self, quota_key: str, began_ns: int) -> set[str]:
        """Acquires that wait share a search that is recent and began after them. A search for each
        would let a crowd keep the event loop from renewing leases."""
        oldest_ns = now_ns() - _SEARCH_AGE_NS_MAX
        self._searches = {key: one for key, one in self._searches.items() if one[0] > oldest_ns}
        if quota_key not in self._searches or self._searches[quota_key][0] < began_ns:
            self._searches[quota_key] = (now_ns(), self._registry.spawn(self._search(quota_key)))
        return await shield(self._searches[quota_key][1])

    async def _search(self, quota_key: str) -> set[str]:
        """The ids of sandboxes that count on the key and have no turn."""
        in_use = {turn.key.split("/")[1] async for turn in self._client.leases(prefix="turn/")}
        if quota_key != FLEET_KEY:
            holders = (await self._client.describe(quota_key)).holders
            return {holder.key.removeprefix(SLOT_PREFIX) for holder in holders} - in_use
        # Each search reads the next page of the slots, so that its cost does not grow with them.
        after, has_seen_first = self._after, False
        while True:
            page = await self._client.list(prefix=SLOT_PREFIX, after=after)
            has_seen_first = has_seen_first or after is None
            after = self._after = page.leases[-1].key if page.more and page.leases else None
            idle = {slot.key.removeprefix(SLOT_PREFIX) for slot in page.leases} - in_use
            if idle or (after is None and has_seen_first):
                return idle

    async def _stop(self, entry: Entry, reason: EndReason) -> bool:
        async with self._stops.place():
            return await self._stopper.stop(
                entry, reason, lambda one: not (one.turns or self._registry.is_closed)
            )

    async def _take_and_stop(self, sandbox_id: str, reason: EndReason) -> bool:
        # A turn may have begun since the search.
        if self._registry.is_closed or await self._stopper.has_turns_elsewhere(sandbox_id):
            return False
        if not await self._registry.keeper.take(sandbox_id, ttl_ms=self._config.ttl_ms):
            return False
        return await self._stopper.stop_by_id(sandbox_id, reason)
