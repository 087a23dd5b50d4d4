"""Cases that play closed-loop loads on several systems, or configurations, in turns."""
import contextlib
import functools
import os
import subprocess

import harness
from api import Api
from bed import Cluster, Nodes, measure, memory_mb
from harness import check, wait_until
from peers import Etcd, Redis, ReplicatedRedis
from remote import Ports
from trial import ETCD, PORT, REDIS, REPLICATED, TENURE, WAITAOF

KEYS = 10000  # of bench_load
DEPTH = 16  # of a pipeline


def three_systems(trial):
    systems = {TENURE: trial.cluster(), ETCD: trial.start(Etcd), REDIS: trial.start(Redis)}
    trial.warm(*systems.values())
    return systems


def only(systems, *names):
    return {name: systems[name] for name in names}


def case_takes(trial):
    """Takes at 64 connections by socket and network port, beside etcd and each kind of Redis."""
    clusters = {name: trial.start(Cluster, 3, *(["--api"] if name == TENURE else []), build=name)
                for name in trial.builds}
    systems = {REDIS: trial.start(Redis), **clusters, PORT: Ports(clusters[TENURE]),
               ETCD: trial.start(Etcd), REPLICATED: trial.start(ReplicatedRedis)}
    trial.warm(*(system for name, system in systems.items() if name != PORT))
    trial.interleave({"take/64": (
        trial.cells({"Redis SET": systems[REDIS]}, "set", 64) | trial.cells(systems, "take", 64) |
        trial.cells({WAITAOF: systems[REPLICATED]}, "take", 64, is_synced=True))})
    ratio = trial.ratio("take/64", TENURE, REDIS, "per_s")
    trial.at_least("takes at 64 connections over one Redis", ratio, 0.54, goal=1)
    trial.at_least("the same over replicated Redis",
                   trial.ratio("take/64", TENURE, REPLICATED, "per_s"), 1)
    trial.keeps_rate("take/64")


def case_rates(trial):
    """Serial and pipelined takes and the mixed load, beside etcd and both kinds of Redis."""
    systems = {REDIS: trial.start(Redis), TENURE: trial.cluster(),
               REPLICATED: trial.start(ReplicatedRedis), ETCD: trial.start(Etcd)}
    trial.warm(*systems.values())
    trial.interleave({
        "take/1": trial.cells(systems, "take", 1),
        "take/pipelined": trial.cells(only(systems, REDIS, TENURE, REPLICATED), "take", 64,
                                      depth=DEPTH),
        "mixed/64": trial.cells(systems, "mixed", 64),
    })
    syncs = trial.median("take/1", TENURE, "p50_ms") / trial.median("sync", "disk", "p50_ms")
    trial.at_most("a serial take's p50 over the sync baseline", syncs, 3, goal=2.5)
    rate = trial.median("mixed/64", TENURE, "per_s")
    trial.bound(rate >= 15000, f"the mixed load at 64 connections >= 15,000 per s ({rate:.0f})")


def case_reads(trial):
    """Linearizable reads, beside etcd and Redis, and at a follower beside the leader."""
    clusters = trial.clusters()
    systems = {REDIS: trial.start(Redis), **clusters, ETCD: trial.start(Etcd)}
    trial.warm(*systems.values())
    serial = {}
    for name, play in trial.cells(systems, "owner", 1).items():
        serial[name] = play
        if name in clusters:
            serial[f"{name} follower"] = functools.partial(clusters[name].play_at_follower,
                                                           "owner", 1, 1)
    trial.interleave({
        "owner/64": trial.cells(systems, "owner", 64),
        "owner/1": serial,
        "owner/pipelined": trial.cells(only(systems, REDIS, TENURE), "owner", 64, depth=DEPTH),
    })
    ratio = trial.ratio("owner/64", TENURE, REDIS, "per_s")
    trial.at_least("reads at 64 connections over Redis", ratio, 0.34, goal=0.7)
    ratio = trial.ratio("owner/1", f"{TENURE} follower", TENURE, "per_s")
    trial.at_least("a follower's reads over the leader's", ratio, 0.8, goal=1)


def case_one_voter(trial):
    """Takes and reads at 1 and 64 connections, of one voter beside one Redis."""
    systems = {TENURE: trial.start(Cluster, 1), REDIS: trial.start(Redis)}
    trial.warm(*systems.values())
    trial.interleave({f"alone/{workload}/{count}": trial.cells(systems, workload, count)
                      for workload in ("take", "owner") for count in (1, 64)})


def case_shapes(trial):
    """The mixed load at 16 and 256 connections, and contention (W2, W3)."""
    systems = three_systems(trial)
    trial.interleave({f"{workload}/{connections}": trial.cells(systems, workload, connections)
                      for workload, connections in (("mixed", 16), ("mixed", 256),
                                                    ("contend", 64))})


def case_variants(trial):
    """etcd with its defaults, and with renewals that it replicates."""
    systems = {TENURE: trial.cluster(), ETCD: trial.start(Etcd),
               "etcd defaults": trial.start(Etcd, tuned=False)}
    trial.warm(*systems.values())
    trial.interleave({
        "take/64": trial.cells(systems, "take", 64),
        "mixed/64": (trial.cells(systems, "mixed", 64) |
                     trial.cells({"etcd Txn": systems[ETCD]}, "mixed_txn", 64)),
    })


def case_connections(trial):
    """Takes over 1 to 10,000 connections; etcd up to 1,000."""
    systems = three_systems(trial)
    for count in (1, 10, 100, 1000, 10000):
        if count > 1000:
            systems.pop(ETCD).stop()  # 10,000 of its clients take longer to connect than to measure
        for _ in range(trial.count):
            for name, play in trial.cells(systems, "take", count).items():
                trial.attempt(f"connections/{count}", name, play)


@contextlib.contextmanager
def running(*command):
    """A process that must last as long as what is measured beside it."""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            yield
            check(process.poll() is None, f"{os.path.basename(command[0])} ended too early")
        finally:
            process.kill()


def case_renewals(trial):
    """10,000 leases of one owner renewed in one request (W4)."""
    systems = three_systems(trial)
    trial.interleave({"renew": trial.cells(only(systems, TENURE, REDIS), "renew", 1),
                      "renew_all": trial.cells(only(systems, TENURE, ETCD), "renew_all", 1)})
    trial.at_least("Redis's time for 10,000 renewals over Tenure's",
                   trial.ratio("renew", REDIS, TENURE, "p50_ms"), 1.6)


def case_watched(trial):
    """A renewal of 10,000 keys alone, with a watcher, and also with recent takeovers."""
    plain, watched, yielding = trial.cluster(), trial.cluster(), trial.cluster()
    trial.warm(plain, watched, yielding)

    def with_watcher(cluster, takes_over):
        path = cluster.leader_socket()
        with running(cluster.tenure, "watch", "--namespace", "bench", "--socket", path):
            with Api(path) as api:
                wait_until(lambda: api.result("metrics")["fields"]["tenure_watching"], "the watch")
                for owner in ("one", "two") if takes_over else ():
                    api.call("take", key="box", namespace="bench", owner=owner, ttl_ms=1000)
            return cluster.play("renew", 1, 1)

    trial.interleave({"renew": {"alone": lambda: plain.play("renew", 1, 1),
                                "watched": lambda: with_watcher(watched, False),
                                "yielding": lambda: with_watcher(yielding, True)}})


def case_embedded(trial):
    """Takes by 64 threads of C through a follower inside their process."""
    cluster = trial.enter_context(harness.Cluster(3))
    trial.warm(Nodes(trial.programs, [node.socket_path for node in cluster.nodes]))
    node = cluster.followers()[0]
    node.stop()
    arguments = ["64", "1", *node.command(None)[1:]]
    trial.interleave({"embedded/64": {
        name: functools.partial(measure, [os.path.join(programs, "bench_threads"), *arguments], [])
        for name, programs in trial.builds.items()}})
    trial.keeps_rate("embedded/64")


def case_tls(trial):
    """What TLS between the nodes costs the mixed load."""
    systems = {"TLS": trial.cluster(), "plaintext": trial.cluster("--no-tls")}
    trial.interleave({"tls": trial.cells(systems, "mixed", 64, 3)})
    loss = 1 - trial.ratio("tls", "TLS", "plaintext", "per_s")
    trial.bound(loss <= 0.15, f"TLS costs at most 15 % of the rate ({loss:.1%})", judged_from=5)


def case_batches(trial):
    """What a renewal of 10,000 keys on another connection costs single renewals."""
    # Judged is a batch a second: a keeper of 10,000 leases of two minutes sends one each 40 s, so
    # that is forty of them at one node. Batches back to back are all that the machine can do, and
    # the same on another cluster says how much of that figure is the machine's.
    cluster, other, seconds = trial.cluster(), trial.cluster(), trial.seconds(4)

    def beside(batched, period_ms):
        cluster.clean()
        other.clean()
        path = batched.leader_socket()
        with running(os.path.join(trial.programs, "bench_load"), "renew", "1", "600", path,
                     str(period_ms)):
            wait_until(lambda: batched.status(path)["leases_own"] >= KEYS, "the keys are claimed")
            return cluster.load("renew_one", 1, seconds)

    trial.interleave({"batches": {
        "alone": lambda: cluster.play("renew_one", 1, seconds),
        "a batch a second": lambda: beside(cluster, 1000),
        "back to back": lambda: beside(cluster, 0),
        "on another cluster": lambda: beside(other, 0),
    }})
    ratio = trial.ratio("batches", "a batch a second", "alone", "p99_ms")
    trial.bound(ratio < 2, f"p99 beside a batch a second < 2 x ({ratio:.2f} x)", judged_from=3)


def redis_ports(cluster):
    return [cluster.redis_url(path) for path in cluster.sockets()]


def case_redis_rate(trial):
    """Lock and unlock through the Redis port, beside the native API."""
    # Native callers keep one owner each and use the unix socket; Redis clients draw a value for
    # each lock and use TCP.
    cluster, seconds = trial.cluster("--redis"), trial.seconds(2)
    trial.interleave({"lock": {
        "native": lambda: cluster.load("lock", 64, seconds),
        "Redis port": lambda: cluster.load("lock", 64, seconds, redis_ports(cluster)),
    }})
    ratio = trial.ratio("lock", "Redis port", "native", "per_s")
    trial.bound(ratio >= 0.8, f"the Redis port reaches 0.8 of the native rate ({ratio:.2f})",
                judged_from=5)


def case_front_ends(trial):
    """Takes at the socket and locks at the Redis port, with 1 and 64 connections."""
    clusters = {name: trial.start(Cluster, 3, "--redis", build=name) for name in trial.builds}
    trial.warm(*clusters.values())

    def lock(cluster, count):
        leader = cluster.redis_url(cluster.leader_socket())
        ports = sorted(redis_ports(cluster), key=leader.__eq__)  # one connection asks a follower
        return cluster.load("lock", count, trial.seconds(1), ports)

    rows = {}
    for count in (1, 64):
        rows[f"socket/{count}"] = trial.cells(clusters, "take", count)
        rows[f"redis/{count}"] = {name: functools.partial(lock, cluster, count)
                                  for name, cluster in clusters.items()}
    trial.interleave(rows)
    for row in rows:
        trial.keeps_rate(row)


def case_redis_memory(trial):
    """Growth of a node over COUNT locks through the Redis port, each with a new key and value."""
    cluster = trial.cluster("--redis")
    # The log in memory fills and is cut in turns, so the peaks of the two halves are compared.
    for half in ("first half", "second half"):
        cycles = peak_mb = 0
        while cycles < trial.count / 2:
            played = cluster.load("lock_new", 64, trial.seconds(2), redis_ports(cluster))
            check(played["errors"] + played["unexpected"] == 0, f"unexpected outcomes: {played}")
            cycles += played["ops"] // 2
            peak_mb = max(peak_mb, *map(memory_mb, cluster.pids()))
        trial.add("lock_new", half, {"cycles": cycles, "peak_mb": peak_mb})
    growth = (peak_mb - trial.median("lock_new", "first half", "peak_mb")) * 2**20 / cycles
    # An owner that is remembered takes over 300.
    trial.bound(growth <= 16, f"a node grows by at most 16 bytes a cycle ({growth:.1f})",
                judged_from=1_000_000)
