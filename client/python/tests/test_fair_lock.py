"""Fair, shared and several-key locks and semaphores, with the faults that other systems had."""

import os
import sys
from functools import partial

import pytest

import tenure
from keeper_bed import LONG_MS, WAIT_S, wait_for
from queue_bed import client_of_either_node, line_up, thread_pool  # noqa: F401
from tenure import InvalidError, LockLostError, LockTimeoutError, Permit
from tenure.testing import ManualClock, MemoryNode
from test_interrupts import sweep

KINDS = {
    "fair": lambda client, key, **more: client.lock(key, fair=True, **more),
    "shared": lambda client, key, **more: client.lock(key, shared=True, **more),
    "list": lambda client, key, **more: client.lock([key, key + "-2"], **more),
    "semaphore": lambda client, key, **more: client.semaphore(key, limit=1, **more),
    "quota": lambda client, key, **more: client.lock(key, permits=[Permit("all")], **more),
}
each_kind = pytest.mark.parametrize("make", KINDS.values(), ids=KINDS)


def noting(order, name, lock):
    def enter():
        with lock:
            order.append(name)
    return enter


def is_clean(client):
    return client.count().count == 0 and client.queues() == []


def test_by_default_a_wait_respects_the_queue_and_a_try_does_not(client):
    def lock(**options):
        return client.lock("box", ttl_ms=LONG_MS, **options)

    with lock():  # Afterwards the key is free, and the ticket of a slow waiter stands before it.
        assert not client.acquire("box", ttl_ms=LONG_MS, wait_ms=1, stay=True, owner="slow")
    default = lock()
    assert not default.acquire(timeout=0.01)
    default.acquire(blocking=False).release()
    default.acquire(timeout=0).release()
    lock(wait_ms=0).acquire().release()
    assert not lock(wait_ms=0).acquire(timeout=0.01)
    assert not lock(fair=True).acquire(blocking=False)
    lock(fair=False).acquire(timeout=0.01).release()
    assert [one.owner for one in client.describe("box").waiters] == ["slow"]


@each_kind
def test_it_excludes_a_plain_lock_and_leaves_nothing(client, make):
    lock = make(client, "box", ttl_ms=LONG_MS, meta=b"job")
    plain = client.lock("box", ttl_ms=LONG_MS, fair=False)
    with lock as lease:
        assert (lease.key, lease.holds(), lock.locked()) == ("box", True, True)
        assert [(one.token, one.meta) for one in client.leases()] == [(lease.token, b"job")]
        assert plain.acquire(blocking=False) is False
    assert not lock.locked()
    with plain as later:
        assert later.token > lease.token and lock.acquire(timeout=0.02) is False
        assert client.describe("box").waiting == 0
    assert lock(lambda: client.count().count)() == 1
    assert is_clean(client)


def test_owners_and_private_keys_are_recycled_also_after_a_timeout(client):
    lock, owners = client.semaphore("box", limit=1, ttl_ms=LONG_MS), set()
    with lock:
        for _ in range(3):
            assert lock.acquire(timeout=0.005) is False
    for _ in range(6):
        with lock as lease:
            assert client.owner(lease.owner).token == lease.token
            owners.add(lease.owner)
    assert len(owners) == 2


def test_a_writer_waits_for_readers_and_later_readers_wait_for_it(client, threads):
    order = []
    read = client.lock("box", ttl_ms=LONG_MS, shared=True)
    write = client.lock("box", ttl_ms=LONG_MS, fair=True)
    turns = [("writer", write), ("reader", read), ("last", write)]
    with read, read:
        futures = line_up(threads, client, "box", [noting(order, *turn) for turn in turns])
        assert not order
    assert [future.result(WAIT_S) for future in futures] and order == ["writer", "reader", "last"]


def test_small_weights_do_not_starve_a_large_one(client, threads):
    order, semaphore = [], partial(client.semaphore, "box", limit=3, ttl_ms=LONG_MS)
    with semaphore():
        assert not semaphore().locked() and semaphore(weight=3).locked()
        [large] = line_up(threads, client, "box", [noting(order, "large", semaphore(weight=3))])
        with pytest.raises(LockTimeoutError, match="1 of 3 in use, with 1 earlier"):
            semaphore(wait_ms=10).acquire()
    large.result(WAIT_S)


def test_a_waiter_for_two_keys_blocks_no_later_key_and_opposite_orders_finish(client, threads):
    order, lock = [], partial(client.lock, ttl_ms=LONG_MS)
    with lock("a"):
        futures = line_up(threads, client, "a", [noting(order, 1, lock(["a", "b", "a"]))])
        lock("b", fair=True, wait_ms=0).acquire().release()
        futures += line_up(threads, client, "a", [noting(order, 2, lock(("b", "a")))])
    assert [future.result(WAIT_S) for future in futures] and order == [1, 2]


def test_nested_quotas_limit_each_user_and_one_users_backlog_blocks_no_other(client, threads):
    def job(key, user, **more):
        permits = iter([Permit(user, limit=1), Permit("all", limit=2)])
        return client.lock(key, ttl_ms=LONG_MS, permits=permits, **more)

    order = []
    with job("a", "alice") as lease:
        assert client.owner("a").token == lease.token
        backlog = line_up(threads, client, "alice", [
            noting(order, number, job(f"job-{number}", "alice")) for number in range(3)])
        with job("b", "bob", wait_ms=0):
            with pytest.raises(LockTimeoutError, match="lock 'c' .* 'all' has 2 of 2 in use"):
                job("c", "carol", wait_ms=0).acquire()
        assert job("a", "carol").acquire(blocking=False) is False
    assert [future.result(WAIT_S) for future in backlog] and order == [0, 1, 2]
    assert is_clean(client)


@pytest.mark.parametrize("key, shared, keys", [
    ("a", True, ["all", "a"]), (["a", "b"], False, ["a", "b", "all"])])
def test_a_quota_goes_before_a_readers_permit_and_after_exclusive_ones(client, key, shared, keys):
    with client.lock(key, ttl_ms=LONG_MS, shared=shared, permits=[Permit("all", limit=2)]) as lease:
        assert [permit.key for permit in client.describe(lease.owner).permits] == keys


@pytest.mark.parametrize("key", ["box", ["box"]])
@pytest.mark.parametrize("permits", [
    "all", ["all"], [Permit("box")], [Permit("all", limit=0)], list(map(Permit, "123456789"))])
def test_wrong_permits_are_refused_at_once(key, permits):
    with pytest.raises(InvalidError):
        tenure.Client("/nobody/listens").lock(key, ttl_ms=LONG_MS, permits=permits)


@pytest.mark.slow
def test_a_shutdown_ends_the_campaign_of_another_thread(client, threads):
    with client.lock("boss", ttl_ms=LONG_MS) as held:
        campaign = client.election("boss").campaign(ttl_ms=LONG_MS)
        [waiting] = line_up(threads, client, "boss", [campaign.acquire])
        assert client.shutdown() == 0
        with pytest.raises(InvalidError, match="shut down"):
            waiting.result(WAIT_S)
        assert client.describe("boss").waiting == 0 and held.holds()
    assert is_clean(client)


def test_a_timeout_names_all_keys_and_the_one_in_the_way(client):
    with client.lock(["b", "c"], ttl_ms=LONG_MS):
        with pytest.raises(LockTimeoutError, match="lock 'a', 'b' within 0 ms: 'b' is locked"):
            client.lock(["a", "b"], ttl_ms=LONG_MS, wait_ms=0).acquire()


def test_a_raised_limit_admits_more_and_a_lowered_one_ends_nothing(client):
    semaphore = partial(client.semaphore, "box", ttl_ms=LONG_MS)
    with semaphore(limit=1) as first, semaphore(limit=2) as second:
        assert semaphore(limit=1).acquire(blocking=False) is False
        assert first.holds() and second.holds() and client.describe("box").used == 2


def test_each_reader_has_its_own_ttl_and_a_dead_holder_frees_its_share():
    clock = ManualClock()
    with MemoryNode(clock=clock) as node, tenure.Client(node.socket_path) as client:
        with client.lock("box", ttl_ms=2 * LONG_MS, shared=True) as lasting:
            with pytest.raises(LockLostError), client.lock("box", ttl_ms=LONG_MS, shared=True):
                clock.advance(LONG_MS + 1)
                assert [one.token for one in client.describe("box").holders] == [lasting.token]


def test_a_waiter_keeps_its_place_across_calls_and_a_restart(threads, monkeypatch):
    monkeypatch.setattr("tenure._internal.rpc.wait_for_key.WAIT_MS_MAX", 10)
    with MemoryNode() as node, tenure.Client(node.socket_path) as client:
        order, lock = [], client.semaphore("box", limit=1, ttl_ms=LONG_MS)
        with lock:
            futures = line_up(threads, client, "box", [noting(order, n, lock) for n in range(3)])
            before = client.describe("box")
            node.stop()
            node.start()
            wait_for(lambda: client.describe("box").position.index > before.position.index + 12,
                     "each has made further calls")
            waiters = client.describe("box").waiters
            assert [one.ticket for one in waiters] == [one.ticket for one in before.waiters]
        assert [future.result(WAIT_S) for future in futures] and order == [0, 1, 2]


@pytest.mark.parametrize("verb, wrong", [
    ("lock", {"key": []}), ("lock", {"key": list("abcdefghi")}), ("lock", {"key": ["a", 1]}),
    ("lock", {"key": b"a"}), ("lock", {"fair": 1}), ("lock", {"shared": "yes"}),
    ("semaphore", {"limit": 0}), ("semaphore", {"limit": None}), ("semaphore", {"weight": 3}),
    ("semaphore", {"key": ["a"]}),
])
def test_a_wrong_argument_is_refused_at_once(fake, verb, wrong):
    right = {"key": "box", "ttl_ms": LONG_MS, **({"limit": 2} if verb == "semaphore" else {})}
    with pytest.raises(InvalidError) as caught:
        getattr(tenure.Client(fake.path), verb)(**{**right, **wrong})
    assert caught.value.field in wrong


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("is_taken", [False, True])
def test_an_interrupted_acquire_leaves_neither_ticket_nor_lease(is_taken):
    with MemoryNode() as node, tenure.Client(node.socket_path) as client:
        given = []

        def acquire(key):
            given.append(client.semaphore(key, limit=1, ttl_ms=LONG_MS).acquire(timeout=0.003))

        def prepare(key):
            assert not is_taken or client.claim(key, ttl_ms=LONG_MS)

        for key in sweep(acquire, prepare):
            wait_for(lambda: client.queues(prefix=key) == [], f"{key} is free")
        assert is_taken or given.pop().release() is None


@pytest.mark.slow
def test_an_interrupt_while_a_timeout_withdraws_the_ticket_leaves_none(client):
    def strike(frame, event, _):
        if event == "call" and frame.f_code.co_name == "withdraw":
            raise KeyboardInterrupt

    client.claim("box", ttl_ms=LONG_MS)
    with pytest.raises(KeyboardInterrupt):
        sys.setprofile(strike)
        client.semaphore("box", limit=1, ttl_ms=LONG_MS).acquire(timeout=1)
    assert client.queues() == []


def test_a_forked_child_leaves_its_parents_permit_and_ticket(client, threads):
    lock = client.semaphore("box", limit=1, ttl_ms=LONG_MS)
    with lock as lease:
        [waiting] = line_up(threads, client, "box", [noting([], 0, lock)])
        if (child := os.fork()) == 0:
            try:
                lease.release()
                os._exit(int(lease.holds() or lock.acquire(timeout=0.01) is not False))
            finally:
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0
        found = client.describe("box")
        assert ([one.token for one in found.holders], found.waiting) == ([lease.token], 1)
    waiting.result(WAIT_S)
