"""`Client.lock`: waits, excludes, renews, releases, and says when it was lost."""

import copy
import os
import threading

import pytest

from client_bed import in_threads
from keeper_bed import KEPT_MS, LONG_MS, WAIT_S, outlast, wait_for
from relay import Relay
from tenure import Client, InvalidError, Keeper, LockLostError, LockTimeoutError
from tenure.testing import MemoryNode
from test_interrupts import sweep


@pytest.mark.slow
def test_workers_renew_a_lock_a_marker_and_a_keepers_lease_in_real_time(client):
    """When they do is tested in virtual time: see test_*_timing.py."""
    with client.lock("box", ttl_ms=KEPT_MS) as lease, Keeper(client) as keeper:
        with client.teardown("gone", ttl_ms=KEPT_MS) as teardown:
            kept = keeper.claim("kept", ttl_ms=KEPT_MS)
            tokens = [lease.token, teardown.outcome.token, kept.token]
            outlast(KEPT_MS)
            assert [one.token for one in client.owners(["box", "gone", "kept"])] == tokens
            assert lease.holds() and teardown.holds() and keeper.holds("kept")
    assert not lease.holds() and client.owners(["box", "gone"]) == [None, None]


def test_it_is_released_when_the_block_raises(client):
    with pytest.raises(ZeroDivisionError), client.lock("box", ttl_ms=LONG_MS):
        raise ZeroDivisionError
    assert client.owner("box") is None


@pytest.mark.parametrize("is_shared", [True, False])
def test_it_excludes_the_threads_of_one_client(client, is_shared):
    shared, steps = client.lock("box", ttl_ms=LONG_MS), []

    def work(_):
        for _ in range(5):
            with shared if is_shared else client.lock("box", ttl_ms=LONG_MS) as lease:
                steps.append(lease.token)
                client.hello()
                steps.append(lease.token)

    in_threads(4, work)
    assert steps == sorted(steps) and len(steps) == 40 and len(set(steps)) == 20


def test_a_takeover_is_raised_at_the_end(client):
    with pytest.raises(LockLostError, match="you has it now"), client.lock("box", ttl_ms=LONG_MS):
        client.take("box", ttl_ms=LONG_MS, owner="you")
    assert client.owner("box").owner == "you"


def test_a_waiter_outlasts_a_restart_of_its_node():
    with MemoryNode() as node, Client(node.socket_path) as client:
        client.claim("box", ttl_ms=LONG_MS, owner="you")
        leases = []
        lock = client.lock("box", ttl_ms=LONG_MS)
        waiter = threading.Thread(target=lambda: leases.append(lock.acquire()))
        waiter.start()
        wait_for(lambda: client.metrics().values["tenure_waiting"] == 1, "it waits")
        node.stop()
        node.start()
        assert not leases and client.release("box", owner="you").ok
        waiter.join(WAIT_S)
        assert leases[0].holds()
        leases[0].release()


def test_lost_answers_cost_neither_the_lock_nor_a_false_alarm(node, space, tmp_path):
    with Relay(tmp_path / "s", node.socket_path) as relay:
        with Client(relay.path, namespace=space) as client:
            relay.drops = 1
            with client.lock("box", ttl_ms=LONG_MS) as lease:
                assert relay.drops == 0 and client.owner("box").token == lease.token
                relay.drops = 1
            assert relay.drops == 0 and client.owner("box") is None


def test_an_owner_is_used_again_but_not_by_a_copy_of_the_client(client):
    with client.lock("box", ttl_ms=LONG_MS) as first:
        pass
    with copy.deepcopy(client) as other, other.lock("other", ttl_ms=LONG_MS) as copied:
        with pytest.raises(LockTimeoutError):
            client.lock("other", ttl_ms=LONG_MS, wait_ms=0).acquire()
        with client.lock("box", ttl_ms=LONG_MS) as second:
            first.release()
            assert second.owner == first.owner != copied.owner and not first.holds()
            assert client.owner("box").token == second.token > first.token


def test_the_longest_owner_can_lock(node, space):
    with Client(node.socket_path, namespace=space, owner="ä" * 127) as client:
        with client.lock("box", ttl_ms=LONG_MS) as lease:
            assert client.owner("box").owner == lease.owner


@pytest.mark.parametrize("wrong", [{"key": ""}, {"ttl_ms": 9}, {"wait_ms": -1}, {"wait_ms": 0.5}])
def test_a_wrong_argument_is_refused_at_once(client, wrong):
    with pytest.raises(InvalidError) as caught:
        client.lock(**{"key": "box", "ttl_ms": LONG_MS, **wrong})
    assert caught.value.field in wrong


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_an_interrupted_acquire_leaves_no_lease(client):
    given = []
    for key in sweep(lambda key: given.append(client.lock(key, ttl_ms=LONG_MS).__enter__())):
        wait_for(lambda: client.owner(key) is None, f"{key} is released")
    given.pop().release()


def test_a_forked_child_neither_holds_nor_releases_it(client):
    with client.lock("box", ttl_ms=LONG_MS) as lease:
        with client.lock("other", ttl_ms=LONG_MS) as unused:
            pass
        if (child := os.fork()) == 0:
            try:
                lease.release()
                with client.lock("other", ttl_ms=LONG_MS) as its_own:
                    pass
                os._exit(int(lease.holds() or its_own.owner == unused.owner))
            finally:
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0
        assert client.owner("box").token == lease.token
