"""A distributed lock: wait for a key, renew it while the block runs, release it.

No two acquisitions share an owner at a time: each has the client's with a suffix. So the node
excludes threads and tasks of one client as it excludes other processes, and all wait in one queue.
"""

from __future__ import annotations

import os
import queue
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING

from tenure import rules
from tenure.core.held import PAUSE_NS, Held, left_ms
from tenure.errors import (
    LockLostError,
    LockTimeoutError,
    TenureError,
    UnavailableError,
    UnknownError,
)
from tenure.holding import NEVER_NS
from tenure.process import now_ns, process_stamp
from tenure.protocol import Request
from tenure.results import Item, Kind, Outcome
from tenure.session import NS_PER_MS, retryable

if TYPE_CHECKING:
    from tenure.core.client import BaseClient

_WAIT_MS_MAX = 50_000  # of one claim: its deadline has room for the answer
_RULE_WAIT_MS = "must be a whole number of milliseconds, 0 or more, or None to wait for ever"


class LockOwners:
    """The owners of a client's locks. A cluster remembers each owner for minutes, so one that has
    certainly nothing left is used again. A copy, a pickle and a forked child start with none."""

    def __init__(self) -> None:
        self._unused: dict[tuple[int, int], queue.SimpleQueue[str]] = {}  # by process

    def __reduce__(self) -> tuple[type[LockOwners], tuple[()]]:
        return LockOwners, ()

    def take(self, client_owner: str) -> str:
        """One that nobody else uses."""
        try:
            return self._of_this_process().get_nowait()
        except queue.Empty:
            suffix = f"/lock-{os.urandom(8).hex()}"
            prefix = client_owner.encode()[: rules.OWNER_LEN_MAX - len(suffix)]
            return prefix.decode(errors="ignore") + suffix

    def give(self, owner: str) -> None:
        """It has no lease, and no claim of its is under way."""
        self._of_this_process().put(owner)

    def _of_this_process(self) -> queue.SimpleQueue[str]:
        return self._unused.setdefault(process_stamp(), queue.SimpleQueue())


class LockLease(Held):
    """One acquisition of a lock. It is renewed each third of its TTL until it is released."""

    _may_be_granted = False  # by an earlier claim than the one under way

    @property
    def token(self) -> int:
        """The fencing token: larger than that of every earlier holder of the key."""
        return self.outcome.token or 0

    @property
    def owner(self) -> str:
        """Under which the cluster lists it: the client's owner, ``/lock-`` and a random suffix."""
        return self._owner

    async def release(self) -> None:
        """Gives the key back; if the node cannot be told within the client's deadline, the TTL
        does. Raises LockLostError if the lease was lost before. Harmless a second time."""
        if self._is_ending or not self._ended.is_ours:
            return
        was_held, until_ns = self.holds(), self._until_ns
        await self._end(None)
        answer = self._release_outcome
        if answer is not None and answer.kind is Kind.RELEASED:
            return  # the node still had our token, so nobody else had the key in between
        is_refused = answer is not None and not self._is_release_repeated and now_ns() < until_ns
        if is_refused or not was_held:
            holder = None if answer is None else answer.holder
            why = "it expired or was removed" if holder is None else f"{holder.owner} has it now"
            raise LockLostError(
                f"the lock on {self._key!r} (token {self.token}) was lost before its release: "
                f"{'it was not renewed within its TTL' if answer is None else why}; "
                "another holder may have run at the same time"
            )

    async def begin(self, wait_ms: int | None, meta: bytes | None) -> None:
        """For the library. The caller does the waiting, so that it can be interrupted."""
        try:
            await self._claim(wait_ms, meta)
            self._runtime.spawn(self._run, "tenure-lock", self._ended.open)
        except BaseException:
            await self.abandon()
            raise

    async def _claim(self, wait_ms: int | None, meta: bytes | None) -> None:
        """A claim that does not wait comes first, and again after an error: so a node that stays
        away is reported, however long the caller would wait for the key."""
        end_ns = NEVER_NS if wait_ms is None else now_ns() + wait_ms * NS_PER_MS
        await self._claim_now(meta)
        while not self.outcome.ok and (rest_ms := -((now_ns() - end_ns) // NS_PER_MS)) > 0:
            rest_ms = min(rest_ms, _WAIT_MS_MAX)
            length_ms = min(rest_ms + self._client.deadline_ms, rules.DEADLINE_MS_MAX)
            try:
                await self._claim_once(meta, rest_ms, length_ms)
            except TenureError as error:
                if not retryable(error) and not isinstance(error, UnknownError):
                    raise
                self._may_be_granted |= isinstance(error, UnknownError)
                await self._claim_now(meta)
            if self.outcome.ok and not self.holds():
                await self._claim_now(meta)
        if not self.outcome.ok:
            if not self._may_be_granted:
                self._client._lock_owners.give(self._owner)
            holder = self.outcome.holder
            why = self.outcome.kind.value if holder is None else f"{holder.owner} holds it"
            raise LockTimeoutError(
                f"could not lock {self._key!r} within {wait_ms} ms: {why}; retry, or raise wait_ms"
            )

    async def _claim_now(self, meta: bytes | None) -> None:
        """Asks again where the answer was lost, or came after the TTL, as it may in an election: no
        block begins without its lease. Nobody else has this owner, so that harms nobody."""
        end_ns = now_ns() + self._client.deadline_ms * NS_PER_MS
        while True:
            try:
                await self._claim_once(meta, None, left_ms(end_ns))
                if not self.outcome.ok or self.holds():
                    return
                error: TenureError = UnavailableError(
                    f"could not lock {self._key!r}: each grant arrived after its TTL of "
                    f"{self._ttl_ms} ms had passed; raise ttl_ms",
                    status="DEADLINE",
                )
            except UnknownError as unknown:
                self._may_be_granted, error = True, unknown
            if now_ns() + PAUSE_NS >= end_ns:
                raise error
            await self._runtime.sleep_until(now_ns() + PAUSE_NS)

    async def _claim_once(self, meta: bytes | None, wait_ms: int | None, length_ms: int) -> None:
        called_ns = now_ns()
        self.outcome = await self._client.claim(
            self._key,
            ttl_ms=self._ttl_ms,
            wait_ms=wait_ms,
            meta=meta,
            namespace=self._namespace,
            owner=self._owner,
            deadline_ms=length_ms,
        )
        if self.outcome.ok:
            self._note_claim(called_ns, self.outcome)

    async def _run(self) -> None:
        if self._turn.acquire(blocking=False):
            await self._hold()
            if self._release_outcome is not None and not self._may_be_granted:
                self._client._lock_owners.give(self._owner)

    async def _cancel_start(self, end_ns: int) -> None:
        if self.outcome.ok or self._may_be_granted:  # by whichever token: the owner is ours alone
            await self._runtime.finish(self._release(end_ns, None))

    async def _extend(self, deadline_ms: int) -> Outcome:
        return await self._client.renew(
            self._key,
            ttl_ms=self._ttl_ms,
            if_token=self.token,
            namespace=self._namespace,
            owner=self._owner,
            deadline_ms=deadline_ms,
        )


class Lock:
    """What ``Client.lock`` returns. It may be used again, and by many at once; like
    ``threading.Lock`` it is not reentrant."""

    def __init__(
        self, client: BaseClient, claim: Request, item: Item, wait_ms: int | None
    ) -> None:
        """For the client. ``claim`` has namespace and TTL."""
        claim.items = (item,)
        claim.check()
        if wait_ms is not None:
            rules.check_number("wait_ms", wait_ms, 0, rules.U64_MAX, _RULE_WAIT_MS)
        self._client = client
        self._new_lease = partial(LockLease, client, claim.namespace or "", item.key)
        self._ttl_ms = claim.ttl_ms or 0
        self._meta = item.meta
        self._wait_ms = wait_ms
        self._entered: dict[object, LockLease] = {}  # by thread or task

    async def acquire(self) -> LockLease:
        """Waits for the key. The caller must ``release`` the lease."""
        owner = self._client._lock_owners.take(self._client.owner_id)
        lease = self._new_lease(self._ttl_ms, owner)
        await lease.begin(self._wait_ms, self._meta)
        return lease

    async def __aenter__(self) -> LockLease:
        current = self._client.runtime.current()
        lease = self._entered[current] = await self.acquire()
        return lease

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        # An exit stack may leave the block in another task than the one that entered it.
        lease = self._entered.pop(self._client.runtime.current(), None)
        if lease is None:
            lease = self._entered.pop(next(iter(self._entered)))
        try:
            await lease.release()
        except LockLostError:
            if error is None:  # the block's own exception, a cancellation among them, goes first
                raise
        except BaseException:
            await lease.abandon()
            raise
