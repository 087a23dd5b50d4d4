"""Tells a pool that shuts down whether another pool goes on serving, and an acquire which
revisions of the backend still run.

Each pool holds the lease ``pool/OWNER`` from its start until its shutdown begins. That lease
outlives a killed pool by its TTL, so it proves nothing by itself. Whenever a pool releases its
lease, the others therefore claim theirs again. A new token shows that its holder is alive.

The lease's metadata ends with ``@`` and a digest of the backend's scope.

Each machine can have a Docker engine of the same scope. So a pool whose backend is local also holds
``machine/OWNER``, with the kernel's boot id, which a machine's ordinary containers share. A pool
without that lease may see the sandboxes of any machine. The boot id has a lease of its own because
pools of 0.15.0 compare all of the first one's metadata.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from pathlib import Path

from tenure import (
    ChangeKind,
    Lease,
    ListAgain,
    TenureError,
    UnavailableError,
    aio,
    derive_id,
    now_ns,
)
from tenure.sandbox import _log
from tenure.sandbox.registry import NS_PER_MS

POOL_PREFIX = "pool/"
_MACHINE_PREFIX = "machine/"
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_START_WAIT_S = 0.25
_CHECK_S = 1.0
_POLL_MS = 50
_POLL_MS_MAX = 500  # a poll that takes longer has probably met an outage
_ANSWER_MS_MAX = 5000  # outlasts an election, and the restart of a peer's node


class Peers:
    """``meta`` gives the lease's metadata, and ``revision`` its identity. ``on_return`` is awaited
    whenever the pool may have been out of touch with the cluster, which may have been restored."""

    def __init__(
        self,
        client: aio.Client,
        keeper: aio.Keeper,
        ttl_ms: int,
        meta: Callable[[], Awaitable[bytes]],
        revision: bytes | None,
        scope: str,
        is_local: bool,
        on_return: Callable[[], Awaitable[None]],
    ) -> None:
        self._client = client
        self._keeper = keeper
        self._ttl_ms = ttl_ms
        self._meta = meta
        self.revision = revision
        self._scope = derive_id(scope).id[:8].encode()
        self._boot_id = _read_boot_id() if is_local else None
        self._counts_other_backends = True
        self._on_return = on_return
        self._key = POOL_PREFIX + client.owner_id
        self._machine_key = _MACHINE_PREFIX + client.owner_id
        self._claimed = asyncio.Event()
        self._claimed_index = 0  # the log index of the last claim
        self._old_tokens: set[int] = set()  # of the other pools, before this one withdrew
        self._elsewhere: set[str] = set()  # remembered, since a pool may leave between two reads
        self._answer_ms_left = 0
        self.dead_owners: set[str] = set()  # of the pools that have not answered

    @property
    def has_announced(self) -> bool:
        """True once other pools may have counted on this one."""
        return self._claimed.is_set()

    async def wait_announced(self) -> None:
        """Returns when the others can see this pool, or soon if the node does not answer."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._claimed.wait(), _START_WAIT_S)

    async def answer_forever(self) -> None:
        """Makes the first claim, and another one after each release of a peer."""
        while True:
            with contextlib.suppress(TenureError):  # the next watch begins with ListAgain
                async with self._client.watch(prefix=POOL_PREFIX) as changes:
                    async for change in changes:
                        if isinstance(change, ListAgain):
                            await self._claim()
                            await self._on_return()
                        elif change.kind is ChangeKind.RELEASED:
                            if change.index >= self._claimed_index:
                                await self._claim()
            with contextlib.suppress(TenureError):  # without a watch, it answers unasked
                await self._claim()
            await asyncio.sleep(_CHECK_S)

    async def reclaim_forever(self) -> None:
        """Claims the lease again after an outage that outlasted it."""
        while True:
            await asyncio.sleep(_CHECK_S)
            if not self._keeper.holds(self._key):
                with contextlib.suppress(TenureError):
                    await self._claim()
                    await self._on_return()

    def ignore_other_backends(self) -> None:
        """From now on, a pool does not count as serving if it has another scope, or the engine of
        another machine."""
        self._counts_other_backends = False

    async def on_other_machines(self) -> set[str]:
        """The owners of the pools that have a local backend, like this one, but elsewhere."""
        if self._boot_id is None:
            return set()
        leases = self._client.leases(prefix=_MACHINE_PREFIX)
        return {one.owner async for one in leases if one.meta != self._boot_id}

    async def withdraw(self, answer_ms: int) -> None:
        """Releases the lease. ``is_any_serving`` will wait ``answer_ms`` in all for new tokens."""
        self._answer_ms_left = min(answer_ms, _ANSWER_MS_MAX)
        old_tokens = set(await self._read_others())
        try:
            if not self._keeper.holds(self._key):
                await self._claim()
        except UnavailableError as error:
            if error.status != "LIMIT":
                raise
        if await self._keeper.release(self._key):  # else nobody was asked, and any lease counts
            self._old_tokens = old_tokens
        if self._boot_id is not None:
            with contextlib.suppress(TenureError):  # its TTL ends it
                await self._keeper.release(self._machine_key)

    async def is_any_serving(self) -> bool:
        """Call it after ``withdraw``. An outage does not use up the others' time to answer."""
        others = await self._read_others()
        while others and others.keys() <= self._old_tokens and self._answer_ms_left > 0:
            began_ns = now_ns()
            await asyncio.sleep(_POLL_MS / 1000)
            others = await self._read_others()
            self._answer_ms_left -= min((now_ns() - began_ns) // NS_PER_MS, _POLL_MS_MAX)
            if others and others.keys() <= self._old_tokens and self._answer_ms_left <= 0:
                self.dead_owners.update(others.values())
                owners = ", ".join(others.values())
                _log.warning("these pools do not answer, and count as dead: %s", owners)
        return not others.keys() <= self._old_tokens

    async def is_retired(self, revision: bytes | None) -> bool:
        """True if no pool has that revision any more. One that was killed counts for its TTL."""
        if self.revision in (None, revision):
            return False
        pools = self._client.leases(prefix=POOL_PREFIX)
        return revision not in [pool.identity async for pool in pools]

    async def _read_others(self) -> dict[int, str]:
        """The owners of the other pools' leases, by token."""
        leases = self._client.leases(prefix=POOL_PREFIX)
        others = [one async for one in leases if one.key != self._key]
        if others and not self._counts_other_backends:
            self._elsewhere |= await self.on_other_machines()
            others = list(filter(self._has_same_backend, others))
        return {one.token: one.owner for one in others}

    def _has_same_backend(self, pool: Lease) -> bool:
        _, _, scope = (pool.meta or b"").partition(b"@")
        return scope == self._scope and pool.owner not in self._elsewhere

    async def _claim(self) -> None:
        """The machine comes first, so that nobody sees the pool without it."""
        if self._boot_id is not None and not self._keeper.holds(self._machine_key):
            with contextlib.suppress(UnavailableError):  # a full table must not hide the pool
                await self._keeper.claim(self._machine_key, ttl_ms=self._ttl_ms, meta=self._boot_id)
        meta = await self._meta() + b"@" + self._scope
        outcome = await self._keeper.claim(
            self._key, ttl_ms=self._ttl_ms, meta=meta, identity=self.revision
        )
        self._claimed_index = outcome.position.index
        self._claimed.set()


def _read_boot_id() -> bytes | None:
    try:
        return _BOOT_ID.read_bytes().strip()
    except OSError:  # not Linux
        return None


def own_meta(pool: Lease) -> bytes:
    """What that pool gave ``Peers`` as ``meta``."""
    return (pool.meta or b"").partition(b"@")[0]
