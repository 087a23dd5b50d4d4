"""Stages the truncation that libraft forgets without the workaround "lost cuts"."""
import pathlib
import time

from api import ApiError
from cuts import set_cut
from harness import Cluster, Node, check, leader_of, wait_until

LEASE = {"ttl_ms": 600_000}
OPTIONS = ["--snapshot-entries", "200"]
KEY = "key"


def replace_entry_during_snapshot(cluster: Cluster) -> Node:
    """The leader is cut off while it renames a snapshot. It stores Alice's claim meanwhile, which
    the next leader replaces. Bob then holds KEY. Returns the old leader.

    The cluster needs OPTIONS and proxies."""
    for node in cluster.nodes:
        node.stop()
        # Only in `raft/` is the first rename that of a snapshot. A node also renames `peers`.
        node.start(traps={"TRAP_FOLDER": f"{node.data}/raft", "TRAP_FAULT": "stall/name@1+",
                          "TRAP_SWITCH": f"{node.folder}/slow",
                          "TRAP_COUNT": f"{node.folder}/renames"})
        cluster.wait_ready()
    old, others = cluster.leader(), cluster.followers()
    slow, renames = pathlib.Path(old.folder, "slow"), pathlib.Path(old.folder, "renames")
    slow.touch()
    with old.api() as alice:
        while not renames.exists() or renames.stat().st_size == 0:
            alice.retry(lambda: alice.take("load", owner="load", **LEASE))
        time.sleep(0.05)
        set_cut(cluster, old, True)
        alice.send("claim", key=KEY, owner="alice", deadline_ms=200, **LEASE)
        new = wait_until(lambda: leader_of(others), "a new leader")
        set_cut(cluster, old, False)
        wait_until(lambda: old.status()["term"] == new.status()["term"], "the old one follows")
    time.sleep(0.05)
    slow.unlink()
    with new.api() as bob:
        bob.retry(lambda: bob.claim(KEY, owner="bob", **LEASE))
    check(wait_until(lambda: owner_at(old), "the old leader answers") == "bob", "Alice has the key")
    time.sleep(0.05)  # its disk has the claim too
    return old


def owner_at(node: Node) -> str | None:
    """Returns KEY's owner by a linearizable read at this node, or None if there is no answer."""
    try:
        with node.api() as api:
            return (api.owner_of(KEY, deadline_ms=200) or {"owner": "nobody"})["owner"]
    except (OSError, EOFError, ApiError):
        return None
