"""What a keeper promises its program about one key. The simulator reports what the program does and
sees, and a broken promise raises AssertionError."""

from simulated_cluster import NAMESPACE, OWNER
from tenure import EventKind
from tenure._internal.rpc.process import NS_PER_MS

# The keeper's timing, as parts of the TTL.
RENEWAL_PART = 1 / 3 + 1 / 12  # The previous renewal may have joined an earlier pass.
RETRY_PART = 1 / 20
BUSY_PART = 1 / 6  # So long a renewal may wait for a pass that is under way.
WARNING_PART = 1 / 4  # JEOPARDY is reported while so much is still left.
OVERDUE_PART, OVERDUE_GRACE_NS = 1 / 3, 50 * NS_PER_MS


class Promises:
    def __init__(self, key, history):
        self._key, self._history = key, history
        self._runtime, self._cluster = history.runtime, history.cluster
        self._users = set()  # The tokens that acquires were granted since the key was not held.
        self._is_relied_on = False  # By its grants and events, the program has the key.
        self._is_loss_owed = False
        self._may_come_back = False  # The last event was a loss that is not final.
        self._believed_token = 0  # At the last check, or 0 if `holds` was false.
        self._until_ns = 0  # The keeper's deadline at that check.
        self._renewing_since_ns = None  # Of the renewal that is under way.
        self._answered_ns = 0  # When the last grant came, or the last renewal ended.
        self._has_failed = False  # That was a renewal without an outcome.
        self._is_retry_due = False  # The last renewal had no outcome, whatever was granted since.
        self._last_event = None

    # --- what happens to the program ---

    def granted(self, token):
        if not self._believed_token:
            self._users.clear()
        self._users.add(token)
        self._is_relied_on, self._is_loss_owed = True, False
        self._answered_ns, self._has_failed = self._runtime.now_ns, False

    def cancelled(self, token):
        """The caller of that acquire never sees its grant."""
        self._users.discard(token)
        if not self._users:
            self.let_go()

    def closing(self):
        """A release or the claim of a marker begins, so `holds` turns false without a loss."""
        self._believed_token = 0

    def let_go(self):
        self.closing()
        self._users.clear()
        self._is_relied_on = self._is_loss_owed = self._may_come_back = False

    def notified(self, event):
        is_lost = event.kind is EventKind.LOST
        assert is_lost or not self._is_loss_owed, "a lease came back, and its loss was never told"
        self._is_relied_on, self._is_loss_owed = not is_lost, False
        self._may_come_back = is_lost and not event.is_final
        self._last_event = event.kind

    # --- what the keeper sends ---

    def renewing(self, deadline_ns):
        """`deadline_ns` is that of the call, or None if it re-establishes the lease."""
        assert self._users, "a lease is renewed that the program has let go"
        assert self._renewing_since_ns is None, "two renewals of a lease are under way"
        assert deadline_ns is None or deadline_ns >= self._kept().shown[0], (
            "a renewal gives up before the lease's deadline")
        self._renewing_since_ns = self._runtime.now_ns

    def call_ended(self, sent_ns, holder):
        """The answer to an old call may set a deadline that has passed already."""
        left_ms = min(self._history.ttls_ms)
        if holder and holder.owner == OWNER:
            left_ms = min(left_ms, holder.ms_left)
        self._until_ns = min(self._until_ns, sent_ns + left_ms * NS_PER_MS * 99 // 100)

    def renewed(self, has_failed):
        self._renewing_since_ns = None
        self._answered_ns, self._has_failed = self._runtime.now_ns, has_failed
        self._is_retry_due = has_failed

    # --- the checks ---

    def check_safety(self):
        """After each step."""
        kept, now_ns = self._kept(), self._runtime.now_ns
        if self._history.keeper.holds(self._key):
            self._believed_token, self._until_ns = kept.holding.token, kept.shown[0]
            believed_ns = self._until_ns - now_ns
            granted_ns = (self._cluster.ms_left(self._key) or 0) * NS_PER_MS
            assert believed_ns > 0, "the keeper believes past its own deadline"
            if not self._was_seized():
                assert believed_ns <= granted_ns, (
                    "two holders: the keeper believes longer than the table grants")
                assert believed_ns <= granted_ns * 99 // 100, (
                    "two holders if the keeper's clock is 1 % slow")
        elif self._believed_token:
            has_expired = now_ns >= self._until_ns and self._history.may_expire
            is_marked = self._believed_token < self._cluster.markers.get(self._key, 0)
            if not (has_expired or is_marked):
                assert self._was_seized(), "a healthy lease is lost"
                assert self._cluster.was_refused(self._key, self._believed_token), (
                    "a lease is lost that could have been re-established")
            self._believed_token, self._is_loss_owed = 0, self._is_relied_on

    def check_timing(self):
        """After each step at which no timer is overdue, so that the keeper has done all that it
        means to do by now."""
        history, kept, now_ns = self._history, self._kept(), self._runtime.now_ns
        if not self._believed_token:
            is_waiting = history.listening or (kept and kept.is_closed)
            assert is_waiting or not self._is_loss_owed, "a loss is not told at once"
            return
        ttl_ns = max(kept.ttl_ms, kept.holding.ttl_ms) * NS_PER_MS
        if self._renewing_since_ns is not None:
            since_ns = max(self._renewing_since_ns, self._answered_ns)
            overdue_ns = max(history.ttls_ms) * NS_PER_MS * OVERDUE_PART + OVERDUE_GRACE_NS
            is_in_jeopardy = now_ns > since_ns + overdue_ns
        else:
            is_in_jeopardy = self._has_failed
            due_ns = self._answered_ns + ttl_ns * (RETRY_PART if self._has_failed else RENEWAL_PART)
            assert now_ns <= due_ns + ttl_ns * BUSY_PART * bool(history.client.passes), (
                "a failed renewal is not retried soon" if self._has_failed else "a renewal is late")
        warning_ns = min(history.ttls_ms) * NS_PER_MS * WARNING_PART
        is_in_jeopardy |= kept.shown[0] - now_ns < warning_ns
        if is_in_jeopardy and not history.listening:
            assert self._last_event is EventKind.JEOPARDY, "a lease's jeopardy is not told"
        if not (self._is_retry_due or self._cluster.watch or history.prompt or history.delayed):
            assert self._cluster.ms_left(self._key) is not None, (
                "the watch has shown the end of a lease, and the keeper does nothing")

    def check_at_rest(self):
        """After the cluster has served for two TTLs."""
        is_in_table = self._cluster.ms_left(self._key) is not None
        if self._believed_token:
            assert is_in_table, "the keeper believes in a lease that the table has not"
            assert self._last_event is EventKind.SAFE, "a lease is safe, and nobody is told"
            assert self._is_relied_on, "a lease is held, and the program was not told"
        else:
            assert not is_in_table, "a key that nobody holds is not free"
            assert not self._is_relied_on, "a loss was never told"
            assert not self._may_come_back, "the program was never told that a loss is final"

    def _kept(self):
        return self._history.engine.keeping.all.get((NAMESPACE, self._key))

    def _was_seized(self):
        return self._cluster.was_seized(self._key, self._believed_token)
