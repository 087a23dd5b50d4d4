"""What a node gives back when its clients are gone, and what the command says in rare moments."""
import os
import shutil
import subprocess

import pytest

from access_bed import metric
from harness import Cluster, TestFailure, check, wait_until
from node_process import judge_memory, memory_kib

PATIENT = {"timeout_ms": 60_000}
# The log in memory stays until the next snapshot. Its length depends on where the last one fell.
LOG_KIB_MAX = 32 * 1024


@pytest.mark.timeout(300)
def case_memory_returns() -> str:
    """Once the cluster has forgotten 300,000 ended leases, the kernel has most of the table's
    memory again. The bound allows for a whole log, so it does not show that a compacted one
    returns."""
    with Cluster(1) as cluster, cluster.nodes[0].api(70) as api:
        node = cluster.nodes[0]
        before_kib = memory_kib(node, "VmRSS:")
        for verb, params in (("renew", {"reestablish": True, "ttl_ms": 600_000}), ("release", {})):
            for owner in range(300):
                keys = [f"sandbox-{owner:04}-{number:024}" for number in range(1000)]
                api.result(verb, keys=keys, owner=f"o{owner}", **params, **PATIENT)
                api.take(f"stays-{verb}-{owner}", owner="other", ttl_ms=600_000)
        grown_kib = memory_kib(node, "VmRSS:") - before_kib
        check(cluster.cli(node, "cluster", "set", "tombstone_retention", "1s")[0] == 0, "set")
        wait_until(lambda: node.status()["tombstones"] == 0, "all are forgotten", 120, 0.2)
        most_kib = LOG_KIB_MAX + (grown_kib - LOG_KIB_MAX) // 8
        try:  # a node keeps the memory of its compacted log for up to a minute
            wait_until(lambda: memory_kib(node, "VmRSS:") - before_kib < most_kib,
                       "seven eighths of the table's memory are back", 80, 0.2)
        except TestFailure:
            judge_memory(node, memory_kib(node, "VmRSS:") - before_kib, most_kib, "no leases")
        left_kib = memory_kib(node, "VmRSS:") - before_kib
    return f"grew by {grown_kib // 1024} MiB, of which {left_kib // 1024} MiB stay"


def case_remote_waiters_hang_up() -> None:
    """A connection ends behind more waiting calls than the node's socket has room for."""
    calls = 4000
    with Cluster(1, with_api=True) as cluster, cluster.nodes[0].api() as api:
        node, token_file = cluster.nodes[0], cluster.token_file()
        api.take("k", owner="holder", ttl_ms=600_000)
        clients = [node.remote(token_file) for _ in range(3)]
        for number, client in enumerate(clients):
            for call in range(calls):
                client.send("claim", keys=["k"], owner=f"waiter-{number}-{call}", ttl_ms=5000,
                            wait_ms=55_000, **PATIENT)
            client.close()
        wait_until(lambda: metric(node, "tenure_network_connections") == 0, "all are closed")
        wait_until(lambda: metric(node, "tenure_waiting") == 0, "nobody waits")


def case_hold_tells_of_a_restore() -> None:
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        snapshot, said = (os.path.join(cluster.folder, name) for name in ("snapshot", "said"))

        def text() -> str:
            with open(said, encoding="utf-8") as file:
                return file.read()

        check(cluster.cli(node, "snapshot", "save", snapshot)[0] == 0, "the snapshot")
        with open(said, "wb") as errors, subprocess.Popen(
                [cluster.program("tenure"), "hold", "job", "--socket", node.socket_path, "--ttl",
                 "20s", "--", "sh", "-c", "echo $TENURE_TOKEN; cat"], stdin=subprocess.PIPE,
                stdout=subprocess.PIPE, stderr=errors, text=True) as hold:
            assert hold.stdout
            old = int(hold.stdout.readline())
            node.stop()
            shutil.rmtree(node.data)
            subprocess.run([cluster.program("tenure"), "snapshot", "restore", snapshot,
                            "--wait-for-holders=0s", "--data", node.data],
                           check=True, capture_output=True)
            cluster.restart(node)
            wait_until(lambda: "REESTABLISHED" in text(), "hold says so")
            with node.api() as api:
                new = api.owner_of("job")["token"]
        check(hold.returncode == 0 and new > old and text().count(f"token={new}") == 1 and
              f"TENURE_TOKEN={old}." in text(), text())


def case_limits_name_the_way_out() -> None:
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        node = cluster.nodes[0]
        for _ in range(64):
            api.retry(lambda: api.result("cluster_invite"))
        for _ in range(4):
            api.result("access_token", principal="app")
        for command, way in ((("cluster", "invite"), "`tenure cluster revoke ID`"),
                             (("access", "token", "app"), "`tenure access show`")):
            code, _, err = cluster.cli(node, *command)
            check(code != 0 and way in err and "cluster settings" not in err, f"{code}: {err}")
