"""From (user, thread) to a ready sandbox whose lease is ours::

    plan ─► claim a turn ─► take ─► find ─┬─ usable ────────────────────────┬─► wait ─► connect
                  ▲                       ├─ absent ─► make room ─► create ─┘
                  └──────── stop ◄────────┴─ dead, being stopped, or of another specification

``_attempt`` has these steps. An acquire that fails is rolled back, and one whose version changes
plans again. It runs in a task of its own, so a caller that is cancelled or runs out of time never
frees the id's lock while the backend still works.
"""

from __future__ import annotations

import asyncio
import contextlib
import uuid
import weakref
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Any

from tenure import derive_id
from tenure.sandbox.acquire.creating import Readiness, create, wait_ready
from tenure.sandbox.acquire.finding import Grant, accept, find, register, take
from tenure.sandbox.acquire.request import PAUSE_S_MIN, Parts, Request
from tenure.sandbox.acquire.rollback import Rollback
from tenure.sandbox.acquire.room import admit, make_room
from tenure.sandbox.backend import Instance
from tenure.sandbox.ends import EndReason
from tenure.sandbox.errors import BackendError, ClosedError
from tenure.sandbox.limits.budget import BUDGET, Budget, Delay
from tenure.sandbox.registry import AsyncSandbox, Entry
from tenure.sandbox.turn import Connection, TurnLease

Connect = Callable[[Instance], AbstractAsyncContextManager[Any]]


class Acquirer:
    """Hands out turns until the registry is closed."""

    def __init__(self, pool: Parts, connect: Connect | None) -> None:
        self._pool, self._connect = pool, connect
        self._delays = weakref.WeakValueDictionary[str | None, Delay]()

    async def acquire(self, user: str, thread: str | None) -> AsyncSandbox:
        derive_id(user, "" if thread is None else thread)  # refuses what is not text
        request, registry = self._begin(user), self._pool.registry
        task = registry.spawn(self._serve(request, user, thread))
        try:
            while not task.done() and (left_s := request.budget.left_s()) > 0:
                await asyncio.wait([task], timeout=max(left_s, PAUSE_S_MIN))
            if task.cancelled() and registry.is_closed:
                raise ClosedError("the pool was shut down during the acquire")
            if not task.done():
                raise request.too_slow()
        except BaseException:
            request.is_cancelled = True
            registry.spawn(_release_when_done(task))
            raise
        return task.result()

    async def destroy(self, user: str, thread: str) -> bool:
        """Takes the pair's sandbox over as an acquire does, and stops it. False: there is none."""
        request, stopper = self._begin(user), self._pool.stopper
        await _plan(request, user, thread, "", id_only=True)
        async with self._pool.registry.locked(request.id):
            try:
                while True:
                    if (grant := await take(request)) is not None:
                        if (found := await find(request, grant)) is None:
                            return False
                        if await stopper.stop(register(request, found), EndReason.DESTROYED):
                            return True
                        request.check_time("its lease was lost")
                    await request.pause()
            finally:
                await Rollback(request).run()

    def _begin(self, user: str) -> Request:
        """An acquire may wait for others of its user, or under a shared limit for any other."""
        config = self._pool.config
        group = None if config.capacity or config.fleet_capacity else str(user)
        delay = self._delays.setdefault(group, Delay())
        return Request(self._pool, Budget(config, delay, self._pool.backend.shares_machine))

    async def _serve(self, request: Request, user: str, thread: str | None) -> AsyncSandbox:
        BUDGET.set(request.budget)
        nonce = uuid.uuid4().hex if thread is None else ""
        while True:
            await _plan(request, user, thread, nonce)
            request.step = f"earlier acquires of {request.id}"
            async with self._pool.registry.locked(request.id):
                request.check_wanted()
                if (sandbox := await self._serve_plan(request)) is not None:
                    return sandbox
            await request.pause()

    async def _serve_plan(self, request: Request) -> AsyncSandbox | None:
        """Makes attempts until one gives a turn, or rolls them back. None: the plan is outdated."""
        planner, rollback = self._pool.planner, Rollback(request)
        try:
            while planner.is_current(request.plan):
                rollback.spare()  # another gateway may have served it since the last attempt
                if (sandbox := await self._attempt(request, rollback)) is not None:
                    return sandbox
                await request.pause()
        except Exception as error:
            await rollback.run()
            if not isinstance(error, BackendError) or planner.is_current(request.plan):
                raise
        else:
            await rollback.run()
        return None

    async def _attempt(self, request: Request, rollback: Rollback) -> AsyncSandbox | None:
        """None: try again."""
        pool, registry = self._pool, self._pool.registry
        request.step = "the node"
        request.turn = TurnLease(registry.keeper, registry.spawn, request.id, pool.config.ttl_ms)
        async with contextlib.AsyncExitStack() as closer:
            closer.push_async_callback(request.turn.end)
            await request.turn.claim()
            if (grant := await take(request)) is None:
                return None
            if (entry := await _find_or_create(request, rollback, grant)) is None:
                return None
            if await wait_ready(request, rollback, entry) is Readiness.TRY_AGAIN:
                return None
            if not entry.is_verified:
                await pool.health.end_displaced_turns(entry)
            rollback.spare()
            await pool.health.record_ready(entry)
            handle = await self._open_handle(request, entry, closer)
            request.check_wanted()
            if not pool.planner.is_current(request.plan):
                return None
            if request.turn.holds() and not registry.owns(entry):
                # The turn's lease has protected the sandbox, so it needs no new check. With one,
                # two gateways could take the lease from each other for ever.
                grant = await take(request)
                if entry.instance.incarnation in await pool.stopper.recorded(request.id):
                    grant = None
            if grant is not None and request.turn.holds() and registry.is_current(entry):
                entry.begin_turn(is_single_use=request.plan.thread is None)
                return AsyncSandbox(
                    registry, entry, grant.token, request.turn, handle, closer.pop_all()
                )
        request.check_time("its lease was lost")
        return None

    async def _open_handle(
        self, request: Request, entry: Entry, closer: contextlib.AsyncExitStack
    ) -> Any:
        pool = self._pool
        if self._connect is None:
            return None
        request.step, manager = "connect", self._connect(entry.instance)
        connection = Connection(pool.registry.spawn, manager, pool.config.backend_timeout_ms)
        if not await connection.open(request.budget.left_s()):
            raise request.too_slow()
        closer.push_async_callback(connection.close)
        return connection.handle.result()


async def _plan(
    request: Request, user: str, thread: str | None, nonce: str, id_only: bool = False
) -> None:
    await request.insist(request.pool.planner.negotiate_first)
    request.plan = await request.pool.planner.plan(user, thread, nonce, id_only)
    request.downtime = request.pool.outage.join(request.id)


async def _find_or_create(request: Request, rollback: Rollback, grant: Grant) -> Entry | None:
    """None: our lease has ended, perhaps because we stopped an unusable sandbox."""
    pool = request.pool
    entry = pool.registry.entries.get(request.id)
    recorded = set() if entry and entry.is_verified else await pool.stopper.recorded(request.id)
    if (found := await find(request, grant)) is not None:
        return await accept(request, grant, found, recorded)
    pool.backend.check_vacant(request.id)
    if pool.quota.is_on:
        await admit(request)
    request.failed_stop = None
    while True:
        request.step = "earlier creates"
        async with pool.creates.place():
            if await make_room(request):
                return await create(request, rollback, recorded)
        await request.pause()


async def _release_when_done(task: asyncio.Task[AsyncSandbox]) -> None:
    await (await task).release()
