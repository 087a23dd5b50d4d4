"""Renewals outlast the program's own finalizers, handlers and long C calls."""

import contextlib
import gc
import logging
import pathlib
import queue
import random
import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import tenure
from keeper_bed import KEPT_MS, LONG_MS, WAIT_S, outlast
from tenure import LockLostError
from tenure._internal.keeper.lock_renewer import Renewer, Row
from virtual_time import Fault

TTL_MS = 2 * KEPT_MS  # A takeover leaves a third of it.
STEPS = ["_scan", "_job_of", "_record"]


def strike_once(monkeypatch, step, action):
    """The first worker to reach that step of the renewer runs the action."""
    def struck(*arguments):
        if once.acquire(blocking=False):
            action()
        return method(*arguments)

    once, method = threading.Lock(), getattr(Renewer, step)
    monkeypatch.setattr(Renewer, step, struck)


@contextlib.contextmanager
def holding(client, count, **options):
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(client.lock(f"{n}", **options)) for n in range(count)]


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.slow
def test_a_slow_finalizer_on_a_worker_keeps_its_own_lock_and_all_others(client, monkeypatch, step):
    class Garbage:
        def __init__(self):
            self.cycle = self

        def __del__(self):
            with client.lock("finalizer", ttl_ms=TTL_MS, on_lost=lost.append) as own:
                outlast(TTL_MS)
                held.put([lease.holds() for lease in (own, *leases)])

    def collect():
        Garbage()
        gc.collect(0)

    held, lost = queue.SimpleQueue(), []
    with holding(client, 20, ttl_ms=TTL_MS, on_lost=lost.append) as leases:
        strike_once(monkeypatch, step, collect)
        assert all(held.get(timeout=WAIT_S)) and lost == []


@pytest.mark.slow
@pytest.mark.parametrize("step", STEPS)
def test_an_exception_that_ends_a_worker_costs_no_lock(client, monkeypatch, step):
    """Under gevent a signal handler raises in whichever greenlet runs."""
    def interrupt():
        raise KeyboardInterrupt

    reports = queue.SimpleQueue()
    monkeypatch.setattr(threading, "excepthook", reports.put)
    with client.lock("earlier", ttl_ms=KEPT_MS) as earlier:
        strike_once(monkeypatch, step, interrupt)
        assert reports.get(timeout=WAIT_S).exc_type is KeyboardInterrupt
        with client.lock("later", ttl_ms=KEPT_MS) as later:
            outlast(KEPT_MS)
            assert earlier.holds() and later.holds()


@pytest.mark.slow
def test_with_a_contested_gil_a_renewal_neither_polls_nor_starts_a_thread(client, monkeypatch):
    """Each would wait for the end of a long C call, for which the pause stands in."""
    def profile(_, event, function):
        name = function.__name__ if event == "c_return" else ""
        if name in ("send", "poll") or re.fullmatch("start_.*_thread", name):
            handovers.append(name)
            threading.Event().wait(0.3)

    def extend(*arguments):
        real_extend(*arguments)
        renewals.put(handovers.copy())
        handovers.clear()

    handovers, renewals, real_extend = [], queue.SimpleQueue(), Row.extend
    monkeypatch.setattr(Row, "extend", extend)
    threading.setprofile(profile)
    try:
        with client.lock("box", ttl_ms=TTL_MS):
            assert any(renewals.get(timeout=WAIT_S) == ["send"] for _ in range(6))
    finally:
        threading.setprofile(sys.getprofile())


@pytest.mark.slow
def test_a_log_handler_that_raises_hides_no_loss(client, monkeypatch):
    class Raising(logging.Handler):
        def emit(self, record):
            if once.acquire(blocking=False):
                raise OSError("the log's disk is full")

    once, lost, reports = threading.Lock(), queue.SimpleQueue(), queue.SimpleQueue()
    monkeypatch.setattr(logging.getLogger("tenure"), "handlers", [Raising()])
    monkeypatch.setattr(threading, "excepthook", reports.put)
    with pytest.raises(LockLostError), holding(client, 10, ttl_ms=TTL_MS, on_lost=lost.put):
        for number in range(10):
            client.take(f"{number}", ttl_ms=LONG_MS, owner="you")
        assert len({lost.get(timeout=WAIT_S).key for _ in range(10)}) == 10
    assert reports.get(timeout=WAIT_S).exc_type is OSError


async def test_renewals_and_retries_leave_the_programs_random_numbers_alone(world):
    state = random.getstate()
    async with world.client().lock("box", ttl_ms=3000):
        world.node.fail_next("renew", Fault.REFUSE)
        await world.at(5000)
    assert random.getstate() == state


def test_no_module_uses_the_global_random_generator():
    use = re.compile(r"\brandom\.[a-z_]+\(|from random import")
    modules = pathlib.Path(tenure.__file__).parent.rglob("*.py")
    assert [one.name for one in modules if use.search(one.read_text())] == []


@pytest.mark.slow
def test_5000_locks_need_at_most_eight_threads_and_leave_none(client, monkeypatch):
    def record(renewer, row, *rest):
        real_record(renewer, row, *rest)
        counts.add(sum("tenure" in one.name for one in set(threading.enumerate()) - before))
        renewed.put(row)

    before, counts, renewed = set(threading.enumerate()), set(), queue.SimpleQueue()
    real_record = Renewer._record
    monkeypatch.setattr(Renewer, "_record", record)
    locks = [client.lock(f"{n}", ttl_ms=LONG_MS << n % 10) for n in range(5000)]
    with ThreadPoolExecutor(32) as pool:  # The claims then share their syncs.
        leases = list(pool.map(lambda lock: lock.acquire(), locks))
    waiting = {lease._core for lease in leases}
    for row in waiting:  # All TTL classes fall due at once.
        row.due_ns = 1
    row._renewer._wake_by(0)
    while waiting:
        waiting.discard(renewed.get(timeout=WAIT_S))
    with ThreadPoolExecutor(32) as pool:
        list(pool.map(lambda lease: lease.release(), leases))
    assert max(counts) <= 8 and set(threading.enumerate()) <= before
