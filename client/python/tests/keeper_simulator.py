"""Plays random histories of one keeper in virtual time, and checks `keeper_promises` at each step.

It drives the steps that the keeper's desk would run. Each call is a generator that yields wherever
a thread would wait, so the seed alone decides the order. For a long run, from client/python:

    PYTHONPATH=. python3 tests/keeper_simulator.py FIRST-SEED COUNT
"""

import random
import sys
from collections import namedtuple
from unittest import mock

from keeper_promises import Promises
from simulated_cluster import LIST_AGAIN, NAMESPACE, OWNER, Cluster
from tenure import ChangeKind, Item, Kind, Outcome, Outcomes, Position
from tenure._internal.keeper import acquiring as desk_steps
from tenure._internal.lease.holding import NOWHERE, Answer, Standing
from tenure._internal.lease.keeping import Keeping, Mark
from tenure._internal.lease.releasing import Release
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.process import NS_PER_MS
from tenure.testing.table import Verb

STEPS = 70
FAILURES = (Kind.UNKNOWN, Kind.UNAVAILABLE)

# Each history draws how often these happen to the calls of the program, and to renewals.
Link = namedtuple("Link", "late_requests lost_requests late_replies lost_replies")
PROGRAM_RATES = Link((0, 0, 0.2, 0.8), (0, 0, 0.2), (0.3, 0.5, 0.8), (0, 0.3, 0.5, 0.5))
RENEWER_RATES = Link((0, 0, 0.4), (0, 0, 0.3), (0.1, 0.5, 0.5, 0.9), (0, 0, 0.3))

# It also draws a weight for each common event, and adds a few disturbances. With so few kinds of
# events, it reaches orders that one even mix of all would hardly ever draw.
WEIGHTS = {
    "begin_acquire": (10, 20, 30),
    "resume_a_call": (5, 15, 25),
    "pass_time": (1, 1, 8),
    "reach_a_deadline": (0, 6, 10, 10),
    "begin_a_pass": (3,),
    "deliver_a_change": (0, 2),
    "notify": (0, 1, 8),
}
DISTURBANCES = (
    "begin_release", "begin_release", "begin_teardown", "begin_drop", "rival_claims", "rival_takes",
    "namesake_takes", "purge", "purge", "restore", "toggle_outage",
)


class History:
    """To `Acquiring` and `Closing` it is the engine: they use its `keeping` and `owner`."""

    owner = OWNER

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.choose = self.random.choice
        self.keys = self.choose(("a", "a", "a", "a", "ab"))
        self.ttls_ms = self.choose(((1000,), (1000, 2500), (1000, 2500), (1000, 4000)))
        self.callers = self.choose((1, 2, 2, 3, 3, 12))
        self.program_link = Link(*map(self.choose, PROGRAM_RATES))
        self.renewer_link = Link(*map(self.choose, RENEWER_RATES))
        self.timeout_rate = self.choose((0, 0, 0.3))
        self.cancel_rate = self.choose((0, 0, 0.3))
        self.is_faulty = self.may_expire = True
        self.now_ns = 1000 * NS_PER_MS
        self.keeping, self.cluster = Keeping(), Cluster()
        self.promises = {key: Promises(key, self.keeping, self.cluster) for key in self.keys}
        self.calls = []  # Under way, of the program and of the renewer.
        self.program_calls = set()
        self.sent = 0
        self.tokens = {}  # By key, of the last grant that the program saw.
        self.last_loss = None
        self.namesake_tokens = set()
        self.has_failed_call = False  # Then the keeper cannot tell those tokens from its own.
        self.lines = []

    def play(self, steps):
        weights = [self.choose(choices) for choices in WEIGHTS.values()]
        disturbances = self.random.sample(DISTURBANCES, self.choose((0, 1, 1, 2, 3, 6)))
        weights += [self.choose((3, 8)) for _ in disturbances]
        watch_pace, renewer_pace = self.choose((0, 1, 1)), self.choose((0.3, 0.9, 0.9))
        for event in self.random.choices([*WEIGHTS, *disturbances], weights, k=STEPS)[:steps]:
            getattr(self, event)()
            self.check()
            while self.chance(watch_pace) and self.deliver_a_change():
                self.check()
            while self.chance(renewer_pace) and self.begin_a_pass():
                self.check()
        self.calm_down()
        for key in self.keys:
            self.promises[key].check_at_rest()
            self.calls.append(self.release(key, None))
        self.finish_calls()
        assert not self.keeping.all, "an entry stays after its release"

    def calm_down(self):
        """Two TTLs pass in which the cluster answers each call at once."""
        self.say("nothing fails from here on")
        self.cluster.is_serving, self.is_faulty = True, False
        end_ns = self.now_ns + 2 * max(self.ttls_ms) * NS_PER_MS
        self.finish_calls()
        while self.now_ns < end_ns:
            # A lease that was in danger may expire before its next renewal is due.
            self.may_expire = end_ns - self.now_ns > max(self.ttls_ms) * NS_PER_MS
            self.advance((min(self.keeping.next_renewal_ns, end_ns) - self.now_ns) // NS_PER_MS + 1)
            self.check()
            self.finish_calls()

    def finish_calls(self):
        for _ in range(1000):
            if self.calls:
                self.resume_a_call()
            elif not (self.deliver_a_change() or self.begin_a_pass() or self.notify()):
                return
            self.check()
        raise AssertionError("the keeper never comes to rest")

    def check(self):
        for promises in self.promises.values():
            promises.check(self.now_ns, self.may_expire)

    def chance(self, rate):
        return self.is_faulty and self.random.random() < rate

    def say(self, *words):
        self.lines.append((self.now_ns, words))

    def __str__(self):
        return "\n".join(f"{at_ns // NS_PER_MS:6} ms  {' '.join(map(describe, words))}"
                         for at_ns, words in self.lines)

    # --- calls ---

    def resume(self, call):
        try:
            next(call)
        except StopIteration:
            self.calls.remove(call)
            self.program_calls.discard(call)

    def resume_a_call(self):
        if self.calls:
            self.resume(self.choose(self.calls))

    def begin(self, call):
        self.calls.append(call)
        self.resume(call)

    def begin_in_program(self, call):
        if len(self.program_calls) < self.callers:
            self.program_calls.add(call)
            self.begin(call)

    def delay(self, rate):
        """A message arrives at once, or waits for `resume_a_call` while others overtake it."""
        self.check()
        if self.chance(rate):
            yield

    def send(self, verb, key, ttl_ms=0, token=None):
        """Returns the outcome. A request that has ended UNKNOWN is never applied later."""
        name = self.sent = self.sent + 1
        self.say("call", name, "is sent:", verb, key, "ttl", ttl_ms, "token", token)
        assert self.has_failed_call or token not in self.namesake_tokens, (
            "the keeper writes another process's lease")
        link = self.renewer_link if verb in (Verb.RENEW, Verb.REESTABLISH) else self.program_link
        yield from self.delay(link.late_requests)
        if not self.cluster.is_serving or self.chance(link.lost_requests):
            outcome = Outcome(key, self.choose(FAILURES), NOWHERE)
        else:
            outcome, grant = self.cluster.decide(verb, key, ttl_ms, token)
            self.say("    the table decides call", name, outcome)
            yield from self.delay(link.late_replies)
            if self.chance(link.lost_replies):
                outcome = Outcome(key, Kind.UNKNOWN, NOWHERE)
                if grant and self.cluster.is_serving and self.cluster.table.settle(grant):
                    self.say("    the node settles call", name)
        self.say("call", name, "ends", outcome)
        self.has_failed_call |= outcome.kind in FAILURES
        return outcome

    def wait_for(self, step):
        """As `Desk.ask`. Returns False if the caller times out or is interrupted first."""
        while not self.chance(self.timeout_rate):
            if step():
                return True
            yield
        return False

    # --- the program ---

    def begin_acquire(self):
        self.begin_in_program(self.acquire(self.choose(self.keys)))

    def begin_release(self):
        key = self.choose(self.keys)
        self.begin_in_program(self.release(key, self.choose((None, None, self.tokens.get(key)))))

    def begin_teardown(self):
        self.begin_in_program(self.tear_down(self.choose(self.keys)))

    def begin_drop(self):
        if self.last_loss:
            self.begin_in_program(self.drop(self.last_loss.kept.key, self.last_loss.epoch))

    def acquire(self, key):
        verb, ttl_ms = self.choose((Verb.TAKE, Verb.CLAIM)), self.choose(self.ttls_ms)
        request = Request(verb.value, NAMESPACE, OWNER, (Item(key),), ttl_ms)
        acquiring = desk_steps.Acquiring(self, request)
        if not (yield from self.wait_for(acquiring.begin)) or not acquiring.asked:
            return
        outcome = yield from self.send(verb, key, ttl_ms)
        if outcome.kind in FAILURES:
            is_interrupted = self.chance(self.cancel_rate)
            acquiring.fail(is_interrupted or outcome.kind is Kind.UNKNOWN, is_interrupted)
            return
        acquiring.outcomes = Outcomes([outcome])
        acquiring.answer()
        if not outcome.ok:
            return
        self.promises[key].granted(acquiring)
        if self.chance(self.cancel_rate):
            yield from self.delay(0.7)
            self.say("a caller is cancelled before it sees", outcome)
            acquiring.fail(is_unknown=True, is_interrupted=True)
            self.promises[key].cancelled(acquiring)
        else:
            self.tokens[key] = outcome.token

    def release(self, key, token):
        release = Release(self.keeping, OWNER, (NAMESPACE, key), token)
        has_begun = yield from self.wait_for(release.begin)
        lets_go = token is None or self.may_hold(key, token)
        if lets_go:
            self.promises[key].closing()
        if not has_begun:
            self.say("a release of", key, "with token", token, "ends before it is sent")
        while has_begun and release.outcome is None:
            outcome = yield from self.send(Verb.RELEASE, key, token=release.token)
            if outcome.kind in FAILURES:
                break
            release.answered(outcome)
            lets_go &= token is None or outcome.kind is not Kind.STALE
        release.end(self.now_ns)
        if lets_go:
            self.promises[key].let_go()

    def may_hold(self, key, token):
        """After a write that ended UNKNOWN, the keeper's lease may have any later token."""
        kept = self.keeping.all.get((NAMESPACE, key))
        if kept is None:
            return False
        newest = max(kept.token, kept.leftover)
        return token in (kept.holding.token, newest) or (kept.unsettled != 0 and token > newest)

    def tear_down(self, key):
        kept = self.keeping.ask_idle(NAMESPACE, key)
        if kept is None:
            return
        yield
        self.keeping.mark(kept, Mark.RESERVED)
        closing = desk_steps.Closing(self, NAMESPACE, key)
        began_ns, ttl_ms = self.now_ns, self.choose(self.ttls_ms)
        if (yield from self.wait_for(closing.begin)):
            self.promises[key].closing()
            outcome = yield from self.send(Verb.DESTROY, key, ttl_ms)
            closing.end(Answer(0, began_ns, ttl_ms, OWNER, outcome))
            if outcome.ok:
                self.promises[key].let_go()
                yield from self.send(Verb.RELEASE, key, token=outcome.token)
        self.keeping.mark(kept, Mark.NONE)

    def drop(self, key, epoch):
        if kept := self.keeping.drop(NAMESPACE, key, epoch):
            self.say("the program drops", key)
            self.check()  # A drop must not end a lease that is held.
            self.promises[key].let_go()
            yield
            self.keeping.dropped(kept)

    # --- the keeper's workers; each returns whether it had work ---

    def begin_a_pass(self):
        batches = self.keeping.next_pass(self.now_ns)
        for batch in batches:
            for kept, item in zip(batch.kept, batch.items):
                self.begin(self.release_leftover(kept, item.if_token) if batch.is_late
                           else self.renew(kept, item.if_token, batch))
        return bool(batches)

    def renew(self, kept, token, batch):
        self.promises[kept.key].check_renewal()
        verb = Verb.REESTABLISH if batch.reestablish else Verb.RENEW
        outcome = yield from self.send(verb, kept.key, batch.ttl_ms, token)
        answer = Answer(kept.renewal, batch.sent_ns, batch.ttl_ms, OWNER, outcome)
        self.keeping.renewed(kept, answer, self.now_ns)

    def release_leftover(self, kept, token):
        assert token, "a leftover is released without its token"
        yield from self.send(Verb.RELEASE, kept.key, token=token)
        self.keeping.late_ended(kept)

    def notify(self):
        news = self.keeping.news(self.now_ns)
        if news is None:
            return False
        self.say("event:", news.kept.key, news.standing, news.token, "final" * news.is_final)
        is_lost = news.standing is Standing.LOST
        assert is_lost or not (news.is_final or news.standing is Standing.NONE), "a senseless event"
        assert not (news.is_final and news == self.last_loss), "a final loss is told twice"
        self.promises[news.kept.key].notified(is_lost, news.is_final)
        if is_lost:
            self.last_loss = news
        return True

    def deliver_a_change(self):
        if not self.cluster.watch:
            return False
        change = self.cluster.watch.popleft()
        if change is LIST_AGAIN:
            self.say("watch:", change)
            self.keeping.doubt_all(self.now_ns)
            return True
        self.say("watch:", change.key, change.kind, change.token)
        position = Position(change.index, 0, 0)
        if change.kind is ChangeKind.TRANSFERRED:
            self.keeping.taken(change, self.now_ns)
        elif change.kind is ChangeKind.REGRANTED:
            self.keeping.regranted(NAMESPACE, change.key, position, self.now_ns)
        else:
            self.keeping.doubt(NAMESPACE, change.key, position, self.now_ns)
        return True

    # --- the world ---

    def advance(self, ms):
        self.now_ns += ms * NS_PER_MS
        self.cluster.pass_time(ms)

    def pass_time(self):
        self.advance(self.choose((10, 60, 340, 340, 660, 1100)))

    def reach_a_deadline(self):
        """The keeper stops believing in a lease that the table keeps for a moment longer."""
        if kept := self.keeping.all.get((NAMESPACE, self.choose(self.keys))):
            self.advance(max(kept.shown[0] - self.now_ns, 0) // NS_PER_MS)

    def toggle_outage(self):
        self.cluster.is_serving = not self.cluster.is_serving
        self.say("    the outage", "ends" if self.cluster.is_serving else "begins")

    def rival_claims(self):
        outcome, _ = self.cluster.decide(Verb.CLAIM, self.choose(self.keys), 500, owner="rival")
        self.say("    a rival claims", outcome.key, outcome)

    def rival_takes(self):
        outcome = self.cluster.take(self.choose(self.keys), 500, "rival")
        self.say("    a rival takes", outcome.key, outcome)

    def namesake_takes(self):
        outcome = self.cluster.take(self.choose(self.keys), 500, OWNER)
        self.say("    another process of our owner takes", outcome.key, outcome)
        if outcome.ok:
            self.namesake_tokens.add(outcome.token)

    def purge(self):
        self.say("    the namespace is purged")
        self.cluster.purge()

    def restore(self):
        self.say("    the cluster is restored")
        self.cluster.restore()


def describe(word):
    if not isinstance(word, Outcome):
        return str(getattr(word, "name", word))
    holder = word.holder and f"({word.holder.owner} has {word.holder.token})"
    return f"{word.kind.name} {word.token or holder or ''}"


def failure_of(seed, steps):
    """The error and the history, if the seed's first steps break a promise or crash the keeper."""
    history = History(seed)
    try:
        with mock.patch.object(desk_steps, "now_ns", lambda: history.now_ns):
            history.play(steps)
    except Exception as error:
        return error, history
    return None


def failures(seeds):
    """Yields each seed that fails, with the error and the history of its shortest failing play."""
    for seed in seeds:
        if failure_of(seed, STEPS):
            yield seed, *next(filter(None, (failure_of(seed, steps) for steps in range(STEPS + 1))))


def main(first, count):
    """Prints the shortest history of each kind of failure."""
    seeds, shortest = {}, {}
    for seed, error, history in failures(range(first, first + count)):
        kind, report = repr(error), f"seed {seed}:\n{history}"
        seeds.setdefault(kind, []).append(seed)
        shortest[kind] = min(shortest.get(kind, report), report, key=len)
    for kind, failed in seeds.items():
        print(f"{shortest[kind]}\n{kind} in {len(failed)} seeds, first in {failed[0]}\n")
    print(f"{count} histories, {sum(map(len, seeds.values()))} failed")
    return bool(seeds)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
