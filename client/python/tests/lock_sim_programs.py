"""The programs of the lock simulator: ordinary ways to use a lock, a semaphore or an election."""

import asyncio
import contextlib
from dataclasses import dataclass

from tenure import LockLostError, LockTimeoutError, UnavailableError, UnknownError

KEYS = ("a", "b")
TTLS_MS = (120, 120, 180, 300)

KINDS = {
    "lock": lambda client, key, **rest: client.lock(key, **rest),
    "plain lock": lambda client, key, **rest: client.lock(key, fair=False, **rest),
    "fair lock": lambda client, key, **rest: client.lock(key, fair=True, **rest),
    "read lock": lambda client, key, **rest: client.lock(key, shared=True, **rest),
    "lock of both keys": lambda client, key, **rest: client.lock(KEYS, **rest),
    "semaphore": lambda client, key, **rest: client.semaphore(key, limit=2, **rest),
    "campaign": lambda client, key, **rest: client.election(key).campaign(**rest),
}


async def sleep_ms(ms):
    await asyncio.sleep(ms / 1000)


@dataclass(eq=False)
class Hold:
    """What a program has done with one lease."""

    name: str
    lease: object
    ttl_ms: int
    has_on_lost: bool
    on_lost_calls = 0
    left_ms = None  # When the program called release, or walked away.
    may_be_lost = False  # It has met a fault that a lease need not survive.


class DrawnLock:
    """The arguments of a lock, and one `Lock` with them that several jobs may share."""

    def __init__(self, history):
        draw = history.draw
        self.client, self.key = draw.choice(history.clients), draw.choice(KEYS)
        self.kind, self.ttl_ms = draw.choice([*KINDS]), draw.choice(TTLS_MS)
        self.wait_ms = draw.choice([None, None, 0, 100, 700])
        self.on_lost = draw.choice([None, history.on_lost])
        self.shared = self.new()

    def new(self):
        return KINDS[self.kind](
            self.client, self.key, ttl_ms=self.ttl_ms, wait_ms=self.wait_ms, on_lost=self.on_lost)

    def __str__(self):
        return (f"{self.kind} on {self.key}, client {self.client.owner_id}, TTL {self.ttl_ms}, "
                f"wait {self.wait_ms}{', on_lost' if self.on_lost else ''}")


class Job:
    """A task that runs one program once or twice."""

    def __init__(self, history, name, drawn):
        self.history, self.draw, self.name, self.drawn = history, history.draw, name, drawn
        self.program = self.draw.choice(PROGRAMS)
        self.is_shared = self.draw.random() < 0.6
        self.step_ms = drawn.ttl_ms // self.draw.choice([2, 3, 5])
        self.hold = None

    async def run(self):
        await sleep_ms(self.draw.randrange(100))
        self.note(f"{self.program.__name__}: {'shared' if self.is_shared else 'own'} {self.drawn}")
        for _ in range(self.draw.choice([1, 1, 2])):
            try:
                await self.program(self, self.lock())
            except (LockLostError, LockTimeoutError, UnavailableError, UnknownError) as error:
                self.note(f"gets {type(error).__name__}")

    def note(self, text):
        self.history.note(f"{self.name} {text}")

    def lock(self):
        return self.drawn.shared if self.is_shared else self.drawn.new()

    def releaser(self, lock, lease):
        """The `Lock` wherever it may release."""
        return lease if self.drawn.kind in ("semaphore", "read lock") else lock

    @contextlib.contextmanager
    def working(self, lease):
        """The program relies on the lease in this block, and lets go of it right afterwards."""
        hold = self.hold = Hold(self.name, lease, self.drawn.ttl_ms, self.drawn.on_lost is not None)
        self.history.add(hold)
        try:
            yield
        finally:
            hold.left_ms = self.history.ms
            self.note("lets go")

    async def work(self, may_go_on=lambda: True):
        for _ in range(self.draw.randrange(12)):
            if not may_go_on():
                self.note("is told of a loss")
                break
            await sleep_ms(self.step_ms)

    async def pause_until_held(self, lease):
        while not lease.holds() and self.history.find(lease):
            await sleep_ms(self.step_ms)

    def works_on_after_on_lost(self):
        """The documented limit: a job that is told of a loss, and does not ask again."""
        self.hold.may_be_lost |= self.hold.has_on_lost

    async def monitor(self, lease):
        while self.hold.lease is lease and self.history.find(lease):
            lease.holds()
            await sleep_ms(self.step_ms)


async def uses_a_block(job, lock):
    async with lock as lease:
        with job.working(lease):
            await job.work(lease.holds)
            await job.work()


async def uses_an_exit_stack(job, lock):
    async with contextlib.AsyncExitStack() as stack:
        with job.working(await stack.enter_async_context(lock)):
            await job.work()


async def never_asks(job, lock):
    lease = await lock.acquire()
    try:
        with job.working(lease):
            job.works_on_after_on_lost()
            await job.work()
    finally:
        await job.releaser(lock, lease).release()


async def leaves_the_asking_to_a_monitor(job, lock):
    lease = await lock.acquire()
    try:
        with job.working(lease):
            job.history.spawn(job.monitor(lease))
            await job.work()
    finally:
        await lease.release()


async def pauses_until_it_holds(job, lock):
    lease = await lock.acquire()
    try:
        with job.working(lease):
            for _ in range(2):
                await job.work(lease.holds)
                await job.pause_until_held(lease)
            job.works_on_after_on_lost()
            await job.work()
    finally:
        await lease.release()


async def releases_if_it_holds(job, lock):
    lease = await lock.acquire()
    try:
        with job.working(lease):
            await job.work(lease.holds)
    finally:
        if lease.holds():
            await job.draw.choice([lease, job.releaser(lock, lease)]).release()


async def releases_if_locked(job, lock):
    lease = await lock.acquire()
    must_release = True
    try:
        with job.working(lease):
            job.works_on_after_on_lost()
            await job.work()
            must_release = job.drawn.kind == "semaphore" or await lock.locked()
    finally:
        if must_release:
            await job.releaser(lock, lease).release()


async def walks_away_on_lost(job, lock):
    lease = await lock.acquire()
    try:
        with job.working(lease):
            await job.work(lambda: not job.hold.on_lost_calls)
    finally:
        if not job.hold.on_lost_calls:
            await lease.release()


async def acquires_again_beside_a_monitor(job, lock):
    while True:
        lease = await job.lock().acquire()
        try:
            with job.working(lease):
                # Where several may hold, this program looks like a dispatcher with a worker.
                if not lease._core.spec.admits_several():
                    job.history.spawn(job.monitor(lease))
                await job.work(lease.holds)
        except asyncio.CancelledError:
            await lease.release()
            raise
        if lease.holds():
            return await lease.release()


async def gives_its_release_little_time(job, lock):
    if lease := await lock.acquire(timeout=job.step_ms / 1000):
        try:
            with job.working(lease):
                await job.work(lease.holds)
        finally:
            job.history.loop.call_later(job.draw.choice([0, 0.005]), asyncio.current_task().cancel)
            await job.draw.choice([lease, job.releaser(lock, lease)]).release()


async def acquires_and_releases_in_other_tasks(job, lock):
    lease = await asyncio.create_task(lock.acquire())
    try:
        with job.working(lease):
            await job.work(lease.holds)
    finally:
        await asyncio.create_task(job.releaser(lock, lease).release())


async def acquires_for_one_holder_and_releases_for_another(job, lock):
    first, second = await lock.acquire(), None
    with contextlib.ExitStack() as second_work:
        try:
            with job.working(first):
                await job.work(first.holds)
                if not first.holds() and (second := await lock.acquire(blocking=False)):
                    second_work.enter_context(job.working(second))
        finally:
            with contextlib.suppress(LockLostError):
                await job.releaser(lock, first).release()
        if second:
            await job.work(second.holds)
    if second:
        await job.releaser(lock, second).release()


async def enters_and_leaves_by_hand(job, lock):
    lease = await lock.__aenter__()
    try:
        with job.working(lease):
            await job.work()
    finally:
        await lock.__aexit__(None, None, None)


async def releases_after_a_monitor_has(job, lock):
    async def release_when_lost(hold):
        while lease.holds():
            await sleep_ms(job.step_ms)
        hold.left_ms = job.history.ms
        with contextlib.suppress(LockLostError):
            await lease.release()

    lease = await lock.acquire()
    try:
        with job.working(lease):
            job.history.spawn(release_when_lost(job.hold))
            await job.work()
    finally:
        release = job.releaser(lock, lease).release()
        await (asyncio.create_task(release) if job.draw.random() < 0.5 else release)


PROGRAMS = (
    uses_a_block, uses_an_exit_stack, never_asks, leaves_the_asking_to_a_monitor,
    pauses_until_it_holds, releases_if_it_holds, releases_if_locked, walks_away_on_lost,
    acquires_again_beside_a_monitor, gives_its_release_little_time,
    acquires_and_releases_in_other_tasks, acquires_for_one_holder_and_releases_for_another,
    enters_and_leaves_by_hand, releases_after_a_monitor_has,
)
