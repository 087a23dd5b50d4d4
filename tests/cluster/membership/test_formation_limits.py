"""Beyond its assumptions, --bootstrap-expect can make a second cluster that grants. These cases
play the counterexamples of tests/spin/bootstrap.searches, to show that the model is right there."""
import os
import shutil

from forming import empty, log_of, take, voters
from harness import check, wait_until

# The node stores one bootstrap record and goes on answering, but it cannot start Raft.
ACCEPTS_ONLY = {"TRAP_FROM": "charter.tmp", "TRAP_FAULT": "enospc/make@2+"}


def grant_box(cluster, members):
    """Has these nodes grant the key `box`, and returns the id of their cluster."""
    cluster.wait_ready(members)
    take(members[0], "box")
    return members[0].status()["cluster_id"]


def case_formation_survivor_never_started():
    """Both members lose their disks before the third node has started, so a new cluster forms."""
    with voters() as cluster:
        *members, late = cluster.nodes
        for node in members:
            node.start()
        late.start(traps=ACCEPTS_ONLY)
        old_id = grant_box(cluster, members)
        late.kill()
        for node in members:
            empty(node)
        for node in cluster.nodes:
            node.start()
        check(grant_box(cluster, cluster.nodes) != old_id, "the old cluster is back")


def case_formation_old_disk_returns():
    """The only disk that started one record comes back before all nodes have started the next."""
    with voters() as cluster:
        first, second, third = cluster.nodes
        first.start()
        second.start(traps=ACCEPTS_ONLY)
        third.start(traps=ACCEPTS_ONLY)
        wait_until(lambda: "event=bootstrap_started" in log_of(first), "the first node starts")
        for node in cluster.nodes:
            node.kill()
        old_disk = os.path.join(cluster.folder, "old-disk")
        shutil.copytree(first.data, old_disk)
        empty(first)

        first.start()
        second.start()
        third.start(traps=ACCEPTS_ONLY)
        later_id = grant_box(cluster, [first, second])

        first.kill()
        third.kill()
        shutil.rmtree(first.data)
        os.rename(old_disk, first.data)
        first.start()
        wait_until(first.status, "the first node answers")
        second.kill()  # or its record could reach the third node first
        third.start()
        check(grant_box(cluster, [first, third]) != later_id, "they are in the later cluster")
