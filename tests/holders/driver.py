"""The drivers of the Python package: `driver.py blocking|asyncio|uvloop ADDRESS`.

README.md has their protocol. The blocking client's calls get a thread each.
"""
import asyncio
import concurrent.futures
import contextlib
import inspect
import os
import sys

import tenure
import tenure.aio

TTL_MS = 10_000
THREADS_MAX = 64


def say(*words):
    os.write(1, f"{' '.join(map(str, words))}\n".encode())


async def call(method, *arguments, **options):
    if inspect.iscoroutinefunction(method):
        return await method(*arguments, **options)
    return await asyncio.to_thread(method, *arguments, **options)


class Driver:
    def __init__(self, package, address):
        self.client = package.Client(address)
        self.keeper = package.Keeper(self.client, on_event=self.on_event)
        self.kept = {}  # the id of each key of the keeper
        self.holds = {}  # for each id that is in: whether it is believed in, and how to release it

    def on_event(self, event):
        if event.kind is tenure.EventKind.LOST:
            say("lost", self.kept[event.verdict.key])

    async def keep(self, name, key, **options):
        self.kept[key] = name
        outcome = await call(self.keeper.acquire, key, **options)
        if not outcome:
            return say("failed", name, outcome.kind.name)
        self.holds[name] = lambda: self.keeper.holds(key), lambda: call(self.keeper.release, key)
        say("in", name, outcome.token)

    async def enter(self, name, kind, key, limit, wait_ms):
        client, times = self.client, {"ttl_ms": TTL_MS, "wait_ms": wait_ms}
        permits = [tenure.Permit(key, limit=1), tenure.Permit("all", limit=limit)]
        options = {"on_lost": lambda _: say("lost", name), **times}
        if kind == "keeper":
            return await self.keep(name, key, **times)
        if kind == "quota" and "permits" not in inspect.signature(client.lock).parameters:
            return await self.keep(name, name, permits=permits, **times)  # before 0.4.0
        lock = {
            "lock": lambda: client.lock(key, **options),
            "fair": lambda: client.lock(key, fair=True, **options),
            "semaphore": lambda: client.semaphore(key, limit=limit, **options),
            "quota": lambda: client.lock(name, permits=permits, **options),
            "election": lambda: client.election(key).campaign(meta=name.encode(), **options),
        }[kind]()
        lease = await call(lock.acquire)
        self.holds[name] = lease.holds, lambda: call(lease.release)
        say("in", name, lease.token)

    async def hold(self, name, kind, key, limit, wait_ms):
        try:
            await self.enter(name, kind, key, int(limit), int(wait_ms))
        except tenure.TenureError as error:
            say("failed", name, repr(error))

    async def check(self):
        say("holds", *(name for name, (holds, _) in self.holds.items() if holds()))

    async def end(self, name):
        with contextlib.suppress(tenure.TenureError):
            await self.holds.pop(name)[1]()
        say("out", name)


async def obey(package, address):
    loop, orders = asyncio.get_running_loop(), asyncio.StreamReader()
    loop.set_default_executor(concurrent.futures.ThreadPoolExecutor(THREADS_MAX))
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
    driver = Driver(package, address)
    async with asyncio.TaskGroup() as tasks:
        async for line in orders:
            order, *words = line.decode().split()
            tasks.create_task(getattr(driver, order)(*words))
        os._exit(0)  # threads may still wait


def main(flavour, address):
    if flavour == "uvloop":
        import uvloop
        asyncio.set_event_loop_policy(uvloop.EventLoopPolicy())
    asyncio.run(obey(tenure if flavour == "blocking" else tenure.aio, address))


if __name__ == "__main__":
    main(*sys.argv[1:])
