"""A program with more callers than descriptors: crowds.py SOCKET SPACE CROWD."""

import asyncio
import contextlib
import os
import resource
import sys
import threading
import time

import tenure
import tenure.aio

SOCKET, SPACE, CROWD = sys.argv[1:]
FILES, CALLERS = 48, 60
TTL_MS, LONG_MS = 1500, 600_000

resource.setrlimit(resource.RLIMIT_NOFILE, (FILES, FILES))


def new_client(kind=tenure.aio.Client):
    return kind(SOCKET, namespace=SPACE)


@contextlib.asynccontextmanager
async def holders(client):
    """A lock, a teardown and a keeper's lease, which must outlast their TTL during the block."""
    async with tenure.aio.Keeper(client) as keeper, client.lock("box", ttl_ms=TTL_MS) as lease:
        async with client.teardown("gone", ttl_ms=TTL_MS) as teardown:
            await keeper.claim("kept", ttl_ms=TTL_MS)
            yield
            await asyncio.sleep(TTL_MS / 1000)
            assert lease.holds() and teardown.holds() and keeper.holds("kept")


async def tasks():
    """They wait for a lock, with the shared client or their own, and by a plain claim."""
    async def lock(client):
        async with client, client.lock("box", ttl_ms=LONG_MS) as lease:
            tokens.append(lease.token)
            await shared.hello()
            tokens.append(lease.token)

    async def claim(number):
        assert await shared.claim("gone", ttl_ms=LONG_MS, wait_ms=120_000, owner="waiter")

    shared, tokens = new_client(), []
    async with holders(shared):
        crowd = asyncio.gather(*(lock(shared) for _ in range(CALLERS)),
                               *(lock(new_client()) for _ in range(CALLERS)),
                               *map(claim, range(CALLERS)))
        # A waiter for another key gets it although the crowd fills every place at the node.
        await shared.claim("other", ttl_ms=TTL_MS // 3, owner="somebody")
        async with shared.lock("other", ttl_ms=LONG_MS):
            open(os.devnull).close()
    await crowd
    assert tokens == sorted(tokens) and len(set(tokens)) == 2 * CALLERS


async def tickets():
    """More wait for a semaphore than can wait at the node. The others have no ticket."""
    async def enter():
        async with client.semaphore("pool", limit=2, ttl_ms=LONG_MS) as lease:
            order.append(lease.owner)

    client, order = new_client(), []
    async with client.semaphore("pool", limit=2, weight=2, ttl_ms=TTL_MS) as lease:
        crowd = asyncio.gather(*(enter() for _ in range(CALLERS)))
        await asyncio.sleep(TTL_MS / 1000)
        while (await client.describe("pool")).waiting < FILES // 4:
            await asyncio.sleep(0.05)
        assert lease.holds() and not order
    await crowd
    assert len(order) == CALLERS and await client.queues() == []


async def other_files():
    """The program itself takes every descriptor as soon as it is free, and makes calls."""
    async def take_descriptors():
        while True:
            with contextlib.suppress(OSError):
                while True:
                    os.dup(0)
            await client.close()
            await asyncio.sleep(0.001)

    client = new_client()
    async with holders(client):
        taker = asyncio.create_task(take_descriptors())
    assert not taker.done()


def threads():
    def lock():
        with client.lock("box", ttl_ms=LONG_MS) as lease:
            tokens.append(lease.token)

    client, tokens = new_client(tenure.Client), []
    crowd = [threading.Thread(target=lock, daemon=True) for _ in range(CALLERS)]
    with client.lock("box", ttl_ms=TTL_MS) as lease:
        for thread in crowd:
            thread.start()
        time.sleep(TTL_MS / 1000 * 1.2)
        assert lease.holds() and not tokens
    for thread in crowd:
        thread.join()
    assert tokens == sorted(set(tokens)) and len(tokens) == CALLERS


if asyncio.iscoroutine(crowd := globals()[CROWD]()):
    asyncio.run(crowd)
