"""Disks that are small or slow, and a way to fill them."""
import contextlib
import os
import pathlib
import subprocess

from harness import check, wait_until
from node_start import unshare


def prepare_disks(cluster, sync_ms=600):
    """Restarts each node on a disk that slow_disks() can slow down."""
    for node in cluster.nodes:
        check(node.stop() == 0, f"node {node.number} stops")
        node.start(traps={"TRAP_FAULT": "stall/log,sync@1+", "TRAP_STALL_MS": str(sync_ms),
                          "TRAP_SWITCH": f"{node.folder}/slow",
                          "TRAP_COUNT": f"{node.folder}/syncs"})
        cluster.wait_ready()


def slow_disks(*nodes):
    """From now on each sync of these nodes is slow, whether of the log or of a vote."""
    for node in nodes:
        pathlib.Path(node.folder, "slow").touch()
    wait_until(lambda: all(os.path.getsize(f"{node.folder}/syncs") > 1 for node in nodes),
               "a slow sync has ended")


@contextlib.contextmanager
def small_disks(cluster, nodes, length):
    """Meanwhile the data directories of these nodes are file systems of that many bytes."""
    unshare("--mount")  # skips where nothing can be mounted
    mounted = []
    try:
        for node in nodes:
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={length}", "tmpfs", node.data],
                           check=True)
            mounted.append(node.data)
        yield
    finally:
        for node in cluster.nodes:
            node.end()
        for data in mounted:
            subprocess.run(["umount", data], check=False)


def fill(path):
    """Writes zeroes until the file system is full."""
    with open(path, "wb", buffering=0) as file:
        block = bytes(1 << 20)
        try:
            while True:
                file.write(block)
        except OSError:
            block = bytes(4096)
        try:
            while True:
                file.write(block)
        except OSError:
            return
