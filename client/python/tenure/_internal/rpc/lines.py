"""Orders the waiters that poll for the same thing, so that only the first of them polls often.

The cluster grants equal calls of ``acquire`` in the order of their tickets. A reply names no
ticket, but the refusal that drew it has a position. A ``take`` or ``claim`` has no ticket, so one
refusal holds for all equal calls but those of the key's holder.

There is no lock, as in ``slots``. A race can only make a waiter poll once more or once less.
"""

from __future__ import annotations

import weakref
from itertools import islice
from typing import Iterator, Protocol

from tenure._internal.rpc.process import now_ns
from tenure.results import Position


class Sleeper(Protocol):
    """What a line needs of a waiter's slot."""

    def wake(self) -> None: ...


class Line:
    """The waiters of one lane with equal requests, each known by its place in that lane."""

    def __init__(self) -> None:
        # The references are weak so that an interrupt on the way out cannot block the line.
        self._members: list[tuple[int, int, int, weakref.ref[Sleeper]]] = []
        self.moved_ns = 0  # when the first member last left
        self.refused_ns = 0  # when a member was last refused
        self.holder: str | None = None  # the owner that this refusal named

    def __len__(self) -> int:
        return len(self._members)

    def join(self, slot: Sleeper, refused_at: Position) -> None:
        self._members.append((refused_at.index, refused_at.place, id(slot), weakref.ref(slot)))
        self._members.sort()

    def first(self) -> Sleeper | None:
        return next(self._slots(), None)

    def leave(self, slot: Sleeper, width: int) -> None:
        """Wakes the first ``width`` members. It looks for them after the removal, so that of two
        threads that leave at once, one finds the new first."""
        if self.first() is slot:
            self.moved_ns = now_ns()
        for member in [member for member in self._members.copy() if member[-1]() is slot]:
            self._members.remove(member)
        for front in islice(self._slots(), width):
            front.wake()

    def _slots(self) -> Iterator[Sleeper]:
        return filter(None, (member[-1]() for member in self._members.copy()))
