"""One lease with a worker of its own, which refreshes it and at last releases it.

A teardown is built on it. Only that worker writes the lease once it runs, so no refresh
can follow the release.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import warnings
import weakref
from typing import TYPE_CHECKING, Self

from tenure._internal.lease.holding import NOWHERE, Answer, Holding, sent_ns_of
from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.call import jitter
from tenure._internal.rpc.process import NEVER_NS, NS_PER_MS, now_ns
from tenure._internal.rpc.runtime import Mailbox
from tenure._internal.rpc.undoing import Abandoned
from tenure.duration import Duration
from tenure.errors import TenureError, UnknownError
from tenure.results import Item, Kind, Outcome

if TYPE_CHECKING:
    from tenure._internal.rpc.client import BaseClient

logger = logging.getLogger("tenure")

_RETRY_PARTS = 20  # of the TTL: as a keeper does, when a refresh was not answered
_RETRY_NS_MAX = 1000 * NS_PER_MS
_FIXED_RETRIES = 2  # More failures in a row suggest an outage, so later pauses have jitter.
_ABANDON_NS = 1000 * NS_PER_MS

PAUSE_NS = 50 * NS_PER_MS
"""Before it is asked again, where a node breaks connections."""


def left_ms(until_ns: int) -> int:
    """The deadline of a call that should end by then."""
    return max((until_ns - now_ns()) // NS_PER_MS, rules.DEADLINE_MS_MIN)


class Held:
    """A subclass claims the lease, and starts a worker that takes ``_turn``, awaits ``_hold`` and
    is followed by ``_on_worker_end``."""

    _noun = "lease"  # What messages call it.

    def __init__(
        self, client: BaseClient, namespace: str, key: str, ttl_ms: int, owner: str
    ) -> None:
        self._client = client
        self._renewer = client._in_background()
        self._runtime = client.runtime
        self._namespace = namespace
        self._owner = owner
        self._key = key
        self._ttl_ms = ttl_ms
        self._holding = Holding()
        self._until_ns = 0
        self._active_ns = 0  # The last answer, or when the refresh sent since then times out.
        self._deadline_cause: str | None = None
        self._orders: Mailbox[int] = self._runtime.mailbox()  # by when to release it
        self._turn = threading.Lock()  # taken once, never waited for: by the worker or `abandon`
        self._ended = self._runtime.latch()
        self._is_refreshing = False
        self._is_ending = False
        self._release_outcome: Outcome | None = None
        self.outcome = Outcome(key, Kind.UNAVAILABLE, NOWHERE)  # nobody has asked yet
        self._is_release_tried = False
        self._is_loss_reported = False
        self._abandon_ns = 0  # Until when an interrupted caller waits for the release.
        self._handle: weakref.ref[object] | None = None
        client._pool.add_holder(self._ended)

    @property
    def key(self) -> str:
        """What is held."""
        return self._key

    def holds(self) -> bool:
        """Is everybody else still kept out? Answered without a round trip; False in a child."""
        return self._ended.is_ours and not self._is_ending and now_ns() < self._until_ns

    async def abandon(self) -> None:
        """For the library, when the caller is interrupted: has the lease released, if there is one
        or will be. Waits a second at most, since the process may be about to exit."""
        self._order_release(now_ns() + self._client.deadline_ms * NS_PER_MS)
        self._abandon_ns = self._abandon_ns or now_ns() + _ABANDON_NS
        if self._turn.acquire(blocking=False):
            self._on_worker_end()
            await self._cancel_start(self._abandon_ns)
        elif self._ended.is_in_reach and not self._ended.is_open:
            try:
                if not self._runtime.is_in_worker():
                    await self._runtime.finish(self._ended.wait(self._abandon_ns))
            finally:
                # The worker could still claim and release a later lease of this owner. The request
                # names no owner, so that no renewal waits for the worker.
                request = Request("release", self._namespace, None, (Item(self._key),))
                self._client._pool.undoing.add(self._ended, Abandoned(request, self._recall))
        else:
            await self._release_without_worker()

    def _new_handle(self) -> Self:
        """A second object with the same state, for the program. The worker refers only to this
        one, so the end of the handle shows that the program can no longer release the lease."""
        handle = object.__new__(type(self))
        handle.__dict__ = self.__dict__
        if self.outcome.ok:
            self._handle = weakref.ref(handle, self._warn_unreleased)
        return handle

    def _warn_unreleased(self, _: object) -> None:
        if self.holds() and not self._ended.is_stranded:
            message = (
                f"the {self._noun} on {self._key!r} was dropped without a release, and stays held "
                "until the process ends; use it in a `with` block"
            )
            warnings.warn(message, ResourceWarning, stacklevel=2)

    def _order_release(self, end_ns: int) -> None:
        self._is_ending = True
        self._handle = None
        self._orders.put(end_ns)

    def _on_worker_end(self) -> None:
        self._client._pool.remove_holder(self._ended)
        self._ended.open()

    def _log_loss(self) -> None:
        self._is_loss_reported = True
        logger.warning(
            "lost the %s on %r in namespace %s (token %s): another holder may run%s",
            self._noun, self._key, self._namespace, self.outcome.token,
            f" (cause: {self._deadline_cause})" if self._deadline_cause else "",
        )

    def _recall(self) -> None:
        """Stops a claim that the worker is making, for a caller that cannot wait for it."""

    async def _cancel_start(self, end_ns: int) -> None:
        """In place of the worker, which will do nothing."""
        raise NotImplementedError

    async def _extend(self, deadline_ms: int) -> Outcome:
        """The call that refreshes it."""
        raise NotImplementedError

    async def _end(self, deadline_ms: Duration | None) -> bool:
        """False: the node could not be told in time."""
        length_ms = rules.deadline_ms_or(deadline_ms, self._client.deadline_ms)
        if not self.outcome.ok or not self._ended.is_ours:
            return True
        end_ns = now_ns() + length_ms * NS_PER_MS
        try:
            self._order_release(end_ns)
            if self._runtime.is_in_worker():
                return False
            # A worker that is still refreshing tries the release when the refresh has ended.
            if not await self._ended.wait(end_ns) and not self._is_refreshing:
                await self._ended.wait(end_ns + _ABANDON_NS)
            await self._release_without_worker()
        except BaseException:
            await self.abandon()
            raise
        return self._release_outcome is not None

    async def _release_without_worker(self) -> None:
        """Releases the lease if its worker was killed or is out of the caller's reach, as at exit.
        The call blocks, for a second at most, because there may be no event loop any more."""
        ended = self._ended
        if self._is_release_tried or not self.outcome.ok or not ended.is_ours:
            return
        if ended.is_open or not ended.is_in_reach:
            with contextlib.suppress(Exception):  # An exiting interpreter may be half torn down.
                client = self._client._blocking()
                await self._release(client, now_ns() + _ABANDON_NS, self.outcome.token)

    def _note_claim(self, called_ns: int, outcome: Outcome) -> None:
        self._note(self._holding.ask(called_ns, self._ttl_ms), called_ns, outcome)

    async def _hold(self) -> None:
        at_ns, failures = self._holding.renewal_ns(now_ns()), 0
        while (end_ns := await self._orders.get(min(at_ns, self._loss_ns()))) is None:
            self._note_deadline()
            if now_ns() >= self._loss_ns():
                self._log_loss()
            if now_ns() < at_ns:
                continue
            self._is_refreshing = True
            is_answered = await self._refresh()
            self._is_refreshing = False
            at_ns = self._holding.renewal_ns(max(at_ns, now_ns()))
            failures = 0 if is_answered else failures + 1
            if failures:
                pause_ns = min(self._ttl_ms * NS_PER_MS // _RETRY_PARTS, _RETRY_NS_MAX)
                pause_ns = jitter(pause_ns) if failures > _FIXED_RETRIES else pause_ns
                at_ns = min(at_ns, now_ns() + pause_ns)
        await self._release(self._renewer, end_ns, self.outcome.token)

    def _note_deadline(self) -> None:
        if 0 < self._until_ns <= now_ns() and self._deadline_cause is None:
            self._deadline_cause = self._holding.deadline_cause(now_ns() - self._active_ns)

    def _loss_ns(self) -> int:
        """When the loss must be reported unless a refresh succeeds first."""
        return NEVER_NS if self._is_loss_reported else self._until_ns

    def _note(self, number: int, called_ns: int, outcome: Outcome) -> None:
        self._note_deadline()
        if outcome.ok and now_ns() < (outcome.deadline_ns or 0):
            self._active_ns, self._deadline_cause = now_ns(), None
        sent_ns = sent_ns_of(outcome, self._ttl_ms, called_ns)
        self._holding.answered(Answer(number, sent_ns, self._ttl_ms, self._owner, outcome))
        self._until_ns = self._holding.until_ns

    async def _refresh(self) -> bool:
        """False: it was not answered."""
        called_ns = now_ns()
        # It gets all the time that the lease has left, since a repeat would only be slower.
        length_ms = self._ttl_ms // 3 if self._is_loss_reported else left_ms(self._until_ns)
        length_ms = min(length_ms, rules.DEADLINE_MS_MAX)
        self._active_ns = called_ns + length_ms * NS_PER_MS
        self._holding.news(called_ns)  # its deadline may have passed
        number = self._holding.ask(called_ns, self._ttl_ms)
        self._until_ns = self._holding.until_ns
        try:
            outcome = await self._extend(max(length_ms, rules.DEADLINE_MS_MIN))
        except UnknownError:
            self._holding.unknown(number)
        except TenureError:
            self._holding.not_done(number)
        except Exception as error:  # a bug, for which the lease need not end
            self._runtime.report(error)
            self._holding.unknown(number)
        else:
            self._note(number, called_ns, outcome)
            return True
        self._until_ns = self._holding.until_ns
        return False

    async def _release(self, client: BaseClient, end_ns: int, token: int | None) -> None:
        """Asks again where the answer was lost: it can end no other lease than ours. If it
        fails, the TTL ends the lease."""
        self._until_ns = 0
        while not self._is_release_tried:
            try:
                self._release_outcome = await client.release(
                    self._key,
                    if_token=token,
                    namespace=self._namespace,
                    owner=self._owner,
                    deadline_ms=left_ms(end_ns),
                )
            except TenureError as error:
                again_ns = now_ns() + PAUSE_NS
                is_late = again_ns + rules.DEADLINE_MS_MIN * NS_PER_MS > end_ns
                if not is_late and isinstance(error, UnknownError):
                    await client.runtime.sleep_until(again_ns)
                    continue
            self._is_release_tried = True
