"""The four workers of a keeper. They are threads, or tasks on an event loop.

- The desk, ``tenure-keeper``, owns the ``Keeping`` table. It decides which leases are due and which
  events to send, and waits for neither the node nor the program.
- The renewer, ``tenure-renewer``, sends each pass of renewals, and hands the answers to the desk.
  While it waits for a slow pass, each further pass gets a short-lived worker.
- The notifier, ``tenure-events``, calls the program's ``on_event`` with one event at a time.
- The watcher, ``tenure-watcher``, runs ``Losses``, which hands the desk each change that may have
  ended a lease.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from tenure._internal.keeper.desk import Desk
from tenure._internal.keeper.losses import Losses
from tenure._internal.lease.holding import Answer, Standing, sent_ns_of
from tenure._internal.lease.keeping import Batch, Keeping, News
from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.call import ANSWER_GRACE_NS, Call, no_answer
from tenure._internal.rpc.process import NEVER_NS, NS_PER_MS, now_ns, process_stamp
from tenure._internal.rpc.runtime import Mailbox, Work, try_spawn
from tenure._internal.rpc.schedule import Schedule
from tenure._internal.rpc.watch import Told
from tenure.errors import TenureError, UnknownError
from tenure.events import Event, EventKind, Verdict
from tenure.results import ChangeKind, ListAgain, Outcomes, Position

if TYPE_CHECKING:
    from tenure._internal.rpc.client import BaseClient

RULE_PROCESS = "belongs to another process: a child inherits no lease"

Listener = Callable[[Event], object]

_CALLS_TTL = 3  # A renewal is overdue when the next one is due, or after _CALL_MS_MAX.
_CALL_MS_MAX = 5000
_PATIENCE_PARTS = 6  # A lease waits for another pass for at most this part of its TTL.
_KINDS = {
    Standing.SAFE: EventKind.SAFE,
    Standing.JEOPARDY: EventKind.JEOPARDY,
    Standing.LOST: EventKind.LOST,
}


class Engine:
    """Only the desk uses ``keeping``. Other threads read at most ``Kept.shown`` of its entries."""

    def __init__(self, client: BaseClient, on_event: Listener | None) -> None:
        self.client = client
        self.runtime = client.runtime
        self.owner = client.owner_id
        self.keeping = Keeping()
        self.desk = Desk(self.runtime, self._look)
        self._on_event = on_event
        self._stamp = process_stamp()
        self._passes: Mailbox[list[Batch] | None] = self.runtime.mailbox()
        self._events: Mailbox[Event | None] = self.runtime.mailbox()
        self._losses = Losses(
            client, self.owner, lambda told: self.desk.do(partial(self._doubt, told))
        )
        self._workers = 0  # that renew and tell, and have not ended
        self._renewer_passes = 0  # that the renewer was given, and has not ended
        self._extra_passes = 0  # under way on workers of their own
        self._is_telling = False
        self._is_stopping = False
        self._listener: object = None  # the thread or task that ran ``on_event`` last
        self._has_teller_ended = False
        self._renewer_end = threading.Lock()  # Taken once: by the renewer, or by the desk.
        self._unanswered: Schedule[Batch] = Schedule()  # by when each is to be called overdue
        self._calls: set[Call] = set()  # under way
        self._pass_began_ns = 0  # of the latest pass
        self._pass_overdue_ns = 0  # when the calls of all passes are overdue

    @property
    def is_ours(self) -> bool:
        """This process made it, not one that it was forked from."""
        return self._stamp == process_stamp()

    def check_process(self) -> None:
        """Raises InvalidError in a child."""
        if not self.is_ours:
            message = f"the keeper {RULE_PROCESS}; make a new Keeper after the fork"
            raise rules.misused("keeper", "", RULE_PROCESS, message)

    def start(self) -> None:
        """Starts the workers; UnavailableError: there is none left."""
        self.desk.start()
        try:
            self._start(self._renew, "tenure-renewer", self._end_renewer)
            if self._on_event is not None:
                self._start(self._tell, "tenure-events", self._end_teller)
            self._losses.start()
            self.client._pool.add_holder(self)
        except BaseException:
            self.desk.do(self._stop)
            raise

    async def stop(self, until_ns: int) -> bool:
        """Lets the workers end. True: they have, and the table stands still. A listener who
        asks does not wait for himself."""
        if self._listener is not None and self._listener is self.runtime.current():
            self._end_teller()
        self.desk.do(self._stop)
        if not self.runtime.is_in_worker():
            await self.desk.ended.wait(until_ns)
        return self.desk.is_closed and self.is_ours

    # --- on the desk ---

    def _start(self, run: Work, name: str, on_end: Callable[[], None]) -> None:
        self._workers += 1
        try:
            self.runtime.spawn(run, name, on_end)
        except TenureError:
            self._workers -= 1
            raise

    def _stop(self) -> None:
        if not self._is_stopping:
            self._is_stopping = True
            self._events.put(None)
            self._losses.stop()
        if self._workers == 0:
            self.desk.stop()

    def _end_worker(self) -> None:
        self._workers -= 1
        self._stop()

    def _look(self) -> int:
        at_ns = now_ns()
        if self._is_stopping:
            if self._is_renewing and at_ns < self._pass_overdue_ns:
                return self._pass_overdue_ns
            self._passes.put(None)
            if self._is_renewing:  # Only calls that can grant nothing are still under way.
                for call in self._calls.copy():
                    call.deadline_ns = at_ns  # It is not sent again.
                self._end_renewer()
            return NEVER_NS
        may_begin = not self._renewer_passes or self._next_pass_ns(at_ns) <= at_ns
        if may_begin and (batches := self.keeping.next_pass(at_ns)):
            self._begin_pass(batches, at_ns)
        while (first := self._unanswered.first()) is not None and first[0] <= at_ns:
            self.keeping.overdue([] if first[1].is_late else first[1].kept, at_ns)
            self._unanswered.move(first[1], at_ns + _overdue_ns(first[1]))
        if self.keeping.next_renewal_ns < NEVER_NS:
            self._losses.begin()
        while not self._is_telling and (news := self.keeping.news(at_ns)) is not None:
            self._pass_on(news)
        return min(
            NEVER_NS if first is None else first[0],
            self._next_pass_ns(at_ns),
            NEVER_NS if self._is_telling else self.keeping.next_news_ns,
        )

    @property
    def _is_renewing(self) -> bool:
        return self._renewer_passes + self._extra_passes > 0

    def _next_pass_ns(self, at_ns: int) -> int:
        """Due leases wait a while for a busy renewer, since an extra pass needs a connection."""
        due_ns = self.keeping.next_renewal_ns
        if not self._renewer_passes or at_ns < due_ns:
            return due_ns
        patience_ms = min(self.keeping.shortest_ttl_ms // _PATIENCE_PARTS, _CALL_MS_MAX)
        return self._pass_began_ns + patience_ms * NS_PER_MS

    def _begin_pass(self, batches: list[Batch], at_ns: int) -> None:
        """If no thread is left for an extra pass, it queues for the renewer."""
        for batch in batches:
            self._unanswered.move(batch, at_ns + _overdue_ns(batch))
        earlier_ns = self._pass_overdue_ns if self._is_renewing else 0
        self._pass_overdue_ns = max(earlier_ns, at_ns + max(map(_overdue_ns, batches)))
        self._pass_began_ns = at_ns
        work = partial(self._renew_once, batches)
        if self._renewer_passes and try_spawn(self.runtime, work, "tenure-renewer"):
            self._extra_passes += 1
        else:
            self._renewer_passes += 1
            self._passes.put(batches)

    def _pass_on(self, news: News) -> None:
        kept = news.kept
        if self._on_event is not None:
            verdict = Verdict(kept.namespace, kept.key, news.token, news.epoch)
            self._is_telling = True
            kind = _KINDS[news.standing]
            token, cause, taker = kept.ended
            if kind is not EventKind.LOST or token != news.token or kept.deadline_cause:
                cause, taker = kept.deadline_cause, None
            self._events.put(Event(kind, news.is_final, verdict, news.present_token, cause, taker))
        elif news.is_final and kept.acquires == 0:
            # Nobody will ever drop it.
            dropped = self.keeping.drop(kept.namespace, kept.key, news.epoch)
            if dropped is not None:
                self.keeping.dropped(dropped)

    def _doubt(self, told: Told) -> None:
        at_ns = now_ns()
        if isinstance(told, ListAgain):
            self.keeping.doubt_all(at_ns)
            return
        self.keeping.note_cause(told)
        position = Position(told.index, told.place, 0)
        if told.kind is ChangeKind.TRANSFERRED:
            self.keeping.taken(told, at_ns)
        elif told.kind is ChangeKind.REGRANTED:
            self.keeping.regranted(told.namespace, told.key, position, at_ns)
        else:
            self.keeping.doubt(told.namespace, told.key, position, at_ns)

    def _told(self) -> None:
        self._is_telling = False

    def _end_pass(self) -> None:
        self._renewer_passes -= 1

    def _end_extra_pass(self) -> None:
        self._extra_passes -= 1

    def _renewed(self, ended: list[tuple[Batch, Outcomes | TenureError]]) -> None:
        for batch, result in ended:
            self._unanswered.remove(batch)
            at_ns = now_ns()
            for index, kept in enumerate(batch.kept):
                if batch.is_late:
                    self.keeping.late_ended(kept)
                elif isinstance(result, TenureError):
                    self.keeping.not_renewed(kept, isinstance(result, UnknownError), at_ns)
                else:
                    sent_ns = sent_ns_of(result[index], batch.ttl_ms, batch.sent_ns)
                    answer = Answer(kept.renewal, sent_ns, batch.ttl_ms, self.owner, result[index])
                    self.keeping.renewed(kept, answer, at_ns)

    # --- the others ---

    async def _renew(self) -> None:
        while (batches := await self._passes.get()) is not None:
            await self._run_pass(batches)
            self.desk.do(self._end_pass)

    async def _renew_once(self, batches: list[Batch]) -> None:
        try:
            await self._run_pass(batches)
        except (KeyboardInterrupt, SystemExit):  # The keeper ends, as it does with any worker.
            self.desk.do(self._stop)
            raise
        self.desk.do(self._end_extra_pass)

    def _end_renewer(self) -> None:
        if self._renewer_end.acquire(blocking=False):
            self.client._pool.remove_holder(self)
            self.desk.do(self._end_worker)

    async def _run_pass(self, batches: list[Batch]) -> None:
        """Sends all batches at once, and hands each answer to the desk when it comes."""
        unanswered = {self._job_of(batch): batch for batch in batches}
        self._calls.update(unanswered)

        def on_ended(jobs: list[Call]) -> None:
            self._calls.difference_update(jobs)
            ended = [(unanswered.pop(job), job.error or job.result) for job in jobs]
            self.desk.do(partial(self._renewed, ended))

        try:
            await self.client.run_jobs(list(unanswered), on_ended)
        except Exception as error:  # a bug, for which the leases need not end
            self.runtime.report(error)
            for job in unanswered:
                job.error = no_answer()
            on_ended(list(unanswered))

    def _job_of(self, batch: Batch) -> Call:
        request = Request("release", batch.namespace, self.owner, tuple(batch.items))
        if not batch.is_late:
            request.method, request.ttl_ms = "renew", batch.ttl_ms
            request.reestablish, request.permits = batch.reestablish, batch.permits
        at_ns, length_ns = now_ns(), _call_ns(batch)
        if not batch.is_late and not batch.reestablish:
            # A renewal gets all the time that its leases have left. After a write has timed out,
            # the node holds the owner's next one back, so a repeat would only be slower.
            left_ns = max(kept.shown[0] for kept in batch.kept) - at_ns
            length_ns = min(max(left_ns, length_ns), rules.DEADLINE_MS_MAX * NS_PER_MS)
        return Call(request, at_ns + length_ns)

    async def _tell(self) -> None:
        while (event := await self._events.get()) is not None:
            await self.runtime.contain(self._listen(event))
            self.desk.do(self._told)

    async def _listen(self, event: Event) -> None:
        self._listener = self.runtime.current()
        if self._on_event is not None:
            await self.runtime.call(partial(self._on_event, event))

    def _end_teller(self) -> None:
        if not self._has_teller_ended:
            self._has_teller_ended = True
            self.desk.do(self._end_worker)


def _call_ns(batch: Batch) -> int:
    """The shortest deadline of the batch's call."""
    return max(min(batch.ttl_ms // _CALLS_TTL, _CALL_MS_MAX), rules.DEADLINE_MS_MIN) * NS_PER_MS


def _overdue_ns(batch: Batch) -> int:
    return _call_ns(batch) + ANSWER_GRACE_NS
