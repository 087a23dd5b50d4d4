"""`Client.election`: terms in order of arrival, and observers that miss no present leader."""

import threading

import pytest

import tenure
from keeper_bed import LONG_MS, WAIT_S
from queue_bed import client_of_either_node, line_up, thread_pool  # noqa: F401
from tenure.testing import ManualClock, MemoryNode


def test_an_observer_sees_each_term_and_the_time_without_a_leader(client):
    election = client.election("boss")
    with election.observe() as observer:
        assert next(observer) is None and election.leader() is None
        client.claim("boss-of-others", ttl_ms=LONG_MS)
        with election.campaign(ttl_ms=LONG_MS, meta=b"10.0.0.7") as term:
            leader = next(observer)
            assert (leader.token, leader.meta) == (term.token, b"10.0.0.7")
            assert election.leader().owner == term.owner
        assert next(observer) is None
        for meta in (b"over", b"present"):
            client.release("boss")
            client.claim("boss", ttl_ms=LONG_MS, meta=meta)
        assert next(observer).meta == b"present"
        client.take("boss", ttl_ms=LONG_MS, meta=b"preferred", owner="you")
        assert next(observer).meta == b"preferred"
        client.release("boss", owner="you")
        client.claim("boss", ttl_ms=LONG_MS, meta=b"successor")
        assert next(observer) is None and next(observer).meta == b"successor"
        observer.stop()
        assert list(observer) == []


def test_candidates_lead_in_order_and_only_after_the_block_before_has_ended(client, threads):
    election, steps = client.election("boss"), []

    def lead():
        with election.campaign(ttl_ms=LONG_MS) as term:
            steps.append((threading.get_ident(), term.token))
            assert election.leader().token == term.token
        return threading.get_ident()

    with election.campaign(ttl_ms=LONG_MS):
        futures = line_up(threads, client, "boss", [lead] * 3)
        assert not steps
    assert [future.result(WAIT_S) for future in futures] == [ident for ident, _ in steps]


def test_a_leader_that_dies_is_followed_and_knows_that_it_has_lost(threads):
    clock = ManualClock()
    with MemoryNode(clock=clock) as node, tenure.Client(node.socket_path) as client:
        election = client.election("boss")
        first = election.campaign(ttl_ms=LONG_MS).acquire()
        [second] = line_up(threads, client, "boss", [election.campaign(ttl_ms=LONG_MS).acquire])
        clock.advance(LONG_MS + 1)
        assert second.result(WAIT_S).token == next(election.observe()).token > first.token
        with pytest.raises(tenure.LockLostError):
            first.release()
        second.result().release()


@pytest.mark.usefixtures("patient")
def test_an_observer_goes_on_after_an_error_and_after_a_new_cluster():
    with MemoryNode() as node, tenure.Client(node.socket_path, deadline_ms=300) as client:
        with client.election("boss").observe() as observer:
            assert next(observer) is None
            token = client.claim("boss", ttl_ms=LONG_MS, deadline_ms=10_000).token
            with node.unavailable(), pytest.raises(tenure.UnavailableError):
                next(observer)
            assert next(observer).token == token
            node.stop()
            node.start(forget=True)
            assert next(observer) is None
