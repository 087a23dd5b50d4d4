"""Callers give calls up at any moment and use their key again at once, while a rival polls it.
The rival must never be granted a key that its caller may still believe in. See README.md.

The test leaves out the cases where the rule does not hold ("Limits of P13" in docs/protocol.md):

- stalled connections of Redis clients, and of HTTP clients without `index`
- reads by HTTP and Redis callers that use several nodes
- killing the command line while it uses the network port
"""
import asyncio
import collections
import contextlib
import itertools
import random
import time

import pytest

from callers_bed import KEEPER, LOCK, CallersBed
from harness import check
from holders_bed import HANG_S
from redis_port import Wire, encode

PATHS = ("socket", "embedded", "sidecar", "network", "http", "redis")
QUICK = [(path, "calm") for path in PATHS]
WITHOUT_TTL = ("release", "owner", "unkeep", "unlock")
ANSWERS = ("yes", "no", "unknown", "cancelled", "failed")
DEADLINE_MS, LONG_TTL_MS = 5000, 30_000
MIDDLE_TTL_MS = 1700  # outlasts a cancellation, but not a fault
POLL_S = 0.005

Call = collections.namedtuple("Call", "verb ttl_ms deadline_ms cancel_us",
                              defaults=(0, DEADLINE_MS, 0))


def believed_until(sent_s, ttl_ms):
    return sent_s + 0.99 * ttl_ms / 1000


def draw_between(least, most):
    """Each order of magnitude is equally likely."""
    return least * (most / least) ** random.random()


def draw_limit(weights):
    return random.choices([{"cancel_us": int(draw_between(20, 3000))},
                           {"cancel_us": int(draw_between(3000, 300_000))},
                           {"deadline_ms": int(draw_between(10, 500))}], weights)[0]


def draw_call(verbs, ttls_ms, **limit):
    verb = random.choice(verbs)
    return Call(verb, 0 if verb in WITHOUT_TTL else random.choice(ttls_ms), **limit)


class Rival:
    """Claims the keys of all callers in batches, and keeps what it gets."""

    def __init__(self, bed, is_redis):
        node, self.wanted = bed.rivals_node, {}
        self.claim = self.claim_at_redis_port if is_redis else self.claim_at_socket
        self.connection = bed.enter_context(
            Wire(node.redis_port, timeout_s=HANG_S) if is_redis else node.api(HANG_S))

    def claim_at_socket(self, keys):
        outcomes = self.connection.retry(
            lambda: self.connection.many("claim", keys, owner="rival", ttl_ms=LONG_TTL_MS), HANG_S)
        return [{"GRANTED": True, "HELD": False}.get(each["outcome"]) for each in outcomes]

    def claim_at_redis_port(self, keys):
        self.connection.socket.sendall(
            b"".join(encode("SET", key, "rival", "NX", "PX", LONG_TTL_MS) for key in keys))
        return [{"OK": True, None: False}.get(self.connection.reply()) for _ in keys]

    def try_key(self, key):
        """A future of True for a grant, False for a refusal, or None after an error."""
        return self.wanted.setdefault(key, asyncio.Future())

    async def run(self):
        while True:
            await asyncio.sleep(POLL_S)
            batch, self.wanted = self.wanted, {}
            if batch:
                for key, result in zip(batch, await asyncio.to_thread(self.claim, list(batch))):
                    if not batch[key].cancelled():
                        batch[key].set_result(result)


class Caller:
    """Draws the calls of one connection to a driver, and knows what their answers promise."""

    numbers = itertools.count()

    def __init__(self, workload, driver, verbs):
        self.workload, self.driver, self.verbs = workload, driver, verbs
        self.name = f"{driver}-{verbs[0]}"
        self.counts = workload.counts[self.name]
        self.change_key()

    def change_key(self):
        self.key = f"{self.name}-{next(self.numbers)}"
        self.is_held = False  # by the last answer, if no release has been sent since
        self.ttl_ms = 0  # of the last write that succeeded
        self.until_s = 0  # the earliest expiry of the lease, whichever writes took effect
        self.history = collections.deque(maxlen=10)

    def draw_round(self):
        """Some calls that are given up unless they are fast, and then perhaps a patient one."""
        acquire, release, *others = self.verbs
        if self.verbs is KEEPER and self.is_held and self.ttl_ms > MIDDLE_TTL_MS:
            # Here the keeper's own renewal uses the key again, if the lease lasts that long.
            return [draw_call([acquire], (10, *[MIDDLE_TTL_MS] * 9), **draw_limit((2, 7, 1)))]
        calls = [draw_call([acquire, release] * 2 + others,
                           (10, 10, 100, MIDDLE_TTL_MS, LONG_TTL_MS), **draw_limit((8, 1, 1)))
                 for _ in range(1 if self.verbs is KEEPER else random.randint(1, 3))]
        if random.random() < 0.8 or not self.is_held:
            calls.append(draw_call([acquire] * 3 + others, (1000, 3000, *[LONG_TTL_MS] * 4)))
        return calls

    async def ask(self, calls):
        """The driver gets all calls together, so that each follows the previous one at once."""
        self.orders.write("".join(f"{verb} {self.key} {ttl_ms} {deadline_ms} {cancel_us}\n"
                                  for verb, ttl_ms, deadline_ms, cancel_us in calls).encode())
        answers = []
        with contextlib.suppress(ConnectionError, EOFError):
            for call in calls:
                answers.append((await self.answers.readuntil()).decode().strip())
                check(answers[-1] in ANSWERS, f"{self.key}: {call} got {answers[-1]}")
            return answers
        self.orders.close()  # A driver dies with the node that it embeds.
        await self.connect()
        return answers + ["failed"] * (len(calls) - len(answers))

    async def connect(self):
        while True:
            with contextlib.suppress(ConnectionError, FileNotFoundError):
                self.answers, self.orders = await asyncio.open_unix_connection(
                    self.workload.bed.socket_of(self.driver))
                return
            await asyncio.sleep(0.05)

    def note(self, call, answer, sent_s):
        self.history.append((sent_s, call, answer))
        self.counts[answer] += call.verb != "owner"
        if call.ttl_ms:
            until_s = believed_until(sent_s, call.ttl_ms)
            self.until_s = until_s if answer == "yes" else min(self.until_s, until_s)
        if call.verb == self.verbs[1] or answer == "no":
            self.is_held = False
        elif answer == "yes":
            self.is_held, self.ttl_ms = True, call.ttl_ms or self.ttl_ms

    async def believes(self):
        if self.verbs in (KEEPER, LOCK):
            return await self.ask([Call("holds")]) == ["yes"]
        return self.is_held and time.monotonic() < self.until_s

    async def face_rival(self):
        """The caller is asked after the rival's grant, and while that lasts. So a slow machine can
        hide two holders, but cannot feign them."""
        until_s = believed_until(time.monotonic(), LONG_TTL_MS)
        is_granted = await self.workload.rival.try_key(self.key)
        self.counts["defended"] += is_granted is False
        if is_granted:
            if await self.believes() and (now_s := time.monotonic()) < until_s:
                self.workload.findings[self.name].append(f"{self.key} has TWO HOLDERS" + "".join(
                    f"\n  {sent_s - now_s:.3f} s: {call}: {answer}"
                    for sent_s, call, answer in self.history))
            self.change_key()

    async def run_round(self):
        calls, sent_s = self.draw_round(), time.monotonic()
        for call, answer in zip(calls, await self.ask(calls)):
            self.note(call, answer, sent_s)
        if call.verb == self.verbs[0] and answer == "no":
            self.change_key()  # The rival or an earlier lock may have this one for a long TTL.
        await self.hold(took_s=time.monotonic() - sent_s)

    async def hold(self, took_s):
        """A slow round may have left a call in a fault, so the caller then holds for longer."""
        soon_s = time.monotonic() + random.uniform(0, 0.03)
        while self.is_held:
            if is_believed := await self.believes():
                await self.face_rival()
            end_s = max(soon_s, min(soon_s + 5 * took_s ** 2, self.workload.bed.late_until_s))
            if time.monotonic() > end_s:
                self.is_held &= is_believed
                return
            await asyncio.sleep(min(end_s - time.monotonic(), 0.05))

    async def run(self):
        await asyncio.wait_for(self.connect(), HANG_S)
        while True:
            async with asyncio.timeout(HANG_S):
                await self.run_round()


class Workload:
    def __init__(self, bed, rival):
        self.bed, self.rival = bed, rival
        self.counts = collections.defaultdict(collections.Counter)  # by the callers' name
        self.findings = collections.defaultdict(list)  # likewise

    def total(self, word):
        return sum(counts[word] for counts in self.counts.values())

    async def direct(self, abandoned_min):
        """Returns when every kind of caller has refused the rival, every fault has happened, and
        enough calls were abandoned. A finding makes it return sooner."""
        end_s = time.monotonic() + HANG_S
        while idle := [name for name, counts in self.counts.items() if not counts["defended"]]:
            self.bed.check_processes()
            check(time.monotonic() < end_s, f"{idle} never hold a key")
            await asyncio.sleep(0.1)
        goal = self.total("unknown") + abandoned_min
        while (abandoned := self.total("unknown")) < goal and not self.findings:
            for faults in self.bed.episodes() if self.bed.has_faults else ():
                await asyncio.to_thread(self.bed.disturb, faults)
            await asyncio.sleep(0.2)
            self.bed.check_processes()
            if self.total("unknown") > abandoned:
                end_s = time.monotonic() + HANG_S
            check(time.monotonic() < end_s, "no call is abandoned any more")

    async def run(self, abandoned_min):
        works = [Caller(self, *caller).run() for caller in self.bed.callers]
        tasks = list(map(asyncio.create_task,
                         [*works, self.rival.run(), self.direct(abandoned_min)]))
        for task in (await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED))[0]:
            task.result()


@pytest.mark.timeout(300)
@pytest.mark.rounds(1500, quick=500, long=20_000)
@pytest.mark.parametrize("path, mode", [
    pytest.param(*cell, marks=pytest.mark.quick if cell in QUICK else ())
    for cell in itertools.product(PATHS, ("calm", "pauses"))])
def case_given_up(path, mode, rounds):
    with CallersBed() as bed:
        bed.start(path, has_faults=mode == "pauses")
        workload, began_s = Workload(bed, Rival(bed, path == "redis")), time.monotonic()
        asyncio.run(workload.run(rounds))
        for name, counts in workload.counts.items():
            print(f"    {name}:", ", ".join(f"{counts[word]} {word}" for word in sorted(counts)))
        figure = (f"{workload.total('unknown')} writes abandoned and {workload.total('cancelled')} "
                  f"cancelled in {time.monotonic() - began_s:.0f} s; the rival was refused "
                  f"{workload.total('defended')} times")
        check(not workload.findings, "\n".join([figure, *(
            f"{found[0]}\n  and {len(found) - 1} more of {name}"
            for name, found in workload.findings.items())]))
    return figure
