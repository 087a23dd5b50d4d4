"""A full btrfs volume, where by default even overwriting a file needs free space."""
import contextlib
import os
import shutil
import subprocess
import time

from disk_faults import fill
from harness import ApiError, Cluster, Skip, check, wait_until

TTL_MS = 3_600_000


@contextlib.contextmanager
def btrfs_volume(node):
    """Yields a new volume that has the node's data directory."""
    image, volume = os.path.join(node.folder, "image"), node.data
    with open(image, "wb") as file:
        file.truncate(256 << 20)
    if not shutil.which("mkfs.btrfs"):
        raise Skip("no mkfs.btrfs; `scripts/setup --all` installs it")
    make = f"mkfs.btrfs -q {image} && mount -o loop {image} {volume}"
    made = subprocess.run(make, shell=True, capture_output=True, text=True, check=False)
    with open("/proc/filesystems", encoding="utf-8") as known:  # the mount has loaded the module
        if os.geteuid() != 0 or "btrfs" not in known.read():
            raise Skip("needs root, and btrfs in the kernel")
    check(made.returncode == 0, f"no volume: {made.stderr}")
    node.data = os.path.join(volume, "data")
    try:
        yield volume
    finally:
        node.end()
        subprocess.run(["umount", volume], check=False)


def case_full_btrfs():
    """As on ext4, the node goes on in the segments that it has allocated, and restarts."""
    with Cluster(1, ready=False, options=["--reserve", "32MiB"]) as cluster, \
            btrfs_volume(cluster.nodes[0]) as volume:
        node = cluster.nodes[0]
        cluster.start()
        wait_until(lambda: os.path.exists(f"{node.data}/reserve"), "the reserve")
        for number in range(3):  # btrfs finds more room after each commit
            fill(f"{volume}/ballast-{number}")
            subprocess.run(["sync", "-f", volume], check=True)
        granted = []
        with node.api() as api:
            for number in range(20):  # over 2 s, so that the watermark is written too
                with contextlib.suppress(ApiError):
                    api.take(f"box-{number}", owner="a", ttl_ms=TTL_MS)
                    granted.append(f"box-{number}")
                time.sleep(0.1)
        check(granted, "nothing is granted on the full volume")
        check(node.stop() == 0, "the node stops gracefully on the full volume")
        cluster.restart(node)
        check(cluster.cli(node, "renew", *granted, "--owner", "a")[0] == 0, "all leases are kept")
    return f"{len(granted)} grants and a restart"
