"""A held teardown: nobody gets a key while its sandbox is being stopped, however long that takes.

One worker for each: there are few at a time, and one whose node hangs must not hold up another.
That worker alone writes the marker, from the claim to the release: no refresh can follow the
release, and no signal handler can come between a grant and its release.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import TYPE_CHECKING

from tenure._internal.keeper.teardown_renewer import PAUSE_NS, Held, left_ms
from tenure._internal.lease.holding import NOWHERE
from tenure._internal.lease.marker_claim import MarkerClaim
from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc import answers
from tenure._internal.rpc.call import Call, link_lost, not_submitted
from tenure._internal.rpc.driver import Driver
from tenure._internal.rpc.process import NS_PER_MS, now_ns, process_stamp
from tenure._internal.rpc.slots import Lane
from tenure.duration import Duration
from tenure.errors import TenureError, UnknownError
from tenure.results import Item, Kind, Outcome

if TYPE_CHECKING:
    from tenure._internal.rpc.client import BaseClient


class Teardown(Held):
    """A marker that is refreshed until it is ended, or the reason why there is none.

    ``Client.teardown`` and ``Reservation.promote`` make them::

        async with client.teardown("sandbox-1", ttl_ms=30_000) as teardown:
            if teardown.ok:
                ...  # stop the sandbox

    The end of the block lets the others in, whether the sandbox is gone or not. A marker dies with
    its process: then the others may go on when the TTL has passed. Its truth value is ``ok``.

    Attributes:
        outcome: of the claim: GRANTED, or why it was refused.
    """

    _noun = "teardown marker"

    def __init__(self, client: BaseClient, namespace: str, key: str, ttl_ms: int) -> None:
        """For the library. It may set ``on_claimed``, which is called once however the claim ends,
        and ``on_end``, which is called after the release of a marker."""
        super().__init__(client, namespace, key, ttl_ms, client.owner_id)
        self.on_claimed: Callable[[Outcome], Awaitable[None]] = _do_nothing
        self.on_end: Callable[[], Awaitable[None]] = _do_nothing
        self._error: Exception | None = None
        self._claimed = self._runtime.latch()
        self._claiming: Driver | None = None
        self._is_recalled = False

    @property
    def ok(self) -> bool:
        """The marker was granted: the sandbox is ours to stop. False: leave it alone."""
        return self.outcome.ok

    def __bool__(self) -> bool:
        return self.ok

    async def end(self, *, deadline_ms: Duration | None = None) -> bool:
        """Lets the others in, within ``deadline_ms``.

        False: the node could not be told in time, so that only the TTL may do it. Harmless where
        there is no marker, or no longer.
        """
        return await self._end(deadline_ms)

    async def __aenter__(self) -> Teardown:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        try:
            await self.end()
        except BaseException:  # of a signal handler, before that was told
            await self.abandon()
            raise

    # --- its beginning ---

    async def begin(self, deadline_ms: Duration | None, if_token: int | None = None) -> None:
        """For the library: claims the marker, once. Raises a TenureError where that had no outcome.

        Where the answer was lost it is asked again until the deadline."""
        length_ms = rules.deadline_ms_or(deadline_ms, self._client.deadline_ms)
        claim = MarkerClaim(if_token)
        end_ns = now_ns() + length_ms * NS_PER_MS
        self._runtime.spawn(lambda: self._run(claim, end_ns), "tenure-teardown", self._wake_all)
        if not await self._claimed.wait():
            raise link_lost()  # a signal handler has forked: the answer is the parent's
        if self._error is not None:
            raise self._error

    # --- the marker's worker ---

    async def _run(self, claim: MarkerClaim, end_ns: int) -> None:
        if not self._turn.acquire(blocking=False):
            return
        try:
            try:
                self.outcome = await self._claim(claim, end_ns)
            except Exception as error:
                self._error = error
                if isinstance(error, UnknownError) or not isinstance(error, TenureError):
                    self.outcome = Outcome(self._key, Kind.UNKNOWN, NOWHERE)
            await self.on_claimed(self.outcome)
            self._claimed.open()
            if self.ok:
                await self._hold()
        finally:
            self._until_ns = 0
            if self.ok:
                await self.on_end()

    def _wake_all(self) -> None:
        self._claimed.open()
        self._on_worker_end()

    async def _claim(self, claim: MarkerClaim, end_ns: int) -> Outcome:
        while True:
            called_ns = now_ns()
            if self._is_recalled:
                raise claim.unknown or not_submitted()
            try:
                self._claiming = self._driver_of(claim, end_ns)
                outcome = claim.answered(await self._claiming.run(answers.outcome))
            except UnknownError as unknown:
                claim.unknown = unknown
                await self._runtime.sleep_until(min(now_ns() + PAUSE_NS, end_ns))
            except TenureError as error:
                raise claim.unknown or error from None  # what was asked before may have been done
            else:
                if outcome is not None:
                    self._note_claim(called_ns, outcome)
                    return outcome
            if claim.is_undecidable or end_ns - now_ns() < rules.DEADLINE_MS_MIN * NS_PER_MS:
                raise claim.unknown or not_submitted()

    def _driver_of(self, claim: MarkerClaim, end_ns: int) -> Driver:
        items = (Item(self._key, claim.if_token, None, claim.identity),)
        request = Request(
            "claim", self._namespace, self._owner, items, ttl_ms=self._ttl_ms, destroy=True
        )
        request.check()
        # After ``abandon`` the client's calls wait for this worker, but not the renewer's.
        client = self._renewer if self._is_ending else self._client
        call = Call(request, now_ns() + left_ms(end_ns) * NS_PER_MS)
        return Driver(client._pool, call, client._lane)

    def _recall(self) -> None:
        self._is_recalled = True
        if self._claiming is not None:
            self._claiming.recall()

    async def _cancel_start(self, end_ns: int) -> None:
        await self.on_claimed(self.outcome)

    async def _extend(self, deadline_ms: int) -> Outcome:
        """At a unix socket the heartbeat is a batch of one, which is hedged. That takes up to two
        connections, so a crowd of teardowns makes plain calls, which can share one."""
        pool = self._client._pool
        lane = pool.lanes(process_stamp())[Lane.BACKGROUND]
        if pool.remote is None and lane.has_room() and len(lane.in_use) < lane.size // 4:
            items = (Item(self._key, self._holding.token),)
            request = Request("heartbeat", self._namespace, self._owner, items, ttl_ms=self._ttl_ms)
            call = Call(request, now_ns() + deadline_ms * NS_PER_MS)
            call.limit_pause(self._ttl_ms)
            with pool.slot(Lane.BACKGROUND):
                await self._client.run_jobs([call], lambda _: None)
            if call.error is not None:
                raise call.error
            outcome: Outcome = call.result[0]
            return outcome
        return await self._renewer.heartbeat(
            self._key,
            ttl_ms=self._ttl_ms,
            if_token=self._holding.token,
            namespace=self._namespace,
            owner=self._owner,
            deadline_ms=deadline_ms,
        )


async def _do_nothing(*_: object) -> None:
    """Where the library sets no hook."""
