"""For tests of HTTP clients that must keep their leases through the loss of a node."""
import contextlib

from harness import Cluster, check, free_port, wait_until
from http_api import port_of


@contextlib.contextmanager
def cluster_with_http_ports(count=3):
    """Yields nodes that keep their HTTP ports when they restart, and the URLs."""
    cluster = Cluster(count)
    for node in cluster.nodes:
        node.options += ["--http", f"127.0.0.1:{free_port()}"]
    with cluster:
        yield cluster, [f"https://localhost:{port_of(node)}" for node in cluster.nodes]


def lose_each_node(cluster, fault, await_renewal):
    for node in cluster.nodes:
        getattr(node, fault)()
        await_renewal(next(other for other in cluster.nodes if other is not node))
        (node.start if fault == "kill" else node.resume)()
        cluster.wait_ready()


def await_renewals(node, count, namespace="default"):
    """Waits until `count` leases have been renewed from now on. Returns their tokens."""
    def listed():
        with node.api() as api:
            return api.result("list", ns=namespace, stale=True)

    def renewed():
        page = listed()
        check(len(page["leases"]) == count, f"{len(page['leases'])} of {count} leases are left")
        return all(page["clock_ms"] + lease["ms_left"] - lease["ttl_ms"] > began_ms + 500
                   for lease in page["leases"]) and {lease["token"] for lease in page["leases"]}

    began_ms = listed()["clock_ms"]
    return wait_until(renewed, "the leases are renewed", 30, 0.25)
