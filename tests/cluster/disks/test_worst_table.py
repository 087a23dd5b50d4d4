"""The largest table that the limits admit is served, copied and restored.

`rounds` is the limit of leases and of tombstones. The long count is their default: that run needs
an optimised build, 20 GiB of memory and 40 GiB of disk.
"""
import contextlib
import os
import resource
import shutil
import subprocess
import threading
import time

import pytest

from api import ApiError
from harness import Cluster, check, equal_digests, wait_until
from node_process import memory_kib
from node_reports import metric

NS = "n" * 64
DAY_MS = 86_400_000
PATIENCE_S = 600.0
LEASE = {"ns": NS, "ttl_ms": DAY_MS}
CONTENT = {"meta": b"m" * 1024, "identity": b"i" * 32}
LARGE_OWNER = "large".ljust(255, "o")
KEYS_MAX = 10_000


def key(number):
    return f"{number:09}".ljust(512, "k")


def owner(number):
    return f"{number:09}".ljust(255, "o")


def call(node, method, **parameters):
    """For calls that may be repeated. A node can pause for longer than a call may wait."""
    with node.api(PATIENCE_S) as api:
        return api.retry(lambda: api.result(method, deadline_ms=60_000, **parameters), PATIENCE_S)


def take_each(node, numbers, **parameters):
    """Even a small table takes a thousand log entries, so that the log is compacted."""
    size = max(1, len(numbers) // 1000)
    with node.api(PATIENCE_S) as api:
        for first in range(0, len(numbers), size):
            batch = numbers[first:first + size]
            for number in batch:
                api.send("take", key=key(number), owner=owner(number), deadline_ms=60_000,
                         **(LEASE | parameters))
            for _ in batch:
                reply = api.receive()[1]
                check(not reply.error, f"a take fails: {reply.error}")


def expect_table(node, leases, tombstones):
    def counts():
        status = node.status() or {}
        return status.get("leases_own"), status.get("tombstones")
    wait_until(lambda: counts() == (leases, tombstones),
               f"{leases} leases and {tombstones} tombstones", PATIENCE_S, 0.1)
    count = call(node, "count", ns=NS)["count"]
    check(count == leases, f"{count} leases instead of {leases}")


class Steps:
    """Notes each step's duration, the longest wait for a node's status, and its peak memory."""

    def __init__(self, cluster):
        self.cluster = cluster

    @contextlib.contextmanager
    def __call__(self, name):
        waits_s, done, began_s = [0.0], threading.Event(), time.monotonic()

        def poll():
            while not done.wait(0.02):
                with contextlib.suppress(OSError, ApiError):
                    with self.cluster.nodes[0].api(PATIENCE_S) as api:
                        asked_s = time.monotonic()
                        api.status()
                        waits_s.append(time.monotonic() - asked_s)

        poller = threading.Thread(target=poll)
        poller.start()
        try:
            yield
        finally:
            done.set()
            poller.join()
        peak_kib = max((memory_kib(node, "VmHWM") for node in self.cluster.up()), default=0)
        print(f"{name}: {time.monotonic() - began_s:.0f} s, longest pause {max(waits_s):.1f} s, "
              f"peak {peak_kib // 1024} MiB", flush=True)


def command(cluster, node, *arguments):
    code, out, err = cluster.cli(node, *arguments, deadline_s=PATIENCE_S)
    check(code == 0, f"{arguments}: exit {code}: {out}{err}")


def start(cluster, node, **keywords):
    node.start(**keywords)
    cluster.wait_ready([node], PATIENCE_S)


def read_everything(node, count):
    after, listed = {}, 0
    while page := call(node, "list", ns=NS, **after)["leases"]:
        check(all(lease["meta"] == CONTENT["meta"] for lease in page), "metadata is lost")
        after, listed = {"after": page[-1]["key"]}, listed + len(page)
    check(listed == count, f"{listed} leases are listed")
    keys = [key(number) for number in range(min(count, 5000))]
    outcomes = call(node, "claim", keys=keys, owner=LARGE_OWNER, **LEASE)["outcomes"]
    check({outcome["outcome"] for outcome in outcomes} == {"HELD"}, "a held key is granted")


def end_a_large_owner(node, count):
    for first in range(0, count, 2000):
        keys = [{"key": key(number), **CONTENT}
                for number in range(first, min(first + 2000, count))]
        call(node, "claim", keys=keys, owner=LARGE_OWNER, **LEASE)
    renewed = call(node, "renew_all", owner=LARGE_OWNER, **LEASE)
    check(renewed["count"] == count, f"renew_all: {renewed}")
    call(node, "release_all", owner=LARGE_OWNER, ns=NS)
    renewed = call(node, "renew_all", owner=LARGE_OWNER, **LEASE)
    check(renewed["count"] == 0, f"renew_all after release_all: {renewed}")


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.own_core
@pytest.mark.rounds(2000, long=1_000_000)
@pytest.mark.timeout(2400)
def case_worst_table(rounds):
    with Cluster(2, ["--snapshot-entries", "200"] if rounds < KEYS_MAX else [],
                 ready=False) as cluster:
        first, second = cluster.nodes
        step, saved = Steps(cluster), os.path.join(cluster.folder, "saved")
        cluster.found()
        for name, value in (("voters", 1), ("leases_max", rounds), ("tombstones_max", rounds),
                            ("leases_per_namespace_max", 0), ("tombstone_retention_ms", DAY_MS)):
            command(cluster, first, "cluster", "set", name, str(value))
        with step("fill"):
            take_each(first, range(rounds, 2 * rounds), ttl_ms=10)
            expect_table(first, 0, rounds)
            take_each(first, range(rounds), **CONTENT)
            expect_table(first, rounds, rounds)
        with step("list and claim"):
            read_everything(first, rounds)
        with step("restart"):
            first.kill()
            start(cluster, first)
            expect_table(first, rounds, rounds)
        with step("catch-up"):
            start(cluster, second, join=cluster.entrance(first))
            expect_table(second, rounds, rounds)
            check(metric(second, "raft_snapshots_installed_total") > 0, "it needed no snapshot")
            equal_digests(cluster.nodes)
        second.kill()
        shutil.rmtree(second.data)
        with step("save"):
            command(cluster, first, "snapshot", "save", saved)
        with step("recovery"):
            first.kill()
            command(cluster, first, "cluster", "recover", "--data", first.data, "--yes-i-know",
                    "--wait-for-holders=0s")
            start(cluster, first)
            expect_table(first, rounds, rounds)
        with step("purge"):
            call(first, "purge", ns=NS)
            expect_table(first, 0, rounds)
        with step("renew_all and release_all"):
            end_a_large_owner(first, rounds)
            expect_table(first, 0, rounds)
        with step("restore"):
            first.kill()
            shutil.rmtree(first.data)
            command(cluster, first, "snapshot", "restore", saved, "--wait-for-holders=0s",
                    "--data", first.data)
            start(cluster, first)
            expect_table(first, rounds, rounds)
        peak_mib = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss // 1024
        return f"snapshot: {os.path.getsize(saved) >> 20} MiB; largest process: {peak_mib} MiB"


@pytest.mark.quick
def case_large_foreign_file():
    """It is endless, so the command must stop reading."""
    with Cluster(1, ready=False) as cluster:
        inspect = [cluster.program("tenure"), "snapshot", "inspect", "/dev/zero"]
        done = subprocess.run(inspect, capture_output=True, text=True, timeout=60, check=False)
        check(done.returncode != 0 and "this is not a snapshot" in done.stderr, done.stderr)
