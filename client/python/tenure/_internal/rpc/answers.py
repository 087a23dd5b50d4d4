"""What the client makes of a result: the decoder answers each method with its own kind."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tenure._internal.rpc.call import no_answer
from tenure.errors import UnavailableError
from tenure.results import Kind, Lease, Outcome, Outcomes, Value

Leases = list[Lease | None]
Members = list[dict[str, Value]]
_UNAVAILABLE, _UNKNOWN = Kind.UNAVAILABLE, Kind.UNKNOWN  # A lookup in an enum is slow.


def outcome(result: Any) -> Outcome:
    """Of one key; an error in place of its outcome is raised."""
    one: Outcome = result[0]
    if one.kind is _UNAVAILABLE:
        raise UnavailableError(
            f"cannot grant {one.key!r}: the cluster has reached its limit on {one.limit}; release "
            "leases, or raise the limit with `tenure cluster set`",
            status="LIMIT",
            detail=one.limit,
        )
    if one.kind is _UNKNOWN:
        raise no_answer()
    return one


def outcomes(result: Any) -> Outcomes:
    """One for each key."""
    return Outcomes(result)


def lease(result: Leases) -> Lease | None:
    """Of one key. None: nobody has it."""
    return result[0]


def of[T](kind: type[T]) -> Callable[[object], T]:
    """For a result that is the answer as it is."""

    def expect(result: object) -> T:
        if not isinstance(result, kind):
            raise AssertionError(f"{type(result).__name__} instead of {kind.__name__}")
        return result

    return expect
