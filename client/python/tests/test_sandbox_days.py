"""Seeded days of two fleets on one backend: turns, rollouts, kills, joint stops and a restore.

`TENURE_DAYS=300 pytest test_sandbox_days.py` plays more seeds.
"""

import asyncio
import collections
import os
import random

import pytest
from fleet_bed import GRACE_MS, RECONCILE_MS, TTL_MS

from tenure import TenureError
from tenure.sandbox import AsyncPool, ClosedError, Config, IdentityError, MemoryBackend

pytestmark = pytest.mark.pure

SEEDS = [pytest.param(seed, marks=[pytest.mark.slow] if seed else [])
         for seed in range(int(os.environ.get("TENURE_DAYS", 6)))]
ADOPTION_S = (TTL_MS + GRACE_MS + 2 * RECONCILE_MS) / 1000
IDLE_MS = 25_000
GATEWAYS = 3


class Engine:
    """The backend of all gateways. It notes each stop or turn that breaks a promise."""

    def __init__(self, world, rng):
        self.world, self.rng, self.backend = world, rng, MemoryBackend()
        self.creators, self.used_ms = {}, {}  # by incarnation
        self.turns = collections.defaultdict(set)  # likewise
        self.broken = []

    async def delay(self):
        await asyncio.sleep(self.rng.choice([0, 0, 0.01, 0.3]))

    def of(self, fleet):
        return [one for one in self.backend.instances.values()
                if self.creators[one.incarnation] is fleet]

    def check(self, is_kept, promise):
        if not is_kept:
            self.broken.append(f"at {self.world.ms} ms: {promise}")


class Gateway:
    """A pool, its users, and its way to the engine."""

    scope = "memory:default"

    def __init__(self, fleet):
        self.fleet, self.engine, self.rng = fleet, fleet.engine, fleet.rng
        self.is_killed = False
        self.pool = AsyncPool(self, fleet.config, socket_path=fleet.node.socket_path)
        self.users = [asyncio.create_task(self.play()) for _ in range(2)]

    async def reach(self):
        await self.engine.delay()
        if self.is_killed:
            raise asyncio.CancelledError

    async def create(self, sandbox_id, identity):
        await self.reach()
        created = await self.engine.backend.create(sandbox_id, identity)
        self.engine.creators.setdefault(created.incarnation, self.fleet)
        return created

    async def find(self, sandbox_id):
        await self.reach()
        return await self.engine.backend.find(sandbox_id)

    async def list(self):
        listed = await self.engine.backend.list()
        await self.reach()
        return listed

    async def stop(self, instance):
        await self.reach()
        engine, fleet, incarnation = self.engine, self.fleet, instance.incarnation
        engine.check(engine.creators[incarnation] is fleet, "another fleet's sandbox was stopped")
        engine.check(not any(turn.is_protected() for turn in engine.turns[incarnation]),
                     "a sandbox was stopped in use")
        is_warm = engine.world.ms - engine.used_ms.get(incarnation, -IDLE_MS) < IDLE_MS / 2
        engine.check(not is_warm or fleet.is_stopping or fleet.config.fleet_capacity,
                     "a warm sandbox was stopped")
        await engine.backend.stop(instance)

    async def play(self):
        while True:
            await asyncio.sleep(self.rng.uniform(0, 3))
            user = self.rng.choice([self.fleet.name] * 9 + ["of both fleets"])
            try:
                await self.take_turn(user, str(self.rng.randrange(6)))
            except ClosedError:
                return
            except TenureError as error:
                is_taken = isinstance(error, IdentityError) and user != self.fleet.name
                self.engine.check(is_taken or self.fleet.is_restoring, f"a turn failed: {error}")

    async def take_turn(self, user, thread):
        async with self.pool.turn(user, thread) as turn:
            engine, incarnation = self.engine, turn.instance.incarnation
            engine.check(engine.creators[incarnation] is self.fleet,
                         "another fleet's sandbox was handed out")
            engine.check(turn.instance in engine.backend.instances.values(),
                         "a stopped sandbox was handed out")
            engine.turns[incarnation].add(turn)
            engine.used_ms[incarnation] = engine.world.ms
            self.fleet.served += 1
            await asyncio.sleep(self.rng.choice([0.01, 0.5, 4]))

    async def leave(self, delay_s=0):
        """The users go on until the pool refuses them."""
        await asyncio.sleep(delay_s)
        await self.pool.shutdown(stop="last")

    async def kill(self):
        self.is_killed = True
        self.pool._acquirer.is_closed = True
        await self.pool._registry.keeper.close()
        await self.pool._client.close()
        for task in (*self.users, *self.pool._timers, *self.pool._registry.tasks):
            task.cancel()


class Fleet:
    def __init__(self, name, engine, node):
        self.name, self.engine, self.node, self.rng = name, engine, node, engine.rng
        self.config = Config(ttl_ms=TTL_MS, grace_ms=GRACE_MS, reconcile_interval_ms=RECONCILE_MS,
                             idle_timeout_ms=IDLE_MS, fleet_capacity=self.rng.choice([None, 7]))
        node.fault = lambda _: self.rng.choice([None, None, None, 1, 5, 30])
        self.gateways, self.served = [], 0
        self.is_stopping = self.is_restoring = False

    async def start_one(self):
        self.gateways.append(gateway := Gateway(self))
        await gateway.pool.start()

    async def rollout(self):
        for _ in range(GATEWAYS):
            await self.gateways.pop(0).leave()
            await asyncio.sleep(self.rng.choice([0, 2]))
            await self.start_one()

    async def kill(self):
        await self.gateways.pop(self.rng.randrange(GATEWAYS)).kill()
        await asyncio.sleep(self.rng.choice([0, 1, ADOPTION_S]))
        await self.start_one()

    async def restore(self):
        """The pools then have a moment to claim their leases again, as the manual says."""
        self.is_restoring = True
        self.node.stop()
        await asyncio.sleep(self.rng.choice([0, 1, 10]))
        self.node.start(forget=True)
        await asyncio.sleep(GRACE_MS / 1000)
        self.is_restoring = False

    async def stop(self):
        self.is_stopping, leaving, self.gateways = True, self.gateways, []
        delays_s = [self.rng.choice([0, 0.001, 0.02, 0.3, 10]) * self.rng.random() for _ in leaving]
        await asyncio.gather(*map(Gateway.leave, leaving, delays_s))
        self.engine.check(not self.engine.of(self), f"{self.name} has left sandboxes running")
        self.is_stopping = False

    async def restart(self):
        await self.stop()
        while len(self.gateways) < GATEWAYS:
            await self.start_one()

    async def live(self):
        events = [self.restore, self.rollout, self.kill, self.restart]
        events += self.rng.choices(events[1:], k=2)
        await self.restart()
        for event in self.rng.sample(events, len(events)):
            await asyncio.sleep(self.rng.choice([0.1, 3, 10]))
            await event()
        await self.stop()


@pytest.mark.parametrize("seed", SEEDS)
async def test_two_fleets_keep_every_promise_through_a_day(world, seed, monkeypatch):
    engine = Engine(world, random.Random(seed))
    monkeypatch.setattr(random, "SystemRandom", lambda: engine.rng)
    fleets = [Fleet("blue", engine, world.node), Fleet("green", engine, world.add_node())]
    await asyncio.gather(*(fleet.live() for fleet in fleets))
    assert engine.broken == []
    assert all(fleet.served >= 10 for fleet in fleets)
