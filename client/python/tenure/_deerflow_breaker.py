"""Makes an outage cost a gateway one wait, and not one for each sandbox.

DeerFlow calls its store once per sandbox when it starts, renews, reaps, evicts and shuts down, and
goes on after each error. Some of those loops block its event loop. So this is a circuit breaker:
once calls have waited for a whole deadline without any answer, the next ones fail at once, and a
thread waits for the cluster in their place.

It takes no lock, because calls come from signal handlers too. A race between two threads costs at
most one more wait, or a second probe.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from collections.abc import Iterator

from tenure._internal.protocol.rules import KEYS_MAX
from tenure._internal.rpc.process import NS_PER_MS, now_ns
from tenure._internal.rpc.threads import start_thread
from tenure.client import Client
from tenure.errors import TenureError, UnavailableError, UnknownError

logger = logging.getLogger("tenure.deerflow")

_SILENCE_MS_MIN = 1500  # A failover is no outage, even if it outlasts a short deadline.
_TURN_GAP_MS = 500  # between the deadline of one waiting turn and the start of the next
_PROBE_KEY = "outage-probe"  # Nobody holds it, so its renewal changes nothing.
_PROBE_DEADLINE_MS = 5000  # The longest of any caller, so that a slow cluster can answer.
_PROBE_PAUSE_S = 0.1  # after an error that the client does not retry by itself
_EXTENSION_NS = (_PROBE_DEADLINE_MS + 1000) * NS_PER_MS
_UNUSED_NS = 150_000 * NS_PER_MS  # DeerFlow's reaper calls once a minute.


class Breaker:
    """Guards the calls of one client. ``ttl_ms`` is that of the client's leases."""

    def __init__(self, client: Client, ttl_ms: int) -> None:
        self._client = client
        self._ttl_ms = ttl_ms
        # Calls fail at once until then. Only the probe extends it, so a process without that
        # thread, such as a forked child or one that is exiting, soon tries again by itself.
        self._open_until_ns = 0
        self._silence_ns = 0  # how long at least one call has waited since the last answer
        self._counted_ns = 0  # the instant up to which `_silence_ns` is counted
        self._next_turn_ns = 0
        self._called_ns = 0
        self._failure: TenureError = UnavailableError("no answer")
        self._missed: set[str] = set()

    @contextlib.contextmanager
    def guard(self, *, is_turn: bool = False) -> Iterator[None]:
        """Surrounds a call. In an outage it raises UnavailableError in place of making it.

        ``is_turn``: a user's turn fails with this call. One such call at a time is made in an
        outage too, since a distant cluster may be back for seconds before the probe has its answer.
        """
        began_ns = self._called_ns = now_ns()
        if is_turn and began_ns >= self._next_turn_ns:
            self._next_turn_ns = began_ns + (self._client.deadline_ms + _TURN_GAP_MS) * NS_PER_MS
        elif began_ns < self._open_until_ns:
            raise UnavailableError(
                f"not tried, because Tenure has not answered since this error: {self._failure}",
                status=self._failure.status,
            )
        try:
            yield
        except (UnavailableError, UnknownError) as error:
            self._count_failure(began_ns, error)
            raise
        self._note_answer()

    def renew_later(self, key: str) -> None:
        """Has the probe make a renewal that has failed in an outage, as soon as that is over.
        Otherwise a slow cluster could cut each of DeerFlow's passes short at the same sandboxes."""
        if self._is_open():
            self._missed.add(key)

    def forget(self, key: str) -> None:
        """Undoes ``renew_later``."""
        self._missed.discard(key)

    def reset(self) -> None:
        """Ends the probe, which renews nothing. The next call is made as usual."""
        self._missed = set()
        self._open_until_ns = self._silence_ns = 0

    def _is_open(self) -> bool:
        return now_ns() < self._open_until_ns

    def _note_answer(self) -> None:
        if self._is_open():
            logger.info("Tenure answers again")
        self._open_until_ns = self._silence_ns = self._next_turn_ns = 0
        self._counted_ns = now_ns()

    def _count_failure(self, began_ns: int, error: TenureError) -> None:
        at_ns = now_ns()
        self._silence_ns += at_ns - max(began_ns, self._counted_ns)
        self._counted_ns, self._failure = at_ns, error
        # A call makes its last attempt a little before its deadline.
        limit_ms = max(self._client.deadline_ms * 9 // 10, _SILENCE_MS_MIN)
        if self._silence_ns >= limit_ms * NS_PER_MS and not self._is_open():
            self._open_until_ns, self._missed = at_ns + _EXTENSION_NS, set()
            logger.warning("Tenure does not answer; calls fail at once until it does: %s", error)
            with contextlib.suppress(UnavailableError):
                start_thread(threading.Thread(target=self._probe, name="tenure-probe", daemon=True))

    def _probe(self) -> None:
        """The probe is a write, because a cluster whose disks hang may still answer reads."""
        while self._open_until_ns:
            if now_ns() - self._called_ns > _UNUSED_NS:
                self.reset()
                return
            self._open_until_ns = now_ns() + _EXTENSION_NS
            try:
                self._client.renew(_PROBE_KEY, ttl_ms=self._ttl_ms, deadline_ms=_PROBE_DEADLINE_MS)
            except (UnavailableError, UnknownError) as error:
                self._failure = error
                time.sleep(_PROBE_PAUSE_S)
                continue
            except TenureError:
                pass  # A refusal such as DENIED costs no wait, and the callers should see it.
            self._note_answer()
        self._renew_missed()

    def _renew_missed(self) -> None:
        """A renewal never creates a lease or takes one, so a late one cannot harm a peer."""
        keys, self._missed = list(self._missed), set()
        for first in range(0, len(keys), KEYS_MAX):
            with contextlib.suppress(TenureError):  # DeerFlow's next pass tries again.
                self._client.renew_many(
                    keys[first:first + KEYS_MAX],
                    ttl_ms=self._ttl_ms,
                    deadline_ms=_PROBE_DEADLINE_MS,
                )
