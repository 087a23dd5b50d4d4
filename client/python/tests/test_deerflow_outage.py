"""An outage costs DeerFlow's store and ledger one wait, and shuts no caller out afterwards.

The tests count the calls that have waited, and measure no time. tests/deerflow has real gateways.
"""

import contextlib
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import deerflow_shape
import tenure
from harness import wait_until
from relay import Relay
from tenure import _deerflow_breaker, _deerflow_ledger
from tenure.testing import MemoryNode

deerflow_shape.provide()

from tenure.deerflow import OwnershipBackendError, RaftOwnershipStore  # noqa: E402

pytestmark = pytest.mark.slow

DEADLINE_MS = 2000
SANDBOXES = [f"box-{number}" for number in range(50)]
CALLS = {
    "take": lambda store, key: store.take(key),
    "claim": lambda store, key: store.claim(key, for_destroy=True),
    "renew": lambda store, key: store.renew(key),
    "release": lambda store, key: store.release(key),
    "owner": lambda store, key: store.owner(key),
}


@pytest.fixture
def node():
    with MemoryNode() as made:
        yield made
    wait_until(lambda: not probes(), "the probe of a closed store ends")


@pytest.fixture
def store(node):
    with new_store(node.socket_path) as made:
        yield made


def new_store(path, deadline_ms=DEADLINE_MS):
    return contextlib.closing(RaftOwnershipStore(
        owner_id="gateway", socket_path=path, ttl_seconds=600, deadline_ms=deadline_ms))


def probes():
    return [thread for thread in threading.enumerate() if thread.name == "tenure-probe"]


def has_waited(call, *arguments):
    """The call must fail as DeerFlow expects it, whether or not it was made."""
    with pytest.raises(OwnershipBackendError) as caught:
        call(*arguments)
    assert isinstance(caught.value.__cause__, (tenure.UnavailableError, tenure.UnknownError))
    return "not tried" not in str(caught.value)


def answers(store):
    with contextlib.suppress(OwnershipBackendError):
        return store.owner("nobody's") is None


@pytest.mark.parametrize("call", CALLS)
def test_loop_over_sandboxes_waits_once(node, store, call):
    node.stop()
    assert has_waited(CALLS[call], store, "first")
    assert not any(has_waited(CALLS[call], store, key) for key in SANDBOXES)
    node.start()
    wait_until(lambda: answers(store), "the store notices the node")


@pytest.mark.parametrize("fault", ["silent", "unavailable"])
def test_node_that_runs_and_does_not_serve_costs_one_wait(node, store, fault):
    with getattr(node, fault)():
        assert has_waited(store.renew, "first")
        assert not any(has_waited(store.renew, key) for key in SANDBOXES)
    wait_until(lambda: answers(store), "the store notices the node")


def test_slow_loop_waits_once(node, store):
    """E2B's loops call its service between two sandboxes."""
    node.stop()
    assert has_waited(store.owner, "first")
    for key in SANDBOXES[:7]:
        time.sleep(1)
        assert not has_waited(store.owner, key)


def test_one_turn_of_a_crowd_waits_and_is_served_when_the_node_returns(node, store):
    node.stop()
    assert has_waited(store.owner, "first")
    with ThreadPoolExecutor(10) as pool:
        turns = [pool.submit(store.take, key) for key in SANDBOXES[:10]]
        wait_until(lambda: sum(turn.done() for turn in turns) >= 9, "nine turns fail")
        node.start()
    assert [turn.result() for turn in turns if not turn.exception()] == [True]


def test_turn_is_served_before_the_probe_has_its_answer(node, store, monkeypatch):
    monkeypatch.setattr(_deerflow_breaker, "start_thread", lambda thread: None)
    node.stop()
    assert has_waited(store.take, "first")
    node.start()
    time.sleep(1)
    assert store.take("next") is True
    assert store.owner("next") == "gateway"


def test_renewals_that_were_not_tried_are_made_when_the_node_returns(node, store):
    with tenure.Client(node.socket_path) as client:
        client.claim_many(SANDBOXES, ttl_ms=60_000, owner="gateway")
        client.take(taken := SANDBOXES[1], ttl_ms=60_000, owner="peer")
        client.release(lapsed := SANDBOXES[2], owner="gateway")
        node.stop()
        assert [has_waited(store.renew, key) for key in SANDBOXES] == [True] + 49 * [False]
        assert not has_waited(store.release, released := SANDBOXES[3])
        node.start()
        wait_until(lambda: not probes(), "the probe ends")
        renewed = {lease.key for lease in client.leases() if lease.ms_left > 60_000}
        assert renewed == set(SANDBOXES) - {taken, lapsed, released}
        assert (client.owner(taken).owner, client.count().count) == ("peer", 49)


def test_failover_that_outlasts_a_short_deadline_is_no_outage(node):
    with new_store(node.socket_path, deadline_ms=300) as store:
        for _ in range(4):
            with node.unavailable():
                assert all(has_waited(store.renew, key) for key in SANDBOXES[:3])
            wait_until(lambda: answers(store), "an answer")


def test_call_that_is_lost_while_others_are_answered_is_no_outage(node, tmp_path):
    with Relay(tmp_path / "relay", node.socket_path) as relay, new_store(relay.path) as store:
        relay.delay_s = 3
        with ThreadPoolExecutor(1) as pool:
            lost = pool.submit(has_waited, store.renew, "lost")
            time.sleep(0.5)
            relay.delay_s = 0.1
            while not lost.done():
                assert store.owner("box") is None
        assert lost.result() and not probes()


def test_cluster_that_is_slower_than_before_is_not_shut_out(node, tmp_path):
    with Relay(tmp_path / "relay", node.socket_path) as relay, new_store(relay.path) as store:
        with node.unavailable():
            assert has_waited(store.owner, "first")
            relay.delay_s = 0.8
        wait_until(lambda: answers(store), "the store notices the node")


def test_forked_child_has_no_probe_and_tries_again_by_itself(node, store):
    node.stop()
    assert has_waited(store.owner, "first")
    if (child := os.fork()) == 0:
        try:
            wait_until(lambda: answers(store), "the child notices the node")
            os._exit(0)
        finally:
            os._exit(1)
    node.start()
    assert os.waitpid(child, 0)[1] == 0


def test_probe_of_a_store_that_nobody_uses_ends(node, store, monkeypatch):
    monkeypatch.setattr(_deerflow_breaker, "_UNUSED_NS", 0)
    node.stop()
    assert has_waited(store.owner, "first")
    wait_until(lambda: not probes(), "the probe ends")
    node.start()
    assert answers(store)


def test_loop_over_the_ledger_waits_once(node):
    client = tenure.Client(node.socket_path, owner=_deerflow_ledger.OWNER, deadline_ms=DEADLINE_MS)
    with contextlib.closing(_deerflow_ledger.CapacityLedger(
            client, hard_limit=1, key_prefix="test", status=str,
            error=OwnershipBackendError)) as ledger:
        node.stop()
        assert has_waited(ledger.revision)
        assert not any(has_waited(call, key) for key in SANDBOXES
                       for call in (ledger.track, ledger.release))
        node.start()
        assert ledger.reserve("token") == "NOT_READY"
