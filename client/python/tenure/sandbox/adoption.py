"""Adopts orphans: ``Adopter`` claims them, and ``Adoption`` chooses which if there is a capacity.

A pool stops what it owns beyond its capacity, and a full one stops a sandbox for each new one. So
it leaves orphans to the pools with more room. It cannot see their room, so it gives them time:

1. At its first pass after the grace, it adopts up to an equal share of the fleet's sandboxes.
2. At its next pass, it adopts up to its capacity.
3. An orphan that is left four intervals after step 1 fits nowhere. The pool adopts it anyway.

A late pass skips no step, because what has delayed this pool may have delayed the others too.

An orphan whose idle timeout is over skips these steps. Even a full pool adopts it, because the pool
then stops it at once.

The grace begins when the owner shuts down. A killed owner keeps its leases for up to ``ttl_ms``
first. A gateway that restarts needs one interval to adopt, so it must be back within the grace and
three intervals to get in before step 3.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import batched

from tenure import Item, Lease, Outcome, State, aio, now_ns
from tenure.sandbox import _log
from tenure.sandbox.backend import Health, Instance
from tenure.sandbox.config import Config
from tenure.sandbox.ends import EndReason
from tenure.sandbox.leave.handover import BATCH_COUNT, Exit, Handover, Handovers
from tenure.sandbox.leave.peers import POOL_PREFIX
from tenure.sandbox.registry import NS_PER_MS, Custody, Entry, Registry
from tenure.sandbox.stopper import Stopper

_WAIT_INTERVALS = 4  # another pool needs up to two for step 2, and may be two late


@dataclass
class _Orphan:
    """One period in which a sandbox has no owner.

    Attributes:
        token: of its idle record. Another token shows that it had an owner between two passes.
        free_ns: when its grace ends; at the latest, unless ``is_exact``.
        wait_ns: how much longer this pool waits before step 3.
        seen_free_ns: the time of this pool's first pass after the grace.
    """

    token: int | None
    free_ns: int
    is_exact: bool
    wait_ns: int
    seen_free_ns: int | None = None


class Adoption:
    """The orphans that one pool has seen at its last pass. It does no I/O."""

    def __init__(self, registry: Registry, config: Config) -> None:
        self._registry = registry
        self._grace_ns = config.grace_ms * NS_PER_MS
        self._interval_ns = config.reconcile_interval_ms * NS_PER_MS
        self._idle_ms = config.idle_timeout_ms
        self._orphans: dict[str, _Orphan] = {}
        self._expired: set[str] = set()  # the orphans whose idle timeout is over
        self._pass_ns = now_ns()

    def observe(self, orphans: Sequence[Instance], handovers: Mapping[str, Handover]) -> None:
        """Begins a pass. A long gap counts as one interval, because the outage that caused it may
        have kept the other pools from adopting too."""
        passed_ns = min(now_ns() - self._pass_ns, self._interval_ns)
        self._pass_ns = now_ns()
        for orphan in self._orphans.values():
            orphan.wait_ns -= passed_ns
        self._orphans = {one.id: self._recall(one.id, handovers.get(one.id)) for one in orphans}
        for orphan in self._orphans.values():
            if orphan.seen_free_ns is None and orphan.free_ns <= self._pass_ns:
                orphan.seen_free_ns = self._pass_ns
                orphan.wait_ns = max(orphan.wait_ns, _WAIT_INTERVALS * self._interval_ns)
        self._expired = {one.id for one in orphans if self._is_expired(one, handovers.get(one.id))}

    def choose(self, orphans: Sequence[Instance], capacity: int, share: float) -> list[Instance]:
        """Those of the observed orphans that the pool is to claim now."""
        chosen = [one for one in orphans if self._is_due(one)]
        used = self._count_places() - len(self._expired)  # they are chosen, but take no place
        for one in sorted((one for one in orphans if not self._is_due(one)), key=self._order):
            limit = capacity if self._is_left_over(one) else min(capacity, math.ceil(share))
            if used + len(chosen) < limit:
                chosen.append(one)
        return chosen

    def may_be_free(self, sandbox_id: str) -> bool:
        """True for an observed orphan, unless its grace is known to go on."""
        orphan = self._orphans.get(sandbox_id)
        return orphan is not None and not (orphan.is_exact and now_ns() < orphan.free_ns)

    def note_grace(self, sandbox_id: str, end_ns: int) -> None:
        """Stores what the node has said in refusing a claim."""
        if (orphan := self._orphans.get(sandbox_id)) is not None:
            orphan.free_ns, orphan.is_exact, orphan.seen_free_ns = end_ns, True, None
            orphan.wait_ns = end_ns - self._pass_ns + _WAIT_INTERVALS * self._interval_ns

    def _recall(self, sandbox_id: str, handover: Handover | None) -> _Orphan:
        """Even an old record gets the whole wait: the other pools may be about to start."""
        token = handover.token if handover else None
        if (known := self._orphans.get(sandbox_id)) is not None and known.token == token:
            return known
        return _Orphan(
            token,
            free_ns=(handover.written_ns if handover else self._pass_ns) + self._grace_ns,
            is_exact=handover is not None,
            wait_ns=self._grace_ns + _WAIT_INTERVALS * self._interval_ns,
        )

    def _is_expired(self, instance: Instance, handover: Handover | None) -> bool:
        if self._idle_ms is None or not handover or handover.incarnation != instance.incarnation:
            return False
        return self._pass_ns - handover.used_ns >= self._idle_ms * NS_PER_MS

    def _is_left_over(self, instance: Instance) -> bool:
        """True from step 2 on. Half an interval tells the next pass from a prompt retry."""
        seen_free_ns = self._orphans[instance.id].seen_free_ns
        return seen_free_ns is not None and self._pass_ns - seen_free_ns > self._interval_ns // 2

    def _is_due(self, instance: Instance) -> bool:
        """True if it needs no room: it counts here already, is of no use, or has reached step 3."""
        is_counted = instance.id in self._registry.stuck or instance.id in self._registry.expected
        is_useless = instance.identity is None or instance.id in self._expired
        return is_counted or is_useless or self._orphans[instance.id].wait_ns <= 0

    def _order(self, instance: Instance) -> tuple[bool, int, int]:
        """First the orphans whose grace is over, then those whose grace may be, then the rest.
        Those that the backend lists as dead come after all others."""
        orphan = self._orphans[instance.id]
        rank = 0 if orphan.free_ns <= self._pass_ns else 2 if orphan.is_exact else 1
        return instance.health is Health.DEAD, rank, orphan.free_ns

    def _count_places(self) -> int:
        """An acquire that is under way will need a place too."""
        registry = self._registry
        return registry.count_owned() + sum(key not in registry.entries for key in registry.queues)


@dataclass
class Adopter:
    """Claims the listed sandboxes that have no owner, and enters them in the registry."""

    _client: aio.Client
    _registry: Registry
    _stopper: Stopper
    _handovers: Handovers
    _adoption: Adoption
    _config: Config

    def __post_init__(self) -> None:
        # Otherwise one pass could release, as stale, the lease that another has just claimed.
        self._adopting = asyncio.Lock()
        self._has_adopted_garbage = False

    async def adopt(self, listed: Sequence[Instance]) -> tuple[list[Instance], int | None]:
        """Returns the orphans that it has found, and when to try a refused claim again."""
        async with self._adopting:
            orphans = await self._find_orphans(listed)
            return orphans, await self._adopt_orphans(orphans, fleet_size=len(listed))

    def take_garbage_flag(self) -> bool:
        """True if a sandbox that is due to be stopped has been adopted since the last call."""
        flag, self._has_adopted_garbage = self._has_adopted_garbage, False
        return flag

    def _is_unknown(self, instance: Instance) -> bool:
        return instance.id not in self._registry.entries and not self._registry.is_busy(instance.id)

    async def _find_orphans(self, instances: Sequence[Instance]) -> list[Instance]:
        """The sandboxes of live gateways cost no write. A lease of this pool that it does not keep
        is released, so that the grace applies: a restore may have brought it back, although
        another gateway has taken the sandbox since."""
        orphans = []
        for batch in batched(list(filter(self._is_unknown, instances)), BATCH_COUNT):
            for instance, lease in zip(batch, await self._client.owners([one.id for one in batch])):
                if lease is not None and lease.owner != self._client.owner_id:
                    self._registry.settle(lease.key)
                    self._registry.ends.unconfirmed.pop(lease.key, None)  # its owner reports it
                elif self._is_unknown(instance):
                    orphans.append(instance)
                    if lease is not None and lease.state is State.OWN:
                        await self._release_stale(lease)
        return orphans

    async def _release_stale(self, lease: Lease) -> None:
        """The guard spares a lease that an acquire has got since the read."""
        registry = self._registry
        async with registry.locked(lease.key):
            if lease.key not in registry.entries and not registry.keeper.holds(lease.key):
                await self._client.release(lease.key, if_token=lease.token)

    async def _adopt_orphans(self, orphans: list[Instance], fleet_size: int) -> int | None:
        """Returns when a claim that was refused for its grace is to be tried again.

        Pools that wake together choose the same orphans. Those that lose choose again at once,
        because the winner would fill up while they wait for a slow backend's next list.
        """
        retries_ns = []
        while True:
            # After the claim, any pool may prune these records.
            handovers = await self._handovers.read([instance.id for instance in orphans])
            taken = set()
            for batch in batched(await self._choose(orphans, handovers, fleet_size), BATCH_COUNT):
                for outcome in await self._claim(batch, handovers):
                    if outcome.grace_ms_left is not None:
                        retries_ns.append(end_ns := now_ns() + outcome.grace_ms_left * NS_PER_MS)
                        self._adoption.note_grace(outcome.key, end_ns)
                    elif outcome.holder and outcome.holder.owner != self._client.owner_id:
                        taken.add(outcome.key)
            if not taken or self._config.capacity is None:
                return min(retries_ns, default=None)
            orphans = await self._find_orphans([one for one in orphans if one.id not in taken])

    async def _choose(
        self, orphans: list[Instance], handovers: Mapping[str, Handover], fleet_size: int
    ) -> list[Instance]:
        if (capacity := self._config.capacity) is None:
            return orphans
        pools = (await self._client.count(prefix=POOL_PREFIX)).count if orphans else 0
        self._adoption.observe(orphans, handovers)
        return self._adoption.choose(orphans, capacity, share=fleet_size / max(pools, 1))

    async def _claim(
        self, chosen: Sequence[Instance], handovers: Mapping[str, Handover]
    ) -> list[Outcome]:
        """Adopts them, and returns the refusals."""
        if not (orphans := list(filter(self._is_unknown, chosen))):
            return []
        outcomes = await self._registry.keeper.claim_many(
            [Item(one.id, identity=bytes.fromhex(one.identity or "") or None) for one in orphans],
            ttl_ms=self._config.ttl_ms,
            grace_ms=self._config.grace_ms,
        )
        claimed = [instance for instance, outcome in zip(orphans, outcomes) if outcome.ok]
        try:
            await self._enter_adopted(claimed, handovers)
        finally:
            for instance in claimed:
                if instance.id not in self._registry.entries:
                    self._registry.spawn(self._release_unadopted(instance.id))
        return [outcome for outcome in outcomes if not outcome.ok]

    async def _enter_adopted(
        self, claimed: Sequence[Instance], handovers: Mapping[str, Handover]
    ) -> None:
        """One with a stop record is garbage, because no acquire may hand it out."""
        registry, recorded = self._registry, await self._stopper.recorded_among(claimed)
        unknown = filter(self._is_unknown, claimed)
        adopted = [_orphan_entry(instance, handovers.get(instance.id)) for instance in unknown]
        for entry in sorted(adopted, key=lambda entry: entry.used_ns):
            registry.add(entry)
            is_recorded = entry.instance.id in recorded
            is_expired = registry.is_expired(entry, self._config.idle_timeout_ms)
            if is_recorded or (entry.instance.id in handovers and is_expired):
                reason = EndReason.UNFINISHED_STOP if is_recorded else EndReason.IDLE
                registry.condemn(entry, reason)
                self._has_adopted_garbage = True
            _log.info("adopted sandbox %s", entry.instance.id)

    async def _release_unadopted(self, sandbox_id: str) -> None:
        """Other work on the id began during the claim, and may end without making an entry."""
        async with self._registry.locked(sandbox_id):
            await self._registry.release_unused(sandbox_id)


def _orphan_entry(instance: Instance, handover: Handover | None) -> Entry:
    entry = Entry(
        replace(instance, health=Health.STARTING),  # only find can report a death
        garbage_reason=EndReason.NO_IDENTITY if instance.identity is None else None,
        custody=Custody.ADOPTED,
    )
    if handover is not None and handover.incarnation == instance.incarnation:
        entry.used_ns, entry.is_inherited = handover.used_ns, handover.left_by is Exit.DEFAULT
    return entry
