"""Fixtures of the sandbox pool's tests: pools on a node in memory, and a backend with gates."""

import asyncio
import contextlib
import dataclasses
import functools
import inspect
import threading
import time

import pytest
import uvloop

import tenure
from tenure.sandbox import AsyncPool, Config, Health, MemoryBackend, Pool
from tenure.testing import ManualClock, MemoryNode

TTL_MS = 60_000
PAIR = ("alice", "thread-1")
ID = tenure.derive_id(*PAIR).id
IDENTITY = tenure.derive_id(*PAIR).identity.hex()


async def until(condition):
    end = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < end, "the condition never held"
        await asyncio.sleep(0.002)


class Gate:
    """Holds up its callers, on whatever loop they run, until it is opened."""

    def __init__(self):
        self.waiting = 0
        self.is_open = False

    async def __call__(self, *_):
        self.waiting += 1
        await until(lambda: self.is_open)

    async def reached(self):
        await until(lambda: self.waiting)


def fails(error):
    async def hook(*_):
        raise error
    return hook


class HookedBackend(MemoryBackend):
    """`before[method]` is awaited before each call. `log` has creates, stops and closed handles."""

    def __init__(self):
        super().__init__()
        self.before = {}
        self.log = []
        self.finds = 0
        self.new_health = Health.READY

    async def hook(self, method, *arguments):
        if method in self.before:
            await self.before[method](*arguments)

    async def create(self, sandbox_id, identity):
        await self.hook("create", sandbox_id)
        self.log.append("create")
        await super().create(sandbox_id, identity)
        created = self.change(sandbox_id, health=self.new_health)
        await self.hook("created", sandbox_id)
        return created

    async def find(self, sandbox_id):
        self.finds += 1
        await self.hook("find", sandbox_id)
        return await super().find(sandbox_id)

    async def list(self):
        listed = await super().list()
        await self.hook("listed")
        return listed

    async def stop(self, instance):
        await self.hook("stop", instance)
        self.log.append("stop")
        await super().stop(instance)

    def change(self, sandbox_id=ID, **fields):
        self.instances[sandbox_id] = dataclasses.replace(self.instances[sandbox_id], **fields)
        return self.instances[sandbox_id]

    async def plant(self, sandbox_id=ID, identity=IDENTITY):
        """A sandbox that no pool knows."""
        return await MemoryBackend.create(self, sandbox_id, identity)


class Handle:
    """What `connect` returns, for either face."""

    def __init__(self, bed, instance):
        self.bed, self.url, self.is_closed = bed, instance.url, False
        self.threads = set()

    def __enter__(self):
        self.threads.add(threading.current_thread().name)
        return self

    def __exit__(self, *_):
        self.threads.add(threading.current_thread().name)
        self.is_closed = True
        self.bed.backend.log.append("close")
        if self.bed.close_fails:
            raise OSError("cannot close")

    async def __aenter__(self):
        return self.__enter__()

    async def __aexit__(self, *_):
        self.__exit__()


class Awaited:
    """A blocking pool or sandbox with the methods of the async one, so that one test fits both."""

    def __init__(self, blocking):
        self.blocking = blocking

    def __getattr__(self, name):
        value = getattr(self.blocking, name)
        if name in ("get", "holds", "is_protected", "touch") or not inspect.ismethod(value):
            return value

        async def call(*arguments, **options):
            result = await asyncio.to_thread(value, *arguments, **options)
            return Awaited(result) if name == "acquire" else result
        return call


class Bed:
    def __init__(self, face, node, clock):
        self.face, self.node, self.clock = face, node, clock
        self.backend = HookedBackend()
        self.peer = tenure.Client(node.socket_path, namespace="sandboxes", owner="peer")
        self.close_fails = False
        self.pools = []

    def pool(self, backend=None, connect=None, spec=None, **settings):
        """Its timers are slow, unless the settings say otherwise: the test calls the passes."""
        config = Config(**{"ttl_ms": TTL_MS, "grace_ms": TTL_MS, "reconcile_interval_ms": TTL_MS,
                           **settings})
        pool = self.face(backend or self.backend, config, socket_path=self.node.socket_path,
                         connect=connect or functools.partial(Handle, self),
                         **({"spec": spec} if spec else {}))
        self.pools.append(Awaited(pool) if self.face is Pool else pool)
        return self.pools[-1]

    def lease(self, key=ID):
        """(owner, state) or None"""
        lease = self.peer.owner(key)
        return lease and (lease.owner, lease.state)

    def count(self):
        """The leases, apart from those that say which pools are running."""
        return sum(not lease.key.startswith("pool/") for lease in self.peer.leases())

    def pass_grace(self):
        self.clock.advance(TTL_MS + 1)


async def warm(pool, *pair):
    sandbox = await pool.acquire(*(pair or PAIR))
    await sandbox.release()
    return sandbox


def run_on(new_loop, work):
    with asyncio.Runner(loop_factory=new_loop) as runner:
        return runner.run(work)


def on_faces(*faces):
    """Makes a test of `async def test(bed)`. `AsyncPool` also runs on uvloop."""
    kinds = [pytest.param(face, asyncio.new_event_loop, id=face.__name__) for face in faces]
    if AsyncPool in faces:
        kinds.append(pytest.param(AsyncPool, uvloop.new_event_loop, id="uvloop"))

    def decorate(test):
        async def play(face):
            clock = ManualClock()
            with MemoryNode(clock=clock) as node:
                bed = Bed(face, node, clock)
                with contextlib.closing(bed.peer):
                    try:
                        await asyncio.wait_for(test(bed), 60)
                    finally:
                        bed.backend.before.clear()
                        for pool in bed.pools:
                            await pool.shutdown(timeout_ms=500)
            await until(lambda: asyncio.all_tasks() == {asyncio.current_task()})

        @pytest.mark.parametrize("face, new_loop", kinds)
        def run(face, new_loop):
            run_on(new_loop, play(face))
        return run
    return decorate


both_faces = on_faces(AsyncPool, Pool)
async_face = on_faces(AsyncPool)
