"""Sequences after which a holder must learn that its leases have a history that it has not seen."""
import os
import shutil
import socket
from typing import Any

from harness import Cluster, Node, check, wait_until

TTL_MS = 600000
BRIEF_MS = 20


def ask(node: Node, method: str, **parameters: Any) -> Any:
    with node.api() as api:
        return api.retry(lambda: api.result(method, **parameters))


def one(node: Node, method: str, key: str, owner: str, **parameters: Any) -> Any:
    return ask(node, method, key=key, owner=owner, **parameters)["outcomes"][0]


def await_free(node: Node, key: str) -> None:
    wait_until(lambda: ask(node, "owner", key=key)["leases"] == [None], f"{key} is free")


def take_briefly(node: Node, key: str, owner: str) -> int:
    """Returns the token of a lease that has expired by now."""
    token: int = one(node, "take", key, owner, ttl_ms=BRIEF_MS)["token"]
    await_free(node, key)
    return token


def take_unread(node: Node, key: str, owner: str) -> None:
    """Takes the key on a connection that accepts no reply, so that the node settles the grant."""
    with node.api() as watcher, node.api() as api:
        watcher.send("watch", prefix=key)
        watcher.message()
        api.socket.shutdown(socket.SHUT_RD)
        api.send("take", key=key, owner=owner, ttl_ms=TTL_MS)
        while not any(change["change"] == "settled" for change in watcher.message()[2]["changes"]):
            pass


def tear_down(node: Node, key: str) -> None:
    """Bob takes the key, destroys what it stands for, and releases it."""
    one(node, "take", key, "bob", ttl_ms=TTL_MS)
    marker = one(node, "claim", key, "bob", ttl_ms=TTL_MS, destroy=True)
    check(marker["outcome"] == "GRANTED", f"Bob's teardown: {marker}")
    one(node, "release", key, "bob")


def hide_teardown(node: Node, key: str) -> int:
    """Returns Alice's token. Bob has torn her key down since, and her next take was settled."""
    token: int = one(node, "take", key, "alice", ttl_ms=TTL_MS)["token"]
    tear_down(node, key)
    take_unread(node, key, "alice")
    return token


def reestablish(node: Node, tokens: dict[str, int], ttl_ms: int = TTL_MS) -> list[str]:
    """Returns the outcomes of Alice's guarded re-establishment of these keys."""
    keys = [{"key": key, "if_token": token, "meta": b"m"} for key, token in tokens.items()]
    reply = ask(node, "renew", keys=keys, owner="alice", ttl_ms=ttl_ms, reestablish=True)
    return [outcome["outcome"] for outcome in reply["outcomes"]]


def renew_all(node: Node, version: int | None = None) -> Any:
    given = {} if version is None else {"set_version": version}
    return ask(node, "renew_all", owner="alice", ttl_ms=TTL_MS, **given)


def claim_and_keep(node: Node, key: str) -> int:
    """Alice claims the key, and returns the set version of her next renew_all."""
    granted = one(node, "claim", key, "alice", ttl_ms=TTL_MS)
    check(granted["outcome"] == "GRANTED", f"Alice's claim: {granted}")
    version: int = renew_all(node)["set_version"]
    return version


def expect_list_again(node: Node, version: int) -> None:
    """Alice is told once to list her leases again, and learns of later losses by name."""
    reply = renew_all(node, version)
    check(reply.get("list_again"), f"Alice is not told that state was lost: {reply}")
    one(node, "claim", "later", "alice", ttl_ms=TTL_MS)
    one(node, "release", "later", "alice")
    reply = renew_all(node, reply["set_version"])
    keys = [left["key"] for left in reply["departures"]]
    check(not reply.get("list_again") and keys == ["later"], f"the next renew_all: {reply}")


def erase(node: Node) -> None:
    if node.is_up():
        node.kill()
    shutil.rmtree(node.data)
    os.mkdir(node.data)


def run_tool(cluster: Cluster, node: Node, *arguments: str) -> None:
    code, out, err = cluster.cli(node, *arguments)
    check(code == 0, f"{arguments}: exit {code}: {out}{err}")


def save_snapshot(cluster: Cluster, node: Node) -> str:
    path = os.path.join(os.path.dirname(node.data), "saved.snapshot")
    run_tool(cluster, node, "snapshot", "save", path)
    return path


def restore(cluster: Cluster, node: Node, path: str) -> None:
    erase(node)
    run_tool(cluster, node, "snapshot", "restore", path, "--wait-for-holders=0s", "--data",
             node.data)
    cluster.restart(node)
