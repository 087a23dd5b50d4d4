"""A distributed lock: wait for a key, renew it while the block runs, release it.

No two acquisitions share an owner at a time: each has the client's with a suffix. So the node
excludes threads and tasks of one client as it excludes other processes, and all wait in one queue.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import math
import threading
from collections import deque
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Callable, Coroutine, Literal, ParamSpec, TypeVar, overload

from tenure._internal.keeper.callers import Stack, caller_stack, find_caller
from tenure._internal.keeper.held import PAUSE_NS, Held, left_ms, logger
from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import Request
from tenure._internal.protocol.rules import WAIT_MS_MAX
from tenure._internal.rpc import answers
from tenure._internal.rpc.process import NEVER_NS, now_ns
from tenure._internal.rpc.runtime import try_spawn
from tenure._internal.rpc.session import NS_PER_MS, retryable
from tenure._internal.rpc.slots import Lane
from tenure._internal.rpc.threads import start_worker
from tenure.duration import Duration, to_ms
from tenure.errors import (
    LockLostError,
    LockNotHeldError,
    LockTimeoutError,
    TenureError,
    UnavailableError,
    UnknownError,
)
from tenure.results import Item, Kind, Outcome

if TYPE_CHECKING:
    from tenure._internal.rpc.client import BaseClient

_RULE_WAIT_MS = "must be a whole number of milliseconds, 0 or more, or None to wait for ever"
_RULE_TIMEOUT = "must be seconds or a timedelta, 0 or more, and goes with blocking=True only"

_JOIN_S = 1.0  # for a worker that has nothing left to do
_LEADERLESS = ("NO_LEADER", "NO_QUORUM")  # statuses of a node that is there
_RELEASE_PAUSE_NS = 1000 * NS_PER_MS
_CAUSE_MS = 500  # the deadline for asking why a lock was lost
_CAUSES = {
    "paused": "this process was paused, or its event loop blocked",
    "unreachable": "no node was reached that could renew it",
}
_asked_ns = deque([-NEVER_NS] * 20, 20)  # A process asks for at most so many causes in a second.

_P = ParamSpec("_P")
_T = TypeVar("_T")


class LockLease(Held):
    """One acquisition of a lock. It is renewed each third of its TTL until it is released."""

    _noun = "lock"
    _may_be_granted = False  # by an earlier claim than the one under way
    _is_inherited = False  # The owner may have an earlier lock's lease, and no claim has told yet.
    _on_lost: Callable[[Any], object] | None = None
    _thread: threading.Thread | None = None  # the worker of a blocking client
    _kind: object  # Equal for the locks that may take over each other's lease.
    _wrap: Callable[[LockLease], object]  # Makes the object that the program sees.

    @property
    def token(self) -> int:
        """The fencing token: larger than that of every earlier holder of the key."""
        return self.outcome.token or 0

    @property
    def owner(self) -> str:
        """Under which the cluster lists it: the client's owner, ``/lock-`` and a random suffix."""
        return self._owner

    async def release(self) -> None:
        """Gives the key back; if the node cannot be told within the client's deadline, a worker
        goes on trying. Raises LockLostError if it was lost before. Harmless a second time."""
        if self._is_ending or not self._ended.is_ours:
            return
        was_held, until_ns = self.holds(), self._until_ns
        self._note_deadline()
        on_lost = self._bind_on_lost()
        await self._end(None)
        # uWSGI may fork next, and its child hangs if a thread is still waiting for the GIL.
        if self._thread is not None and self._ended.is_open and self._ended.is_in_reach:
            if self._thread is not threading.current_thread():
                self._thread.join(_JOIN_S)
        answer = self._release_outcome
        if answer is not None and answer.kind is Kind.RELEASED:
            return  # the node still had our token, so nobody else had the key in between
        is_refused = answer is not None and not self._is_release_repeated and now_ns() < until_ns
        if is_refused or not was_held:
            if self._log_loss() and on_lost is not None:
                try:
                    await self._runtime.call(on_lost)
                except Exception as error:
                    self._runtime.report(error)
            holder = None if answer is None else answer.holder
            why = "it expired or was removed" if holder is None else f"{holder.owner} has it now"
            raise await self._explain_loss(
                f"the lock on {self._key!r} (token {self.token}) was lost before its release: "
                f"{'it was not renewed within its TTL' if answer is None else why}; "
                "another holder may have run at the same time"
            )

    async def _explain_loss(self, message: str) -> LockLostError:
        """Adds the cause. The node is asked only if it has just answered the release."""
        cause, taker = self._deadline_cause, None
        if self._release_outcome is not None and now_ns() - _asked_ns[0] > 1000 * NS_PER_MS:
            _asked_ns.append(now_ns())
            items = (Item(self._lease_key),)
            request = Request("describe", self._namespace, None, items, why_token=self.token)
            with contextlib.suppress(TenureError):
                page = await self._client._run(request, _CAUSE_MS, answers.description_page)
                for row in page.description.why.ended if page.description.why else ():
                    # A repeated release may have ended the lease itself.
                    if cause is None or row.get("cause") not in ("expired", "released"):
                        cause, taker = (str(row.get(n, "")) or None for n in ("cause", "taker"))
        if cause is not None:
            message += f" (cause: {_CAUSES.get(cause, cause)}{f' by {taker}' if taker else ''})"
        error = LockLostError(message)
        error.cause, error.taker = cause, taker
        return error

    async def begin(self, wait_ms: int | None, meta: bytes | None) -> None:
        """For the library. The caller does the waiting, so that it can be interrupted."""
        wait = self._client._pool.waits.of_caller(self._runtime)
        try:
            wait.depth += 1
            await self._claim(wait_ms, meta)
            wait.check()
            if self._runtime.is_event_loop:
                self._runtime.spawn(self._run, "tenure-lock", self._on_worker_end)
            else:
                self._thread = start_worker(self._run, "tenure-lock", self._on_worker_end)
        except BaseException:
            await self.abandon()
            raise
        finally:
            wait.depth -= 1

    async def _claim(self, wait_ms: int | None, meta: bytes | None) -> None:
        """A claim that does not wait comes first, and again after an error: so a node that stays
        away is reported, however long the caller would wait for the key."""
        end_ns = NEVER_NS if wait_ms is None else now_ns() + wait_ms * NS_PER_MS
        await self._claim_now(meta, end_ns)
        while not self.outcome.ok and (rest_ms := -((now_ns() - end_ns) // NS_PER_MS)) > 0:
            length_ms = None  # The client adds its deadline to a wait that is longer.
            if rest_ms <= self._client.deadline_ms:
                length_ms = min(rest_ms + self._client.deadline_ms, rules.DEADLINE_MS_MAX)
            # The wait may lose an answer and go on, so an interrupt has to release in any case.
            was_in_doubt, self._may_be_granted = self._may_be_granted, True
            try:
                await self._claim_once(meta, rest_ms, length_ms)
                self._may_be_granted = was_in_doubt
            except TenureError as error:
                if not retryable(error) and not isinstance(error, UnknownError):
                    raise
                await self._claim_now(meta, end_ns)
            if self.outcome.ok and not self.holds():
                await self._claim_now(meta, end_ns)
        if not self.outcome.ok:
            self._on_timeout()
            raise LockTimeoutError(
                f"could not lock {self._name_keys()} within {wait_ms} ms: "
                f"{self._explain_refusal()}; retry, or raise wait_ms"
            )

    def _on_timeout(self) -> None:
        if not self._may_be_granted:
            self._client._lock_owners.give(self._owner)

    def _name_keys(self) -> str:
        return repr(self._key)

    def _explain_refusal(self) -> str:
        holder = self.outcome.holder
        return self.outcome.kind.value if holder is None else f"{holder.owner} holds it"

    async def _claim_now(self, meta: bytes | None, wait_end_ns: int) -> None:
        """The time that a claim queues behind those of other locks counts against ``wait_ms`` and
        not against the client's deadline, so a crowd of waiters makes none of them fail. A caller
        that has said how long it waits, waits that long for a leader too."""
        while True:
            try:
                with self._client._pool.slot(Lane.LOCK) as slot:
                    await slot.wait(min(wait_end_ns, now_ns() + WAIT_MS_MAX * NS_PER_MS))
                    return await self._claim_until_answered(meta)
            except UnavailableError as error:
                if error.status not in _LEADERLESS or not now_ns() < wait_end_ns < NEVER_NS:
                    raise
            self._client._pool.waits.of_caller(self._runtime).check()

    async def _claim_until_answered(self, meta: bytes | None) -> None:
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

    async def _claim_once(
        self, meta: bytes | None, wait_ms: int | None, length_ms: int | None
    ) -> None:
        called_ns = now_ns()
        self.outcome, self._is_inherited = await self._ask(meta, wait_ms, length_ms), False
        if self.outcome.ok:
            self._note_claim(called_ns, self.outcome)

    async def _ask(self, meta: bytes | None, wait_ms: int | None, length_ms: int | None) -> Outcome:
        return await self._client.claim(
            self._key,
            ttl_ms=self._ttl_ms,
            wait_ms=wait_ms,
            meta=meta,
            namespace=self._namespace,
            owner=self._owner,
            deadline_ms=length_ms,
        )

    async def _run(self) -> None:
        if self._turn.acquire(blocking=False):
            await self._hold()
            if self._release_outcome is None:
                self._client._lock_owners.give(self._owner, self._kind)
                try_spawn(self._runtime, self._release_later, "tenure-release")
            elif not self._may_be_granted:
                self._client._lock_owners.give(self._owner)

    async def _release_later(self) -> None:
        """Goes on releasing for a TTL, or until the client is closed. A lock that takes over the
        owner meanwhile gets a new token, so this cannot end its lease."""
        end_ns = now_ns() + self._ttl_ms * NS_PER_MS
        while True:
            await self._runtime.sleep_until(now_ns() + _RELEASE_PAUSE_NS)
            if self._client._pool._is_closed or now_ns() >= end_ns:
                return
            try:
                await self._client.release(
                    self._lease_key,
                    if_token=self.token,
                    namespace=self._namespace,
                    owner=self._owner,
                )
                return
            except TenureError as error:
                if not isinstance(error, (UnavailableError, UnknownError)):
                    return

    async def _cancel_start(self, end_ns: int) -> None:
        await self._runtime.finish(self._give_up(end_ns))

    async def _give_up(self, end_ns: int) -> None:
        """Releases what may have been granted, by whichever token: the owner is ours alone."""
        may_have_lease = self.outcome.ok or self._may_be_granted
        if not self._ended.is_ours:
            return
        if may_have_lease:
            await self._release(self._renewer, end_ns, None)
        if (may_have_lease or self._is_inherited) and self._release_outcome is None:
            self._client._lock_owners.give(self._owner, self._kind)

    def _bind_on_lost(self) -> Callable[[], object] | None:
        if self._on_lost is None:
            return None
        handle = None if self._handle is None else self._handle()
        return partial(self._on_lost, handle or self._wrap(self))

    def _on_loss(self) -> None:
        """The callback gets a worker of its own, so that it may block or release the lease."""
        if (on_lost := self._bind_on_lost()) is None:
            return

        async def call(function: Callable[[], object]) -> None:
            await self._runtime.call(function)

        work = partial(call, on_lost)
        try:
            self._runtime.spawn(lambda: self._runtime.contain(work()), "tenure-lock-lost")
        except TenureError as error:
            self._runtime.report(error)

    async def _extend(self, deadline_ms: int) -> Outcome:
        return await self._renewer.renew(
            self._lease_key,
            ttl_ms=self._ttl_ms,
            if_token=self.token,
            namespace=self._namespace,
            owner=self._owner,
            deadline_ms=deadline_ms,
        )


@dataclass(eq=False)
class _Acquisition:
    """A lease of a ``Lock``, the object that the program was given for it, and who asked."""

    lease: LockLease
    handle: Any
    stack: Stack
    is_block: bool
    is_vacant: bool = False  # ``Lock.release`` has ended the lease, and the block still runs.


class Lock:
    """What ``Client.lock`` returns. It may be used again, and by many at once; like
    ``threading.Lock`` it is not reentrant."""

    _on_lost: Callable[[Any], object] | None = None  # An older pickle has none.

    def __init__(
        self,
        client: BaseClient,
        claim: Request,
        item: Item,
        wait_ms: Duration | None,
        on_lost: Callable[[Any], object] | None = None,
    ) -> None:
        """For the client. ``claim`` has namespace and TTL."""
        claim.items = (item,)
        claim.check()
        if wait_ms is not None:
            wait_ms = rules.check_duration("wait_ms", wait_ms, 0, rules.U64_MAX, _RULE_WAIT_MS)
        if on_lost is not None and not callable(on_lost):
            raise rules.wrong_type("on_lost", on_lost, "a callable")
        self._client = client
        self._new_lease = partial(LockLease, client, claim.namespace or "", item.key)
        self._ttl_ms = claim.ttl_ms or 0
        self._meta = item.meta
        self._wait_ms = wait_ms
        self._on_lost = on_lost
        self._entered: dict[_Acquisition, None] = {}  # An ordered set, oldest first.

    @overload
    async def acquire(self, blocking: Literal[True] = True) -> LockLease: ...

    @overload
    async def acquire(
        self, blocking: bool = True, timeout: float | timedelta | None = None
    ) -> LockLease | Literal[False]: ...

    async def acquire(
        self, blocking: bool = True, timeout: float | timedelta | None = None
    ) -> LockLease | Literal[False]:
        """Waits for the key. The caller must ``release`` the lease or this lock.

        With ``blocking=False``, or after ``timeout`` seconds, it returns False as a
        ``threading.Lock`` does, in place of waiting for ``wait_ms`` and raising.
        """
        lease: LockLease = await self._try(caller_stack(), LockLease._new_handle, blocking, timeout)
        return lease

    async def release(self) -> None:
        """Releases the caller's acquisition, else the one that there is: see ``LockLease.release``.
        Raises LockNotHeldError if there is none."""
        await self._release(caller_stack())

    async def locked(self) -> bool:
        """Asks the node whether anybody has the key, in this process or another."""
        _, namespace, key = self._new_lease.args
        return await self._client.owner(key, namespace=namespace) is not None

    def __call__(
        self, function: Callable[_P, Coroutine[Any, Any, _T]]
    ) -> Callable[_P, Coroutine[Any, Any, _T]]:
        """Decorates a coroutine function, so that each call of it holds the lock."""
        if not inspect.iscoroutinefunction(function):
            raise rules.wrong_type("function", function, "a coroutine function")

        @functools.wraps(function)
        async def locked(*arguments: _P.args, **options: _P.kwargs) -> _T:
            async with self:
                result: _T = await function(*arguments, **options)
                return result

        return locked

    async def __aenter__(self) -> LockLease:
        lease: LockLease = await self._enter(caller_stack(), LockLease._new_handle)
        return lease

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._leave(caller_stack(), error)

    # --- for both clients; ``wrap`` makes the lease that the program sees ---

    async def _enter(self, stack: Stack, wrap: Callable[[LockLease], object]) -> Any:
        return await self._acquire(stack, wrap, self._wait_ms, is_block=True)

    async def _try(
        self, stack: Stack, wrap: Callable[[LockLease], object], blocking: bool, timeout: object
    ) -> Any:
        if blocking and timeout in (None, -1):  # -1 is the default of threading.Lock.
            return await self._acquire(stack, wrap, self._wait_ms, is_block=False)
        try:
            return await self._acquire(stack, wrap, _timeout_ms(blocking, timeout), is_block=False)
        except LockTimeoutError:
            return False

    async def _acquire(
        self, stack: Stack, wrap: Callable[[LockLease], object], wait_ms: int | None, is_block: bool
    ) -> Any:
        """Nothing is called after the grant, so no signal handler can make the caller miss it.

        A block that calls ``release`` and then ``acquire`` gets the new lease, and releases it at
        its end, as it would a ``threading.Lock``.
        """
        block = None
        for one in list(self._entered):
            if one.lease._is_ending and not one.is_block:
                self._entered.pop(one, None)
            elif one.is_vacant and not is_block and one.stack and one.stack[0] in stack:
                block = one
        owners, new_lease = self._client._lock_owners, self._new_lease
        # A grant without metadata would keep that of the earlier lease.
        kind = (new_lease.args[1:], tuple(new_lease.keywords.values()), self._meta is None)
        earlier = owners.take_unreleased(kind)
        lease = new_lease(self._ttl_ms, earlier or owners.take(self._client.owner_id))
        lease._kind, lease._is_inherited = kind, earlier is not None
        lease._on_lost, lease._wrap = self._on_lost, wrap
        acquisition = _Acquisition(lease, wrap(lease), stack, is_block)
        lease._watch_handle(acquisition.handle)
        await lease.begin(wait_ms, self._meta)
        if block is None:
            self._entered[acquisition] = None
        else:
            block.lease, block.handle, block.is_vacant = lease, acquisition.handle, False
        return acquisition.handle

    async def _release(self, stack: Stack) -> None:
        held = [one for one in list(self._entered) if not one.lease._is_ending]
        if not held:
            key = self._new_lease.args[2]
            raise LockNotHeldError(f"cannot release the lock on {key!r}: it was not acquired")
        own = held[find_caller([one.stack for one in held], stack, is_block=False)]
        own.is_vacant = own.is_block
        await own.lease.release()

    async def _leave(self, stack: Stack, error: BaseException | None) -> None:
        blocks = [one for one in list(self._entered) if one.is_block]
        block = blocks[find_caller([one.stack for one in blocks], stack, is_block=True)]
        try:
            self._entered.pop(block, None)
            await block.lease.release()
        except LockLostError as lost:
            if error is None:  # the block's own exception, a cancellation among them, goes first
                raise
            logger.warning("%s", lost)
        except BaseException:
            await block.lease.abandon()
            raise


def _timeout_ms(blocking: bool, timeout: object) -> int:
    if not blocking and timeout in (None, -1):
        return 0
    if isinstance(timeout, bool) or not isinstance(timeout, (int, float, timedelta)):
        raise rules.wrong_type("timeout", timeout, "float or timedelta", _RULE_TIMEOUT)
    length_ms = to_ms(timeout) if isinstance(timeout, timedelta) else timeout * 1000
    if not blocking or not 0 <= length_ms <= rules.U64_MAX:
        raise rules.invalid("timeout", str(timeout), _RULE_TIMEOUT)
    return int(math.ceil(length_ms))
