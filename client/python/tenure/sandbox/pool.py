"""The pool for asyncio programs: its life cycle, and the parts that do the work."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
from typing import AsyncIterator

from tenure import TenureError, aio
from tenure.duration import Duration
from tenure.sandbox.acquirer import Acquirer, Connect
from tenure.sandbox.backend import (
    NO_INCARNATION,
    Backend,
    BoundedBackend,
    Capabilities,
    Instance,
    Location,
    Presence,
)
from tenure.sandbox.config import Config, invalid, milliseconds
from tenure.sandbox.errors import BackendError, ClosedError
from tenure.sandbox.eviction import Evictor
from tenure.sandbox.health import HealthChecker
from tenure.sandbox.planner import Planner, SpecFunction
from tenure.sandbox.quota import Quota
from tenure.sandbox.reaper import STOPS_MAX, Reaper
from tenure.sandbox.registry import AsyncSandbox, Registry
from tenure.sandbox.stopper import Stopper

SHUTDOWN_MS_DEFAULT = 30_000
_log = logging.getLogger("tenure.sandbox")


class AsyncPool:
    """One gateway's share of the sandboxes. It belongs to the event loop that starts it.

    Making one connects to nothing. ``async with`` starts it and shuts it down.

    Args:
        backend: runs the sandboxes.
        config: None: the defaults.
        socket_path: of the node. None: as for ``tenure.aio.Client``.
        namespace: of the leases. All pools in it must have the same backend.
        connect: returns an async context manager for an instance, such as an HTTP client. It is
            entered for each turn and left at its release; what it yields is ``sandbox.handle``.
        spec: returns the ``Spec`` for a user and a thread, at each acquire. A plain function runs
            in the loop's default executor.
    """

    def __init__(
        self,
        backend: Backend,
        config: Config | None = None,
        *,
        socket_path: str | os.PathLike[str] | None = None,
        namespace: str = "sandboxes",
        connect: Connect | None = None,
        spec: SpecFunction | None = None,
    ) -> None:
        config = Config() if config is None else config
        if not isinstance(config, Config):
            raise invalid("config", config, "must be a tenure.sandbox.Config")
        if not all(hasattr(backend, name) for name in ("scope", "create", "find", "list", "stop")):
            raise invalid("backend", backend, "must have scope, create, find, list and stop")
        if spec is not None and not callable(spec):
            raise invalid("spec", spec, "must be a function of user and thread that returns a Spec")
        self._config = config
        self._spec = spec
        self._connect = connect
        self._backend = BoundedBackend(backend, config.backend_timeout_ms, spec is not None)
        self._client = aio.Client(socket_path, namespace=namespace, deadline_ms=config.deadline_ms)
        self._timers: list[asyncio.Task[None]] = []
        self._registry: Registry  # from `start` on
        self._shutdown: asyncio.Task[int] | None = None

    async def __aenter__(self) -> AsyncPool:
        await self.start()
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.shutdown()

    @property
    def owner_id(self) -> str:
        """The owner of this pool's leases."""
        return self._client.owner_id

    async def start(self) -> None:
        """Starts adopting and reaping in the background. Any other coroutine does that, too."""
        if self._shutdown is not None:
            raise ClosedError("the pool was shut down")
        if self._timers:
            self._registry.check_loop()
            return
        client, backend, config = self._client, self._backend, self._config
        self._registry = registry = Registry(aio.Keeper(client))
        quota = Quota(client, registry, config)
        self._stopper = stopper = Stopper(client, registry, quota, backend, config.ttl_ms)
        self._planner = planner = Planner(registry, backend, config, self._spec)
        health, connect = HealthChecker(client, registry, backend), self._connect
        evictor = Evictor(client, registry, quota, stopper, backend, config.ttl_ms)
        self._acquirer = Acquirer(
            registry, planner, health, quota, evictor, stopper, backend, config, connect
        )
        self._reaper = Reaper(client, registry, quota, stopper, planner, health, backend, config)
        self._timers = [
            asyncio.create_task(self._reaper.reconcile_forever()),
            asyncio.create_task(self._reaper.reap_forever()),
            asyncio.create_task(quota.renew_forever()),
        ]

    async def acquire(self, user: str, thread: str | None = None) -> AsyncSandbox:
        """Begins a turn on the pair's sandbox: a warm one, another gateway's or a new one.

        It is ready, and no gateway will reap it during the turn; otherwise a TenureError is raised.
        Concurrent turns of one pair share the sandbox. Without a thread, the sandbox is new and is
        stopped after the turn. A cancelled acquire leaves no turn.
        """
        await self.start()
        return await self._acquirer.acquire(user, thread)

    @contextlib.asynccontextmanager
    async def turn(self, user: str, thread: str | None = None) -> AsyncIterator[AsyncSandbox]:
        """``acquire``, and ``release`` at the end of the block."""
        sandbox = await self.acquire(user, thread)
        try:
            yield sandbox
        finally:
            await sandbox.release()

    def get(self, sandbox_id: str) -> AsyncSandbox | None:
        """The newest running turn of this pool on that sandbox. Does no I/O."""
        entry = self._registry.entries.get(sandbox_id) if self._timers else None
        return next(iter(entry.turns[-1:]), None) if entry else None

    async def destroy(self, instance: Instance | str, thread: str | None = None) -> bool:
        """Ends this pool's turns on a sandbox and stops it, even under other gateways' turns.

        ``destroy(user, thread)`` works on any gateway of the same version, creates nothing, and
        waits for a teardown that is under way. False: the thread has no sandbox.

        ``destroy(instance)`` stops that incarnation only. False: this gateway does not own it, or
        is stopping it already.
        """
        await self.start()
        if isinstance(instance, str) and isinstance(thread, str):
            work = self._acquirer.destroy(instance, thread)
        elif isinstance(instance, Instance) and thread is None:
            work = self._destroy(instance)
        else:
            raise invalid("instance", instance, "must be an Instance, or a user with a thread")
        return await asyncio.shield(self._registry.spawn(work))

    async def locate(self, instance: Instance) -> Location:
        """Does this exact incarnation still exist, and where? Takes no lease, creates nothing."""
        if instance.scope != self._backend.scope or instance.incarnation == NO_INCARNATION:
            return Location(Presence.UNKNOWN)
        try:
            found = await self._backend.find(instance.id)
        except BackendError:
            return Location(Presence.UNKNOWN)
        if found is not None and (found.identity is None or found.identity != instance.identity):
            return Location(Presence.UNKNOWN)
        if found is None or found.incarnation != instance.incarnation:
            return Location(Presence.ABSENT)
        if found.url is None and instance.url is not None:
            return Location(Presence.UNKNOWN)
        return Location(Presence.PRESENT, found)

    async def capabilities(self) -> Capabilities:
        """Asks the backend what its provisioner supports, now."""
        await self.start()
        return await self._planner.negotiate()

    async def reconcile(self) -> None:
        """Adopts the orphans whose grace is over and notes dead sandboxes, now."""
        await self.start()
        await asyncio.shield(self._registry.spawn(self._reaper.reconcile()))

    async def reap(self) -> None:
        """Stops the warm sandboxes that are idle, dead or over the capacity, now."""
        await self.start()
        await asyncio.shield(self._registry.spawn(self._reaper.reap()))

    async def shutdown(
        self, *, stop: bool = True, timeout_ms: Duration = SHUTDOWN_MS_DEFAULT
    ) -> int:
        """Ends all turns, stops the sandboxes that this gateway owns, and closes the pool.

        ``stop=False`` releases their leases instead and leaves them to the other gateways. Returns
        how many could not be stopped or released in time, including those whose lease has lapsed;
        they are adopted after TTL and grace. One that another gateway uses is left to that one.
        A call of the node that hangs can add ``Config.deadline_ms`` to ``timeout_ms``. Further
        calls wait for the first one.
        """
        timeout_ms = milliseconds("timeout_ms", timeout_ms, 0, math.inf)
        if self._shutdown is None:
            await self.start()
            self._acquirer.is_closed = True
            self._shutdown = asyncio.create_task(self._close(stop, timeout_ms))
        elif not self._shutdown.done():
            self._registry.check_loop()
        return await asyncio.shield(self._shutdown)

    async def _destroy(self, instance: Instance) -> bool:
        async with self._registry.locked(instance.id):
            entry = self._registry.entries.get(instance.id)
            if entry is None or entry.instance.incarnation != instance.incarnation:
                return False
            return await self._stopper.stop(entry, lambda _: True, force=True)

    async def _close(self, stop: bool, timeout_ms: int) -> int:
        registry = self._registry
        for timer in self._timers:
            timer.cancel()
        left = {*registry.entries, *registry.abandoned}
        drain = asyncio.create_task(self._drain(stop, left))
        await asyncio.wait([drain], timeout=timeout_ms / 1000)
        tasks = [drain, *self._timers]
        while unfinished := [task for task in (*tasks, *registry.tasks) if task.cancel()]:
            await asyncio.wait(unfinished, timeout=0.1)  # wait_for can swallow a cancellation
        await registry.keeper.close()
        await self._client.close()
        if not drain.cancelled():
            drain.result()
        if left:
            _log.warning("the shutdown leaves %d sandboxes for adoption", len(left))
        return len(left)

    async def _drain(self, stop: bool, left: set[str]) -> None:
        """Keeps ``left`` up to date, since it may be cancelled at any point."""
        registry = self._registry
        slots = asyncio.Semaphore(STOPS_MAX)

        async def let_go(sandbox_id: str) -> None:
            try:
                async with registry.locked(sandbox_id), slots:
                    left.add(sandbox_id)
                    if await self._let_go(sandbox_id, stop):
                        left.discard(sandbox_id)
            except TenureError as error:
                _log.warning("cannot shut down sandbox %s: %s", sandbox_id, error)

        await asyncio.gather(*(registry.spawn(let_go(key)) for key in tuple(left)))
        while registry.tasks:  # acquires that are rolling back, and the reaper's stops
            await asyncio.wait(tuple(registry.tasks))
        again = {*registry.entries, *(registry.abandoned - left), *(left - registry.abandoned)}
        await asyncio.gather(*(registry.spawn(let_go(key)) for key in again))

    async def _let_go(self, sandbox_id: str, stop: bool) -> bool:
        """True if the sandbox is gone, is another gateway's, or was released as asked."""
        registry = self._registry
        if (entry := registry.entries.get(sandbox_id)) is not None:
            await registry.end_turns(entry)
            if stop:
                await self._reaper.claim_if_due(entry)
            if not registry.owns(entry):
                registry.abandon(entry)
            elif stop:
                await self._stopper.stop(entry, lambda _: True)
            else:
                registry.abandon(entry)
                await registry.keeper.release(sandbox_id)
                registry.abandoned.discard(sandbox_id)
        if sandbox_id in registry.abandoned:
            lease = await self._client.owner(sandbox_id)
            is_handed_over = not stop if lease is None else lease.owner != self.owner_id
            if is_handed_over or await self._backend.find(sandbox_id) is None:
                registry.abandoned.discard(sandbox_id)
        return sandbox_id not in registry.abandoned and sandbox_id not in registry.entries
