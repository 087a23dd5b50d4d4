"""No program can end a cluster by using up its memory, even while other things go wrong."""
import os
import resource

import pytest

from api import Api
from harness import Cluster, Node, check
from memory_limits import LimitedCluster, limited_cluster
from memory_loads import (HANG_S, HOUR_MS, LEAK, META, BulkClaims, Bystander, LargeLists, Leak,
                          LeakOfOwners, LeakRenewer, Program, Scene, StalledWatchers, call, expect,
                          name_of, scene_of)
from node_reports import metric

FILL_S = 900
TRAILING_STEPS = 45  # of `LogWriter`: more bytes than a snapshot leaves in the log


def renewing_leak(cluster):
    leak = Leak(cluster, META[:256])
    return [leak, LeakRenewer(cluster, leak)]


def bulk_claims(cluster, program_count, key_count):
    programs = [BulkClaims(cluster, key_count) for _ in range(program_count)]
    with programs[0].connect() as api:
        programs[0].step(api)  # while there is room for the keys
    return programs


def stalled_watchers(cluster):
    [changes] = bulk_claims(cluster, 1, 100)
    changes.pause_s = 0.05
    return [Leak(cluster, META), changes,
            *(StalledWatchers(cluster, node) for node in cluster.nodes)]


# Each load begins with a leak, because a node with a full table has the least room for the rest.
LOADS = {
    "leak": lambda cluster: [Leak(cluster)],
    "leak_with_metadata": lambda cluster: [Leak(cluster, META)],
    "renewing_leak": renewing_leak,
    "owner_for_each_lock": lambda cluster: [LeakOfOwners(cluster)],
    "stalled_watchers": stalled_watchers,
    "bulk_claims": lambda cluster: [Leak(cluster, META), *bulk_claims(cluster, 40, 10_000)],
    "large_lists": lambda cluster: [Leak(cluster, META),
                                    *(LargeLists(cluster, node) for node in cluster.nodes)],
}


class LogWriter(Program):
    """Adds large entries to the log, and nothing to the table."""

    COMMON = {"ns": "log", "owner": "writer", "ttl_ms": HOUR_MS,
              "keys": [name_of("key", number, 200) for number in range(1000)]}

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        with self.connect() as api:
            expect("GRANTED", [call(api, "claim", **self.COMMON)])

    def step(self, api: Api) -> None:
        expect("RENEWED", [call(api, "renew", **self.COMMON)])


def leave_behind(cluster: Cluster, scene: Scene, writer: LogWriter) -> Node:
    """Kills a follower, and returns it once the others' logs no longer reach back to its own."""
    absent = cluster.followers()[0]
    absent.kill()
    scene.start(writer)
    scene.wait_for_steps(writer, TRAILING_STEPS, FILL_S)
    counts = {node: metric(node, "raft_snapshots_taken_total") for node in cluster.up()}
    scene.wait(lambda: all(metric(node, "raft_snapshots_taken_total") > count + 1
                           for node, count in counts.items()), "two snapshots", FILL_S)
    scene.stop(writer)
    return absent


def save_backup(cluster: Cluster, scene: Scene, node: Node) -> None:
    path = os.path.join(cluster.folder, "backup")

    def save():
        code, _, error = cluster.cli(node, "snapshot", "save", path, "--deadline", "1m",
                                     deadline_s=HANG_S)
        check(code in (0, 3, 4), f"snapshot save: exit {code}: {error}")
        return code == 0
    scene.wait(save, "a backup")
    os.remove(path)


def purge(cluster: Cluster, scene: Scene) -> None:
    scene.wait(lambda: cluster.cli(cluster.leader(HANG_S), "purge", "--namespace", LEAK, "--yes",
                                   "--deadline", "1m", deadline_s=HANG_S)[0] == 0, "a purge")


def play(cluster: LimitedCluster, load: str) -> str:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    bystanders = [Bystander(cluster, node) for node in cluster.nodes]
    writer = LogWriter(cluster)
    leak, *others = LOADS[load](cluster)

    def wait_for_bystanders():
        for bystander in bystanders:
            scene.wait_for_steps(bystander)

    def check_all():
        cluster.check_limits()
        for refusal in (refusal for bystander in bystanders for refusal in bystander.refusals):
            check("memory" not in refusal.text, f"another namespace was refused: {refusal}")

    with scene_of(check_all) as scene:
        scene.start(*bystanders, leak)
        scene.wait(lambda: leak.refusals, "the leak is refused", FILL_S)
        scene.start(*others)
        scene.wait(lambda: not others or any(other.step_count for other in others), "the load runs")
        wait_for_bystanders()
        full = cluster.leader(HANG_S).status()

        absent = leave_behind(cluster, scene, writer)
        absent.start()
        save_backup(cluster, scene, cluster.leader(HANG_S))
        scene.wait(lambda: absent.is_ready() and metric(absent, "raft_snapshots_installed_total"),
                   "the returning voter installs a snapshot")
        wait_for_bystanders()

        leader = cluster.leader(HANG_S)
        leader.kill()
        cluster.leader(HANG_S)
        leader.start()
        wait_for_bystanders()

        scene.stop(*others)
        step_count = leak.step_count
        purge(cluster, scene)
        scene.wait(lambda: leak.step_count > step_count + 2, "the namespace works again")
        scene.stop(leak)
        wait_for_bystanders()
    check_all()
    cluster.digests()
    figure = f"refused at {full['leases_own']} leases, a table of {full['table_bytes'] >> 20} MiB"
    check(not any(bystander.refusals for bystander in bystanders), "another namespace was refused")
    return figure


@pytest.mark.own_core
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("load", LOADS)
@pytest.mark.parametrize("limit_mib", [128, pytest.param(256, marks=pytest.mark.long_only),
                                       pytest.param(400, marks=pytest.mark.long_only),
                                       pytest.param(2048, marks=pytest.mark.long_only)])
def case_memory_overload(limit_mib, load):
    """While the table is full, a voter returns, a backup is saved and the leader is killed. No node
    is killed for its memory, other namespaces are served, and a purge ends the refusals."""
    with limited_cluster(limit_mib) as cluster:
        return play(cluster, load)


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.timeout(300)
def case_memory_leak():
    """The load of `memory_overload` that takes the least time."""
    with limited_cluster(128) as cluster:
        return play(cluster, "leak_with_metadata")
