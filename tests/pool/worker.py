"""One gateway of the test: a process with a pool, which takes JSON lines on standard input.

Its client and keeper are slow at random before the steps of a stop, as on a busy host, so that the
races that the pool must win are frequent. A sabotage replaces one safeguard here, outside the pool.
"""
import asyncio
import contextlib
import itertools
import json
import logging
import random
import sys
import time
import types

from tenure import TenureError, aio
from tenure.sandbox import AsyncPool, Config, DockerBackend, Instance

SETTINGS = json.loads(sys.argv[1])
SABOTAGE = SETTINGS["sabotage"]
TURN_BEGAN = asyncio.Event()


def send(*message):
    sys.stdout.write(json.dumps(message) + "\n")
    sys.stdout.flush()


async def stall(longest_s=0.1):
    await asyncio.sleep(random.uniform(0, longest_s) if random.random() < 0.3 else 0)


class SlowClient(aio.Client):
    async def claim(self, key, **options):
        await stall()
        return await super().claim(key, **options)

    async def leases(self, **options):
        reads_turns = options["prefix"].startswith("turn/")
        async for lease in super().leases(**options):
            if SABOTAGE != "turn_lease" or not reads_turns:
                yield lease
        if reads_turns:
            await stall(0.5)  # long enough for a whole acquire, which only the marker keeps out


class SlowKeeper(aio.Keeper):
    linger_s = 0  # after its next reservation, unless a turn begins

    def __init__(self, client):
        super().__init__(client)
        self.test_client = client

    async def claim_many(self, keys, *, grace_ms, **options):
        grace_ms = None if SABOTAGE == "grace" else grace_ms
        return await super().claim_many(keys, grace_ms=grace_ms, **options)

    async def reserve(self, key, is_idle):
        if SABOTAGE == "reservation":
            reservation = NoReservation(self.test_client, key) if is_idle() else None
        else:
            reservation = await super().reserve(key, is_idle)
        if reservation is not None and (linger_s := SlowKeeper.linger_s):
            SlowKeeper.linger_s = 0
            send("reserved", 0)
            TURN_BEGAN.clear()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(TURN_BEGAN.wait(), linger_s)
        await stall()
        if SABOTAGE == "marker" and reservation is not None:
            return NoMarker(self, reservation)
        return reservation


class NoReservation(contextlib.AsyncExitStack):
    """Checks that the sandbox is idle and claims the marker, with nothing in between."""

    def __init__(self, client, key):
        super().__init__()
        self.promote = lambda ttl_ms: client.teardown(key, ttl_ms=ttl_ms)


class NoMarker(contextlib.AsyncExitStack):
    """Checks that the lease is ours and stops under it, where it can be taken."""

    def __init__(self, keeper, reservation):
        super().__init__()
        self.keeper, self.key = keeper, reservation.key
        self.push_async_callback(reservation.end)

    async def promote(self, ttl_ms):
        renewed = await self.keeper.test_client.renew(self.key, ttl_ms=ttl_ms)
        self.push_async_callback(self.keeper.release, self.key)
        outcome = types.SimpleNamespace(held_before=renewed.ok)
        return contextlib.nullcontext(
            types.SimpleNamespace(ok=renewed.ok, outcome=outcome, holds=lambda: True))


class PipeBackend:
    """The MemoryBackend in the test's process."""

    scope = "memory:default"

    def __init__(self):
        self.calls = {}
        self.numbers = itertools.count()

    def call(self, *words):
        number = next(self.numbers)
        self.calls[number] = asyncio.get_running_loop().create_future()
        send("call", number, *words)
        return self.calls[number]

    def on_reply(self, number, value):
        if not (call := self.calls.pop(number)).done():
            call.set_result(value)

    async def create(self, sandbox_id, identity):
        return Instance(*await self.call("create", sandbox_id, identity))

    async def find(self, sandbox_id):
        fields = await self.call("find", sandbox_id)
        return fields and Instance(*fields)

    async def list(self):
        return [Instance(*fields) for fields in await self.call("list")]

    async def stop(self, instance):
        await self.call("stop", *vars(instance).values())


async def play_turn(pool, number, thread, length_s):
    """The turn's lease lasts at least 99 % of a TTL from the call, and while `is_protected`.

    A pause can fall between the pool's last check and the first line of the turn. So even the
    beginning counts as held only if one of those two says so.
    """
    granted_until = time.time() + 0.99 * SETTINGS["config"]["ttl_ms"] / 1000
    try:
        async with pool.turn("user", thread) as sandbox:
            began = time.time()
            is_held = sandbox.is_protected()
            held_until = began if is_held else min(began, granted_until)
            send("began", number, sandbox.instance.incarnation, began, held_until, granted_until)
            TURN_BEGAN.set()
            while (left_s := began + length_s - time.time()) > 0:
                await asyncio.sleep(min(left_s, 0.05))
                now = time.time()
                is_held = is_held and sandbox.is_protected()
                held_until = now if is_held else max(held_until, min(now, granted_until))
        send("ended", number, held_until, is_held)
    except TenureError as error:
        send("failed", number, type(error).__name__)
    except Exception as error:
        logging.exception("a turn has crashed")
        send("crashed", number, repr(error))


async def main():
    aio.Client, aio.Keeper = SlowClient, SlowKeeper
    backend = DockerBackend(**SETTINGS["docker"]) if SETTINGS["docker"] else PipeBackend()
    pool = AsyncPool(backend, Config(**SETTINGS["config"]), socket_path=SETTINGS["socket"])
    orders, tasks = asyncio.StreamReader(limit=1 << 24), set()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
    await pool.start()
    send("ready", 0)
    async for line in orders:
        kind, *arguments = json.loads(line)
        if kind == "reply":
            backend.on_reply(*arguments)
            continue
        if kind == "linger":
            SlowKeeper.linger_s, = arguments
            continue
        work = play_turn(pool, *arguments) if kind == "turn" else pool.reconcile()
        tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(tasks.discard)
    await pool.shutdown(timeout_ms=1000)


logging.basicConfig(level=logging.INFO, format="%(created).3f %(message)s")
asyncio.run(main())
