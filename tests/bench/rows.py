"""The rows of the page, and published.json, which has them and the machine that measured them.

An entry has the row's `cells` by system, how many times Tenure `leads` each peer, and its `rounds`:
[raw row, played, disturbed]. All rows come from the same programs. The parts `outlast` and
`long_queue` are measured apart from them, and name their own.
"""
import collections
import itertools
import json
import math
import os
import statistics

from failover import FAULTS
from figures import Figures, number, spread
from outlast import LADDERS
from paused_disk import PAUSE_S
from queues import GO, PYTHON
from sidecars import SIDECARS, START_S
from trial import ETCD, ONE_VOTER, PORT, REDIS, REPLICATED, TENURE, WAITAOF

PATH = os.path.join(os.path.dirname(os.path.abspath(__file__)), "published.json")
SYSTEMS = (TENURE, ETCD, REPLICATED, REDIS)
PLAIN_SET = "Redis SET"
LEASES = 1_000_000

# `row` and `name` find the figures. `group` finds the cause of a loss. `sources` has the
# system that fills each column.
Line = collections.namedtuple("Line", "label row name group sources",
                              defaults=[dict(zip(SYSTEMS, SYSTEMS))])
# A row of Tenure alone. `text` makes its cell from the figures.
Single = collections.namedtuple("Single", "label row text")


def cell(values):
    """The median, and half of its 95 % confidence interval as a share of it. The interval lies
    between two of the values (sign test); with fewer than nine it is their range. An interval that
    is wider than the median is given by its ends."""
    if not values:
        return ""
    values, count = sorted(values), len(values)
    cut = sum(2 * sum(math.comb(count, below) for below in range(outer + 1)) <= 0.05 * 2**count
              for outer in range(1, count))
    median = statistics.median(values)
    half = (values[-1 - cut] - values[cut]) / 2 / median if median else 0
    if half > 0.5:
        return spread(values[cut:count - cut])
    return number(median) + f" ±{half:.0%}" * (half >= 0.005)


def single(label, row, name, system=TENURE, text=cell):
    return Single(label, row, lambda figures: text(figures.values(row, system, name)))


def percent(label, row, *systems):
    return Single(label, row, lambda figures: cell(
        [100 * ratio for ratio in figures.ratios(row, *systems, "per_s")]))


def total(values):
    return f"{sum(values):,}" if values else ""


def ready(figures):
    if sum(figures.values("sidecars", TENURE, "late")):
        return f"over {START_S} at least once"
    return cell(figures.values("sidecars", TENURE, "ready_s"))


def lost(figures):
    return total([count for fault in FAULTS for count in figures.values(fault, TENURE, "lost")])


REMOTE = Line("Takes per s, 64 connections, network port with TLS", "take/64", "per_s", "Writes",
              {TENURE: PORT, ETCD: ETCD})
TAKES = Line("Takes per s, 64 connections, Unix socket", "take/64", "per_s", "Writes",
             {system: system for system in (TENURE, REPLICATED, REDIS)})
SYNCED = Line("The same with `WAITAOF`", "take/64", "per_s", "Writes",
              {TENURE: TENURE, REPLICATED: WAITAOF})
# It is shown only among the losses.
SET = Line("Takes per s, 64 connections, against plain `SET`", "take/64", "per_s", "Writes",
           {TENURE: TENURE, REDIS: PLAIN_SET})
APART = Line("Takes per s, 64 connections, nodes 1 ms apart", "apart/64", "per_s", "Writes")
MIXED = Line("Mixed load, 64 connections, p99 in ms", "mixed/64", "p99_ms", "Writes")
READS = Line("Reads per s, 64 connections", "owner/64", "per_s", "Reads")
KILLED = Line("Failover, leader killed, ms", "kill -9", "outage_ms", "Failover")
CUT = Line("Failover, leader cut off, ms", "cut off", "outage_ms", "Failover")
MAIN = [
    REMOTE, TAKES, SYNCED,
    Line("Takes per s, one connection", "take/1", "per_s", "Writes"),
    Line("Takes per s, pipelined", "take/pipelined", "per_s", "Writes"),
    APART,
    Line("Takes per s, one connection, nodes 1 ms apart", "apart/1", "per_s", "Writes"),
    MIXED, READS,
    Line("Reads per s, one connection", "owner/1", "per_s", "Reads"),
    Line("Reads per s, pipelined", "owner/pipelined", "per_s", "Reads"),
    KILLED, CUT,
    Line(f"Longest time without a grant, leader's disk paused for {PAUSE_S} s, ms", "paused disk",
         "gap_ms", "Failover"),
    Line(f"Memory of a node with {LEASES:,} leases, MB", f"memory/{LEASES}", "rss_mb",
         "Large tables"),
]
ALONE_BESIDE_REDIS = [
    Line(f"{what} per s, {connections}", f"alone/{workload}/{count}", "per_s", f"Lone {workload}")
    for what, workload in (("One voter's takes", "take"), ("One voter's reads", "owner"))
    for connections, count in (("one connection", 1), ("64 connections", 64))]
# Each has two lines: one voter beside one Redis, and three voters beside both kinds of Redis.
LIBRARIES = [
    (Line(f"{label}, one voter", row, name, group, {TENURE: ONE_VOTER, REDIS: REDIS}),
     Line(label, row, name, group, {system: system for system in (TENURE, REPLICATED, REDIS)}))
    for label, row, name, group in (
        ("Python, 8 threads, calls per s", "threads", "per_s", "Python"),
        ("Python, 32 threads, calls per s", "threads/32", "per_s", "Python"),
        ("Python, 64 asyncio tasks, calls per s", "asyncio", "per_s", "Python"),
        ("Python, 8 threads, locks per s", "python/lock", "per_s", "Python's locks"),
        ("Python's processor time per blocking take, µs", "python/take", "client_us", "Python"),
        ("Go, 64 goroutines, takes per s", "go/take", "per_s", "Go"),
        ("Go, 64 goroutines, locks per s", "go/lock", "per_s", "Go"))]
FURTHER = [
    Line("Go, 64 goroutines, locks per s, beside etcd", "go/lock", "per_s", "Go",
         {TENURE: TENURE, ETCD: ETCD}),
    Line("Renewing 10,000 keys by name, ms", "renew", "p50_ms", "Renewals"),
    Line("Renewing all 10,000 keys of an owner, ms", "renew_all", "p50_ms", "Renewals"),
    Line("Handovers of one lock among 64 waiters, per s", "handover/64", "per_s", "Queues"),
    Line("Failover, leader paused, ms", "SIGSTOP", "outage_ms", "Failover"),
    Line(f"Restart with {LEASES:,} leases, s", f"restart/{LEASES}", "ready_s", "Large tables"),
    Line("Servers' processor time per take, µs", "take/64", "cpu_us", "Cost"),
    Line("The same through the network port", "take/64", "cpu_us", "Cost", REMOTE.sources),
    Line("Bytes written per take", "take/64", "written", "Cost"),
]
WITH_SIDECARS = [
    single("Cores that all of them use when idle", "sidecars", "cores"),
    single("Takes at the voters, % of the rate without sidecars", "sidecars", "beside_percent"),
    single("Takes spread over all members, % of that rate", "sidecars", "spread_percent"),
    Single("All sidecars start at once: seconds until all are ready", "sidecars", ready),
    single("Longest time without a grant meanwhile, ms", "sidecars", "gap_ms"),
    single("Elections meanwhile, in all rounds", "sidecars", "elections", text=total),
]
SIDECARS_HEAD = f"{SIDECARS} sidecars and three voters"
PORT_HEAD = "Rate through the network port, % of the socket's"
AT_PORT = [percent(label, row, PORT, TENURE) for label, row in (
    ("The load generator, 64 connections, takes", "take/64"),
    ("C, 64 threads, takes", "port/c"),
    ("Go, 64 goroutines, takes", "port/go"),
    ("Python, 64 asyncio tasks, calls", "port/asyncio"),
    ("Python, 8 threads, calls", "port/threads"),
    ("Python, 8 threads, locks", "port/lock"))]
ALONE = [
    single("Takes per s, 64 C threads on an embedded follower", "embedded/64", "per_s"),
    percent("Reads at a follower, one connection, % of the leader's rate", "owner/1",
            f"{TENURE} follower", TENURE),
    single(f"Longest wait during snapshots of {LEASES:,} leases, ms", f"wait/{LEASES}", "wait_ms"),
    single("Peak memory of a node with that table, MB", f"memory/{LEASES}", "peak_mb"),
    single("Memory of an idle voter, MB", "idle", "rss_mb"),
    single(f"Saving a snapshot of {LEASES:,} leases, s", "backup", "save_s"),
    Single("Leases lost in all failovers", "kill -9", lost),
    single("Rounds with an election after the round trip has jumped to 1.2 s", "sudden distance",
           "elected", text=lambda values: f"{sum(values)} of {len(values)}" * bool(values)),
]
SYNC = single("Disk sync of 4 KiB, three at once, ms", "sync", "p50_ms", "disk", text=spread)
MACHINE = [
    SYNC,
    single("Round trip between distant nodes, ms", "round trip", "p50_ms", "network"),
]
COMPARED = [*MAIN, *ALONE_BESIDE_REDIS, *itertools.chain(*LIBRARIES), SET, *FURTHER]
ALL = [*COMPARED, *AT_PORT, *WITH_SIDECARS, *ALONE, *MACHINE]


def measured(figures, line):
    """The `cells` and `leads` of a line."""
    if isinstance(line, Single):
        return {TENURE: line.text(figures)}, {}
    cells = {column: cell(figures.values(line.row, system, line.name))
             for column, system in line.sources.items()}
    ratios = {column: figures.ratios(line.row, line.sources[TENURE], system, line.name)
              for column, system in line.sources.items() if column != TENURE}
    return ({column: text for column, text in cells.items() if text},
            {column: round(statistics.median(each), 4) for column, each in ratios.items() if each})


def collect(results):
    """The content of published.json for those results. Refuses results of different programs, and
    a skipped case, whose rows would vanish from the page."""
    cases = collections.defaultdict(list)
    for name, result in results.items():
        if result["skipped"]:
            raise SystemExit(f"bench: the page needs {name}, which skipped: {result['skipped']}")
        cases["tenured {checksum}, etcd {etcd}, Redis {redis}".format(
            **result["machine"])].append(name)
    if len(cases) > 1:
        raise SystemExit("bench: the page needs figures of the same programs, but has " + "; ".join(
            f"{' '.join(names)} of {programs}" for programs, names in cases.items()))
    entries = {}
    for name, result in results.items():
        figures = Figures({name: result})
        for line in ALL:
            cells, leads = measured(Figures(results) if line is SYNC else figures, line)
            if cells.get(TENURE):
                entries[line.label] = {
                    "cells": cells, "leads": leads,
                    "rounds": [line.row, *result["rounds"].get(line.row, (0, 0))],
                    **({"failed": name} if result["failures"] else {})}
    return {"machine": next(iter(results.values()))["machine"], "rows": entries}


def collect_outlast(result):
    """Each ladder's figures by system, round by round."""
    figures = Figures({"outlast": result})
    return {name: {system: figures.values(f"outlast/{name}", system, "length_ms")
                   for system in (TENURE, ETCD)} for name in LADDERS}


def collect_long_queue(result: dict) -> dict:
    """Each client's cells and its lead over etcd, and the rounds: played, disturbed."""
    figures, part = Figures({"long_queue": result}), {"rounds": result["rounds"]["long queue"]}
    for client in (GO, PYTHON):
        cells, leads = measured(figures, Line(client, "long queue", "per_s", "Queues",
                                              {TENURE: client, ETCD: ETCD}))
        part[client] = {"cells": cells, "leads": leads}
    return part


APART_CASES = {"outlast": collect_outlast, "long_queue": collect_long_queue}


def collect_apart(name: str, result: dict | None) -> dict:
    """The part of published.json that has the name of that case."""
    if not result or result["failures"] or result["skipped"]:
        raise SystemExit(f"bench: first play the case {name} to its end")
    return {"measured": "Tenure {tenure} ({commit}) and etcd {etcd} on {date}".format(
        **result["machine"]), **APART_CASES[name](result)}


def save(published):
    """One line for each row, so that a diff shows what has changed."""
    parts = (f' "{part}": {{\n' + ",\n".join(
        f"  {json.dumps({key: value}, ensure_ascii=False)[1:-1]}" for key, value in entries.items())
        + "\n }" for part, entries in published.items())
    with open(PATH, "w", encoding="utf-8") as file:
        file.write("{\n" + ",\n".join(parts) + "\n}\n")
