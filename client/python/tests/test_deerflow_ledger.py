"""The E2B ledger never admits more than its limit, whatever happens between two of its calls.

DeerFlow's own tests of its ledger are the suite `ledger` of tests/deerflow/run.
"""

import contextlib
import inspect
import secrets

import pytest

import tenure
from tenure.deerflow import _ledger
from tenure.testing import ManualClock, MemoryNode

DAY_MS = 86_400_000


class BackendError(Exception):
    pass


class Steps:
    """A client that calls `before` ahead of each of its calls."""

    def __init__(self, client):
        self.client, self.before = client, lambda: None

    def __getattr__(self, name):
        if callable(value := getattr(self.client, name)):
            self.before()
        return value


class Bed:
    def __init__(self, node, clock, kind):
        self.node, self.clock, self.kind = node, clock, kind
        self.client = tenure.Client(node.socket_path, owner=_ledger.OWNER)

    def ledger(self, hard_limit=1, client=None):
        return self.kind(client or Steps(self.client), hard_limit=hard_limit, key_prefix="test:",
                         status=str, error=BackendError)

    def keys(self):
        return [lease.key for lease in self.client.leases() if ":" in lease.key]

    def restore_without(self, key):
        """As a restore of a snapshot that lacks this lease."""
        self.client.release(key)
        self.node._cluster_id = secrets.token_hex(16)


@contextlib.contextmanager
def new_bed(kind=_ledger.CapacityLedger):
    clock = ManualClock()
    with MemoryNode(clock=clock) as node, (made := Bed(node, clock, kind)).client:
        yield made


@pytest.fixture
def bed():
    with new_bed() as made:
        yield made


def reconcile(ledger, remote=(), complete=True, age_ms=1000):
    return ledger.reconcile(expected_revision=ledger.revision(), remote_sandboxes=dict(remote),
                            complete=complete, reservation_max_age_ms=age_ms)


def check_no_slot_is_free_during_a_track(bed):
    one, other, answers = bed.ledger(), bed.ledger(), []
    assert reconcile(one) and one.reserve("mine") == "GRANTED"
    one._client.before = lambda: answers.append(other.reserve("theirs"))
    one.track("box", reservation_token="mine")
    assert set(answers) == {"FULL"} and bed.keys() == ["s:box"]


def check_a_purge_during_a_reserve_admits_nobody(bed):
    one, other = bed.ledger(), bed.ledger()
    for step in range(3):
        assert reconcile(other, {"box": None})
        calls = iter(range(99))
        one._client.before = lambda: next(calls) == step and bed.client.purge(namespace="default")
        assert one.reserve("mine") != "GRANTED" and "r:mine" not in bed.keys()


TRACK_END = '''        if reservation:
            self._client.release(f"r:{reservation}")
'''
RECHECK = "if self._counted_epoch() != epoch:\n                self._client.release"
TRACK_START = "        if lease is None:\n            # The node never"


@pytest.mark.parametrize("check, right, wrong", [
    (check_no_slot_is_free_during_a_track, TRACK_START, TRACK_END + TRACK_START),
    (check_a_purge_during_a_reserve_admits_nobody, RECHECK, RECHECK.replace("if", "if False and")),
], ids=["releasing before tracking", "not rechecking ready"])
def test_the_limit_holds_and_does_not_without_its_safeguard(bed, check, right, wrong):
    check(bed)
    source, names = inspect.getsource(_ledger), {}
    assert source.count(right) == 1
    exec(source.replace(right, wrong), names)
    with new_bed(names["CapacityLedger"]) as planted, pytest.raises(AssertionError):
        check(planted)


def test_only_a_complete_inventory_makes_it_ready_and_a_stale_one_changes_nothing(bed):
    ledger = bed.ledger(2)
    assert reconcile(ledger, {"box": None}, complete=False) and ledger.reserve("a") == "NOT_READY"
    assert reconcile(ledger, {"box": None})
    revision = ledger.revision()
    assert [ledger.reserve(token) for token in "aba"] == ["GRANTED", "FULL", "GRANTED"]
    assert not ledger.reconcile(expected_revision=revision, remote_sandboxes={}, complete=True,
                                reservation_max_age_ms=0)
    ledger.track("over-the-limit")
    assert bed.keys() == ["r:a", "s:box", "s:over-the-limit"]


def test_a_restored_ledger_admits_nobody_until_an_inventory_that_began_after_the_restore(bed):
    ledger = bed.ledger(2)
    assert reconcile(ledger)
    revision = ledger.revision()
    ledger.track("box")
    bed.restore_without("s:box")
    assert ledger.reserve("a") == "NOT_READY"
    assert not ledger.reconcile(expected_revision=revision, remote_sandboxes={}, complete=True,
                                reservation_max_age_ms=0)
    assert reconcile(ledger, {"box": None})
    assert [ledger.reserve(token) for token in "ab"] == ["GRANTED", "FULL"]


def test_a_recovered_ledger_admits_nobody_until_an_inventory(bed):
    ledger = bed.ledger()
    assert reconcile(ledger, {"box": None})
    bed.client.release("s:box")  # a recovery can lose entries, and keeps the cluster's id
    bed.node._generation += 1
    assert ledger.reserve("a") == "NOT_READY"
    assert reconcile(ledger, {"box": None}) and ledger.reserve("a") == "FULL"


@pytest.mark.parametrize("step", range(3))
def test_a_restore_during_a_reserve_admits_nobody(bed, step):
    ledger, calls = bed.ledger(), iter(range(99))
    assert reconcile(ledger, {"box": None})
    ledger._client.before = lambda: next(calls) == step and bed.restore_without("s:box")
    assert ledger.reserve("a") == "NOT_READY" and bed.keys() == []


def test_a_slot_is_freed_when_it_has_been_missing_for_the_whole_age(bed):
    ledger = bed.ledger(3)
    assert reconcile(ledger, {"back": None, "gone": None}) and ledger.reserve("a") == "GRANTED"
    assert reconcile(ledger)
    bed.clock.advance(999)
    assert reconcile(ledger, {"back": None}) and len(bed.keys()) == 3
    bed.clock.advance(1)
    assert reconcile(ledger, complete=False) and len(bed.keys()) == 3
    assert reconcile(ledger) and bed.keys() == ["s:back"]


def test_time_alone_frees_no_slot_for_a_reserve(bed):
    ledger = bed.ledger()
    for _ in range(2):
        assert reconcile(ledger, {"box": None})
        bed.clock.advance(DAY_MS)
        assert ledger.reserve("a") == "FULL"
    bed.clock.advance(1)
    assert ledger.reserve("a") == "NOT_READY"
    assert reconcile(ledger, complete=False) and ledger.reserve("a") == "NOT_READY"


def test_another_limit_and_a_node_that_is_away_are_errors(bed):
    assert reconcile(bed.ledger())
    other = bed.ledger(2)
    for call in (other.revision, lambda: other.reserve("a"), lambda: other.track("box"),
                 lambda: other.release("box")):
        with pytest.raises(BackendError, match="configuration mismatch"):
            call()
    with tenure.Client(bed.node.socket_path, deadline_ms=50) as hasty, bed.node.unavailable():
        with pytest.raises(BackendError, match="UNAVAILABLE|UNKNOWN"):
            bed.ledger(client=hasty).reserve("a")


def test_every_key_prefix_has_a_namespace_of_its_own():
    names = [_ledger.namespace_of("a" * length + ":") for length in (1, 51, 52, 64)]
    assert names[0] == "a:e2b-capacity" and len(set(names)) == 4 and max(map(len, names)) == 64
