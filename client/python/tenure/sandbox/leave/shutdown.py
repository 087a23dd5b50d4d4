"""Ends a pool's turns, and stops its sandboxes or leaves them to the other pools.

With ``stop="last"``, a pool takes these steps:

1. It withdraws from the serving pools; see ``peers.py``.
2. If another pool serves, it hands its sandboxes over; see ``handover.py``. If not, it stops them.
3. If no other pool serves now, it stops every sandbox that has no owner; see ``orphans.py``.

So some pool of a joint stop takes step 3, in whatever order the pools run. A pool that skips it has
seen a serving pool after its own handover. That one withdraws later, and the same holds for it.

By default, a pool counts only the pools of its own backend, and waits briefly in step 2. In step 3
it stops only the sandboxes that were handed over in this way, as it does with ``stop=True``.
With ``stop=False``, step 3 stops only what a default exit has handed over, since that exit would
have stopped it but for this pool.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Literal

from tenure import TenureError, aio, now_ns
from tenure.sandbox import _log
from tenure.sandbox.ends import EndReason
from tenure.sandbox.errors import BackendError
from tenure.sandbox.fleet import FleetBackend
from tenure.sandbox.leave.handover import Exit, Handover, Handovers
from tenure.sandbox.leave.orphans import OrphanSweep
from tenure.sandbox.leave.peers import Peers
from tenure.sandbox.reaper import Reaper
from tenure.sandbox.registry import NS_PER_MS, Entry, Registry
from tenure.sandbox.stopper import STOPS_MAX, Stopper

Stop = bool | Literal["last"] | None

_LAST_STOPS_MAX = 32  # at a time; the last pool may have the work of the whole fleet
_RELEASES_MAX = 64  # at a time, so that they share commits
_RETRY_S = 0.5
_WITHDRAWAL_S = 1  # that stop=False waits for a silent node when all else is done
_HEIR_S = 1  # that the default waits for another pool to answer
_HINT = (
    "They keep running until a pool adopts them. If no pool runs or will start again, "
    'remove them at the backend; see "Shutdown" in pool-reference.md'
)


@dataclass
class Shutdown:
    """The only shutdown of one pool."""

    _client: aio.Client
    _registry: Registry
    _peers: Peers
    _handovers: Handovers
    _reaper: Reaper
    _stopper: Stopper
    _sweep: OrphanSweep
    _backend: FleetBackend
    # This pool's sandboxes that are not yet settled. It is true whenever the time runs out.
    _left: set[str] = field(default_factory=set)
    _recorded: set[Entry] = field(default_factory=set)
    _obstacle: str | None = None  # the error after which a step is being repeated
    _stop: Stop = field(init=False)
    _exit: Exit = field(init=False)
    _end_ns: int = field(init=False)
    _stops: asyncio.Semaphore = field(init=False)
    _releases: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_RELEASES_MAX))

    async def run(self, stop: Stop, timeout_ms: int, timers: list[asyncio.Task[None]]) -> int:
        """Ends the timers and all other tasks of the pool. Returns how many sandboxes are left."""
        registry = self._registry
        self._stop, self._end_ns = stop, now_ns() + timeout_ms * NS_PER_MS
        self._exit = Exit.DEFAULT if stop is None else Exit.LAST if stop == "last" else Exit.RELEASE
        self._stops = asyncio.Semaphore(_LAST_STOPS_MAX if stop in ("last", None) else STOPS_MAX)
        self._left.update(registry.entries, registry.abandoned)
        self._backend.explain_until_ns = now_ns() + timeout_ms * NS_PER_MS / 4
        for timer in timers:
            timer.cancel()
        steps = self._leave_to_last if stop == "last" else self._leave
        work = asyncio.create_task(steps(timers, timeout_ms // 2))
        await asyncio.wait([work], timeout=timeout_ms / 1000)
        obstacle = self._backend.oldest_call() or self._obstacle
        await _cancel([work, *timers], registry.tasks)
        await registry.keeper.close()
        await self._client.close()
        if not work.cancelled():
            work.result()
        if left := len(self._left | self._sweep.left):
            cause = f": {obstacle}" if obstacle else ""
            _log.warning("the shutdown leaves %d sandboxes for adoption%s. %s", left, cause, _HINT)
        elif work.cancelled() and obstacle:
            _log.warning("the shutdown may leave sandboxes of other pools running: %s", obstacle)
        return left

    async def _leave_to_last(self, timers: list[asyncio.Task[None]], answer_ms: int) -> None:
        self._end_turns()
        await _cancel(timers)
        await self._insist(lambda: self._withdraw(answer_ms))
        if await self._insist(self._peers.is_any_serving):
            await self._let_all_go(stops=False)
        else:  # one slow call must not keep the pool from the sandboxes of the others
            await asyncio.gather(self._let_all_go(stops=True), self._sweep_all(is_alone=False))
        await self._sweep_all(is_alone=True)

    async def _leave(self, timers: list[asyncio.Task[None]], answer_ms: int) -> None:
        """The pool may be the last, to which sandboxes were left."""

        async def withdraw() -> bool:
            await _cancel(timers)
            if self._peers.has_announced:
                with contextlib.suppress(TenureError):  # its TTL ends the lease
                    await self._withdraw(answer_ms)
                    return True
            return False

        withdrawal = asyncio.create_task(withdraw())
        try:
            if self._stop is None:
                self._end_turns()
                self._peers.ignore_other_backends()
                self._stop = "last" if await self._has_heir(withdrawal, answer_ms) else True
            await self._let_all_go(stops=bool(self._stop) and self._stop != "last")
            await asyncio.wait([withdrawal], timeout=None if self._stop else _WITHDRAWAL_S)
            if withdrawal.done() and withdrawal.result():
                handovers = await self._handovers.read_all()
                if self._stop:
                    await self._stop_if_last(handovers, Exit.LAST)
                self._peers.ignore_other_backends()
                await self._stop_if_last(handovers, Exit.DEFAULT)
        except TenureError as error:
            _log.warning("cannot look for sandboxes that other pools have left: %s", error)
        finally:
            await _cancel([withdrawal])

    async def _stop_if_last(self, handovers: list[Handover], left_by: Exit) -> None:
        ids = [one.sandbox_id for one in handovers if one.left_by is left_by]
        if ids and not await self._peers.is_any_serving():
            await self._stop_orphans(await self._on_this_machine(ids))

    async def _on_this_machine(self, ids: list[str]) -> list[str]:
        """A claim of another machine's sandbox would keep the last pool there from stopping it."""
        if self._backend.is_local:
            with contextlib.suppress(BackendError):  # the stops report it
                listed = {instance.id for instance in await self._backend.list()}
                return [key for key in ids if key in listed]
        return ids

    def _end_turns(self) -> None:
        """They end even if the node does not answer."""
        for entry in self._registry.entries.values():
            if entry.turns:
                self._registry.spawn(self._registry.end_turns(entry))

    async def _has_heir(self, withdrawal: asyncio.Task[bool], answer_ms: int) -> bool:
        """True if another pool answers. Its time begins with the withdrawal, which is the question,
        so that an election does not cost the sandboxes. Half of the timeout stays for the stops."""
        step_s = answer_ms / 1000 / 2
        await asyncio.wait([withdrawal], timeout=step_s)
        if withdrawal.done() and withdrawal.result():
            with contextlib.suppress(TenureError, TimeoutError):
                return await asyncio.wait_for(self._peers.is_any_serving(), min(_HEIR_S, step_s))
        return False

    async def _withdraw(self, answer_ms: int) -> None:
        await self._peers.withdraw(answer_ms)
        with contextlib.suppress(TenureError):
            await self._backend.refresh()  # a restore may have gone unnoticed so far

    async def _sweep_all(self, is_alone: bool) -> None:
        """``is_alone``: the pool has no other work, so it also repeats its own failed stops."""
        while await self._insist(lambda: self._sweep_once(is_alone)):
            await asyncio.sleep(_RETRY_S)

    async def _sweep_once(self, is_alone: bool) -> bool:
        """Does nothing if another pool serves. True: a later sweep could stop more in time."""
        if await self._peers.is_any_serving():
            self._sweep.left.clear()
            return False
        ids, registry = await self._sweep.find_all(), self._registry
        if not is_alone:
            ids = [key for key in ids if key not in registry.entries and not registry.is_busy(key)]
        return await self._stop_orphans(ids)

    async def _stop_orphans(self, ids: list[str]) -> bool:
        """True: a later call could stop more in time."""
        is_due_again = await self._sweep.stop(ids, self._stops, self._end_ns)
        self._left.difference_update(ids)  # the sweep counts those
        return is_due_again

    async def _insist[T](self, step: Callable[[], Awaitable[T]]) -> T:
        """Repeats a step that fails, until the shutdown's time is over."""
        while True:
            try:
                result, self._obstacle = await step(), None
                return result
            except TenureError as error:
                self._obstacle = str(error)
            await asyncio.sleep(_RETRY_S)

    async def _let_all_go(self, stops: bool) -> None:
        registry, left = self._registry, self._left
        if not stops or self._stop == "last":  # any pool can then finish a stop that fails here
            owned = filter(registry.owns, registry.entries.values())
            await self._record([one for one in owned if not registry.is_busy(one.instance.id)])
        if stops:  # in a tenth of the time at most
            await self._reaper.note_deaths((self._end_ns - now_ns()) / NS_PER_MS / 10)
        await asyncio.gather(*(registry.spawn(self._try_let_go(key, stops)) for key in left))
        # It waits for acquires that are rolling back, and for the reaper's stops. A refresh may
        # record the mark from before a restore, which only sandboxes that stay need.
        while tasks := [
            task for task in registry.tasks
            if self._recorded or task is not self._backend.refreshing
        ]:
            await asyncio.wait(tasks)
        again = {*registry.entries, *(registry.abandoned - left), *(left - registry.abandoned)}
        await asyncio.gather(*(registry.spawn(self._try_let_go(key, stops)) for key in again))

    async def _try_let_go(self, sandbox_id: str, stops: bool) -> None:
        registry = self._registry
        try:
            async with registry.locked(sandbox_id):
                entry = registry.entries.get(sandbox_id)
                if self._stop == "last" and entry is not None and entry.garbage_reason:
                    stops = True  # no other gateway could use it
                async with self._stops if stops else self._releases:
                    self._left.add(sandbox_id)
                    if await self._let_go(sandbox_id, stops):
                        self._left.discard(sandbox_id)
        except TenureError as error:
            _log.warning("cannot shut down sandbox %s: %s", sandbox_id, error)

    async def _let_go(self, sandbox_id: str, stops: bool) -> bool:
        """True if the sandbox is gone, is another gateway's, or was released as asked."""
        registry = self._registry
        if (entry := registry.entries.get(sandbox_id)) is not None:
            await registry.end_turns(entry)
            if sandbox_id in registry.stopping:
                return False  # the second round sees what has come of the reaper's stop
            if self._stop:
                await self._reaper.claim_if_due(entry)
            if not registry.owns(entry):
                registry.abandon(entry)
            elif stops:
                await self._stopper.stop(entry, EndReason.SHUTDOWN)
            else:
                await self._record([] if entry in self._recorded else [entry])
                registry.abandon(entry)
                await registry.keeper.release(sandbox_id)
                registry.settle(sandbox_id)
        if sandbox_id in registry.abandoned:
            lease = await self._client.owner(sandbox_id)
            is_handed_over = not stops if lease is None else lease.owner != self._client.owner_id
            if is_handed_over or await self._backend.find(sandbox_id) is None:
                registry.settle(sandbox_id)
        return sandbox_id not in registry.abandoned and sandbox_id not in registry.entries

    async def _record(self, entries: list[Entry]) -> None:
        self._recorded.update(entries)
        await self._handovers.write(entries, self._exit)


async def _cancel(*groups: Iterable[asyncio.Task[Any]]) -> None:
    """Repeats the cancellation, since ``wait_for`` can swallow one and a group can grow."""
    while unfinished := [task for group in groups for task in tuple(group) if task.cancel()]:
        await asyncio.wait(unfinished, timeout=0.1)
