"""Plays random histories of one keeper in virtual time, and checks `keeper_promises` at each step.

The `Keeper` is the real one, with its engine, desk and workers. Only its runtime and its client are
simulated, so the seed alone decides the order. For a long run, from client/python:

    PYTHONPATH=. python3 tests/keeper_simulator.py FIRST-SEED COUNT
"""

import argparse
import contextlib
import random
import sys
import threading
import time
from unittest import mock

from keeper_promises import Promises
from simulated_client import Interrupt, SimulatedClient
from simulated_cluster import NAMESPACE, OWNER, Cluster
from simulated_runtime import SimulatedRuntime
from tenure import EventKind, Item, Kind, ListAgain, Outcome, UnavailableError, UnknownError
from tenure._internal.keeper.acquiring import Closing
from tenure._internal.keeper.keeper import Keeper
from tenure._internal.lease.holding import Answer
from tenure._internal.rpc.process import NS_PER_MS
from tenure.testing.table import Verb

STEPS = 70
ROUNDS_MAX = 1000  # A keeper that needs more to come to rest is spinning.

# Each history draws a weight for each common event, and adds a few disturbances. With so few kinds
# of events, it reaches orders that one even mix of all would hardly ever draw.
WEIGHTS = {
    "begin_acquire": (10, 20, 30),
    "resume_a_call": (5, 15, 25),
    "pass_time": (1, 1, 8),
    "reach_a_deadline": (0, 6, 10, 10),
    "fire_timers": (3,),
    "deliver_a_change": (0, 2),
    "resume_the_listener": (0, 1, 8),
}
DISTURBANCES = (
    "begin_release", "begin_release", "begin_teardown", "begin_drop", "rival_claims", "rival_takes",
    "namesake_takes", "purge", "purge", "restore", "toggle_outage",
)


class History:
    """The program, the faults and the checks of one seed."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.choose = self.random.choice
        self.keys = self.choose(("a", "a", "a", "ab"))
        self.ttls_ms = self.choose(((1000,), (1000, 2500), (1000, 2500), (1000, 4000)))
        self.callers_max = self.choose((1, 2, 2, 3, 3, 12))
        self.timeout_rate = self.choose((0, 0, 0.3))
        self.cancel_rate = self.choose((0, 0, 0.3))
        self.pause_rate = self.choose((0, 0.5, 1))  # The process stands still while time passes.
        self.slow_listener_rate = self.choose((0, 0, 0.3, 1))
        self.is_faulty = self.may_expire = True
        self.runtime = SimulatedRuntime(1000 * NS_PER_MS, lambda: self.chance(self.timeout_rate))
        self.cluster = Cluster()
        self.client = SimulatedClient(self)
        self.keeper = Keeper(self.client, on_event=self.listen)
        self.engine = self.keeper._engine
        self.promises = {key: Promises(key, self) for key in self.keys}
        # The threads that wait: for the end of this step, for `resume_a_call`, in the listener.
        self.prompt, self.delayed, self.listening = [], [], []
        self.callers = 0
        self.tokens = {}  # By key, of the last grant that the program saw.
        self.last_loss = None
        self.lines = []

    def play(self, steps):
        weights = [self.choose(choices) for choices in WEIGHTS.values()]
        disturbances = self.random.sample(DISTURBANCES, self.choose((0, 1, 1, 2, 3, 6)))
        weights += [self.choose((3, 8)) for _ in disturbances]
        watch_pace = self.choose((0, 1, 1))
        for event in self.random.choices([*WEIGHTS, *disturbances], weights, k=STEPS)[:steps]:
            getattr(self, event)()
            self.settle()
            while self.chance(watch_pace) and self.deliver_a_change():
                self.settle()
        self.calm_down()
        for key in self.keys:
            self.promises[key].check_at_rest()
            self.runtime.start(self.release(key, None))
        self.finish_calls()
        assert not self.engine.keeping.all, "an entry stays after its release"
        for key in self.keys:
            assert self.cluster.ms_left(key) is None, "a lease stays after its release"
        self.runtime.start(self.keeper.close())
        self.settle()
        assert not self.runtime.threads, "a thread stays after the keeper's close"

    def calm_down(self):
        """Two TTLs pass in which the cluster answers each call at once."""
        self.say("nothing fails from here on")
        self.cluster.is_serving, self.is_faulty = True, False
        self.finish_calls()
        # A lease that was in danger may expire before its next renewal is due.
        for self.may_expire in (True, False):
            self.advance(max(self.ttls_ms))

    def finish_calls(self):
        self.fire_timers()
        for _ in range(ROUNDS_MAX):
            self.settle()
            if not (self.resume_a_call() or self.deliver_a_change() or self.resume_the_listener()):
                return
        raise AssertionError("the keeper never comes to rest")

    def settle(self):
        """Runs the threads and delivers the messages that are not late. No time passes."""
        for _ in range(ROUNDS_MAX):
            self.runtime.run()
            self.check()
            if not self.prompt:
                return
            self.runtime.wake(self.prompt[0])
        raise AssertionError("the keeper never comes to rest")

    def check(self):
        is_awake = self.runtime.now_ns < self.runtime.next_timer_ns()
        for promises in self.promises.values():
            promises.check_safety()
            if is_awake:
                promises.check_timing()

    def chance(self, rate):
        return self.is_faulty and self.random.random() < rate

    def say(self, *words):
        self.lines.append((self.runtime.now_ns, words))

    def __str__(self):
        return "\n".join(f"{at_ns // NS_PER_MS:6} ms  {' '.join(map(describe, words))}"
                         for at_ns, words in self.lines)

    # --- what waits; each event returns whether it had work ---

    async def delay(self, rate):
        """A message arrives in this step, or waits for `resume_a_call` while others overtake it."""
        await self.runtime.wait_in(self.delayed if self.chance(rate) else self.prompt)

    def resume_one(self, threads):
        if threads:
            self.runtime.wake(self.choose(threads))
        return bool(threads)

    def resume_a_call(self):
        return self.resume_one(self.delayed)

    def resume_the_listener(self):
        return self.resume_one(self.listening)

    def deliver_a_change(self):
        if not self.cluster.watch:
            return False
        change = self.cluster.watch.popleft()
        if isinstance(change, ListAgain):
            self.say("watch: list again")
        else:
            self.say("watch:", change.key, change.kind, change.token)
        self.client.changes.put(change)
        return True

    def fire_timers(self):
        self.runtime.fire_timers()

    # --- the program ---

    def begin(self, call, *arguments):
        async def run():
            with contextlib.suppress(UnavailableError, UnknownError, Interrupt):
                await call(*arguments)
            self.callers -= 1

        if self.callers < self.callers_max:
            self.callers += 1
            self.runtime.start(run())

    def begin_acquire(self):
        self.begin(self.acquire, self.choose(self.keys))

    def begin_release(self):
        key = self.choose(self.keys)
        self.begin(self.release, key, self.choose((None, None, self.tokens.get(key))))

    def begin_teardown(self):
        self.begin(self.tear_down, self.choose(self.keys))

    def begin_drop(self):
        if self.last_loss:
            self.begin(self.drop, self.last_loss.verdict)

    def draw_deadline_ms(self):
        return 50 if self.chance(self.timeout_rate) else self.client.deadline_ms

    async def acquire(self, key):
        call, ttl_ms = self.choose((self.keeper.take, self.keeper.claim)), self.choose(self.ttls_ms)
        outcome = await call(key, ttl_ms=ttl_ms, deadline_ms=self.draw_deadline_ms())
        if outcome.ok:
            self.promises[key].granted(outcome.token)
            self.tokens[key] = outcome.token

    async def miss_grant(self, outcome):
        """The desk has entered the grant, and its caller is interrupted before it returns."""
        self.promises[outcome.key].granted(outcome.token)
        await self.delay(0.7)
        self.say("a caller is interrupted before it sees", outcome)
        self.promises[outcome.key].cancelled(outcome.token)
        raise Interrupt

    async def release(self, key, token):
        lets_go = False

        async def on_begun_or_timed_out():
            nonlocal lets_go
            self.say("a release of", key, "with token", token, "begins, or times out")
            if lets_go := token is None or self.may_hold(key, token):
                self.promises[key].closing()

        self.runtime.current().on_wake = on_begun_or_timed_out
        try:
            deadline_ms = self.draw_deadline_ms()
            outcome = await self.keeper.release(key, if_token=token, deadline_ms=deadline_ms)
            lets_go &= outcome.kind is not Kind.STALE
        finally:
            if lets_go:
                self.promises[key].let_go()

    def may_hold(self, key, token):
        """After a write that ended UNKNOWN, the keeper's lease may have any later token."""
        kept = self.engine.keeping.all.get((NAMESPACE, key))
        if kept is None:
            return False
        newest = max(kept.token, kept.leftover)
        return token in (kept.holding.token, newest) or (kept.unsettled != 0 and token > newest)

    async def tear_down(self, key):
        """The marker's own worker is not simulated, so this claims and releases the marker."""
        async def is_idle():
            await self.delay(1)
            return True

        if not (reservation := await self.keeper.reserve(key, is_idle)):
            return
        closing, desk = Closing(self.engine, NAMESPACE, key), self.engine.desk
        began_ns, ttl_ms = self.runtime.now_ns, self.choose(self.ttls_ms)
        outcome = None
        if await desk.ask(closing.begin, began_ns + self.draw_deadline_ms() * NS_PER_MS):
            self.promises[key].closing()
            [outcome] = await self.client.send(Verb.DESTROY, [Item(key)], ttl_ms)
            await desk.tell(lambda: closing.end(Answer(0, began_ns, ttl_ms, OWNER, outcome)))
        if outcome and outcome.ok:
            self.promises[key].let_go()
            await self.client.send(Verb.RELEASE, [Item(key, outcome.token)])
        await reservation.end()

    async def drop(self, verdict):
        async def act():
            self.say("the program drops", verdict.key)
            self.promises[verdict.key].check_safety()  # A drop must not end a lease that is held.
            self.promises[verdict.key].let_go()
            await self.delay(1)

        await self.keeper.drop(verdict, act)

    async def listen(self, event):
        verdict, is_lost = event.verdict, event.kind is EventKind.LOST
        self.say("event:", verdict.key, event.kind, verdict.token, "final" * event.is_final)
        assert is_lost or not event.is_final, "a senseless event"
        assert not (event.is_final and event == self.last_loss), "a final loss is told twice"
        self.promises[verdict.key].notified(event)
        if is_lost:
            self.last_loss = event
        if self.chance(self.slow_listener_rate):
            await self.runtime.wait_in(self.listening)

    # --- the world ---

    def advance(self, ms):
        """The clock stops at each of the keeper's timers, unless the process is paused."""
        runtime, is_paused = self.runtime, self.chance(self.pause_rate)
        if is_paused and ms > 0:
            self.say("    the process is paused for", ms, "ms")
        while ms > 0:
            timer_ms = max(-((runtime.now_ns - runtime.next_timer_ns()) // NS_PER_MS), 1)
            step_ms = ms if is_paused else min(ms, timer_ms)
            ms -= step_ms
            runtime.now_ns += step_ms * NS_PER_MS
            self.cluster.pass_time(step_ms)
            self.check()
            if not self.is_faulty:
                self.finish_calls()
            elif not is_paused or self.chance(0.5):
                self.fire_timers()
                self.settle()

    def pass_time(self):
        self.advance(self.choose((10, 60, 340, 340, 660, 1100)))

    def reach_a_deadline(self):
        """The keeper stops believing in a lease that the table keeps for a moment longer."""
        if kept := self.engine.keeping.all.get((NAMESPACE, self.choose(self.keys))):
            self.advance((kept.shown[0] - self.runtime.now_ns) // NS_PER_MS)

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
            self.client.namesake_tokens.add(outcome.token)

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
    history, thread, real_clock = History(seed), threading.get_ident(), time.clock_gettime_ns

    def clock(which):
        return history.runtime.now_ns if threading.get_ident() == thread else real_clock(which)

    try:
        with mock.patch.object(time, "clock_gettime_ns", clock):
            history.play(steps)
    except Exception as error:
        history.runtime.kill()
        return error, history
    return None


def failures(seeds):
    """Yields each seed that fails, with the error and the history of its shortest failing play."""
    for seed in seeds:
        if failure_of(seed, STEPS):
            yield seed, *next(filter(None, (failure_of(seed, steps) for steps in range(STEPS + 1))))


def main():
    parser = argparse.ArgumentParser(description="Simulates Python's keeper.")
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("count", type=int, help="the number of histories")
    arguments = parser.parse_args()
    for seed, error, history in failures(range(arguments.first, arguments.first + arguments.count)):
        sys.exit(f"seed {seed}\n{history}\n{error!r}")
    print(f"{arguments.count} histories from seed {arguments.first} kept every promise")


if __name__ == "__main__":
    main()
