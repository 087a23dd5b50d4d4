"""What the pool must not remove, and what it must not wait for: turns on other gateways, checks
that fail once, and a backend that hangs."""

import asyncio
import contextlib
import dataclasses
import datetime
import os
import sqlite3
import subprocess
import sys

import pytest
from sandbox_bed import (
    ID, PAIR, TTL_MS, Gate, async_face, both_faces, fails, on_faces, until, warm,
)

import tenure
from tenure.sandbox import (
    AsyncPool, BackendError, BusyError, ClosedError, Config, Health, MemoryBackend, NotReadyError,
    Pool, http_client,
)
from tenure.testing import MemoryNode

# --- a turn protects its sandbox on every gateway ---


async def long_turn_elsewhere(bed, turn_timeout_ms=None, **settings):
    """One gateway is in a turn, and the other has the lease."""
    first, second = bed.pool(turn_timeout_ms=turn_timeout_ms), bed.pool(**settings)
    turn = await first.acquire(*PAIR)
    await warm(second)
    await until(lambda: not turn.holds())
    return first, second, turn


@both_faces
async def test_another_gateway_does_not_evict_a_turn(bed):
    first, second, turn = await long_turn_elsewhere(bed, capacity=1, acquire_timeout_ms=0)
    await warm(second, "bob", "thread-1")
    assert "stop" not in bed.backend.log and turn.is_protected()
    await first.reconcile()
    assert turn.holds()  # the lease has gone back to the gateway that uses the sandbox


@both_faces
async def test_another_gateway_does_not_reap_a_turn(bed):
    await long_turn_elsewhere(bed, idle_timeout_ms=0)
    await until(lambda: bed.lease() is None)
    assert ID in bed.backend.instances


@both_faces
async def test_the_shutdown_of_another_gateway_does_not_stop_a_turn(bed):
    _, second, _ = await long_turn_elsewhere(bed)
    assert await second.shutdown(stop=True) == 0 and ID in bed.backend.instances


@both_faces
async def test_the_last_shutdown_stops_a_sandbox_that_was_left_to_its_turn(bed):
    first, second, _ = await long_turn_elsewhere(bed)
    await second.shutdown(stop=True)
    assert await first.shutdown() == 0 and not bed.backend.instances


@both_faces
async def test_a_sandbox_that_was_left_to_a_turn_is_claimed_after_that_turn(bed):
    first, second, turn = await long_turn_elsewhere(bed)
    await second.shutdown(stop=True)
    await turn.release()
    await first.reconcile()
    assert await first.shutdown() == 0 and not bed.backend.instances


@both_faces
async def test_a_turn_protects_no_longer_once_it_is_released(bed):
    _, second, turn = await long_turn_elsewhere(bed)
    await turn.release()
    await until(lambda: bed.peer.count(prefix="turn/").count == 0)
    assert await second.shutdown(stop=True) == 0
    assert not bed.backend.instances and not turn.is_protected()


@both_faces
async def test_a_turn_is_renewed_and_claimed_again_after_a_loss(bed):
    pool = bed.pool(ttl_ms=1500)
    await pool.acquire(*PAIR)
    key = bed.peer.list(prefix=f"turn/{ID}/").leases[0].key
    bed.clock.advance(1000)
    await until(lambda: bed.peer.owner(key).ms_left == 1500)
    bed.peer.take(key, ttl_ms=1000)
    bed.peer.release(key)
    while bed.peer.owner(key) is None:
        await pool.reconcile()


@both_faces
async def test_destroy_overrides_a_turn_on_another_gateway(bed):
    _, second, turn = await long_turn_elsewhere(bed)
    assert await second.destroy(turn.instance) and not bed.backend.instances


@async_face
async def test_a_destroy_that_gets_no_marker_leaves_the_turn_protected_here(bed):
    async def refuse(*_, **__):
        raise tenure.UnavailableError("no quorum")
    pool = bed.pool(idle_timeout_ms=0)
    turn = await pool.acquire(*PAIR)
    with pytest.MonkeyPatch.context() as monkeypatch, pytest.raises(tenure.UnavailableError):
        monkeypatch.setattr(tenure.aio.Reservation, "promote", refuse)
        await pool.destroy(turn.instance)
    await warm(pool)
    await pool.reap()
    assert pool.get(ID) is turn and ID in bed.backend.instances


@both_faces
async def test_a_dead_sandbox_is_replaced_despite_a_turn_on_another_gateway(bed):
    _, second, turn = await long_turn_elsewhere(bed)
    bed.backend.change(health=Health.DEAD)
    assert (await second.acquire(*PAIR)).instance.incarnation != turn.instance.incarnation


@async_face
async def test_the_turn_is_written_before_the_take_and_read_under_the_marker(bed):
    seen, take, leases = [], tenure.aio.Keeper.take, tenure.aio.Client.leases

    def spy_take(*arguments, **options):
        seen.append(bed.peer.count(prefix=f"turn/{ID}/").count)
        return take(*arguments, **options)

    def spy_leases(*arguments, **options):
        if options["prefix"].startswith("turn/"):
            seen.append(bed.lease()[1])
        return leases(*arguments, **options)
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(tenure.aio.Keeper, "take", spy_take)
        monkeypatch.setattr(tenure.aio.Client, "leases", spy_leases)
        await warm(pool := bed.pool())
        await pool.shutdown()
    assert seen == [1, "del"]


@both_faces
async def test_a_warm_turn_costs_three_writes_also_after_a_takeover(bed):
    await bed.backend.plant()
    bed.backend.change(is_answering=True)
    pools = [bed.pool(), bed.pool()]
    await warm(pools[1])
    before = bed.peer.count().position.index
    for number in range(40):
        await warm(pools[number // 2 % 2])
    await until(lambda: bed.peer.count(prefix="turn/").count == 0)
    writes = bed.peer.count().position.index - before
    assert 3 * 40 <= writes <= 3 * 40 + 4  # a keeper also renews when its watch begins


@async_face
async def test_two_gateways_with_a_slow_backend_do_not_take_the_lease_in_turns(bed):
    bed.backend.before["find"] = lambda _: asyncio.sleep(0.3)
    await asyncio.gather(bed.pool().acquire(*PAIR), bed.pool().acquire(*PAIR))
    assert bed.backend.finds == 2 and len(bed.backend.instances) == 1


# --- one failed check is no death ---


@both_faces
async def test_an_unready_sandbox_stays_while_any_gateway_has_a_turn(bed):
    first = bed.pool(ready_timeout_ms=30)
    turn = await first.acquire(*PAIR)
    bed.backend.change(health=Health.STARTING)
    for pool in (first, bed.pool(ready_timeout_ms=30)):
        with pytest.raises(NotReadyError):
            await pool.acquire(*PAIR)
    assert bed.backend.log == ["create"] and turn.is_protected()


@both_faces
async def test_an_unready_sandbox_without_a_turn_is_replaced_after_the_timeout(bed):
    pool = bed.pool(ready_timeout_ms=30)
    old = await warm(pool)
    bed.backend.change(health=Health.STARTING)
    assert (await pool.acquire(*PAIR)).instance.incarnation != old.instance.incarnation


@both_faces
async def test_an_acquire_that_only_waits_protects_no_hung_sandbox(bed):
    await bed.backend.plant()
    bed.backend.change(health=Health.STARTING)
    waiting = asyncio.create_task(bed.pool().acquire(*PAIR))
    await until(lambda: bed.backend.finds >= 2 and not bed.peer.count(prefix="turn/").count)
    turn = await bed.pool(ready_timeout_ms=30).acquire(*PAIR)
    assert (await waiting).instance == turn.instance and bed.backend.log.count("stop") == 1


@both_faces
async def test_a_backend_that_fails_during_the_wait_condemns_nothing(bed):
    async def fail_later(_):
        if bed.backend.finds > 1:
            raise OSError("the engine is busy")
    await bed.backend.plant()
    bed.backend.change(health=Health.STARTING)
    bed.backend.before["find"] = fail_later
    with pytest.raises(NotReadyError, match="the engine is busy"):
        await bed.pool(ready_timeout_ms=30).acquire(*PAIR)
    assert ID in bed.backend.instances


@both_faces
async def test_once_ready_any_answer_shows_life_on_every_gateway(bed):
    first = bed.pool(ready_timeout_ms=30)
    await bed.backend.plant()
    instance = bed.backend.change(is_answering=True)
    await warm(first)
    bed.backend.change(health=Health.STARTING)
    for pool in (first, last := bed.pool(ready_timeout_ms=30)):
        assert (await warm(pool)).instance == instance
    assert await last.destroy(instance) and bed.peer.count(prefix="ready/").count == 0


@both_faces
async def test_an_answer_does_not_make_a_new_sandbox_ready(bed):
    async def answer(_):
        bed.backend.change(is_answering=True)
    bed.backend.new_health, bed.backend.before["created"] = Health.STARTING, answer
    with pytest.raises(NotReadyError):
        await bed.pool(ready_timeout_ms=30).acquire(*PAIR)


@both_faces
async def test_a_list_that_omits_a_sandbox_or_calls_it_dead_removes_nothing(bed):
    pool = bed.pool()
    instance = (await warm(pool)).instance
    for listed in ([], [dataclasses.replace(instance, health=Health.DEAD)]):
        bed.backend.list = lambda: asyncio.sleep(0, listed)
        await pool.reconcile()
        await pool.reap()
    assert "stop" not in bed.backend.log and bed.lease() == (pool.owner_id, "own")


@both_faces
async def test_an_orphan_that_only_the_list_calls_dead_is_kept(bed):
    listed = [dataclasses.replace(await bed.backend.plant(), health=Health.DEAD)]
    bed.backend.list = lambda: asyncio.sleep(0, listed)
    bed.pass_grace()
    pool = bed.pool()
    await pool.reconcile()
    await pool.reap()
    assert ID in bed.backend.instances


@both_faces
async def test_a_sandbox_that_is_really_gone_loses_its_lease(bed):
    pool = bed.pool()
    await warm(pool)
    bed.backend.instances.clear()
    await pool.reconcile()
    await until(lambda: bed.lease() is None)


@both_faces
async def test_a_find_that_is_wrong_once_ends_no_turn(bed):
    pool, find, wrong = bed.pool(), bed.backend.find, []
    turn = await pool.acquire(*PAIR)
    bed.backend.find = lambda key: asyncio.sleep(0, wrong.pop()) if wrong else find(key)
    for answer in (None, dataclasses.replace(turn.instance, health=Health.DEAD)):
        wrong.append(answer)
        await warm(pool)
        assert turn.holds() and not turn.handle.is_closed


@both_faces
async def test_orphans_are_evicted_before_the_gateways_own_sandboxes(bed):
    pool = bed.pool(capacity=2)
    await warm(pool)
    await bed.backend.plant("orphan")
    for _ in range(2):  # the grace passes, and the gateway's own lease does not expire
        bed.clock.advance(TTL_MS // 2 + 1)
        await warm(pool)
    await pool.reconcile()
    newest = await warm(pool, "bob", "thread-1")
    assert list(bed.backend.instances) == [ID, newest.id]


# --- limits on waiting ---


@async_face
async def test_queued_acquires_share_the_failure_of_a_check(bed):
    pool = bed.pool(backend_timeout_ms=50)
    bed.backend.before["find"] = Gate()
    errors = await asyncio.gather(*(warm(pool) for _ in range(5)), return_exceptions=True)
    assert all(isinstance(error, BackendError) for error in errors) and bed.backend.finds == 1
    bed.backend.before.clear()
    await warm(pool)


@pytest.mark.slow
@async_face
async def test_a_call_whose_timer_fires_early_has_used_up_the_backends_time(bed):
    """uvloop's clock has whole milliseconds."""
    pool, bed.backend.before["find"] = bed.pool(backend_timeout_ms=20), Gate()
    for number in range(1, 51):
        with pytest.raises(BackendError):
            await warm(pool)
        assert bed.backend.finds == number


@both_faces
async def test_one_limit_covers_a_whole_acquire_and_those_queued_behind_it(bed):
    pool, gate = bed.pool(total_timeout_ms=100, idle_timeout_ms=0), Gate()
    bed.backend.before["create"] = gate
    errors = await asyncio.gather(warm(pool), warm(pool), return_exceptions=True)
    assert all(isinstance(one, BusyError) and "total_timeout_ms" in str(one) for one in errors)
    gate.is_open = True
    await until(lambda: not bed.backend.instances and bed.count() == 0)


@both_faces
async def test_the_error_says_why_a_sandbox_exited(bed):
    bed.backend.new_health = Health.DEAD
    bed.backend.explain = lambda _: asyncio.sleep(0, "exit code 3")
    with pytest.raises(NotReadyError, match="exited during start-up: exit code 3"):
        await bed.pool().acquire(*PAIR)


@pytest.mark.parametrize("response, wants_body, expected", [
    (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", True, (200, b"ok")),
    (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\no\r\n1\r\nk\r\n0\r\n\r\n", True,
     (200, b"ok")),
    (b"HTTP/1.1 204 No Content\r\n\r\n", True, (204, b"")),
    (b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n", True,
     (404, b"")),
    (b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata", False, (200, b"")),
])
def test_a_whole_response_counts_although_the_connection_stays_open(response, wants_body, expected):
    async def serve(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
            for start in range(0, len(response), 7):
                writer.write(response[start:start + 7])
                await asyncio.sleep(0.001)
            await reader.read()

    async def ask():
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
            options = {} if wants_body else {"wants_body": False}
            return await asyncio.wait_for(http_client.request("GET", url, **options), 20)
    assert asyncio.run(ask()) == expected


# --- handles, loops and the end of a program ---


@async_face
async def test_a_handle_is_entered_and_left_in_one_task(bed):
    tasks = []

    @contextlib.asynccontextmanager
    async def connect(_):
        tasks.append(asyncio.current_task())
        yield
        tasks.append(asyncio.current_task())
    await warm(bed.pool(connect=connect))
    assert tasks[0] is tasks[1]


@on_faces(Pool)
async def test_a_blocking_handle_is_entered_and_left_on_one_thread(bed):
    closed = []

    @contextlib.contextmanager
    def connect(_):
        with contextlib.closing(sqlite3.connect(":memory:")):  # it refuses another thread
            yield
        closed.append(True)
    pool = bed.pool(connect=connect)
    turns = await asyncio.gather(*(pool.acquire("alice", str(n)) for n in range(8)))
    await asyncio.gather(*(turn.release() for turn in turns))
    assert len(closed) == 8


@both_faces
async def test_an_error_of_connect_reaches_the_caller_and_leaves_no_turn(bed):
    def connect(_):
        raise OSError("refused")
    with pytest.raises(OSError, match="refused"):
        await bed.pool(connect=connect).acquire(*PAIR)
    await until(lambda: bed.peer.count(prefix="turn/").count == 0)


@pytest.mark.slow
@both_faces
async def test_shutdown_counts_a_sandbox_whose_lease_has_lapsed(bed):
    for user, is_noticed in (("alice", False), ("bob", True)):
        pool = bed.pool(ttl_ms=500, deadline_ms=300)
        turn = await pool.acquire(user, "thread-1")
        bed.node.stop()
        await until(lambda: not turn.holds())
        await turn.release()
        if is_noticed:
            with contextlib.suppress(tenure.TenureError):
                await pool.reconcile()
        assert await pool.shutdown() == 1 and turn.id in bed.backend.instances
        bed.node.start()


@both_faces
async def test_shutdown_counts_a_sandbox_whose_stop_failed_earlier(bed):
    pool = bed.pool()
    bed.backend.before["stop"] = fails(OSError("timed out"))
    with pytest.raises(BackendError):
        await pool.destroy((await warm(pool)).instance)
    assert await pool.shutdown() == 1


def test_a_pool_says_at_once_that_it_belongs_to_another_loop():
    with MemoryNode() as node:
        pool = AsyncPool(MemoryBackend(), socket_path=node.socket_path)
        turn = asyncio.run(pool.acquire(*PAIR))
        for call in (lambda: pool.acquire(*PAIR), turn.release, pool.reap, pool.shutdown):
            with pytest.raises(ClosedError, match="another event loop"):
                asyncio.run(asyncio.wait_for(call(), 20))


def test_a_program_ends_while_a_generator_is_in_a_turn():
    program = """if True:
        import sys, tenure.sandbox as sandbox
        def rows():
            with sandbox.Pool(sandbox.MemoryBackend(), socket_path=sys.argv[1]) as pool:
                with pool.turn("alice", "thread-1"):
                    yield 1
        suspended = rows()
        next(suspended)
    """
    package = os.path.dirname(os.path.dirname(tenure.__file__))
    with MemoryNode() as node:
        subprocess.run([sys.executable, "-B", "-c", program, node.socket_path], check=True,
                       timeout=30, env={**os.environ, "PYTHONPATH": os.pathsep.join(
                           [package, os.environ.get("PYTHONPATH", "")])})


@pytest.mark.parametrize("given, ttl_ms, grace_ms", [
    ({}, 30_000, 30_000),
    ({"ttl_ms": 60_000}, 60_000, 60_000),
    ({"ttl_ms": 1.5 * 1000}, 1500, 30_000),
    ({"grace_ms": datetime.timedelta(seconds=10)}, 10_000, 10_000),
])
def test_a_default_follows_what_the_caller_gave(given, ttl_ms, grace_ms):
    config = dataclasses.replace(Config(**given), capacity=1)
    assert (config.ttl_ms, config.grace_ms) == (ttl_ms, grace_ms) and type(config.ttl_ms) is int
