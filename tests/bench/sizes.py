"""Cases about size: an idle node, large tables, many members, a keeper of many leases."""
import contextlib
import functools
import statistics
import time

import large
from bed import Nodes, memory_mb, run_json
from harness import Cluster, check, wait_until
from many_leases import ManyLeases, most_calls
from node_process import cpu_s
from peers import Redis
from trial import REDIS, TENURE, Trial

BASE_MB, LEASE_BYTES = 64, 700  # as in docs/sizing.md
# The most that a tombstone itself may take. docs/sizing.md asks for 2,800 bytes of memory for each,
# because tombstones get only a third of the free room.
TOMBSTONE_BYTES = 1200
KEEPER_TTL_MS = 20000
REST_S = 20  # for the snapshot that follows a load, and the return of the log's memory
JOINING_S = 110  # for all members, with what is measured on the way
FILL_REDIS = ("for i = 1, ARGV[1] do redis.call('SET', string.format('sbx-%036x', i), "
              "string.format('host:%032x', i % 64), 'PX', 3600000) end")


def cores_used(pids, meanwhile):
    """(the share of a core that each process uses meanwhile, what that function returns)."""
    began_s, before = time.monotonic(), list(map(cpu_s, pids))
    result = meanwhile()
    took_s = time.monotonic() - began_s
    return [(cpu_s(pid) - used_s) / took_s for pid, used_s in zip(pids, before)], result


def case_footprint(trial):
    """An idle node with TLS and HTTP, and the start of a sole voter (W9)."""
    with Cluster(1, options=["--voters", "1"]) as alone:
        node = alone.nodes[0]
        for _ in range(5):
            node.stop()
            start_s = time.monotonic()
            node.start()
            wait_until(node.is_ready, "the node is ready", pause_s=0.001)
            trial.add("start", TENURE, {"ready_ms": (time.monotonic() - start_s) * 1000})
    builds = {pid: name for name, cluster in trial.clusters().items() for pid in cluster.pids()}
    time.sleep(1)
    for pid, used in zip(builds, cores_used(builds, lambda: time.sleep(trial.seconds(10)))[0]):
        trial.add("idle", builds[pid], {"cpu_percent": used * 100, "rss_mb": memory_mb(pid),
                                        "anonymous_mb": memory_mb(pid, "RssAnon")})
    for name, text, most in (("rss_mb", "VmRSS", 14), ("anonymous_mb", "RssAnon", 3)):
        largest = max(trial.values("idle", TENURE, name))
        trial.bound(largest <= most, f"idle {text} <= {most} MB ({largest:.1f})")
    ready_ms = trial.median("start", TENURE, "ready_ms")
    trial.bound(ready_ms <= 200, f"a sole voter is ready within 200 ms ({ready_ms:.0f})")


def play_table(trial, leases):
    """Locks come last: their tombstones would count as memory of the leases."""
    def longest_wait(cluster):
        return {"wait_ms": large.waits_over_snapshots(cluster.leader_socket(), cluster.sockets(),
                                                      1)[-1]}

    with contextlib.ExitStack() as stack:
        clusters = {name: stack.enter_context(large.filled(programs, trial.folder, leases))
                    for name, programs in trial.builds.items()}
        trial.interleave({f"wait/{leases}": {name: functools.partial(longest_wait, cluster)
                                             for name, cluster in clusters.items()}})
        time.sleep(trial.seconds(REST_S if leases > 100_000 else 1))
        for name, cluster in clusters.items():
            pids = cluster.pids()
            trial.add(f"memory/{leases}", name, {
                "rss_mb": max(map(memory_mb, pids)),
                "peak_mb": max(memory_mb(pid, "VmHWM") for pid in pids)})
        for _ in range(trial.count):
            trial.attempt(f"lock/{leases}", TENURE, lambda: clusters[TENURE].load("lock", 64, 1))


def restart_redis(trial, leases):
    """From a log that has just been rewritten, which is the fastest."""
    redis = trial.start(Redis)
    redis.ask("EVAL", FILL_REDIS, 0, leases)
    redis.ask("BGREWRITEAOF")
    wait_until(lambda: "aof_rewrite_in_progress:0" in redis.ask("INFO", "persistence"), "the log")
    for _ in range(trial.count):
        redis.stop()
        start_s = time.monotonic()
        redis.start()
        trial.add(f"restart/{leases}", REDIS, {"ready_s": time.monotonic() - start_s})
        check(redis.ask("DBSIZE") == str(leases), "Redis has not all keys after the restart")
        trial.add(f"memory/{leases}", REDIS, {"rss_mb": memory_mb(redis.process.pid)})


def play_own_owners(trial: Trial, each: int) -> None:
    """The peak with so many leases and as many tombstones, beside its estimate."""
    figures = large.own_owners(trial.programs, trial.folder, each, each)
    trial.add(f"owners/{each}", TENURE, figures)
    peak_mb = figures["peak_mb"]
    estimate_mb = BASE_MB + each * (LEASE_BYTES + TOMBSTONE_BYTES) / 2**20
    trial.bound(peak_mb <= estimate_mb <= 1.5 * peak_mb,
                f"{estimate_mb:.0f} MiB cover the peak, by at most a half more ({peak_mb:.0f})")


def case_large(trial):
    """10^6 leases: waits over snapshots, memory, and restart to ready."""
    leases = 20_000 if trial.is_short else 1_000_000
    play_table(trial, leases)
    for state, times_s in zip(("filled", TENURE),
                              large.restart(trial.programs, trial.folder, leases, trial.count)):
        for ready_s in times_s:
            trial.add(f"restart/{leases}", state, {"ready_s": ready_s})
    restart_redis(trial, leases)
    for each in (2000,) if trial.is_short else (100_000, leases):
        play_own_owners(trial, each)
    rss_mb = trial.median(f"memory/{leases}", TENURE, "rss_mb")
    trial.bound(rss_mb <= 220, f"a node at rest needs at most 220 MB ({rss_mb:.0f})")


def case_backup(trial):
    """The longest wait of a caller while COUNT leases are saved, and sent to a follower."""
    trial.attempt("backup", TENURE, lambda: large.backup(trial.programs, trial.folder, trial.count))


def case_small(trial):
    """Waits, memory and rate at 10^2 to 10^5 leases."""
    for leases in (100, 1000, 10_000, 100_000):
        play_table(trial, leases)


def case_expiry(trial):
    """100,000 leases that are due at once, under the mixed load (W6)."""
    play = functools.partial(large.expiry, trial.programs, trial.folder)
    for _ in range(trial.count):
        trial.attempt("expiry", TENURE, play)
    gone_s, p99_ms = (trial.median("expiry", TENURE, name) for name in ("gone_s", "p99_ms"))
    trial.bound(gone_s <= 1, f"the last is gone within 1 s ({gone_s:.2f})")
    trial.bound(p99_ms < 20, f"p99 stays under 20 ms ({p99_ms:.1f})")


def case_endurance(trial):
    """COUNT minutes of 256 connections at 10^6 leases, without an election."""
    leases, seconds = (20_000, 2) if trial.is_short else (1_000_000, 60 * trial.count)
    trial.attempt("endurance", TENURE, lambda: {
        **large.endurance(trial.programs, trial.folder, leases, seconds),
        "leases": leases, "seconds": seconds})
    elections = trial.median("endurance", TENURE, "elections")
    trial.bound(elections == 0, f"no election ({elections})")


def case_members(trial):
    """Takes at 64 connections over all of 3 to 64 members."""
    cluster = trial.enter_context(Cluster(64, ready=False))
    cluster.start(cluster.nodes[:3])
    entrance = cluster.entrance(cluster.leader(), uses=61)
    end_s = time.monotonic() + JOINING_S

    def joins(node):
        """One after the other: all members share this machine's cores, and each shakes hands with
        every newcomer."""
        node.start(join=entrance)
        return wait_until(lambda: node.is_member() or time.monotonic() > end_s, "a member",
                          2 * JOINING_S, pause_s=0.02) and time.monotonic() <= end_s

    for count in (3, 8, 16, 32, 48, 64):
        if not all(map(joins, cluster.nodes[len(cluster.up()):count])):
            trial.add("joined", TENURE, {"members": len(cluster.up()) - 1, "seconds": JOINING_S})
            return
        cluster.wait_ready(cluster.up())
        nodes = Nodes(trial.programs, [node.socket_path for node in cluster.up()])
        idle = statistics.mean(cores_used(nodes.pids(), lambda: time.sleep(1))[0])
        nodes.play("take", 64, 1)
        for _ in range(trial.count):
            trial.attempt(f"members/{count}", TENURE,
                          lambda: {**nodes.play("take", 64, 1), "idle_percent": idle * 100})


@contextlib.contextmanager
def keeping(trial, cluster, leases, takes):
    """A keeper at one follower. Afterwards a peer at the other takes one lease after the other."""
    with ManyLeases(trial.programs, *cluster.followers(), leases, KEEPER_TTL_MS,
                    20 if trial.is_short else takes) as gateway:
        yield gateway
        trial.add(f"loss/{leases}", TENURE, gateway.lose())
    cluster.clean()


def case_losses(trial):
    """From a take to the event at the keeper that has lost the lease, 200 times (W8)."""
    with keeping(trial, trial.cluster(), 10, 200) as gateway:
        gateway.look()


def case_keeper_rate(trial):
    """Claims and renewals by a keeper of 50,000 leases, per second of its processor time."""
    cluster, leases, ttl_s = trial.cluster(), 50000, 6

    def play(programs):
        cluster.clean()
        with ManyLeases(programs, *cluster.followers(), leases, ttl_s * 1000, 0) as gateway:
            time.sleep(ttl_s * 7 / 6)  # midway between the third renewal and the fourth
            used_s, told = cpu_s(gateway.process.pid), gateway.look()
        return {"per_s": 4 * leases / used_s, "errors": told["changed"] + told["lost"]}

    trial.interleave({"keeper/50000": {name: functools.partial(play, programs)
                                       for name, programs in trial.builds.items()}})
    trial.keeps_rate("keeper/50000")


def case_keeper(trial):
    """A keeper of 50,000 leases of 20 s for COUNT minutes, and how soon it hears of a loss (W8)."""
    # A take waits for the disks: on a busy machine they alone miss the bound.
    trial.add("sync", "disk", trial.sync_baseline())
    cluster = trial.cluster()
    with keeping(trial, cluster, 10, 1000) as gateway:
        gateway.look()
    path = cluster.followers()[0]
    with keeping(trial, cluster, 50000, 1000) as gateway:
        pids = [cluster.status(each)["pid"] for each in (path, cluster.leader_socket())]
        (node, leader, own), most = cores_used([*pids, gateway.process.pid], lambda: most_calls(
            lambda: run_json(cluster.tenure, "--socket", path, "metrics",
                             "--json")["tenure_calls_total"],
            KEEPER_TTL_MS / 3000, trial.seconds(60 * trial.count)))
        told = gateway.look()
    trial.add("keeper", TENURE, {**told, "own_percent": own * 100})
    trial.bound(told["changed"] + told["lost"] == 0,
                f"none lapsed ({told['changed']}), none was lost ({told['lost']})")
    trial.bound(most <= 15, f"at most 15 requests in a third of the TTL ({most})")
    trial.bound(max(node, leader) <= 0.1,
                f"at most 10 % of a core for its node ({node:.1%}) and the leader ({leader:.1%})")
    for leases in (10, 50000):
        p99_ms = trial.median(f"loss/{leases}", TENURE, "p99_ms")
        trial.bound(p99_ms <= 5, f"beside {leases} leases p99 of a loss <= 5 ms ({p99_ms:.2f})")
