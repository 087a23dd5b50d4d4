"""Clusters with large tables, and what is measured on them.

A measurement takes the folder of a release build and a folder for data, makes a cluster of its own
below the latter, and removes it again. Keys have 40 bytes and belong to 64 owners, except in
`own_owners`.
"""
import contextlib
import json
import os
import random
import shutil
import signal
import subprocess
import tempfile
import time
import uuid

from api import Api, ApiError
from bed import Cluster, memory_mb

NAMESPACE = "bench"  # that of bench_load
OWNERS = 64
BATCH_KEYS = 2000
PIPELINE = 800  # requests in flight, which must fit a socket's buffer
LONG_TTL_MS = 3_600_000
DEADLINE_S = 120.0
REST_S = 15.0  # long enough for a snapshot that is under way to be stored or sent
SNAPSHOTS_TAKEN = "tenure_raft_snapshots_taken_total"
SNAPSHOTS_INSTALLED = "tenure_raft_snapshots_installed_total"


def wait_for(what, holds, period_s=0.01):
    end_s = time.monotonic() + DEADLINE_S
    while True:
        with contextlib.suppress(ApiError):
            if holds():
                return
        if time.monotonic() > end_s:
            raise SystemExit(f"bench: waited in vain for {what}")
        time.sleep(period_s)


def status(path):
    with Api(path) as api:
        return api.status()


def counters(sockets, name):
    """That counter of each node."""
    values = []
    for path in sockets:
        with Api(path) as api:
            values.append(api.result("metrics")["fields"][name])
    return values


def fill(path, leases, owners=OWNERS):
    """Takes so many new keys for an hour; returns the owners."""
    names = [f"host:{random.getrandbits(128):032x}" for _ in range(owners)]
    with Api(path, DEADLINE_S) as api:
        for number, first in enumerate(range(0, leases, BATCH_KEYS)):
            keys = [f"sbx-{random.getrandbits(144):036x}"
                    for _ in range(min(BATCH_KEYS, leases - first))]
            api.retry(lambda keys=keys, owner=names[number % owners]: api.many(
                "claim", keys, namespace=NAMESPACE, owner=owner, ttl_ms=LONG_TTL_MS))
    return names


@contextlib.contextmanager
def filled(programs, folder, leases, nodes=3):
    """A cluster whose nodes all hold so many leases, with room for more."""
    folder = tempfile.mkdtemp(prefix="large-", dir=folder)
    cluster = Cluster(folder, programs, nodes)
    try:
        leader = cluster.leader_socket()
        subprocess.run([cluster.tenure, "--socket", leader, "cluster", "set", "leases_max",
                        str(2 * leases + 1_000_000), "leases_per_namespace_max", "0"],
                       check=True, stdout=subprocess.DEVNULL)
        fill(leader, leases)
        wait_for("the table", lambda: all(status(path)["leases_own"] == leases
                                          for path in cluster.sockets()))
        yield cluster
    finally:
        cluster.stop()
        shutil.rmtree(folder, ignore_errors=True)


@contextlib.contextmanager
def loaded(programs, workload, connections, seconds, sockets):
    """Runs bench_load meanwhile. The dictionary has its figures afterwards."""
    figures = {}
    with subprocess.Popen([os.path.join(programs, "bench_load"), workload, str(connections),
                           str(seconds), ",".join(sockets)], stdout=subprocess.PIPE) as load:
        try:
            yield figures
            figures.update(json.loads(load.communicate(timeout=seconds + DEADLINE_S)[0]))
        finally:
            load.kill()


def waits_ms(path, goes_on):
    """How long each write of one caller takes, one after the other, for as long as it goes on."""
    waits = []
    with Api(path, DEADLINE_S) as api:
        while goes_on():
            reply = api.call("take", key="small", namespace="small", owner="small", ttl_ms=120_000)
            if reply.error:
                raise SystemExit(f"bench: the small caller got {reply.error}")
            waits.append((reply.received_s - reply.sent_s) * 1000)
    return sorted(waits)


def for_seconds(seconds):
    end_s = time.monotonic() + seconds
    return lambda: time.monotonic() < end_s


def waits_over_snapshots(leader, sockets, snapshots):
    """The small caller's waits until every node has stored so many more snapshots. Between its
    writes, another caller renews 200 keys again and again, so that the log grows."""
    wanted = [taken + snapshots for taken in counters(sockets, SNAPSHOTS_TAKEN)]
    keys = [f"sbx-{random.getrandbits(144):036x}" for _ in range(200)]
    waits = []
    end_s = time.monotonic() + DEADLINE_S
    with Api(leader, DEADLINE_S) as bulk:
        def renews():
            bulk.send("renew", keys=keys, namespace=NAMESPACE, owner="bulk", ttl_ms=LONG_TTL_MS,
                      reestablish=True)
            if len(bulk.sent_s) > 32:  # a node stops reading from a caller that does not read
                bulk.receive()
            return within()

        while any(taken < goal for taken, goal in zip(counters(sockets, SNAPSHOTS_TAKEN), wanted)):
            if time.monotonic() > end_s:
                raise SystemExit("bench: waited in vain for snapshots")
            within = for_seconds(0.2)
            waits += waits_ms(leader, renews)
            while bulk.sent_s:
                bulk.receive()
    return sorted(waits)


def lock_each(api: Api, locks: int, release: bool) -> None:
    """Claims so many new keys, each with its own owner of 70 bytes, as `tenure hold` names one."""
    def call_all(verb: str, calls: list[dict[str, object]]) -> None:
        api.socket.sendall(b"".join(api.pack([0, number, verb, call])
                                    for number, call in enumerate(calls, api.next_id)))
        api.next_id += len(calls)
        for _ in calls:
            if error := api.message()[2]:
                raise SystemExit(f"bench: a {verb} got {error}")

    process = f"web-12345678:{uuid.uuid4()}"
    for first in range(0, locks, PIPELINE):
        batch = [{"namespace": NAMESPACE, "key": f"sbx-{random.getrandbits(144):036x}",
                  "owner": f"{process}/lock-{random.getrandbits(60):015x}"}
                 for _ in range(min(PIPELINE, locks - first))]
        call_all("claim", [{**lock, "ttl_ms": LONG_TTL_MS} for lock in batch])
        if release:
            call_all("release", batch)


def own_owners(programs: str, folder: str, leases: int, tombstones: int) -> dict[str, float]:
    """MiB of a single node with an owner for each lock: when it is filled, and at its peak, which
    includes a snapshot of the whole table."""
    with filled(programs, folder, 0, nodes=1) as cluster:
        path, = cluster.sockets()
        for setting in ("tombstone_retention", "1h"), ("leases_max", str(leases + 1000)):
            subprocess.run([cluster.tenure, "--socket", path, "cluster", "set", *setting],
                           check=True, stdout=subprocess.DEVNULL)
        with Api(path, DEADLINE_S) as api:
            lock_each(api, tombstones, release=True)
            lock_each(api, leases, release=False)
            table = api.status()
        if (table["leases_own"], table["tombstones"]) != (leases, tombstones):
            raise SystemExit("bench: the table is not full")
        rss_mb = memory_mb(table["pid"])
        waits_over_snapshots(path, [path], 2)  # the first may have begun before the table was full
        return {"rss_mb": rss_mb, "peak_mb": memory_mb(table["pid"], "VmHWM")}


def restart(programs, folder, leases, rounds):
    """Seconds to ready of so many starts right after the table was filled, when much of it is in
    the log alone, and of as many from a fresh snapshot. The files are in the page cache."""
    with filled(programs, folder, leases, nodes=1) as cluster:
        path = cluster.sockets()[0]
        with open(f"/proc/{status(path)['pid']}/cmdline", "rb") as line:
            command = line.read().rstrip(b"\0").split(b"\0")
        cluster.stop()

        def start(*options, then=lambda: None):
            start_s = time.monotonic()
            with subprocess.Popen([*command, *options], stderr=subprocess.DEVNULL,
                                  executable=os.path.join(programs, "tenured")) as node:
                try:
                    wait_for("the restart", lambda: status(path)["ready"])
                    ready_s = time.monotonic() - start_s
                    if status(path)["leases_own"] != leases:
                        raise SystemExit("bench: the table is not whole after the restart")
                    then()
                    return ready_s
                finally:
                    node.terminate()

        from_log_s = [start() for _ in range(rounds)]
        start("--snapshot-entries", "1",
              then=lambda: wait_for("a snapshot", lambda: counters([path], SNAPSHOTS_TAKEN)[0]))
        return from_log_s, [start() for _ in range(rounds)]


def backup(programs, folder, leases=1_000_000):
    """The caller asks the leader, which also serves the backup and sends the snapshot."""
    with filled(programs, folder, leases) as cluster:
        leader = cluster.leader_socket()
        start_s = time.monotonic()
        with subprocess.Popen([cluster.tenure, "--socket", leader, "snapshot", "save",
                               os.path.join(cluster.folder, "saved")],
                              stdout=subprocess.DEVNULL) as save:
            figures = {"save_max_ms": waits_ms(leader, lambda: save.poll() is None)[-1],
                       "save_s": time.monotonic() - start_s}
        if save.returncode != 0:
            raise SystemExit("bench: the snapshot was not saved")
        follower = next(path for path in cluster.sockets() if path != leader)
        os.kill(status(follower)["pid"], signal.SIGKILL)
        waits_over_snapshots(leader, [leader], 2)
        with subprocess.Popen([cluster.tenure, "cluster", "dev", "3", "--dir", cluster.folder],
                              stdout=subprocess.DEVNULL):
            figures["send_max_ms"] = waits_ms(leader, for_seconds(REST_S))[-1]
        if counters([follower], SNAPSHOTS_INSTALLED) == [0]:
            raise SystemExit("bench: the follower installed no snapshot meanwhile")
        return figures


def expiry(programs, folder, leases=100_000):
    """One renew_all gives every lease the same expiry. The load lasts two seconds around it, of
    which `p99_ms` is; `caller_p99_ms` is of one more caller, from then until the last is gone."""
    ttl_s, ahead_s = 2.0, 0.7
    with filled(programs, folder, 0) as cluster:
        leader = cluster.leader_socket()
        owner, = fill(leader, leases, owners=1)
        with Api(leader) as api:
            due_s = api.call("renew_all", namespace=NAMESPACE, owner=owner,
                             ttl_ms=int(ttl_s * 1000)).sent_s + ttl_s
            time.sleep(due_s - ahead_s - time.monotonic())
            with loaded(programs, "mixed", 64, 2, cluster.sockets()) as load:
                time.sleep(max(0.0, due_s - time.monotonic()))
                stay = 10_001  # the load's and the caller's
                all_ms = waits_ms(leader, lambda: api.status()["leases_own"] > stay)
                wait_for("the removal", lambda: all(status(path)["leases_own"] <= stay
                                                    for path in cluster.sockets()))
                gone_s = time.monotonic() - due_s
        return {"gone_s": gone_s, "p99_ms": load["p99_ms"], "max_ms": load["max_ms"],
                "caller_p99_ms": all_ms[len(all_ms) * 99 // 100], "errors": load["errors"]}


def endurance(programs, folder, leases=1_000_000, seconds=300):
    with filled(programs, folder, leases) as cluster:
        term = status(cluster.leader_socket())["term"]
        taken = sum(counters(cluster.sockets(), SNAPSHOTS_TAKEN))
        with loaded(programs, "mixed", 256, seconds, cluster.sockets()) as load:
            pass
        return {"elections": max(status(path)["term"] for path in cluster.sockets()) - term,
                "snapshots": sum(counters(cluster.sockets(), SNAPSHOTS_TAKEN)) - taken,
                **{name: load[name] for name in ("per_s", "p50_ms", "p99_ms", "max_ms", "errors")}}
