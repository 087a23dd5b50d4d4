"""The rule for a release that may mean any of several leases of one lock.

It ends a lost lease first, and else the oldest. The holder of that lease may still be working, so
the others stand in for it from then on. Thus the lock keeps one lease for each holder that has not
left, and a late release never ends a successor's.
"""

from __future__ import annotations

import weakref
from collections.abc import Sequence
from typing import Any, Generic, TypeVar

from tenure._internal.keeper.callers import Caller
from tenure._internal.keeper.renewer import Row
from tenure._internal.rpc.process import NS_PER_MS, now_ns

_FEW = 16


class Place(Row):
    """What the rule knows of one lease."""

    caller: Caller
    lease: weakref.ref[Any] | None = None  # The object that the program was given.
    awaits_exit: bool  # An exit will follow, even after a release.
    vacated_in: tuple[Caller, ...] = ()  # The block that runs on after ``Lock.release``.
    is_chosen: object = False  # True while a release is about to end it.
    has_stand_ins = False  # The release that ended it may have been another holder's.
    is_covered = False  # Its holder may go on working under the leases that stand in.


_P = TypeVar("_P", bound=Place)


class StandIns(Generic[_P]):
    """The leases of one lock whose holders cannot be told apart any more."""

    def __init__(self) -> None:
        self.places: set[_P] = set()
        self._ended: dict[weakref.ref[Any], _P] = {}  # While the program keeps their leases.
        self._is_mixed = False  # A block and a call of ``acquire`` may have traded their leases.
        self._read_ns = 0

    def needs_read(self, held: Sequence[_P]) -> bool:
        """True if the node must say whether one of these is lost. A read costs time for each lease,
        so the releases of a large semaphore share one for as many milliseconds as it has leases."""
        if len(held) > _FEW and now_ns() < self._read_ns + len(held) * NS_PER_MS:
            return False
        self._read_ns = now_ns()
        return len(held) > 1 and all(one.is_valid() for one in held)

    def choose(
        self, held: Sequence[_P], shares: bool, caller: Caller | None, is_exit: bool
    ) -> _P | None:
        """``shares`` says that several leases can be valid at once. Returns None if another thread
        has just chosen the same one."""
        own = min(held, key=lambda one: (
            shares and one.is_valid(), shares and not one.is_written_off,
            shares and one.awaits_exit != is_exit, one.token
        ))
        mine = object()
        try:
            # It tests and sets in one step, since without the GIL two threads can get here at once.
            if vars(own).setdefault("is_chosen", mine) is not mine:
                return None
            if own.is_ending and not (is_exit and own.awaits_exit):
                del own.is_chosen
                return None
            if len(held) > 1 and not own.is_ending:
                self._is_mixed |= own.awaits_exit != is_exit and any(
                    one.awaits_exit == is_exit for one in held
                )
                for one in held:
                    one.caller.unbind()
                self.places.update([one for one in held if not one.is_ending])
                own.has_stand_ins, own.is_covered = True, shares and own.is_valid()
                if own.lease and (lease := own.lease()):
                    self._ended[weakref.ref(lease, lambda dead: self._ended.pop(dead, None))] = own
            if is_exit or caller is None or (self._is_mixed and own in self.places):
                own.awaits_exit = False
                own.caller.unbind()
            elif own.awaits_exit:
                is_inside = len(held) > 1 or caller.own([own.caller])
                own.vacated_in = (own.caller, caller) if is_inside else (own.caller,)
        except BaseException:  # Of a signal handler. The program may repeat the release.
            if own.is_chosen is mine:
                del own.is_chosen
            raise
        return own

    def releasable(self) -> list[_P]:
        """The places that no release has chosen yet."""
        return [one for one in self.places.copy() if not one.is_ending and not one.is_chosen]

    def relying_on(self, place: _P) -> list[tuple[_P, object]]:
        """The ended places, with their leases, whose holders may be working under this one."""
        ended = self._ended.copy() if place in self.places else {}
        return [(one, lease()) for lease, one in ended.items() if one.is_covered]

    def remove(self, place: _P) -> None:
        """When the last place goes, every holder has left."""
        if place in self.places:
            ended = self._ended.copy()
            self.places.discard(place)
            if not self.places:
                self._is_mixed = False
                for lease, one in ended.items():
                    self._ended.pop(lease, None)
                    one.has_stand_ins = one.is_covered = False
