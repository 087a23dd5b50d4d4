"""Locks that wait with a ticket: fair, shared, on several keys, and semaphores.

A fair lock is a lease on its key. Each of the others is a lease on a private key, with permits on
the keys that the program named. The private key is the lock's owner, which the client recycles: a
new key for each acquisition would leave a tombstone each.
"""

from __future__ import annotations

import contextlib
from functools import partial
from typing import Any, Callable, Iterable

from tenure._internal.keeper.held import left_ms
from tenure._internal.keeper.lock import Lock, LockLease
from tenure._internal.protocol import rules
from tenure._internal.protocol.permits import Permits, check_permits
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.queue_verbs import QueueClient
from tenure.duration import Duration
from tenure.errors import TenureError
from tenure.results import WHOLE_KEY, Item, Outcome, Permit

_RULE_KEYS = f"must be one key, or a list of 1..{rules.PERMITS_MAX} keys"


class FairLease(LockLease):
    """One acquisition. Its ticket stays between the calls of a wait, and after their errors, so
    that it keeps its place. A wait that ends without the lock withdraws the ticket."""

    _client: QueueClient

    def __init__(
        self,
        client: QueueClient,
        namespace: str,
        key: str,
        ttl_ms: int,
        owner: str,
        *,
        permits: Permits,
        quota: Permits = (),
    ) -> None:
        super().__init__(client, namespace, key, ttl_ms, owner)
        self._permits, self._quota = permits, quota
        self._lease_key = owner if permits else key
        self._may_have_ticket = False
        self._is_refused = False  # The wait ran out, and none of its calls is under way.

    async def _ask(self, meta: bytes | None, wait_ms: int | None, length_ms: int | None) -> Outcome:
        self._may_have_ticket |= wait_ms is not None
        return await self._client.acquire(
            self._lease_key,
            ttl_ms=self._ttl_ms,
            wait_ms=wait_ms,
            permits=_ordered(self._permits, self._quota),
            stay=wait_ms is not None,
            meta=meta,
            namespace=self._namespace,
            owner=self._owner,
            deadline_ms=length_ms,
        )

    def _on_timeout(self) -> None:
        self._is_refused = True

    def _name_keys(self) -> str:
        return ", ".join(repr(permit.key) for permit in self._permits) or super()._name_keys()

    def _explain_refusal(self) -> str:
        blocked = self.outcome.blocked
        if blocked is None:
            return super()._explain_refusal()
        if blocked.used >= WHOLE_KEY or (blocked.used > 0 and blocked.limit >= WHOLE_KEY):
            state = "is locked"
        elif blocked.limit >= WHOLE_KEY:
            state = "is free"
        else:
            state = f"has {blocked.used} of {blocked.limit} in use"
        return f"{blocked.key!r} {state}, with {blocked.waiting} earlier in its queue"

    async def _give_up(self, end_ns: int) -> None:
        """The owner is recycled only if it certainly has neither ticket nor lease."""
        await super()._give_up(end_ns)
        if self._may_have_ticket and self._ended.is_ours:
            with contextlib.suppress(TenureError):  # The ticket then ends with its TTL.
                await self._client.withdraw(
                    self._lease_key,
                    namespace=self._namespace,
                    owner=self._owner,
                    deadline_ms=left_ms(end_ns),
                )
                self._may_have_ticket = False
        if self._is_refused and not self._may_have_ticket:
            super()._on_timeout()


class FairLock(Lock):
    """A ``Lock`` whose acquisitions are served in order of arrival, across all nodes."""

    _client: QueueClient

    def __init__(
        self,
        client: QueueClient,
        claim: Request,
        item: Item,
        wait_ms: Duration | None,
        on_lost: Callable[[Any], object] | None,
        permits: Permits,
        quota: Permits = (),
    ) -> None:
        """For the client. Without ``permits`` it locks the item's key itself. ``quota`` has the
        further permits that the program named."""
        super().__init__(client, claim, item, wait_ms, on_lost)
        check_permits(permits + quota, None if permits else item.key)
        self._needs = permits or (Permit(item.key),)
        self._new_lease = partial(FairLease, *self._new_lease.args, permits=permits, quota=quota)

    async def locked(self) -> bool:
        """Asks the node whether anybody has one of the keys, or whether a semaphore is full."""
        for permit in self._needs:
            found = await self._client.describe(permit.key, namespace=self._new_lease.args[1])
            used_max = 0 if permit.limit is None else permit.limit - permit.weight
            if found.lease is not None or found.used > used_max:
                return True
        return False


def lock_permits(keys: object, is_shared: bool) -> Permits:
    """One permit for each key of a lock. A key that is named twice is locked once."""
    if isinstance(keys, str):
        keys = [keys]
    if not isinstance(keys, (list, tuple, set, frozenset)):
        raise rules.wrong_type("key", keys, "str or a list of str", _RULE_KEYS)
    unique = list(dict.fromkeys(_checked(keys)))
    if not 1 <= len(unique) <= rules.PERMITS_MAX:
        raise rules.invalid("key", f"{len(unique)} keys", _RULE_KEYS)
    return tuple(Permit(key, exclusive=not is_shared) for key in unique)


def _ordered(own: Permits, quota: Permits) -> Permits:
    """A waiter takes room in the queues up to the one that refused it, so the narrowest limit goes
    first. An exclusive permit admits one holder, and a reader's any number."""
    return own + quota if own and own[0].exclusive else quota + own


def _checked(keys: Iterable[object]) -> list[str]:
    return [rules.check_text("key", key, rules.KEY_LEN_MAX, rules.RULE_KEY) for key in keys]
