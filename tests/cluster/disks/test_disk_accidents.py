"""Files that are damaged or removed under a running node, and work on them that keeps failing."""
import glob
import os
import shutil
import time

import pytest

from api import ApiError
from harness import Cluster, check, wait_until
from log_damage import flip
from node_reports import metric
from snapshot_files import TTL_MS, expect_warning, log_of, snapshots_of, write_entries

OPTIONS = ["--reserve", "1MiB", "--snapshot-entries", "300"]
PAST_TRAILING = 700  # entries after which the log of before is gone


def write_past_snapshot(node):
    """Stops right behind a snapshot, so that no other is due for long."""
    write_entries(node, PAST_TRAILING)
    stored = metric(node, "raft_snapshots_taken_total")
    while metric(node, "raft_snapshots_taken_total") == stored:
        write_entries(node, 5)
    wait_until(lambda: len(snapshots_of(node)) == 2, "old snapshots are removed")


def remove_all_snapshots(path):
    for name in glob.glob(os.path.join(os.path.dirname(path), "snapshot-*")):
        os.unlink(name)


SNAPSHOT_DAMAGES = {
    "a flipped bit": lambda path: flip(path, os.path.getsize(path) // 2, 3),
    "all removed": remove_all_snapshots,
    "a flipped bit in .meta": lambda path: flip(f"{path}.meta", 40, 0),
    "the newest removed": os.unlink,
    "cut in half": lambda path: os.truncate(path, os.path.getsize(path) // 16 * 8),
    "emptied": lambda path: os.truncate(path, 0),
    "a flipped bit in the version": lambda path: flip(path, 5, 1),
    ".meta emptied": lambda path: os.truncate(f"{path}.meta", 0),
}


@pytest.mark.quick
@pytest.mark.parametrize("what", [what for what in SNAPSHOT_DAMAGES if "removed" not in what])
def case_damaged_older_snapshot(what):
    """The node starts from the newer snapshot, removes the older one, and says so."""
    with Cluster(1, options=["--snapshot-entries", "16", "--reserve", "1MiB"]) as cluster:
        node = cluster.leader()
        write_entries(node, 50)
        wait_until(lambda: len(snapshots_of(node)) >= 2, "two snapshots")
        check(node.stop() == 0, "stops")
        older = snapshots_of(node)[-2]
        SNAPSHOT_DAMAGES[what](older)
        node.start()
        wait_until(lambda: node.process.poll() is not None or node.is_ready(), "it starts or ends")
        check(node.process.poll() is None, f"it has ended: {node.tail(1)}")
        said = f"removed {os.path.basename(older)}: this older snapshot is damaged"
        check(said in log_of(node), log_of(node))
        check(not glob.glob(f"{older}*"), "the damaged snapshot is still there")
        with node.api() as api:
            check(api.result("count")["count"] == 50, "leases are lost")


@pytest.mark.rounds(2, long=8)
@pytest.mark.timeout(180)
def case_damaged_snapshot(rounds):
    """The leader replaces its damaged snapshot, says so, and the follower gets the new one."""
    damages = list(SNAPSHOT_DAMAGES.items())[:rounds]
    with Cluster(3, options=OPTIONS) as cluster:
        for what, damage in damages:
            away = cluster.followers()[0]
            away.kill()
            leader = cluster.leader()
            write_past_snapshot(leader)
            damage(snapshots_of(leader)[-1])
            away.start()
            wait_until(lambda away=away: away.process.poll() is not None or
                       (away.is_ready() and metric(away, "raft_snapshots_installed_total")),
                       f"{what}: the follower installs a snapshot")
            check(away.process.poll() is None, f"{what}: the follower died: {away.tail(1)}")
            cluster.digests()
            check(metric(away, "raft_snapshots_rejected_total") == 0, f"{what}: it was sent")
            check(metric(leader, "raft_snapshots_damaged_total") >= 1, f"{what}: not counted")
            expect_warning(cluster, leader, "snapshot_damaged", "replaced from memory")
            check(leader.stop() == 0, "the leader stops")
            cluster.restart(leader)  # which it would refuse with the damaged file
    return f"{len(damages)} kinds of damage cost no follower"


def in_raft(node, pattern):
    return sorted(glob.glob(os.path.join(node.data, "raft", pattern)))


def replace_by_copy(path):
    shutil.copytree(path, f"{path}.copy")
    os.rename(path, f"{path}.old")
    os.rename(f"{path}.copy", path)


def truncate_known(node, paths, length):
    """Truncates files that the node has had the time to look at: it scans four times a second."""
    for _ in range(8):
        write_entries(node, 1)
        time.sleep(0.1)
    for path in paths:
        os.truncate(path, length)


LOSSES = {
    "rm -r": lambda node: shutil.rmtree(node.data, ignore_errors=True),
    "the open segment": lambda node: os.unlink(in_raft(node, "open-*")[0]),
    "the open segments emptied": lambda node: truncate_known(node, in_raft(node, "open-*"), 0),
    "the open segment cut": lambda node: truncate_known(node, in_raft(node, "open-*")[:1], 64),
    "a closed segment cut": lambda node: truncate_known(node, in_raft(node, "0*")[-1:], 64),
    "metadata emptied": lambda node: truncate_known(node, in_raft(node, "metadata1"), 0),
    "replaced": lambda node: replace_by_copy(node.data),
    "renamed": lambda node: os.rename(node.data, f"{node.data}.old"),
    "raft replaced": lambda node: replace_by_copy(os.path.join(node.data, "raft")),
    "identity": lambda node: os.unlink(os.path.join(node.data, "identity")),
    "lock": lambda node: os.unlink(os.path.join(node.data, "lock")),
    "watermark": lambda node: os.unlink(os.path.join(node.data, "watermark")),
    "metadata": lambda node: os.unlink(in_raft(node, "metadata1")[0]),
    "a closed segment": lambda node: os.unlink(in_raft(node, "0*")[0]),
}


def has_ended(node, busy):
    if busy:
        try:
            with node.api(1.0) as api:
                api.take("box", owner="a", ttl_ms=TTL_MS)
        except ApiError:
            pass
    return node.process.poll() is not None


@pytest.mark.rounds(6, long=14)
def case_removed_files(rounds):
    """A node that loses its files stops within seconds, busy or idle, and says which."""
    plays = [(what, True) for what in LOSSES][:rounds] + [("rm -r", False)]
    for what, busy in plays:
        with Cluster(1, options=["--reserve", "1MiB"]) as cluster:
            node = cluster.nodes[0]
            if what.startswith("a closed segment"):  # which the watermark has to know of
                check(node.stop() == 0, "stops")
                cluster.restart(node)
            if busy:
                write_entries(node, 3)
            LOSSES[what](node)
            wait_until(lambda node=node, busy=busy: has_ended(node, busy),
                       f"{what}: the node stops", 8, pause_s=0.05)
            check(node.process.returncode == 4 and "are gone" in node.tail(1),
                  f"{what}: exit {node.process.returncode}: {node.tail(1)}")
    return f"{len(plays)} losses each stopped the node with a reason"


def block(node, name):
    """A folder stands where the file is to be made."""
    path = os.path.join(node.data, name)
    os.mkdir(path)
    return path


def expect_end_of_warning(node, name):
    wait_until(lambda: metric(node, f"warning_{name}") == 0, f"{name} ends")


def case_retried_work():
    """Work that fails again and again is a warning with its reason, until it succeeds."""
    with Cluster(1, options=["--reserve", "1MiB", "--snapshot-entries", "32"]) as cluster:
        node = cluster.nodes[0]
        obstacle = block(node, "raft/tmp-snapshot")
        write_entries(node, 40)
        expect_warning(cluster, node, "snapshot_failing", "Is a directory")
        check(metric(node, "raft_snapshots_taken_total") == 0, "counts what was not stored")
        next_segment = block(node, "raft/open-4")
        os.rmdir(obstacle)
        expect_end_of_warning(node, "snapshot_failing")
        check(metric(node, "raft_snapshots_taken_total") >= 1 and snapshots_of(node), "stored")

        write_entries(node, 2)  # the snapshot has closed a segment
        expect_warning(cluster, node, "disk_retrying", "a log segment fails")
        os.rmdir(next_segment)
        expect_end_of_warning(node, "disk_retrying")

        obstacle = block(node, "raft/snapshot-1-1-1")
        block(node, "raft/snapshot-1-1-1.meta")
        write_entries(node, 70)
        expect_warning(cluster, node, "disk_retrying", "old files could not be removed")
        os.rmdir(obstacle)
        os.rmdir(f"{obstacle}.meta")
        write_entries(node, 40)
        expect_end_of_warning(node, "disk_retrying")

        check(node.stop() == 0, "stops")
        obstacle = block(node, "peers.tmp")
        cluster.restart(node)
        expect_warning(cluster, node, "file_unwritten", "Is a directory")
        os.rmdir(obstacle)
        expect_end_of_warning(node, "file_unwritten")
    return "snapshots, segments, old files and small files"
