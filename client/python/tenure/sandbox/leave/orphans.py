"""Stops the sandboxes that no pool owns, for the last pool of a fleet that shuts down.

A pool that does not answer may be only paused or cut off, and may still use its sandboxes. So those
are stopped only after their leases and the grace have ended. Until then they are counted as left.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import dataclass, field
from itertools import batched

from tenure import Lease, TenureError, aio, now_ns
from tenure.sandbox import _log
from tenure.sandbox.backend import is_unreachable
from tenure.sandbox.config import Config
from tenure.sandbox.ends import EndReason
from tenure.sandbox.errors import BackendError
from tenure.sandbox.fleet import FleetBackend
from tenure.sandbox.leave.handover import BATCH_COUNT, Handovers
from tenure.sandbox.leave.peers import Peers
from tenure.sandbox.registry import NS_PER_MS, Registry
from tenure.sandbox.stopper import Stopper
from tenure.sandbox.turn import read_turns

_STOP_MS = 1000  # that must remain after a wait
_REFUSALS_MAX = 6


@dataclass
class OrphanSweep:
    """``left`` has the orphans that it has not yet stopped, and the sandboxes of dead pools."""

    _client: aio.Client
    _registry: Registry
    _peers: Peers
    _handovers: Handovers
    _stopper: Stopper
    _backend: FleetBackend
    _config: Config
    left: set[str] = field(default_factory=set)
    _expiries_ms: dict[str, int] = field(default_factory=dict)  # of leases, when first seen
    _refusals: Counter[str] = field(default_factory=Counter)  # of a stop, because of a turn
    _reported: set[str] = field(default_factory=set)
    _hopeless: set[str] = field(default_factory=set)  # the backend has refused to stop them

    async def find_all(self) -> list[str]:
        """The ids of all sandboxes of the fleet. If the backend refuses to list them, those that
        were handed over."""
        recorded = [one.sandbox_id for one in await self._handovers.read_all()]
        self.left.update(key for key in recorded if key not in self._registry.entries)
        try:
            ids = [instance.id for instance in await self._backend.list()]
        except BackendError as error:
            if is_unreachable(error):
                raise
            _log.warning("%s", error)
            ids = recorded
        self.left.intersection_update(ids)
        return ids

    async def stop(self, ids: list[str], places: asyncio.Semaphore, end_ns: int) -> bool:
        """Stops those that no other pool owns. True: another call could stop more in time."""
        ids = [key for key in ids if key not in self._hopeless]
        orphans, may_expire = [], False
        for batch in batched(ids, BATCH_COUNT):
            for sandbox_id, lease in zip(batch, await self._client.owners(batch)):
                if lease is None or lease.owner == self._client.owner_id:
                    orphans.append(sandbox_id)
                    continue
                if lease.owner in self._peers.dead_owners or _is_overdue(lease):
                    self.left.add(sandbox_id)
                else:
                    self.left.discard(sandbox_id)
                may_expire = self._may_expire(lease, end_ns) or may_expire
        self.left.update(orphans)
        handed_over = await self._handovers.read(orphans)
        spawn = self._registry.spawn
        stops = [spawn(self._stop_one(key, key in handed_over, places, end_ns)) for key in orphans]
        return any(await asyncio.gather(*stops)) or may_expire

    async def _stop_one(
        self, sandbox_id: str, is_handed_over: bool, places: asyncio.Semaphore, end_ns: int
    ) -> bool:
        """True: try again. It claims the lease only when it has a place for the stop, so that the
        pools of a joint stop share the work."""
        config, keeper, stopper = self._config, self._registry.keeper, self._stopper
        grace_ms = None if is_handed_over else config.grace_ms
        try:
            async with self._registry.locked(sandbox_id), places:
                outcome = await keeper.claim(sandbox_id, ttl_ms=config.ttl_ms, grace_ms=grace_ms)
                if outcome.ok and not await stopper.stop_by_id(sandbox_id, EndReason.SHUTDOWN):
                    if self._backend.settles_before(end_ns - _STOP_MS * NS_PER_MS):
                        return True
                    # The turn that keeps it alive may belong to an acquire that is rolled back.
                    # If the turn's release has failed, its lease is left to expire.
                    turns = await read_turns(self._client, sandbox_id)
                    if not (turns and all([self._may_expire(one, end_ns) for one in turns])):
                        self._refusals[sandbox_id] += 1
                    return self._refusals[sandbox_id] < _REFUSALS_MAX
                is_taken = outcome.holder and outcome.holder.owner != self._client.owner_id
                if not outcome.ok and not is_taken and await self._backend.find(sandbox_id):
                    grace_ms = outcome.grace_ms_left
                    return grace_ms is not None and _has_time(grace_ms, end_ns)
                self.left.discard(sandbox_id)
                return False
        except TenureError as error:
            if sandbox_id not in self._reported:
                self._reported.add(sandbox_id)
                _log.warning("cannot shut down sandbox %s: %s", sandbox_id, error)
            if isinstance(error, BackendError) and not is_unreachable(error):
                self._hopeless.add(sandbox_id)
            return sandbox_id not in self._hopeless

    def _may_expire(self, lease: Lease, end_ns: int) -> bool:
        """True if its owner has not renewed it since it was first seen, and its sandbox could be
        adopted in time."""
        expiry_ms = lease.position.clock_ms + lease.ms_left
        is_unrenewed = self._expiries_ms.setdefault(lease.key, expiry_ms) == expiry_ms
        return is_unrenewed and _has_time(lease.ms_left + self._config.grace_ms, end_ns)


def _is_overdue(lease: Lease) -> bool:
    """True if its owner has missed a renewal, which is due after a third of the TTL. That reveals a
    dead pool whose own lease has expired, and which ``Peers`` therefore no longer sees."""
    return lease.ms_left < lease.ttl_ms / 2


def _has_time(wait_ms: int, end_ns: int) -> bool:
    return now_ns() + (wait_ms + _STOP_MS) * NS_PER_MS < end_ns
