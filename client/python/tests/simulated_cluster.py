"""The cluster of the keeper's simulator: `tenure.testing`'s table, and a watch of one owner."""

from collections import deque

from tenure import Change, Holder, Kind, ListAgain, Outcome, Position
from tenure.testing.table import Ask, KeyItem, LeaseTable, Verb

NAMESPACE, OWNER = "default", "me"


class Cluster:
    def __init__(self):
        self.is_serving = True
        self.watch = deque()  # What the keeper's watch has not delivered yet.
        self.markers = {}  # By key, the token of its latest teardown marker.
        self._seized = {}  # By key, the last token before its latest take, purge or restore.
        self._wiped = 0  # The same for all keys.
        self._refused = {}  # By key, the last token before the latest verdict against our owner.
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
        is_absent = verb is not Verb.REESTABLISH and decision.kind in (Kind.LAPSED, Kind.GRACE)
        if not (is_absent or decision.ok):
            self._refused[key] = self.table.token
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

    def was_refused(self, key, token):
        """True if the keeper may have learned that this grant cannot be re-established."""
        return token <= max(self._refused.get(key, 0), self._seized.get(key, 0))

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
        self.watch.append(ListAgain())

    def _start(self, token_floor):
        self.table = LeaseTable(token_floor=token_floor)
        self.table.on_change = self._note_change

    def _left(self, lease):
        return lease.expiry_ms - self.table.clock_ms

    def _note_change(self, changed):
        lease, before = changed.lease, changed.previous_owner or changed.lease.owner
        if OWNER.encode() in (before, lease.owner):
            self.watch.append(Change(
                changed.kind, NAMESPACE, lease.key.decode(), lease.owner.decode(), before.decode(),
                lease.state, lease.token, changed.index, 0))
