"""The step *make room*: within the limits of the user and the fleet, and then of this pool."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable

from tenure.sandbox import _log
from tenure.sandbox.acquire.request import Request
from tenure.sandbox.ends import EndReason
from tenure.sandbox.errors import BackendError, BusyError, CapacityError
from tenure.sandbox.registry import NS_PER_MS

_SLOT_WAIT_MS = 500  # between two searches for a sandbox that has become warm


async def admit(request: Request) -> None:
    """Waits in line for a slot within the limits of the user and the fleet."""
    quota, user, wait_ms = request.pool.quota, request.plan.user, 1
    request.step, request.failed_stop = "user_capacity or fleet_capacity", None
    request.slot.ask()
    try:
        while not (outcome := await quota.ask(request.id, user, wait_ms)):
            request.check_wanted()
            if (blocked := outcome.blocked) is None:
                raise BusyError(f"another program holds the key {outcome.key}")
            # Below the limit, the room is only waiting for older tickets to take it.
            is_full, wait_ms = blocked.used >= blocked.limit, 1
            began_ns, evict = request.budget.began_ns, request.pool.evictor.evict
            if is_full and await _evict(request, evict(blocked.key, began_ns)):
                continue
            if (left_ms := request.budget.wait_left_ns() // NS_PER_MS) <= 0:
                raise request.failed_stop or quota.refusal(blocked, user)
            wait_ms = min(left_ms, _SLOT_WAIT_MS)
    except Exception:
        await quota.withdraw(request.id)
        raise
    request.slot.note_granted(is_new=not outcome.held_before)


async def make_room(request: Request) -> bool:
    """False: no sandbox can be stopped now, and the acquire may wait for one."""
    registry, config, request.step = request.pool.registry, request.pool.config, "capacity"
    while config.capacity and registry.count_places(request.id) >= config.capacity:
        request.check_wanted()
        if (oldest := next(registry.warm(), None)) is not None:
            stop = request.pool.stopper.stop(oldest, EndReason.CAPACITY, registry.is_warm)
            await _evict(request, stop)
            if not registry.is_current(oldest):
                continue
        if request.budget.wait_left_ns() <= 0:
            raise request.failed_stop or CapacityError(
                f"all {config.capacity} sandboxes of this gateway are in use; release one, or "
                f"raise capacity or acquire_timeout_ms ({config.acquire_timeout_ms})",
                detail="capacity",
            )
        return False
    return True


async def _evict(request: Request, eviction: Awaitable[bool]) -> bool:
    """False: the eviction has found nothing to stop.

    A stop that fails still costs its sandbox, because the stop record stays. So after an outage
    of the backend the same stop is repeated. After other failures the next sandbox is tried: the
    first at once, and further ones slowly, for as long as the acquire may wait.
    """
    pool, earlier, step = request.pool, set(request.pool.registry.stuck), request.step
    while True:
        try:
            return await eviction
        except BackendError as error:
            _log.warning("%s", error)
            is_first, request.failed_stop = request.failed_stop is None, error
        was_away = await request.insist(lambda: pool.backend.find(request.id))
        request.step = step
        if not was_away:
            if not is_first:
                if (left_ms := request.budget.wait_left_ns() // NS_PER_MS) <= 0:
                    raise request.failed_stop
                await asyncio.sleep(min(left_ms, _SLOT_WAIT_MS) / 1000)
            return True
        # Another acquire may have repeated this one's stop, and left its own.
        eviction = pool.evictor.repeat(sorted(pool.registry.stuck, key=earlier.__contains__))
