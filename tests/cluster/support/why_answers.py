"""Asks why a lock is stuck or lost, also beside nodes of older releases."""
import time

from harness import Cluster, Node, check, check_time, wait_until
from sidecar_links import wait_links

LONG = {"ttl_ms": 600_000}


def ask(node, method, **parameters):
    with node.api() as api:
        return api.retry(lambda: api.result(method, **parameters))


def why(node, key, **parameters):
    """An answer to which every member has contributed, which a busy machine may need to repeat."""
    def whole():
        answer = ask(node, "describe", key=key, why=True, **parameters)
        return not noted(answer, "silent") and answer
    return wait_until(whole, "all members answer")


def noted(answer, cause):
    return [note for note in answer["notes"] if note["cause"] == cause]


def columns(rows, *names):
    return [tuple(row.get(name) for name in names) for row in rows]


def with_names(cluster):
    for node in cluster.nodes:
        node.options += ["--name", f"n{node.number}"]
    return cluster


def add_sidecar(cluster):
    token = ask(cluster.leader(), "cluster_invite", ephemeral=True)["fields"]["join_token"]
    node = Node(cluster, len(cluster.nodes) + 1)
    node.options = ["--ephemeral", "--name", f"n{node.number}"]
    node.api_port = None
    cluster.nodes.append(node)
    node.start(join=token)
    cluster.wait_ready([node])
    return node


def beside_older_nodes(old_program):
    cluster = with_names(Cluster(3))
    old, new, _ = cluster.nodes
    old.program = cluster.nodes[2].program = old_program
    with cluster:
        sidecar, longest_s = add_sidecar(cluster), 0
        wait_links([sidecar], 3)  # Under an older leader, it asks the members that it is linked to.
        ask(sidecar, "claim", key="k", owner="a", **LONG)
        for leader in (old, new):
            wait_until(lambda: cluster.cli(old, "cluster", "transfer", f"n{leader.number}") and
                       cluster.leader() is leader, "the transfer")
            for node in (new, sidecar):
                began = time.monotonic()
                answer = why(node, "k")
                longest_s = max(longest_s, time.monotonic() - began)
                check(sorted(columns(noted(answer, "older"), "node")) == [("n1",), ("n3",)] and
                      columns(answer["callers"], "node") == [("n4",)], answer)
        check("notes" not in ask(old, "describe", key="k", why=True), "an older node has rows")
        check_time(longest_s < 1, f"an answer took {longest_s} s")
        return f"the slowest answer took {longest_s * 1000:.0f} ms"


def beside_a_node_without_pid_namespaces(old_program):
    """Each release shows the other's clients, and the older one ignores the namespace."""
    cluster = with_names(Cluster(3, with_api=True))
    old, new, _ = cluster.nodes
    old.program = old_program
    with cluster:
        token = cluster.token_file()
        for home, key, namespace in (old, "old", None), (new, "new", 99):
            with home.remote(token) as api:
                api.take(key, owner="a", client_pid=7, client_pid_namespace=99, **LONG)
            for node, shown in (old, None), (new, namespace):
                answer = why(node, key)
                check(columns(answer["callers"], "pid", "pid_namespace") == [(7, shown)], answer)
