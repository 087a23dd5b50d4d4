"""One renewer keeps all locks of a client, also when the cluster is slow or a callback blocks."""

import contextlib
import logging
import threading

import pytest

from keeper_bed import KEPT_MS, LONG_MS, WAIT_S, outlast
from tenure import LockLostError, UnavailableError, aio
from tenure._internal.keeper.lock_renewer import Renewer
from virtual_time import Fault


@pytest.mark.parametrize("ttl_ms", [3000, 60_000])
async def test_renewals_that_take_a_third_of_the_ttl_keep_every_lock(world, ttl_ms):
    client, lost, leases = world.client(), [], []
    world.node.fault = lambda method: ttl_ms // 3 if method == "renew" else None
    for number in range(20):
        await world.at(number * ttl_ms // 50)
        leases.append(await client.lock(f"{number}", ttl_ms=ttl_ms, on_lost=lost.append).acquire())
    await world.at(5 * ttl_ms)
    assert lost == [] and all(lease.holds() for lease in leases)


async def test_slow_renewals_keep_a_keepers_lease_and_a_marker_with_a_long_ttl(world):
    client = world.client()
    world.node.fault = lambda method: 19_000 if method in ("renew", "heartbeat") else None
    async with aio.Keeper(client) as keeper, client.teardown("gone", ttl_ms=60_000) as teardown:
        await keeper.claim("kept", ttl_ms=60_000)
        await world.at(200_000)
        assert keeper.holds("kept") and teardown.holds()


@pytest.mark.parametrize("kind", ["lock", "keeper", "teardown"])
async def test_a_lease_outlasts_connections_that_go_silent(world, monkeypatch, kind):
    client, handle = world.client(), world.node._handle
    async with contextlib.AsyncExitStack() as stack:
        if kind == "keeper":
            await (await stack.enter_async_context(aio.Keeper(client))).claim("a", ttl_ms=9000)
        else:
            await stack.enter_async_context(getattr(client, kind)("a", ttl_ms=9000))
        token = (await client.owner("a")).token
        await world.at(4000)
        silent = list(world.node._connections)
        monkeypatch.setattr(
            world.node, "_handle", lambda one, sent: one in silent or handle(one, sent))
        await world.at(17_000)
        assert (await world.client().owner("a")).token == token
        times = world.node.times("heartbeat" if kind == "teardown" else "renew")
        assert min(ms for ms in times if ms > 4000) == 9000


async def test_retries_back_off_with_jitter(world):
    async with world.client().lock("box", ttl_ms=12_000):
        world.node.fail_next("renew", *[Fault.REFUSE] * 6)
        await world.at(12_000)
    times = world.node.times("renew")[:7]
    pauses = [later - earlier for earlier, later in zip(times, times[1:])]
    assert pauses[0] < pauses[1] < min(pauses[2:]) and max(pauses) <= 1000 and len(set(pauses)) == 6


async def test_slow_renewals_of_long_locks_do_not_delay_a_short_one(world):
    client = world.client()
    world.node.fail_next("renew", 15_000, 15_000)
    async with client.lock("a", ttl_ms=60_000):
        await world.at(6000)
        async with client.lock("b", ttl_ms=60_000):
            await world.at(27_000)
            async with client.lock("short", ttl_ms=300) as lease:
                await world.at(30_000)
                assert lease.holds()


async def test_a_retry_goes_before_renewals_that_have_more_time_left(world, monkeypatch):
    monkeypatch.setattr("tenure._internal.keeper.lock_renewer._BATCH_MAX", 1)
    client, lost, leases = world.client(), [], []
    for number in range(5):
        leases.append(await client.lock(f"{number}", ttl_ms=12_000, on_lost=lost.append).acquire())
        await world.at(number + 1)
    world.node.fail_next("renew", Fault.REFUSE, 1000, 1000, 1000, 1000, 1000)
    await world.at(6500)
    assert (await client.owner("0")).ms_left > 11_000 and lost == []


def test_locks_of_any_ttl_share_one_thread_that_ends_with_the_last(client):
    before = set(threading.enumerate())
    leases = [client.lock(f"{n}", ttl_ms=LONG_MS * (n + 1)).acquire() for n in range(20)]
    assert len(set(threading.enumerate()) - before) == 1
    for lease in leases:
        lease.release()
    assert set(threading.enumerate()) <= before


@pytest.mark.slow
def test_neither_a_blocked_callback_nor_a_lack_of_threads_costs_a_lock(client, monkeypatch):
    def block(_):
        is_called.set()
        is_over.wait(WAIT_S)

    def no_thread(_):
        raise RuntimeError("can't start new thread")

    is_called, is_over = threading.Event(), threading.Event()
    with client.lock("kept", ttl_ms=KEPT_MS) as kept:
        with pytest.raises(LockLostError), client.lock("lost", ttl_ms=KEPT_MS, on_lost=block):
            client.take("lost", ttl_ms=LONG_MS, owner="you")
            assert is_called.wait(WAIT_S)
        monkeypatch.setattr(threading.Thread, "start", no_thread)
        outlast(KEPT_MS)
        is_over.set()
        assert kept.holds()


@pytest.mark.slow
def test_a_log_handler_that_blocks_over_one_loss_costs_no_other_lock(client, monkeypatch):
    class Blocking(logging.Handler):
        def emit(self, record):
            is_called.set()
            is_over.wait(WAIT_S)

    is_called, is_over = threading.Event(), threading.Event()
    monkeypatch.setattr(logging.getLogger("tenure"), "handlers", [Blocking()])
    with client.lock("kept", ttl_ms=KEPT_MS):
        with pytest.raises(LockLostError), client.lock("lost", ttl_ms=KEPT_MS):
            client.take("lost", ttl_ms=LONG_MS, owner="you")
            assert is_called.wait(WAIT_S)
            outlast(KEPT_MS)
            is_over.set()


async def test_a_short_lock_outlasts_an_outage_that_ends_before_its_deadline(world):
    client, lost, down = world.client(), [], UnavailableError("x", status="NO_LEADER")
    world.node.fault = lambda method: down if method == "renew" and world.ms % 2000 < 850 else None
    for start_ms in range(0, 40_000, 2000):
        with contextlib.suppress(LockLostError):
            async with client.lock("box", ttl_ms=1000, on_lost=lost.append):
                await world.at(start_ms + 1500)
        await world.at(start_ms + 2000)
    assert len(lost) == 0


@pytest.mark.parametrize("step", ["_scan", "_job_of", "_record"])
async def test_a_signal_handler_that_raises_in_the_renewer_costs_no_lock(world, monkeypatch, step):
    def strike(*_):
        monkeypatch.setattr(Renewer, step, method)
        raise Signalled

    class Signalled(BaseException):
        """As KeyboardInterrupt, which would end the test run."""

    client, method = world.client(), getattr(Renewer, step)
    async with client.lock("earlier", ttl_ms=300) as earlier:
        monkeypatch.setattr(Renewer, step, strike)
        await world.at(150)
        async with client.lock("later", ttl_ms=300) as later:
            await world.at(1000)
            assert later.holds() and earlier.holds()


async def test_a_lock_that_is_released_in_an_outage_is_not_renewed_after_it(world):
    down = UnavailableError("x", status="NO_LEADER")
    async with world.client(deadline_ms=500) as client, client.lock("box", ttl_ms=60_000):
        world.node.fault = lambda _: down
        await world.at(21_000)
    await world.at(50_000)
    world.node.fault = lambda _: None
    await world.at(61_000)
    assert await client.owner("box") is None
