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
from tenure.deerflow import _breaker, _ledger
from tenure.testing import MemoryNode

deerflow_shape.provide()

from tenure.deerflow import OwnershipBackendError, RaftOwnershipStore  # noqa: E402

pytestmark = pytest.mark.slow

DEADLINE_MS = 2000
SANDBOXES = [f"box-{number}" for number in range(50)]
CALLS = {
    "claim": lambda store, key: store.claim(key, for_destroy=True),
    "renew": lambda store, key: store.renew(key),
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


@pytest.fixture
def long_gap(monkeypatch):
    """A single call is tried again after a gap, which a busy machine's pause would exceed."""
    monkeypatch.setattr(_breaker, "_GAP_MS", 60_000)


def new_store(path, deadline_ms=DEADLINE_MS):
    return contextlib.closing(RaftOwnershipStore(
        owner_id="gateway", socket_path=path, ttl_seconds=600, deadline_ms=deadline_ms))


def new_ledger(path):
    client = tenure.Client(path, owner=_ledger.OWNER, deadline_ms=DEADLINE_MS)
    return contextlib.closing(_ledger.CapacityLedger(
        client, hard_limit=1, key_prefix="test", status=str, error=OwnershipBackendError))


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


def test_releases_in_a_row_wait_only_at_first(node, store, long_gap):
    node.stop()
    assert sum(has_waited(store.release, key) for key in SANDBOXES) <= 3


def test_single_calls_outlast_a_restart_that_takes_over_a_deadline(node, store):
    assert store.claim("stopped", for_destroy=True)
    node.stop()
    assert has_waited(store.owner, "first")
    with ThreadPoolExecutor(11) as pool:
        released = pool.submit(store.release, "stopped")
        turns = [pool.submit(store.take, key) for key in SANDBOXES[:10]]
        time.sleep(1)
        node.start()
    assert all(turn.result() for turn in turns) and not released.result() and store.take("stopped")


def test_one_lost_request_does_not_end_a_loop(node, store, monkeypatch):
    monkeypatch.setattr(_breaker, "_DOUBT_MS", DEADLINE_MS)  # for a busy machine
    opened, start = threading.Event(), _breaker.start_thread
    monkeypatch.setattr(_breaker, "start_thread", lambda thread: (
        threading.Timer(0.2, start, [thread]).start(), opened.set()))
    with node.silent():
        assert has_waited(store.owner, "first")
    assert opened.is_set() and all(store.claim(key) for key in SANDBOXES)


def test_one_turn_of_a_later_crowd_waits_and_is_served_when_the_node_returns(node, store):
    node.stop()
    assert has_waited(store.owner, "first")
    time.sleep(DEADLINE_MS / 1000)
    with ThreadPoolExecutor(10) as pool:
        turns = [pool.submit(store.take, key) for key in SANDBOXES[:10]]
        wait_until(lambda: sum(turn.done() for turn in turns) >= 9, "nine turns fail")
        node.start()
    assert [turn.result() for turn in turns if not turn.exception()] == [True]


@pytest.mark.parametrize("verb", ["take", "reserve"])
def test_turns_that_begin_before_the_probe_has_its_answer_are_served(node, tmp_path, verb):
    with Relay(tmp_path / "relay", node.socket_path) as relay, ThreadPoolExecutor(10) as pool:
        with (new_store if verb == "take" else new_ledger)(relay.path) as made:
            with node.silent():
                assert has_waited(getattr(made, verb), "first")
                time.sleep(DEADLINE_MS / 1000)
                relay.delay_s = 0.2
            assert all(pool.map(getattr(made, verb), SANDBOXES[:10]))


def test_turns_outlast_a_probe_that_needs_over_a_second(node):
    """TCP repeats a lost attempt to connect only after a second."""
    with new_store(node.socket_path, deadline_ms=5000) as store, ThreadPoolExecutor(10) as pool:
        node.stop()
        assert has_waited(store.owner, "first")
        time.sleep(5)
        turns = pool.map(store.take, SANDBOXES[:10])
        time.sleep(1.1)
        node.start()
        assert all(turns)


def test_turn_is_served_before_the_probe_has_its_answer(node, store, monkeypatch):
    monkeypatch.setattr(_breaker, "start_thread", lambda thread: None)
    node.stop()
    while has_waited(store.release, "first"):
        pass
    node.start()
    time.sleep(1)
    assert store.take("next") is True
    assert store.owner("next") == "gateway"


def test_renewals_that_were_not_tried_are_made_when_the_node_returns(node, store, monkeypatch):
    monkeypatch.setattr(_breaker, "KEYS_MAX", 20)
    with tenure.Client(node.socket_path) as client:
        client.claim_many(SANDBOXES, ttl_ms=60_000, owner="gateway")
        client.take(taken := SANDBOXES[1], ttl_ms=60_000, owner="peer")
        client.release(lapsed := SANDBOXES[2], owner="gateway")
        node.stop()
        assert [has_waited(store.renew, key) for key in SANDBOXES] == [True] + 49 * [False]
        has_waited(store.release, released := SANDBOXES[3])
        with pytest.raises(OwnershipBackendError, match="INVALID"):
            store.renew("")
        node.start()
        wait_until(lambda: not probes(), "the probe ends")
        renewed = {lease.key for lease in client.leases() if lease.ms_left > 60_000}
        assert renewed == set(SANDBOXES) - {taken, lapsed, released}
        assert (client.owner(taken).owner, client.count().count) == ("peer", 49)


def test_renewals_are_sent_while_every_answer_comes_too_late(node, tmp_path, monkeypatch):
    monkeypatch.setattr(_breaker, "KEYS_MAX", 3)
    monkeypatch.setattr(_breaker, "_PROBE_DEADLINE_MS", 1000)
    with Relay(tmp_path / "relay", node.socket_path) as relay, new_store(relay.path) as store:
        with tenure.Client(node.socket_path) as client:
            client.claim_many(SANDBOXES[:6], ttl_ms=60_000, owner="gateway")
            relay.reply_delay_s = 6
            assert [has_waited(store.renew, key) for key in SANDBOXES[:6]] == [True] + 5 * [False]
            wait_until(lambda: all(lease.ms_left > 60_000 for lease in client.leases()),
                       "all are renewed")


@pytest.mark.parametrize("is_in_flight", [False, True])
def test_closed_store_renews_nothing(node, store, is_in_flight):
    with tenure.Client(node.socket_path) as client, ThreadPoolExecutor(1) as pool:
        client.claim("box", ttl_ms=60_000, owner="gateway")
        node.stop()
        renewal = pool.submit(has_waited, store.renew, "box")
        time.sleep(1) if is_in_flight else renewal.result()
        store.close()
        assert renewal.result()
        node.start()
        wait_until(lambda: not probes(), "the probe ends")
        assert client.owner("box").ms_left <= 60_000


@pytest.mark.parametrize("error, is_over", [(tenure.UnknownError, False),
                                            (tenure.DeniedError, True)])
def test_only_an_answer_to_a_write_ends_the_outage(node, store, error, is_over):
    """A refusal is an answer. A node whose disk hangs may answer reads alone."""
    def renew(*_, **__):
        raise error("said the node")

    store._client.renew_many = renew
    with node.unavailable():
        assert has_waited(store.owner, "first")
    time.sleep(1)
    assert bool(answers(store)) == is_over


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


def test_forked_child_is_served_at_once(node, store):
    node.stop()
    assert has_waited(store.owner, "first")
    if (child := os.fork()) == 0:
        try:
            time.sleep(1)
            os._exit(0 if answers(store) else 1)
        finally:
            os._exit(1)
    node.start()
    assert os.waitpid(child, 0)[1] == 0


def test_probe_of_a_store_that_nobody_uses_ends(node, store, monkeypatch):
    monkeypatch.setattr(_breaker, "_UNUSED_NS", 0)
    node.stop()
    assert has_waited(store.owner, "first")
    wait_until(lambda: not probes(), "the probe ends")
    node.start()
    assert answers(store)


def test_loop_over_the_ledger_waits_only_at_first(node, long_gap):
    with new_ledger(node.socket_path) as ledger:
        node.stop()
        assert has_waited(ledger.revision)
        assert sum(has_waited(call, key) for key in SANDBOXES
                   for call in (ledger.track, ledger.release)) <= 2
        node.start()
        assert ledger.reserve("token") == "NOT_READY"


@pytest.mark.parametrize("verb", ["track", "release"])
def test_ledger_outlasts_a_restart_that_takes_over_a_deadline(node, verb):
    with new_ledger(node.socket_path) as ledger, ThreadPoolExecutor(1) as pool:
        node.stop()
        assert has_waited(ledger.revision)
        call = pool.submit(getattr(ledger, verb), "box")
        time.sleep(1.2)
        node.start()
        call.result()
