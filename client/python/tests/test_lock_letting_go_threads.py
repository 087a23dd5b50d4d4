"""The rule of `test_lock_letting_go.py` for the blocking client, whose renewer is a thread."""

import contextlib
import threading

import pytest

import tenure
from keeper_bed import WAIT_S, wait_for
from tenure import LockLostError
from tenure.testing import MemoryNode


@pytest.fixture
def lost():
    """A lock and its lease, which this thread has seen lost in an outage that has now ended."""
    with MemoryNode() as node, tenure.Client(node.socket_path) as client:
        lock = client.lock("box", ttl_ms=1000)
        lease = lock.acquire()
        with node.unavailable():
            wait_for(lambda: not lease.holds(), "the loss")
        yield lock, lease
        with contextlib.suppress(LockLostError):
            lease.release()


@pytest.mark.slow
def test_a_job_that_walks_away_frees_the_key(lost):
    lock, _ = lost
    wait_for(lambda: not lock.locked(), "the expiry")


@pytest.mark.slow
def test_a_job_that_pauses_keeps_the_key(lost):
    lock, lease = lost
    wait_for(lease.holds, "the renewal")
    assert not lock.acquire(timeout=2) and lease.holds()


@pytest.mark.slow
def test_a_monitor_does_not_keep_a_job_from_acquiring_again(lost):
    def poll():
        while not done.wait(0.02):
            lease.holds()

    (lock, lease), done = lost, threading.Event()
    thread = threading.Thread(target=poll)
    thread.start()
    try:
        assert lock.acquire(timeout=WAIT_S)
        lock.release()
    finally:
        done.set()
        thread.join()
