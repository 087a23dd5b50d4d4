"""Orders the waiters that ask for the same thing, so that only the next few need a connection.

The cluster grants equal calls of ``acquire`` in the order of their tickets. A reply names no
ticket, but the refusal that drew it has a position, which is the member's rank. A ``take`` or
``claim`` has no ticket, and is ranked by its first refusal. A member with a ticket is one of these:

    sure      Its ticket is as old as its rank says.
    doubtful  Its ticket may be newer, since it was drawn in a wait at the node or a call was lost.
    lapsed    Its ticket may be gone. Such members ask one after another, which keeps their order.

A member keeps its rank when its ticket has expired. Those behind it give theirs up and draw again.

The front of a line waits at the node. It has the first sure members, and the doubtful ones among
them. So it has the oldest ticket, whatever has become of the doubtful ones. Without tickets the
front is the whole line: such a waiter has a place only at the node, and others would overtake it.

Joining a long line costs one extra write, and the line itself costs one write a second.

There is no lock, as in ``slots``. A race can only make a waiter ask once more, or a second late.
"""

from __future__ import annotations

import itertools
import sys
import weakref
from bisect import bisect_right, insort
from itertools import dropwhile, islice
from typing import Callable, Iterable, Iterator

from tenure._internal.rpc.process import NEVER_NS, NS_PER_MS, now_ns

Rank = tuple[int, int]
_Entry = tuple[Rank, int, "weakref.ref[Member]"]  # rank, arrival

_LAST: Rank = (sys.maxsize, 0)
_SHORT = 63  # At the network port, a line is short up to so many more than the key has places.
_SPARE = 8  # The front of a longer line has so many more than the key has places.
_DOUBTFUL_SPARE = 32  # as many as one failure leaves: a front, and the polls that were under way
_PLACES_IN_TROUBLE = 16  # After a failure, each member of the front costs a handshake.
_TROUBLE_NS = 30_000 * NS_PER_MS
_LAPSED_ASKERS_MAX = 16  # as many as there are slots for polls
_WIDE = 20  # A front moves up once about this part of it has left, since each move is a search.
_CALLS_MAX = 4  # When a member leaves, so many poll at once if the key has several places.
_HEAD = 32  # Most searches end within so many members, and so need no copy of the whole line.

_next_number = itertools.count().__next__


def _name(key: str, owner: str | None) -> tuple[bytes, bytes]:
    """In bytes, since a subclass of ``str`` may have no hash."""
    return key.encode(), (owner or "").encode()


class Member:
    """What a line knows of a waiter."""

    rank: Rank | None = None  # None until it has asked
    entry: _Entry | None = None
    is_doubtful = False
    is_trusted = False  # It has not been doubtful all the time since it got its entry.
    is_front = False  # It may wait at the node.
    is_at_node = False  # Only ``Line.locate`` sets it.
    lapse_ns = NEVER_NS
    expiry_ms: int | None = None  # of its ticket by the cluster's clock, if known; 0: withdrawn
    must_withdraw = False
    calls = 0  # how often the line has told it to poll

    def __init__(self, owner: str | None, key: str, wake: Callable[[], None]) -> None:
        self.owner, self.key, self.wake = owner, key, wake
        self.name = _name(key, owner)

    def call(self) -> None:
        """Tells it to poll now."""
        self.calls += 1
        self.wake()


def _in_order(entries: list[_Entry]) -> Iterator[_Entry]:
    """Goes through a sorted list that others may change meanwhile."""
    yield from (head := entries[:_HEAD])
    if len(head) == _HEAD:
        whole = entries.copy()
        yield from whole[bisect_right(whole, head[-1]):]


def _alive(entries: Iterable[_Entry]) -> Iterator[Member]:
    for entry in entries:
        if (member := entry[-1]()) is not None and member.entry is entry:
            yield member


def _discard(entries: list[_Entry], entry: _Entry) -> None:
    """Quick at the front, where members leave. An index would be faster, but could be outdated."""
    if entry in entries:
        entries.remove(entry)


class Line:
    """The waiters of one lane with equal requests, of which ``places`` can be granted at once."""

    def __init__(self, places: int, has_rear: bool) -> None:
        """In a line that ``has_rear``, members can stay behind the front."""
        self.places, self.has_rear = places, has_rear
        # So many lapsed members ask at once.
        self.lapsed_askers = min(places, _LAPSED_ASKERS_MAX) if has_rear else 1
        # The references are weak so that an interrupt on the way out cannot block the line.
        self._ranked: list[_Entry] = []
        self._polling: list[_Entry] = []  # those of them that do not wait at the node
        self._trusted: list[_Entry] = []  # those of them that may be sure
        self._unranked: dict[int, _Entry] = {}  # by arrival
        self._by_name: dict[tuple[bytes, bytes], dict[int, _Entry]] = {}
        self._first: _Entry | None = None
        self.latest: Rank = (0, 0)  # the highest rank so far
        self.may_have_lapsed = False  # saves a search while no member has lapsed
        self.arranged_ns, self.moved_ns = now_ns(), 0
        self._trouble_end_ns = 0
        self._next_leaver = itertools.count(1).__next__

    def __len__(self) -> int:
        return len(self._ranked) + len(self._unranked)

    def put(self, member: Member) -> None:
        """Adds a member, or moves it to the rank that it has just got."""
        self.remove(member)
        entry = member.entry = (member.rank or _LAST, _next_number(), weakref.ref(member))
        self._by_name.setdefault(member.name, {})[entry[1]] = entry
        if member.rank is None:
            self._unranked[entry[1]] = entry
            return
        insort(self._ranked, entry)
        if not member.is_at_node:
            insort(self._polling, entry)
        if not member.is_doubtful:
            self.trust(member)
        self.latest = max(self.latest, member.rank)

    def trust(self, member: Member) -> None:
        """Notes that a member with a rank is not doubtful."""
        member.is_doubtful = False
        if member.entry is not None and not member.is_trusted:
            member.is_trusted = True
            insort(self._trusted, member.entry)

    def locate(self, member: Member, is_at_node: bool) -> None:
        """Notes whether a member waits at the node."""
        was_at_node, member.is_at_node = member.is_at_node, is_at_node
        if (entry := member.entry) is None or entry[0] is _LAST or was_at_node == is_at_node:
            return
        if is_at_node:
            _discard(self._polling, entry)
        else:
            insort(self._polling, entry)

    def remove(self, member: Member) -> None:
        """Takes a member out, and wakes nobody."""
        entry, member.entry = member.entry, None
        if entry is None:
            return
        if self._unranked.pop(entry[1], None) is None:
            _discard(self._ranked, entry)
            if not member.is_at_node:
                _discard(self._polling, entry)
            if member.is_trusted:
                member.is_trusted = False
                _discard(self._trusted, entry)
        namesakes = self._by_name.get(member.name, {})
        namesakes.pop(entry[1], None)
        if not namesakes:
            self._by_name.pop(member.name, None)

    def leave(self, member: Member) -> None:
        """Looks for successors after the removal, so that of two threads that leave at once, one
        finds them."""
        was_ahead = member.is_front or self.is_first(member)
        self.remove(member)
        if member.is_at_node and self._next_leaver() % (1 + self._width() // _WIDE):
            return
        if len(self):
            self.arrange()
        if len(self) and was_ahead:
            self.moved_ns = now_ns()
            for one in islice(self._sure(self._trusted), min(self.places, _CALLS_MAX)):
                one.call()

    def call_owner(self, key: str, owner: str | None) -> None:
        """The owner of a key is granted it again, wherever in the line it waits."""
        for member in _alive(self._by_name.get(_name(key, owner), {}).copy().values()):
            member.call()

    def requeue_behind(self, member: Member, clock_ms: int) -> None:
        """That member has just drawn a new ticket. Those that may have drawn beside it are spared,
        since the key has a place for each of them."""
        behind = dropwhile(lambda one: one is not member, self.members())
        for one in islice(behind, self.lapsed_askers, None):
            if one.rank and not (one.is_at_node or one.must_withdraw):
                one.must_withdraw = one.expiry_ms is None or clock_ms <= one.expiry_ms
                one.lapse_ns, self.may_have_lapsed = 0, True
                if one.must_withdraw:
                    one.wake()

    def is_short(self) -> bool:
        """True if all members may wait at the node, in whatever order. That saves each a poll, and
        the node keeps their tickets while the program stands still."""
        if not self.has_rear:
            return True
        if len(self) > self._width() + _SHORT:
            return False
        entries = self._ranked[-2:] + list(self._unranked.values())
        return all((one := entry[-1]()) and one.is_front for entry in entries[-2:-1])

    def front_len_max(self) -> int:
        """About how many members can wait at the node."""
        return min(len(self), self._width() + _SHORT)

    def is_first(self, member: Member) -> bool:
        """True for the first sure member that does not wait at the node."""
        return self._first is member.entry

    def lapsed(self, count: int) -> list[Member]:
        """The first members that have lapsed."""
        at_ns = now_ns()
        found = list(islice((one for one in self.members() if one.lapse_ns <= at_ns), count))
        self.may_have_lapsed = bool(found)
        return found

    def note_failure(self) -> None:
        """Keeps the front small for a while."""
        self._trouble_end_ns = now_ns() + _TROUBLE_NS

    def arrange(self) -> None:
        """Wakes the members that have something new to do."""
        self.arranged_ns = now_ns()
        if self.may_have_lapsed:
            for one in self.lapsed(self.lapsed_askers):
                one.wake()
        if self.has_rear:
            self._fill_front()
        first = next(self._sure(self._polling), None)
        if first is not None and not self.is_first(first):
            self._first = first.entry
            first.wake()

    def members(self) -> Iterator[Member]:
        """In the order of their ranks."""
        yield from _alive(_in_order(self._ranked))
        yield from _alive(self._unranked.copy().values())

    def _fill_front(self) -> None:
        """Sure members move up several at a time, so that their writes share one commit."""
        width, at_ns = self._width(), now_ns()
        sure: list[Member] = []
        doubtful: list[Member] = []
        for one in _alive(_in_order(self._ranked)):
            if at_ns >= one.lapse_ns or len(sure) == width + _SPARE:
                break
            (doubtful if one.is_doubtful else sure).append(one)
        if all(one.is_front for one in sure[: width + _SPARE // 4]):
            sure = []
        for one in doubtful[: width + _SHORT + _DOUBTFUL_SPARE] + sure:
            if not one.is_front:
                one.is_front = True
                one.wake()

    def _width(self) -> int:
        is_in_trouble = now_ns() < self._trouble_end_ns
        return min(self.places, _PLACES_IN_TROUBLE) if is_in_trouble else self.places

    @staticmethod
    def _sure(entries: list[_Entry]) -> Iterator[Member]:
        at_ns = now_ns()
        members = _alive(_in_order(entries))
        return (one for one in members if not one.is_doubtful and at_ns < one.lapse_ns)
