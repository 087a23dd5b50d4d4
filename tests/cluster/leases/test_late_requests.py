"""Requests that a node submits late: after it was frozen, or cut off from the leader."""
import contextlib
import time
from typing import Any

import pytest

from access_bed import (TTL_MS, Token, change, denial, grant, open_cluster, redis_with, spread,
                        with_token)
from cuts import set_cut
from harness import Cluster, Node, check, wait_until
from http_api import HTTP, HttpApi
from late_writes import PATIENT, outcome
from redis_port import encode, is_error


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.slow
def case_late_http_requests() -> None:
    """A frozen node wakes with requests that their owner has repeated elsewhere and built on."""
    seat = {"key": "seats", "limit": 5}
    late: dict[str, dict[str, Any]] = {"acquire": {"permits": [seat]}, "claim": {}, "renew": {}}
    with Cluster(3, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        token_file, frozen = cluster.token_file(), cluster.followers()[0]
        api = stack.enter_context(HttpApi(cluster.leader(), token_file))
        stuck = {verb: stack.enter_context(HttpApi(frozen, token_file)) for verb in late}
        for connection in stuck.values():
            wait_until(lambda: connection.get("count").status == 200, "the node has the token")
        frozen.pause()
        tokens = {}
        for verb, params in late.items():
            lease = {"key": verb, "owner": "a"}
            stuck[verb].send_post(verb, ttl_ms=30000, **PATIENT, **lease, **params)
            tokens[verb] = outcome(api, "acquire", ttl_ms=30000, **lease,
                                   permits=[seat])["token"]
            outcome(api, "renew", ttl_ms=TTL_MS, if_token=tokens[verb], **lease)
        tokens["acquire"] = outcome(api, "acquire", key="acquire", owner="a", ttl_ms=TTL_MS,
                                    permits=[{**seat, "weight": 3}])["token"]
        frozen.resume()
        for verb, connection in stuck.items():
            reply = connection.receive()
            check(reply.status == 200 or b"OVERTAKEN" in reply.body, f"{verb}: {reply.body}")
            held = api.get("owner", key=verb).json["leases"][0]
            check(held["token"] == tokens[verb] and held["ms_left"] > 30000, f"{verb}: {held}")
        check(api.get("describe", key="seats").json["used"] == 5, "no permit has shrunk")
        cluster.digests()


def check_revoked(cluster: Cluster, node: Node, gap: str) -> None:
    """Revokes a token while `node` cannot hear of it, and then uses it there on every port."""
    leader = cluster.leader()
    revoked, valid = Token(leader, "app"), Token(leader, "app")
    spread(cluster.nodes, valid.version)
    lease = {"owner": "a", "ttl_ms": TTL_MS}
    with (with_token(node, revoked, 60) as local, with_token(node, revoked, 60) as reader,
          node.remote(revoked.path, timeout_s=60) as remote, redis_with(node, revoked) as redis,
          HttpApi(node, revoked.path) as http, with_token(node, valid, 60) as allowed):
        check(http.get("count").status == 200, "the token works")
        if gap == "frozen":
            node.pause()
            time.sleep(1)  # only a stall of more than 500 ms counts as a gap
        else:
            set_cut(cluster, node, True)
        if gap == "leaderless":
            wait_until(lambda: not node.status()["leader_id"], "the node has no leader")
        change(leader, "revoke_token", value=revoked.id)
        for api in local, remote:
            api.send("take", key="revoked", deadline_ms=60000, **lease)
        reader.send("count", deadline_ms=60000)
        allowed.send("take", key=gap, deadline_ms=60000, **lease)
        http.send_post("take", key="revoked", **PATIENT, **lease)
        redis.socket.sendall(encode("SET", "revoked", "v", "NX", "EX", 600))
        if gap == "frozen":
            node.resume()
        else:
            with with_token(node, revoked) as stale:
                check("count" in stale.result("count", stale=True), "a stale read is served")
            set_cut(cluster, node, False)
        for name, api in ("socket", local), ("network port", remote), ("read", reader):
            reply = api.receive()[1]
            check(denial(reply), f"{gap}, {name}: {reply.result or reply.error}")
        refusal = http.receive()  # a node that has lost its leader cannot say why it lacks a token
        check(refusal.status in (401, 403) or b"does not know the token" in refusal.body,
              f"{gap}, HTTP: {refusal.body}")
        check(not allowed.receive()[1].error, f"{gap}: a valid token is served")
        answer = redis.reply()  # its deadline is too short to rule out TRYAGAIN
        check(any(is_error(answer, code) for code in ("NOPERM", "NOAUTH", "TRYAGAIN")),
              f"{gap}, Redis: {answer!r}")
    with leader.api() as api:
        for namespace in "default", "redis:0":
            check(api.owner_of("revoked", ns=namespace) is None, f"granted in {namespace}")


@pytest.mark.silence
@pytest.mark.timeout(240)
def case_revoked_meanwhile() -> None:
    """The first round's writes wait for the node's origin, so it need not have noticed the cut."""
    with open_cluster(3, with_proxies=True) as cluster:
        cluster.start()
        grant(cluster.leader(), "app", "take", "*")
        node = cluster.followers()[0]
        for gap in "unnoticed", "leaderless", "frozen":
            cluster.wait_ready()
            check_revoked(cluster, node, gap)
