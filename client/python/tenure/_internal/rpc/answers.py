"""What the client makes of a result: the decoder answers each method with its own kind."""

from __future__ import annotations

from typing import TypeVar, Union

from tenure._internal.protocol.protocol import (
    DescriptionPage,
    NamespacePage,
    QueuePage,
    Result,
    SnapshotPart,
)
from tenure._internal.rpc.session import no_answer
from tenure.errors import UnavailableError
from tenure.results import Count, Fields, Kind, Lease, Outcome, Outcomes, Page, RenewAll, Value

Leases = list[Union[Lease, None]]
Members = list[dict[str, Value]]
_Answer = TypeVar("_Answer")


def outcome(result: Result) -> Outcome:
    """Of one key; an error in place of its outcome is raised."""
    one = result[0] if isinstance(result, tuple) else result
    if not isinstance(one, Outcome):
        raise AssertionError(f"{type(one).__name__} instead of Outcome")
    if one.token is not None:
        return one
    if one.kind is Kind.UNAVAILABLE:
        raise UnavailableError(
            f"cannot grant {one.key!r}: the cluster has reached its limit on {one.limit}; release "
            "leases, or raise the limit with `tenure cluster set`",
            status="LIMIT",
            detail=one.limit,
        )
    if one.kind is Kind.UNKNOWN:
        raise no_answer()
    return one


def outcomes(result: Result) -> Outcomes:
    """One for each key."""
    return Outcomes(_expect(Outcome, one) for one in _expect(tuple, result))


def leases(result: Result) -> Leases:
    """None: nobody has that key."""
    return [None if one is None else _expect(Lease, one) for one in _expect(tuple, result)]


def members(result: Result) -> Members:
    """One map for each row."""
    return [_expect(dict, row) for row in _expect(tuple, result)]


def renew_all(result: Result) -> RenewAll:
    """Of that method."""
    return _expect(RenewAll, result)


def count(result: Result) -> Count:
    """How many there are, or were ended."""
    return _expect(Count, result)


def page(result: Result) -> Page:
    """Of a list."""
    return _expect(Page, result)


def namespace_page(result: Result) -> NamespacePage:
    """Of that method."""
    return _expect(NamespacePage, result)


def description_page(result: Result) -> DescriptionPage:
    """One page of ``describe``."""
    return _expect(DescriptionPage, result)


def queue_page(result: Result) -> QueuePage:
    """One page of ``queues``."""
    return _expect(QueuePage, result)


def snapshot_part(result: Result) -> SnapshotPart:
    """One part of a snapshot file."""
    return _expect(SnapshotPart, result)


def fields(result: Result) -> Fields:
    """Of the node or the cluster."""
    return _expect(Fields, result)


def _expect(kind: type[_Answer], value: object) -> _Answer:
    if not isinstance(value, kind):
        raise AssertionError(f"{type(value).__name__} instead of {kind.__name__}")
    return value
