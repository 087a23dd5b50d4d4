"""A lease survives an outage of the quorum. Its renewals go on only if its program wants it."""

import asyncio
import gc

import pytest

from lock_sim_faults import SlowNode
from tenure import LockLostError
from virtual_time import NS_PER_MS, Fault

pytestmark = pytest.mark.pure

TTL_MS = 3000
KINDS = {
    "lock": lambda client, **rest: client.lock("box", **rest),
    "plain lock": lambda client, **rest: client.lock("box", fair=False, **rest),
    "semaphore": lambda client, **rest: client.semaphore("box", limit=1, **rest),
    "campaign": lambda client, **rest: client.election("box").campaign(**rest),
}


@pytest.fixture(params=KINDS)
def new_lock(request, world):
    client = world.client()
    return lambda **rest: KINDS[request.param](client, ttl_ms=TTL_MS, **rest)


async def pass_ttls(count):
    await asyncio.sleep(count * TTL_MS / 1000)


async def outage(world, *asked):
    """At its end the caller sees that the leases in `asked` are lost."""
    with world.node.unavailable():
        await pass_ttls(1.5)
        assert not any(lease.holds() for lease in asked)


async def tokens_after(world, ttls):
    await pass_ttls(ttls)
    return [lease.token for lease in (await world.client().list()).leases]


async def monitor(lease):
    while True:
        lease.holds()
        await pass_ttls(0.1)


async def pause_until_held(lease):
    while not lease.holds():
        await pass_ttls(0.5)


async def test_it_is_freed_after_holds_was_false(world, new_lock):
    await outage(world, lease := await new_lock().acquire())
    assert await tokens_after(world, 2) == []
    with pytest.raises(LockLostError) as caught:
        await lease.release()
    assert caught.value.cause == "unreachable"


async def test_it_is_freed_after_on_lost(world, new_lock):
    lost = asyncio.Event()
    lease = await new_lock(on_lost=lambda _: lost.set()).acquire()
    await outage(world)
    assert lost.is_set() and await tokens_after(world, 2) == [] and not lease.holds()


async def test_it_is_freed_after_on_lost_although_a_short_loss_came_before(world, new_lock):
    lost = asyncio.Event()
    lease = await new_lock(on_lost=lambda _: lost.set()).acquire()
    world.node.fail_next("renew", 20)
    await asyncio.sleep(TTL_MS / 3000 + 0.02)
    world.now_ns += TTL_MS * 7 // 10 * NS_PER_MS  # The answer waits for the blocked loop.
    assert not lease.holds()
    await pass_ttls(2 / 10)
    assert lease.holds() and not lost.is_set()
    await outage(world)
    assert lost.is_set() and await tokens_after(world, 2) == []


async def test_it_is_freed_after_a_second_outage_that_ends_a_resumed_job(world, new_lock):
    await outage(world, lease := await new_lock().acquire())
    await pause_until_held(lease)
    await outage(world, lease)
    assert await tokens_after(world, 2) == []


async def test_it_is_freed_although_outages_recur(world, new_lock):
    await outage(world, lease := await new_lock().acquire())
    for _ in range(4):
        await pass_ttls(0.5)
        await outage(world)
    assert await tokens_after(world, 0) == [] and not lease.holds()


async def test_it_is_freed_although_every_renewal_is_slow(world, new_lock):
    await outage(world, lease := await new_lock().acquire())
    world.node.fault = lambda method: TTL_MS * 2 // 5 if method == "renew" else None
    assert await tokens_after(world, 2) == [] and not lease.holds()


async def test_it_is_freed_without_a_warning_for_the_dropped_lease(world, new_lock, recwarn):
    await outage(world, lease := await new_lock().acquire())
    await pass_ttls(0.5)
    gc.collect()
    recwarn.clear()
    del lease
    assert not recwarn and await tokens_after(world, 1.5) == []


@pytest.mark.parametrize("is_same_lock", [True, False])
@pytest.mark.parametrize("delay_ttls", [0, 3])
async def test_it_is_freed_for_a_job_that_acquires_again_beside_a_monitor(
        world, new_lock, is_same_lock, delay_ttls, caplog):
    lock = new_lock()
    old = await lock.acquire()
    asyncio.create_task(monitor(old))
    await outage(world, old)
    await pass_ttls(delay_ttls)
    new = await (lock if is_same_lock else new_lock()).acquire(timeout=2 * TTL_MS / 1000)
    assert new and await tokens_after(world, 3) == [new.token]
    assert "not reentrant" not in caplog.text
    await new.release()


@pytest.mark.parametrize("fault", Fault)
@pytest.mark.parametrize("ending", ["returns", "is cancelled", "meets a blocked loop"])
async def test_it_is_freed_however_the_release_fails(world, new_lock, fault, ending):
    lease = await new_lock().acquire()
    world.node.fault = lambda method: fault if method == "release" else None
    release = asyncio.create_task(lease.release())
    await asyncio.sleep(0)
    if ending == "is cancelled":
        release.cancel()
    elif ending == "meets a blocked loop":
        with world.node.unavailable():
            world.now_ns += 2 * TTL_MS * NS_PER_MS
    assert await tokens_after(world, 2) == [] and world.node.times("renew") == []


async def check_kept(world, lease):
    assert await tokens_after(world, 5) == [lease.token] and lease.holds()
    await lease.release()


async def test_it_is_kept_for_a_job_that_never_asks(world, new_lock):
    lease = await new_lock().acquire()
    await outage(world)
    await check_kept(world, lease)


async def test_it_is_kept_for_a_block_that_was_told(world, new_lock):
    async with new_lock(on_lost=lambda _: None) as lease:
        await outage(world, lease)
        await check_kept(world, lease)


async def test_it_is_kept_for_a_job_that_pauses_in_each_outage(world, new_lock):
    lease = await new_lock(on_lost=lambda _: None).acquire()
    for _ in range(3):
        await outage(world, lease)
        await pause_until_held(lease)
    await check_kept(world, lease)


async def test_it_is_kept_for_a_job_that_pauses_in_another_task(world, new_lock):
    await outage(world, lease := await new_lock().acquire())
    await asyncio.create_task(pause_until_held(lease))
    await check_kept(world, lease)


async def test_it_is_kept_for_a_job_that_asks_at_the_last_moment(world, new_lock):
    await outage(world, lease := await new_lock().acquire())
    await pass_ttls(0.5)
    await world.at(world.node.times("renew")[-1] + TTL_MS * 0.98)
    assert lease.holds()
    await check_kept(world, lease)


async def test_it_is_kept_for_a_paused_job_whose_renewal_is_answered_late(world):
    world.node = SlowNode(world).__enter__()
    world.nodes.append(world.node)
    await outage(world, lease := await world.client().lock("box", ttl_ms=TTL_MS).acquire())
    delays_ms = iter([TTL_MS * 0.9] * 2)  # The renewal, and its copy on another connection.
    world.node.reply_ms = lambda: next(delays_ms, 0)
    await pass_ttls(1.3)
    assert lease.holds()
    await check_kept(world, lease)


async def lose_to_overdue_replies(world):
    """The node goes on renewing the lease, but each reply comes after the deadline that it sets."""
    world.node = SlowNode(world).__enter__()
    world.nodes.append(world.node)
    lease = await world.client().lock("box", ttl_ms=TTL_MS).acquire()
    world.node.reply_ms = lambda: TTL_MS * 1.02
    await pass_ttls(1.1)
    assert not lease.holds()
    return lease


async def test_it_is_freed_although_the_replies_stay_overdue(world):
    lease = await lose_to_overdue_replies(world)
    await pass_ttls(5)
    assert world.node.times("renew")[-1] < world.ms - TTL_MS and not lease.holds()


async def test_it_is_kept_for_a_job_that_pauses_while_the_replies_are_overdue(world):
    lease = await lose_to_overdue_replies(world)
    pause = asyncio.create_task(pause_until_held(lease))
    await pass_ttls(10)
    world.node.reply_ms = lambda: 0
    await asyncio.wait_for(pause, 3 * TTL_MS / 1000)
    await check_kept(world, lease)


async def test_it_is_kept_for_a_paused_job_that_has_tried_for_a_new_lease(world, new_lock):
    await outage(world, lease := await new_lock().acquire())
    assert not await new_lock().acquire(blocking=False)
    await pause_until_held(lease)
    await check_kept(world, lease)


async def test_it_is_kept_for_a_worker_whose_dispatcher_waits_again(world, new_lock):
    lock = new_lock(on_lost=lambda _: None)
    lease = await lock.acquire()
    asyncio.create_task(monitor(lease))
    await outage(world)
    assert not await lock.acquire(timeout=3 * TTL_MS / 1000)
    await check_kept(world, lease)


async def test_a_dispatcher_that_waits_for_a_place_leaves_its_workers_theirs(world):
    semaphore = world.client().semaphore("box", limit=2, ttl_ms=TTL_MS)
    leases = [await semaphore.acquire() for _ in range(2)]
    await outage(world, *leases)
    await asyncio.gather(*map(pause_until_held, leases))
    assert not await semaphore.acquire(blocking=False)
    assert len(await tokens_after(world, 4)) == 2
