"""The backend of a simulated day, and the gateways that use it. They check each stop and turn."""

import asyncio
import dataclasses
import functools
import math

from virtual_time import NS_PER_MS

from tenure import TenureError
from tenure.sandbox import (AsyncPool, BusyError, CapacityError, ClosedError, Health,
                            IdentityError, MemoryBackend)

SHARED_USER = "of both fleets"


@dataclasses.dataclass
class Record:
    """What has happened to one incarnation."""

    fleet: object
    ready_ms: float
    used_ms: float = -math.inf
    is_condemned: bool = False  # a gateway had a reason to stop it, and any other may finish that
    turns: list = dataclasses.field(default_factory=list)


class Engine:
    """The sandboxes of all fleets. `broken` has the promises that were not kept."""

    def __init__(self, world, rng):
        self.world, self.rng, self.backend = world, rng, MemoryBackend()
        self.records, self.fleets, self.broken = {}, [], []
        self.shares_machine, self.creates = rng.random() < 0.5, 0

    async def work(self, length_s):
        """On one machine, a create gets only its share of the time."""
        self.creates += 1
        try:
            while length_s > 0:
                await asyncio.sleep(0.25)
                length_s -= 0.25 / (self.creates if self.shares_machine else 1)
        finally:
            self.creates -= 1

    def of(self, fleet):
        return [one for one in self.backend.instances.values()
                if self.records[one.incarnation].fleet is fleet]

    def with_health(self, instance):
        if instance and self.world.ms < self.records[instance.incarnation].ready_ms:
            return dataclasses.replace(instance, health=Health.STARTING)
        return instance

    def check(self, is_kept, promise):
        if not is_kept:
            self.broken.append(f"at {self.world.ms} ms: {promise}")

    async def block_loop(self):
        """All gateways share the loop, so all of them stand still."""
        for _ in range(self.rng.randrange(6)):
            await asyncio.sleep(0)
        self.world.now_ns += self.rng.choice([1000, 3000, 6000]) * NS_PER_MS
        for fleet in self.fleets:
            fleet.note_fault()


class Gateway:
    """A pool, and its way to the engine."""

    scope = "memory:default"

    def __init__(self, fleet, config):
        self.fleet, self.engine, self.rng, self.world = fleet, fleet.engine, fleet.rng, fleet.world
        self.config, self.is_killed = config, False
        self.shares_machine = self.engine.shares_machine
        self.pool = AsyncPool(self, config, socket_path=fleet.node.socket_path)
        self.requests = set()
        self.evictions_due = 0  # one for each acquire that has found this gateway full

    async def start(self):
        self.pool._start()
        stopper = self.pool._stopper
        stopper._write_record = functools.partial(self.begin_stop, stopper._write_record)
        await self.pool._peers.wait_announced()

    # --- the backend ---

    async def reach(self):
        await asyncio.sleep(self.rng.choice([0, 0, 0.01, 0.3]))
        if self.is_killed:
            raise asyncio.CancelledError

    async def create(self, sandbox_id, identity):
        engine, fleet = self.engine, self.fleet
        await asyncio.sleep(self.rng.choice([0, fleet.create_s]))
        await engine.work(fleet.work_s)
        await self.reach()
        created = await engine.backend.create(sandbox_id, identity)
        ready_ms = self.world.ms + self.rng.choice([0, 0, 500])
        engine.records.setdefault(created.incarnation, Record(fleet, ready_ms))
        is_within = len(engine.of(fleet)) <= (self.config.fleet_capacity or math.inf)
        engine.check(is_within or fleet.has_lost_slots, "fleet_capacity was exceeded")
        return engine.with_health(created)

    async def find(self, sandbox_id):
        await self.reach()
        return self.engine.with_health(await self.engine.backend.find(sandbox_id))

    async def list(self):
        listed = await self.engine.backend.list()
        await asyncio.sleep(self.fleet.list_s)
        await self.reach()
        return listed

    async def stop(self, instance):
        engine, record = self.engine, self.engine.records[instance.incarnation]
        engine.check(record.fleet is self.fleet, "another fleet's sandbox was stopped")
        engine.check(record.is_condemned, "a warm sandbox was stopped although there was room")
        await self.reach()
        engine.check(not any(turn.is_protected() for turn in record.turns),
                     "a sandbox was stopped in use")
        await engine.backend.stop(instance)

    async def begin_stop(self, write_record, instance, place):
        record = self.engine.records[instance.incarnation]
        record.is_condemned = record.is_condemned or self.may_stop(record)
        return await write_record(instance, place)

    def may_stop(self, record):
        """Restarts and kills are not among the reasons."""
        fleet = self.fleet
        is_idle = self.world.ms - record.used_ms >= (self.config.idle_timeout_ms or math.inf)
        is_admitting = fleet.can_reach_limit() and self.pool._registry.queues
        if fleet.was_crowded() or fleet.is_stopping or is_idle or is_admitting:
            return True
        self.evictions_due -= 1
        return self.evictions_due >= 0

    # --- the users ---

    def request(self, user, thread):
        self.requests.add(task := asyncio.create_task(self.serve(user, thread)))
        task.add_done_callback(self.requests.discard)

    async def serve(self, user, thread):
        began_ms, was_full = self.world.ms, self.places_left() <= len(self.requests) - 1
        self.evictions_due += was_full
        try:
            turn = await self.pool.acquire(user, thread)
        except TenureError as error:
            is_excused = began_ms <= self.fleet.calm_ms or self.may_refuse(error, user, began_ms)
            self.engine.check(is_excused, f"a turn failed: {error!r}")
        else:
            self.evictions_due += not was_full and self.places_left() < 0
            await self.use(turn, began_ms)

    def places_left(self):
        return (self.config.capacity or math.inf) - len(self.pool._registry.entries)

    def may_refuse(self, error, user, began_ms):
        if isinstance(error, (BusyError, CapacityError)):
            has_waited = self.world.ms - began_ms >= self.config.acquire_timeout_ms - 1
            has_limit = self.config.capacity or self.fleet.can_reach_limit()
            return has_waited and (has_limit or "being stopped" in str(error))
        if isinstance(error, ClosedError):
            return self not in self.fleet.gateways
        return isinstance(error, IdentityError) and user == SHARED_USER

    async def use(self, turn, began_ms):
        engine, record = self.engine, self.engine.records[turn.instance.incarnation]
        engine.check(record.fleet is self.fleet, "another fleet's sandbox was handed out")
        engine.check(turn.instance in engine.backend.instances.values(),
                     "a sandbox was handed out that is stopped or not ready")
        record.turns.append(turn)
        record.used_ms, record.is_condemned = max(record.used_ms, began_ms), False
        self.fleet.served += 1
        await asyncio.sleep(self.rng.choice([0.01, 0.5, 4]))
        if self.rng.random() < self.fleet.blocking_share:
            await asyncio.gather(turn.release(), engine.block_loop())
        elif self.config.turn_timeout_ms is None or self.rng.random() < 0.9:  # else it forgets to
            await turn.release()

    # --- the end ---

    async def leave(self, delay_s=0, stop="last"):
        await asyncio.sleep(delay_s)
        self.fleet.gateways.remove(self)
        await self.pool.shutdown(stop=stop, timeout_ms=120_000)

    async def kill(self):
        self.fleet.gateways.remove(self)
        self.is_killed = self.pool._acquirer.is_closed = True
        for task in self.requests:
            task.cancel()
        await self.pool._registry.keeper.close()
        await self.pool._client.close()
        for task in (*self.pool._timers, *self.pool._registry.tasks):
            task.cancel()
