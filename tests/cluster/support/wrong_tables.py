"""Gives a voter a table that differs from the others', and has the cluster find it."""
import os
import time

from api import ApiError
from harness import check, wait_until
from log_file import change_entries
from node_reports import wait_for_problems

STEP = 256  # entries between two comparisons
TTL_MS = 600_000


def is_out(node):
    status = node.status()
    return bool(status) and status.get("digest_equal") is False


def voters(cluster):
    return [node for node in cluster.up() if node.status()["role"] == "voter"]


def start_and_tamper(cluster, traps=None):
    """Alice takes a key. Returns a follower, in whose log that entry then names another key."""
    with cluster.leader().api() as api:
        api.take("box-tampered", owner="alice", ttl_ms=TTL_MS)
        wait_until(lambda: sum(member.get("lag_entries") == 0 for member in api.members())
                   >= len(cluster.up()), "all have written it")
    wrong = next(node for node in voters(cluster) if node is not cluster.leader())
    wrong.kill()  # a stop would move its vote
    changed = change_entries(os.path.join(wrong.data, "raft"), b"box-tampered", b"box-tempered")
    check(changed == 1, f"{changed} entries were changed, not 1")
    wrong.start(traps=traps)
    cluster.wait_ready([wrong])
    return wrong


def append(node, count, until=lambda: False):
    """Appends that many entries, unless the condition holds first."""
    with node.api() as api:
        for _ in range(count):
            if until():
                return
            try:
                api.take("filler", owner="filler", ttl_ms=TTL_MS)
            except ApiError:
                time.sleep(0.05)


def quarantine(cluster, wrong):
    append(cluster.leader(), 2 * STEP, until=lambda: is_out(wrong))
    wait_until(lambda: wrong.status()["state"] == "quarantined", "the wrong node is found")


def name_of(node):
    """The name under which the other nodes list it."""
    with node.api() as api:
        return next(member["name"] for member in api.members() if member["self"])


def expect_counted_as_down(cluster, wrong, nodes):
    """In a cluster of three voters and no standby, these nodes name the quarantined one."""
    for node in nodes:
        wait_for_problems(cluster, node, ("quarantined", name_of(wrong), "2 of 3 voters"))
        metrics = cluster.cli_json(node, "metrics")[1]
        check((metrics["tenure_degraded"], metrics["tenure_redundancy_left"]) == (1, 0),
              f"the metrics of node {node.number}: {metrics}")
