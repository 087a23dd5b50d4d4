"""Chooses the orphans that a pool with a ``capacity`` claims.

A pool stops what it owns beyond its capacity, and a full one stops a sandbox for each new one. So
it leaves orphans to the pools with more room. It cannot see their room, so it gives them time:

1. At its first pass after the grace, it adopts up to an equal share of the fleet's sandboxes.
2. At its next pass, it adopts up to its capacity.
3. An orphan that is left four intervals after step 1 fits nowhere. The pool adopts it anyway.

A late pass skips no step, because what has delayed this pool may have delayed the others too.

An orphan whose idle timeout is over skips these steps. Even a full pool adopts it, because the pool
then stops it at once.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tenure import now_ns
from tenure.sandbox.backend import Health, Instance
from tenure.sandbox.config import Config
from tenure.sandbox.leave.handover import Handover
from tenure.sandbox.registry import NS_PER_MS, Registry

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
