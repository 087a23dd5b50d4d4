"""The steps *create* and *wait*: starts a sandbox, and waits until it is ready."""

from __future__ import annotations

import enum
import math

from tenure import now_ns
from tenure.sandbox import _log
from tenure.sandbox.acquire.finding import register, take
from tenure.sandbox.acquire.request import Request
from tenure.sandbox.acquire.rollback import Rollback
from tenure.sandbox.backend import Health, Instance, is_unreachable, may_take_effect
from tenure.sandbox.ends import EndReason, log_explanation
from tenure.sandbox.errors import BackendError, IdentityError, NotReadyError
from tenure.sandbox.registry import NS_PER_MS, Entry


class Readiness(enum.Enum):
    """How the wait for a sandbox has ended, if not with an error."""

    READY = enum.auto()
    TRY_AGAIN = enum.auto()  # the sandbox is gone, or the wait has given up the turn's lease


async def create(request: Request, rollback: Rollback, recorded: set[str]) -> Entry | None:
    """None: try again. The lease is under a marker, the slot or the backend has gone away, or a
    gateway with another specification was first; a second such answer is the backend's fault."""
    pool, plan, was_empty = request.pool, request.plan, request.slot.is_unused
    with pool.registry.keeping_place():
        if not pool.registry.keeper.holds(request.id) and not await _take_back(request):
            return None
        if (instance := await _call_backend(request, rollback)) is None:
            return None
    entry = register(request, instance)
    if instance.identity is not None and not (entry.fits(plan.spec) or request.has_lost_race):
        request.has_lost_race = True
        return None
    rollback.add(entry)
    if instance.identity is None or not entry.fits(plan.spec):
        raise BackendError(
            f"{pool.backend.scope} created {request.id} without its identity or specification"
        )
    if instance.incarnation in recorded:
        await pool.stopper.clear_stale_record(instance)
    pool.registry.ends.confirm_predecessor(instance, recorded)
    entry.spec_digest, entry.user = plan.spec.digest, plan.user
    _log.info("created sandbox %s", request.id)
    if not was_empty:
        await pool.quota.note_created(request.id)
    return entry


async def _take_back(request: Request) -> bool:
    """The gateway that took the lease may have created the sandbox. So an acquire that is
    given up during this take leaves the slot alone. That gateway may also have stopped the
    sandbox again, and freed the slot."""
    request.check_wanted()
    quota = request.pool.quota
    may_create = await take(request) is not None
    if may_create and quota.is_on:
        may_create = await quota.has_slot(request.id)
    if not request.is_wanted():
        request.slot.leave_alone()
    capacity = request.pool.config.capacity  # other acquires may have taken sandboxes meanwhile
    return may_create and request.pool.registry.count_places(request.id) <= (capacity or math.inf)


async def _call_backend(request: Request, rollback: Rollback) -> Instance | None:
    request.check_wanted()
    pool, plan, request.step = request.pool, request.plan, "the backend to create it"
    request.slot.begin_create()
    try:
        return await pool.backend.create(
            plan.id, plan.identity, user=plan.user, thread=plan.thread, spec=plan.spec
        )
    except BackendError as error:
        if is_unknown := may_take_effect(error):
            await pool.quota.expect(request.id)
        called_ns = now_ns()
        try:  # it may exist all the same
            if (partial := await pool.backend.find(request.id)) is not None:
                rollback.add(register(request, partial))
            elif not is_unknown:
                request.slot.note_nothing_created()
        except BackendError as second_error:
            if is_unreachable(second_error):
                await request.await_backend(error, called_ns)
                return None
        if isinstance(error.__cause__, NotReadyError):  # it has left nothing to wait for
            raise NotReadyError(str(error)) from error
        await pool.planner.negotiate()  # it may have refused a contract that is outdated
        raise
    except IdentityError:  # another fleet has just created it
        request.slot.note_nothing_created()
        raise


async def wait_ready(request: Request, rollback: Rollback, entry: Entry) -> Readiness:
    """Raises NotReadyError if the sandbox fails to start, unless a new one can take its place."""
    if entry.instance.health is Health.READY:
        return Readiness.READY
    pool, is_new = request.pool, rollback.includes(entry)
    if not is_new:
        await request.turn.end()  # acquires that only wait must not keep a hung sandbox alive
    request.step, timeout_ms = "the sandbox to become ready", pool.config.ready_timeout_ms
    deadline_ns = now_ns() + timeout_ms * NS_PER_MS
    failure: BackendError | None = None
    while _may_become_ready(entry.instance) and now_ns() < deadline_ns:
        await request.pause()
        try:
            found, failure = await pool.health.find(request.id), None
        except BackendError as error:
            failure = error
            continue
        if found is None or not entry.is_for(found):
            if is_new and pool.registry.owns(entry):
                rollback.note_reason(EndReason.VANISHED)
                raise NotReadyError(f"sandbox {request.id} exited during start-up and is gone")
            request.check_time("it was removed while it started")
            return Readiness.TRY_AGAIN
        pool.registry.update(entry, found)
    health: Health = entry.instance.health
    if is_new and health is Health.READY:
        return Readiness.READY
    if not is_new and health in (Health.READY, Health.DEAD):
        return Readiness.TRY_AGAIN  # the next attempt hands it out or replaces it
    problem = f"was not ready within {timeout_ms} ms"
    if health is Health.DEAD:
        problem = "exited during start-up"
    elif entry.instance.is_crash_looping:
        problem = "crashes again and again"
    reason = str(failure or await pool.backend.explain(entry.instance))
    if not is_new and failure is None:
        if await pool.stopper.try_stop(entry, EndReason.NOT_READY, Entry.is_idle):
            _log.warning("replacing sandbox %s, which %s", request.id, problem)
            log_explanation(entry.instance, reason)
            return Readiness.TRY_AGAIN
    rollback.note_reason(EndReason.NOT_READY)
    raise NotReadyError(f"sandbox {request.id} {problem}" + (reason and f": {reason}"))


def _may_become_ready(instance: Instance) -> bool:
    return instance.health is Health.STARTING and not instance.is_crash_looping
