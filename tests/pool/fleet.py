"""Two gateways on three nodes, under turns and faults.

Each gateway has its own node; the third node serves the test's watch and is left alone. Turns of
one thread overlap, also on both gateways. Faults come one at a time, and the next one waits until
the orphans of the last are adopted: the bound on adoption assumes a healthy gateway. Midway, one
gateway after the other is restarted with a new version.
"""
import asyncio
import contextlib
import dataclasses
import itertools
import json
import os
import random
import signal
import subprocess
import sys
import time

from engines import environment
from harness import check
from history import History, Turn
from tenure import Change, aio

NAMESPACE = "sandboxes"
FAULTS = ("kill_gateway", "pause_gateway", "cut_gateway", "kill_node", "pause_node", "cut_node")
WORKER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "worker.py")
HANG_S = 60
# Only a loss of state needs the grace. A gateway without one does harm only if it stops the sandbox
# before the turn ends, and its random stalls can outlast that turn.
STATE_LOSSES = 5


@dataclasses.dataclass
class Load:
    """The reconcile interval equals the grace. `new_thread`: the share of turns whose thread
    never returns, so that only adoption can clean up after a dead gateway. A long turn
    outlasts another gateway's short turn and the idle timeout that follows it.

    `bound_s` is the manual's longest time without an owner: the TTL, the grace, and one interval.
    Pools with a `capacity` may take six intervals, since a full one leaves orphans to the other."""

    ttl_ms: int
    grace_ms: int
    idle_ms: int
    workers: int
    threads: int
    turn_s: tuple
    new_thread: float
    long_turn: float
    long_turn_s: float
    capacity: int | None

    def __post_init__(self):
        self.ttl_s = self.ttl_ms / 1000
        self.intervals = 1 if self.capacity is None else 6
        self.bound_s = (self.ttl_ms + (1 + self.intervals) * self.grace_ms) / 1000
        self.config = {"ttl_ms": self.ttl_ms, "grace_ms": self.grace_ms, "deadline_ms": self.ttl_ms,
                       "reconcile_interval_ms": self.grace_ms, "idle_timeout_ms": self.idle_ms,
                       "capacity": self.capacity}


async def until(condition, deadline_s):
    """False if the deadline came first."""
    end = time.monotonic() + deadline_s
    while not condition() and time.monotonic() < end:
        await asyncio.sleep(0.01)
    return bool(condition())


class Gateway:
    """A worker process, and a relay to its node that can be cut."""

    def __init__(self, fleet, node):
        self.fleet, self.node, self.history = fleet, node, fleet.history
        self.socket_path = os.path.join(node.folder, "relay.sock")
        self.connected = asyncio.Event()
        self.connected.set()
        self.process = self.reader = None
        self.is_ready = self.has_reserved = False
        self.version = 1
        self.numbers = itertools.count()
        self.pending = {}  # number: future
        self.running = {}  # number: (turn, until when its grant lasts at least)

    async def relay(self, *near):
        async def copy(reader, writer):
            with contextlib.closing(writer), contextlib.suppress(OSError):
                while data := await reader.read(1 << 16):
                    await self.connected.wait()
                    writer.write(data)
        with contextlib.closing(near[1]), contextlib.suppress(OSError, asyncio.CancelledError):
            far = await asyncio.open_unix_connection(self.node.socket_path)
            await asyncio.gather(copy(near[0], far[1]), copy(far[0], near[1]))

    async def start(self):
        fleet = self.fleet
        settings = {"socket": self.socket_path,
                    "config": {**fleet.load.config, "version": self.version},
                    "docker": fleet.engine.options, "sabotage": fleet.sabotage}
        with open(os.path.join(self.node.folder, "gateway.log"), "ab") as log:
            self.process = await asyncio.create_subprocess_exec(
                sys.executable, "-B", WORKER, json.dumps(settings), env=environment(),
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        self.reader = fleet.spawn(self.read(self.process))
        check(await until(lambda: self.is_ready, HANG_S), "a gateway does not start")

    async def kill(self):
        self.is_ready, killed = False, time.time()
        with contextlib.suppress(ProcessLookupError):
            self.process.kill()
        await self.process.wait()
        await asyncio.wait([self.reader])
        for turn, granted_until in self.running.values():
            turn.held_until = max(turn.held_until, min(killed, granted_until))
        self.running.clear()
        while self.pending:
            self.finish(next(iter(self.pending)))

    def send(self, *message):
        self.process.stdin.write(json.dumps(message).encode() + b"\n")

    def play(self, thread, length_s):
        number = next(self.numbers)
        self.pending[number] = asyncio.get_running_loop().create_future()
        self.send("turn", number, thread, length_s)
        return self.pending[number]

    async def begin(self, thread, length_s):
        """Like `play`, but returns only once the turn has begun or failed."""
        ended = self.play(thread, length_s)
        number = max(self.pending)
        check(await until(lambda: number in self.running or ended.done(), HANG_S), "no turn begins")
        return ended

    def finish(self, number):
        if not (future := self.pending.pop(number)).done():
            future.set_result(None)

    async def read(self, process):
        async for line in process.stdout:
            kind, number, *values = json.loads(line)
            check(kind != "crashed", f"a turn raised {values}")
            if kind == "ready":
                self.is_ready = True
            elif kind == "reserved":
                self.has_reserved = True
            elif kind == "call":
                self.fleet.spawn(self.answer(process, number, values))
            elif kind == "began":
                turn = Turn(self.node.number, *values[:3], self.version)
                self.history.turns.append(turn)
                self.running[number] = (turn, values[3])
            elif kind == "ended":
                self.running.pop(number)[0].held_until = values[0]
                self.history.finished += 1
                self.history.lapsed += not values[1]
                self.finish(number)
            else:
                self.history.failures[values[0]] += 1
                self.finish(number)
        check(not self.is_ready, f"the gateway of node {self.node.number} has exited")

    async def answer(self, process, number, call):
        value = await self.fleet.engine.call(*call)
        if process is self.process and not process.stdin.is_closing():
            self.send("reply", number, value)


class Fleet:
    def __init__(self, cluster, engine, load, seed, sabotage):
        self.cluster, self.engine, self.load, self.sabotage = cluster, engine, load, sabotage
        self.random = random.Random(seed)  # for the faults alone
        self.history = History(load)
        self.client = aio.Client(cluster.nodes[2].socket_path, namespace=NAMESPACE)
        self.gateways = []
        self.victim = None
        self.is_loaded = True
        self.tasks = set()
        self.outcome = None

    def spawn(self, work):
        """An error in any task ends the run."""
        def on_done(task):
            self.tasks.discard(task)
            if not task.cancelled() and task.exception() and not self.outcome.done():
                self.outcome.set_exception(task.exception())
        self.tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(on_done)
        return task

    async def run(self, turns, seconds):
        self.outcome = asyncio.get_running_loop().create_future()
        self.gateways = [Gateway(self, node) for node in self.cluster.nodes[:2]]
        relays = [await asyncio.start_unix_server(one.relay, one.socket_path)
                  for one in self.gateways]
        try:
            self.spawn(self.engine.observe(self.history))
            ends = [self.outcome, self.spawn(self.play(turns, seconds))]
            if self.sabotage:
                ends.append(self.spawn(self.wait_for_harm()))
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
            for end in ends:
                if end.done():
                    end.result()
        finally:
            for task in self.tasks:
                task.cancel()
            await asyncio.gather(*self.tasks, return_exceptions=True)
            for gateway, relay in zip(self.gateways, relays):
                relay.close()
                if gateway.process:
                    await gateway.kill()
            await self.client.close()
        return self.history

    async def wait_for_harm(self):
        while not self.history.stopped_in_turn():
            await asyncio.sleep(0.2)

    async def play(self, turns, seconds):
        """Until there were so many turns and every fault once, or for so many seconds."""
        await asyncio.gather(*(gateway.start() for gateway in self.gateways))
        await self.come_back()
        for _ in range(STATE_LOSSES):
            await self.lose_state()
        watch = self.client.watch()
        await anext(watch)  # ListAgain: it has begun
        self.spawn(self.watch(watch))
        await self.overlap()
        end = time.monotonic() + seconds
        threads = [f"thread-{number}" for number in range(self.load.threads)]
        workers = [self.spawn(self.work(threads)) for _ in range(self.load.workers)]
        for played in itertools.count():
            if played % len(FAULTS) == 0:
                faults = self.random.sample(FAULTS, len(FAULTS))
            outdated = [gateway for gateway in self.gateways if gateway.version == 1]
            is_done = self.history.finished >= turns and played >= len(FAULTS)
            if not outdated and (time.monotonic() > end if seconds else is_done):
                break
            is_midway = self.history.finished >= turns / 2 and time.monotonic() > end - seconds / 2
            if outdated and is_midway:
                await self.inject("upgrade_gateway", outdated[0])
            elif not seconds and played >= len(FAULTS):
                if await until(lambda: self.history.finished >= turns, 5):
                    continue
            await self.inject(faults[played % len(FAULTS)])
        self.is_loaded = False
        await asyncio.wait(workers, timeout=HANG_S)
        check(all(worker.done() for worker in workers), "a turn hangs")
        await until(lambda: not self.history.running(), 5 * self.load.bound_s)
        for _ in range(20):  # a removal takes a moment after the stop
            self.history.leaked = await self.engine.remaining()
            if not self.history.leaked:
                break
            await asyncio.sleep(0.25)

    async def watch(self, watch):
        with contextlib.closing(watch):
            async for change in watch:
                check(isinstance(change, Change), "the test's watch has missed changes")
                self.history.on_change(change)

    async def work(self, threads):
        while self.is_loaded:
            # Few workers may hang on the victim, so that the other gateway stays busy.
            ready = [one for one in self.gateways if one.is_ready and (
                one is not self.victim or len(one.pending) <= 1 + self.load.workers // 8)]
            gateway, length_s = random.choice(ready), random.uniform(*self.load.turn_s)
            if random.random() < self.load.long_turn:
                length_s = self.load.long_turn_s
            is_new = random.random() < self.load.new_thread
            thread = f"once-{random.getrandbits(64)}" if is_new else random.choice(threads)
            await gateway.play(thread, length_s)

    async def come_back(self):
        """A thread returns to its gateway after that has found the sandbox idle, and before it has
        the teardown marker."""
        first = self.gateways[0]
        first.send("linger", 1)
        await first.play("come-back", 0)
        check(await until(lambda: first.has_reserved, HANG_S), "an idle sandbox is not stopped")
        await first.play("come-back", 2)

    async def lose_state(self):
        """The cluster forgets the leases of a gateway that is paused in a turn, for less than a
        TTL. This comes before the load, since a purge would end running teardowns' markers too."""
        first, second = self.gateways
        await first.play("state-loss", 0)  # the next acquire is quick
        turn = await first.begin("state-loss", 0.9 * self.load.ttl_s)
        first.process.send_signal(signal.SIGSTOP)
        await self.client.purge(namespace=NAMESPACE)
        second.send("reconcile")
        await asyncio.sleep(0.5 * self.load.ttl_s)
        first.process.send_signal(signal.SIGCONT)
        await turn
        self.history.faults["state_loss"] += 1

    async def overlap(self):
        """A long turn on one gateway, a short one on the other, and then that one's idle timeout.
        The load brings this about too, but only by chance."""
        first, second = self.gateways
        turn = await first.begin("overlap", max(self.load.long_turn_s, 2 * self.load.ttl_s))
        await second.play("overlap", 0)
        await turn

    async def inject(self, fault, gateway=None):
        """The victim is in a long turn, on a sandbox that nobody returns to."""
        gateway = gateway or self.random.choice(self.gateways)
        await gateway.begin(f"once-{random.getrandbits(64)}", 1.5 * self.load.ttl_s)
        await asyncio.sleep(self.random.uniform(0, 0.2) * self.load.ttl_s)
        self.victim = gateway
        async with contextlib.AsyncExitStack() as healing:
            await getattr(self, fault)(gateway, healing)
            await asyncio.sleep(1.2 * self.load.ttl_s)
        self.history.faults[fault] += 1
        if fault.endswith("_node"):
            await asyncio.to_thread(self.cluster.wait_ready)
        self.victim = None
        if fault.endswith("_node"):  # an election stops the cluster's clock: leases expire later
            await asyncio.sleep(self.load.ttl_s)
        await until(lambda: not self.history.has_orphans(), 2 * self.load.bound_s)

    async def kill_gateway(self, gateway, healing):
        await gateway.kill()
        healing.push_async_callback(gateway.start)

    async def upgrade_gateway(self, gateway, healing):
        await self.kill_gateway(gateway, healing)
        gateway.version += 1

    async def pause_gateway(self, gateway, healing):
        gateway.process.send_signal(signal.SIGSTOP)
        healing.callback(gateway.process.send_signal, signal.SIGCONT)

    async def cut_gateway(self, gateway, healing):
        gateway.connected.clear()
        healing.callback(gateway.connected.set)

    async def kill_node(self, gateway, healing):
        gateway.node.kill()
        healing.callback(gateway.node.start)

    async def pause_node(self, gateway, healing):
        gateway.node.pause()
        healing.callback(gateway.node.resume)

    async def cut_node(self, gateway, healing):
        for node in self.cluster.nodes:
            node.proxy.cut_from([1, 2, 3] if node is gateway.node else [gateway.node.number])
            healing.callback(node.proxy.heal)
