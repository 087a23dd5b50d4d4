"""Leader election: a fair lock whose lease carries the leader's metadata, and a watch of it."""

from __future__ import annotations

import functools
import operator
import weakref
from collections.abc import AsyncIterator, Callable
from types import TracebackType
from typing import Any

from tenure._internal.keeper.lock import Lock
from tenure._internal.protocol import rules
from tenure._internal.rpc.client import BaseClient
from tenure.duration import Duration
from tenure.results import Change, Lease, Position

Leader = Lease | None


class Election:
    """What ``Client.election`` returns. Making one asks the node nothing."""

    def __init__(self, client: BaseClient, namespace: str, key: str) -> None:
        """For the client."""
        self._client = client
        self._namespace = rules.check_namespace(namespace)
        self._key = rules.check_text("key", key, rules.KEY_LEN_MAX, rules.RULE_KEY)

    def __reduce__(self) -> tuple[Any, ...]:
        """A pickle is the call that makes such an election."""
        client: Any = self._client  # a FullClient, whose module imports this one
        make = functools.partial(client._remake, "election", self._key, namespace=self._namespace)
        return operator.call, (make,)

    def campaign(
        self,
        *,
        ttl_ms: Duration,
        meta: bytes | None = None,
        wait_ms: Duration | None = None,
        on_lost: Callable[[Any], object] | None = None,
    ) -> Lock:
        """A fair lock on the election's key: its ``with`` block is one term as leader, and leaving
        it resigns. ``meta`` is what observers read, such as the leader's address."""
        return Lock(self._client, self._namespace, self._key, ttl_ms, meta, wait_ms, on_lost)

    async def leader(self, *, deadline_ms: Duration | None = None) -> Leader:
        """The present leader's lease, or None if there is no leader."""
        space = self._namespace
        return await self._client.owner(self._key, namespace=space, deadline_ms=deadline_ms)

    def observe(self) -> Observer:
        """The present leader, and then each new one; None while there is no leader."""
        return Observer(self._client, self._namespace, self._key)


class Observer(AsyncIterator[Leader]):
    """The leaders of an election for ``async for``; see ``tenure.Observer``."""

    def __init__(self, client: BaseClient, namespace: str, key: str) -> None:
        """For the election."""
        self._client = client
        self._namespace = namespace
        self._key = key
        self._watch = client.watch(prefix=key, namespace=namespace)
        self._must_read = False  # It stays set if the read fails, so that no leader is missed.
        self._read_at = Position(0, 0, 0)
        self._token: int | None = None  # Of the leader that was reported last; 0: nobody led.
        # A loop over ``observe()`` that ends with ``break`` closes nothing.
        weakref.finalize(self, self._watch.close).atexit = False

    def stop(self) -> None:
        """Ends the iteration, within a second or with the call that looks for the node."""
        self._watch.stop()

    def close(self) -> None:
        """Closes the connection; leaving the block does it. During an iteration it is ``stop``."""
        self._watch.close()

    async def __aenter__(self) -> Observer:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    async def __anext__(self) -> Leader:
        while True:
            leader = await self._next_state()
            token = 0 if leader is None else leader.token
            if token != self._token:
                self._token = token
                return leader

    async def _next_state(self) -> Leader:
        """A change has no metadata, so a new leader is read. That read may be ahead of the watch:
        the changes that it has seen already are skipped."""
        while not self._must_read:
            told = await self._watch.__anext__()
            if isinstance(told, Change):
                is_new = self._read_at < Position(told.index, told.place, 0)
                if told.key != self._key or not is_new:
                    continue
                if told.is_end:
                    return None
            self._must_read = True
        # Unlike `owner`, `list` gives the position of its answer also if the key is free.
        page = await self._client.list(prefix=self._key, limit=1, namespace=self._namespace)
        self._must_read, self._read_at = False, page.position
        return next((lease for lease in page.leases if lease.key == self._key), None)
