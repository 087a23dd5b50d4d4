"""The outcome of a write that a node may submit late, also through an upgrade."""
from typing import Any

from access_bed import TTL_MS
from harness import Cluster, Node, check, equal_digests, wait_until
from http_api import HTTP, HttpApi

PATIENT = {"timeout_ms": 60000}


def outcome(api: HttpApi, verb: str, **params: Any) -> Any:
    reply = api.post(verb, **PATIENT, **params)
    check(reply.status == 200, f"{verb}: {reply.status} {reply.body}")
    return reply.json["outcomes"][0]


def upgrade(before: str) -> None:
    """HTTP serves at every node during an upgrade from format 4, and the format waits for it."""
    with Cluster(4, options=HTTP, program=before, ready=False) as cluster:
        *voters, sidecar = cluster.nodes
        cluster.start(voters)
        sidecar.options.append("--no-vote")
        sidecar.start(join=cluster.entrance(voters[0]))
        cluster.wait_ready()
        token_file = cluster.token_file()

        def keeps_token(node: Node) -> bool:
            with HttpApi(node, token_file, tls=False) as api:
                wait_until(lambda: api.get("count").status == 200, "the node serves")
                tokens = {outcome(api, "acquire", key="k", owner="a", ttl_ms=TTL_MS)["token"]
                          for _ in range(2)}
            return len(tokens) == 1

        for node in sidecar, *voters:
            check(not any(map(keeps_token, cluster.nodes)), "an old voter remains")
            check(all(voter.status()["format"] == 4 for voter in voters), "it can read the log")
            check(node.stop() == 0, "it stops in order")
            node.program = "tenured"
            cluster.restart(node)
            if node is not sidecar:
                wait_until(lambda: cluster.leader() is node or not cluster.cli(
                    node, "cluster", "transfer", node.status()["node_id"])[0], "a new node leads")
        for node in cluster.nodes:
            wait_until(lambda: keeps_token(node), "the new rule holds")
        equal_digests(voters)
        check(all(voter.status()["format"] == 7 for voter in voters), "the format has risen")
