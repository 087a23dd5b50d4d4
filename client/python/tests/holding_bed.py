"""Answers of a node for tests of what decides without one: times are seconds of their own clock."""

from __future__ import annotations

import itertools

from tenure import Holder, Kind, Outcome, Position, State
from tenure._internal.lease.holding import Answer

TTL_MS = 10_000
S = 1_000_000_000
HELD_NS = 9_900_000_000  # one hundredth of the TTL is given up

_indexes = itertools.count(1000)


def outcome_of(
    kind: Kind,
    token: int | None = None,
    holder: tuple[str, int, int] | None = None,
    index: int | None = None,
) -> Outcome:
    """At the next place of the log, unless it is given; ``holder``: owner, token, ms_left."""
    place = Position(next(_indexes) if index is None else index, 0, 0)
    found = None if holder is None else Holder(holder[0], State.OWN, holder[1], holder[2])
    return Outcome("a", kind, place, token, holder=found)


def answer_of(number: int, sent_ns: int, outcome: Outcome) -> Answer:
    return Answer(number, sent_ns, TTL_MS, "me", outcome)
