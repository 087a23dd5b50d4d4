"""What a keeper tells of the leases that it holds."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field


class EventKind(str, enum.Enum):
    """How it is about a lease from now on::

        acquired ──► SAFE ◄──► JEOPARDY ──► LOST
    """

    SAFE = "SAFE"
    """Ours. It comes once more when the lease has another token, by which whatever it guards knows
    its holder."""
    JEOPARDY = "JEOPARDY"
    """Still ours, but its last renewal failed."""
    LOST = "LOST"
    """Its deadline has passed, or the cluster says that somebody else has it."""


@dataclass(frozen=True)
class Verdict:
    """What was decided about a lease, and upon which of its acquisitions: ``Keeper.drop``."""

    namespace: str
    key: str
    token: int
    epoch: int


@dataclass(frozen=True)
class Event:
    """``is_final``: LOST, and it will not be SAFE again. ``present_token`` is then the later token
    that the cluster has named for the key, such as a peer's or that of another process under our
    name; 0: none. ``cause`` and ``taker`` of a loss are as in ``LockLostError``."""

    kind: EventKind
    is_final: bool
    verdict: Verdict
    present_token: int = 0
    cause: str | None = field(default=None, compare=False)
    taker: str | None = field(default=None, compare=False)
