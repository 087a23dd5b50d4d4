"""The client under the simulated keeper: a link to the cluster that delays and loses messages."""

from collections import namedtuple
from dataclasses import replace
from types import SimpleNamespace

from simulated_cluster import NAMESPACE, OWNER
from tenure import Item, Kind, Outcome, Outcomes, UnavailableError, UnknownError
from tenure._internal.lease.holding import EXTENDING, NOWHERE
from tenure._internal.rpc.client import BaseClient
from tenure._internal.rpc.process import NS_PER_MS
from tenure.testing.table import Verb

ERRORS = {Kind.UNKNOWN: UnknownError, Kind.UNAVAILABLE: UnavailableError}

# Each history draws how often these happen to the calls of the program, and to renewals.
Link = namedtuple("Link", "late_requests lost_requests late_replies lost_replies")
PROGRAM_RATES = Link((0, 0, 0.2, 0.8), (0, 0, 0.2), (0.3, 0.5, 0.8), (0, 0.3, 0.5, 0.5))
RENEWER_RATES = Link((0, 0, 0.4), (0, 0, 0.3), (0.1, 0.5, 0.5, 0.9), (0, 0, 0.3))


class Interrupt(BaseException):
    """What a signal handler raises in a caller."""


class SimulatedClient(BaseClient):
    """Has only what a keeper uses. A call may fail before its deadline, or be answered after it."""

    namespace, owner_id, deadline_ms, runtime = NAMESPACE, OWNER, 60_000, None
    _pool = SimpleNamespace(add_holder=id, remove_holder=id)

    def __init__(self, history):
        self.history, self.runtime, self.cluster = history, history.runtime, history.cluster
        self.program_link = Link(*map(history.choose, PROGRAM_RATES))
        self.renewer_link = Link(*map(history.choose, RENEWER_RATES))
        self.changes = self.runtime.mailbox()  # Those that have reached the watch.
        self.passes = 0  # Under way.
        self.sent = 0
        self.namesake_tokens = set()
        self.has_failed_call = False  # Then the keeper cannot tell those tokens from its own.

    async def send(self, verb, items, ttl_ms=0):
        """Returns the outcomes. A request that has ended UNKNOWN is never applied later."""
        history, cluster, sent_ns = self.history, self.cluster, self.runtime.now_ns
        name = self.sent = self.sent + 1
        for item in items:
            history.say("call", name, "is sent:", verb, item.key, "ttl", ttl_ms, "token",
                        item.if_token)
            assert self.has_failed_call or item.if_token not in self.namesake_tokens, (
                "the keeper writes another process's lease")
        link = self.renewer_link if verb in (Verb.RENEW, Verb.REESTABLISH) else self.program_link
        await history.delay(link.late_requests)
        failure, decided = None, []
        if not cluster.is_serving or history.chance(link.lost_requests):
            failure = history.choose([*ERRORS])
        else:
            decided = [cluster.decide(verb, item.key, ttl_ms, item.if_token) for item in items]
            history.say("    the table decides call", name, *(outcome for outcome, _ in decided))
            await history.delay(link.late_replies)
            failure = Kind.UNKNOWN if history.chance(link.lost_replies) else None
        outcomes = [outcome for outcome, _ in decided]
        if failure:
            self.has_failed_call = True
            outcomes = [Outcome(item.key, failure, NOWHERE) for item in items]
            for _, grant in decided:
                if grant and cluster.is_serving and cluster.table.settle(grant):
                    history.say("    the node settles call", name)
        elif history.chance(0.5):  # Otherwise the keeper has to work the deadline out.
            deadline_ns = sent_ns + ttl_ms * NS_PER_MS * 99 // 100
            outcomes = [replace(one, deadline_ns=deadline_ns) if one.kind in EXTENDING else one
                        for one in outcomes]
        history.say("call", name, "ends", *outcomes)
        for outcome in outcomes:
            history.promises[outcome.key].call_ended(sent_ns, outcome.holder)
        return tuple(outcomes)

    # --- for the program's calls ---

    async def run(self, request, deadline_ms, record):
        [outcome] = await self.send(Verb(request.method), request.items, request.ttl_ms)
        is_interrupted = self.history.chance(self.history.cancel_rate)
        if is_interrupted and outcome.kind in ERRORS:
            raise Interrupt
        record((outcome,))
        if is_interrupted and outcome.ok:
            self.runtime.current().on_wake = lambda: self.history.miss_grant(outcome)

    async def release(self, key, *, if_token, namespace, deadline_ms):
        [outcome] = await self.send(Verb.RELEASE, [Item(key, if_token)])
        if outcome.kind in ERRORS:
            raise ERRORS[outcome.kind]("no outcome")
        return outcome

    async def release_many(self, items, *, namespace, deadline_ms):
        await self.send(Verb.RELEASE, items)

    # --- for the keeper's workers ---

    async def run_jobs(self, jobs, on_ended):
        self.passes += 1
        ended = self.runtime.mailbox()
        for job in jobs:
            for item in job.request.items:
                assert item.if_token, "a worker writes a lease without its token"
                if job.request.method == "renew":
                    deadline_ns = None if job.request.reestablish else job.deadline_ns
                    self.history.promises[item.key].renewing(deadline_ns)
            self.runtime.start(self.run_job(job, on_ended, ended))
        for _ in jobs:
            await ended.get()
        self.passes -= 1

    async def run_job(self, job, on_ended, ended):
        request, history = job.request, self.history
        verb = Verb.REESTABLISH if request.reestablish else Verb(request.method)
        outcomes = await self.send(verb, request.items, request.ttl_ms or 0)
        if verb is not Verb.RELEASE:
            for outcome in outcomes:
                history.promises[outcome.key].renewed(has_failed=outcome.kind in ERRORS)
        if outcomes[0].kind in ERRORS and history.chance(0.5):
            job.error = ERRORS[outcomes[0].kind]("no outcome")
        else:
            job.result = Outcomes(outcomes)
        on_ended([job])
        ended.put(job)

    def follow(self, request, deadline_ms):
        return Watch(self.changes)


class Watch:
    def __init__(self, changes):
        self._changes = changes

    async def __aiter__(self):
        while change := await self._changes.get():
            yield change

    def stop(self):
        self._changes.put(None)

    close = stop
