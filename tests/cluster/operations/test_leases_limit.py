"""A namespace that leaks leases leaves room for the others, and `doctor` names it."""
import os
import shutil

import pytest

import release
from harness import Cluster, check, wait_until
from leaks import HOUR_MS
from node_reports import metric, wait_for_problems

NEW = {"leases_max": 1_100_000, "leases_per_namespace_max": 1_000_000}
OLD = {"leases_max": 1_000_000, "leases_per_namespace_max": 0}


def limits_of(node):
    with node.api(30) as api:
        fields = api.result("cluster_settings")["fields"]
    return {name: fields[name] for name in NEW}


def fill(node, ns, numbers):
    with node.api(60) as api:
        for start in range(0, len(numbers), 5000):
            keys = [str(number) for number in numbers[start:start + 5000]]
            outcomes = api.many("claim", keys, ns=ns, owner="filler", ttl_ms=HOUR_MS)
            check(all("token" in outcome for outcome in outcomes), outcomes[-1])


def command(cluster, *words):
    code, _, error = cluster.cli(cluster.nodes[0], *words)
    check(code == 0, error)


def claim(cluster, ns):
    """Returns the exit code and the error of a claim of a new key."""
    code, _, error = cluster.cli(cluster.nodes[0], "claim", "new", "--namespace", ns,
                                 "--owner", "me", "--ttl", "1m")
    return code, error


@pytest.mark.timeout(300)
@pytest.mark.parametrize("count", [100, pytest.param(1_000_000, marks=pytest.mark.long_only)])
def case_leases_limit_of_a_namespace(count):
    """Only the full namespace is refused, and the command in its error ends that."""
    with Cluster(1, ["--voters=1"]) as cluster:
        [node] = cluster.nodes
        check(limits_of(node) == NEW, limits_of(node))
        if count != NEW["leases_per_namespace_max"]:
            command(cluster, "cluster", "set", "leases_per_namespace_max", str(count))
        fill(node, "large", range(count * 9 // 10 - 1))
        check(metric(node, "warning_leases_limit") == 0, "a warning below nine tenths")
        fill(node, "large", range(count * 9 // 10 - 1, count))
        wait_for_problems(cluster, node, ("leases_limit", f"large ({count} leases)"))
        check(claim(cluster, "other")[0] == 0, "another namespace is refused")
        code, error = claim(cluster, "large")
        remedy = "cluster set leases_per_namespace_max N leases_max M"
        check(code == 3 and f"`tenure {remedy}`" in error, f"{code}: {error}")
        numbers = {"N": str(2 * count), "M": str(3 * count)}
        command(cluster, *(numbers.get(word, word) for word in remedy.split()))
        check(claim(cluster, "large")[0] == 0, "the remedy does not help")
        wait_for_problems(cluster, node)


def case_leases_limit_spares_a_quota():
    with Cluster(1, ["--voters=1"]) as cluster:
        [node] = cluster.nodes
        command(cluster, "cluster", "set", "leases_per_namespace_max", "100")
        fill(node, "large", range(100))
        wait_for_problems(cluster, node, ("leases_limit",))
        command(cluster, "access", "quota", "large", "--leases", "100")
        wait_for_problems(cluster, node)


def case_leases_limit_of_an_older_cluster():
    """It keeps its settings through an upgrade and a restore, and `doctor` names the new one."""
    with Cluster(1, ["--voters=1"], ready=False) as cluster:
        [node] = cluster.nodes
        program, node.program = node.program, f"{release.build(release.LAST)}/tenured"
        cluster.start()
        node.stop(20)
        node.program = program
        cluster.restart(node)
        cluster.wait_ready([node])
        check(limits_of(node) == OLD, limits_of(node))

        saved = os.path.join(cluster.folder, "saved")
        command(cluster, "snapshot", "save", saved)
        node.kill()
        shutil.rmtree(node.data)
        command(cluster, "snapshot", "restore", saved, "--wait-for-holders=0s", "--data", node.data)
        cluster.restart(node)
        cluster.wait_ready([node])
        check(limits_of(node) == OLD, limits_of(node))

        command(cluster, "cluster", "set", "leases_max", "200")
        for ns, count in ("a", 1), ("b", 20), ("c", 100), ("d", 15), ("e", 50):
            wait_until(lambda n=ns: claim(cluster, n)[0] == 0, "the grace of the restore ends")
            fill(node, ns, range(count - 1))
        advice = wait_for_problems(cluster, node, (
            "leases_limit", "has 186 leases", "one namespace can take them all",
            "c (100 leases), e (50 leases), b (20 leases)."))
        check("leases_per_namespace_max M`" in advice["leases_limit"], advice)


@pytest.mark.parametrize("old_count", [1, 2])
def case_leases_limit_in_a_mixed_bootstrap(old_count):
    """The first leader's entry decides, and the previous release applies it alike."""
    with Cluster(3, ready=False) as cluster:
        for node in cluster.nodes[-old_count:]:
            node.program = f"{release.build(release.LAST)}/tenured"
        cluster.start()
        check(all(limits_of(node) == NEW for node in cluster.nodes), "the limits differ")
        cluster.digests()
