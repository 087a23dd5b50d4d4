"""A lock's longest holding time: in virtual time, and with threads on a real node."""

import asyncio
import threading
from datetime import timedelta

import pytest

from keeper_bed import LONG_MS, WAIT_S, wait_for
from tenure import InvalidError, LockLostError, aio

NOTICE_MS = 100
KINDS = {
    "lock": lambda client, **options: client.lock("box", **options),
    "semaphore": lambda client, **options: client.semaphore("box", limit=1, **options),
}


@pytest.mark.pure
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("ttl_ms", [900, 60_000])
async def test_it_ends_at_the_limit_after_its_grant_and_frees_the_key(world, kind, ttl_ms):
    client, lost = world.client(), []
    first = await KINDS[kind](client, ttl_ms=60_000).acquire()
    lock = KINDS[kind](
        client, ttl_ms=ttl_ms, max_hold_ms=5000, on_lost=lambda _: lost.append(world.ms)
    )
    waiter = asyncio.create_task(lock.acquire())
    await world.at(7000)
    await first.release()
    lease = await waiter
    await world.at(11_999)
    assert lease.holds() and not lost
    rival = await KINDS[kind](client, ttl_ms=60_000).acquire()
    assert lost == [12_000] and world.ms == 12_000 + NOTICE_MS and not lease.holds()
    with pytest.raises(LockLostError, match="held for max_hold_ms") as caught:
        await lease.release()
    assert caught.value.cause == "max_hold" and lost == [12_000]
    await rival.release()


@pytest.mark.pure
async def test_a_block_raises_only_if_it_outlasts_the_limit_and_each_has_its_own(world):
    lock = world.client().lock("box", ttl_ms=60_000, max_hold_ms=timedelta(seconds=1))
    async with lock:
        await world.at(999)
    with pytest.raises(LockLostError, match="cause: max_hold"):
        async with lock as lease:
            await world.at(1998)
            assert lease.holds()
            await world.at(2000)


@pytest.mark.pure
@pytest.mark.parametrize("fault", ["unavailable", "silent"])
@pytest.mark.parametrize("outage_ms", [(2000, 5500), (4800, 5500)])
async def test_it_does_not_come_back_after_an_outage_across_the_limit(world, fault, outage_ms):
    client = world.client()
    with pytest.raises(LockLostError):
        async with client.lock("box", ttl_ms=3000, max_hold_ms=5000) as lease:
            await world.at(outage_ms[0])
            with getattr(world.node, fault)():
                await world.at(outage_ms[1])
            for ms in range(outage_ms[1], 15_000, 50):
                await world.at(ms)
                assert not lease.holds()
            assert await client.owner("box") is None
            assert max(world.node.times("renew")) <= outage_ms[1]


@pytest.mark.pure
@pytest.mark.parametrize(("job", "told_count"), [("block", 2), ("polls", 2), ("walks away", 1)])
async def test_a_job_that_has_resumed_after_an_outage_is_told_of_the_limit(world, job, told_count):
    lost = []
    lock = world.client().lock(
        "box", ttl_ms=900, max_hold_ms=2500, on_lost=lambda _: lost.append(world.ms))
    lease = await (lock.__aenter__() if job == "block" else lock.acquire())
    with world.node.unavailable():
        await world.at(2000)
    await world.at(2400)
    assert job == "walks away" or lease.holds()
    await world.at(4000)
    assert lost == [891, 2500][:told_count] and not await lock.locked()


def test_a_release_that_names_no_lease_is_refused(client):
    lease = (lock := client.lock("box", ttl_ms=LONG_MS, max_hold_ms=LONG_MS)).acquire()
    with pytest.raises(InvalidError, match=r"max_hold_ms.*`lease.release\(\)`"):
        lock.release()
    assert lease.holds()
    lease.release()


def test_a_condition_needs_no_such_release(client):
    condition = threading.Condition(lock := client.lock("box", ttl_ms=LONG_MS, max_hold_ms=LONG_MS))
    with condition:
        assert not condition.wait(0.01)
    with pytest.raises(RuntimeError, match="un-acquired"):
        condition.notify()
    assert not lock.locked()


@pytest.mark.pure
async def test_the_node_frees_the_key_if_the_client_cannot_release_it(world):
    client = world.client()
    async with client.lock("box", ttl_ms=60_000, max_hold_ms=990):
        assert (await client.owner("box")).ttl_ms == 2000


@pytest.mark.pure
@pytest.mark.parametrize("ttl_ms", [9000, 60_000])
@pytest.mark.parametrize("taken_ms", [100, 3100, 5100])
async def test_a_take_in_the_last_ttl_is_noticed_at_the_next_renewal(world, ttl_ms, taken_ms):
    client, lost = world.client(), []
    lock = client.lock(
        "box", ttl_ms=ttl_ms, max_hold_ms=8800, on_lost=lambda _: lost.append(world.ms)
    )
    lease = await lock.acquire()
    third_ms = (await client.owner("box")).ttl_ms // 3
    await world.at(taken_ms)
    await client.take("box", ttl_ms=60_000)
    await world.at(taken_ms + third_ms)
    assert lost and not lease.holds()
    with pytest.raises(LockLostError, match="has it now"):
        await lease.release()


@pytest.mark.pure
@pytest.mark.parametrize(("ttl_ms", "max_hold_ms"), [(60_000, 10_000), (9000, 20_000)])
async def test_renewals_end_the_lease_a_second_after_the_limit(world, ttl_ms, max_hold_ms):
    """Wherever the process is paused, the key is soon free, but not while the holder has it."""
    client = world.client()
    async with client.lock("box", ttl_ms=ttl_ms, max_hold_ms=max_hold_ms) as lease:
        for ms in range(0, max_hold_ms, 100):
            await world.at(ms)
            end_ms = ms + (await client.owner("box")).ms_left
            assert lease.holds() and end_ms <= max_hold_ms * 1.011 + 1000
            assert end_ms >= min(ms + ttl_ms * 2 // 3, max_hold_ms + NOTICE_MS)
    assert len(world.node.times("renew")) == max_hold_ms // (min(ttl_ms, 11_101) // 3)


@pytest.mark.pure
async def test_a_limit_before_the_first_renewal_wakes_a_sleeping_renewer(world):
    client, lost = world.client(), []
    async with client.lock("other", ttl_ms=3600):  # The renewer sleeps until 1200 ms.
        await world.at(1000)
        lock = client.lock(
            "box", ttl_ms=60_000, max_hold_ms=50, on_lost=lambda _: lost.append(world.ms)
        )
        with pytest.raises(LockLostError, match="cause: max_hold"):
            async with lock:
                await world.at(2000)
    assert lost == [1050]


@pytest.mark.parametrize("kind", KINDS)
def test_a_thread_and_its_callback_may_hang(client, kind):
    told, finish = threading.Event(), threading.Event()

    def hang(_):
        told.set()
        finish.wait(WAIT_S)

    with pytest.raises(LockLostError, match="cause: max_hold"):
        with KINDS[kind](client, ttl_ms=LONG_MS, max_hold_ms=200, on_lost=hang) as lease:
            with KINDS[kind](client, ttl_ms=LONG_MS, wait_ms=WAIT_S * 1000):
                assert not lease.holds()
                wait_for(told.is_set, "the holder is told")
            finish.set()


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("bad", [0, -1, 9, 1.5, "100", True])
def test_a_bad_limit_is_refused(client, kind, bad):
    with pytest.raises((InvalidError, TypeError), match="max_hold_ms"):
        KINDS[kind](client, ttl_ms=LONG_MS, max_hold_ms=bad)


def test_a_blocked_event_loop_frees_the_key(node, client):
    async def hang():
        async with aio.Client(node.socket_path, namespace=client.namespace) as holder:
            async with holder.lock("box", ttl_ms=LONG_MS, max_hold_ms=200) as lease:
                wait_for(lambda: client.claim("box", ttl_ms=LONG_MS).ok, "a rival has the key")
                assert not lease.holds()

    with pytest.raises(LockLostError, match="cause: max_hold"):
        asyncio.run(hang())
