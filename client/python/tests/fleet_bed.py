"""Pools in virtual time."""

import asyncio
import contextlib

from sandbox_bed import ID, HookedBackend

from tenure.sandbox import AsyncPool, Config, MemoryBackend

TTL_MS, GRACE_MS, RECONCILE_MS = 3000, 5000, 1000


class Fleet(contextlib.AbstractContextManager):
    """Gateways on one backend. `stops` has the time and the id of each stop that has begun."""

    def __init__(self, world):
        self.world, self.backend = world, HookedBackend()
        self.peer = world.client(owner="peer", namespace="sandboxes")
        self.pools, self.stops, self.stuck = [], [], set()
        self.backend.before["stop"] = self._stop

    def __exit__(self, *_):
        for pool in self.pools:
            self.world.loop.run_until_complete(pool.shutdown(timeout_ms=0))

    async def _stop(self, instance):
        self.stops.append((self.world.ms, instance.id))
        if instance.id in self.stuck:
            raise OSError("device or resource busy")

    async def pool(self, connect=None, node=None, namespace="sandboxes", **settings):
        config = Config(**{"ttl_ms": TTL_MS, "grace_ms": GRACE_MS, "idle_timeout_ms": None,
                           "reconcile_interval_ms": RECONCILE_MS, **settings})
        pool = AsyncPool(self.backend, config, connect=connect, namespace=namespace,
                         socket_path=(node or self.world.node).socket_path)
        self.pools.append(pool)
        await pool.start()
        return pool

    async def owner(self):
        lease = await self.peer.owner(ID)
        return lease and lease.owner

    async def turns(self):
        return (await self.peer.count(prefix="turn/")).count

    def create_slowly(self, ms):
        """As an engine does, it finishes a create whose caller has given up."""
        async def finish(*arguments):
            await asyncio.sleep(ms / 1000)
            return await MemoryBackend.create(self.backend, *arguments)
        self.backend.create = lambda key, identity: asyncio.shield(finish(key, identity))


async def crash(pool):
    """It does nothing more, and releases nothing."""
    for timer in pool._timers:
        timer.cancel()
    await pool._registry.keeper.close()
    pool._registry.entries.clear()


async def hang(*_):
    await asyncio.Event().wait()
