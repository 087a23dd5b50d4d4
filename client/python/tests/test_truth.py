"""The truth value of a result is its `ok`; a read is true if it found something."""

import copy
import pickle

from keeper_bed import LONG_MS
from tenure import Kind
from tenure.testing.table import Ask, KeyItem, LeaseTable, Verb


def test_a_refusal_is_false_and_a_grant_is_true(gateway):
    client, keeper = gateway.client, gateway.keeper
    gateway.take_away("theirs")
    assert not client.claim("theirs", ttl_ms=LONG_MS)
    assert not client.renew("theirs", ttl_ms=LONG_MS)
    assert not client.heartbeat("theirs", ttl_ms=LONG_MS)
    assert not client.release("theirs")
    assert not keeper.claim("theirs", ttl_ms=LONG_MS)
    assert not keeper.release("theirs")
    assert not client.renew("nobodys", ttl_ms=LONG_MS)
    assert client.claim("ours", ttl_ms=LONG_MS) and client.renew("ours", ttl_ms=LONG_MS)
    assert client.release("ours") and keeper.take("ours", ttl_ms=LONG_MS)


def test_a_teardown_is_true_if_its_marker_was_granted(gateway):
    gateway.take_away("theirs")
    with gateway.client.teardown("theirs", ttl_ms=LONG_MS) as teardown:
        assert not teardown
    with gateway.keeper.reserve("theirs") as reservation:
        assert not reservation.promote(ttl_ms=LONG_MS)
    with gateway.client.teardown("ours", ttl_ms=LONG_MS) as teardown:
        assert teardown


def test_many_outcomes_are_ok_if_all_are(gateway):
    client = gateway.client
    gateway.take_away("theirs")
    for verb in (client.claim_many, gateway.keeper.claim_many, client.renew_many):
        assert verb(["a", "b"], ttl_ms=LONG_MS).ok
        some = verb(["a", "theirs"], ttl_ms=LONG_MS)
        assert not some.ok and any(some) and not all(some)
    assert not client.release_many(["a", "theirs"]).ok


def test_many_outcomes_are_still_a_list(gateway):
    gateway.take_away("theirs")
    some = gateway.client.claim_many(["a", "theirs"], ttl_ms=LONG_MS)
    first, second = some
    assert isinstance(some, list) and some == [first, second] and some[1].kind is Kind.HELD
    assert some  # programs guard the loop that handles refusals with `if outcomes:`
    for copied in (copy.copy(some), pickle.loads(pickle.dumps(some))):
        assert copied == some and not copied.ok


def test_a_lease_is_true_whoever_has_it(gateway):
    gateway.take_away("theirs")
    assert gateway.client.owner("theirs") and not gateway.client.owner("nobodys")


def test_the_table_in_memory_agrees():
    table = LeaseTable()
    for owner, is_granted in ((b"one", True), (b"other", False)):
        [decision] = table.decide(Ask(Verb.CLAIM, b"ns", owner, LONG_MS), [KeyItem(b"box")])
        assert bool(decision) is is_granted
