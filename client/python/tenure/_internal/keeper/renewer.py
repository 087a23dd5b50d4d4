"""The one worker that keeps all locks of a client alive.

Each held lock is a ``Row``. The renewer never waits for a node, so it reports each loss on time.
It hands the rows that are due to a short-lived sender, which pipelines one small request for each.

The worker runs while any lock is being acquired, held or released. Locks that overlap therefore
start no thread, and after the last one no thread is left that could wake while uWSGI forks.
There is no mutex, because a signal handler may take a lock.
"""

from __future__ import annotations

import random
import threading
import weakref
from functools import partial
from types import BuiltinFunctionType
from typing import TYPE_CHECKING, Iterator

from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.call import Call
from tenure._internal.rpc.greenlets import wait_in_process
from tenure._internal.rpc.process import NEVER_NS, NS_PER_MS, now_ns
from tenure._internal.rpc.runtime import Mailbox, Work
from tenure._internal.rpc.threads import start_worker
from tenure.errors import UnavailableError
from tenure.results import Item, Kind, Outcome

if TYPE_CHECKING:
    from tenure._internal.rpc.client import BaseClient

_BATCH_MAX = 1024  # A node reads no more from one connection until it has answered some.
_SENDERS_MAX = 2  # For locks of similar TTL. A long TTL's slow batch must not delay a short one.
_RENEWAL_MS_MIN = 5000
_RETRY_NS_MAX = 2000 * NS_PER_MS
_RETRY_EARLY_NS = 50 * NS_PER_MS
_JOIN_NS = 1000 * NS_PER_MS

_renewers: dict[tuple[object, ...], weakref.ref[Renewer]] = {}


class Row:
    """One lease: until when its holder may rely on it, and which request it needs next."""

    namespace: str
    lease_key: str
    owner: str
    ttl_ms: int
    token = 0
    until_ns = 0  # The holder's deadline; 0 when the node has refused a renewal.
    due_ns = NEVER_NS  # When to renew.
    is_ending = False  # The release has begun.
    release_ns = NEVER_NS  # When the renewer is to send the release in the holder's place.
    release_end_ns = 0  # When it stops repeating that release.
    call: Call | None = None  # The latest that the renewer has made.
    is_in_flight = False
    is_loss_noticed = False  # The renewer has begun to report it.
    failures = 0  # Unanswered requests in a row.
    active_ns = 0  # Up to here, the process is known to have been working for the lease.
    deadline_cause: str | None = None

    def is_orphaned(self) -> bool:
        """True if nothing can release the lease any more, so that it must expire."""
        raise NotImplementedError

    def report_loss(self) -> None:
        """Logs the loss and notifies the program, without waiting for its callback."""
        raise NotImplementedError

    def extend(self, outcome: Outcome) -> None:
        """Records a grant or a renewal. Its deadline is 99 % of the TTL after it was sent."""
        ttl_ns = self.ttl_ms * NS_PER_MS
        self.until_ns = outcome.deadline_ns or 0
        self.due_ns = self.until_ns - ttl_ns * 99 // 100 + ttl_ns // 3
        if (at_ns := now_ns()) < self.until_ns:
            self.failures, self.active_ns, self.deadline_cause = 0, at_ns, None

    def note_deadline(self, at_ns: int) -> None:
        """If the holder's deadline has passed, records why."""
        if 0 < self.until_ns <= at_ns and self.deadline_cause is None:
            # An ``async with`` drops its exit method before the release runs, and is no orphan.
            if self.is_orphaned() and not self.is_ending:
                return
            if at_ns - self.active_ns > self.ttl_ms * NS_PER_MS // 2:
                self.deadline_cause = "paused"
            elif self.failures or self.is_in_flight:
                self.deadline_cause = "unreachable"


class Renewer:
    """Serves one client in one process, on one event loop or gevent hub."""

    def __init__(self, client: BaseClient) -> None:
        self._client, self._runtime = client, client.runtime
        self._scheduler = client.runtime.scheduler()  # Its id is in the key of ``_renewers``.
        self.background = client._in_background()
        self.home = client.runtime.latch()  # It tells whose process and event loop this is.
        self._users: set[Row] = set()
        self._rows: dict[Row, None] = {}  # The users that were granted their lease.
        self._senders: dict[int, int] = {}  # The TTL class of each batch in flight, by its id.
        self._threads: set[threading.Thread] = set()
        self._alarms: Mailbox[int] = client.runtime.mailbox()
        self._wake_ns = NEVER_NS
        self._turn = threading.Lock()  # Racing locks may each start a worker. One of them runs.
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
        return not self._is_closed

    def keep(self, row: Row) -> None:
        """Renews a granted lease from now on. Raises UnavailableError if no thread is left."""
        self._rows[row] = None
        if self._turn.locked():  # A worker that has not begun will find the row by itself.
            self._wake_by(row.due_ns)
        elif not self._is_started:
            self._spawn(self._run, "tenure-lock")
        self._is_started = True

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
        self._alarms.put(0)
        if self._threads and not self._runtime.is_in_worker() and not self.home.is_stranded:
            end_ns = now_ns() + _JOIN_NS
            joined = {threading.current_thread()}
            while threads := self._threads - joined:  # The worker may just be starting a sender.
                joined.add(thread := threads.pop())
                wait_in_process(thread.join, max(end_ns - now_ns(), 0) / 1e9)
        self._client._pool.remove_holder(self)

    def _wake_by(self, at_ns: int) -> None:
        """Makes the worker look at the rows no later than that."""
        if at_ns < self._wake_ns:
            self._alarms.put(at_ns)

    def _spawn(self, work: Work, name: str) -> None:
        if self._runtime.is_event_loop:
            self._runtime.spawn(partial(self._guard, work), name)
        else:
            self._threads -= {one for one in self._threads.copy() if not one.is_alive()}
            self._threads.add(start_worker(work, name, None))

    async def _guard(self, work: Work) -> None:
        """On an event loop a signal handler can raise inside a worker, and the program may go on.
        The renewer then starts afresh. At worst it sends some requests twice."""
        try:
            await work()
        except BaseException as error:
            if not isinstance(error, GeneratorExit):  # Otherwise the loop is gone.
                self._senders.clear()
                for row in self._rows.copy():
                    row.is_in_flight = False
                self._wake_by(0)
                self._spawn(self._run, "tenure-lock")
            raise

    async def _run(self) -> None:
        if self._turn.acquire(blocking=False):
            try:
                await self._scan_until_closed()
            finally:
                self._turn.release()

    async def _scan_until_closed(self) -> None:
        alarm_ns = NEVER_NS
        while self._users or not self._is_closed:
            self._wake_ns = NEVER_NS  # A change that the scan misses sets an alarm.
            next_ns = await self._scan()
            # The alarm of a lock that is gone stays set, so that later locks need not set one.
            self._wake_ns = min(next_ns, alarm_ns if alarm_ns > now_ns() else NEVER_NS)
            alarm_ns = min([await self._alarms.get(self._wake_ns) or 0, *self._alarms.drain()])

    async def _scan(self) -> int:
        """Reports losses and starts the batches that are due. Returns when to scan again."""
        at_ns, next_ns = now_ns(), NEVER_NS
        batches: dict[int, list[Row]] = {}  # By TTL class.
        due_classes, lost = set(), []
        for row in self._rows.copy():
            if not row.is_ending and row.until_ns <= at_ns:
                lost.append(row)
            elif not row.is_ending and row.until_ns < next_ns:
                next_ns = row.until_ns
            if row.is_in_flight:
                continue
            due_ns = row.release_ns if row.is_ending else row.due_ns
            if due_ns <= at_ns:
                due_classes.add(row.ttl_ms.bit_length())
            elif due_ns < next_ns:
                next_ns = due_ns
            # A request that is nearly due joins the batch, so that batches are few.
            is_retry = row.is_ending or row.failures
            early_ns = _RETRY_EARLY_NS if is_retry else row.ttl_ms * NS_PER_MS // 12
            if due_ns - early_ns <= at_ns:
                batches.setdefault(row.ttl_ms.bit_length(), []).append(row)
        await self._lose(lost, at_ns)
        for ttl_class in due_classes:
            await self._start_senders(ttl_class, batches[ttl_class])
        return next_ns

    async def _lose(self, rows: list[Row], at_ns: int) -> None:
        """After the deadline alone the renewals go on, since the node may still have the lease."""

        async def report() -> None:
            for row in new:
                row.report_loss()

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
            if row.due_ns == NEVER_NS:
                self.leave(row)

    async def _start_senders(self, ttl_class: int, rows: list[Row]) -> None:
        """The held locks that end soonest go first. Rows for which there is no sender wait for
        the scan that follows a sender's end."""
        rows.sort(key=lambda row: (row.is_ending or row.is_loss_noticed, row.until_ns))
        at_ns = now_ns()
        for row in rows:
            if at_ns < row.until_ns:
                row.active_ns = at_ns + row.ttl_ms * NS_PER_MS // 3
        while rows and [*self._senders.values()].count(ttl_class) < _SENDERS_MAX:
            batch, rows = rows[:_BATCH_MAX], rows[_BATCH_MAX:]
            for row in batch:
                row.is_in_flight = True
            self._senders[id(batch)] = ttl_class
            try:
                self._spawn(partial(self._send, batch), "tenure-lock-send")
            except UnavailableError:  # Held locks must outlast a lack of threads.
                await self._send(batch)

    async def _send(self, batch: list[Row]) -> None:
        jobs = {job: row for row in batch if (job := self._job_of(row)) is not None}
        jitter = random.uniform(0.5, 1)  # One for the batch, so that its retries share one too.

        def on_ended(ended: list[Call]) -> None:
            for job in ended:
                outcome = None if job.error else job.result[0]
                self._record(jobs.pop(job), job, outcome, jitter)

        try:
            await self._client.run_jobs(list(jobs), on_ended)
        except Exception as error:  # A bug, for which the locks need not end.
            self._runtime.report(error)
            for job, row in jobs.items():
                self._record(row, job, None, jitter)
        self._senders.pop(id(batch), None)
        self._wake_by(0)

    def _job_of(self, row: Row) -> Call | None:
        """Each request names the token, so it cannot touch a later lease of the same owner."""
        at_ns = now_ns()
        request = Request("release", row.namespace, row.owner, (Item(row.lease_key, row.token),))
        if row.release_ns == NEVER_NS:
            if row.is_ending or row.is_orphaned():
                row.due_ns, row.is_in_flight = NEVER_NS, False
                return None
            request.method, request.ttl_ms = "renew", row.ttl_ms
        elif row.failures and (self._client._pool._is_closed or at_ns >= row.release_end_ns):
            self.leave(row)
            return None
        length_ms = self._client.deadline_ms
        if request.method == "renew":
            # It gets all the time that the lease has left. After a write has timed out, the node
            # holds the owner's next one back, so a repeat would only be slower.
            length_ms = max((row.until_ns - at_ns) // NS_PER_MS, _RENEWAL_MS_MIN)
            length_ms = min(length_ms, rules.DEADLINE_MS_MAX)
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
            if outcome.ok:
                row.extend(outcome)
            else:
                row.until_ns, row.due_ns = 0, NEVER_NS
        row.is_in_flight = False
        self._wake_by(row.due_ns if row.until_ns else 0)


def held_rows() -> Iterator[Row]:
    """The rows of all renewers."""
    for known in _renewers.copy().values():
        if (renewer := known()) is not None:
            yield from renewer._rows.copy()
