"""The crowds of Python: `python_crowd.py threads|asyncio|bare|redis ADDRESS`.

README.md has their protocol.
"""
import asyncio
import contextlib
import ctypes
import os
import sys
import threading
import time

KEPT_TTL_MS, CALLER_TTL_MS = 30_000, 10_000
PAUSE_S = 0.1
PR_FUTEX_HASH, PR_FUTEX_HASH_SET_SLOTS, FUTEX_SLOTS = 78, 1, 16384  # README.md says why


def say(*words):
    os.write(1, f"{' '.join(map(str, words))}\n".encode())


class Threads:
    def __init__(self, address):
        import tenure
        self.client, self.error, self.kept = tenure.Client(address), tenure.TenureError, []

    def keep(self, key):
        lock = self.client.lock(key, fair=True, ttl_ms=KEPT_TTL_MS,
                                on_lost=lambda _: say("lost", key))
        self.kept.append(lock.acquire())
        say("kept", key)

    def lock(self, key):
        return self.client.lock(key, fair=True, ttl_ms=CALLER_TTL_MS)

    def call(self, name, key):
        say("asks", name)
        is_served = False
        while not is_served:
            try:
                with self.lock(key):
                    is_served = True
                    say("in", name)
            except self.error as error:
                say("error", name, repr(error))
                time.sleep(PAUSE_S)
        say("out", name)

    def obey(self):
        for order, *words in map(str.split, sys.stdin):
            if order == "keep":
                self.keep(*words)
            else:
                threading.Thread(target=self.call, args=words, daemon=True).start()


class BareThreads(Threads):
    """They line up for a `threading.Lock`. Only the first of a line waits for the key."""

    def __init__(self, address):
        super().__init__(address)
        self.bare, self.line, self.is_open = threading.Lock(), [], False

    @contextlib.contextmanager
    def lock(self, key):
        self.line.append(key)
        with self.bare:
            with contextlib.nullcontext() if self.is_open else super().lock(key):
                yield
            self.line.pop()
            self.is_open = bool(self.line)


class RedisThreads(Threads):
    """redis-py renews no lock by itself, so one thread does that for all."""

    def __init__(self, address):
        import redis
        self.client, self.error, self.kept = redis.Redis.from_url(address), redis.RedisError, []
        self.client.connection_pool.max_connections = 1000  # A full pool would fail callers.
        self.lost_error = redis.exceptions.LockNotOwnedError
        threading.Thread(target=self.renew, daemon=True).start()

    def keep(self, key):
        lock = self.client.lock(key, timeout=KEPT_TTL_MS / 1000, thread_local=False)
        lock.acquire()
        self.kept.append(lock)
        say("kept", key)

    def lock(self, key):
        return self.client.lock(key, timeout=CALLER_TTL_MS / 1000)

    def renew(self):
        while True:
            time.sleep(KEPT_TTL_MS / 3000)
            due = list(self.kept)
            while due:
                try:
                    due[-1].reacquire()
                except self.lost_error:
                    say("lost", due[-1].name)
                except self.error:
                    time.sleep(PAUSE_S)
                    continue
                due.pop()


class Tasks:
    def __init__(self, address):
        import tenure.aio
        self.client, self.error, self.kept = tenure.aio.Client(address), tenure.TenureError, []

    async def keep(self, key):
        lock = self.client.lock(key, fair=True, ttl_ms=KEPT_TTL_MS,
                                on_lost=lambda _: say("lost", key))
        self.kept.append(await lock.acquire())
        say("kept", key)

    async def call(self, name, key):
        say("asks", name)
        is_served = False
        while not is_served:
            try:
                async with self.client.lock(key, fair=True, ttl_ms=CALLER_TTL_MS):
                    is_served = True
                    say("in", name)
            except self.error as error:
                say("error", name, repr(error))
                await asyncio.sleep(PAUSE_S)
        say("out", name)

    async def serve(self):
        loop, orders = asyncio.get_running_loop(), asyncio.StreamReader()
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
        async with asyncio.TaskGroup() as tasks:
            async for line in orders:
                order, *words = line.decode().split()
                if order == "keep":
                    await self.keep(*words)
                else:
                    tasks.create_task(self.call(*words))
            os._exit(0)  # tasks may still wait

    def obey(self):
        asyncio.run(self.serve())


if __name__ == "__main__":
    ctypes.CDLL(None).prctl(PR_FUTEX_HASH, PR_FUTEX_HASH_SET_SLOTS, FUTEX_SLOTS, 0, 0)
    kinds = {"threads": Threads, "asyncio": Tasks, "bare": BareThreads, "redis": RedisThreads}
    kinds[sys.argv[1]](sys.argv[2]).obey()
    os._exit(0)  # threads may still wait
