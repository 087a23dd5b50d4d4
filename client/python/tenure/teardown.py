"""A held teardown: nobody gets a key while its sandbox is being stopped, however long that takes.

One thread for each: there are few at a time, and one whose node hangs must not hold up another.
That thread alone writes the marker, from the claim to the release: no refresh can follow the
release, and no signal handler can come between a grant and its release.
"""

from __future__ import annotations

import queue
import threading
from types import TracebackType
from typing import TYPE_CHECKING, Callable

from tenure import rules
from tenure.connection import wait_until
from tenure.errors import TenureError, UnknownError
from tenure.holding import NOWHERE, Answer, Holding, sent_ns_of
from tenure.marker_claim import MarkerClaim
from tenure.process import now_ns, process_stamp
from tenure.results import Kind, Outcome
from tenure.session import NS_PER_MS, link_lost, not_submitted
from tenure.threads import Latch, receive, report, start_thread

if TYPE_CHECKING:
    from tenure.client import Client

REFRESH_MS_MAX = 5000
"""One refresh lasts no longer, nor longer than a third of the TTL."""

_RETRY_PARTS = 20  # of the TTL: as a keeper does, when a refresh was not answered
_RETRY_NS_MAX = 1000 * NS_PER_MS
_ABANDON_NS = 1000 * NS_PER_MS

PAUSE_NS = 50 * NS_PER_MS
"""Before it is asked again, where a node breaks connections."""


class Teardown:
    """A marker that is refreshed until it is ended, or the reason why there is none.

    ``Client.teardown`` and ``Reservation.promote`` make them::

        with client.teardown("sandbox-1", ttl_ms=30_000) as teardown:
            if teardown.ok:
                ...  # stop the sandbox

    The end of the block lets the others in, whether the sandbox is gone or not. A marker dies with
    its process: then the others may go on when the TTL has passed. Its truth value is ``ok``.

    Attributes:
        outcome: of the claim: GRANTED, or why it was refused.
    """

    def __init__(self, client: Client, namespace: str, key: str, ttl_ms: int) -> None:
        """For the library. It may set ``on_claimed``, which is called once however the claim ends,
        and ``on_end``, which is called after the release of a marker."""
        self._client = client
        self._namespace = namespace
        self._owner = client.owner_id
        self._key = key
        self._ttl_ms = ttl_ms
        self.on_claimed: Callable[[Outcome], None] = lambda outcome: None
        self.on_end: Callable[[], None] = lambda: None
        self._stamp = process_stamp()
        self._holding = Holding()
        self._until_ns = 0
        self._orders: queue.SimpleQueue[int] = queue.SimpleQueue()
        self._turn = threading.Lock()  # taken once: by the thread, or by `abandon` before it runs
        self._error: Exception | None = None
        self._claimed = Latch()
        self._ended = Latch()
        self._is_refreshing = False
        self._is_ending = False
        self._is_released = False
        self.outcome = Outcome(key, Kind.UNAVAILABLE, NOWHERE)  # nobody has asked yet

    @property
    def ok(self) -> bool:
        """The marker was granted: the sandbox is ours to stop. False: leave it alone."""
        return self.outcome.ok

    def __bool__(self) -> bool:
        return self.ok

    @property
    def key(self) -> str:
        """What is being torn down."""
        return self._key

    def holds(self) -> bool:
        """Is everybody else still kept out? Answered without a round trip; False in a child."""
        return self._stamp == process_stamp() and not self._is_ending and now_ns() < self._until_ns

    def end(self, *, deadline_ms: int | None = None) -> bool:
        """Lets the others in, within ``deadline_ms``.

        False: the node could not be told in time, so that only the TTL may do it. Harmless where
        there is no marker, or no longer.
        """
        length_ms = rules.deadline_ms_or(deadline_ms, self._client.deadline_ms)
        if not self.ok or self._stamp != process_stamp():
            return True
        end_ns = now_ns() + length_ms * NS_PER_MS
        self._is_ending = True
        self._orders.put(end_ns)
        if not self._ended.wait(end_ns) and self._is_refreshing:
            return False  # the thread tries the release when the refresh has ended
        self._ended.wait()
        return self._is_released

    def __enter__(self) -> Teardown:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        try:
            self.end()
        except BaseException:  # of a signal handler, before that was told
            self.abandon()
            raise

    # --- its beginning ---

    def begin(self, deadline_ms: int | None, if_token: int | None = None) -> None:
        """For the library: claims the marker, once. Raises a TenureError where that had no outcome.

        Where the answer was lost it is asked again until the deadline."""
        length_ms = rules.deadline_ms_or(deadline_ms, self._client.deadline_ms)
        claim = MarkerClaim(if_token)
        end_ns = now_ns() + length_ms * NS_PER_MS
        start_thread(lambda: self._run(claim, end_ns), "tenure-teardown")
        if not self._claimed.wait():
            raise link_lost()  # a signal handler has forked: the answer is the parent's
        if self._error is not None:
            raise self._error

    def abandon(self) -> None:
        """For the library, when the caller is interrupted: has the marker released, if there is one
        or will be. Waits a second at most, since the process may be about to exit."""
        self._is_ending = True
        self._orders.put(now_ns() + self._client.deadline_ms * NS_PER_MS)
        if self._turn.acquire(blocking=False):
            self._ended.open()
            self.on_claimed(self.outcome)
        self._ended.wait(now_ns() + _ABANDON_NS)

    # --- the marker's thread ---

    def _run(self, claim: MarkerClaim, end_ns: int) -> None:
        if not self._turn.acquire(blocking=False):
            return
        try:
            try:
                self.outcome = self._claim(claim, end_ns)
            except Exception as error:
                self._error = error
                if isinstance(error, UnknownError) or not isinstance(error, TenureError):
                    self.outcome = Outcome(self._key, Kind.UNKNOWN, NOWHERE)
            self.on_claimed(self.outcome)
            self._claimed.open()
            if self.ok:
                self._hold()
        finally:
            self._until_ns = 0
            if self.ok:
                self.on_end()
            self._claimed.open()
            self._ended.open()

    def _claim(self, claim: MarkerClaim, end_ns: int) -> Outcome:
        while True:
            called_ns = now_ns()
            try:
                outcome = claim.answered(
                    self._client.claim(
                        self._key,
                        ttl_ms=self._ttl_ms,
                        destroy=True,
                        if_token=claim.if_token,
                        identity=claim.identity,
                        namespace=self._namespace,
                        owner=self._owner,
                        deadline_ms=max((end_ns - called_ns) // NS_PER_MS, rules.DEADLINE_MS_MIN),
                    )
                )
            except UnknownError as unknown:
                claim.unknown = unknown
                wait_until(min(now_ns() + PAUSE_NS, end_ns))
            except TenureError as error:
                raise claim.unknown or error from None  # what was asked before may have been done
            else:
                if outcome is not None:
                    self._note(self._holding.ask(called_ns, self._ttl_ms), called_ns, outcome)
                    return outcome
            if claim.is_undecidable or end_ns - now_ns() < rules.DEADLINE_MS_MIN * NS_PER_MS:
                raise claim.unknown or not_submitted()

    def _hold(self) -> None:
        at_ns = self._holding.renewal_ns(now_ns())
        while (end_ns := receive(self._orders, at_ns)) is None:
            self._is_refreshing = True
            is_answered = self._refresh()
            self._is_refreshing = False
            at_ns = self._holding.renewal_ns(max(at_ns, now_ns()))
            if not is_answered:
                pause_ns = self._ttl_ms * NS_PER_MS // _RETRY_PARTS
                at_ns = min(at_ns, now_ns() + min(pause_ns, _RETRY_NS_MAX))
        self._release(end_ns)

    def _note(self, number: int, called_ns: int, outcome: Outcome) -> None:
        sent_ns = sent_ns_of(outcome, self._ttl_ms, called_ns)
        self._holding.answered(Answer(number, sent_ns, self._ttl_ms, self._owner, outcome))
        self._until_ns = self._holding.until_ns

    def _refresh(self) -> bool:
        """False: it was not answered."""
        called_ns = now_ns()
        length_ms = min(self._ttl_ms // 3, REFRESH_MS_MAX)
        self._holding.news(called_ns)  # its deadline may have passed
        number = self._holding.ask(called_ns, self._ttl_ms)
        self._until_ns = self._holding.until_ns
        try:
            outcome = self._client.heartbeat(
                self._key,
                ttl_ms=self._ttl_ms,
                if_token=self._holding.token,
                namespace=self._namespace,
                owner=self._owner,
                deadline_ms=max(length_ms, rules.DEADLINE_MS_MIN),
            )
        except UnknownError:
            self._holding.unknown(number)
        except TenureError:
            self._holding.not_done(number)
        except Exception as error:  # a bug, for which the marker need not end
            report(error)
            self._holding.unknown(number)
        else:
            self._note(number, called_ns, outcome)
            return True
        self._until_ns = self._holding.until_ns
        return False

    def _release(self, end_ns: int) -> None:
        """Asks again where the answer was lost: it names the token, so that harms nobody. If it
        fails, the TTL ends the marker."""
        self._until_ns = 0
        while True:
            try:
                self._client.release(
                    self._key,
                    if_token=self._holding.token,
                    namespace=self._namespace,
                    owner=self._owner,
                    deadline_ms=max((end_ns - now_ns()) // NS_PER_MS, rules.DEADLINE_MS_MIN),
                )
            except TenureError as error:
                again_ns = now_ns() + PAUSE_NS
                is_late = again_ns + rules.DEADLINE_MS_MIN * NS_PER_MS > end_ns
                if is_late or not isinstance(error, UnknownError):
                    return
                wait_until(again_ns)
            else:
                self._is_released = True
                return
