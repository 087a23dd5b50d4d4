"""A long day of a fleet with drawn settings, on some days beside another fleet on its backend.

Its faults are few and large, so it can also check how well the fleet does: that it serves, keeps
its warm sandboxes, and adopts in time.
"""

import asyncio
import dataclasses
import math

from days_engine import Engine
from days_faults import Fault, Faults
from days_gateway import SHARED_USER, Fleet, Gateway
from days_reasons import Reports
from days_scripts import RECORDS
from days_world import NEVER, LoopProcess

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
DAY_S_MAX = 3600


def play_long_day(world):
    rng = world.rng
    engine = Engine(world, shares_machine=rng.random() < 0.5)
    fleets = [BusyFleet(engine, "blue", size=3)]
    if rng.random() < 1 / 3:
        fleets.append(BusyFleet(engine, "green", size=1))

    def choose(step):
        lags_s = [0] * 9 + [0.001, 0.005, 0.03] if step.kind == "node" else [0, 0, 0.01, 0.3]
        lag_s = rng.choice(lags_s) if step.kind != "watch" else 0
        if step.label.split()[1] == "CREATE":
            lag_s += rng.choice([0, step.process.fleet.create_s])
        return Fault("lag", lag_s) if lag_s else None

    async def live():
        await asyncio.gather(*(fleet.live() for fleet in fleets))
        await rng.choice([fleets[0].check_crowd, fleets[0].check_orphan_at_limit])()

    Faults(world, engine, choose)
    Reports(world)
    day = LoopProcess(world, "the operator").loop.create_task(live())
    world.check(world.run(DAY_S_MAX, day.done), "the day does not end")
    day.result()
    for fleet in fleets:
        fleet.reasons.check_counts()
        world.check(fleet.turns.every, f"{fleet.name} has served nobody")


def outcome(task):
    """Lets the operator await a task of a gateway's loop."""
    future = asyncio.get_running_loop().create_future()
    task.add_done_callback(lambda _: future.set_result(task.result()))
    return future


class BusyGateway(Gateway):
    evictions_due = 0  # one for each acquire that has found this gateway full

    def condemn(self, box):
        super().condemn(box)
        if box not in self.fleet.condemned:  # else any gateway may finish that stop
            self.world.check(self.may_stop(box), f"{box} was stopped although there was room")
        self.fleet.condemned.add(box)

    def may_stop(self, box):
        """Restarts and kills are not among the reasons."""
        fleet = self.fleet
        used_at = max((turn.began_at for turn in fleet.turns.on(box)), default=NEVER)
        is_idle = (self.world.now - used_at) * 1000 >= (self.config.idle_timeout_ms or math.inf)
        is_admitting = fleet.can_reach_limit() and self.pool._registry.queues
        if fleet.was_crowded() or fleet.is_stopping or is_idle or is_admitting:
            return True
        self.evictions_due -= 1
        return self.evictions_due >= 0

    def may_fail(self, error, user, began_at):
        return self.fleet.may_refuse or super().may_fail(error, user, began_at)

    def places_left(self):
        return (self.config.capacity or math.inf) - len(self.pool._registry.entries)

    async def serve(self, user, thread):
        rng, was_full = self.world.rng, self.places_left() <= len(self.operations) - 1
        self.evictions_due += was_full
        turn = await self.acquire(user, thread)
        self.evictions_due += not was_full and self.places_left() < 0
        self.fleet.condemned.discard(turn.box)
        await asyncio.sleep(rng.choice([0.01, 0.5, 4]))
        if rng.random() < self.fleet.blocking_share:
            await asyncio.gather(self.release(turn), self.block_loop())
        elif self.config.turn_timeout_ms is None or rng.random() < 0.9:  # else it forgets to
            await self.release(turn)

    async def block_loop(self):
        for _ in range(self.world.rng.randrange(6)):
            await asyncio.sleep(0)
        self.pause(seconds := self.world.rng.choice([1, 3, 6]))
        self.world.disturb(seconds)


class BusyFleet(Fleet):
    def __init__(self, engine, name, size):
        self.rng = rng = engine.world.rng
        drawn = {field: rng.choice(values) for field, values in CHOICES.items()}
        drawn["fleet"] = drawn["fleet"] and f"{drawn['fleet']}-{name}"
        super().__init__(engine, Config(**drawn))
        self.name, self.size = name, size
        self.capacities = rng.choice([[drawn["capacity"]]] * 3 + [CHOICES["capacity"]])
        self.create_s, self.list_s = rng.choice([0, 1, 6]), rng.choice([0, 0, 0, 3])
        self.starts_s = [0, 0, 0.5]
        self.blocking_share = rng.choice([0, 0, 0.15])  # of the turns
        self.pairs = [(f"{name}-{user}", str(thread))
                      for user in range(USERS) for thread in range(THREADS)] + [(SHARED_USER, "0")]
        self.is_quiet = self.is_stopping = self.may_refuse = False
        self.condemned = set()
        self.crowded_at = NEVER  # when the serving pools last had too little room
        version = drawn["version"]() if callable(drawn["version"]) else drawn["version"]
        self.world.note(f"{name}: {drawn | {'version': version}}")

    def can_reach_limit(self):
        return ((self.config.fleet_capacity or math.inf) < len(self.pairs)
                or (self.config.user_capacity or math.inf) < THREADS)

    def was_crowded(self):
        """A pool adopts an excess at one pass, and stops it at a later one."""
        room = sum(gateway.config.capacity or math.inf for gateway in self.gateways)
        if len(self.engine.of(self)) > room:
            self.crowded_at = self.world.now
        return (self.world.now - self.crowded_at) * 1000 <= 2 * self.config.reconcile_interval_ms

    async def wait(self, *choices_ms):
        await asyncio.sleep(self.rng.choice(choices_ms) / 1000)

    def request(self, pair):
        gateway = self.rng.choice(self.gateways)
        gateway.begin(gateway.serve, *pair)

    async def send_requests(self):
        while True:
            await asyncio.sleep(self.rng.uniform(0, 15 / self.size))
            if self.gateways and not self.is_quiet:
                self.request(self.rng.choice(self.pairs))

    async def start(self):
        while len(self.gateways) < self.size:
            config = dataclasses.replace(self.config, capacity=self.rng.choice(self.capacities))
            gateway = BusyGateway(self, f"{self.name}{len(self.every)}", config)
            await outcome(gateway.starting)
            self.gateways.append(gateway)

    async def let_leave(self, gateway, delay_s=0, stop="last"):
        await asyncio.sleep(delay_s)
        await outcome(gateway.begin(gateway.leave, stop, 120_000))

    async def stop(self, stop="last"):
        self.is_stopping, delays_s = bool(stop), [0, 0.001, 0.02, 0.3, 10]
        await asyncio.gather(*(
            self.let_leave(gateway, self.rng.choice(delays_s) * self.rng.random(), stop)
            for gateway in self.gateways))
        self.world.check(not (stop and self.engine.of(self)), "a full stop has left sandboxes")
        self.is_stopping = False

    def kill_one(self, gateway):
        gateway.kill()
        self.left_at = self.world.now

    # --- events ---

    async def burst(self):
        for pair in self.pairs + self.rng.sample(self.pairs, 2):
            self.request(pair)
        await self.wait(1000, 8000)

    async def rollout(self):
        for gateway in tuple(self.gateways):
            await self.let_leave(gateway)
            await self.wait(0, 2000)
            await self.start()

    async def recycle_workers(self):
        for _ in range(3):
            await self.let_leave(self.rng.choice(self.gateways))
            await self.start()
            await self.wait(500, 3000, self.config.grace_ms)

    async def kill(self):
        self.kill_one(self.rng.choice(self.gateways))
        await self.wait(0, 1000, self.config.ttl_ms + self.config.grace_ms)
        await self.start()

    async def lose_quorum(self, forget=False):
        """The pools then have a moment to claim their leases again, as the manual says."""
        outage_s = self.rng.choice([0, 1, self.config.ttl_ms / 1000 + 1])
        self.world.disturb(outage_s)
        for gateway in self.gateways:
            gateway.troubled_until = self.world.calm_since
        self.node.disconnect()
        self.node.lose_quorum(outage_s)
        await asyncio.sleep(outage_s)
        if forget:
            self.rng.choice([self.node.restore, self.node.recover, self.node.bootstrap])()
        await asyncio.sleep(5)

    async def restore(self):
        await self.lose_quorum(forget=True)

    async def restart(self):
        await self.stop()
        await self.start()

    async def make_cluster_again(self):
        """Only a fleet with a name can keep its sandboxes."""
        await self.stop(False if self.config.fleet else "last")
        self.node.bootstrap()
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
            await self.wait(100, 3000, 10_000)
            self.world.note(f"{self.name}: {event.__name__}")
            await event()
        users.cancel()
        await asyncio.gather(*(outcome(task) for one in self.gateways for task in one.operations))
        await self.check_adoption()
        await self.check_renewals()
        await self.stop()

    async def start_anew(self, size, **settings):
        """For the checks after the day, which have the engine for themselves."""
        limits = dict.fromkeys(("capacity", "fleet_capacity", "user_capacity", "idle_timeout_ms"))
        self.config = dataclasses.replace(self.config, **{**limits, **settings})
        self.size, self.capacities, self.create_s = size, [self.config.capacity], 0
        await self.start()

    def try_turn(self, gateway, user, thread):
        return outcome(gateway.begin(gateway.turn, user, thread))

    async def check_crowd(self):
        """On one machine 20 of these creates fit into the total, and a quarter of those must be
        served. Elsewhere all fit, and all must be."""
        await self.start_anew(1, total_timeout_ms=30_000, backend_timeout_ms=120_000)
        self.work_s = 1.5 if self.engine.shares_machine else self.rng.choice([5, 20])
        self.may_refuse = True
        self.is_stopping = True  # The sandbox of an acquire that has timed out is stopped.
        served = sum(await asyncio.gather(*(
            self.try_turn(self.gateways[0], f"crowd-{number}", "0") for number in range(40))))
        self.world.check(served >= (5 if self.engine.shares_machine else 40),
                         f"only {served} turns of a crowd were served")
        self.work_s = 0
        await self.wait(120_000)
        await self.stop()

    async def check_orphan_at_limit(self):
        """The survivor has no room for the orphan, which has its user's only slot."""
        config, user, check = self.config, self.pairs[0][0], self.world.check
        wait_ms = config.grace_ms + 5000 + 2 * self.list_s * 1000
        await self.start_anew(2, capacity=1, user_capacity=1, acquire_timeout_ms=wait_ms,
                              total_timeout_ms=None)
        victim, survivor = self.gateways
        check(await self.try_turn(victim, user, "0"), "an empty fleet has refused a turn")
        check(await self.try_turn(survivor, "other", "0"), "an empty pool has refused a turn")
        self.kill_one(victim)
        await self.wait(config.ttl_ms)
        check(await self.try_turn(survivor, user, "1"),
              "an orphan keeps its user at the limit after its grace")
        await self.stop()

    async def check_adoption(self):
        config, world = self.config, self.world
        intervals = 7 if any(gateway.config.capacity for gateway in self.gateways) else 1
        wait_ms = config.ttl_ms + config.grace_ms + intervals * config.reconcile_interval_ms
        wait_s = wait_ms / 1000 + 2 * self.list_s  # One list finds it, and one follows its grace.
        began_at, adopted = world.now, set()
        while orphans := {box.instance.id for box in self.engine.of(self)} - adopted:
            if world.now > max(began_at, world.calm_since) + config.deadline_ms / 1000 + wait_s:
                break
            await self.wait(2000)
            adopted |= {key for key in orphans if any(one.owns(key) for one in self.gateways)}
        world.check(not orphans, "an orphan was not adopted in time")

    async def check_renewals(self):
        config = self.config
        await self.wait((config.turn_timeout_ms or 0) + config.reconcile_interval_ms + 1000)
        before = self.read_useless_leases()
        await self.wait(config.ttl_ms / 2)
        for key, expiry_ms in self.read_useless_leases().items():
            self.world.check(expiry_ms <= before.get(key, math.inf), f"{key} is still renewed")

    def read_useless_leases(self):
        """The expiries of all turns, and of the slots and leases of missing sandboxes."""
        running = {box.instance.id.encode() for box in self.engine.of(self)}
        return {key: lease.expiry_ms for key, lease in self.node.leases().items()
                if not key.startswith(RECORDS) and key.removeprefix(b"slot/") not in running}
