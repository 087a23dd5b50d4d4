"""One waiter in a line: what it knows of its ticket, and so when and how it asks next.

The front of a line waits at the node, as far as there are slots. The other members poll: each as
often as its ticket needs, and the first of them more often, on behalf of all.
"""

from __future__ import annotations

import sys
import weakref
from dataclasses import replace
from functools import partial

from tenure._internal.protocol.protocol import Request, encode_request
from tenure._internal.rpc.call import PAUSE_NS_MIN
from tenure._internal.rpc.lines import Line, Member
from tenure._internal.rpc.pool import Pool
from tenure._internal.rpc.process import NEVER_NS, NS_PER_MS, now_ns
from tenure._internal.rpc.slots import Bell, Lane, Slot
from tenure._internal.rpc.waits import Ticket
from tenure.results import Item, Outcome

# The pause between polls grows with the number of waiters that poll, so that together they make
# 500 calls a second at most.
POLL_NS_MIN = 100 * NS_PER_MS
_POLL_NS_PER_WAITER = 2 * NS_PER_MS
_STILL_NS = 1000 * NS_PER_MS  # A line that has not moved for so long is checked.
_TICKET_MS_MIN, _TICKET_MS_MAX = 2000, 10_000  # The cluster clamps a ticket's TTL to these.
_PLACES_MANY = 16  # With more, the waiters arrive faster than the slots for polls can rank them.


class Contender(Member):
    """The member of a line for one wait. It lasts through all calls of that wait."""

    _line: Line
    _slot: Slot | None = None
    _polled_ns = 0
    _calls_heard = 0

    def __init__(self, pool: Pool, request: Request, stamp: object) -> None:
        self.bell = Bell(pool.runtime)
        super().__init__(request.owner, request.items[0].key, self.bell.ring)
        self._pool, self._request, self._lanes = pool, request, pool.lanes(stamp)
        self._name = (request.namespace, self.key.encode(), self.owner)
        self._has_ticket = request.method == "acquire"
        self._ticket_ms = min(max(request.ttl_ms or 0, _TICKET_MS_MIN), _TICKET_MS_MAX)
        # True if a permit refuses it, and not its own key. Its line then has any key's waiters.
        self._by_permits = self._has_ticket and bool(request.permits)

    @property
    def _is_remote(self) -> bool:
        return self._pool.remote is not None

    def enter(self) -> None:
        """Joins a line: where its last call has left a ticket, else at the end."""
        if self._has_ticket and (left := self._pool.waits.take_ticket(self._name)):
            self.rank, self.is_doubtful, self.lapse_ns, self.expiry_ms, self._by_permits = left
            if now_ns() >= self.lapse_ns:  # Nobody gives way to a caller that has stayed away.
                self.is_doubtful, self.expiry_ms = True, None
        self._join()
        if self.rank is not None:
            self._line.arrange()
        elif self._line.may_have_lapsed and self._line.lapsed(1):
            self.lapse_ns = 0

    def leave(self, is_granted: bool = False) -> None:
        """Harmless a second time."""
        if self._slot is not None:
            self._slot.__exit__()
        if self.entry is None:
            return
        if not is_granted and self._request.stay and self.rank is not None:
            lapse_ns = self._half_life_ns() if self.is_at_node else self.lapse_ns
            left = Ticket(self.rank, self.is_doubtful, lapse_ns, self.expiry_ms, self._by_permits)
            self._pool.waits.keep_ticket(self._name, left)
        line = self._line
        if not (line.has_rear or self._lanes[Lane.WAIT].waiting or line.may_have_lapsed):
            line.remove(self)  # The others all wait at the node.
            return
        if is_granted:
            self._tell_of_grant()
        line.leave(self)

    # --- what to do next ---

    def may_wait(self) -> bool:
        """True if it may wait at the node. Such a wait does not tell when it has drawn a ticket,
        so a lapsed member polls first if another has to draw after it."""
        if not self.is_front or self.must_withdraw:
            return False
        if self._slot is None:
            self._slot = Slot(self._pool.runtime, self._lanes[Lane.WAIT], self.bell)
            self._slot.__enter__()
        is_in_turn = now_ns() < self.lapse_ns or self._line.lapsed(2) == [self]
        return self._slot.is_granted and is_in_turn

    def poll_ns(self, latest_ns: int) -> int:
        """When it polls or withdraws next. Only one that waits for its turn exceeds the limit."""
        line, at_ns = self._line, now_ns()
        if at_ns >= line.arranged_ns + _STILL_NS:  # An interrupted member may have woken nobody.
            line.arrange()
        if self.must_withdraw:
            return 0
        if at_ns >= self.lapse_ns:
            return 0 if self in line.lapsed(line.lapsed_askers) else NEVER_NS
        if not self._polled_ns or self.calls != self._calls_heard:
            return 0
        return min(self._polled_ns + self._pause_ns(), latest_ns)

    def poll_slot(self) -> Slot:
        """A place in the lane for its next poll."""
        lane = Lane.REMOTE_POLL if self._is_remote else Lane.POLL
        if self._is_remote and self.rank is None and self._line.places > _PLACES_MANY:
            lane = Lane.CALL
        return Slot(self._pool.runtime, self._lanes[lane], self.bell)

    def _pause_ns(self) -> int:
        line, crowd = self._line, len(self._lanes[Lane.WAIT].waiting)
        pause_ns = max(POLL_NS_MIN, crowd * _POLL_NS_PER_WAITER)
        still_ns = self._polled_ns - line.moved_ns
        if line.is_first(self) and self.is_front:  # It lacks a slot, and most holds are short.
            return min(max(POLL_NS_MIN, pause_ns // len(line)), max(PAUSE_NS_MIN, still_ns // 4))
        renewal_ns = self._ticket_ms * NS_PER_MS // 3 if self._has_ticket else NEVER_NS
        if self.is_doubtful:
            renewal_ns = min(renewal_ns, len(line) * _POLL_NS_PER_WAITER)
        elif line.is_first(self):
            renewal_ns = min(renewal_ns, _STILL_NS + max(-still_ns, 0))
        return max(pause_ns, renewal_ns)

    # --- what has happened ---

    def note_wait(self) -> None:
        """It sends a wait to the node, which renews the ticket from now on."""
        self.is_doubtful |= self._has_ticket and (self.rank is None or now_ns() >= self.lapse_ns)
        self._line.locate(self, is_at_node=True)
        self.lapse_ns, self.expiry_ms, self.must_withdraw = NEVER_NS, None, False
        if self.rank is None:
            self.rank = self._line.latest
            self._line.put(self)
        elif self.is_doubtful or self._line.is_first(self):
            self._line.arrange()

    def note_withdrawal(self) -> None:
        """Its ticket is gone."""
        self.expiry_ms, self.lapse_ns, self.must_withdraw = 0, 0, False

    def note_refusal(self, refusal: Outcome, sent_ns: int, calls: int) -> None:
        """``calls`` is that attribute as it was when the request was sent."""
        position, line = refusal.position, self._line
        is_news = now_ns() >= self.lapse_ns or self.rank is None
        has_expired = self.expiry_ms is not None and position.clock_ms > self.expiry_ms
        if self._has_ticket and not self.must_withdraw:
            lapse_ns = sent_ns + self._ticket_ms * NS_PER_MS
            self.lapse_ns = self._half_life_ns() if self.is_at_node else lapse_ns
            self.expiry_ms = position.clock_ms + self._ticket_ms
        line.locate(self, is_at_node=False)
        self._polled_ns, self._calls_heard = now_ns(), calls
        if self.rank is None:
            self.rank, self.is_doubtful = (position.index, position.place), False
            self.is_front = not line.has_rear
            line.put(self)
        elif has_expired:
            is_news = True
            line.trust(self)
            line.requeue_behind(self, position.clock_ms)
        by_permits = self._has_ticket and bool(refusal.blocked and refusal.blocked.key != self.key)
        if by_permits != self._by_permits:
            line.leave(self)
            self._by_permits, is_news = by_permits, True
            self._join()
        if is_news:
            self._line.arrange()
        if refusal.holder is not None and line.is_first(self):
            line.call_owner(self.key, refusal.holder.owner)

    def note_failure(self, is_unknown: bool) -> None:
        """An attempt has failed. Over a network the node may live on, and it then withdraws the
        ticket of a wait whose connection has closed."""
        line = self._line
        line.note_failure()
        if self.is_at_node or is_unknown:
            line.locate(self, is_at_node=False)
            self.is_front = self.is_front and line.is_short()
            if self._has_ticket:
                self.is_doubtful, self.expiry_ms, line.may_have_lapsed = True, None, True
                self.lapse_ns = min(self.lapse_ns, self._lapse_after_failure_ns())
            line.arrange()

    def _lapse_after_failure_ns(self) -> int:
        """Lapsed members ask one after another, each on a new connection. Where that is slow, the
        tickets that have survived would expire meanwhile, so their members ask at once."""
        if not self._is_remote:
            return self._half_life_ns()
        remote, ticket_ns = self._pool.remote, self._ticket_ms * NS_PER_MS
        turns_ns = remote.nodes.login_ns * self._line.front_len_max() if remote else 0
        return now_ns() + ticket_ns if turns_ns > ticket_ns // 2 else 0

    def _half_life_ns(self) -> int:
        """Until when a ticket lasts at least, if a node has renewed it so far."""
        return now_ns() + self._ticket_ms * NS_PER_MS // 2

    def _tell_of_grant(self) -> None:
        line = self._line
        line.call_owner(self.key, self.owner)
        if self._has_ticket and not self.is_front and now_ns() >= line.moved_ns + POLL_NS_MIN:
            for one in line.members():  # It has overtaken them, so their tickets are newer.
                one.is_doubtful |= one.is_at_node and (one.rank or ()) < (self.rank or ())
        line.moved_ns = now_ns()

    def _join(self) -> None:
        """A line is named by the bytes of what its members ask alike, since an argument may be
        mutable or have no hash."""
        asked, item, lines = self._request, self._request.items[0], self._lanes[Lane.WAIT].lines
        items = (Item("" if self._by_permits else self.key, item.if_token, None, item.identity),)
        alike = replace(asked, owner=None, items=items, ttl_ms=None, wait_ms=None, stay=False)
        name = encode_request(alike, 0)
        if (known := lines.get(name)) is None or (line := known()) is None:
            line = Line(self._places(), self._has_ticket and self._is_remote)
            lines[name] = weakref.ref(line, partial(lines.pop, name))
        self._line = line
        line.put(self)
        self.is_front = line.is_short()

    def _places(self) -> int:
        """How many such requests can be granted one after another, without a release."""
        if not self._by_permits:
            return sys.maxsize // 2 if self._request.method == "take" else 1
        return min(
            1 if one.exclusive else max((one.limit or sys.maxsize // 2) // one.weight, 1)
            for one in self._request.permits or ()
        )
