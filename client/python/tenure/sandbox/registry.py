"""What one gateway knows about its sandboxes and the turns on them. Its only I/O is to let go.

An entry is *active* while it has turns and *warm* otherwise. It is one record, so it cannot be
both. A verdict about a sandbox names its entry, and says nothing about a newer one of the same id.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import itertools
from collections import OrderedDict
from collections.abc import AsyncIterator, Coroutine, Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from tenure import TenureError, aio, now_ns
from tenure.sandbox import _log
from tenure.sandbox.backend import Instance
from tenure.sandbox.ends import End, EndReason, Ends
from tenure.sandbox.errors import BackendError, ClosedError
from tenure.sandbox.shielding import shield
from tenure.sandbox.spec import Spec
from tenure.sandbox.turn import TurnLease

NS_PER_MS = 1_000_000
_SCAN_AGE_MS = 10  # for which a scan stays valid, per 100 entries
_LOST_RELEASE_MS = 250  # the deadline for releasing a lease that is not held


def has_passed(since_ns: int, timeout_ms: int | None) -> bool:
    return timeout_ms is not None and now_ns() - since_ns >= timeout_ms * NS_PER_MS


class Custody(enum.Enum):
    """Why this gateway answers for a sandbox."""

    USED = enum.auto()  # an acquire or an eviction has found it
    ADOPTED = enum.auto()  # it has had no turn here since
    CLAIM_DUE = enum.auto()  # a turn ended here without the lease, whose owner may rely on us


@dataclass(eq=False)
class Entry:
    """One incarnation that this gateway answers for. Only its own methods change its state.

    Attributes:
        is_verified: it was found fit for use, and the lease has been ours ever since.
        may_be_stopped: its lease has had a break since the backend last showed it. So if it is
            gone, another gateway may have stopped it. Also set if this pool has reported its end.
        is_inherited: a pool's default exit has handed it over, and it has had no turn since.
        garbage_reason: why it will not be used again, and so need not wait for the idle timeout.
        spec_digest: of the specification that this gateway created it with.
        user: for whom this gateway has counted it; None if it has not, or does not know the user.
        urls: all that it has had here, since its turns may still use an earlier one.
    """

    instance: Instance
    custody: Custody = Custody.USED
    is_verified: bool = False
    may_be_stopped: bool = False
    is_inherited: bool = False
    garbage_reason: EndReason | None = None
    spec_digest: str | None = None
    user: str | None = None
    used_ns: int = field(default_factory=now_ns)
    turns: list[AsyncSandbox] = field(default_factory=list)
    urls: set[str] = field(default_factory=set)
    _has_open_take: bool = False

    @property
    def rank(self) -> int:
        """Garbage is evicted first, then orphans, and then the others."""
        return 0 if self.garbage_reason else 1 if self.custody is Custody.ADOPTED else 2

    @property
    def is_claim_due(self) -> bool:
        return self.custody is Custody.CLAIM_DUE

    def is_idle(self) -> bool:
        return not self.turns

    def is_for(self, found: Instance | None) -> bool:
        return found is not None and found.incarnation == self.instance.incarnation

    def take_fence(self, found: Instance | None) -> None:
        """After a break of the lease, the entry may stand for a successor without incarnation."""
        if found is not None and found.fence is not None and self.is_for(found):
            self.instance = replace(self.instance, fence=found.fence)

    def fits(self, spec: Spec) -> bool:
        """False if it is known to have been created with another specification."""
        return (self.instance.spec_digest or self.spec_digest) in (None, spec.digest)

    def distrust(self) -> None:
        self.is_verified = False

    def excuse_end(self) -> None:
        self.may_be_stopped = True

    def note_checked(self, is_fit: bool) -> None:
        self.is_verified, self.may_be_stopped = is_fit, not is_fit
        self.is_inherited = False  # it may have had a turn elsewhere

    def begin_take(self, is_held: bool) -> bool:
        """True: an earlier take got no grant. It may have begun a new lease, so a later
        ``held_before`` proves nothing."""
        self.is_verified = self.is_verified and is_held
        was_open, self._has_open_take = self._has_open_take, True
        return was_open

    def end_take(self, had_break: bool) -> None:
        self._has_open_take = False
        if had_break:
            self.note_checked(is_fit=False)

    def begin_turn(self, is_single_use: bool) -> None:
        self.is_verified, self.is_inherited = True, False
        self.garbage_reason = EndReason.SINGLE_USE if is_single_use else None
        if self.custody is Custody.ADOPTED:
            self.custody = Custody.USED

    def end_turn(self, turn: AsyncSandbox, is_owned: bool) -> None:
        self.turns.remove(turn)
        self.custody, self.used_ns = Custody.USED if is_owned else Custody.CLAIM_DUE, now_ns()

    def settle_claim(self) -> None:
        if self.is_claim_due:
            self.custody = Custody.USED


@dataclass
class Queue:
    """The tasks that work on one id or wait to, and the last health check that they made."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    count: int = 0
    checked_ns: int = 0
    error: BackendError | None = None


class Registry:
    """The entries by id, the ids that are being worked on, and the pool's tasks.

    ``abandoned`` has the ids that this gateway gave up without a stop, because their lease lapsed
    or their stop failed. They stay there until the sandbox is gone or has an owner again.
    ``stuck`` has those whose stop failed, also after their adoption. ``expected`` has those whose
    create may still take effect, each with the time until which it counts towards ``capacity``.

    Only its methods change these, ``entries`` or an entry's instance. They keep two indexes, so
    that the cost of an acquire does not grow with the number of sandboxes.
    """

    def __init__(self, keeper: aio.Keeper, ends: Ends) -> None:
        self.keeper = keeper
        self.ends = ends
        self.entries: dict[str, Entry] = {}
        self.stopping: set[str] = set()
        self.abandoned: set[str] = set()
        self.stuck: set[str] = set()
        self.expected: dict[str, int] = {}
        self.creating = 0  # acquires that have room and no entry yet
        self.is_closed = False  # the shutdown has begun, so acquires and evictions give up
        self.queues: dict[str, Queue] = {}
        self.tasks: set[asyncio.Task[Any]] = set()
        self._loop = asyncio.get_running_loop()
        self._by_url: dict[str, set[Entry]] = {}
        # The entries without a turn, for each rank, in the order in which they became idle.
        self._idle: list[OrderedDict[Entry, None]] = [OrderedDict() for _ in range(3)]
        self._dropped: dict[str, Instance] = {}
        self._unowned: list[Entry] = []  # as of the last scan
        self._scanned_ns = 0

    def check_loop(self) -> None:
        if asyncio.get_running_loop() is not self._loop:
            raise ClosedError(
                "the pool was started on another event loop; make one AsyncPool for each loop, "
                "or use the blocking Pool"
            )

    @contextlib.asynccontextmanager
    async def locked(self, sandbox_id: str) -> AsyncIterator[None]:
        """Serializes the acquires of one id. Waiting counts as use, so the reaper keeps away."""
        queue = self.queues.setdefault(sandbox_id, Queue())
        queue.count += 1
        try:
            async with queue.lock:
                yield
        finally:
            queue.count -= 1
            if not queue.count:
                del self.queues[sandbox_id]

    def is_busy(self, sandbox_id: str) -> bool:
        return sandbox_id in self.queues or sandbox_id in self.stopping

    def is_current(self, entry: Entry) -> bool:
        return self.entries.get(entry.instance.id) is entry

    def owns(self, entry: Entry) -> bool:
        return self.is_current(entry) and self.keeper.holds(entry.instance.id)

    def is_warm(self, entry: Entry) -> bool:
        return self.owns(entry) and not entry.turns and entry.instance.id not in self.queues

    def is_expired(self, entry: Entry, idle_timeout_ms: int | None) -> bool:
        """True if the entry is warm, and is garbage or has been idle for too long."""
        is_old = has_passed(entry.used_ns, idle_timeout_ms)
        return self.is_warm(entry) and (is_old or entry.garbage_reason is not None)

    def warm(self) -> Iterator[Entry]:
        """In the order of ``eviction_order``. Do not await while iterating."""
        stuck = []
        for entry in itertools.chain(*self._idle):
            if self.is_warm(entry) and entry.instance.id not in self.stopping:
                if entry.instance.id in self.stuck:
                    stuck.append(entry)
                else:
                    yield entry
        yield from stuck

    def eviction_order(self, entry: Entry) -> tuple[bool, int, int]:
        """By rank, the least recently used first. Those whose stop has failed before come last."""
        return entry.instance.id in self.stuck, entry.rank, entry.used_ns

    def with_url(self, url: str) -> Iterator[Entry]:
        """The entries that have this URL, or a turn that uses it."""
        entries = self._by_url.get(url, ())
        return (one for one in entries if url in (one.instance.url, *(t.url for t in one.turns)))

    def count_owned(self) -> int:
        """A sandbox that is being stopped still takes its place. Among hundreds of entries, one
        whose lease has just gone may count until the next scan: for 1 s among 10,000."""
        if now_ns() - self._scanned_ns >= len(self.entries) // 100 * _SCAN_AGE_MS * NS_PER_MS:
            self._scanned_ns = now_ns()
            self._unowned = list(filter(self._is_unowned, self.entries.values()))
        return len(self.entries) - sum(map(self._is_unowned, self._unowned))

    def count_places(self, new_id: str) -> int:
        """Also counts the other sandboxes that have no entry but may be running."""
        self.expected = {key: end_ns for key, end_ns in self.expected.items() if end_ns > now_ns()}
        unsettled = {*self.expected, *(self.stuck & self.abandoned)} - {new_id}
        return self.count_owned() + self.creating + sum(k not in self.entries for k in unsettled)

    @contextlib.contextmanager
    def keeping_place(self) -> Iterator[None]:
        self.creating += 1
        try:
            yield
        finally:
            self.creating -= 1

    def expect(self, sandbox_id: str, ttl_ms: int) -> None:
        self.expected[sandbox_id] = now_ns() + ttl_ms * NS_PER_MS

    def enter(self, instance: Instance) -> Entry:
        """The entry of an incarnation that an acquire wants, which therefore is no garbage."""
        entry = self.entries.get(instance.id)
        if entry is None or not entry.is_for(instance):
            entry = self.add(Entry(instance))
        entry.garbage_reason = None
        self.update(entry, instance)
        return entry

    def add(self, entry: Entry) -> Entry:
        """Replaces any other entry of that id."""
        self.discard(entry.instance.id)
        self.entries[entry.instance.id] = entry
        self.update(entry, entry.instance)
        return entry

    def update(self, entry: Entry, instance: Instance) -> None:
        """Stores what the backend has said of the entry's incarnation."""
        entry.instance, entry.may_be_stopped = instance, False
        if instance.url is not None and self.is_current(entry):
            entry.urls.add(instance.url)
            self._by_url.setdefault(instance.url, set()).add(entry)
        self.reorder(entry)

    def reorder(self, entry: Entry) -> None:
        """Call it after the entry's rank has changed, or a turn on it has begun or ended."""
        is_idle = self.is_current(entry) and not entry.turns
        for rank, entries in enumerate(self._idle):
            if is_idle and rank == entry.rank:
                entries[entry] = None
            else:
                entries.pop(entry, None)

    def note_turn_elsewhere(self, sandbox_id: str) -> None:
        if (entry := self.entries.get(sandbox_id)) is not None:
            entry.used_ns = now_ns()
            self._idle[entry.rank].pop(entry, None)
            self.reorder(entry)

    def discard(self, sandbox_id: str) -> None:
        if (entry := self.entries.pop(sandbox_id, None)) is not None:
            self.reorder(entry)
            self._dropped[sandbox_id] = entry.instance
            for url in entry.urls:
                self._by_url[url].remove(entry)
                if not self._by_url[url]:
                    del self._by_url[url]

    def forget(self, entry: Entry) -> None:
        if self.is_current(entry):
            self.discard(entry.instance.id)
            self.expected.pop(entry.instance.id, None)
            self.abandoned.discard(entry.instance.id)

    def note_gone(self, entry: Entry) -> None:
        """Forgets an incarnation that the backend no longer has, and reports its end unless that
        may be another gateway's to report."""
        if not self.ends.confirm(entry.instance) and not entry.may_be_stopped:
            self.ends.report(End(entry.instance, EndReason.VANISHED))
        self.forget(entry)

    def abandon(self, entry: Entry) -> None:
        if self.is_current(entry):
            self.discard(entry.instance.id)
            self.abandoned.add(entry.instance.id)

    def settle(self, *ids: str) -> None:
        """For abandoned sandboxes that are gone or have an owner again."""
        self.abandoned.difference_update(ids)

    def take_dropped(self) -> dict[str, Instance]:
        """By id, the incarnations that have lost their entry since the last call."""
        dropped, self._dropped = self._dropped, {}
        return dropped

    def condemn(self, entry: Entry, reason: EndReason) -> None:
        """Makes it garbage, which the reaper stops as soon as it has no turn."""
        entry.garbage_reason = entry.garbage_reason or reason
        self.reorder(entry)

    def prune_stuck(self) -> None:
        self.stuck &= {*self.entries, *self.abandoned}

    def begin_stop(self, entry: Entry) -> None:
        self.stopping.add(entry.instance.id)

    def note_stop_sent(self, sandbox_id: str) -> None:
        self.stuck.add(sandbox_id)

    def note_stop_done(self, sandbox_id: str) -> None:
        self.stuck.discard(sandbox_id)

    def end_stop(self, entry: Entry, is_lease_kept: bool) -> None:
        entry.distrust()
        if not (is_lease_kept or entry.turns):  # turns go on if no marker was granted
            self.abandon(entry)
        self.stopping.discard(entry.instance.id)

    async def release_unused(self, sandbox_id: str) -> None:
        """Releases the id's lease unless an entry answers for it. Call it with the id locked.

        A lease that is not held needs its release too, or the keeper renews it after an outage.
        Even a release that fails prevents that, so the caller does not wait long for this one.
        """
        if sandbox_id not in self.entries:
            deadline_ms = None if self.keeper.holds(sandbox_id) else _LOST_RELEASE_MS
            with contextlib.suppress(TenureError):  # its TTL ends it
                await self.keeper.release(sandbox_id, deadline_ms=deadline_ms)

    async def end_turns(self, entry: Entry) -> None:
        await asyncio.gather(*(turn.release() for turn in tuple(entry.turns)))

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """A task that outlives a cancelled caller, and that shutdown waits for."""
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _is_unowned(self, entry: Entry) -> bool:
        key = entry.instance.id
        return self.is_current(entry) and key not in self.stopping and not self.keeper.holds(key)

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        self.tasks.discard(task)
        if not task.cancelled() and task.exception() is not None:  # its caller may be gone
            _log.debug("a task of the pool failed: %r", task.exception())


class AsyncSandbox:
    """One turn on a sandbox, from ``acquire`` to ``release``.

    Attributes:
        instance: the incarnation that was validated for this turn.
        token: a fencing token, larger than that of every earlier turn on this id.
        handle: what the pool's ``connect`` yielded for this turn; None without one.
    """

    def __init__(
        self,
        registry: Registry,
        entry: Entry,
        token: int,
        lease: TurnLease,
        handle: Any,
        closer: contextlib.AsyncExitStack,
    ) -> None:
        """For the pool."""
        self.instance = entry.instance
        self.token = token
        self.handle = handle
        self.used_ns = now_ns()
        self.lease = lease
        self._registry = registry
        self._entry = entry
        self._closer = closer
        self._closing: asyncio.Task[None] | None = None
        entry.turns.append(self)
        registry.reorder(entry)

    @property
    def id(self) -> str:
        return self.instance.id

    @property
    def url(self) -> str | None:
        return self.instance.url

    @property
    def has_mounts(self) -> bool:
        """Does the sandbox have the mounts of its specification? If not, copy the files."""
        return self.instance.has_mounts

    def is_protected(self) -> bool:
        """Does the turn still keep others from stopping the sandbox? Answered without I/O."""
        return self._closing is None and self.lease.holds() and not self.lease.may_be_late

    def holds(self) -> bool:
        """Is the turn running, and the lease this gateway's? Answered without I/O.

        After an acquire has raised UnknownError, another gateway may have owned the sandbox. So
        this is false until the pool has checked the sandbox again. A restore can bring an earlier
        owner's lease back, so this can become true again there, and false for the later owner.
        """
        entry = self._entry
        return self._closing is None and entry.is_verified and self._registry.owns(entry)

    def touch(self) -> None:
        """Restarts ``Config.turn_timeout_ms``."""
        self.used_ns = now_ns()

    async def release(self) -> None:
        """Closes the handle and leaves the sandbox warm. Needs no node, and may be repeated."""
        if self not in self._entry.turns:
            return
        self._registry.check_loop()
        if self._closing is None or self._closing.cancelled():
            self._closing = self._registry.spawn(self._close())
        await shield(self._closing)

    async def _close(self) -> None:
        try:
            await self._closer.aclose()
        finally:
            self._entry.end_turn(self, self._registry.owns(self._entry))
            self._registry.reorder(self._entry)
