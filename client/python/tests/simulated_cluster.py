"""The cluster of the keeper's simulator: `tenure.testing`'s table, and a watch of one owner."""

from collections import deque

from tenure import Change, ChangeKind, Holder, Outcome, Position
from tenure.testing.table import Ask, KeyItem, LeaseTable, Verb

NAMESPACE, OWNER = "default", "me"
LIST_AGAIN = "list again"


class Cluster:
    def __init__(self):
        self.is_serving = True
        self.watch = deque()  # What the keeper's watch has not delivered yet.
        self.markers = {}  # By key, the token of its latest teardown marker.
        self._seized = {}  # By key, the last token before its latest take, purge or restore.
        self._wiped = 0  # The same for all keys.
        self._start(token_floor=0)

    def pass_time(self, ms):
        """The cluster's clock stands still in an outage."""
        if self.is_serving:
            self.table.advance(self.table.clock_ms + ms)

    def decide(self, verb, key, ttl_ms, token=None, owner=OWNER):
        """Returns the outcome, and the grant to settle if the reply gets lost."""
        ask = Ask(verb, NAMESPACE.encode(), owner.encode(), ttl_ms)
        [decision] = self.table.decide(ask, [KeyItem(key.encode(), token)])
        if verb is Verb.DESTROY and decision.ok:
            self.markers[key] = decision.token
        lease = decision.holder
        holder = lease and Holder(lease.owner.decode(), lease.state, lease.token, self._left(lease))
        outcome = Outcome(key, decision.kind, Position(self.table.index, 0, 0), decision.token,
                          held_before=decision.held_before, holder=holder)
        return outcome, decision.grant

    def ms_left(self, key):
        """For how long the table keeps the key for our owner, or None if it does not."""
        lease = self.table.owner(NAMESPACE.encode(), key.encode())
        return self._left(lease) if lease and lease.owner == OWNER.encode() else None

    def was_seized(self, key, token):
        """True if a take, purge or restore may have ended that grant before its time."""
        return token <= max(self._wiped, self._seized.get(key, 0))

    def take(self, key, ttl_ms, owner):
        outcome, _ = self.decide(Verb.TAKE, key, ttl_ms, owner=owner)
        self._seized[key] = self.table.token
        return outcome

    def purge(self):
        self.table.purge(NAMESPACE.encode())
        self._wiped = self.table.token

    def restore(self):
        """Becomes a new cluster without leases. Its log begins again, and its tokens go on."""
        self._wiped = self.table.token
        self._start(token_floor=self._wiped)
        self.watch.append(LIST_AGAIN)

    def _start(self, token_floor):
        self.table = LeaseTable(token_floor=token_floor)
        self.table.on_change = self._note_change

    def _left(self, lease):
        return lease.expiry_ms - self.table.clock_ms

    def _note_change(self, changed):
        lease, before = changed.lease, changed.previous_owner or changed.lease.owner
        is_gain = changed.kind in (ChangeKind.GRANTED, ChangeKind.REESTABLISHED)
        if before == OWNER.encode() and not is_gain:
            self.watch.append(Change(
                changed.kind, NAMESPACE, lease.key.decode(), lease.owner.decode(), OWNER,
                lease.state, lease.token, changed.index, 0))
