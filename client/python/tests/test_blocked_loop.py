"""The blocking client logs one warning if it waits on a running event loop."""

import asyncio
import threading

import pytest

import tenure.aio
from keeper_bed import wait_for
from tenure._internal.rpc import blocked_loop
from tenure.sandbox import MemoryBackend, Pool

TTL_MS = 60_000


def semaphore(client):
    def release():
        wait_for(lambda: client.describe("k").waiting == 1, "somebody waits")
        lease.release()

    lease = client.semaphore("k", limit=1, ttl_ms=TTL_MS).acquire()
    releaser = threading.Thread(target=release)
    releaser.start()
    with client.semaphore("k", limit=1, ttl_ms=TTL_MS):
        releaser.join()


def claim(client):
    client.take("k", ttl_ms=TTL_MS, owner="you")
    assert not client.claim("k", ttl_ms=TTL_MS, wait_ms=1)


def watch(client):
    with client.watch() as changes:
        next(changes)


def observe(client):
    with client.election("k").observe() as leaders:
        next(leaders)


@pytest.fixture
def advice(caplog):
    blocked_loop._warn_once.cache_clear()
    return lambda: [one.name for one in caplog.records if "tenure.aio" in one.getMessage()]


@pytest.mark.filterwarnings("error::RuntimeWarning", "error::UserWarning")
@pytest.mark.parametrize("wait", [semaphore, claim, watch, observe])
def test_a_wait_on_a_loop_is_logged_once(client, advice, wait):
    async def main():
        await asyncio.to_thread(wait, client)
        assert advice() == []
        wait(client)
        wait(client)

    asyncio.run(main())
    assert advice() == ["tenure"]


def test_a_free_lock_and_a_wait_of_the_asyncio_client_are_not(node, client, space, advice):
    async def main():
        with client.lock("free", ttl_ms=TTL_MS):
            client.take("k", ttl_ms=TTL_MS, owner="you")
        async with tenure.aio.Client(node.socket_path, namespace=space) as other:
            assert not await other.claim("k", ttl_ms=TTL_MS, wait_ms=1)

    asyncio.run(main())
    assert advice() == []


def test_an_acquire_of_the_blocking_pool_is_logged_once(node, space, advice, caplog):
    def turn(pool):
        with pool.turn("alice"):
            pass

    async def main(pool):
        await asyncio.to_thread(turn, pool)
        assert "AsyncPool" not in caplog.text
        turn(pool)
        turn(pool)

    with Pool(MemoryBackend(), socket_path=node.socket_path, namespace=space) as pool:
        asyncio.run(main(pool))
    assert caplog.text.count("AsyncPool") == 1 and advice() == []
