"""A token or rule that is on its way to a node, and the last use of a token."""
import calendar
import contextlib
import socket
import time

import pytest

from access_bed import (TTL_MS, WRONG_TOKEN, Token, change, denial, grant, http_connection, metric,
                        open_cluster, redis_with, spread, with_token)
from cuts import set_cut
from ephemeral_nodes import Sidecar, invite
from harness import Cluster, Node, check, wait_until
from redis_port import Wire, encode

PATIENT = ("--election", "5s")  # a follower keeps its leader while the link holds frames back


@pytest.mark.silence
def case_fresh_token() -> None:
    """The follower gets the requests first, and the change that allows them afterwards."""
    with open_cluster(3, PATIENT, with_proxies=True) as cluster, contextlib.ExitStack() as stack:
        cluster.start()
        leader, follower = cluster.leader(), cluster.followers()[0]
        grant(leader, "new", "lock", "redis:*")
        old = Token(leader, "old")
        spread(cluster.nodes, old.version)
        ruled = stack.enter_context(with_token(follower, old))
        remote = stack.enter_context(follower.remote(old.path, login=False))
        wire = stack.enter_context(Wire(follower.redis_port))
        http = stack.enter_context(http_connection(follower))

        set_cut(cluster, follower, True)
        grant(leader, "old", "lock", "jobs")
        new = Token(leader, "new")
        remote.send("hello", **{"!token": new.secret})
        wire.socket.sendall(encode("AUTH", "new", new.secret))
        http.request("GET", "/v1/count?ns=redis:0",
                     headers={"Authorization": f"Bearer {new.secret}"})
        calls = metric(follower, "tenure_calls_total")
        ruled.send("claim", ns="jobs", keys=["k"], owner="a", ttl_ms=TTL_MS)
        wait_until(lambda: metric(follower, "tenure_calls_total") > calls, "the follower reads")
        set_cut(cluster, follower, False)

        error = remote.receive()[1].error
        check(error is None or error.code == "UNAVAILABLE", f"the network port: {error}")
        status = http.getresponse().status
        check(status in (200, 503), f"HTTP: {status}")
        answer = wire.socket.recv(100)
        check(answer == b"+OK\r\n", f"Redis: {answer!r}")
        error = ruled.receive()[1].error
        check(error is None, f"under a new rule: {error}")
        check("lacks the role" in denial(ruled.call("count", ns="other")), "without any rule")
        check(metric(follower, "tenure_access_logins_failed_total") == 0, "a login has failed")


@pytest.mark.silence
def case_wrong_tokens_spare_the_leader() -> str:
    """Clients that send a wrong token and hang up cost the leader a question in 50 ms together."""
    count = 2000
    with open_cluster(3, PATIENT) as cluster:
        cluster.start()
        follower = cluster.followers()[0]
        with follower.api() as api:
            check(bool(denial(api.call("hello", **{"!token": WRONG_TOKEN}))), "a wrong token")
        before, start_s = metric(follower, "tenure_link_sent_bytes_total"), time.monotonic()
        for _ in range(count):
            with socket.create_connection(("127.0.0.1", follower.redis_port)) as client:
                client.sendall(encode("AUTH", "guest", WRONG_TOKEN))
        sent = metric(follower, "tenure_link_sent_bytes_total") - before
        took_s = time.monotonic() - start_s
        check(sent < 8000 * (took_s + 1), f"{sent} bytes in {took_s:.1f} s")
    return f"{count} wrong tokens in {took_s:.1f} s: the follower sent its peers {sent} bytes"


def last_use_s(cluster: Cluster, node: Node, token: Token) -> int:
    rows = cluster.cli_json(node, "access", "show")[1]["policy"]
    text = next(row["last_used"] for row in rows if row["value"] == token.id)
    return calendar.timegm(time.strptime(text, "%Y-%m-%dT%H:%M:%SZ")) if text else 0


def case_last_use() -> None:
    """Every voter knows a use at any node, and keeps that through a change of the policy."""
    with open_cluster(3) as cluster:
        cluster.start()
        voters, leader = cluster.nodes[:], cluster.leader()
        sidecar = Sidecar(cluster, invite(cluster, leader))
        sidecar.api_port = None
        sidecar.join()
        grant(leader, "app", "lock", "*")
        idle, far, redis = (Token(leader, "app") for _ in range(3))
        spread(cluster.nodes, redis.version)
        printed = cluster.cli(leader, "access", "show")[1]

        def wait_for_use(token: Token, since_s: int) -> None:
            wait_until(lambda: all(since_s <= last_use_s(cluster, node, token) <= time.time()
                                   for node in voters), "every voter knows the use", pause_s=0.1)

        start_s = int(time.time())
        with with_token(sidecar, far) as api, redis_with(leader, redis):
            wait_for_use(far, start_s)
            wait_for_use(redis, start_s)
            later_s = last_use_s(cluster, leader, far) + 1
            wait_until(lambda: time.time() >= later_s, "the next second")
            api.result("count")
            wait_for_use(far, later_s)
        check(cluster.cli(leader, "access", "show")[1] == printed, "a pipe gets other lines")
        spread(voters, change(leader, "revoke_token", value=redis.id))
        wait_for_use(far, later_s)
        check(all(last_use_s(cluster, node, idle) == 0 for node in voters), "an unused token")
