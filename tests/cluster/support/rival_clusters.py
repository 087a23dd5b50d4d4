"""Restores and regrowth that could leave two clusters, and the signs that one is fenced."""
import os

from api import ApiError
from forming import LEASE, configure, empty, make_secret, take, wait_formed
from harness import check, wait_until

CALLS = "as one of its members"


def status_of(node, field):
    return (node.status() or {}).get(field)


def expect_reported(cluster, node, words):
    wait_until(lambda: words in (status_of(node, "warning_two_clusters") or ""),
               f"node {node.number} reports: {words}")
    code, out, _ = cluster.cli(node, "doctor")
    check(code == 1 and "two_clusters" in out, f"doctor on node {node.number}: {out}")


def expect_fenced(cluster, node):
    expect_reported(cluster, node, "grants nothing")
    check(not node.is_ready(), f"node {node.number} is ready")
    try:
        with node.api() as api:
            outcome = api.take("fenced", **LEASE)
    except ApiError as error:
        check(error.code == "UNAVAILABLE", f"{error}")
    else:
        check(False, f"node {node.number} grants: {outcome}")


def grow_from_one(cluster):
    """The first node forms a cluster alone; the others join by token, and all three vote.
    Returns the cluster's id and the token."""
    first, *others = cluster.nodes[:3]
    configure(first, [first], make_secret(cluster))
    first.start()
    wait_formed([first])
    token = cluster.entrance(first, uses=2)
    for node in others:
        node.start(join=token)
    code, _, err = cluster.cli(first, "cluster", "set", "voters", "3")
    check(code == 0, f"cluster set: {err}")
    return wait_formed([first, *others]), token


def restore_on(cluster, nodes):
    """Forms the cluster, saves a snapshot, and restores it on these nodes, which stay down."""
    for node in cluster.nodes:
        node.start()
    wait_formed(cluster.nodes)
    take(cluster.nodes[0], "box")
    path = os.path.join(cluster.folder, "snapshot")
    code, _, err = cluster.cli(cluster.nodes[0], "snapshot", "save", path)
    check(code == 0, f"snapshot save: {err}")
    for node in nodes:
        empty(node)
        code, _, err = cluster.cli(node, "snapshot", "restore", path, "--wait-for-holders=0s",
                                   "--data", node.data)
        check(code == 0, f"snapshot restore: {err}")
