"""DeerFlow's ownership store over a `tenure.Client`: the part of ``tenure.deerflow`` that imports
DeerFlow, apart from it so that the rest can be imported anywhere.

What each call means is DeerFlow's contract, restated in tests/test_store_contract.py. A definite
answer is returned; whatever leaves it open raises DeerFlow's own ``OwnershipBackendError``, so that
its callers fail closed. The client knows nothing of DeerFlow.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, NoReturn

from tenure._internal.protocol.rules import DEADLINE_MS_MIN
from tenure._internal.rpc.default_namespace import NOT_GIVEN
from tenure._internal.rpc.process import NS_PER_MS, now_ns
from tenure.client import Client
from tenure.deerflow._breaker import Breaker
from tenure.duration import Duration, to_ms
from tenure.errors import InvalidError, TenureError, UnknownError
from tenure.results import Kind, Outcome, State

logger = logging.getLogger(__name__)

if TYPE_CHECKING:
    from tenure.deerflow._shape import OwnershipBackendError, RenewOutcome, SandboxOwnershipStore
else:
    try:  # from the provider, which catches these classes wherever DeerFlow defines them
        from deerflow.community.aio_sandbox.aio_sandbox_provider import (
            OwnershipBackendError,
            RenewOutcome,
            SandboxOwnershipStore,
        )
    except ModuleNotFoundError as missing:
        # Only this kind: any other ImportError may be of a DeerFlow that is being imported.
        logger.warning(
            "DeerFlow cannot be imported here (%s); the store uses Tenure's own RenewOutcome and "
            "OwnershipBackendError, which DeerFlow would not recognise",
            missing,
        )
        from tenure.deerflow._shape import (
            OwnershipBackendError,
            RenewOutcome,
            SandboxOwnershipStore,
        )

CALL_MS_MAX = 5000
"""One call in all. DeerFlow waits 12 s for a teardown's last refresh and its release together."""

CALL_MS_MIN = 200

CALL_OVERRUN_MS = 100
"""What a client's call may last beyond its deadline; the deadline is that much shorter, so that a
call really ends within the time that is promised here."""

TTL_MS_MIN = 10
TTL_MS_MAX = 24 * 60 * 60 * 1000

_RENEWED = {
    Kind.RENEWED: RenewOutcome.RENEWED,
    Kind.LAPSED: RenewOutcome.LAPSED,
    Kind.LOST: RenewOutcome.LOST,
}


def _invalid(field: str, value: object, rule: str) -> InvalidError:
    shown = repr(value)
    shown = shown if len(shown) <= 40 else f"{shown[:37]}..."
    return InvalidError(
        f"{field} {rule}, got: {shown}", status="INVALID", field=field, value=shown, rule=rule
    )


def ttl_ms_of(ttl_seconds: float | timedelta) -> int:
    """Milliseconds of a TTL as DeerFlow configures it, cut to whole ones.

    Raises:
        InvalidError: not a finite number, or outside what a node takes: better no gateway than one
            that starts and then fails every take.
    """
    rule = f"must be a finite number of seconds in {TTL_MS_MIN / 1000}..{TTL_MS_MAX // 1000}"
    if isinstance(ttl_seconds, timedelta):
        ttl_seconds = ttl_seconds.total_seconds()
    if isinstance(ttl_seconds, bool) or not isinstance(ttl_seconds, (int, float)):
        raise _invalid("ttl_seconds", ttl_seconds, rule)
    if abs(ttl_seconds) > TTL_MS_MAX or not math.isfinite(ttl_seconds):
        raise _invalid("ttl_seconds", ttl_seconds, rule)
    ttl_ms = max(1, int(ttl_seconds * 1000))
    if not TTL_MS_MIN <= ttl_ms <= TTL_MS_MAX:
        raise _invalid("ttl_seconds", ttl_seconds, rule)
    return ttl_ms


class RaftOwnershipStore(SandboxOwnershipStore):
    """Which gateway answers for which sandbox, kept in a Tenure cluster.

    Construction connects to nothing. Calls block, at most ``deadline_ms`` in all, and may come from
    any thread, from signal handlers and after a fork. Once they have waited that long without an
    answer, they fail at once until the cluster is back; a ``take`` or ``release`` may still wait.

    Args:
        owner_id: this gateway instance; other text than any other instance's, 1..255 bytes.
        socket_path: the node's socket, such as ``/run/tenure/api.sock``, or a ``tenure://`` URL.
        ttl_seconds: how long a lease lives that is not renewed: 0.01 s .. 24 h.
        namespace: leases of different namespaces never meet: 1..64 bytes of ``[a-z0-9._:-]``.
        deadline_ms: longest duration of one call, with connecting and every retry: 200..5000.

    Raises:
        InvalidError: (a ValueError) a parameter breaks a rule; it names field, value and rule.

    Every other method raises DeerFlow's ``OwnershipBackendError`` where the answer is not known:
    nobody listens on the socket, no leader in time, an answer that does not come, a sandbox id that
    a node refuses. Its ``__cause__`` is the `tenure.TenureError` with the exact status. So it does
    where the lease that was granted or renewed has ended before the answer was read.
    """

    supports_cross_process = True

    def __init__(
        self,
        *,
        owner_id: str,
        socket_path: str,
        ttl_seconds: float | timedelta,
        namespace: str = NOT_GIVEN,
        deadline_ms: Duration = CALL_MS_MAX,
    ) -> None:
        deadline_ms = to_ms(deadline_ms)
        if isinstance(deadline_ms, bool) or not isinstance(deadline_ms, int) or not (
            CALL_MS_MIN <= deadline_ms <= CALL_MS_MAX
        ):
            rule = f"must be a whole number of milliseconds in {CALL_MS_MIN}..{CALL_MS_MAX}"
            raise _invalid("deadline_ms", deadline_ms, rule)
        if not isinstance(owner_id, str):
            raise _invalid("owner_id", owner_id, "must be a string")
        self._ttl_ms = ttl_ms_of(ttl_seconds)
        self._owner_id = owner_id
        self._client = Client(
            socket_path,
            namespace=namespace,
            owner=owner_id,
            deadline_ms=deadline_ms - CALL_OVERRUN_MS,
        )
        self._breaker = Breaker(self._client, self._ttl_ms)

    @property
    def owner_id(self) -> str:
        """This instance, as leases name it."""
        return self._owner_id

    def take(self, sandbox_id: str) -> bool:
        """Makes it ours, also from a live peer. False: it is being torn down, by whomever."""
        try:
            outcome = self._resolve(
                "take",
                partial(self._client.take, sandbox_id, ttl_ms=self._ttl_ms),
                partial(self._take_again, sandbox_id, now_ns()),
            )
        except TenureError as error:
            _raise_unknown("take", sandbox_id, error)
        return _is_granted(outcome, "take", (Kind.TEARDOWN,))

    def claim(self, sandbox_id: str, *, for_destroy: bool = False) -> bool:
        """Makes it ours if nobody else has it, ``for_destroy`` as a teardown that nobody may take.

        False: a peer has it, or without ``for_destroy`` we are tearing it down ourselves.
        """
        try:
            with self._breaker.guard("claim") as left_ms:
                outcome = self._client.claim(
                    sandbox_id, ttl_ms=self._ttl_ms, destroy=bool(for_destroy), deadline_ms=left_ms
                )
        except TenureError as error:
            _raise_unknown("claim", sandbox_id, error)
        return _is_granted(outcome, "claim", (Kind.HELD, Kind.TEARDOWN))

    def renew(self, sandbox_id: str) -> RenewOutcome:
        """Prolongs our lease. LAPSED: nobody has it. LOST: a peer's, or a teardown, also our own.

        Never makes a lease; turning LAPSED into a claim is the caller's decision.
        """
        try:
            with self._breaker.guard("renew", renews=sandbox_id) as left_ms:
                outcome = self._client.renew(sandbox_id, ttl_ms=self._ttl_ms, deadline_ms=left_ms)
        except TenureError as error:
            _raise_unknown("renew", sandbox_id, error)
        if outcome.kind not in _RENEWED:
            _raise_unexpected("renew", outcome)
        _check_lasts("renew", outcome)
        return _RENEWED[outcome.kind]

    def release(self, sandbox_id: str) -> None:
        """Ends our lease in either state; somebody else's, or none, is left as it is."""
        self._breaker.forget(sandbox_id)
        try:
            outcome = self._resolve(
                "release",
                partial(self._client.release, sandbox_id),
                lambda left_ms: self._client.release(sandbox_id, deadline_ms=left_ms()),
            )
        except TenureError as error:
            _raise_unknown("release", sandbox_id, error)
        if outcome.kind not in (Kind.RELEASED, Kind.NOT_OWNER):
            _raise_unexpected("release", outcome)

    def owner(self, sandbox_id: str) -> str | None:
        """Who has it, also if it is being torn down; None: nobody. Sees every earlier write."""
        try:
            with self._breaker.guard("owner") as left_ms:
                lease = self._client.owner(sandbox_id, deadline_ms=left_ms)
        except TenureError as error:
            _raise_unknown("owner", sandbox_id, error)
        return None if lease is None else lease.owner

    def close(self) -> None:
        """Closes idle connections. Leases stay, and a later call connects again."""
        self._breaker.reset()
        self._client.close()

    def _resolve(
        self,
        verb: str,
        call: Callable[..., Outcome],
        again: Callable[[Callable[[], int]], Outcome | None],
    ) -> Outcome:
        """Makes the call. If a failover leaves it UNKNOWN, ``again`` goes on in the time that is
        left, or returns None if it cannot. The client has ruled out a late first call by then."""
        end_ns = now_ns() + self._client.deadline_ms * NS_PER_MS

        def left_ms() -> int:
            return max((end_ns - now_ns()) // NS_PER_MS, DEADLINE_MS_MIN)

        with self._breaker.guard(verb) as first_ms:
            try:
                return call(deadline_ms=first_ms)
            except UnknownError as error:
                unknown = error
            while self._client._core._pool.remote is not None and left_ms() > DEADLINE_MS_MIN:
                try:
                    outcome = again(left_ms)
                except UnknownError:
                    continue
                except TenureError:
                    break
                if outcome is None:
                    break
                return outcome
            raise unknown

    def _take_again(
        self, sandbox_id: str, began_ns: int, left_ms: Callable[[], int]
    ) -> Outcome | None:
        """Finishes a take that may have been done, without taking the key back from a peer that
        has got it from us since. Returns None if such a peer may have it."""
        client = self._client
        outcome = client.claim(sandbox_id, ttl_ms=self._ttl_ms, deadline_ms=left_ms())
        if outcome.kind is not Kind.HELD or outcome.holder is None:
            return outcome
        if outcome.holder.state is State.DEL:
            return replace(outcome, kind=Kind.TEARDOWN)
        lease = client.owner(sandbox_id, deadline_ms=left_ms())
        if lease is not None:
            # The cluster's clock may stand still, but it never runs more than 1 % fast.
            elapsed_ms = (now_ns() - began_ns) * 101 // 100 // NS_PER_MS + 1
            if lease.position.clock_ms - lease.since_ms <= elapsed_ms:
                return None
        return client.take(sandbox_id, ttl_ms=self._ttl_ms, deadline_ms=left_ms())


def _is_granted(outcome: Outcome, verb: str, refusals: tuple[Kind, ...]) -> bool:
    if outcome.kind is Kind.GRANTED:
        _check_lasts(verb, outcome)
        return True
    if outcome.kind not in refusals:
        _raise_unexpected(verb, outcome)
    return False


def _raise_unknown(verb: str, sandbox_id: str, error: TenureError) -> NoReturn:
    raise OwnershipBackendError(
        f"tenure could not {verb} sandbox {sandbox_id!r}: {error.code} ({error.status}): {error}"
    ) from error


def _check_lasts(verb: str, outcome: Outcome) -> None:
    """A process that was stopped during a call may read of a lease that somebody else has by now.
    """
    if outcome.deadline_ns is not None and now_ns() >= outcome.deadline_ns:
        raise OwnershipBackendError(
            f"the answer to {verb} of sandbox {outcome.key!r} arrived too late: the lease had "
            "already expired; retry, and raise the TTL if this process is often paused"
        )


def _raise_unexpected(verb: str, outcome: Outcome) -> NoReturn:
    """An outcome outside DeerFlow's contract says nothing that its callers could act upon."""
    raise OwnershipBackendError(
        f"tenure answered {verb} of sandbox {outcome.key!r} with {outcome.kind.value}, which "
        "DeerFlow has no result for; check that nothing else writes to this namespace"
    )
