"""Many requests on one connection at once, so that together they cost one round trip. No I/O.

Replies are matched by id. Each request has its own deadline and ends as a single call does (see
``rpc.session``): what is certainly not done is sent again after a pause, and what was wholly
sent and gets no answer is UNKNOWN. Meant for renewals and releases, which leave nothing to undo if
their reply is dropped.
"""

from __future__ import annotations

import random
from collections import deque
from dataclasses import dataclass, field
from typing import Callable, Iterable

from tenure._internal.protocol.protocol import Reply, Request, decode_result, encode_request
from tenure._internal.protocol.reader import BrokenReply
from tenure._internal.rpc import answers
from tenure._internal.rpc.process import NEVER_NS
from tenure._internal.rpc.schedule import Schedule
from tenure._internal.rpc.session import (
    ANSWER_GRACE_NS,
    PAUSE_NS_MAX,
    PAUSE_NS_MIN,
    link_lost,
    no_answer,
    not_submitted,
    retryable,
)
from tenure.errors import TenureError
from tenure.results import Outcomes

IN_FLIGHT_MAX = 1024
"""A node reads no more requests from one connection until it has answered some."""


@dataclass(eq=False)
class Job:
    """A checked request about keys. When it has ended, ``result`` says how."""

    request: Request
    deadline_ns: int
    result: Outcomes | TenureError = field(init=False)
    number: int = 0
    sent_ns: int = 0
    end_offset: int = 0  # of its last byte in all that is written to the connection


class Pipeline:
    """The driver writes ``output``, hands in replies and time, and collects ``take_ended``."""

    def __init__(self, jobs: Iterable[Job]) -> None:
        self.output = bytearray()
        self.has_unanswered = False  # a reply may still come: the connection cannot be reused
        self._unsent = deque(jobs)
        self._in_flight: dict[int, Job] = {}
        self._timeouts: Schedule[Job] = Schedule()
        self._paused: list[Job] = []
        self._resume_ns = NEVER_NS
        self._pause_ns = PAUSE_NS_MIN
        self._ended: list[Job] = []
        self._number = 0
        self._written = 0

    @property
    def is_done(self) -> bool:
        """Every job has ended."""
        return not (self._unsent or self._in_flight or self._paused)

    @property
    def next_ns(self) -> int:
        """When to call ``prepare`` and ``expire`` again, if no reply comes before."""
        if self._unsent and len(self._in_flight) < IN_FLIGHT_MAX:
            return 0
        first = self._timeouts.first()
        return min(self._resume_ns, NEVER_NS if first is None else first[0])

    def take_ended(self) -> list[Job]:
        """The jobs that have ended since the last call."""
        ended, self._ended = self._ended, []
        return ended

    @property
    def waiting(self) -> tuple[Job, ...]:
        """The jobs that wait to be sent."""
        return (*self._unsent, *self._paused)

    @property
    def first_deadline_ns(self) -> int:
        """The earliest deadline of the jobs that wait to be sent."""
        return min((job.deadline_ns for job in self.waiting), default=0)

    def prepare(
        self, now_ns: int, encode: Callable[[Request, int, int], bytes] = encode_request
    ) -> None:
        """Adds the requests that may be sent now to ``output``."""
        if self._resume_ns <= now_ns:
            self._unsent.extend(self._paused)
            self._paused, self._resume_ns = [], NEVER_NS
        while self._unsent and len(self._in_flight) < IN_FLIGHT_MAX:
            job = self._unsent.popleft()
            if job.deadline_ns <= now_ns:
                self._end(job, not_submitted())
                continue
            self._number += 1
            self.output += encode(job.request, self._number, job.deadline_ns)
            job.number, job.sent_ns = self._number, now_ns
            job.end_offset = self._written + len(self.output)
            self._in_flight[job.number] = job
            self._timeouts.move(job, job.deadline_ns + ANSWER_GRACE_NS)

    def wrote(self, length: int) -> None:
        """The connection took the first ``length`` bytes of ``output``."""
        del self.output[:length]
        self._written += length

    def answered(self, reply: Reply, now_ns: int) -> None:
        """Raises BrokenReply if the connection is of no more use. Drops a reply that is late."""
        if reply.number == 0:
            raise BrokenReply("the node ends the connection")
        job = self._in_flight.get(reply.number)
        if job is None:
            return
        if reply.error is None:
            result = decode_result(job.request, reply.result, job.sent_ns)
            self._end(job, answers.outcomes(result))
        else:
            self._fail(job, reply.error, now_ns)

    def expire(self, now_ns: int) -> None:
        """Ends what is overdue. All that had arrived by ``now_ns`` must have been handed in."""
        while (first := self._timeouts.first()) is not None and first[0] <= now_ns:
            self.has_unanswered = True
            self._end(first[1], no_answer())

    def disconnected(self, error: TenureError, now_ns: int) -> None:
        """There is no connection, or no longer. ``error`` is for what was not wholly sent."""
        for job in list(self._in_flight.values()):
            self._fail(job, link_lost() if job.end_offset <= self._written else error, now_ns)
        while self._unsent:
            self._fail(self._unsent.popleft(), error, now_ns)
        self.output.clear()
        self.has_unanswered = False

    def _fail(self, job: Job, error: TenureError, now_ns: int) -> None:
        """All failed jobs share one pause, so that a node that is down sees one connect each."""
        if retryable(error) and not self._paused:
            self._resume_ns = now_ns + random.randint(self._pause_ns // 2, self._pause_ns)
        if not retryable(error) or job.deadline_ns <= self._resume_ns:
            self._resume_ns = self._resume_ns if self._paused else NEVER_NS
            self._end(job, error)
            return
        if not self._paused:
            self._pause_ns = min(2 * self._pause_ns, PAUSE_NS_MAX)
        self._land(job)
        self._paused.append(job)

    def _end(self, job: Job, result: Outcomes | TenureError) -> None:
        self._land(job)
        job.result = result
        self._ended.append(job)

    def _land(self, job: Job) -> None:
        self._in_flight.pop(job.number, None)
        self._timeouts.remove(job)
