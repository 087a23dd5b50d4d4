"""Pools on a real node, with one fault at a chosen step: an outage, a pause or a death."""
import asyncio
import contextlib
import dataclasses
import logging
import logging.handlers
import os
import time

import pytest

from fleet import HANG_S, NAMESPACE, until
from harness import Cluster, check
from tenure import Client
from tenure.sandbox import AsyncPool, Config, Health, MemoryBackend

SHORT_TTL_MS = 1500  # of the gateway that is paused
LONG_TTL_MS = 120_000


class Backend(MemoryBackend):
    """A stop waits for `may_stop`. The next one begins an outage of `outage_s`."""

    def __init__(self):
        super().__init__()
        self.outage_s = self.back_at = self.stops = 0
        self.may_stop = asyncio.Event()
        self.may_stop.set()

    def connect(self):
        if time.monotonic() < self.back_at:
            raise ConnectionRefusedError("the backend is away")

    async def create(self, sandbox_id, identity):
        self.connect()
        return await super().create(sandbox_id, identity)

    async def find(self, sandbox_id):
        self.connect()
        return await super().find(sandbox_id)

    async def list(self):
        self.connect()
        return await super().list()

    async def stop(self, instance):
        self.stops += 1
        if self.outage_s:
            self.back_at, self.outage_s = time.monotonic() + self.outage_s, 0
        self.connect()
        await self.may_stop.wait()
        await super().stop(instance)

    async def explain(self, instance):
        return "exit code 42" if instance.id in self.instances else "no such container"


class Link:
    """A relay to the node. While it is not `open` it holds back all bytes, so to the node the
    gateway is paused. It closes by itself before the first request that has all of `words`."""

    def __init__(self, node):
        self.node, self.words = node, None
        self.socket_path = os.path.join(node.folder, "link.sock")
        self.open = asyncio.Event()
        self.open.set()

    async def relay(self, *near):
        with contextlib.closing(near[1]), contextlib.suppress(OSError, asyncio.CancelledError):
            far = await asyncio.open_unix_connection(self.node.socket_path)
            await asyncio.gather(self.copy(near[0], far[1]), self.copy(far[0], near[1]))

    async def copy(self, reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                if self.words and all(word in data for word in self.words):
                    self.words = None
                    self.open.clear()
                await self.open.wait()
                writer.write(data)


class Scene(contextlib.AsyncExitStack):
    def __init__(self, node):
        super().__init__()
        self.node, self.backend, self.link = node, Backend(), Link(node)
        self.client = self.enter_context(Client(node.socket_path, namespace=NAMESPACE))
        self.log = logging.handlers.BufferingHandler(capacity=100_000)
        logging.getLogger("tenure.sandbox").addHandler(self.log)
        logging.getLogger("tenure.sandbox").setLevel(logging.INFO)

    def pool(self, via=None, **settings):
        config = Config(**{"ttl_ms": LONG_TTL_MS, "deadline_ms": 60_000, **settings})
        pool = AsyncPool(self.backend, config, socket_path=(via or self.node).socket_path)
        self.push_async_callback(pool.shutdown, timeout_ms=1000)
        return pool

    async def pausable_pool(self, **settings):
        server = await asyncio.start_unix_server(self.link.relay, self.link.socket_path)
        self.callback(server.close)
        return self.pool(self.link, ttl_ms=SHORT_TTL_MS, grace_ms=SHORT_TTL_MS, **settings)

    def count(self, prefix):
        return self.client.count(prefix=prefix).count

    def runs(self, turn):
        return self.backend.instances.get(turn.id) == turn.instance

    def said(self, text, level=logging.INFO):
        return [record for record in self.log.buffer
                if record.levelno == level and text in record.getMessage()]


def play(work, *arguments):
    async def run(node):
        async with Scene(node) as scene:
            try:
                await work(scene, *arguments)
            finally:
                scene.link.open.set()
                scene.backend.may_stop.set()

    with Cluster(1) as cluster:
        asyncio.run(run(cluster.nodes[0]))


async def warm(pool, thread):
    async with pool.turn("alice", thread) as turn:
        return turn


async def evict_in_an_outage(scene, limit, outage_s):
    pool = scene.pool(acquire_timeout_ms=5000, **{limit: 20})
    idle = {str(thread): await warm(pool, str(thread)) for thread in range(18)}
    busy = [await pool.acquire("bob", thread) for thread in "ab"]
    scene.backend.outage_s = outage_s
    (new,) = await asyncio.gather(pool.acquire("carol", "new"), return_exceptions=True)
    kept = [thread for thread, turn in idle.items()
            if scene.runs(turn) and (await warm(pool, thread)).instance == turn.instance]
    check(len(kept) == 17, f"one eviction has cost {18 - len(kept)} warm sandboxes")
    check(not isinstance(new, Exception), f"the acquire has failed: {new}")
    check(all(map(scene.runs, busy)), "a sandbox was stopped in its turn")


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize("outage_s", [0, 1])
@pytest.mark.parametrize("limit", ["capacity", "fleet_capacity"])
def case_an_eviction_in_an_outage_costs_one_sandbox(limit, outage_s):
    play(evict_in_an_outage, limit, outage_s)


async def write_a_late_stop_record(scene):
    paused = await scene.pausable_pool(idle_timeout_ms=0, reconcile_interval_ms=200)
    scene.link.words = (b"claim", b"stopping/")
    first = await warm(paused, "chat")
    check(await until(lambda: not scene.link.open.is_set(), HANG_S), "the reaper begins no stop")
    turn = await scene.pool().acquire("alice", "chat")  # waits until the marker has expired
    check(turn.instance == first.instance, "the other gateway has got another sandbox")
    scene.link.open.set()
    check(await until(lambda: scene.count("stopping/"), HANG_S), "no stop record arrives")

    acquire = asyncio.create_task(paused.acquire("alice", "chat"))
    check(await until(lambda: acquire.done() or scene.said("leaving sandbox"), HANG_S),
          "the acquire does not look at the turns")
    check(turn.is_protected(), "the turn has lost its protection")
    check(scene.runs(turn), "the sandbox was stopped under a protected turn")
    await turn.release()
    check((await acquire).instance != turn.instance, "a sandbox with a stop record is handed out")


@pytest.mark.quick
@pytest.mark.slow
def case_a_late_stop_record_overrides_no_turn():
    play(write_a_late_stop_record)


async def pause_a_turn(scene, is_stopped):
    paused, other = await scene.pausable_pool(), scene.pool(capacity=1)
    turn = await paused.acquire("alice", "chat")
    scene.link.open.clear()
    await warm(other, "chat")
    check(await until(lambda: not scene.count("turn/"), HANG_S), "the turn's lease does not lapse")
    check(not turn.is_protected(), "a turn without a lease is protected")
    if is_stopped:
        scene.backend.may_stop.clear()
        eviction = asyncio.create_task(warm(other, "mail"))
        check(await until(lambda: scene.backend.stops, HANG_S), "no stop begins")
    scene.link.open.set()

    end = time.monotonic() + HANG_S
    while not (turn.lease.holds() and (is_stopped or turn.is_protected())):
        check(time.monotonic() < end, "the turn does not get its lease or its protection back")
        await paused.reconcile()
    if is_stopped:
        check(not turn.is_protected(), "the turn is protected while its sandbox is being stopped")
        scene.backend.may_stop.set()
        await eviction
    check(scene.runs(turn) != is_stopped, f"the backend has {scene.backend.instances}")


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize("is_stopped", [False, True])
def case_a_paused_turn_is_protected_again_unless_a_stop_has_begun(is_stopped):
    play(pause_a_turn, is_stopped)


async def let_one_die(scene, finder):
    pool = scene.pool()
    dead, alive = await warm(pool, "chat"), await warm(pool, "mail")
    scene.backend.instances[dead.id] = dataclasses.replace(dead.instance, health=Health.DEAD)
    if finder == "acquire":
        await warm(pool, "chat")
    else:
        await pool.reconcile()
        await pool.reap()
    await pool.shutdown()
    warnings = [record.getMessage() for record in scene.said(" ended ", logging.WARNING)]
    check(warnings == [f"sandbox {dead.id} ended (died): exit code 42"], f"warnings: {warnings}")
    check(scene.said(f"sandbox {alive.id} ended (shutdown)"), "an ordinary end has no reason")


@pytest.mark.quick
@pytest.mark.parametrize("finder", ["acquire", "reaper"])
def case_a_death_is_a_warning_with_its_cause(finder):
    play(let_one_die, finder)
