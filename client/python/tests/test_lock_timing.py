"""When a lock or a term as leader is renewed, handed over and given up, in virtual time."""

import asyncio
import contextlib

import pytest

from tenure import Kind, LockLostError, LockTimeoutError, UnavailableError
from virtual_time import Fault

pytestmark = pytest.mark.pure

ANSWER_GRACE_MS = 50


async def test_it_is_renewed_each_third_of_its_ttl_and_handed_over_at_once(world):
    client = world.client()
    async with client.lock("box", ttl_ms=60, meta=b"job") as lease:
        waiter = asyncio.create_task(client.lock("box", ttl_ms=60).acquire())
        await world.at(1000)
        assert world.node.times("renew") == list(range(20, 1001, 20))
        listed = await client.owner("box")
        assert (listed.owner, listed.token, listed.meta) == (lease.owner, lease.token, b"job")
        assert lease.holds() and lease.owner.startswith("me/lock-") and not waiter.done()
        assert (await client.claim("box", ttl_ms=60)).kind is Kind.HELD
    second = await waiter
    assert world.ms == 1000 and second.token > lease.token and not lease.holds()
    await second.release()
    assert await client.owner("box") is None


@pytest.mark.parametrize("fault", ["unavailable", "silent"])
async def test_it_is_given_up_a_hundredth_before_its_ttl(world, fault):
    lost = []
    lock = world.client().lock("box", ttl_ms=30_000, on_lost=lambda _: lost.append(world.ms))
    lease = await lock.acquire()
    with getattr(world.node, fault)():
        await world.at(29_699)
        assert lease.holds()
        await world.at(29_700)
        assert not lease.holds()
        with pytest.raises(LockLostError, match="not renewed"):
            await world.at(40_000)
            await lease.release()
    assert len(lost) == 1 and 29_700 <= lost[0] <= 29_700 + ANSWER_GRACE_MS


HOLDING = {
    "lock": lambda client: client.lock("box", ttl_ms=10_000),
    "campaign": lambda client: client.election("box").campaign(ttl_ms=10_000, meta=b"here"),
    "semaphore": lambda client: client.semaphore("box", limit=1, ttl_ms=10_000),
}


@pytest.mark.parametrize("away_ms", [16_000, 40_000])
@pytest.mark.parametrize("make", HOLDING.values(), ids=HOLDING)
async def test_after_an_outage_it_does_not_wait_for_its_own_old_lease(world, make, away_ms):
    client, tokens = world.client(), []

    async def stay_a_candidate():
        while True:
            with contextlib.suppress(LockLostError, UnavailableError):
                async with make(client) as lease:
                    tokens.append(lease.token)
                    while lease.holds():
                        await asyncio.sleep(0.1)

    candidate = asyncio.create_task(stay_a_candidate())
    await world.at(1000)
    with world.node.unavailable():
        await world.at(1000 + away_ms)
    await world.at(1000 + away_ms + 500)  # the longest pause between two attempts
    [listed] = (await client.list()).leases
    assert tokens[0] < tokens[1] == listed.token and not candidate.done()


async def test_an_old_lease_is_taken_over_once_and_only_by_a_lock_of_its_kind(world):
    client = world.client()
    lease = await client.lock("box", ttl_ms=10_000, shared=True).acquire()
    world.node.fail_next("release", Fault.REFUSE)
    await lease.release()
    assert not await client.lock("box", ttl_ms=10_000, fair=True).acquire(blocking=False)
    reading = client.lock("box", ttl_ms=10_000, shared=True)
    async with reading as first, reading as second:
        assert lease.owner == first.owner != second.owner and first.token > lease.token
        assert (await client.describe("box")).used == 2


@pytest.mark.parametrize("wait_ms", [0, 200, 120_000])
async def test_it_raises_after_wait_ms_and_names_the_holder(world, wait_ms):
    await world.client("you").claim("box", ttl_ms=600_000)
    with pytest.raises(LockTimeoutError, match="you holds it") as caught:
        await world.client().lock("box", ttl_ms=1000, wait_ms=wait_ms).acquire()
    assert world.ms == wait_ms and isinstance(caught.value, TimeoutError)


async def test_it_waits_longer_than_one_claim_may(world):
    held = await world.client("you").claim("box", ttl_ms=119_999)
    async with world.client().lock("box", ttl_ms=1000, fair=False) as lease:
        assert lease.token > held.token and lease.holds() and world.ms == 120_000
        assert world.node.times("claim") == [0, 0, 0, 50_000, 100_000]


async def test_a_takeover_is_noticed_at_the_next_renewal_and_the_blocks_exception_goes_first(world):
    with pytest.raises(ZeroDivisionError):
        async with world.client().lock("box", ttl_ms=3000) as lease:
            await world.client("you").take("box", ttl_ms=60_000)
            await world.at(999)
            assert lease.holds()
            await world.at(1000)
            assert not lease.holds()
            raise ZeroDivisionError


async def test_a_node_that_is_gone_costs_the_lock_only_after_its_ttl(world):
    client = world.client(deadline_ms=300)
    lasting = await client.lock("lasting", ttl_ms=60_000).acquire()
    with pytest.raises(LockLostError, match="not renewed"):
        async with client.lock("box", ttl_ms=1000) as lease:
            world.node.stop()
            await world.at(989)
            assert lease.holds()
            await world.at(990)
            assert not lease.holds()
    await lasting.release()
    began_ms = world.ms
    with pytest.raises(UnavailableError):
        await client.lock("box", ttl_ms=60_000).acquire()
    assert 290 <= world.ms - began_ms <= 300


async def test_a_grant_that_comes_after_its_ttl_is_asked_for_again(world):
    world.node.fail_next("acquire", 1000)
    async with world.client().lock("box", ttl_ms=1000) as lease:
        assert lease.holds() and world.node.times("acquire") == [0, 1050]


async def test_a_ttl_shorter_than_the_round_trip_is_an_error(world):
    world.node.fault = lambda _: 20
    with pytest.raises(UnavailableError, match="raise ttl_ms"):
        await world.client(deadline_ms=200).lock("box", ttl_ms=10).acquire()
    assert world.node.times("acquire") == [0, 70, 140]


@pytest.mark.parametrize("make", HOLDING.values(), ids=HOLDING)
async def test_it_is_lost_in_a_restore_and_not_established_again(world, make):
    client = world.client()
    with pytest.raises(LockLostError, match="'box'"):
        async with make(client) as lease:
            world.node.stop()
            world.node.start(forget=True)
            await world.at(3333)
            assert lease.holds()
            await world.at(3334)
            assert not lease.holds()
            await world.at(20_000)
            assert (await client.count()).count == 0


async def test_the_loss_of_a_permit_is_reported_and_it_is_not_taken_again(world):
    client, lost = world.client(), []
    semaphore = client.semaphore(
        "box", limit=1, ttl_ms=300, on_lost=lambda lease: lost.append((world.ms, lease.token)))
    with pytest.raises(LockLostError, match="'box'"):
        async with semaphore as lease:
            await client.release(lease.owner, owner=lease.owner)
            await world.at(1000)
            assert lost == [(100, lease.token)] and (await client.describe("box")).used == 0


async def test_a_leader_that_is_cut_off_steps_down_before_the_next_one_leads(world):
    steps, election = [], world.client().election("boss")
    first = await election.campaign(
        ttl_ms=9999, on_lost=lambda _: steps.append(("lost", world.ms))).acquire()
    world.node.fault = lambda method: Fault.REFUSE if method == "renew" else None
    async with election.observe() as leaders:
        assert (await anext(leaders)).token == first.token
        async with world.client("you").election("boss").campaign(ttl_ms=60_000) as second:
            assert steps == [("lost", 9899.01)] and world.ms == 10_000
            assert await anext(leaders) is None and (await anext(leaders)).token == second.token
            assert world.ms == 10_000
    with pytest.raises(LockLostError):
        await first.release()


@pytest.mark.parametrize("fair", [False, True])
async def test_a_lock_waits_for_a_leader_as_long_as_it_was_asked_to(world, fair):
    def start(key, wait_ms):
        lock = world.client().lock(key, ttl_ms=10_000, wait_ms=wait_ms, fair=fair)
        return asyncio.create_task(lock.acquire())

    with world.node.unavailable():
        patient, brief, plain = start("a", 60_000), start("b", 8000), start("c", None)
        await world.at(7000)
        assert isinstance(plain.exception(), UnavailableError) and not brief.done()
        await world.at(20_000)
        assert isinstance(brief.exception(), UnavailableError)
    await (await patient).release()


@pytest.mark.parametrize("is_closed", [False, True])
async def test_a_release_outlasts_an_outage_unless_the_client_is_closed(world, is_closed):
    client = world.client()
    lease = await client.lock("box", ttl_ms=3_600_000).acquire()
    with world.node.unavailable():
        await lease.release()
        if is_closed:
            await client.close()
        await world.at(20_000)
    await world.at(22_000)
    assert (await world.client().owner("box") is not None) == is_closed


@pytest.mark.parametrize("kind", [{}, {"fair": False}, {"shared": True}])
async def test_a_late_release_spares_the_lock_that_took_over_its_owner(world, kind):
    client = world.client()
    lock = client.lock("box", ttl_ms=3_600_000, **kind)
    old = await lock.acquire()
    with world.node.unavailable():
        await old.release()
    async with lock as new:
        await world.at(20_000)
        [listed] = (await client.list()).leases
        assert old.owner == new.owner and listed.token == new.token


async def test_unanswered_renewals_of_earlier_locks_do_not_starve_a_new_one(world):
    client = world.client()
    lasting = await client.lock("other", ttl_ms=60_000).acquire()  # It keeps the renewer running.
    world.node.fault = lambda method: Fault.IGNORE if method == "renew" else None
    for _ in range(2):
        async with client.lock("box", ttl_ms=900):
            await asyncio.sleep(0.8)
    world.node.fault = lambda method: None
    async with client.lock("box", ttl_ms=900) as lease:
        await asyncio.sleep(2)
        assert lease.holds()
    await lasting.release()
