"""What a keeper promises its program about one key. The simulator reports what the program does and
sees, and a broken promise raises AssertionError."""

from simulated_cluster import NAMESPACE
from tenure._internal.rpc.process import NS_PER_MS


class Promises:
    def __init__(self, key, keeping, cluster):
        self._key, self._keeping, self._cluster = key, keeping, cluster
        self._users = set()  # The acquires that were granted the key since it was last not held.
        self._is_relied_on = False  # By its grants and events, the program has the key.
        self._is_loss_owed = False
        self._may_come_back = False  # The last event was a loss that is not final.
        self._believed_token = 0  # At the last check, or 0 if `holds` was false.

    # --- what happens to the program ---

    def granted(self, acquire):
        if not self._believed_token:
            self._users.clear()
        self._users.add(acquire)
        self._is_relied_on, self._is_loss_owed = True, False

    def cancelled(self, acquire):
        """The caller of that acquire never sees its grant."""
        self._users.discard(acquire)
        if not self._users:
            self.let_go()

    def closing(self):
        """A release or the claim of a marker begins, so `holds` turns false without a loss."""
        self._believed_token = 0

    def let_go(self):
        self.closing()
        self._users.clear()
        self._is_relied_on = self._is_loss_owed = self._may_come_back = False

    def notified(self, is_lost, is_final):
        assert is_lost or not self._is_loss_owed, "a lease came back, and its loss was never told"
        self._is_relied_on, self._is_loss_owed = not is_lost, False
        self._may_come_back = is_lost and not is_final

    # --- the checks ---

    def check_renewal(self):
        assert self._users, "a lease is renewed that the program has let go"

    def check(self, now_ns, may_expire):
        """After each step. `may_expire` is false while the cluster answers all calls at once."""
        kept = self._keeping.all.get((NAMESPACE, self._key))
        until_ns = kept.shown[0] if kept else 0
        if now_ns < until_ns:
            self._believed_token = kept.holding.token
            granted_ns = now_ns + (self._cluster.ms_left(self._key) or 0) * NS_PER_MS
            assert until_ns <= granted_ns or self._was_seized(), (
                "two holders: the keeper believes longer than the table grants")
        elif self._believed_token:
            has_expired = until_ns != 0 and may_expire
            is_marked = self._believed_token < self._cluster.markers.get(self._key, 0)
            assert has_expired or is_marked or self._was_seized(), "a healthy lease is lost"
            self._believed_token, self._is_loss_owed = 0, self._is_relied_on

    def check_at_rest(self):
        """After the cluster has served for two TTLs."""
        is_in_table = self._cluster.ms_left(self._key) is not None
        if self._believed_token:
            assert is_in_table, "the keeper believes in a lease that the table has not"
            assert self._is_relied_on, "a lease is held, and the program was not told"
        else:
            assert not is_in_table, "a key that nobody holds is not free"
            assert not self._is_relied_on, "a loss was never told"
            assert not self._may_come_back, "the program was never told that a loss is final"

    def _was_seized(self):
        return self._cluster.was_seized(self._key, self._believed_token)
