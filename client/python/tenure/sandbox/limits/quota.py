"""Counts the sandboxes of all gateways, for ``fleet_capacity`` and ``user_capacity``.

Each sandbox has a *slot*: the lease ``slot/ID``, with a permit on ``quota/user/USER`` and one on
``quota/fleet``. It is acquired within the limits before the create, and released after the stop.

The permits are not on the sandbox's own lease, because that lease ends while the sandbox still
runs: when a gateway dies, when a stop fails, and when a sandbox is left to another gateway. All
gateways share the slots' owner, so any of them can renew one, and its TTL outlasts an adoption.

Slots cost one more write for each create, each stop, and each takeover from another gateway.

The count is too low in two cases:

- A create times out while its gateway cannot write to the cluster, and then an acquire of the same
  thread fails on another gateway. That gateway does not know of the create, and may free the slot.
- An orphan's slot expires. The sandbox counts for the fleet again once it is adopted, and for its
  user from its next turn.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
from collections.abc import Iterable
from itertools import batched

from tenure import Blocked, Kind, Outcome, Permit, TenureError, aio
from tenure.sandbox import _log
from tenure.sandbox.backend import CHECK_TIMEOUT_MS, BoundedBackend
from tenure.sandbox.config import DAY_MS, Config
from tenure.sandbox.errors import CapacityError
from tenure.sandbox.health import RECORD_OWNER
from tenure.sandbox.layout import user_key
from tenure.sandbox.leave.handover import BATCH_COUNT
from tenure.sandbox.registry import Entry, Registry
from tenure.sandbox.turn import has_turns_elsewhere

SLOT_PREFIX = "slot/"
FLEET_KEY = "quota/fleet"


class _State(enum.Enum):
    TAKEN = enum.auto()  # a sandbox may count on it, or the acquire has none
    ASKED = enum.auto()  # the request is sent, and its answer may be lost
    EMPTY = enum.auto()  # no sandbox counts on it
    FILLING = enum.auto()  # it was empty when the acquire's create began


class Slot:
    """What one acquire knows of its slot. An acquire that fails frees it only if it is unused."""

    _state = _State.TAKEN

    @property
    def is_unused(self) -> bool:
        return self._state in (_State.ASKED, _State.EMPTY)

    def note_predecessor_gone(self, has_successor: bool) -> None:
        self._state = _State.TAKEN if has_successor else _State.EMPTY

    def ask(self) -> None:
        self._state = _State.EMPTY if self.is_unused else _State.ASKED

    def note_granted(self, is_new: bool) -> None:
        """A slot that existed already may be that of an earlier create that is still under way."""
        if self._state is _State.ASKED:
            self._state = _State.EMPTY if is_new else _State.TAKEN

    def begin_create(self) -> None:
        self._state = _State.FILLING if self.is_unused else _State.TAKEN

    def note_nothing_created(self) -> None:
        if self._state is _State.FILLING:
            self._state = _State.EMPTY

    def leave_alone(self) -> None:
        self._state = _State.TAKEN


class Quota:
    """The slots. A pool that has neither limit makes no call here."""

    def __init__(self, client: aio.Client, registry: Registry, config: Config) -> None:
        self._client = client
        self._registry = registry
        self._config = config
        # Adoption takes up to TTL + grace + one interval. The second TTL covers the renewals just
        # before and after it.
        ttl_ms = 2 * config.ttl_ms + config.grace_ms + config.reconcile_interval_ms
        self.ttl_ms = min(ttl_ms, DAY_MS)
        self.is_on = config.fleet_capacity is not None or config.user_capacity is not None

    async def ask(self, sandbox_id: str, user: str, wait_ms: int) -> Outcome:
        """Asks for the slot of a new sandbox. A refusal keeps its place until ``withdraw``.

        The user's permit comes first, so that a user at her own limit holds up nobody else.
        """
        permits = [
            Permit(_key_of(user), limit=self._config.user_capacity),
            Permit(FLEET_KEY, limit=self._config.fleet_capacity),
        ]
        return await self._client.acquire(
            SLOT_PREFIX + sandbox_id,
            ttl_ms=self.ttl_ms,
            wait_ms=wait_ms,
            permits=permits,
            stay=True,
            owner=RECORD_OWNER,
        )

    async def withdraw(self, sandbox_id: str) -> None:
        with contextlib.suppress(TenureError):  # the ticket's TTL ends it
            await self._client.withdraw(SLOT_PREFIX + sandbox_id, owner=RECORD_OWNER)

    def refusal(self, blocked: Blocked, user: str) -> CapacityError:
        """The error that names the limit which was reached."""
        is_fleet = blocked.key == FLEET_KEY
        setting = "fleet_capacity" if is_fleet else "user_capacity"
        whose = "the fleet" if is_fleet else f"the user {user[:200]!r}"
        source = "" if blocked.limit == getattr(self._config, setting) else "another gateway's "
        noun = "sandbox" if blocked.used == 1 else "sandboxes"
        queue = f" and {blocked.waiting} earlier in the queue" if blocked.waiting else ""
        return CapacityError(
            f"{whose} has {blocked.used} {noun}, with {source}{setting} at {blocked.limit}{queue}; "
            f"release one, or raise {setting} or "
            f"acquire_timeout_ms ({self._config.acquire_timeout_ms})",
            detail=setting,
        )

    async def count(self, entry: Entry, user: str | None) -> int | None:
        """Gives a sandbox that exists a slot, whatever the limits say. Returns the slot's token."""
        keys = [FLEET_KEY] if user is None else [_key_of(user), FLEET_KEY]
        outcome = await self._client.claim(
            SLOT_PREFIX + entry.instance.id,
            ttl_ms=self.ttl_ms,
            permits=[Permit(key) for key in keys],
            owner=RECORD_OWNER,
        )
        entry.user = user
        return outcome.token

    async def has_slot(self, sandbox_id: str) -> bool:
        return await self._client.owner(SLOT_PREFIX + sandbox_id) is not None

    async def expect(self, sandbox_id: str) -> None:
        """Keeps the place of a create that may still take effect. A record tells the other
        gateways, which find no sandbox. Call it before the acquire's turn ends."""
        self._registry.expect(sandbox_id, self.ttl_ms)
        if self.is_on:
            with contextlib.suppress(TenureError):  # the caller reports the create's error
                key = _expected_key(sandbox_id)
                await self._client.claim(key, ttl_ms=self.ttl_ms, owner=RECORD_OWNER)

    async def note_created(self, sandbox_id: str) -> None:
        """An earlier create without an answer can no longer add a sandbox of that id."""
        if self.is_on:
            with contextlib.suppress(TenureError):  # its TTL ends the record
                await self._client.release(_expected_key(sandbox_id), owner=RECORD_OWNER)

    async def release(self, sandbox_id: str, token: int | None = None) -> None:
        """Frees the slot of a sandbox that has been stopped."""
        if self.is_on:
            with contextlib.suppress(TenureError):  # nobody renews it, so its TTL ends it
                key = SLOT_PREFIX + sandbox_id
                await self._client.release(key, if_token=token, owner=RECORD_OWNER)

    async def release_unused(self, sandbox_id: str, backend: BoundedBackend) -> None:
        """Frees the slot of a sandbox that was not found, unless another gateway is about to create
        it. That gateway either has its turn already, or will change the slot's token. If it has
        taken the sandbox's lease, it may also have finished, which only the backend can tell.
        If its create has had no answer, it has left a record before its turn ended."""
        if self.is_on:
            with contextlib.suppress(TenureError):
                slot = await self._client.owner(SLOT_PREFIX + sandbox_id)
                if slot is None or await has_turns_elsewhere(self._client, sandbox_id):
                    return
                if await self._client.owner(_expected_key(sandbox_id)) is not None:
                    return
                is_ours = self._registry.keeper.holds(sandbox_id)
                if is_ours or await backend.find(sandbox_id, CHECK_TIMEOUT_MS) is None:
                    await self.release(sandbox_id, slot.token)

    async def renew_forever(self) -> None:
        """Has its own timer, so that a backend that hangs lapses no slot."""
        while self.is_on:
            await asyncio.sleep(self._config.ttl_ms / 3 / 1000)
            try:
                await self.renew()
            except TenureError as error:
                _log.warning("cannot renew the slots of the sandboxes: %s", error)

    async def renew(self, orphan_ids: Iterable[str] = ()) -> None:
        """Renews the slots of the sandboxes that this gateway knows or is creating, and of orphans
        that wait for room. One that it owns and that has no slot is counted from now on."""
        if not self.is_on:
            return
        registry = self._registry
        ids = list({*registry.entries, *registry.queues, *registry.stopping, *orphan_ids})
        lapsed = []
        for batch in batched(ids, BATCH_COUNT):
            keys = [SLOT_PREFIX + one for one in batch]
            outcomes = await self._client.renew_many(keys, ttl_ms=self.ttl_ms, owner=RECORD_OWNER)
            lapsed += [one.key for one in outcomes if one.kind is Kind.LAPSED]
        for key in lapsed:
            sandbox_id = key.removeprefix(SLOT_PREFIX)
            entry = registry.entries.get(sandbox_id)
            if entry is not None and registry.owns(entry) and not registry.is_busy(sandbox_id):
                token = await self.count(entry, entry.user)
                if sandbox_id not in registry.entries and not registry.is_busy(sandbox_id):
                    await self.release(sandbox_id, token)  # it was stopped during the claim


def _expected_key(sandbox_id: str) -> str:
    return f"ready/{sandbox_id}/expected/create"


def _key_of(user: str) -> str:
    return f"quota/user/{user_key(user)}"
