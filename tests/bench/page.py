"""Writes benchmarks.md and its plots from the raw figures. The fixed text is page.txt."""
import collections
import os
import re
import statistics
import string
import textwrap

import plots
from failover import FAULTS
from figures import Figures, number, table
from rates import DEPTH
from sidecars import START_S
from trial import ETCD, REDIS, REPLICATED, TENURE

HERE = os.path.dirname(os.path.abspath(__file__))
NAMES = {TENURE: "Tenure", ETCD: "etcd", REPLICATED: "Redis with WAIT", REDIS: "One Redis"}
# Why Tenure can be behind in a group of rows. The page says so only where it is.
CAUSES = {
    "Reads": "A majority must confirm a linearizable read, while Redis answers from memory.",
    "Writes": "Three nodes check, encrypt and sync each write, on cores that they share.",
    "Python": "The client checks each call and its reply, and few threads make small batches.",
    "Renewals": "Tenure syncs every renewal on a majority.",
    "Large tables": "A lease also has a fencing token, and is indexed by owner and by expiry.",
    "Cost": "Three nodes do the work.",
    "Failover": "",
    "Queues": "",
}
# `row` and `name` find the figures. `group` and `phrase` make a sentence of a loss.
Line = collections.namedtuple("Line", "label row name group phrase")


def main_lines(leases):
    return [
        Line("Takes per s, 64 connections", "take/64", "per_s", "Writes", "at 64 connections"),
        Line("Takes per s, one connection", "take/1", "per_s", "Writes", "at one connection"),
        Line("Takes per s, pipelined", "take/pipelined", "per_s", "Writes", "with pipelines"),
        Line("Takes per s, 64 connections, nodes 1 ms apart", "apart/64", "per_s", "Writes",
             "with distant nodes"),
        Line("Takes per s, one connection, nodes 1 ms apart", "apart/1", "per_s", "Writes",
             "at one connection to distant nodes"),
        Line("Mixed load, 64 connections, p99 in ms", "mixed/64", "p99_ms", "Writes",
             "in the mixed load's p99"),
        Line("Reads per s, 64 connections", "owner/64", "per_s", "Reads", "at 64 connections"),
        Line("Reads per s, one connection", "owner/1", "per_s", "Reads", "at one connection"),
        Line("Reads per s, pipelined", "owner/pipelined", "per_s", "Reads", "with pipelines"),
        Line("Failover, leader killed, ms", "kill -9", "outage_ms", "Failover", "after a kill"),
        Line("Failover, leader cut off, ms", "cut off", "outage_ms", "Failover", "after a cut"),
        Line(f"Memory of a node with {leases:,} leases, MB", f"memory/{leases}", "rss_mb",
             "Large tables", "in memory"),
    ]


def further_lines(leases):
    return [
        Line("Python, 8 threads, calls per s", "threads", "per_s", "Python", "with threads"),
        Line("Python, 64 asyncio tasks, calls per s", "asyncio", "per_s", "Python", "with asyncio"),
        Line("Renewing 10,000 keys by name, ms", "renew", "p50_ms", "Renewals", "for named keys"),
        Line("Renewing all 10,000 keys of an owner, ms", "renew_all", "p50_ms", "Renewals",
             "for all keys of an owner"),
        Line("Handovers of one lock among 64 waiters, per s", "handover/64", "per_s", "Queues",
             "in handovers"),
        Line("Failover, leader paused, ms", "SIGSTOP", "outage_ms", "Failover", "after a pause"),
        Line(f"Restart with {leases:,} leases, s", f"restart/{leases}", "ready_s", "Large tables",
             "in a restart"),
        Line("Servers' processor time per take, µs", "take/64", "cpu_us", "Cost",
             "in processor time"),
        Line("Bytes written per take", "take/64", "written", "Cost", "in bytes written"),
    ]


def cell(values):
    """The median, and half of the range as a share of it."""
    if not values:
        return ""
    median = statistics.median(values)
    half = (max(values) - min(values)) / 2 / median if median else 0
    return number(median) + f" ±{half:.0%}" * (half >= 0.005)


def compared(figures, lines):
    return table(["", *NAMES.values()], (
        [line.label, *(cell(figures.values(line.row, system, line.name)) for system in NAMES)]
        for line in lines))


def lead(figures, row, peer, name="per_s"):
    """How many times better Tenure is than that peer; None if one of them was not measured."""
    ratios = figures.ratios(row, TENURE, peer, name)
    return statistics.median(ratios) if ratios else None


def factor(value):
    return f"{value:.2f}" if value < 2 else f"{value:.1f}"


def listed(phrases):
    return " and ".join(filter(None, [", ".join(phrases[:-1]), phrases[-1]]))


def wrapped(text, indent=""):
    return textwrap.fill(text, 125, subsequent_indent=indent, break_on_hyphens=False)


def losses(figures, lines):
    """A paragraph for each group in which a peer is ahead, with every such row."""
    behind = collections.defaultdict(list)
    measured = [(line.group, line.phrase, peer, lead(figures, line.row, peer, line.name))
                for line in lines for peer in (REDIS, REPLICATED, ETCD)]
    measured.append(("Writes", "with plain `SET`", REDIS,
                     lead(figures, "take/64", "Redis SET")))
    for group, phrase, peer, ratio in measured:
        if ratio and ratio < 0.995:
            behind[group, peer].append(f"{factor(1 / ratio)} {phrase}")
    paragraphs = []
    for group, cause in CAUSES.items():
        sentences = [f"{NAMES[peer]} is ahead by a factor of {listed(behind[group, peer])}."
                     for peer in (REDIS, REPLICATED, ETCD) if behind[group, peer]]
        if sentences:
            paragraphs.append(wrapped(" ".join([f"- **{group}.**", *sentences, cause]), "  "))
    return "\n".join(paragraphs)


def sidecars(figures):
    rounds = list(filter(None, figures.rounds("sidecars", TENURE)))
    if not rounds:
        return "This has not been measured."

    def each(name):
        return [one[name] for one in rounds]

    late = sum(each("late"))
    return table([f"{rounds[0]['sidecars']} sidecars and three voters", ""], [
        ["Cores that all of them use when idle", cell(each("cores"))],
        ["Takes at the voters, % of the rate without sidecars", cell(each("beside_percent"))],
        ["Takes spread over all members, % of that rate", cell(each("spread_percent"))],
        ["All sidecars start at once: seconds until all are ready",
         f"over {START_S} at least once" if late else cell(each("ready_s"))],
        ["Longest time without a grant meanwhile, ms", cell(each("gap_ms"))],
        ["Elections meanwhile, in all rounds", str(sum(each("elections")))]])


def alone(figures, leases):
    def percent(*where):
        return cell([100 * ratio for ratio in figures.ratios(*where, "per_s")])

    lost = [count for fault in FAULTS for count in figures.values(fault, TENURE, "lost")]
    return table(["Tenure alone", ""], [
        ["Reads at a follower, one connection, % of the leader's rate",
         percent("owner/1", f"{TENURE} follower", TENURE)],
        ["Takes through the network port, % of the socket's rate",
         percent("port/64", "port", "socket")],
        [f"Longest wait during snapshots of {leases:,} leases, ms",
         cell(figures.values(f"wait/{leases}", TENURE, "wait_ms"))],
        ["Peak memory of a node with that table, MB",
         cell(figures.values(f"memory/{leases}", TENURE, "peak_mb"))],
        ["Memory of an idle voter, MB", cell(figures.values("idle", TENURE, "rss_mb"))],
        [f"Leases lost in {len(lost)} failovers", f"{sum(lost):,}" if lost else ""]])


def machine_rows(results, figures):
    def each(text):
        """All that differ, since cases may have been played again."""
        return "; ".join(dict.fromkeys(text.format(**result["machine"])
                                       for result in results.values()))

    return table(["", ""], {
        "Machine": each("{cores} cores of {processor}, {memory_gb} GB, {file_system}, {system}"),
        "Disk sync of 4 KiB, three at once, ms": cell(figures.values("sync", "disk", "p50_ms")),
        "Round trip between distant nodes, ms":
            cell(figures.values("round trip", "network", "p50_ms")),
        "Tenure": each("{tenure} at commit {commit}, measured on {date}"),
        "Others": each("etcd {etcd}, Redis {redis}, Python {python}, redis-py {redis_py} with "
                       "hiredis {hiredis}").replace("with hiredis unknown", "without hiredis"),
        "Cases and rounds": ", ".join(f"`{name}` {result['count']:,}"
                                      for name, result in results.items()),
        "Skipped or with failures": ", ".join(f"`{name}`" for name, result in results.items()
                                              if result["failures"] or result["skipped"]),
    }.items()).replace("---:", "---")


def headline(results, figures):
    etcd, redis = (lead(figures, "take/64", peer) for peer in (ETCD, REPLICATED))
    if not (etcd and redis):
        return "Takes at 64 connections have not been measured on all systems."
    return wrapped(f"On {results['rates']['machine']['cores']} cores and with 64 connections, "
                   f"three Tenure nodes commit {factor(etcd)} times as many takes as three etcd "
                   f"members, and {factor(redis)} times as many as Redis with two replicas and "
                   "`WAIT`.")


def write(results, folder):
    """Returns the headline."""
    figures = Figures(results)
    leases = figures.largest("memory")
    os.makedirs(os.path.join(folder, "benchmarks"), exist_ok=True)

    def plot(file_name, *panels):
        plots.bars(os.path.join(folder, "benchmarks", file_name), {
            title: {system: figures.values(row, system, name) for system in NAMES}
            for title, row, name in panels}, NAMES)

    plot("rates.svg", ("Takes per s", "take/64", "per_s"),
         ("Takes per s, 1 ms apart", "apart/64", "per_s"), ("Reads per s", "owner/64", "per_s"))
    plot("times.svg", ("Mixed load, p99 in ms", "mixed/64", "p99_ms"),
         ("Leader killed, ms", "kill -9", "outage_ms"),
         ("Leader cut off, ms", "cut off", "outage_ms"))
    with open(os.path.join(HERE, "page.txt"), encoding="utf-8") as file:
        text = string.Template(file.read()).substitute(
            headline=headline(results, figures), results=compared(figures, main_lines(leases)),
            losses=losses(figures, main_lines(leases) + further_lines(leases)),
            sidecars=sidecars(figures), further=compared(figures, further_lines(leases)),
            alone=alone(figures, leases), machine=machine_rows(results, figures), depth=DEPTH)
    with open(os.path.join(folder, "benchmarks.md"), "w", encoding="utf-8") as file:
        file.write(re.sub(r"\n{3,}", "\n\n", text))
    return headline(results, figures)
