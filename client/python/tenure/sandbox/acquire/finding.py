"""The steps *take* and *find*: gets the lease, and judges the sandbox that runs under it."""

from __future__ import annotations

from dataclasses import dataclass

from tenure import Kind, UnknownError, now_ns
from tenure.sandbox.acquire.request import Request
from tenure.sandbox.backend import Health, Instance
from tenure.sandbox.ends import EndReason
from tenure.sandbox.errors import BackendError, IdentityError
from tenure.sandbox.registry import NS_PER_MS, Entry

_RIVAL_WAIT_MS = 1000  # for another gateway's acquire to find the same outdated sandbox


@dataclass(frozen=True)
class Grant:
    """The sandbox's lease, as one take has got it."""

    token: int
    was_unowned: bool  # no gateway had the lease before


async def take(request: Request) -> Grant | None:
    """Returns None during a teardown. The lease is taken and not claimed, because consecutive
    turns of a thread land on different gateways."""
    keeper, ttl_ms = request.pool.registry.keeper, request.pool.config.ttl_ms
    entry = request.pool.registry.entries.get(request.id)
    is_in_doubt = entry is not None and entry.begin_take(keeper.holds(request.id))
    try:
        identity = bytes.fromhex(request.plan.identity)
        outcome = await keeper.take(request.id, ttl_ms=ttl_ms, identity=identity)
    except UnknownError:
        if entry is not None:
            entry.distrust()
        raise
    if outcome.kind is Kind.MISMATCH:
        raise _collision(request)
    if not outcome.ok:
        request.check_time("it is being stopped")
        return None
    if entry is not None:
        entry.end_take(had_break=is_in_doubt or not outcome.held_before)
    assert outcome.token is not None
    return Grant(outcome.token, was_unowned=not outcome.held_before and outcome.holder is None)


async def find(request: Request, grant: Grant) -> Instance | None:
    """Also forgets an incarnation that is gone."""
    registry, since_ns = request.pool.registry, request.budget.began_ns
    entry, request.step = registry.entries.get(request.id), "the backend"
    while True:
        called_ns = now_ns()
        try:
            found = await request.pool.health.check(request.id, since_ns)
            break
        except BackendError as error:
            await request.await_backend(error, called_ns)
            since_ns = now_ns()
    if entry is not None and not entry.is_for(found):
        # Another gateway may have taken and stopped it since our take, and has reported that.
        if not (entry.may_be_stopped or await request.pool.stopper.has_lease(entry, grant.token)):
            entry.excuse_end()
        registry.note_gone(entry)
        await registry.end_turns(entry)
        request.slot.note_predecessor_gone(has_successor=found is not None)
    return found


def register(request: Request, instance: Instance) -> Entry:
    """Makes this gateway answer for a sandbox that it has found or created."""
    if instance.identity not in (None, request.plan.identity):
        raise _collision(request)
    request.slot.leave_alone()
    return request.pool.registry.enter(instance)


async def accept(
    request: Request, grant: Grant, found: Instance, recorded: set[str]
) -> Entry | None:
    """None: the sandbox must not be handed out, and has been stopped if that was possible."""
    pool = request.pool
    if grant.was_unowned:
        await pool.handovers.discard(request.id)
    entry = register(request, found)
    if found.health is Health.DEAD:
        if not await pool.stopper.stop(entry, EndReason.DIED):
            request.check_time("its previous incarnation cannot be stopped")
    elif found.incarnation in recorded:
        # A gateway that was paused can write its record after another has begun a turn.
        pool.registry.condemn(entry, EndReason.UNFINISHED_STOP)  # in case this acquire gives up
        await _replace(request, entry, EndReason.UNFINISHED_STOP)
    elif found.identity is None:
        await _replace(request, entry, EndReason.NO_IDENTITY)
    elif not entry.fits(request.plan.spec):
        await _replace(request, entry, EndReason.SPEC_CHANGED)
    elif await _is_outdated(request, entry):
        await _replace_unless_used(request, entry)
    else:
        if pool.quota.is_on and entry.user is None:
            await pool.quota.count(entry, request.plan.user)
        return entry
    return None


async def _replace(request: Request, entry: Entry, reason: EndReason) -> None:
    """Stops a sandbox that runs but must not be handed out, or waits for its turns to end."""
    await request.turn.end()
    request.step = "the turns on a sandbox of another specification"
    obstacle = "it has another specification, and a turn still uses it"
    if reason is EndReason.UNFINISHED_STOP:
        request.step = "the turns on a sandbox whose stop was begun"
        obstacle = "its previous incarnation cannot be stopped while a turn uses it"
    if not await request.pool.stopper.stop(entry, reason, Entry.is_idle):
        request.check_time(obstacle)
        while entry.turns or await request.pool.stopper.has_turns_elsewhere(request.id):
            request.check_time(obstacle)
            await request.pause()


async def _is_outdated(request: Request, entry: Entry) -> bool:
    """A revision that still runs is good enough, or two would replace each other's sandboxes."""
    if entry.turns or request.joins_turn:
        return False
    return await request.pool.peers.is_retired(request.pool.backend.revision(entry.instance))


async def _replace_unless_used(request: Request, entry: Entry) -> None:
    """A rollout must not make an acquire wait for a turn. But another acquire holds a turn's lease
    too, until it gets here. Without a short wait while that lease is new, both would hand the
    sandbox out."""
    stopper, budget = request.pool.stopper, request.budget
    end_ns = now_ns() + min(_RIVAL_WAIT_MS, budget.left_s() * 1000 / 2) * NS_PER_MS
    await request.turn.end()
    request.step = "the stop of a sandbox of an earlier revision"
    while ages_ms := await stopper.turn_ages_ms(request.id):
        if max(ages_ms) >= _RIVAL_WAIT_MS or now_ns() >= end_ns or budget.wait_left_ns() <= 0:
            request.joins_turn = True
            return
        await request.pause()
    if not await stopper.stop(entry, EndReason.SPEC_CHANGED, Entry.is_idle):
        request.check_time("it is of an earlier revision, and cannot be stopped")


def _collision(request: Request) -> IdentityError:
    return IdentityError(f"sandbox {request.id} belongs to another user or thread")
