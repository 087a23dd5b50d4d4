"""The settings of a pool, checked when they are made."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from tenure import InvalidError
from tenure.duration import Duration, to_ms

DAY_MS = 86_400_000
"""The longest TTL that a node grants."""

Version = str | int | None

_TTL_MS_DEFAULT = 30_000
_LIMIT_MAX = 2**32 - 1  # of a permit
_FLEET_NAME = re.compile("[A-Za-z0-9][A-Za-z0-9_.-]{0,47}")
_OPTIONAL = ("idle_timeout_ms", "turn_timeout_ms", "total_timeout_ms")
_FOLLOWS: Any = object()  # the default of a field that follows another field


@dataclass(frozen=True, kw_only=True, init=False)
class Config:
    """Times are whole milliseconds or a timedelta, at most a day. A bad value raises InvalidError.

    Attributes:
        ttl_ms: of the leases and teardown markers. The default is at most ``grace_ms``.
        grace_ms: how long a sandbox must have had no owner before it is adopted. At least
            ``ttl_ms``, so that after a state loss every live owner has spoken or given up. At most
            the cluster's ``tombstone_retention_ms``. The default is at least ``ttl_ms``.
        reconcile_interval_ms: between searches for orphans.
        idle_timeout_ms: a warm sandbox is stopped after so long. None: never.
        turn_timeout_ms: a turn is released after so long without ``touch``. None: never.
        capacity: this gateway creates no sandbox while it owns so many. None: no limit.
        fleet_capacity: the same for the sandboxes of all gateways of the namespace.
        user_capacity: the same for the sandboxes of one user, on all gateways.
        acquire_timeout_ms: how long an acquire waits for a teardown to end or for capacity.
        ready_timeout_ms: how long a sandbox may take to become ready.
        backend_timeout_ms: for each call of the backend.
        total_timeout_ms: for a whole acquire. None: the sum of the three limits above, and the
            time for which the bound on creates and evictions delays it, up to that sum again.
        deadline_ms: for each call of the node, at most 60000.
        version: a part of every sandbox id, or a function that returns the current one.
        fleet: a name that marks the sandboxes in place of the cluster's id, for a fleet that must
            keep its sandboxes when its cluster is made again. No other fleet may have that name.
    """

    ttl_ms: int = _TTL_MS_DEFAULT
    grace_ms: int = _TTL_MS_DEFAULT
    reconcile_interval_ms: int = 10_000
    idle_timeout_ms: int | None = 600_000
    turn_timeout_ms: int | None = None
    capacity: int | None = None
    fleet_capacity: int | None = None
    user_capacity: int | None = None
    acquire_timeout_ms: int = 60_000
    ready_timeout_ms: int = 60_000
    backend_timeout_ms: int = 120_000
    total_timeout_ms: int | None = None
    deadline_ms: int = 5000
    version: Version | Callable[[], Version] = None
    fleet: str | None = None

    def __init__(
        self,
        *,
        ttl_ms: Duration = _FOLLOWS,
        grace_ms: Duration = _FOLLOWS,
        reconcile_interval_ms: Duration = reconcile_interval_ms,
        idle_timeout_ms: Duration | None = idle_timeout_ms,
        turn_timeout_ms: Duration | None = None,
        capacity: int | None = None,
        fleet_capacity: int | None = None,
        user_capacity: int | None = None,
        acquire_timeout_ms: Duration = acquire_timeout_ms,
        ready_timeout_ms: Duration = ready_timeout_ms,
        backend_timeout_ms: Duration = backend_timeout_ms,
        total_timeout_ms: Duration | None = None,
        deadline_ms: Duration = deadline_ms,
        version: Version | Callable[[], Version] = None,
        fleet: str | None = None,
    ) -> None:
        vars(self).update(
            ttl_ms=ttl_ms,
            grace_ms=grace_ms,
            reconcile_interval_ms=reconcile_interval_ms,
            idle_timeout_ms=idle_timeout_ms,
            turn_timeout_ms=turn_timeout_ms,
            capacity=capacity,
            fleet_capacity=fleet_capacity,
            user_capacity=user_capacity,
            acquire_timeout_ms=acquire_timeout_ms,
            ready_timeout_ms=ready_timeout_ms,
            backend_timeout_ms=backend_timeout_ms,
            total_timeout_ms=total_timeout_ms,
            deadline_ms=deadline_ms,
            version=version,
            fleet=fleet,
        )
        self.__post_init__()

    def __post_init__(self) -> None:
        values = vars(self)
        for name in Config.__annotations__:
            is_off = values[name] is None and name in _OPTIONAL
            if name.endswith("_ms") and values[name] is not _FOLLOWS and not is_off:
                low = 0 if name in ("idle_timeout_ms", "acquire_timeout_ms") else 10
                high = 60_000 if name == "deadline_ms" else DAY_MS
                values[name] = milliseconds(name, values[name], low, high)
        if self.grace_ms is _FOLLOWS:
            values["grace_ms"] = max(_TTL_MS_DEFAULT, 0 if self.ttl_ms is _FOLLOWS else self.ttl_ms)
        if self.ttl_ms is _FOLLOWS:
            values["ttl_ms"] = min(_TTL_MS_DEFAULT, self.grace_ms)
        if self.grace_ms < self.ttl_ms:
            raise invalid("grace_ms", self.grace_ms, f"must be at least ttl_ms ({self.ttl_ms})")
        if self.capacity is not None and not (_is_integer(self.capacity) and self.capacity >= 1):
            raise invalid("capacity", self.capacity, "must be an integer of at least 1, or None")
        for name in ("fleet_capacity", "user_capacity"):
            count = values[name]
            if count is not None and not (_is_integer(count) and 1 <= count <= _LIMIT_MAX):
                raise invalid(name, count, f"must be an integer in 1..{_LIMIT_MAX}, or None")
        if not callable(self.version):
            version_text(self.version)
        is_name = isinstance(self.fleet, str) and _FLEET_NAME.fullmatch(self.fleet)
        if self.fleet is not None and not is_name:
            rule = "must be 1..48 of A-Z a-z 0-9 _ . -, a letter or digit first, or None"
            raise invalid("fleet", self.fleet, rule)


def milliseconds(field: str, value: Duration, low: int, high: float = DAY_MS) -> int:
    """Converts an integer, a whole float or a timedelta, and checks its range."""
    number = to_ms(value)
    if not isinstance(number, int) or isinstance(number, bool) or not low <= number <= high:
        raise invalid(field, value, f"must be a whole number of milliseconds in {low}..{high}")
    return number


def version_text(version: object) -> str:
    """The version as it goes into an id: 2 and "2" are the same, and None is the empty string."""
    if version is None:
        return ""
    if not _is_integer(version) and not (isinstance(version, str) and version.isprintable()):
        raise invalid("version", version, "must be an integer, a printable string or None")
    return str(version)


def invalid(field: str, value: object, rule: str) -> InvalidError:
    """An error in the client's own format."""
    shown = repr(value)[:200]
    return InvalidError(f"{field} {rule}, got: {shown}", field=field, value=shown, rule=rule)


def _is_integer(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)
