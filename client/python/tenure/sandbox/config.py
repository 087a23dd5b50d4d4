"""The settings of a pool, checked when they are made."""

from __future__ import annotations

from dataclasses import dataclass, fields

from tenure import InvalidError

DAY_MS = 86_400_000
"""The longest TTL that a node grants."""

_OPTIONAL = ("capacity", "idle_timeout_ms", "turn_timeout_ms")
_MINIMUM = {"capacity": 1, "idle_timeout_ms": 0, "acquire_timeout_ms": 0}


@dataclass(frozen=True, kw_only=True)
class Config:
    """Times are milliseconds, at most a day. A bad value raises InvalidError.

    Attributes:
        ttl_ms: of the leases and teardown markers.
        grace_ms: how long a sandbox must have had no owner before it is adopted. At least
            ``ttl_ms``, so that after a state loss every live owner has spoken or given up. At most
            the cluster's ``tombstone_retention_ms``.
        reconcile_interval_ms: between searches for orphans.
        idle_timeout_ms: a warm sandbox is stopped after so long. None: never.
        turn_timeout_ms: a turn is released after so long without ``touch``. None: never.
        capacity: this gateway creates no sandbox while it owns so many. None: no limit.
        acquire_timeout_ms: how long an acquire waits for a teardown to end or for capacity.
        ready_timeout_ms: how long a sandbox may take to become ready.
        backend_timeout_ms: for each call of the backend.
        deadline_ms: for each call of the node, at most 60000.
    """

    ttl_ms: int = 30_000
    grace_ms: int = 30_000
    reconcile_interval_ms: int = 10_000
    idle_timeout_ms: int | None = 600_000
    turn_timeout_ms: int | None = None
    capacity: int | None = None
    acquire_timeout_ms: int = 60_000
    ready_timeout_ms: int = 60_000
    backend_timeout_ms: int = 120_000
    deadline_ms: int = 5000

    def __post_init__(self) -> None:
        for field in fields(self):
            name, value = field.name, getattr(self, field.name)
            if value is None and name in _OPTIONAL:
                continue
            low, high = _MINIMUM.get(name, 10), 60_000 if name == "deadline_ms" else DAY_MS
            if isinstance(value, bool) or not isinstance(value, int) or not low <= value <= high:
                raise invalid(name, value, f"must be an integer in {low}..{high}")
        if self.grace_ms < self.ttl_ms:
            raise invalid("grace_ms", self.grace_ms, f"must be at least ttl_ms ({self.ttl_ms})")


def invalid(field: str, value: object, rule: str) -> InvalidError:
    """An error in the client's own format."""
    shown = repr(value)[:200]
    return InvalidError(f"{field} {rule}, got: {shown}", field=field, value=shown, rule=rule)
