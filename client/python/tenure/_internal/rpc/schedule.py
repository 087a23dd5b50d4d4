"""Who is next: things that each have one time, which may change."""

from __future__ import annotations

import heapq
import itertools

_LEFT_BEHIND = 64


class Schedule[T]:
    """A heap. Moving a thing leaves its old place behind, which is skipped when its turn comes;
    there are never more of these than things, and a few."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, T]] = []
        self._places: dict[T, tuple[int, int]] = {}
        self._numbers = itertools.count()

    def __len__(self) -> int:
        return len(self._places)

    def move(self, thing: T, at_ns: int) -> None:
        """From now on its time is that one."""
        place = self._places.get(thing)
        if place is None or place[0] != at_ns:
            place = self._places[thing] = (at_ns, next(self._numbers))
            heapq.heappush(self._heap, (*place, thing))
            self._shrink()

    def remove(self, thing: T) -> None:
        """It has no time any more; harmless where it had none."""
        self._places.pop(thing, None)
        self._shrink()

    def first(self) -> tuple[int, T] | None:
        """Whose time is the earliest, and that time; None: nobody has one."""
        while self._heap:
            at_ns, number, thing = self._heap[0]
            if self._places.get(thing) == (at_ns, number):
                return at_ns, thing
            heapq.heappop(self._heap)
        return None

    def _shrink(self) -> None:
        if len(self._heap) > 2 * len(self._places) + _LEFT_BEHIND:
            self._heap = [(*place, thing) for thing, place in self._places.items()]
            heapq.heapify(self._heap)
