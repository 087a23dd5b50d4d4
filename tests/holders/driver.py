"""The drivers of the Python package: `driver.py blocking|asyncio|uvloop ADDRESS`.

README.md has their protocol. All flavours share one set of coroutines. With the blocking client
these never suspend, so each wait and release gets a thread in place of a task. Under
`python -m gevent.monkey` those threads are greenlets.
"""
import contextlib
import functools
import inspect
import os
import select
import sys
import threading
import time

import tenure

TTL_MS = int(os.environ.get("DRIVER_TTL_S", "10")) * 1000
HASTY_MS = 100  # the deadline of a release that is to time out unsent


def say(*words):
    os.write(1, f"{' '.join(map(str, words))}\n".encode())


async def call(method, *arguments, **options):
    result = method(*arguments, **options)
    return await result if inspect.iscoroutine(result) else result


class Driver:
    def __init__(self, package, client):
        self.client = client
        self.keeper = package.Keeper(client, on_event=self.on_event)
        self.kept = {}  # the id of each key of the keeper
        self.holds = {}  # for each id that is in: whether it is believed in, and how to release it

    def obey(self, line):
        order, *words = line.decode().split()
        return getattr(self, order)(*words)

    def on_event(self, event):
        if event.kind is tenure.EventKind.LOST:
            say("lost", self.kept[event.verdict.key])

    async def keep(self, name, key, **options):
        self.kept[key] = name
        outcome = await call(self.keeper.acquire, key, **options)
        if not outcome:
            return say("failed", name, outcome.kind.name)
        self.holds[name] = (functools.partial(self.keeper.holds, key),
                            functools.partial(call, self.keeper.release, key))
        say("in", name, outcome.token)

    async def enter(self, name, kind, key, limit, wait_ms):
        client, times = self.client, {"ttl_ms": TTL_MS, "wait_ms": wait_ms}
        permits = [tenure.Permit(key, limit=1), tenure.Permit("all", limit=limit)]
        options = {"on_lost": lambda _: say("lost", name), **times}
        if kind == "keeper":
            return await self.keep(name, key, **times)
        lock = {
            "default": lambda: client.lock(key, **options),
            "lock": lambda: client.lock(key, fair=False, **options),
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
        say("holds", *(name for name, (holds, _) in list(self.holds.items()) if holds()))

    async def take(self, name):
        key = next(key for key in self.kept if self.kept[key] == name)
        with contextlib.suppress(tenure.TenureError):
            await call(self.keeper.take, key, ttl_ms=TTL_MS)

    async def end_hastily(self, name):
        await self.end(name, deadline_ms=HASTY_MS)

    async def end_blocked(self, name):
        import asyncio
        asyncio.get_running_loop().call_soon(time.sleep, 2 * HASTY_MS / 1000)
        await self.end_hastily(name)

    async def end(self, name, **options):
        try:
            await self.holds.pop(name)[1](**options)
        except tenure.UnknownError:
            return say("out", name, "unknown")
        except tenure.TenureError:
            pass
        say("out", name)


def obey_in_threads(client):
    def run(work):
        with contextlib.suppress(StopIteration):
            work.send(None)

    driver, unread = Driver(tenure, client), b""
    # gevent makes `select` cooperative, but not `read`.
    while select.select([0], [], []) and (data := os.read(0, 1 << 16)):
        *lines, unread = (unread + data).split(b"\n")
        for line in lines:
            if line == b"check":
                run(driver.check())
            else:
                threading.Thread(target=run, args=(driver.obey(line),), daemon=True).start()


def obey_in_tasks(flavour, address, driver_class=Driver):
    import asyncio
    import tenure.aio

    async def serve():
        loop, orders = asyncio.get_running_loop(), asyncio.StreamReader()
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
        driver = driver_class(tenure.aio, tenure.aio.Client(address))
        async with asyncio.TaskGroup() as tasks:
            async for line in orders:
                tasks.create_task(driver.obey(line))
            os._exit(0)  # tasks may still wait

    if flavour == "uvloop":
        import uvloop
        uvloop.new_event_loop().run_until_complete(serve())
    else:
        asyncio.run(serve())


def main(flavour, address):
    if flavour == "blocking":
        obey_in_threads(tenure.Client(address))
        os._exit(0)  # threads may still wait
    obey_in_tasks(flavour, address)


if __name__ == "__main__":
    main(*sys.argv[1:])
