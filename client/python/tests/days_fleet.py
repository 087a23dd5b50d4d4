"""The fleet of a simulated day: its settings, what happens to it, and how it must end up."""

import asyncio
import dataclasses
import math

from days_engine import SHARED_USER, Gateway

from tenure import TenureError
from tenure.sandbox import Config

CHOICES = {
    "ttl_ms": [9000, 15_000],
    "grace_ms": [15_000, 20_000],
    "reconcile_interval_ms": [5000, 10_000],
    "idle_timeout_ms": [None, 25_000, 600_000],
    "turn_timeout_ms": [None, None, 8000],
    "capacity": [None, 2, 4, 5, 6],
    "fleet_capacity": [None, None, 6, 40],
    "user_capacity": [None, None, None, 1, 3, 20],
    "acquire_timeout_ms": [2000, 10_000],
    "ready_timeout_ms": [8000, 60_000],
    "backend_timeout_ms": [8000, 120_000],
    "total_timeout_ms": [None, 30_000],
    "deadline_ms": [2000, 5000],
    "version": [None, 2, lambda: "three"],
    "fleet": [None, "production"],
}
USERS, THREADS = 2, 5
CHECK_MS = 60_000  # for the reads of a check, while the other fleet may block the loop


class Fleet:
    def __init__(self, name, engine, node, size):
        self.engine, self.world, self.rng = engine, engine.world, engine.rng
        self.name, self.node, self.size = name, node, size
        drawn = {field: self.rng.choice(values) for field, values in CHOICES.items()}
        self.config = Config(**{**drawn, "fleet": drawn["fleet"] and f"{drawn['fleet']}-{name}"})
        self.capacities = self.rng.choice([[drawn["capacity"]]] * 3 + [CHOICES["capacity"]])
        self.create_s = self.rng.choice([0, 1, 6])
        self.work_s = 0  # of a create, which others may slow down
        self.list_s = self.rng.choice([0, 0, 0, 3])
        self.blocking_share = self.rng.choice([0, 0, 0.15])  # of the turns
        self.pairs = [(f"{name}-{user}", str(thread))
                      for user in range(USERS) for thread in range(THREADS)] + [(SHARED_USER, "0")]
        self.gateways, self.served = [], 0
        self.is_quiet = self.is_stopping = self.has_lost_slots = False
        self.calm_ms = -math.inf  # an acquire that begins later meets no fault
        self.crowded_ms = -math.inf  # when the serving pools last had too little room
        node.fault = lambda _: self.rng.choice([None] * 9 + [1, 5, 30])
        engine.fleets.append(self)

    def note_fault(self, lasts_ms=0):
        self.calm_ms = max(self.calm_ms, self.world.ms + lasts_ms + self.config.deadline_ms)

    def can_reach_limit(self):
        return ((self.config.fleet_capacity or math.inf) < len(self.pairs)
                or (self.config.user_capacity or math.inf) < THREADS)

    def was_crowded(self):
        """A pool adopts an excess at one pass, and stops it at a later one."""
        room = sum(gateway.config.capacity or math.inf for gateway in self.gateways)
        if len(self.engine.of(self)) > room:
            self.crowded_ms = self.world.ms
        return self.world.ms - self.crowded_ms <= 2 * self.config.reconcile_interval_ms

    async def pause(self, *choices_ms):
        await asyncio.sleep(self.rng.choice(choices_ms) / 1000)

    async def send_requests(self):
        while True:
            await asyncio.sleep(self.rng.uniform(0, 15 / self.size))
            if self.gateways and not self.is_quiet:
                self.rng.choice(self.gateways).request(*self.rng.choice(self.pairs))

    async def start(self):
        while len(self.gateways) < self.size:
            config = dataclasses.replace(self.config, capacity=self.rng.choice(self.capacities))
            gateway = Gateway(self, config)
            await gateway.start()
            self.gateways.append(gateway)

    async def stop(self, stop="last"):
        self.is_stopping = bool(stop)
        await asyncio.gather(*(
            gateway.leave(self.rng.choice([0, 0.001, 0.02, 0.3, 10]) * self.rng.random(), stop)
            for gateway in self.gateways))
        self.engine.check(not (stop and self.engine.of(self)), "a full stop has left sandboxes")
        self.is_stopping = False

    # --- events ---

    async def burst(self):
        for pair in self.pairs + self.rng.sample(self.pairs, 2):
            self.rng.choice(self.gateways).request(*pair)
        await self.pause(1000, 8000)

    async def rollout(self):
        for gateway in tuple(self.gateways):
            await gateway.leave()
            await self.pause(0, 2000)
            await self.start()

    async def recycle_workers(self):
        for _ in range(3):
            await self.rng.choice(self.gateways).leave()
            await self.start()
            await self.pause(500, 3000, self.config.grace_ms)

    async def kill(self):
        await self.rng.choice(self.gateways).kill()
        await self.pause(0, 1000, self.config.ttl_ms + self.config.grace_ms)
        await self.start()

    async def lose_quorum(self, forget=False):
        """The pools then have a moment to claim their leases again, as the manual says."""
        outage_ms = self.rng.choice([0, 1000, self.config.ttl_ms + 1000])
        self.note_fault(outage_ms)
        self.node.stop()
        await self.pause(outage_ms)
        self.node.start(forget=forget)
        await self.pause(5000)

    async def restore(self):
        self.has_lost_slots = True
        await self.lose_quorum(forget=True)

    async def restart(self):
        await self.stop()
        await self.start()

    async def make_cluster_again(self):
        """Only a fleet with a name can keep its sandboxes."""
        await self.stop(False if self.config.fleet else "last")
        self.has_lost_slots = bool(self.config.fleet)
        self.node.restore()
        await self.start()

    # --- the day ---

    async def live(self):
        events = [self.burst, self.lose_quorum, self.restore, self.restart, self.make_cluster_again]
        if self.size > 1:
            events += [self.rollout, self.recycle_workers, self.kill] * 2
        await self.start()
        users = asyncio.create_task(self.send_requests())
        await self.burst()
        for event in self.rng.sample(events, self.size + 1):
            self.is_quiet = self.rng.random() < 0.3
            await self.pause(100, 3000, 10_000)
            print(f"at {self.world.ms} ms: {self.name}: {event.__name__}")
            await event()
        users.cancel()
        await asyncio.gather(*(task for gateway in self.gateways for task in gateway.requests))
        await self.check_adoption()
        await self.check_renewals()
        await self.stop()

    async def start_anew(self, size, **settings):
        """For the checks after the day, which have the engine and the loop for themselves."""
        limits = dict.fromkeys(("capacity", "fleet_capacity", "user_capacity", "idle_timeout_ms"))
        self.config = dataclasses.replace(self.config, **{**limits, **settings})
        self.size, self.capacities, self.create_s = size, [self.config.capacity], 0
        await self.start()

    async def try_turn(self, gateway, user, thread):
        try:
            await (await gateway.pool.acquire(user, thread)).release()
        except TenureError:
            return False
        return True

    async def check_crowd(self):
        """On one machine 20 of these creates fit into the total, and a quarter of those must be
        served. Elsewhere all fit, and all must be."""
        await self.start_anew(1, total_timeout_ms=30_000, backend_timeout_ms=120_000)
        self.work_s = 1.5 if self.engine.shares_machine else self.rng.choice([5, 20])
        self.is_stopping = True  # The sandbox of an acquire that has timed out is stopped.
        served = sum(await asyncio.gather(*(
            self.try_turn(self.gateways[0], f"crowd-{number}", "0") for number in range(40))))
        self.engine.check(served >= (5 if self.engine.shares_machine else 40),
                          f"only {served} turns of a crowd were served")
        self.work_s = 0
        await self.pause(120_000)
        await self.stop()

    async def check_orphan_at_limit(self):
        """The survivor has no room for the orphan, which has its user's only slot."""
        config, user = self.config, self.pairs[0][0]
        wait_ms = config.grace_ms + 5000 + 2 * self.list_s * 1000
        await self.start_anew(2, capacity=1, user_capacity=1, acquire_timeout_ms=wait_ms,
                              total_timeout_ms=None)
        victim, survivor = self.gateways
        assert await self.try_turn(victim, user, "0")
        assert await self.try_turn(survivor, "other", "0")
        await victim.kill()
        await self.pause(config.ttl_ms)
        self.engine.check(await self.try_turn(survivor, user, "1"),
                          "an orphan keeps its user at the limit after its grace")
        await self.stop()

    async def check_adoption(self):
        config, client = self.config, self.gateways[0].pool._client
        intervals = 7 if any(gateway.config.capacity for gateway in self.gateways) else 1
        wait_ms = config.ttl_ms + config.grace_ms + intervals * config.reconcile_interval_ms
        wait_ms += 2 * self.list_s * 1000  # one list finds the orphan, and one follows its grace
        began_ms, owners = self.world.ms, {gateway.pool.owner_id for gateway in self.gateways}
        adopted = set()
        while orphans := sorted({one.id for one in self.engine.of(self)} - adopted):
            if self.world.ms > max(began_ms, self.calm_ms) + wait_ms + 2000:
                break
            await self.pause(2000)
            adopted |= {one.key for one in await client.owners(orphans, deadline_ms=CHECK_MS)
                        if one and one.owner in owners}
        self.engine.check(not orphans, "an orphan was not adopted in time")

    async def check_renewals(self):
        config = self.config
        await self.pause((config.turn_timeout_ms or 0) + config.reconcile_interval_ms + 1000)
        before = await self.read_useless_leases()
        await self.pause(config.ttl_ms / 2)
        for key, expiry_ms in (await self.read_useless_leases()).items():
            self.engine.check(expiry_ms <= before.get(key, math.inf), f"{key} is still renewed")

    async def read_useless_leases(self):
        """The expiries of all turns, and of the slots and leases of missing sandboxes."""
        running = {one.id for one in self.engine.of(self)}
        return {one.key: one.position.clock_ms + one.ms_left
                async for one in self.gateways[0].pool._client.leases(deadline_ms=CHECK_MS)
                if not one.key.startswith(("pool/", "fleet/", "ready/", "stopping/", "idle/"))
                and one.key.removeprefix("slot/") not in running}
