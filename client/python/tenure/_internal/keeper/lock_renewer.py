"""Keeps all locks of a client alive.

Each held lock is a ``Row``. A worker scans the rows, and pipelines one small request for each that
is due. One worker always stays idle, which means that it waits for no node, and reports each loss
on time. On an event loop that is the only worker, and each batch gets a short-lived sender.

A thread sends its batch itself, since each handover would wait for the GIL again. The collector may
run a slow finalizer on any thread at any point. So every idle thread scans all rows, and takes over
a batch whose sender has stalled. At worst a request is sent twice.

The workers run while any lock is being acquired, held or released. Locks that overlap therefore
share them, and after the last one no thread is left that could wake while uWSGI forks.
There is no mutex, because a signal handler may take a lock.
"""

from __future__ import annotations

import contextlib
import contextvars
import threading
import weakref
from collections.abc import Iterator
from functools import partial
from types import BuiltinFunctionType
from typing import TYPE_CHECKING

from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.call import Call
from tenure._internal.rpc.greenlets import wait_in_process
from tenure._internal.rpc.process import NEVER_NS, NS_PER_MS, now_ns, private_random
from tenure._internal.rpc.runtime import Mailbox, Work
from tenure._internal.rpc.threads import ThreadMailbox, start_worker
from tenure.errors import UnavailableError
from tenure.results import Item, Kind, Outcome

if TYPE_CHECKING:
    from tenure._internal.rpc.client import BaseClient

_BATCH_MAX = 1024  # A node reads no more from one connection until it has answered some.
_SENDERS_MAX = 2  # For locks of similar TTL. A long TTL's slow batch must not delay a short one.
_BATCHES_MAX = 5  # In flight on threads. A TTL class gets its second only while half are unused.
_LONG_TTL_MS = 30_000  # Such a lock can wait for a finalizer to end.
_RENEWAL_MS_MIN = 5000
_RETRY_NS_MAX = 2000 * NS_PER_MS
_RETRY_EARLY_NS = 50 * NS_PER_MS
_LATE_NS = 200 * NS_PER_MS  # A thread that wakes so late has probably waited for the GIL.
_NOTICE_NS = 100 * NS_PER_MS  # From the report that ``max_hold_ms`` is over to the release.
_JOIN_NS = 1000 * NS_PER_MS
_COMEBACKS_MAX = 2  # Renewals of a lease that is written off. Only a slow first one gets a second.

_renewers: dict[tuple[object, ...], weakref.ref[Renewer]] = {}


def cap_ttl_ms(ttl_ms: int, hold_ms: int) -> int:
    """The TTL for a lease that may be held for ``hold_ms`` more. It ends about a second after that,
    so that a paused process frees the key too. A holder relies on 99 % of a TTL."""
    return min(ttl_ms, hold_ms * 100 // 99 + 1000)


class Row:
    """One lease: until when its holder may rely on it, and which request it needs next."""

    namespace: str
    lease_key: str
    owner: str
    ttl_ms: int
    token = 0
    until_ns = 0  # The holder's deadline; 0 when the node has refused a renewal.
    due_ns = NEVER_NS  # When to renew.
    hold_end_ns = NEVER_NS  # When ``max_hold_ms`` is over. ``until_ns`` is never later.
    is_ending = False  # The release has begun.
    release_ns = NEVER_NS  # When the renewer is to send the release in the holder's place.
    release_end_ns = 0  # When it stops repeating that release.
    call: Call | None = None  # The latest that the renewer has made.
    batch: _Batch | None = None  # The one that has its request in flight.
    is_loss_noticed = False  # The renewer has begun to report it.
    has_come_back = False  # A renewal has made it valid again since then.
    failures = 0  # Unanswered requests in a row.
    active_ns = 0  # Up to here, the process is known to have been working for the lease.
    deadline_cause: str | None = None
    is_written_off = False  # The program takes it for lost, and so may never release it.
    _comebacks = 0  # The renewals that it has used up since then.
    _is_awaited = False  # The program has been told of the loss since the last overdue answer.

    def is_valid(self) -> bool:
        """True while this very lease keeps others out."""
        return not self.is_ending and now_ns() < self.until_ns

    def write_off(self) -> None:
        """The program may have walked away, or may pause until the lease is back. So the renewer
        brings the lease back once, and then lets it expire unless ``Renewer.resume`` is called."""
        self._is_awaited = True
        if not self.is_written_off:
            self._comebacks, self.is_written_off = 0, True

    def is_left_to_expire(self) -> bool:
        """True if it is written off, has had its last renewal, and is not being released."""
        return self.is_written_off and self._comebacks >= _COMEBACKS_MAX and not self.is_releasing()

    def is_releasing(self) -> bool:
        """True if its holder or the renewer releases it, so that it gets no more renewals."""
        return self.is_ending or self.release_ns != NEVER_NS

    def is_orphaned(self) -> bool:
        """True if nothing can release the lease any more, so that it must expire."""
        raise NotImplementedError

    def forget_loss(self) -> None:
        """Lets the next loss be reported like the first."""
        raise NotImplementedError

    def report_loss(self) -> None:
        """Logs the loss and notifies the program, without waiting for its callback."""
        raise NotImplementedError

    def extend(self, outcome: Outcome, asked_ms: int | None = None) -> None:
        """Records a grant, or a renewal that asked for a TTL of ``asked_ms``. Its deadline is 99 %
        of that TTL after it was sent."""
        ttl_ns, deadline_ns = self.ttl_ms * NS_PER_MS, outcome.deadline_ns or 0
        sent_ns = deadline_ns - (asked_ms or self.ttl_ms) * NS_PER_MS * 99 // 100
        self.until_ns = min(deadline_ns, self.hold_end_ns)
        # A lease that lasts to the end of the hold is still renewed, since that reveals a take.
        self.due_ns = min(sent_ns + ttl_ns // 3, self.hold_end_ns)
        if (at_ns := now_ns()) < self.until_ns:
            self.failures, self.active_ns = 0, at_ns
            self.has_come_back = self.is_loss_noticed
            if not self.is_written_off:
                self.deadline_cause = None
            elif self.until_ns - at_ns > ttl_ns // 2:
                self._comebacks = _COMEBACKS_MAX
            else:  # So late an answer leaves a paused job too little time to see it.
                self._comebacks += 1
        elif self._is_awaited:  # The job could not see this renewal, and may still be waiting.
            self._is_awaited = False
        else:  # A series of overdue answers must not keep a lease that nobody asks about.
            self._comebacks += 1

    def note_deadline(self, at_ns: int) -> None:
        """If the holder's deadline has passed, records why."""
        if 0 < self.until_ns <= at_ns and self.deadline_cause is None:
            if self.is_orphaned() and not self.is_ending:
                return
            if self.until_ns == self.hold_end_ns:
                self.deadline_cause = "max_hold"
            elif at_ns - self.active_ns > self.ttl_ms * NS_PER_MS // 2:
                self.deadline_cause = "paused"
            elif self.failures or self.batch is not None:
                self.deadline_cause = "unreachable"


class _Batch:
    """Rows of one TTL class, whose requests share a connection."""

    def __init__(self, rows: list[Row]) -> None:
        self.rows = rows
        self.ttl_class = rows[0].ttl_ms.bit_length()
        self.stall_ns = NEVER_NS  # When another thread takes the rows over.
        self._patience_ns = min(row.ttl_ms for row in rows) * NS_PER_MS // 3

    def is_urgent(self) -> bool:
        """True if a lock that is still held waits for an answer in this batch."""
        return any(row.batch is self and row.is_valid() for row in self.rows)

    def pulse(self) -> int:
        """Records that the sender is running. Returns when it has to say so again."""
        self.stall_ns = now_ns() + self._patience_ns
        return self.stall_ns - self._patience_ns // 2


class _Worker:
    """A thread or task that scans the rows."""

    def __init__(self, alarms: Mailbox[int]) -> None:
        self.alarms = alarms
        self.wake_ns = 0  # When it scans next; 0 until it has begun.
        self.late_ns = 0  # By how much it has overslept.
        self.is_resting = False  # See ``Renewer._sleep``.
        self.thread: threading.Thread | None = None

    def has_failed(self) -> bool:
        """True if a signal handler has ended its greenlet before it could begin."""
        return not self.wake_ns and self.thread is not None and not self.thread.is_alive()


class Renewer:
    """Serves one client in one process, on one event loop or gevent hub."""

    def __init__(self, client: BaseClient) -> None:
        self._client, self._runtime = client, client.runtime
        self._scheduler = client.runtime.scheduler()  # Its id is in the key of ``_renewers``.
        self.background = client._in_background()
        self.home = client.runtime.latch()  # It tells whose process and event loop this is.
        self._users: set[Row] = set()
        self._rows: dict[Row, None] = {}  # The users that were granted their lease.
        self._batches: set[_Batch] = set()  # Those in flight.
        self._idle: set[_Worker] = set()
        self._threads: set[threading.Thread] = set()
        self._standby_ns = NEVER_NS  # When the first thread starts a second.
        self._is_started = self._is_closed = False

    @staticmethod
    def of(client: BaseClient, stamp: object) -> Renewer:
        """The caller's renewer. A greenlet runs only while the hub of its own thread does."""
        is_green = not isinstance(threading.get_ident, BuiltinFunctionType)
        hub = threading.get_native_id() if is_green else None
        key = (stamp, id(client), id(client.runtime.scheduler()), hub)
        if (known := _renewers.get(key)) is None or (found := known()) is None or found._is_closed:
            found = Renewer(client)
            _renewers[key] = weakref.ref(found, partial(_renewers.pop, key))
        return found

    def enter(self, row: Row) -> bool:
        """Announces an acquire. False: the renewer has just closed. ``leave`` must follow."""
        self._users.add(row)
        self._client._pool.add_holder(self)
        if self._rows and self._runtime.is_in_worker():  # A finalizer may wait here for long.
            self._ensure_standby()
        return not self._is_closed

    def keep(self, row: Row) -> None:
        """Renews a granted lease from now on. Raises UnavailableError if no thread is left."""
        self._rows[row] = None
        is_threaded = not self._runtime.is_event_loop
        if not self._count_idle() and not self._batches:
            if is_threaded:  # Most locks have ended by then, and save that thread.
                self._standby_ns = now_ns() + row.ttl_ms * NS_PER_MS // 12
            self._start_worker()
        elif is_threaded and row.ttl_ms < _LONG_TTL_MS and len(self._rows) > 1:
            self._ensure_standby()
        self._wake_by(row.due_ns)
        self._is_started = True

    def resume(self, row: Row) -> None:
        """Undoes ``Row.write_off``. A renewal that was left out is sent at once."""
        row.is_written_off, row.active_ns, row.deadline_cause = False, now_ns(), None
        self._wake_by(row.due_ns)

    def release_later(self, row: Row, at_ns: int) -> None:
        """Takes a release over, and repeats it for one TTL or until the client is closed."""
        row.release_ns, row.release_end_ns = at_ns, at_ns + row.ttl_ms * NS_PER_MS
        self._wake_by(at_ns)

    def has(self, row: Row) -> bool:
        """True from the grant until the lease is released or permanently lost."""
        return self._is_started and row in self._rows

    def leave(self, row: Row) -> None:
        """Forgets the row. The last one closes the renewer, and waits for its threads to end."""
        self._rows.pop(row, None)
        self._users.discard(row)
        if self._users:
            return
        self._is_closed = True
        if self._users:  # A lock has entered between the two lines above.
            return
        self._wake_by(0)
        if self._threads and not self._runtime.is_in_worker() and not self.home.is_stranded:
            end_ns = now_ns() + _JOIN_NS
            joined = {threading.current_thread()}
            while threads := self._threads - joined:  # A worker may just be starting another.
                joined.add(thread := threads.pop())
                wait_in_process(thread.join, max(end_ns - now_ns(), 0) / 1e9)
        self._client._pool.remove_holder(self)

    def _wake_by(self, at_ns: int, is_routine: bool = False) -> None:
        """Makes the idle workers look at the rows no later than that."""
        for worker in self._idle.copy():
            if at_ns < worker.wake_ns and not (is_routine and worker.is_resting):
                worker.alarms.put(at_ns)

    def _spawn(self, work: Work, name: str) -> threading.Thread | None:
        if self._runtime.is_event_loop:
            # The caller's context may have a generator, whose lock lasts until it is collected.
            contextvars.Context().run(self._runtime.spawn, work, name)
            return None
        self._threads -= {one for one in self._threads.copy() if not one.is_alive()}
        self._threads.add(thread := start_worker(work, name, None))
        return thread

    def _count_idle(self) -> int:
        return len([one for one in self._idle.copy() if not one.has_failed()])

    def _start_worker(self) -> None:
        worker = _Worker(self._runtime.mailbox())
        worker.thread = self._spawn(partial(self._run, worker), "tenure-lock")
        if not worker.wake_ns:  # Otherwise it has added itself, and may be sending by now.
            self._idle.add(worker)

    def _ensure_standby(self) -> bool:
        """Starts a thread unless two are idle. Returns whether it has started one."""
        if self._count_idle() < 2:
            with contextlib.suppress(UnavailableError):  # Locks must outlast a lack of threads.
                self._start_worker()
                return True
        return False

    async def _run(self, worker: _Worker) -> None:
        """Under asyncio or gevent a signal handler can raise inside a worker, and the program may
        go on. A new worker then takes its place."""
        try:
            await self._scan_while_needed(worker)
        except BaseException as error:
            self._idle.discard(worker)
            if self.home.is_ours and not isinstance(error, GeneratorExit):  # Or the loop is gone.
                self._batches.clear()
                self._start_worker()
            raise

    async def _scan_while_needed(self, worker: _Worker) -> None:
        alarm_ns = NEVER_NS
        while True:
            worker.wake_ns = NEVER_NS  # A change that the scan misses sets an alarm.
            self._idle.add(worker)
            if self._is_closed and not self._users:
                break
            if not (next_ns := await self._scan(worker)):
                continue
            if len(self._idle) > 2:
                self._idle.discard(worker)  # Before counting, or all might end at once.
                if self._count_idle() >= 2:
                    break
                self._idle -= {one for one in self._idle.copy() if one.has_failed()}
                continue
            # The alarm of a lock that is gone stays set, so that later locks need not set one.
            alarm_ns = alarm_ns if alarm_ns > now_ns() else NEVER_NS
            alarm_ns = await self._sleep(worker, min(next_ns, alarm_ns, self._standby_ns))
            if self._standby_ns <= now_ns():
                self._standby_ns = NEVER_NS
                self._ensure_standby()
        self._idle.discard(worker)

    async def _sleep(self, worker: _Worker, until_ns: int) -> int:
        """Returns the earliest alarm. Between two long C calls often only one thread gets the GIL.
        A standby that has overslept therefore rests until a lease has a sixth of its TTL left."""
        if worker.late_ns > _LATE_NS and (
            self._batches or any(not one.is_resting for one in self._idle - {worker})
        ):
            ends = [row.until_ns - row.ttl_ms * NS_PER_MS // 6 for row in self._rows.copy()]
            end_ns = min(min(ends, default=0), now_ns() + _LONG_TTL_MS * NS_PER_MS // 3)
            worker.is_resting, until_ns = end_ns > now_ns(), max(until_ns, end_ns)
        worker.wake_ns, alarms = until_ns, worker.alarms
        if not isinstance(alarms, ThreadMailbox):
            return min([await alarms.get(until_ns) or 0, *alarms.drain()])
        due_ns = max(until_ns, now_ns())
        alarm_ns: int | None = await alarms.get(until_ns, is_sliced=not worker.is_resting)
        worker.is_resting, worker.late_ns = False, max(now_ns() - due_ns, 0)
        return min([alarm_ns or 0, *worker.alarms.drain()])

    async def _scan(self, worker: _Worker) -> int:
        """Reports losses and sends a batch that is due. Returns when to scan again; 0: at once."""
        at_ns = now_ns()
        stall_ns = at_ns - worker.late_ns  # What has delayed this thread has delayed the senders.
        self._batches -= {one for one in self._batches.copy() if one.stall_ns <= stall_ns}
        next_ns = min([NEVER_NS, *(one.stall_ns for one in self._batches.copy())])
        batches: dict[int, list[Row]] = {}  # By TTL class.
        due_classes, lost = set(), []
        for row in self._rows.copy():
            if at_ns < row.hold_end_ns < next_ns:
                next_ns = row.hold_end_ns
            elif row.hold_end_ns <= at_ns and not row.is_releasing():
                self._end_hold(row, at_ns)
            if not row.is_ending and row.until_ns <= at_ns:
                lost.append(row)
            elif not row.is_ending and row.until_ns < next_ns:
                next_ns = row.until_ns
            if row.batch in self._batches or (row.is_written_off and row.is_left_to_expire()):
                continue
            is_releasing = row.is_releasing()
            due_ns = row.release_ns if is_releasing else row.due_ns
            if due_ns <= at_ns:
                due_classes.add(row.ttl_ms.bit_length())
            elif due_ns < next_ns:
                next_ns = due_ns
            # A request that is nearly due joins the batch, so that batches are few.
            is_retry = is_releasing or row.failures
            early_ns = _RETRY_EARLY_NS if is_retry else row.ttl_ms * NS_PER_MS // 12
            if due_ns - early_ns <= at_ns:
                batches.setdefault(row.ttl_ms.bit_length(), []).append(row)
        await self._lose(lost, at_ns)
        for ttl_class in sorted(due_classes):
            if await self._dispatch(worker, ttl_class, batches[ttl_class]):
                return 0
        return next_ns

    def _end_hold(self, row: Row, at_ns: int) -> None:
        """``max_hold_ms`` is over. A job that has resumed after an earlier loss is told again."""
        # The flag is taken in one step, since two workers can get here at once.
        if vars(row).pop("has_come_back", False) and not row.is_written_off:
            row.forget_loss()
        if row.call is not None:  # After an outage, a renewal must not prolong the lease.
            row.call.is_wanted = False
        self.release_later(row, at_ns + _NOTICE_NS)

    async def _lose(self, rows: list[Row], at_ns: int) -> None:
        """After the deadline alone the renewals go on, since the node may still have the lease."""

        async def report() -> None:
            try:
                while new:
                    try:
                        new.pop(0).report_loss()
                    except Exception as error:  # Of a log handler or a signal handler.
                        self._runtime.report(error)
            finally:
                if new:
                    self._spawn(report, "tenure-lock-lost")

        new = [row for row in rows if not row.is_loss_noticed]
        for row in new:
            row.is_loss_noticed = True
            row.note_deadline(at_ns)
        if new and self._runtime.is_event_loop:
            await report()
        elif new:
            try:
                self._spawn(report, "tenure-lock-lost")  # A log handler may block.
            except UnavailableError:
                await report()
        for row in rows:
            if row.due_ns == NEVER_NS or (row.is_left_to_expire() and row.until_ns <= at_ns):
                self.leave(row)

    async def _dispatch(self, worker: _Worker, ttl_class: int, rows: list[Row]) -> bool:
        """The held locks that end soonest go first. False: there is no room for a batch, and the
        rows wait for the scan that follows the end of one."""
        rows.sort(key=lambda row: (row.is_ending or row.is_loss_noticed, row.until_ns))
        at_ns = now_ns()
        for row in rows:
            if at_ns < row.until_ns:
                row.active_ns = at_ns + row.ttl_ms * NS_PER_MS // 3
        is_threaded = not self._runtime.is_event_loop
        if not self._has_room(ttl_class, is_urgent=rows[0].is_valid()):
            return False
        if is_threaded and self._ensure_standby():
            return True  # The new thread may have taken the rows.
        batch = _Batch(rows[:_BATCH_MAX])
        if is_threaded:
            batch.pulse()
        self._batches.add(batch)
        for row in batch.rows:
            if row.batch not in self._batches and row in self._rows:
                row.batch = batch
        if is_threaded:
            self._idle.discard(worker)
            self._wake_by(batch.stall_ns, is_routine=True)
            if not self._idle:  # The standby has begun a batch at the same moment.
                self._ensure_standby()
            await self._send(batch)
        else:
            self._spawn(partial(self._send, batch), "tenure-lock-send")
        return True

    def _has_room(self, ttl_class: int, is_urgent: bool) -> bool:
        """A batch of lost or released locks can hang on a silent connection for longer than a TTL.
        It does not count against a held lock, while a place is left for another TTL class."""
        is_threaded = not self._runtime.is_event_loop
        batches = [one for one in self._batches.copy() if is_threaded or one.ttl_class == ttl_class]
        if is_urgent and len(batches) < _BATCHES_MAX - 1:
            batches = [one for one in batches if one.is_urgent()]
        is_first = all(one.ttl_class != ttl_class for one in batches)
        return len(batches) < (_BATCHES_MAX if is_first else _SENDERS_MAX)

    async def _send(self, batch: _Batch) -> None:
        try:
            await self._run_jobs(batch)
        finally:
            self._batches.discard(batch)
            batch.rows.clear()
            if self._runtime.is_event_loop:  # A thread goes on to scan.
                self._wake_by(0)

    async def _run_jobs(self, batch: _Batch) -> None:
        jobs = {job: row for row in batch.rows if row.batch is batch and (job := self._job_of(row))}
        jitter = private_random().uniform(0.5, 1)  # One for all, so that the retries share a batch.
        pulse = None if self._runtime.is_event_loop else batch.pulse

        def on_ended(ended: list[Call]) -> None:
            for job in ended:
                outcome = None if job.error else job.result[0]
                self._record(jobs.pop(job), job, outcome, jitter)

        try:
            await self._client.run_jobs(list(jobs), on_ended, pulse)
        except Exception as error:  # A bug, for which the locks need not end.
            self._runtime.report(error)
            for job, row in jobs.items():
                self._record(row, job, None, jitter)

    def _job_of(self, row: Row) -> Call | None:
        """Each request names the token, so it cannot touch a later lease of the same owner."""
        at_ns = now_ns()
        request = Request("release", row.namespace, row.owner, (Item(row.lease_key, row.token),))
        if row.release_ns == NEVER_NS:
            if row.is_ending or row.is_orphaned():
                row.due_ns, row.batch = NEVER_NS, None
                return None
            hold_ms = max(row.hold_end_ns - at_ns, 0) // NS_PER_MS
            request.method, request.ttl_ms = "renew", cap_ttl_ms(row.ttl_ms, hold_ms)
        elif row.failures and (self._client._pool._is_closed or at_ns >= row.release_end_ns):
            self.leave(row)
            return None
        length_ms = self._client.deadline_ms
        if request.method == "renew":
            # It gets all the time that the lease has left. After a write has timed out, the node
            # holds the owner's next one back, so a repeat would only be slower.
            length_ms = max((row.until_ns - at_ns) // NS_PER_MS, _RENEWAL_MS_MIN)
            length_ms = min(length_ms, rules.DEADLINE_MS_MAX)
        if row.call is not None:  # A stalled sender must not repeat it.
            row.call.is_wanted = False
        call = row.call = Call(request, at_ns + length_ms * NS_PER_MS)
        call.limit_pause(row.ttl_ms)
        return call

    def _record(self, row: Row, job: Call, outcome: Outcome | None, jitter: float) -> None:
        at_ns, is_release = now_ns(), job.request.method == "release"
        if outcome is None or outcome.kind in (Kind.UNKNOWN, Kind.UNAVAILABLE):
            # The pause starts at a quarter of its maximum, and doubles.
            pause_ns = min(row.ttl_ms * NS_PER_MS // 12, _RETRY_NS_MAX)
            halvings = max(2 - row.failures, 0)
            row.due_ns = at_ns + int((pause_ns >> halvings) * jitter)
            row.failures += 1
            if is_release:
                row.release_ns = row.due_ns
        elif is_release:
            self.leave(row)
            return
        elif not row.is_ending and row.until_ns:
            row.note_deadline(at_ns)
            if not outcome.ok:
                row.until_ns, row.due_ns = 0, NEVER_NS
            elif (outcome.deadline_ns or 0) >= row.until_ns:  # A stalled sender's may be older.
                row.extend(outcome, job.request.ttl_ms)
        row.batch = None
        self._wake_by(row.due_ns if row.until_ns else 0, is_routine=row.until_ns > 0)


def held_rows() -> Iterator[Row]:
    """The rows of all renewers."""
    for known in _renewers.copy().values():
        if (renewer := known()) is not None:
            yield from renewer._rows.copy()
