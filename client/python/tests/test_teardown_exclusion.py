"""A marker belongs to one teardown, also among those of one owner, for as long as that runs."""

import os
import subprocess
import sys
import threading

import pytest

from client_bed import in_threads
from keeper_bed import LONG_MS, WAIT_S
from relay import Relay
from tenure import Client, Kind, UnknownError

SECOND = """
import sys, tenure
client = tenure.Client(sys.argv[1], namespace=sys.argv[2], owner="gateway-a")
with client.teardown("box", ttl_ms=60_000) as teardown:
    print(teardown.outcome.kind.value)
"""
LEASES = {"absent": None, "plain": {}, "with_identity": {"identity": b"alice"}}


@pytest.fixture(params=LEASES)
def box(request, gateway):
    """What the key is before its teardown."""
    if LEASES[request.param] is not None:
        assert gateway.client.take("box", ttl_ms=LONG_MS, **LEASES[request.param]).ok
    return request.param


@pytest.fixture
def relay(tmp_path, socket_path):
    with Relay(tmp_path / "relay", socket_path) as made:
        yield made


def test_a_second_one_is_refused_and_changes_nothing(gateway, box):
    with gateway.client.teardown("box", ttl_ms=LONG_MS) as first:
        with gateway.client.teardown("box", ttl_ms=10) as second:
            assert second.outcome.kind is Kind.TEARDOWN and not second.holds()
        with gateway.keeper.reserve("box") as reservation:
            assert reservation.promote(ttl_ms=10).outcome.kind is Kind.TEARDOWN
        assert first.holds() and gateway.other.owner("box").ttl_ms == LONG_MS
    with gateway.client.teardown("box", ttl_ms=LONG_MS) as third:
        assert third.ok


def test_a_second_one_in_another_process_is_refused(gateway, box, socket_path, ns):
    package = os.path.join(os.path.dirname(__file__), "..")
    with gateway.client.teardown("box", ttl_ms=LONG_MS):
        command = [sys.executable, "-B", "-c", SECOND, socket_path, ns]
        assert subprocess.check_output(command, cwd=package, text=True) == "TEARDOWN\n"
        assert gateway.claimed_by_other("box") is Kind.HELD


def test_of_many_threads_one_is_granted(gateway, box):
    barrier, kinds = threading.Barrier(8), []

    def tear_down(_):
        barrier.wait(WAIT_S)
        with gateway.client.teardown("box", ttl_ms=LONG_MS) as teardown:
            kinds.append(teardown.outcome.kind)
            barrier.wait(WAIT_S)

    in_threads(8, tear_down)
    assert sorted(kinds) == [Kind.GRANTED] + [Kind.TEARDOWN] * 7


def test_after_a_lost_answer_it_knows_its_own_marker_from_anothers(gateway, relay, ns):
    with Client(relay.path, namespace=ns, owner="gateway-a") as client:
        relay.drops = 1
        with client.teardown("box", ttl_ms=LONG_MS) as first:
            relay.drops = 1
            assert first.ok and not client.teardown("box", ttl_ms=LONG_MS).ok
    assert gateway.claimed_by_other("box") is Kind.GRANTED


def test_a_marker_that_may_be_anothers_is_not_taken(fake):
    """The lease had an identity, so the claim that got no answer carried no nonce."""

    def answer(peer, number, method, names):
        kind, state, token = ("MISMATCH", "own", 7) if "identity" in names else ("STALE", "del", 8)
        holder = {"owner": "me", "state": state, "token": token, "ms_left": LONG_MS}
        return len(fake.requests) != 2 and peer.grant(number, outcome=kind, holder=holder)

    fake.on_request = answer
    with Client(fake.path, owner="me") as client, pytest.raises(UnknownError):
        client.teardown("box", ttl_ms=LONG_MS)
    assert [names.get("if_token") for *_, names in fake.requests] == [None, 7, 7]
