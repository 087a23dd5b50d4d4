"""A node serves its clients while its disk, its block device or its log file is slow."""
import os
import pathlib
import subprocess
import time

import pytest

from disk_faults import prepare_disks, slow_disks
from harness import Cluster, Node, check, wait_until
from volumes import BYTES_PER_NODE, LoopDisk, paused

LEASE = {"owner": "a", "ttl_ms": 600_000}


@pytest.mark.silence
@pytest.mark.own_core
def case_slow_follower_reads() -> str:
    """A follower with syncs of 600 ms falls behind under load. Its reads see each write."""
    with Cluster() as cluster:
        prepare_disks(cluster)
        leader, slow = cluster.leader(), cluster.followers()[0]
        keys = [f"{number:0200}" for number in range(2000)]
        with leader.api(30) as writer, slow.api(30) as reader:
            writer.take("box", **LEASE)
            slow_disks(slow)
            longest_s = 0.0
            for number in range(2):
                for _ in range(40):
                    writer.many("claim", keys, deadline_ms=20000, **LEASE)
                token = writer.take(f"box-{number}", **LEASE)["token"]
                began_s = time.monotonic()
                lease = reader.owner_of(f"box-{number}", deadline_ms=3000)
                longest_s = max(longest_s, time.monotonic() - began_s)
                check(lease["token"] == token, f"an old answer: {lease}")
            wait_until(lambda: not slow.status()["ready_voter"], "the follower says that it lags")
        pathlib.Path(slow.folder, "slow").unlink()
        cluster.wait_ready()
        cluster.digests()
    return f"the slowest read took {longest_s:.2f} s"


def check_serves_during_pause(node: Node, device: LoopDisk, volume: LoopDisk) -> None:
    with node.api(3) as api:
        for _ in range(5):  # the next journal commit now includes the log's inode
            api.take("box", **LEASE)
            time.sleep(0.02)
        with paused(device):
            other = pathlib.Path(volume.path, f"other-{time.monotonic_ns()}")
            # Creating the file may wait for the device too, which only this process can resume.
            syncer = subprocess.Popen(["sh", "-c", 'touch "$0" && sync "$0"', other])
            end_s = time.monotonic() + 4
            while time.monotonic() < end_s:
                time.sleep(0.1)
                api.renew("box", **LEASE)
            check(syncer.poll() is None, "the device did not pause")
        check(syncer.wait(30) == 0, "the other program's sync failed")


@pytest.mark.silence
def case_paused_block_device() -> None:
    """A follower's device pauses while another program syncs a file, so ext4's journal waits.
    The device is a loop device, and pauses when the file system with its image is frozen."""
    with (Cluster(ready=False) as cluster,
          LoopDisk(os.path.join(cluster.folder, "device"), 2 * BYTES_PER_NODE) as device,
          LoopDisk(os.path.join(device.path, "volume")) as volume):
        node = cluster.nodes[2]
        node.data = os.path.join(volume.path, "data")
        try:
            cluster.start()
            for _ in range(3):  # the journal must begin to wait before the next write to the log
                check_serves_during_pause(node, device, volume)
                wait_until(lambda: (node.status() or {}).get("ready_voter"), "it has caught up")
        finally:
            node.end()


@pytest.mark.silence
def case_slow_log_file() -> str:
    """Each write to the log file takes 15 ms, and 200 leases expire. A loop that waited for each
    line would write them one by one."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        check(node.stop() == 0, "the node stops")
        log, writes = pathlib.Path(node.data, "lines"), pathlib.Path(node.folder, "writes")
        node.log_path = str(log)
        node.start(traps={"TRAP_FAULT": "stall/write@1+", "TRAP_STALL_MS": "15",
                          "TRAP_COUNT": str(writes)})
        cluster.wait_ready()
        with node.api() as api:
            api.many("claim", [f"job-{number}" for number in range(200)], owner="a", ttl_ms=1000)
        before = writes.stat().st_size
        wait_until(lambda: log.read_text().count("event=lease_ended") >= 100,
                   "the log has all the lines that its rate limit allows")
        count = writes.stat().st_size - before
        check(0 < count < 50, f"the lines took {count} writes")
        check(node.stop() == 0 and "event=stopped" in node.tail(), "the last line is written")
    return f"the lines took {count} writes"


@pytest.mark.silence
def case_dev_on_slow_disks():
    """`cluster dev` forms a cluster although each write of the first node's log takes 1.2 s."""
    with Cluster(1, ready=False) as cluster:
        folder = os.path.join(cluster.folder, "dev")
        command = [cluster.program("tenure"), "cluster", "dev", "--dir", folder]
        traps = {"LD_PRELOAD": cluster.preload("disk_trap.so"), "TRAP_FOLDER": f"{folder}/1/data",
                 "TRAP_FAULT": "stall/log@1+", "TRAP_STALL_MS": "1200",
                 "ASAN_OPTIONS": "verify_asan_link_order=0"}
        try:
            done = subprocess.run([*command, "2"], env=os.environ | traps, capture_output=True,
                                  text=True, check=False)
            check(done.returncode == 0, f"exit code {done.returncode}: {done.stderr[-500:]}")
        finally:
            subprocess.run([*command, "--stop"], capture_output=True, check=False)
