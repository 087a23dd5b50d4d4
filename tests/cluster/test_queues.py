"""Acquires that wait with a ticket, through every kind of node and while nodes come and go."""
import contextlib
import time

import pytest

from harness import Cluster, check, check_time, wait_until
from test_waiting import with_spare

LONG_MS = 60000
RENEWAL_S = 10 / 3  # of a ticket whose lease has LONG_MS
RESIGNED_S = 0.02
EXPIRED_S = 0.1  # beyond the TTL of a holder that died
SEAT = {"!permits": [{"key": "seats", "limit": 1}]}


def describe(node, key, **parameters):
    with node.api() as api:
        return api.retry(lambda: api.result("describe", key=key, **parameters))


def queue_of(node, key):
    return [waiter["owner"] for waiter in describe(node, key)["waiters"]]


def metric(node, name):
    with node.api() as api:
        return api.result("metrics")["fields"][f"tenure_{name}"]


def queue_up(stack, node, key, owner, queue=None, **parameters):
    """A connection on which `owner` waits; returns once its ticket stands in the queue."""
    api = stack.enter_context(node.api(30.0))
    api.send("acquire", key=key, owner=owner, deadline_ms=LONG_MS - 1000,
             **{"ttl_ms": LONG_MS, "wait_ms": 50000, **parameters})
    wait_until(lambda: owner in queue_of(node, queue or key), f"{owner} has a ticket")
    return api


def granted(api):
    """The reply to the call that waits on this connection, which must be a grant."""
    _, reply = api.receive()
    check(not reply.error and reply.result["outcomes"][0]["outcome"] == "GRANTED",
          f"a waiter got {reply.error or reply.result}")
    return reply


def hold(stack, node, key, owner="holder", **parameters):
    api = stack.enter_context(node.api(30.0))
    outcome = api.retry(lambda: api.one("acquire", key, owner=owner,
                                        **{"ttl_ms": LONG_MS, **parameters}))
    check(outcome["outcome"] == "GRANTED", f"{owner}: {outcome}")
    return api


def release(api, key, owner):
    outcome = api.retry(lambda: api.one("release", key, owner=owner))
    check(outcome["outcome"] in ("RELEASED", "NOT_OWNER"), f"{owner}: {outcome}")


def enter_in_order(nodes):
    """Waiters at all nodes enter by their tickets, on wake-ups. Returns the median handover."""
    with contextlib.ExitStack() as stack:
        apis = {"holder": hold(stack, nodes[0], "lock")}
        owners = [f"w{number}" for number in range(9)]
        for number, owner in enumerate(owners):
            apis[owner] = queue_up(stack, nodes[-1 - number % len(nodes)], "lock", owner)
        check_pages(nodes[-1], "lock", owners)
        took_s = []
        for before, owner in zip(["holder", *owners], owners):
            released_s = time.monotonic()
            release(apis[before], "lock", before)
            took_s.append(granted(apis[owner]).received_s - released_s)
        release(apis[owners[-1]], "lock", owners[-1])
    # Without wake-ups, a waiter finds its turn only when it renews its ticket. At any one node,
    # each waiter after the first would then cost a whole such interval.
    check_time(sum(took_s) < RENEWAL_S, f"handovers took {took_s}")
    median_s = sorted(took_s)[len(took_s) // 2]
    check_time(median_s < RESIGNED_S, f"a handover takes {median_s * 1000:.1f} ms")
    return median_s


def check_pages(node, key, owners):
    pages = [describe(node, key, limit=4)]
    while pages[-1].get("more"):
        pages.append(describe(node, key, limit=4, **{"from": pages[-1]["resume"]}))
    check([waiter["owner"] for page in pages for waiter in page["waiters"]] == owners, pages)
    check(len(pages) == 3 and pages[0]["waiting"] == len(owners), pages)
    check(pages[0]["leases"][0]["owner"] == "holder", pages[0])
    with node.api() as api:
        rows = api.result("queues", prefix=key)["queues"]
        check([(row["key"], row["waiting"]) for row in rows] == [(key, len(owners))], rows)
        for wrong in ({"key": key, "from": b"x"}, {}):
            error = api.call("describe", **wrong).error
            check(error and error.code == "INVALID", f"describe {wrong}: {error}")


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


def check_refuses(node):
    """The new verbs are INCOMPATIBLE at this node, and the old ones work."""
    lease = {"key": "k", "owner": "a", "ttl_ms": LONG_MS}
    calls = [("acquire", lease), ("acquire", {**lease, "wait_ms": 1000}),
             ("claim", {**lease, **SEAT}), ("withdraw", {"key": "k", "owner": "a"}),
             ("describe", {"key": "k"}), ("queues", {})]
    with node.api() as api:
        def refusal(method, parameters):
            error = api.call(method, **parameters).error
            check(error, f"{method} is served by node {node.number}")
            return error.code == "INCOMPATIBLE"  # UNAVAILABLE until all have reported
        for method, parameters in calls:
            wait_until(lambda: refusal(method, parameters), f"{method} at node {node.number}")
        check(api.retry(lambda: api.one("take", **lease))["outcome"] == "GRANTED", "a plain take")


def upgrade(old):
    """`old` is a tenured that does not know format 4. It runs a voter first, and then a spare."""
    with Cluster(4, ready=False) as cluster:
        new, voter = cluster.nodes[0].program, cluster.nodes[2]
        voter.program = old
        *_, spare = with_spare(cluster)
        for leader in (cluster.nodes[0], voter):
            cluster.cli(leader, "cluster", "transfer", leader.status()["node_id"])
            wait_until(lambda: cluster.leader() is leader, f"node {leader.number} leads")
            for node in cluster.nodes:
                check_refuses(node)
        for node, program in ((spare, old), (voter, new)):
            check(node.stop() == 0, f"node {node.number} stops gracefully")
            node.program = program
            cluster.restart(node)
        wait_until(lambda: all(node.status()["format_common"] >= 4 for node in cluster.nodes[:3]),
                   "the voters know format 4")
        with spare.api(30.0) as watcher, spare.api(30.0) as api, contextlib.ExitStack() as stack:
            # While a client waits, the old spare is sent changes and wake-ups.
            holder = hold(stack, voter, "box", **SEAT)
            watcher.send("claim", key="box", owner="old", ttl_ms=LONG_MS, wait_ms=50000,
                         deadline_ms=55000)
            enter_in_order(cluster.nodes[:3])
            outcome = api.take("seats", owner="old", ttl_ms=LONG_MS)
            check(outcome["outcome"] == "HELD", f"a take of a key with a permit: {outcome}")
            check(api.owner_of("box")["owner"] == "holder", "a lease with a permit")
            release(holder, "box", "holder")
            granted(watcher)
        check_refuses(spare)
    return "INCOMPATIBLE beside an old voter; an old spare goes on serving in format 4"
