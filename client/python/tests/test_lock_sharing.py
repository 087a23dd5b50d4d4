"""Ordinary programs in which several holders share one `Lock`. They use only public names."""

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from keeper_bed import LONG_MS, WAIT_S

WORKERS = 4


class Room:
    """Admits the holders of one lock. Each stays until the room is full, and checks its lease."""

    def __init__(self, client, limit):
        options = {"ttl_ms": LONG_MS, "wait_ms": WAIT_S * 1000}
        self.lock = (client.semaphore("box", limit=limit, **options) if limit > 1
                     else client.lock("box", **options))
        self.client, self.limit, self.inside = client, limit, set()
        self.full = threading.Barrier(limit, timeout=WAIT_S)

    def work(self, lease=None):
        self.inside.add(worker := object())
        self.full.wait()
        assert len(self.inside) <= self.limit and self.client.count().count >= 1
        assert lease is None or lease.holds()
        self.inside.remove(worker)

    def run(self, job):
        with ThreadPoolExecutor(WORKERS) as pool:
            list(pool.map(lambda _: job(), range(3 * WORKERS)))
        assert self.client.count().count == 0


@pytest.fixture(params=[1, 2], ids=["lock", "semaphore"])
def room(client, request):
    return Room(client, request.param)


def test_a_lock_of_the_module(room):
    def job():
        with room.lock as lease:
            room.work(lease)

    room.run(job)


def test_the_decorator(room):
    room.run(room.lock(room.work))


def test_exit_stacks(room):
    def job():
        with contextlib.ExitStack() as stack:
            room.work(stack.enter_context(room.lock))

    room.run(job)


def test_a_wrapper_class(room):
    class Wrapper:
        def __enter__(self):
            return room.lock.__enter__()

        def __exit__(self, *error):
            return room.lock.__exit__(*error)

    def job():
        with wrapper as lease:
            room.work(lease)

    wrapper = Wrapper()
    room.run(job)


def test_a_dependency_of_fastapi(room, caplog):
    fastapi = pytest.importorskip("fastapi")
    httpx = pytest.importorskip("httpx")
    app = fastapi.FastAPI()

    def locked():
        with room.lock as lease:
            yield lease

    @app.get("/")
    def index(lease=fastapi.Depends(locked)):
        room.work(lease)

    async def requests():
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as http:
            return await asyncio.gather(*(http.get("http://app/") for _ in range(3 * WORKERS)))

    assert {reply.status_code for reply in asyncio.run(requests())} == {200}
    assert room.client.count().count == 0 and "not reentrant" not in caplog.text


@pytest.mark.parametrize("call", [
    asyncio.to_thread, lambda *call: asyncio.get_running_loop().run_in_executor(None, *call),
], ids=["to_thread", "run_in_executor"])
def test_a_release_in_an_executor(client, call):
    async def job():
        lease = await call(room.lock.acquire)
        await call(room.work, lease)
        await call(room.lock.release)
        assert not lease.holds()

    async def jobs():
        for _ in range(3):
            await asyncio.gather(*(job() for _ in range(WORKERS)))

    room = Room(client, 1)
    asyncio.run(jobs())
    assert client.count().count == 0
