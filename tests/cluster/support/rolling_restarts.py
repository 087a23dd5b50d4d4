"""Servers with sidecars beside them, all joined by token, and restarts as upgrading.md has them."""
import contextlib

from api import ApiError
from forming import OPTIONS
from harness import Cluster, check, wait_until


def start_fleet(cluster, server_count=3):
    """Starts the servers first, so that they have the votes. Returns the servers and the others."""
    servers, sidecars = cluster.nodes[:server_count], cluster.nodes[server_count:]
    cluster.start(servers)
    for node in sidecars:
        node.start(join=cluster.entrance(servers[0]))
        wait_until(node.is_member, f"node {node.number} is a member")
    wait_until(lambda: len(with_role(cluster, "standby")) == min(len(sidecars), 2), "the standbys")
    cluster.wait_ready()
    return servers, sidecars


@contextlib.contextmanager
def fleet(server_count=3, sidecar_count=2, **keywords):
    with Cluster(server_count + sidecar_count, OPTIONS, ready=False, **keywords) as cluster:
        yield cluster, *start_fleet(cluster, server_count)


def with_role(cluster, role):
    """The nodes that have this role in the leader's configuration, whether they run or not."""
    def members():
        with contextlib.suppress(ApiError), cluster.leader().api() as api:
            return api.members()
        return None
    addresses = {member["address"] for member in wait_until(members, "the members")
                 if member["role"] == role}
    return [node for node in cluster.nodes if node.address in addresses]


def numbers(nodes):
    return [node.number for node in nodes]


def expect_voters(cluster, nodes):
    found, expected = numbers(with_role(cluster, "voter")), sorted(numbers(nodes))
    check(found == expected, f"the voters are the nodes {found}, and not {expected}")


def await_voters(cluster, nodes):
    wait_until(lambda: set(with_role(cluster, "voter")) == set(nodes),
               f"the voters are the nodes {numbers(nodes)}", 30, pause_s=0.1)


def await_redundant(node):
    code, out, err = node.cluster.cli(node, "status", "--ready", "--redundant", "--wait=40s",
                                      deadline_s=60)
    check(code == 0, f"node {node.number}: --redundant exits with {code}: {out}{err}")


def stop(node):
    check(node.stop() == 0, f"node {node.number} stops gracefully")


def restart_in_turn(nodes):
    for node in nodes:
        stop(node)
        node.start()
        await_redundant(node)
