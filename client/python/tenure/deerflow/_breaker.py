"""Makes an outage cost a gateway one wait, and not one for each sandbox.

DeerFlow calls its store once per sandbox when it starts, renews, reaps, evicts and shuts down, and
goes on after each error. Some of those loops block its event loop. So this is a circuit breaker:
once calls have waited for a whole deadline without any answer, the next ones fail at once, and a
thread waits for the cluster in their place.

It takes no lock, because calls come from signal handlers too. A race between two threads costs at
most one more wait, or a second probe.

If the cluster does not answer in time:

- A gateway that shuts down leaves its sandboxes for adoption. DeerFlow logs them as "owned by
  another instance".
- A lease whose release has failed stays until its TTL ends. The probe may restart that TTL once,
  within 5 s of the failure.
- E2B's capacity ledger has a breaker of its own, so an outage costs two waits. The breaker treats
  the reservation of a place as a turn, and the record of a new sandbox as a release.
"""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import Iterator

from tenure._internal.protocol.rules import (
    DEADLINE_MS_MIN,
    KEY_LEN_MAX,
    KEYS_MAX,
    RULE_KEY,
    check_text,
)
from tenure._internal.rpc.process import NS_PER_MS, now_ns, process_stamp
from tenure._internal.rpc.threads import new_thread, start_thread
from tenure.client import Client
from tenure.errors import TenureError, UnavailableError, UnknownError

logger = logging.getLogger("tenure.deerflow")

_SILENCE_MS_MIN = 1500  # A failover is no outage, even if it outlasts a short deadline.
_DOUBT_MS = 800  # for the probe's first answer: a write through a distant follower takes that
_GAP_MS = 500  # between the deadline of one single call and the start of the next
_PROBE_KEY = "outage-probe"  # Nobody holds it, so its renewal changes nothing.
_PROBE_DEADLINE_MS = 5000  # The longest of any caller, so that a slow cluster can answer.
_PROBE_PAUSE_S = 0.1  # after an error that the client does not retry by itself
_EXTENSION_NS = (_PROBE_DEADLINE_MS + 1000) * NS_PER_MS
_UNUSED_NS = 150_000 * NS_PER_MS  # DeerFlow's reaper calls once a minute.

_TURN_VERBS = ("take", "reserve")  # A user's turn fails with these, and no loop calls them.
_SINGLE_VERBS = (*_TURN_VERBS, "track", "release")  # DeerFlow does not soon repeat these.


class Breaker:
    """Guards the calls of one client. ``ttl_ms`` is that of the client's leases."""

    def __init__(self, client: Client, ttl_ms: int) -> None:
        self._client = client
        self._ttl_ms = ttl_ms
        # Calls fail at once until then. Only the probe extends it, so a process that cannot
        # start that thread, such as one that is exiting, soon tries again by itself.
        self._open_until_ns = 0
        self._silence_ns = 0  # how long at least one call has waited since the last answer
        self._counted_ns = 0  # the instant up to which `_silence_ns` is counted
        self._opened_ns = self._next_try_ns = self._called_ns = self._reset_ns = 0
        self._stamp: object = None  # of the process that has opened it
        self._failure: TenureError = UnavailableError("no answer")
        self._missed: set[str] = set()

    @contextlib.contextmanager
    def guard(self, verb: str, *, renews: str | None = None) -> Iterator[int]:
        """Surrounds a call, and gives its ``deadline_ms``. In an outage it raises UnavailableError
        in place of making the call.

        Args:
            verb: the method of the store or the ledger.
            renews: the key, if the call is a renewal. The probe sends it if it fails in an outage,
                so that a slow cluster cannot cut each pass short at the same sandboxes.
        """
        began_ns = self._called_ns = now_ns()
        deadline_ms = self._client.deadline_ms
        try:
            if not (verb in _SINGLE_VERBS and self._admit(began_ns)) and self._is_open():
                deadline_ms = self._wait_for_probe(verb, began_ns)
            try:
                yield deadline_ms
            except (UnavailableError, UnknownError) as error:
                self._count_failure(began_ns, error)
                raise
        except (UnavailableError, UnknownError):
            if renews is not None and self._is_open() and began_ns > self._reset_ns:
                self._missed.add(check_text("key", renews, KEY_LEN_MAX, RULE_KEY))
            raise
        self._note_answer()

    def forget(self, key: str) -> None:
        """The probe is not to renew that key."""
        self._missed.discard(key)

    def reset(self) -> None:
        """Ends the probe, which begins no further renewal. The next call is made as usual."""
        self._missed, self._reset_ns = set(), now_ns()
        self._open_until_ns = self._silence_ns = 0

    def _is_open(self) -> bool:
        return now_ns() < self._open_until_ns and self._stamp == process_stamp()

    def _admit(self, at_ns: int) -> bool:
        """True if a single call is made even in an outage. For one more deadline all are, so that
        they outlast a node's restart. Later only one at a time is, because each blocks a thread
        that other chats need. That one can reach a distant cluster before the probe has."""
        deadline_ms = self._client.deadline_ms
        if self._opened_ns + deadline_ms * NS_PER_MS <= at_ns < self._next_try_ns:
            return False
        self._next_try_ns = at_ns + (deadline_ms + _GAP_MS) * NS_PER_MS
        return True

    def _wait_for_probe(self, verb: str, began_ns: int) -> int:
        """Returns the milliseconds that are left to a call, if the probe is answered soon. One lost
        request would otherwise end a whole loop, though the cluster is well. A turn waits for half
        of its own deadline, because the probe may notice a second late that the cluster is back."""
        end_ns = began_ns + self._client.deadline_ms * NS_PER_MS
        until_ns = min(self._opened_ns + _DOUBT_MS * NS_PER_MS, end_ns)
        if verb in _TURN_VERBS:
            until_ns = max(until_ns, (began_ns + end_ns) // 2)
        while self._is_open():
            if now_ns() >= until_ns:
                raise UnavailableError(
                    f"not tried, because Tenure has not answered since this error: {self._failure}",
                    status=self._failure.status,
                )
            time.sleep(0.005)
        return max((end_ns - now_ns()) // NS_PER_MS, DEADLINE_MS_MIN)

    def _note_answer(self) -> None:
        if self._is_open():
            logger.info("Tenure answers again")
        self._open_until_ns = self._silence_ns = self._next_try_ns = 0
        self._counted_ns = now_ns()

    def _count_failure(self, began_ns: int, error: TenureError) -> None:
        if began_ns <= self._reset_ns:
            return
        at_ns = now_ns()
        self._silence_ns += at_ns - max(began_ns, self._counted_ns)
        self._counted_ns, self._failure = at_ns, error
        # A call makes its last attempt a little before its deadline.
        limit_ms = max(self._client.deadline_ms * 9 // 10, _SILENCE_MS_MIN)
        if self._silence_ns >= limit_ms * NS_PER_MS and not self._is_open():
            self._opened_ns, self._stamp, self._missed = at_ns, process_stamp(), set()
            self._open_until_ns = at_ns + _EXTENSION_NS
            logger.warning("Tenure does not answer; calls fail at once until it does: %s", error)
            with contextlib.suppress(UnavailableError):
                start_thread(new_thread(self._probe, "tenure-probe"))

    def _probe(self) -> None:
        """The probe is a write, because a cluster whose disks hang may still answer reads. From
        its second attempt on it renews the missed keys, because a cluster whose answers come too
        late still makes the renewals."""
        keys = [_PROBE_KEY]
        while self._open_until_ns:
            if now_ns() - self._called_ns > _UNUSED_NS:
                self.reset()
                return
            self._open_until_ns = now_ns() + _EXTENSION_NS
            try:
                self._renew(keys[:KEYS_MAX])
            except (UnavailableError, UnknownError) as error:
                self._failure = error
                time.sleep(_PROBE_PAUSE_S)
                keys = keys[KEYS_MAX:] or list(self._missed) or [_PROBE_KEY]
                continue
            except TenureError:
                pass  # A refusal such as DENIED costs no wait, and the callers should see it.
            self._note_answer()
        keys, self._missed = list(self._missed), set()
        for first in range(0, len(keys), KEYS_MAX):
            with contextlib.suppress(TenureError):  # DeerFlow's next pass tries again.
                self._renew(keys[first:first + KEYS_MAX])

    def _renew(self, keys: list[str]) -> None:
        """A renewal never creates a lease or takes one, so a late one cannot harm a peer."""
        self._client.renew_many(keys, ttl_ms=self._ttl_ms, deadline_ms=_PROBE_DEADLINE_MS)
