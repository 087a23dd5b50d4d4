"""KeyboardInterrupt at each point of a call where CPython can run a signal handler: what the caller
was not given is released, and what it had before stays."""

import functools
import itertools
import sys
import threading

import pytest

from harness import free_port
from keeper_bed import KEPT_MS, LONG_MS, wait_for
from tenure import Client, Kind, UnavailableError
from tenure._internal.lease.keeping import Keeping
from tenure._internal.rpc.process import now_ns
from tenure._internal.rpc.slots import Bell
from tenure._internal.rpc.threads import THREADS, run

STEPS_MIN = 10

# Struck between the making of a coroutine and its first step, where it has done nothing.
pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")


def interrupted(step, call):
    """Raises in `call` at its step-th function entry or return from C; False: it has fewer.

    `threading` itself is left out: it does not survive an exception at each of its points."""
    steps = itertools.count()

    def strike(frame, event, _):
        is_ours = frame.f_globals["__name__"].startswith("tenure.")
        if is_ours and event in ("call", "c_return") and next(steps) == step:
            raise KeyboardInterrupt

    sys.setprofile(strike)
    try:
        call()
    except KeyboardInterrupt:
        return True
    finally:
        sys.setprofile(None)
    return False


def sweep(call, prepare=lambda key: None):
    """Yields a new key for each step, after `call(key)` was interrupted there."""
    for step in itertools.count():
        key = f"key-{step}"
        prepare(key)
        if not interrupted(step, lambda: call(key)):
            assert step >= STEPS_MIN
            return
        yield key


def check_free(gateway, key):
    """Nobody has it, and nothing in the keeper stands in the way of an acquire."""
    assert not gateway.keeper.holds(key), key
    wait_for(lambda: gateway.other.owner(key) is None, f"{key} is released")
    wait_for(lambda: gateway.keeper.claim(key, ttl_ms=LONG_MS).ok, f"{key} can be acquired")


@pytest.mark.parametrize("verb", ["claim", "take", "claim_many"])
@pytest.mark.slow
def test_an_interrupted_acquire_leaves_no_lease(gateway, verb):
    def acquire(key):
        keys = [key + "-first", key] if verb == "claim_many" else key
        getattr(gateway.keeper, verb)(keys, ttl_ms=LONG_MS)

    for key in sweep(acquire):
        assert not gateway.keeper.holds(key + "-first")
        check_free(gateway, key)


@pytest.mark.slow
def test_a_lease_that_the_caller_had_before_stays(gateway):
    keeper = gateway.keeper
    for key in sweep(lambda key: keeper.claim(key, ttl_ms=LONG_MS), gateway.claim):
        assert keeper.holds(key) and gateway.claimed_by_other(key) is Kind.HELD, key
        assert keeper.release(key).ok, key


def interrupt_a_second_claim(gateway, monkeypatch, after_first_renewal):
    """Returns when the keeper has entered the answers to two renewals that followed the claim."""
    async def strike(*_):
        raise KeyboardInterrupt

    def renewed(keeping, kept, answer, now_ns):
        is_later = 0 < kept.unsettled < answer.number
        if is_later and not entered:
            after_first_renewal()
        enter(keeping, kept, answer, now_ns)
        if is_later:
            entered.append(answer)

    entered, enter = [], Keeping.renewed
    gateway.claim("a")
    monkeypatch.setattr(Keeping, "renewed", renewed)
    monkeypatch.setattr("tenure._internal.rpc.client.BaseClient.run", strike)
    with pytest.raises(KeyboardInterrupt):
        gateway.keeper.claim("a", ttl_ms=LONG_MS)
    wait_for(lambda: len(entered) >= 2, "two renewals are answered")


def test_an_interrupted_claim_may_reach_the_node_after_the_next_renewal(gateway, monkeypatch):
    """A node may read the claim's closed connection after the connection of the renewal."""
    late_claim = functools.partial(gateway.client.claim, "a", ttl_ms=LONG_MS)
    interrupt_a_second_claim(gateway, monkeypatch, late_claim)
    assert gateway.keeper.holds("a") and gateway.keeper.release("a").ok
    assert gateway.other.owner("a") is None


def test_a_namesakes_later_take_is_not_mistaken_for_an_interrupted_claim(gateway, monkeypatch):
    interrupt_a_second_claim(gateway, monkeypatch, lambda: None)
    token = gateway.client.take("a", ttl_ms=LONG_MS).token
    assert gateway.keeper.release("a").kind is Kind.NOT_OWNER
    assert gateway.other.owner("a").token == token


def test_an_interrupted_teardown_leaves_no_marker(gateway):
    given = []
    for key in sweep(lambda key: given.append(gateway.client.teardown(key, ttl_ms=LONG_MS))):
        check_free(gateway, key)
    assert given.pop().end()


def test_an_interrupted_reserve_leaves_no_reservation(gateway):
    for key in sweep(gateway.keeper.reserve):
        check_free(gateway, key)


@pytest.mark.slow
def test_an_interrupted_promote_leaves_the_lease_or_nothing(gateway):
    reservations, given = [], []

    def reserve(key):
        gateway.claim(key)
        reservations.append(gateway.keeper.reserve(key))

    for key in sweep(lambda key: given.append(reservations[-1].promote(ttl_ms=LONG_MS)), reserve):
        reservations[-1].end()
        if gateway.keeper.holds(key):
            assert gateway.keeper.release(key).ok, key
        check_free(gateway, key)
    assert given.pop().end()


@pytest.mark.slow
def test_an_interrupted_release_lets_go_once_the_keeper_has_the_call(gateway):
    keeper = gateway.keeper
    held = [key for key in sweep(keeper.release, gateway.claim) if keeper.holds(key)]
    # No `try` covers the entries of the blocking method, of `run` and of the coroutine.
    assert held == ["key-0", "key-1", "key-2"]


@pytest.mark.slow
def test_an_interrupted_release_of_another_token_leaves_the_lease(gateway):
    for key in sweep(lambda key: gateway.keeper.release(key, if_token=1), gateway.claim):
        assert gateway.keeper.holds(key), key


@pytest.mark.slow
def test_an_interrupted_release_of_a_short_lock_frees_its_key(client):
    leases = []

    def acquire(key):
        leases.append(client.lock(key, ttl_ms=LONG_MS).acquire())

    for key in sweep(lambda key: leases[-1].release(), acquire):
        if leases[-1].holds():  # The interrupt came before anything was done.
            leases[-1].release()
        wait_for(lambda: client.owner(key) is None, f"{key} is released")
    with client.lock("a", ttl_ms=LONG_MS) as one, client.lock("b", ttl_ms=LONG_MS) as other:
        assert one.owner != other.owner


@pytest.mark.slow
def test_an_interrupted_block_leaves_no_lease_that_is_renewed(client):
    locks = []

    def block(key):
        with locks[-1]:
            pass

    keys = [*sweep(block, lambda key: locks.append(client.lock(key, ttl_ms=KEPT_MS)))]
    wait_for(lambda: client.count().count == 0, f"none of {len(keys)} keys is held")


@pytest.fixture
def interrupted_start(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ctrl-C arrives in the wait of `Thread.start`, just after its condition was unlocked."""
    def strike(frame, event, _):
        if event == "return" and frame.f_code.co_name == "_release_save":
            raise KeyboardInterrupt

    def start(_):
        sys.setprofile(strike)
        threading.Event().wait(0)

    monkeypatch.setattr(threading.Thread, "start", start)


def test_an_interrupt_inside_the_start_of_a_locks_thread_is_an_interrupt(
    client, interrupted_start
):
    with pytest.raises(KeyboardInterrupt):
        client.lock("a", ttl_ms=LONG_MS).acquire()
    assert client.owner("a") is None


def test_an_interrupt_inside_the_start_of_a_lookup_is_an_interrupt(cluster, interrupted_start):
    with pytest.raises(KeyboardInterrupt):
        Client(f"tenure://localhost:{free_port()}?token_file={cluster.token_file()}").owner("a")


def test_a_lack_of_threads_is_not_taken_for_the_exception_that_the_caller_handles(
    client, monkeypatch
):
    def no_thread(_):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", no_thread)
    try:
        raise ValueError("the program's own")
    except ValueError:
        with pytest.raises(UnavailableError, match="cannot start the thread"):
            client.lock("a", ttl_ms=LONG_MS).acquire()


@pytest.mark.pure
def test_a_second_thread_can_ring_a_bell_before_any_line_of_the_first():
    def overtake(frame, event, _):
        if event == "line" and next(lines) == line:
            second = threading.Thread(target=bell.ring)
            second.start()
            second.join()
        return overtake

    for line in itertools.count():
        bell, lines, tracer = Bell(THREADS), itertools.count(), sys.gettrace()
        run(bell.wait(0))  # A wait that has timed out is still noted.
        sys.settrace(overtake)
        try:
            bell.ring()
        finally:
            sys.settrace(tracer)
        until_ns = now_ns() + 10 * 10**9
        run(bell.wait(until_ns))
        assert now_ns() < until_ns
        if next(lines) <= line:
            break
    assert line >= 4
