"""Acquires that wait with a ticket, through every kind of node and while nodes come and go."""
import contextlib

import pytest

from harness import Cluster, check, check_time, wait_until
from waiting_claims import (LONG_MS, SEAT, describe, enter_in_order, granted, hold, queue_of,
                            queue_up, release, with_spare)

EXPIRED_S = 0.1  # beyond the TTL of a holder that died


def metric(node, name):
    with node.api() as api:
        return api.result("metrics")["fields"][f"tenure_{name}"]


def leave(node):
    """A closed connection and the end of a wait withdraw the ticket, and `stay` keeps it."""
    with contextlib.ExitStack() as stack:
        api = hold(stack, node, "box", **SEAT)
        queue_up(stack, node, "gone", "gone", "seats", **SEAT).close()
        wait_until(lambda: metric(node, "waiting_fair") == 0, "the node has seen it leave")
        check(queue_of(node, "seats") == [], "a closed connection keeps its ticket")
        asked = {"owner": "a", "ttl_ms": LONG_MS, "wait_ms": 50, **SEAT}
        blocked = api.one("acquire", "a", **asked).get("blocked")
        check(blocked == {"key": "seats", "used": 1, "limit": 1, "waiting": 0}, blocked)
        check(queue_of(node, "seats") == [], "a wait that has ended keeps its ticket")
        api.one("acquire", "a", stay=True, **asked)
        queue_up(stack, node, "b", "b", "seats", **SEAT)
        api.one("acquire", "a", stay=True, **asked)
        check(queue_of(node, "seats") == ["a", "b"], "with stay, a caller loses its place")
        check([api.result("withdraw", key="a", owner="a")["count"] for _ in "12"] == [1, 0],
              "withdraw counts the ticket once")
    wait_until(lambda: queue_of(node, "seats") == [], "the last one has left")
    with node.api(30.0) as plain, node.api() as api:
        plain.send("claim", key="seats", owner="plain", ttl_ms=LONG_MS, wait_ms=20000,
                   deadline_ms=25000)
        wait_until(lambda: metric(node, "waiting") == 1, "a plain claim waits")
        release(api, "box", "holder")
        granted(plain)
        release(api, "seats", "plain")


def check_edges(node):
    """A bad permit is INVALID with its rule, and the largest request may wait."""
    most = 2**32 - 1
    with node.api() as api:
        for permits, field, rule in (
                ([], "permits", "1..8"), ({}, "permits", "1..8"), (["s"], "permits", "1..8"),
                ([{"key": f"s{n}"} for n in range(9)], "permits", "8"),
                ([{"key": "s", "limti": 1}], "permits", "limit"), ([{7: 1}], "permits", "limit"),
                ([{}], "key", "1..512"), ([{"key": "k"}], "key", "lease"),
                ([{"key": "s"}, {"key": "s"}], "key", "two permits"),
                *(([{"key": "s", name: value}], name, f"1..{most}")
                  for name in ("weight", "limit") for value in (0, -1, most + 1, 1.0, "1", None)),
                ([{"key": "s", "weight": 3, "limit": 2}], "weight", "above"),
                ([{"key": "s", "exclusive": True, "limit": 2}], "limit", "exclusive")):
            error = api.call("acquire", key="k", owner="a", ttl_ms=LONG_MS,
                             **{"!permits": permits}).error
            check(error and error.code == "INVALID" and error.names["field"] == field and
                  rule in error.names["rule"], f"{permits}: {error}")
        names = {"ns": "n" * 64, "owner": "o" * 255}
        permits = [{"key": str(n) * 512, "weight": most, "limit": most} for n in range(8)]
        for key, wanted in (("a" * 512, "GRANTED"), ("b" * 512, "FULL")):
            outcome = api.one("acquire", key, ttl_ms=LONG_MS, wait_ms=10, meta=b"m" * 1024,
                              identity=b"i" * 32, **names, **{"!permits": permits})
            check(outcome["outcome"] == wanted, outcome)
        check(describe(node, "a" * 512, ns=names["ns"])["permits"] == permits, "its permits")
        check(api.result("release_all", **names)["count"] == 1, "the largest lease")


def succeed_a_dead_holder(holder_node, node):
    """Returns how long after the holder's TTL the next candidate leads."""
    with contextlib.ExitStack() as stack:
        api = hold(stack, holder_node, "election")
        candidate = queue_up(stack, node, "election", "next")
        last = api.call("renew", key="election", owner="holder", ttl_ms=300)
        reply = granted(candidate)
        release(candidate, "election", "next")
    late_s = reply.received_s - last.sent_s - 0.3
    check(late_s > -0.003, f"the lease ended {-late_s:.3f} s early")
    check(reply.result["waited_ms"] <= (reply.received_s - reply.sent_s) * 1000, reply.result)
    check_time(late_s < EXPIRED_S, f"a new leader came {late_s * 1000:.0f} ms after the TTL")
    return late_s


def outlive_the_leader(cluster, leader, follower, spare):
    """The dead node's tickets expire together, and the living keep their places for longer than a
    ticket's TTL."""
    with contextlib.ExitStack() as stack:
        api = hold(stack, follower, "lock")
        first = queue_up(stack, spare, "lock", "first", ttl_ms=2000)
        for number in range(5):
            queue_up(stack, leader, "lock", f"dead{number}", ttl_ms=2000)
        second = queue_up(stack, follower, "lock", "second", ttl_ms=2000)
        third = queue_up(stack, spare, "lock", "third")
        leader.kill()
        before = describe(follower, "lock")
        wait_until(lambda: len(queue_of(follower, "lock")) == 3, "the dead tickets are gone")
        after = describe(follower, "lock")
        check(after["clock_ms"] - before["clock_ms"] < 5 * 2000, "their TTLs have added up")
        living = [waiter["ticket"] for waiter in before["waiters"] if "dead" not in waiter["owner"]]
        check([waiter["ticket"] for waiter in after["waiters"]] == living, f"{before}, {after}")
        for owner, waiter in (("holder", first), ("first", second), ("second", third)):
            release(api, "lock", owner)
            granted(waiter)
        release(api, "lock", "third")
    cluster.restart(leader)


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=5)
@pytest.mark.timeout(180)
def case_queues(rounds):
    with Cluster(4, ready=False) as cluster:
        *_, spare = with_spare(cluster)
        for _ in range(rounds):
            leader = cluster.leader()
            follower = next(node for node in cluster.nodes if node not in (leader, spare))
            handover_s = enter_in_order([leader, follower, spare])
            for node in (leader, follower, spare):
                leave(node)
            late_s = max(succeed_a_dead_holder(leader, node) for node in (follower, spare))
            outlive_the_leader(cluster, leader, follower, spare)
        check_edges(spare)
        check(metric(follower, "tickets_withdrawn_total") >= 3, "withdrawals are not counted")
        wait_until(lambda: [metric(follower, name) for name in ("permits", "tickets")] == [0, 0],
                   "nothing is left")
    return (f"a handover takes {handover_s * 1000:.1f} ms; "
            f"a dead holder is succeeded {late_s * 1000:.0f} ms after its TTL")
