"""From (user, thread) to a ready sandbox whose lease is ours::

    take the lease ─► find ─┬─ usable ──────────────┬─► wait until ready ─► connect ─► turn
          ▲                 ├─ absent ─► create ────┘
          └───── stop ◄─────┴─ dead, or being stopped

The lease is taken, not claimed: consecutive turns of a thread land on different gateways. Whenever
it turns out not to be ours, the acquire starts again. It runs in a task of its own, so a cancelled
caller never frees the id's lock while the backend still works.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from dataclasses import dataclass
from typing import Any, AsyncContextManager, Callable

from tenure import Kind, TenureError, derive_id, now_ns
from tenure.sandbox.backend import Backend, Health, Instance
from tenure.sandbox.config import Config
from tenure.sandbox.errors import (
    BackendError,
    BusyError,
    CapacityError,
    ClosedError,
    IdentityError,
    NotReadyError,
)
from tenure.sandbox.registry import NS_PER_MS, AsyncSandbox, Entry, Registry
from tenure.sandbox.stopper import Stopper

Connect = Callable[[Instance], AsyncContextManager[Any]]

_PAUSE_S_MIN = 0.005
_PAUSE_S_MAX = 0.25
_log = logging.getLogger("tenure.sandbox")


@dataclass
class _Request:
    id: str
    identity: str
    deadline_ns: int
    is_cancelled: bool = False
    pause_s: float = _PAUSE_S_MIN
    created: Entry | None = None  # not yet ready: it is stopped if the acquire fails


class Acquirer:
    """Hands out turns until ``is_closed`` is set."""

    def __init__(
        self,
        registry: Registry,
        stopper: Stopper,
        backend: Backend,
        config: Config,
        connect: Connect | None,
    ) -> None:
        self._registry = registry
        self._keeper = registry.keeper
        self._stopper = stopper
        self._backend = backend
        self._config = config
        self._connect = connect
        self._creating = 0
        self.is_closed = False

    async def acquire(self, user: str, thread: str) -> AsyncSandbox:
        derived = derive_id(user, thread)
        deadline_ns = now_ns() + self._config.acquire_timeout_ms * NS_PER_MS
        request = _Request(derived.id, derived.identity.hex(), deadline_ns)
        task = self._registry.spawn(self._serve(request))
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            if task.cancelled() and self.is_closed:
                raise ClosedError("the pool was shut down during the acquire") from None
            request.is_cancelled = True
            self._registry.spawn(_release_when_done(task))
            raise

    async def _serve(self, request: _Request) -> AsyncSandbox:
        async with self._registry.locked(request.id):
            self._check_wanted(request)
            try:
                while (sandbox := await self._attempt(request)) is None:
                    await self._pause(request)
                return sandbox
            except Exception:
                await self._roll_back(request)
                raise

    async def _attempt(self, request: _Request) -> AsyncSandbox | None:
        """None: try again."""
        request.created = None  # another gateway may have served it since the last attempt
        token = await self._take(request)
        if token is None:
            return None
        entry = await self._find_or_create(request)
        if entry is None or not await self._wait_ready(request, entry):
            return None
        request.created = None
        async with contextlib.AsyncExitStack() as closer:
            handle = None
            if self._connect is not None:
                handle = await closer.enter_async_context(self._connect(entry.instance))
            self._check_wanted(request)
            if self._registry.owns(entry):
                entry.is_verified = True
                return AsyncSandbox(self._registry, entry, token, handle, closer.pop_all())
        self._check_time(request, "its lease was lost")
        return None

    async def _take(self, request: _Request) -> int | None:
        """Returns the token, or None during a teardown."""
        entry = self._registry.entries.get(request.id)
        if entry is not None and not self._keeper.holds(request.id):
            entry.is_verified = False
        identity = bytes.fromhex(request.identity)
        outcome = await self._keeper.take(request.id, ttl_ms=self._config.ttl_ms, identity=identity)
        if entry is not None and not outcome.held_before and outcome.ok:
            entry.is_verified = False
        if outcome.kind is Kind.MISMATCH:
            raise _collision(request)
        if not outcome.ok:
            self._check_time(request, "it is being stopped")
        return outcome.token

    async def _find_or_create(self, request: _Request) -> Entry | None:
        """None: our lease has ended, perhaps because we stopped an unusable sandbox."""
        entry = self._registry.entries.get(request.id)
        verified = entry if entry is not None and entry.is_verified else None
        recorded = set() if verified else await self._stopper.recorded(request.id)
        try:
            found = await self._backend.find(request.id)
        except BackendError as error:
            if verified is None or verified.instance.health is not Health.READY:
                raise
            _log.warning("reusing sandbox %s without a health check: %s", request.id, error)
            found = verified.instance
        if entry is not None and (found is None or found.incarnation != entry.instance.incarnation):
            self._registry.forget(entry)
            await self._registry.end_turns(entry)
        if found is None:
            await self._make_room(request)
            if not self._keeper.holds(request.id):
                self._check_time(request, "its lease was lost")
                return None
            found = await self._create(request)
        entry = self._register(request, found)
        if found.identity and found.health is not Health.DEAD and found.incarnation not in recorded:
            return entry
        if entry is request.created:
            raise NotReadyError(f"sandbox {request.id} exited during start-up")
        if not await self._stopper.stop(entry, lambda _: True):
            self._check_time(request, "its previous incarnation cannot be stopped")
        return None

    def _register(self, request: _Request, instance: Instance) -> Entry:
        if instance.identity not in (None, request.identity):
            raise _collision(request)
        entry = self._registry.entries.get(request.id)
        if entry is None or entry.instance.incarnation != instance.incarnation:
            entry = self._registry.entries[request.id] = Entry(instance)
        entry.instance, entry.is_garbage = instance, False
        return entry

    async def _create(self, request: _Request) -> Instance:
        self._check_wanted(request)
        self._creating += 1
        try:
            instance = await self._backend.create(request.id, request.identity)
        except BackendError:
            with contextlib.suppress(BackendError):  # it may exist all the same
                if (partial := await self._backend.find(request.id)) is not None:
                    request.created = self._register(request, partial)
            raise
        finally:
            self._creating -= 1
        request.created = self._register(request, instance)
        if instance.identity is None:
            raise BackendError(f"{self._backend.scope} created {request.id} without its identity")
        _log.info("created sandbox %s", request.id)
        return instance

    async def _make_room(self, request: _Request) -> None:
        registry, capacity = self._registry, self._config.capacity
        while capacity is not None and registry.count_owned() + self._creating >= capacity:
            warm = registry.warm()
            if warm and await self._stopper.stop(warm[0], registry.is_warm):
                continue
            if now_ns() >= request.deadline_ns:
                raise CapacityError(
                    f"all {capacity} sandboxes of this gateway are in use; release one, or raise "
                    f"capacity or acquire_timeout_ms ({self._config.acquire_timeout_ms})"
                )
            await self._pause(request)

    async def _wait_ready(self, request: _Request, entry: Entry) -> bool:
        """False: another gateway has the sandbox now."""
        timeout_ms = self._config.ready_timeout_ms
        deadline_ns = now_ns() + timeout_ms * NS_PER_MS
        reason = "it is still starting"
        while entry.instance.health is Health.STARTING and now_ns() < deadline_ns:
            await self._pause(request)
            try:
                found = await self._backend.find(request.id)
            except BackendError as error:
                reason = str(error)
                continue
            if found is None or found.incarnation != entry.instance.incarnation:
                break
            entry.instance = found
        if entry.instance.health is Health.READY:
            return True
        if now_ns() < deadline_ns:
            if not self._registry.owns(entry):
                self._check_time(request, "its lease was lost")
                return False
            reason = "it exited"
        await self._stopper.try_stop(entry, lambda entry: not entry.turns)
        raise NotReadyError(f"sandbox {request.id} was not ready within {timeout_ms} ms: {reason}")

    async def _roll_back(self, request: _Request) -> None:
        """Stops what the acquire created. What it found stays, and a lease on nothing ends."""
        if request.created is not None:
            await self._stopper.try_stop(request.created, lambda _: True)
        if request.id not in self._registry.entries and self._keeper.holds(request.id):
            with contextlib.suppress(TenureError):  # its TTL ends it
                await self._keeper.release(request.id)

    async def _pause(self, request: _Request) -> None:
        await asyncio.sleep(request.pause_s)
        request.pause_s = min(2 * request.pause_s, _PAUSE_S_MAX)
        self._check_wanted(request)

    def _check_wanted(self, request: _Request) -> None:
        if self.is_closed or request.is_cancelled:
            raise ClosedError("the pool was shut down during the acquire")

    def _check_time(self, request: _Request, reason: str) -> None:
        if now_ns() >= request.deadline_ns:
            timeout_ms = self._config.acquire_timeout_ms
            raise BusyError(f"cannot acquire sandbox {request.id} in {timeout_ms} ms: {reason}")


async def _release_when_done(task: asyncio.Task[AsyncSandbox]) -> None:
    await (await task).release()


def _collision(request: _Request) -> IdentityError:
    return IdentityError(f"sandbox {request.id} belongs to another user or thread")
