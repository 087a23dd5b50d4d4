"""`acquire`, `withdraw`, `describe`, `queues` and permits, through the client and the keeper."""

from functools import partial

import pytest

import tenure
from keeper_bed import LONG_MS, WAIT_S, wait_for
from queue_bed import client_of_either_node, line_up, thread_pool, wait_in_line  # noqa: F401
from tenure import Blocked, InvalidError, Kind, Permit
from tenure.testing import Limits, ManualClock, MemoryNode

ONE = [Permit("all", limit=1)]


def quota(user):
    return [Permit(f"user/{user}", limit=1), Permit("all", limit=2)]


def test_permits_are_granted_all_or_none_and_a_refusal_names_the_limit(client):
    assert client.acquire("a", ttl_ms=LONG_MS, permits=quota("alice"))
    refused = client.claim("b", ttl_ms=LONG_MS, permits=iter(quota("alice")))
    assert (refused.kind, refused.blocked) == (Kind.FULL, Blocked("user/alice", 1, 1, 0))
    assert client.take("b", ttl_ms=LONG_MS, permits=quota("bob"))
    refused = client.renew("c", ttl_ms=LONG_MS, reestablish=True, permits=quota("carol"))
    assert refused.blocked == Blocked("all", 2, 2, 0) and not refused
    assert [(row.key, row.used) for row in client.queues()] == [
        ("all", 2), ("user/alice", 1), ("user/bob", 1)]
    assert client.describe("a").permits == tuple(quota("alice"))
    assert client.take("a", ttl_ms=LONG_MS, permits=quota("alice"), owner="you")
    assert [(one.key, one.owner) for one in client.describe("all").holders] == [
        ("a", "you"), ("b", "me")]
    client.release("a", owner="you")
    assert [row.key for row in client.queues(prefix="user/")] == ["user/bob"]


def test_a_marker_draws_a_token_only_for_a_new_or_larger_permit(client):
    def token(*permits):
        return client.claim("box", ttl_ms=LONG_MS, destroy=True, permits=permits).token

    one, two = Permit("one"), Permit("two")
    tokens = [token(one), token(one, two), token(one, Permit("two", weight=2))]
    assert tokens[0] < tokens[1] < tokens[2] == token(two)
    assert client.heartbeat("box", ttl_ms=LONG_MS, if_token=tokens[0]).kind is Kind.STALE


def test_why_names_the_holder_and_the_waiter(client):
    token = client.claim("box", ttl_ms=LONG_MS, owner="you").token
    client.acquire("box", ttl_ms=LONG_MS, wait_ms=10, stay=True)
    why = client.describe("box", why=True).why
    assert [(row["owner"], row["token"]) for row in why.callers] == [("you", token)]
    assert [row["owner"] for row in why.contenders] == ["me"] and why.notes
    assert client.queues(why=True).why.contenders == ()
    assert client.describe("box").why is None
    with pytest.raises(InvalidError, match="why"):
        client.describe("box", why="yes")


def test_a_ticket_stays_only_if_asked_to(client):
    client.claim("box", ttl_ms=LONG_MS, owner="you")
    assert client.acquire("box", ttl_ms=LONG_MS, wait_ms=10).kind is Kind.HELD
    assert client.withdraw("box").count == 0
    client.acquire("box", ttl_ms=LONG_MS, wait_ms=10, stay=True)
    client.release("box", owner="you")
    assert client.acquire("box", ttl_ms=LONG_MS, owner="late").blocked.waiting == 1
    assert client.withdraw("box").count == 1
    assert client.acquire("box", ttl_ms=LONG_MS, owner="late")


def test_a_long_wait_keeps_its_ticket_across_calls(client, threads, monkeypatch):
    monkeypatch.setattr("tenure._internal.rpc.wait_for_key.WAIT_MS_MAX", 20)
    client.claim("box", ttl_ms=LONG_MS, owner="you")
    wait = partial(client.acquire, "box", ttl_ms=LONG_MS, wait_ms=600_000)
    [waiting] = line_up(threads, client, "box", [wait])
    before = client.describe("box")
    wait_for(lambda: client.describe("box").position.clock_ms > before.position.clock_ms + 150,
             "several calls have ended")
    assert client.describe("box").waiters[0].ticket == before.waiters[0].ticket
    client.release("box", owner="you")
    assert waiting.result(WAIT_S)


def test_a_long_wait_ends_at_a_refusal_that_the_node_does_not_wait_out(client):
    client.claim("a", ttl_ms=LONG_MS, permits=ONE)
    client.claim("mine", ttl_ms=LONG_MS)
    assert client.claim("b", ttl_ms=LONG_MS, permits=ONE, wait_ms=600_000).kind is Kind.FULL
    assert client.acquire("mine", ttl_ms=LONG_MS, permits=ONE, wait_ms=600_000).kind is Kind.FULL


def test_describe_and_queues_read_all_pages(client, monkeypatch):
    monkeypatch.setattr("tenure._internal.rpc.client.Request",
                        partial(tenure._internal.protocol.protocol.Request, limit=2))
    for key in "abcde":
        permits = [Permit(f"on/{key}"), Permit("all", limit=3)]
        client.acquire(key, ttl_ms=LONG_MS, permits=permits, wait_ms=1, stay=True)
    found = client.describe("all")
    assert [one.key for one in found.holders + found.waiters] == list("abcde")
    assert (found.used, found.waiting, len(client.queues(prefix="on/"))) == (3, 2, 5)


@pytest.mark.parametrize("permits, field", [
    (Permit("a"), "permits"), ("a", "permits"), (["a"], "permits"),
    ([Permit(str(n)) for n in range(9)], "permits"), (iter(lambda: Permit("a"), None), "permits"),
    ([Permit("")], "key"), ([Permit("box")], "key"), ([Permit("a"), Permit("a")], "key"),
    ([Permit("a", limit=0)], "limit"), ([Permit("a", limit=2**32)], "limit"),
    ([Permit("a", limit=1.0)], "limit"), ([Permit("a", limit=1, exclusive=True)], "limit"),
    ([Permit("a", weight=0)], "weight"), ([Permit("a", weight=3, limit=2)], "weight"),
    ([Permit("a", exclusive=1)], "exclusive"),
])
def test_a_wrong_permit_is_refused_before_anything_is_sent(fake, permits, field):
    with tenure.Client(fake.path) as client, pytest.raises(InvalidError) as caught:
        client.acquire("box", ttl_ms=LONG_MS, permits=permits)
    assert caught.value.field == field and not fake.requests


def test_a_keeper_waits_in_line_and_holds_what_it_gets(client, threads):
    client.claim("theirs", ttl_ms=LONG_MS, permits=ONE, owner="you")
    with tenure.Keeper(client) as keeper:
        assert keeper.acquire("box", ttl_ms=LONG_MS, permits=ONE, wait_ms=10).blocked.key == "all"
        assert not keeper.holds("box")
        wait_in_line(client, "all", 0)
        wait = partial(keeper.acquire, "box", ttl_ms=LONG_MS, permits=ONE, wait_ms=600_000)
        [waiting] = line_up(threads, client, "all", [wait])
        client.release("theirs", owner="you")
        assert waiting.result(WAIT_S) and keeper.holds("box")


def test_a_keeper_keeps_its_lease_when_a_further_permit_is_refused(client):
    client.claim("theirs", ttl_ms=LONG_MS, permits=ONE, owner="you")
    with tenure.Keeper(client) as keeper:
        keeper.claim("box", ttl_ms=LONG_MS)
        assert keeper.take("box", ttl_ms=LONG_MS, permits=ONE).kind is Kind.FULL
        assert keeper.holds("box")


def test_a_keeper_restores_permits_without_their_limits():
    with MemoryNode() as node, tenure.Client(node.socket_path) as client:
        with tenure.Keeper(client) as keeper:
            keeper.claim("plain", ttl_ms=LONG_MS)
            for limit, key in ((1, "a"), (2, "b")):
                assert keeper.acquire(key, ttl_ms=LONG_MS, permits=[Permit("all", limit=limit)])
            keeper.take("a", ttl_ms=LONG_MS)
            client.purge(namespace="default")
            wait_for(lambda: client.count().count == 3, "all are restored")
            holders = client.describe("all").holders
            assert {(one.key, one.limit) for one in holders} == {("a", None), ("b", None)}


def test_a_clock_that_jumps_ends_abandoned_tickets_and_no_waiters_place(threads):
    clock, limits = ManualClock(), Limits(tickets_per_key_max=2)
    with MemoryNode(clock=clock, limits=limits) as node, tenure.Client(node.socket_path) as client:
        client.claim("box", ttl_ms=LONG_MS, owner="crashed")
        client.acquire("box", ttl_ms=LONG_MS, wait_ms=1, stay=True, owner="gone")
        wait = partial(client.acquire, "box", ttl_ms=LONG_MS, wait_ms=LONG_MS)
        [waiting] = line_up(threads, client, "box", [wait])
        with pytest.raises(tenure.UnavailableError, match="tickets_per_key"):
            wait(owner="third")
        ticket = client.describe("box").waiters[1].ticket
        clock.advance(10_001)
        assert [one.ticket for one in client.describe("box").waiters] == [ticket]
        clock.advance(LONG_MS)
        assert waiting.result(WAIT_S)
