"""The cluster becomes what it is told to be: settings that decide who votes."""
import pytest

from harness import Cluster, check, wait_until
from write_load import Load, check_present

# What is asked for, and how many voters and standbys five nodes then are.
DESIGNS = (
    (("voters", "5"), 5, 0),
    (("voters", "3", "standbys", "1"), 3, 1),
    (("voters", "1", "standbys", "0"), 1, 0),
    (("standbys", "2"), 1, 2),
    (("voters", "3"), 3, 2),
)


@pytest.mark.timeout(180)
def case_design():
    """Voters and standbys follow `cluster set` on any node; no acknowledged lease is lost."""
    with Cluster(5) as cluster:
        expect_roles(cluster, 3, 2)
        loads = [Load(node, f"load-{node.number}") for node in cluster.nodes[:2]]
        for load in loads:
            load.start()
        for number, (words, voters, standbys) in enumerate(DESIGNS):
            node = cluster.nodes[number]
            code, out, err = cluster.cli(node, "cluster", "set", *words)
            check(code == 0, f"cluster set {' '.join(words)}: exit {code}: {out}{err}")
            expect_roles(cluster, voters, standbys)
        for load in loads:
            load.end()
        for load in loads:
            check_present(load, 0)
        holders = [node for node in cluster.nodes if node.status()["role"] in ("voter", "standby")]
        check(len(holders) == 5, f"{len(holders)} nodes have the table")
        cluster.digests()
    return f"{len(DESIGNS)} designs"


def expect_roles(cluster, voters, standbys):
    """Each node says of itself what it is, and the leader counts the same."""
    def counted():
        roles = [(node.status() or {}).get("role") for node in cluster.nodes]
        return (roles.count("voter"), roles.count("standby")) == (voters, standbys)
    wait_until(counted, f"{voters} voters and {standbys} standbys", deadline_s=60)
    with cluster.leader().api() as api:
        roles = [member["role"] for member in api.members()]
    check((roles.count("voter"), roles.count("standby")) == (voters, standbys), f"{roles}")
