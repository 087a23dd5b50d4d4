"""Locks through the Redis port of three nodes: their rate beside the native API's, and memory.

Usage: tests/bench/run redis_rate [ROUNDS]
       tests/bench/run redis_memory [CYCLES]

The rate is that of lock and unlock at 64 connections over all nodes, on one cluster, in turns; the
median of the rounds' ratios is judged. Native callers keep one owner each and use the unix socket;
Redis clients draw a value for each lock and use TCP. For memory every cycle has a new key, too.
"""
import os
import shutil
import statistics
import sys
import tempfile

from bed import Cluster, build, cpu_s, run_json

SECONDS = 2
CONNECTIONS = 64
RATIO_MIN = 0.8
JUDGED_ROUNDS = 5
CYCLES = 1_000_000
GROWTH_MAX = 16  # bytes for a cycle; an owner that is remembered takes over 300


def play(load, workload, addresses):
    played = run_json(load, workload, str(CONNECTIONS), str(SECONDS), ",".join(addresses))
    if played["errors"] + played["unexpected"]:
        raise SystemExit(f"redis: not every outcome was expected: {played}")
    return played


def urls_of(statuses):
    return [f"redis://{status['redis_address']}" for status in statuses]


def measure_rate(load, cluster, rounds):
    statuses = [cluster.status(path) for path in cluster.sockets()]
    pids = [status["pid"] for status in statuses]
    ways = [("native", cluster.sockets()), ("Redis port", urls_of(statuses))]
    ratios = []
    for number in range(rounds):
        rates, texts = {}, {}
        for name, addresses in ways if number % 2 == 0 else ways[::-1]:
            before_s = sum(map(cpu_s, pids))
            played = play(load, "lock", addresses)
            cost_us = (sum(map(cpu_s, pids)) - before_s) / played["ops"] * 1e6
            rates[name] = played["per_s"]
            texts[name] = f"{name} {rates[name]} per s, {cost_us:.1f} us each"
        ratios.append(rates["Redis port"] / rates["native"])
        print("; ".join(texts[name] for name, _ in ways))
    ratio = statistics.median(ratios)
    text = f"the Redis port reaches {RATIO_MIN} of the native rate ({ratio:.2f})"
    return (ratio >= RATIO_MIN if rounds >= JUDGED_ROUNDS else None), text


def resident_bytes(pid):
    with open(f"/proc/{pid}/statm", encoding="ascii") as pages:
        return int(pages.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def measure_memory(load, cluster, cycles):
    """The log in memory fills and is cut in turns, so the peaks of the two halves are compared."""
    statuses = [cluster.status(path) for path in cluster.sockets()]
    peaks = []
    total = 0
    for _ in range(2):
        done = peak = 0
        while done < cycles / 2:
            done += play(load, "lock_new", urls_of(statuses))["ops"] // 2
            peak = max(peak, *(resident_bytes(status["pid"]) for status in statuses))
        total += done
        peaks.append(peak)
        print(f"{total} cycles: the largest node has {peak / 2**20:.1f} MiB")
    growth = (peaks[1] - peaks[0]) / done
    text = f"a node grows by at most {GROWTH_MAX} bytes a cycle ({growth:.1f})"
    return (growth <= GROWTH_MAX if cycles >= CYCLES else None), text


def main():
    measure, count = {"redis_rate": (measure_rate, JUDGED_ROUNDS),
                      "redis_memory": (measure_memory, CYCLES)}[sys.argv[1]]
    count = int(sys.argv[2]) if len(sys.argv) > 2 else count
    programs = build()
    folder = tempfile.mkdtemp(prefix="redis-", dir=programs)
    cluster = Cluster(folder, programs, 3, "--redis")
    try:
        holds, text = measure(os.path.join(programs, "bench_load"), cluster, count)
    finally:
        cluster.stop()
        shutil.rmtree(folder, ignore_errors=True)
    print({True: "holds ", False: "MISSED", None: f"not judged by {count}:"}[holds], text)
    return 1 if holds is False else 0


if __name__ == "__main__":
    sys.exit(main())
