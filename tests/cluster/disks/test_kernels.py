"""Kernels and file systems that refuse newer calls and flags: gVisor, NFS, FUSE, seccomp."""
import os
import subprocess

import pytest

from harness import Cluster, Skip, check, wait_until
from snapshot_files import snapshots_of, write_entries

EVERYTHING = ("pwritev2,io_uring,kaio,o_tmpfile,o_direct,link,fallocate,rename_flags,statx,pidfd,"
              "close_range,after_3_17")
# A shared glibc cannot start a thread or check access after EPERM; only the static programs can.
OLD_ENGINE = "after_3_17_eperm" + ("" if os.environ.get("TENURE_STATIC") else ",clone3,faccessat2")
KERNELS = (EVERYTHING, OLD_ENGINE, "rwf_dsync", "o_tmpfile", "o_direct", "rename_flags",
           "close_range")
# The umask takes bits of this mode away, so the node must set it after it has made the socket.
OPTIONS = ["--reserve", "1MiB", "--snapshot-entries", "16", "--socket-mode", "0666"]


def refusing(cluster, refused):
    """What begins a command that runs on such a kernel."""
    prefix = [cluster.program("refusing_kernel"), refused]
    if subprocess.run([*prefix, "/bin/true"], check=False).returncode == 77:
        raise Skip("this kernel has no seccomp filters")
    return prefix


def run_tenure(cluster, node, *arguments):
    done = subprocess.run([*node.prefix, cluster.program("tenure"), *arguments], text=True,
                          env={**os.environ, "TENURE_SOCKET": node.socket_path},
                          capture_output=True, timeout=30, check=False)
    check(done.returncode == 0,
          f"{node.prefix[1]}: {' '.join(arguments)}: exit {done.returncode}: {done.stderr}")


def expect_all_works(refused):
    with Cluster(1, options=OPTIONS, ready=False) as cluster:
        node = cluster.nodes[0]
        node.prefix = refusing(cluster, refused)
        cluster.start()
        write_entries(node, 40)
        wait_until(lambda: snapshots_of(node), f"{refused}: a snapshot is stored", 10)
        run_tenure(cluster, node, "hold", "job", "--", "true")
        run_tenure(cluster, node, "snapshot", "save", f"{cluster.folder}/backup")
        with node.api() as api:
            token = api.take("last", owner="a", ttl_ms=600000)["token"]
        node.kill()
        run_tenure(cluster, node, "cluster", "recover", "--data", node.data, "--yes-i-know",
                   "--wait-for-holders=0s")
        cluster.restart(node)
        with node.api() as api:
            check(api.owner_of("last")["token"] == token, f"{refused}: the last grant is kept")


def expect_failure(refused):
    """A log that can't be written in any way ends the node, and the reason is in words."""
    with Cluster(1, options=["--reserve", "1MiB"]) as cluster:
        node = cluster.nodes[0]
        check(node.stop() == 0, "stops")
        node.prefix = refusing(cluster, refused)
        node.start()
        wait_until(lambda: node.process.poll() is not None, f"{refused}: the node ends")
        check("a write to the log failed: Input/output error" in node.tail(1), node.tail(1))


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.rounds(2, long=7)
def case_refusing_kernel(rounds):
    """Log, snapshots, `hold`, backup, recovery and restart work without what is refused."""
    os.umask(0o022)
    for refused in KERNELS[:rounds]:
        expect_all_works(refused)
    expect_failure("pwritev2,pwritev")
    return f"{len(KERNELS[:rounds])} kernels"
