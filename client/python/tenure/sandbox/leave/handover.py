"""What a pool tells the next owner of a sandbox that it leaves running.

Before it releases the lease, it writes the *idle record* ``idle/ID``. The record says for how long
the sandbox has been idle, so that the next owner does not restart that clock. It also shows that
the owner left on purpose, so nobody who must stop the sandbox has to wait for the grace.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import batched

from tenure import Item, Lease, TenureError, aio, now_ns
from tenure.sandbox.config import DAY_MS
from tenure.sandbox.health import RECORD_OWNER
from tenure.sandbox.leave.peers import Peers
from tenure.sandbox.registry import NS_PER_MS, Entry

_PREFIX = "idle/"
# The incarnation, the idle time in ms, and who is to stop the sandbox. A default exit writes "last"
# with a zero before the time. Pools of 0.15.0 read and write that form, and ignore any other word.
_META = re.compile(rb"(\S+) (0?)(\d+) (last|release)")
BATCH_COUNT = 1000  # keys in one call


class Exit(Enum):
    """How a sandbox's owner has left. That decides which last pool stops the sandbox."""

    DEFAULT = "default"  # each one
    LAST = "last"  # each but one with stop=False
    RELEASE = "release"  # only one with stop="last"


@dataclass(frozen=True)
class Handover:
    """One idle record.

    Attributes:
        used_ns: when the sandbox's last turn ended, by this process's clock.
        written_ns: when the record was written, likewise.
    """

    sandbox_id: str
    incarnation: str
    token: int
    used_ns: int
    written_ns: int
    left_by: Exit


class Handovers:
    """The idle records of a namespace. A sandbox without one is an ordinary orphan."""

    def __init__(self, client: aio.Client, peers: Peers) -> None:
        self._client = client
        self._peers = peers

    async def write(self, entries: Sequence[Entry], left_by: Exit) -> None:
        """Call it while the leases are still held.

        After a failure, as at the cluster's limit on leases, the sandboxes are ordinary orphans:
        their idle clocks restart, and the last pool waits for the grace before it stops them.

        It asks the cluster which leases it still has. The keeper may have missed a takeover, and
        the record of a later owner must not be replaced.
        """
        with contextlib.suppress(TenureError):
            for batch in batched(entries, BATCH_COUNT):
                leases = await self._client.owners([entry.instance.id for entry in batch])
                items = [
                    _item_of(entry, left_by)
                    for entry, lease in zip(batch, leases)
                    if lease is not None and lease.owner == self._client.owner_id
                ]
                if items:
                    await self._client.claim_many(items, ttl_ms=DAY_MS, owner=RECORD_OWNER)

    async def read(self, sandbox_ids: Sequence[str]) -> dict[str, Handover]:
        """The records of those sandboxes, by id."""
        found: list[Handover] = []
        for batch in batched(sandbox_ids, BATCH_COUNT):
            found += _parse(await self._client.owners(map(idle_key, batch)))
        return {one.sandbox_id: one for one in found}

    async def read_all(self) -> list[Handover]:
        return list(_parse([lease async for lease in self._client.leases(prefix=_PREFIX)]))

    async def discard(self, sandbox_id: str) -> None:
        """For a sandbox that gets a turn."""
        with contextlib.suppress(TenureError):  # `prune` finds it
            await self._client.release(idle_key(sandbox_id), owner=RECORD_OWNER)

    async def prune(self, listed_ids: Collection[str], listed_ns: int) -> None:
        """Releases the records of sandboxes that have a new owner, or that the backend did not
        list at ``listed_ns``. Such a record remains if ``discard`` has failed.

        The list proves nothing while a pool of the fleet has the engine of another machine."""
        for batch in batched(await self.read_all(), BATCH_COUNT):
            is_whole = not await self._peers.on_other_machines()
            leases = await self._client.owners([one.sandbox_id for one in batch])
            outdated = [
                Item(idle_key(one.sandbox_id), one.token)
                for one, lease in zip(batch, leases)
                if (lease is not None and lease.token > one.token)
                or (is_whole and one.sandbox_id not in listed_ids and one.written_ns < listed_ns)
            ]
            if outdated:
                await self._client.release_many(outdated, owner=RECORD_OWNER)


def idle_key(sandbox_id: str) -> str:
    return _PREFIX + sandbox_id


def _item_of(entry: Entry, left_by: Exit) -> Item:
    if left_by is Exit.RELEASE and entry.is_inherited:
        left_by = Exit.DEFAULT
    idle_ms = 0 if entry.turns else (now_ns() - entry.used_ns) // NS_PER_MS
    ending = f"0{idle_ms} last" if left_by is Exit.DEFAULT else f"{idle_ms} {left_by.value}"
    meta = f"{entry.instance.incarnation} {ending}"
    return Item(idle_key(entry.instance.id), meta=meta.encode())


def _parse(records: Iterable[Lease | None]) -> Iterator[Handover]:
    """Nobody renews a record, so the part of its TTL that has passed is its age."""
    for record in records:
        if record is not None and (fields := _META.fullmatch(record.meta or b"")):
            written_ns = now_ns() - (record.ttl_ms - record.ms_left) * NS_PER_MS
            yield Handover(
                sandbox_id=record.key.removeprefix(_PREFIX),
                incarnation=fields[1].decode(errors="replace"),
                token=record.token,
                used_ns=written_ns - int(fields[3]) * NS_PER_MS,
                written_ns=written_ns,
                left_by=Exit.DEFAULT if fields[2] else Exit(fields[4].decode()),
            )
