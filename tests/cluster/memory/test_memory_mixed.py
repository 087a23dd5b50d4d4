"""Voters that differ in their release or their memory keep equal tables and settings.

The limits here are set by the option `memory`, and are small so that they are soon reached. The
kernel would kill a voter whose limit the majority does not share.
"""
import contextlib
import itertools

import pytest

import release
from api import Api
from harness import Cluster, check
from memory_loads import HANG_S, META, Leak, Locker, Program, call, scene_of
from node_reports import id_of

SMALL = ["--memory", "48MiB"]
SMALL_BUDGET_LEN = 24 << 20


class Operator(Program):
    """Changes each of the settings that the leader lowers to forget, and reads all of them back."""

    pause_s = 0.02

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.changes = itertools.chain.from_iterable(
            ({"tombstone_retention_ms": 600_000 + number}, {"departures_max": 1024 - number % 100})
            for number in itertools.count(1))
        with self.connect() as api:
            self.settings = call(api, "cluster_settings")["fields"]
        self.change = None  # It is repeated until the cluster has confirmed it.

    def step(self, api: Api) -> None:
        if self.change is None:
            self.check_settings(api)
            self.change = next(self.changes)
        call(api, "cluster_set", settings=self.change)
        self.settings.update(self.change)
        self.change = None
        self.check_settings(api)

    def check_settings(self, api: Api) -> None:
        found = call(api, "cluster_settings")["fields"]
        check(found == self.settings, f"the settings are {found}, not {self.settings}")


@contextlib.contextmanager
def mixed_cluster(kinds):
    """The first voter leads. An old voter is a small one of the previous release."""
    with Cluster(3, ready=False) as cluster:
        for node, kind in zip(cluster.nodes, kinds):
            if kind != "large":
                node.options += SMALL
            if kind == "old":
                node.program = f"{release.build(release.LAST)}/tenured"
        cluster.start()
        yield cluster


def make_leader(cluster, scene, node):
    def transfer():
        if cluster.leader(HANG_S) is node:
            return True
        cluster.cli(node, "cluster", "transfer", id_of(node), deadline_s=HANG_S)
        return False
    scene.wait(node.is_ready, f"node {node.number} is ready")
    scene.wait(transfer, f"node {node.number} leads")


def wait_for_forgetting(cluster, scene, locker):
    """Nothing ends by age within a case, so only forgetting makes the tombstones fewer."""
    counts = [0]

    def has_forgotten():
        counts.append((cluster.leader(HANG_S).status() or {}).get("tombstones", counts[-1]))
        return counts[-1] < counts[-2]
    scene.wait(has_forgotten, "tombstones are forgotten")
    scene.wait_for_steps(locker)


@pytest.mark.own_core
@pytest.mark.rounds(3, long=30)
@pytest.mark.timeout(900)
@pytest.mark.parametrize("kinds", ["small-small-old", "small-old-old", "small-small-large"])
def case_memory_mixed_voters(kinds, rounds):
    """An operator changes settings while the leader forgets, and is killed. Each voter leads."""
    with mixed_cluster(kinds.split("-")) as cluster, scene_of() as scene:
        lockers = [Locker(cluster), Locker(cluster, owner_count=40)]
        operator = Operator(cluster)
        scene.start(operator, *lockers)
        for number in range(rounds):
            node = cluster.nodes[number % 3]
            make_leader(cluster, scene, node)
            wait_for_forgetting(cluster, scene, lockers[0])
            scene.wait_for_steps(lockers[1], 4)
            scene.wait_for_steps(operator)
            node.kill()
            cluster.leader(HANG_S)
            node.start()
        scene.wait_for_steps(operator)
        scene.stop(operator, *lockers)
        cluster.wait_ready(deadline_s=HANG_S)
        cluster.digests()
        for node in cluster.nodes:
            with node.api(HANG_S) as api:
                operator.check_settings(api)
        refusals = [refusal for locker in lockers for refusal in locker.refusals]
        check(not refusals, f"a right program was refused: {refusals[:1]}")
        return (f"{sum(locker.count_locks() for locker in lockers)} locks, "
                f"{operator.step_count} changes of settings")


@pytest.mark.timeout(300)
def case_memory_one_small_voter():
    """It sets no limit for the others, and hands over once the table outgrows its budget."""
    with mixed_cluster(["small", "large", "large"]) as cluster, scene_of() as scene:
        small, leak = cluster.nodes[0], Leak(cluster, META)
        leak.pause_s = 0.1
        check(cluster.leader() is small, "the small voter does not lead")
        scene.start(leak)
        scene.wait(lambda: leak.refusals or
                   leak.step_count * Leak.BATCH * len(META) > SMALL_BUDGET_LEN, "a large table")
        scene.stop(leak)
        check(not leak.refusals, f"one small voter caused a refusal: {leak.refusals[:1]}")
        scene.wait(lambda: cluster.leader(HANG_S) is not small, "the small voter hands over", 60)
        cluster.digests()


@pytest.mark.timeout(300)
@pytest.mark.parametrize("kinds", ["large-small-small", "small-small-large"])
def case_memory_two_small_voters(kinds):
    """Their budget holds, whoever leads."""
    with mixed_cluster(kinds.split("-")) as cluster, scene_of() as scene:
        leak = Leak(cluster, META)
        scene.start(leak)
        scene.wait(lambda: leak.refusals or
                   leak.step_count * Leak.BATCH * len(META) > SMALL_BUDGET_LEN, "a refusal")
        scene.stop(leak)
        check(leak.refusals, "the table has outgrown the budget of the majority")
        check("Largest namespaces: leak" in leak.refusals[0].text, f"no name in {leak.refusals[0]}")
        cluster.digests()
