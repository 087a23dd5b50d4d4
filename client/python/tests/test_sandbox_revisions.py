"""A rollout of a backend with other arguments replaces each warm sandbox once."""

import asyncio

import pytest

from sandbox_bed import PAIR, TTL_MS, Gate, async_face, both_faces, until, warm


class Revised:
    """The bed's backend as a gateway of one revision has it. A sandbox's URL is its revision."""

    def __init__(self, bed, revision):
        self.shared, self.revision = bed.backend, revision

    def __getattr__(self, name):
        return getattr(self.shared, name)

    async def create(self, sandbox_id, identity):
        await self.shared.create(sandbox_id, identity)
        return self.shared.change(sandbox_id, url=self.revision)

    def revision_of(self, instance):
        return instance.url


async def started(bed, revision, **settings):
    pool = bed.pool(Revised(bed, revision), **settings)
    await pool.start()
    return pool


async def leave_warm(bed, revision, **settings):
    pool = await started(bed, revision, **settings)
    sandbox = await warm(pool)
    await pool.shutdown(stop=False)
    return sandbox


def creates(bed):
    return bed.backend.log.count("create")


@both_faces
async def test_a_sandbox_of_a_retired_revision_is_replaced_once(bed):
    await leave_warm(bed, "old")
    first, second = await started(bed, "new"), await started(bed, "new")
    assert [(await warm(pool)).url for pool in (first, second, first)] == ["new"] * 3
    assert creates(bed) == 2


@async_face
async def test_a_restart_with_the_same_revision_replaces_nothing(bed):
    before = await leave_warm(bed, "same")
    assert (await warm(await started(bed, "same"))).instance == before.instance


@async_face
async def test_a_version_leaves_revisions_on(bed):
    before = await leave_warm(bed, "old", version=1)
    assert (await warm(await started(bed, "new", version=1))).instance != before.instance
    assert any(lease.identity for lease in bed.peer.leases(prefix="pool/"))


@async_face
async def test_two_revisions_share_sandboxes_until_one_has_left(bed):
    old, new = await started(bed, "old"), await started(bed, "new")
    for pool in (old, new) * 3:
        assert (await warm(pool)).url == "old"
    for pool in (new, old) * 3:
        assert (await warm(pool, "bob", "chat")).url == "new"
    await old.shutdown(stop="last")
    assert [(await warm(new)).url, (await warm(new, "bob", "chat")).url] == ["new", "new"]
    assert creates(bed) == 3


@async_face
async def test_the_revision_of_a_killed_pool_counts_until_its_lease_ends(bed):
    old = await started(bed, "old")
    await warm(old)
    (identity,) = (lease.identity for lease in bed.peer.leases(prefix="pool/"))
    await old.shutdown(stop=False)
    bed.peer.claim("pool/killed", ttl_ms=TTL_MS // 2, identity=identity)
    new = await started(bed, "new")
    assert (await warm(new)).url == "old"
    bed.clock.advance(TTL_MS // 2 + 1)
    assert (await warm(new)).url == "new"


@pytest.mark.slow
@async_face
async def test_a_turn_keeps_its_sandbox_and_holds_up_no_acquire(bed):
    old, new = await started(bed, "old"), await started(bed, "new")
    await warm(old)
    turn = await new.acquire(*PAIR)
    await old.shutdown(stop="last")
    others = [await started(bed, "new"), await started(bed, "new", acquire_timeout_ms=0)]
    for pool in (new, *others):
        assert (await asyncio.wait_for(warm(pool), 10)).instance == turn.instance
    assert turn.is_protected()
    await turn.release()
    assert (await warm(others[0])).url == "new"


@async_face
async def test_acquires_that_meet_do_not_take_each_other_for_a_turn(bed):
    await leave_warm(bed, "old")
    pools = [await started(bed, "new") for _ in range(3)]
    bed.backend.before["find"] = gate = Gate()
    turns = asyncio.gather(*(pool.acquire(*PAIR) for pool in pools))
    await until(lambda: gate.waiting >= 3)
    gate.is_open = True
    instances = {turn.instance for turn in await turns}
    assert instances == set(bed.backend.instances.values()) and instances.pop().url == "new"


@async_face
async def test_an_acquire_does_not_wait_for_a_turn_that_is_no_longer_new(bed):
    old, busy, other = [await started(bed, name) for name in ("old", "new", "new")]
    await warm(old)
    turn = await busy.acquire(*PAIR)
    await old.shutdown(stop="last")
    bed.clock.advance(1000)
    reads, read = [], other._stopper.turn_ages_ms
    other._stopper.turn_ages_ms = lambda key: reads.append(key) or read(key)
    assert (await warm(other)).instance == turn.instance
    assert len(reads) == 1
