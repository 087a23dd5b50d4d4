"""The driver of the sandbox pool: `pool_driver.py ADDRESS`. README.md has its protocol."""
import asyncio
import sys
import time

from driver import TTL_MS, Driver, obey_in_tasks, say
from tenure.sandbox import AsyncPool, Config, MemoryBackend

CONFIG = Config(ttl_ms=TTL_MS)
RELEASE_STEPS = 2  # of the loop, from the end of a turn until the keeper's release has begun


class FailingBackend(MemoryBackend):
    """A create for the user `create` lasts as long as `wait`, and then fails."""

    def __init__(self, wait):
        super().__init__()
        self.wait = wait

    async def create(self, sandbox_id, identity, *, user="", thread=None, spec=None):
        if user == "create":
            await self.wait(thread, sandbox_id)
            raise OSError("no space left on device")
        return await super().create(sandbox_id, identity)


class PoolDriver(Driver):
    """The kind of a hold is the sandbox's user, and its ID is the thread."""

    def __init__(self, package, client):
        super().__init__(package, client)
        self.pool = AsyncPool(FailingBackend(self.hold_create), CONFIG, socket_path=sys.argv[1],
                              namespace=client.namespace)
        self.acquires = {}  # the task of each ID

    async def enter(self, name, kind, *_):
        self.acquires[name] = asyncio.current_task()
        turn = await self.pool.acquire(kind, name)
        self.holds[name] = turn.is_protected, turn.release
        say("in", name, (await self.client.list(prefix=f"turn/{turn.id}/")).leases[0].token)

    async def hold_create(self, name, sandbox_id):
        acquire, ended = self.acquires[name], asyncio.Event()

        async def fail():
            ended.set()
            await acquire

        self.holds[name] = lambda: self.pool._registry.keeper.holds(sandbox_id), fail
        say("in", name, (await self.client.owner(sandbox_id)).token)
        await ended.wait()

    async def end_blocked(self, name):
        async def block():
            for _ in range(RELEASE_STEPS):
                await asyncio.sleep(0)
            time.sleep(1.1 * CONFIG.deadline_ms / 1000)

        await asyncio.gather(self.end(name), block())


if __name__ == "__main__":
    obey_in_tasks("asyncio", sys.argv[1], PoolDriver)
