"""DeerFlow's ledger of E2B capacity, on permits: at most ``hard_limit`` sandboxes in a deployment.

The ledger is a namespace of its own, with one owner that all gateways share:

    limit     its identity is the hard limit; it is created first, and so expires first
    counted   its metadata is the epoch of the last complete inventory
    r:TOKEN   a reservation, whose permit on ``slots`` was granted within the limit
    s:ID      a sandbox, whose permit has no limit; its metadata says since when it is missing

An *epoch* is the token of ``limit`` with the cluster's id and generation. So a new one begins
whenever slots may have been lost: by a purge, by expiry, or by a restore or recovery. The ledger is
ready once it has been counted in the present epoch.

In DeerFlow's ledger time alone frees no slot, so the leases have the longest TTL and each
``reconcile`` renews them. A method takes several calls. They are ordered so that a crash between
two of them counts too much, never too little. This module imports nothing of DeerFlow.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from tenure._internal.protocol import rules
from tenure.client import Client
from tenure.deerflow._breaker import Breaker
from tenure.errors import TenureError
from tenure.results import Kind, Lease, Outcome, Permit

OWNER = "deerflow-e2b-capacity"

ReserveStatus = Any  # DeerFlow's enum

_TTL_MS = rules.TTL_MS_MAX
_SLOTS = "slots"
_MISSING = b"missing since "
_SUFFIX = ":e2b-capacity"


def namespace_of(key_prefix: str) -> str:
    """DeerFlow's key of the ledger. One that is too long is cut, and made unique by a digest."""
    prefix = key_prefix.rstrip(":")
    room = rules.NAMESPACE_LEN_MAX - len(_SUFFIX)
    if len(prefix) > room:
        prefix = prefix[: room - 16] + hashlib.sha256(prefix.encode()).hexdigest()[:16]
    return prefix + _SUFFIX


class CapacityLedger:
    """Has the methods of DeerFlow's ``RedisE2BCapacityStore``. Making one connects to nothing.

    Args:
        client: with ``OWNER``, and the namespace that ``namespace_of`` gives.
        status, error: DeerFlow's ``ReserveStatus`` and ``CapacityBackendError``. The error is
            raised wherever the answer is not known, so that the gateway creates no sandbox.
    """

    def __init__(
        self,
        client: Client,
        *,
        hard_limit: int,
        key_prefix: str,
        status: Callable[[str], ReserveStatus],
        error: type[Exception],
    ) -> None:
        rules.check_number("hard_limit", hard_limit, 1, rules.U32_MAX, rules.RULE_WEIGHT)
        self._client = client
        self._breaker = Breaker(client, _TTL_MS)
        self._hard_limit = hard_limit
        self._status = status
        self._error = error
        self.key = key_prefix.rstrip(":") + _SUFFIX  # DeerFlow labels its sandboxes with it.

    def revision(self) -> int:
        """A number that changes with every reservation and sandbox."""
        with self._failing_as("read"):
            return _digest(self._epoch(self._open()), self._slots())

    def reserve(self, token: str) -> ReserveStatus:
        """GRANTED, FULL or NOT_READY. Repeating it with the same token takes no second slot."""
        if not token:
            raise ValueError("token must not be empty")
        with self._failing_as("reserve"):
            if (epoch := self._counted_epoch()) is None:
                return self._status("NOT_READY")
            permit = Permit(_SLOTS, limit=self._hard_limit)
            outcome = self._client.claim(f"r:{token}", ttl_ms=_TTL_MS, permits=[permit])
            if outcome.kind is Kind.FULL:
                return self._status("FULL")
            self._expect_ok(outcome)
            # If the ledger lost slots just before the claim, the room that it found is not real.
            if self._counted_epoch() != epoch:
                self._client.release(outcome.key, if_token=outcome.token)
                return self._status("NOT_READY")
            return self._status("GRANTED")

    def track(self, sandbox_id: str, *, reservation_token: str | None = None) -> None:
        """Counts a sandbox that exists, in place of its reservation. It is never refused."""
        if not sandbox_id:
            raise ValueError("sandbox_id must not be empty")
        with self._failing_as("track"):
            self._open()
            self._track(sandbox_id, self._client.owner(f"s:{sandbox_id}"), reservation_token)

    def release(self, sandbox_id: str) -> None:
        """Frees the slot of a sandbox that is gone."""
        if sandbox_id:
            with self._failing_as("release"):
                self._check(self._client.owner("limit"))
                self._client.release(f"s:{sandbox_id}")

    def reconcile(
        self,
        *,
        expected_revision: int,
        remote_sandboxes: Mapping[str, str | None],
        complete: bool,
        reservation_max_age_ms: int,
    ) -> bool:
        """Applies an inventory, which maps sandbox ids to their reservations. False: the ledger
        has changed since ``expected_revision``, so the inventory may be out of date."""
        with self._failing_as("reconcile"):
            limit = self._check(self._client.owner("limit"))
            if limit is None:
                return False
            self._client.renew_all(ttl_ms=_TTL_MS)
            slots, epoch = self._slots(), self._epoch(limit)
            if _digest(epoch, slots) != expected_revision:
                return False
            for sandbox_id, token in remote_sandboxes.items():
                reservation = None if slots.pop(f"r:{token}", None) is None else token
                self._track(sandbox_id, slots.pop(f"s:{sandbox_id}", None), reservation)
            if complete:
                for lease in slots.values():
                    self._age(lease, reservation_max_age_ms)
                if self._counted_epoch() != epoch:
                    self._expect_ok(self._client.claim("counted", ttl_ms=_TTL_MS, meta=epoch))
            return True

    def close(self) -> None:
        """Closes idle connections. The ledger stays."""
        self._breaker.reset()
        self._client.close()

    def check_cluster(self) -> None:
        """Raises DeniedError if this client may not write the ledger. It changes no lease."""
        self._client.withdraw(_SLOTS)

    @contextlib.contextmanager
    def _failing_as(self, verb: str) -> Iterator[None]:
        try:
            with self._breaker.guard(verb):
                yield
        except TenureError as cause:
            raise self._error(
                f"tenure could not {verb} E2B capacity: {cause.code} ({cause.status}): {cause}"
            ) from cause

    def _open(self) -> Lease:
        """The lease ``limit``, which is created if it is absent. Unlike a claim, a re-establishment
        keeps the token if another gateway was faster, and so keeps the ledger ready."""
        while (limit := self._check(self._client.owner("limit"))) is None:
            identity = b"%d" % self._hard_limit
            self._expect_ok(
                self._client.renew("limit", ttl_ms=_TTL_MS, reestablish=True, identity=identity)
            )
        return limit

    def _check(self, limit: Lease | None) -> Lease | None:
        if limit is not None and limit.identity != b"%d" % self._hard_limit:
            stored = rules.escape(limit.identity or b"")
            raise self._error(
                "E2B capacity configuration mismatch: this gateway has hard_limit="
                f"{self._hard_limit}, and the ledger has {stored}; to change it, stop all gateways "
                f"and purge the namespace {self._client.namespace}"
            )
        return limit

    def _epoch(self, limit: Lease) -> bytes:
        """A restore changes the cluster's id, and a recovery its generation."""
        cluster = self._client.hello().values
        return f"{limit.token} {cluster['cluster_id']} {cluster['generation']}".encode()

    def _counted_epoch(self) -> bytes | None:
        """The epoch if the ledger is ready. The cluster's id is read last, so that no restore can
        hide behind the leases."""
        limit, counted = self._client.owners(["limit", "counted"])
        self._check(limit)
        if limit is None or counted is None or counted.meta != self._epoch(limit):
            return None
        return counted.meta

    def _slots(self) -> dict[str, Lease]:
        return {one.key: one for one in self._client.leases() if one.key.startswith(("r:", "s:"))}

    def _track(self, sandbox_id: str, lease: Lease | None, reservation: str | None) -> None:
        """The reservation ends last: in between, another gateway must not find its slot free."""
        if lease is None:
            # The node never takes a re-establishment back, as it would a claim whose reply is lost.
            key, permits = f"s:{sandbox_id}", [Permit(_SLOTS)]
            self._expect_ok(
                self._client.renew(key, ttl_ms=_TTL_MS, reestablish=True, permits=permits)
            )
        elif lease.meta:
            self._mark(lease, b"")
        if reservation:
            self._client.release(f"r:{reservation}")

    def _age(self, lease: Lease, max_age_ms: int) -> None:
        """Marks a slot that a complete inventory lacks, and frees it if that is so for too long.
        The token spares a sandbox that was tracked meanwhile."""
        clock_ms, since_ms = lease.position.clock_ms, lease.since_ms
        if lease.key.startswith("s:"):
            mark = (lease.meta or b"").removeprefix(_MISSING)
            if not mark.isdigit():
                self._mark(lease, _MISSING + b"%d" % clock_ms)
                return
            since_ms = int(mark)
        if clock_ms - since_ms >= max_age_ms:
            self._client.release(lease.key, if_token=lease.token)

    def _mark(self, lease: Lease, meta: bytes) -> None:
        permits = [Permit(_SLOTS)]
        self._expect_ok(self._client.claim(lease.key, ttl_ms=_TTL_MS, meta=meta, permits=permits))

    def _expect_ok(self, outcome: Outcome) -> None:
        if not outcome.ok:
            raise self._error(
                f"tenure answered {outcome.kind.value} for the key {outcome.key!r} of the E2B "
                f"ledger; check that nothing else writes to the namespace {self._client.namespace}"
            )


def _digest(epoch: bytes, slots: Mapping[str, Lease]) -> int:
    listed = [epoch, *((lease.key, lease.token) for lease in slots.values())]
    return int.from_bytes(hashlib.sha256(repr(listed).encode()).digest()[:7], "big")
