"""Where a node cannot do what an operator wants, it says so, and the way that it names works."""
import calendar
import os
import pathlib
import shutil
import signal
import time

import pytest

from disk_faults import fill, small_disks
from harness import Cluster, check, wait_until
from node_reports import lines_of

MIB = 1 << 20


@pytest.mark.quick
def case_hangup_is_logged():
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        for count in (1, 2):
            node.process.send_signal(signal.SIGHUP)
            wait_until(lambda: len(lines_of(node, "signal_ignored")) == count, "a line in the log")
        line = lines_of(node, "signal_ignored")[0]
        check("restart the node" in line, f"the line names no way: {line}")
        check(node.is_ready(), "the node no longer serves")
        node.process.send_signal(signal.SIGHUP)
        check(node.stop() == 0, "a pending SIGHUP has changed the exit code")


@pytest.mark.quick
def case_snapshot_age():
    """The date is that of the file, so it stays out of what scripts read."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        saved, copy = (os.path.join(cluster.folder, name) for name in ("saved", "copy"))
        cluster.cli(node, "snapshot", "save", saved)
        shutil.copy(saved, copy)
        os.utime(saved, (calendar.timegm((2020, 2, 3, 4, 5, 6)),) * 2)
        code, out, err = cluster.cli(node, "snapshot", "inspect", saved)
        check(code == 0 and "ago, at 2020-02-03 04:05:06 UTC" in err, f"no date: {code} {err}")
        check(cluster.cli(node, "snapshot", "inspect", copy)[1] == out, "the reports differ")
        err = cluster.cli(node, "snapshot", "inspect", saved, "--json")[2]
        check(err == "", f"a date beside JSON: {err}")


def case_backup_without_quorum():
    """The refusal and `doctor` lead to backup.md, and a node's own snapshot restores."""
    with Cluster(3, options=["--snapshot-entries", "20"]) as cluster:
        survivor, *lost = cluster.nodes
        raft = pathlib.Path(survivor.data, "raft")
        cluster.cli(survivor, "cluster", "set", "leases_max", "4711")
        before = set(raft.glob("snapshot-*[0-9]"))
        with survivor.api() as api:
            for number in range(60):
                api.retry(lambda: api.take(f"k{number}", owner="a", ttl_ms=1000))
        wait_until(lambda: set(raft.glob("snapshot-*[0-9]")) - before, "the node has a snapshot")
        for node in lost:
            node.kill()
        wait_until(lambda: '"Without a quorum"' in cluster.cli(survivor, "doctor")[1],
                   "doctor names the way to a backup")
        saved = os.path.join(cluster.folder, "saved")
        code, _, err = cluster.cli(survivor, "snapshot", "save", saved, "--deadline", "1s")
        check(code == 3 and "raft/snapshot-*" in err, f"the refusal names no way: {code} {err}")

        shutil.copy2(max(raft.glob("snapshot-*[0-9]"), key=os.path.getmtime), saved)
        survivor.kill()
        shutil.rmtree(survivor.data)
        code, _, err = cluster.cli(survivor, "snapshot", "restore", saved, "--wait-for-holders=0s",
                                   "--data", survivor.data)
        check(code == 0, f"the copy does not restore: {err}")
        cluster.restart(survivor)
        cluster.wait_ready([survivor])
        settings = cluster.cli(survivor, "cluster", "settings")[1]
        check("4711" in settings, f"the setting is lost: {settings}")


@pytest.mark.silence
def case_room_that_ends_disk_full():
    """The warning stays a little below the room that it names, and ends at it."""
    def leave_free(mib):
        lacking = mib * MIB - shutil.disk_usage(node.data).free
        os.truncate(ballast, os.path.getsize(ballast) - lacking)

    with Cluster(1, ready=False, options=["--reserve", "64MiB"]) as cluster:
        node = cluster.nodes[0]
        ballast = os.path.join(node.data, "ballast")
        with small_disks(cluster, [node], 256 * MIB):
            cluster.start()
            wait_until(lambda: os.path.exists(os.path.join(node.data, "reserve")), "a reserve")
            node.stop()
            fill(ballast)
            leave_free(4)
            cluster.restart(node)
            warning = wait_until(lambda: node.status().get("warning_disk_full"), "a warning")
            check("128 MiB are free" in warning, f"the warning names no amount: {warning}")
            leave_free(120)
            time.sleep(3)  # several looks at the free space
            check(node.status().get("warning_disk_full"), "the warning has ended with 120 MiB free")
            leave_free(128)
            wait_until(lambda: not node.status().get("warning_disk_full"), "the warning ends")
