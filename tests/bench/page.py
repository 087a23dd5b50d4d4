"""Writes benchmarks.md and its plots from the raw figures. The fixed text is page.txt."""
import math
import os
import re
import statistics
import string

import plots
import queues
from failover import FAULTS
from figures import Figures, number, spread
from trial import ETCD, REDIS, TENURE

HERE = os.path.dirname(os.path.abspath(__file__))
# Label, row, figure, and who stands in the column of Tenure, etcd or Redis if not itself.
COMPARED = [
    ("Take, 64 connections, per s", "take/64", "per_s", {}),
    ("Take, 64 connections, against plain `SET`, per s", "take/64", "per_s", {REDIS: "Redis SET"}),
    ("Take, 64 connections, etcd untuned, per s", "take/64", "per_s", {ETCD: "etcd defaults"}),
    ("Take, one connection, per s", "take/1", "per_s", {}),
    ("Take, one connection, against plain `SET`, per s", "take/1", "per_s", {REDIS: "Redis SET"}),
    ("Take, one connection, p50 in ms", "take/1", "p50_ms", {}),
    ("Linearizable read, 64 connections, per s", "owner/64", "per_s", {}),
    ("Linearizable read, one connection, per s", "owner/1", "per_s", {}),
    *((f"Mixed load, {count} connections, per s", f"mixed/{count}", "per_s", {})
      for count in (16, 64, 256)),
    ("Mixed load, 64 connections, etcd untuned, per s", "mixed/64", "per_s",
     {ETCD: "etcd defaults"}),
    ("Mixed load, 64 connections, etcd renewing by `Txn`, per s", "mixed/64", "per_s",
     {ETCD: "etcd Txn"}),
    ("Mixed load, 64 connections, p50 in ms", "mixed/64", "p50_ms", {}),
    ("Mixed load, 64 connections, p99 in ms", "mixed/64", "p99_ms", {}),
    ("Mixed load, 64 connections, p99 over p50", "mixed/64", "tail", {}),
    ("Contention for 100 keys, per s", "contend/64", "per_s", {}),
    *((f"Python, {text}, at {node}, per s", row, "per_s", {TENURE: system})
      for text, row in (("8 threads", "threads"), ("64 asyncio tasks", "asyncio"))
      for node, system in (("the leader", TENURE), ("a follower", "follower"))),
    ("Renew 10,000 keys by name, ms", "renew", "p50_ms", {}),
    ("Renew 10,000 keys by name, Tenure with a watcher, ms", "renew", "p50_ms",
     {TENURE: "watched"}),
    ("Renew 10,000 keys by name, with a watcher and recent takeovers, ms", "renew", "p50_ms",
     {TENURE: "yielding"}),
    ("Renew all keys of an owner (etcd: one lease, not replicated), ms", "renew_all", "p50_ms", {}),
    *((f"Fail-over, {fault}{text}, ms", fault, "outage_ms", instead) for fault in FAULTS
      for text, instead in (("", {}), (", etcd's default timeouts", {ETCD: "etcd defaults"}))),
]
ALONE = [
    ("Take, one connection, one voter: p50", "take/1", "one voter", "p50_ms", " ms"),
    ("100,000 leases due at once under the mixed load: the last is gone after",
     "expiry", TENURE, "gone_s", " s"),
    ("The same: p99 of that load", "expiry", TENURE, "p99_ms", " ms"),
    ("From a take to the event at the owner that lost the lease: p50",
     "loss/10", TENURE, "p50_ms", " ms"),
    ("The same: p99", "loss/10", TENURE, "p99_ms", " ms"),
    ("Mixed load at two nodes, healthy disks", "slow disk", "none", "per_s", " per s"),
    ("The same, the third node's syncs 5 ms slower", "slow disk", "follower", "per_s", " per s"),
    ("The same, the leader's syncs 5 ms slower", "slow disk", "leader", "per_s", " per s"),
    ("Take, 64 connections, through the network port", "port/64", "port", "per_s", " per s"),
    ("The same, against the socket", "port/64", "ratio", "times", "×"),
    ("5,000 remote clients with 10 leases each: memory of a node for each of its clients",
     "clients/5000", TENURE, "client_kb", " kB"),
    ("The same: leases lost when the leader is killed", "clients/5000", TENURE, "lost", ""),
    ("The same: the longest time for all to renew, with the fail-over",
     "clients/5000", TENURE, "renew_all_s", " s"),
    ("Idle node with TLS and HTTP: resident memory", "idle", TENURE, "rss_mb", " MB"),
    ("The same: anonymous memory", "idle", TENURE, "anonymous_mb", " MB"),
    ("The same: share of one core", "idle", TENURE, "cpu_percent", " %"),
    ("Start of a sole voter to ready", "start", TENURE, "ready_ms", " ms"),
]
# Kind of row, heading, the figure that is plotted and its title, and the columns of the table.
GROWTH = [
    ("table", "Leases", "wait_ms", "Longest wait, ms", [
        ("Locks and unlocks per s", TENURE, "per_s"), ("Longest wait, ms", TENURE, "wait_ms"),
        ("Resident memory afterwards, MB", "at rest", "rss_mb")]),
    ("connections", "Connections", "per_s", "Takes per s", [
        ("Takes per s", TENURE, "per_s"), ("p99, ms", TENURE, "p99_ms"),
        ("etcd, per s", ETCD, "per_s"), ("Redis, per s", REDIS, "per_s")]),
    ("members", "Members", "per_s", "Takes per s", [
        ("Takes per s", TENURE, "per_s"), ("p99, ms", TENURE, "p99_ms"),
        ("CPU of all members, µs a take", TENURE, "cpu_us"),
        ("Idle member, % of a core", TENURE, "idle_percent")]),
]


def table(head, rows):
    """Rows without any figure are left out."""
    lines = [head, ["---"] + ["---:"] * (len(head) - 1), *(row for row in rows if any(row[1:]))]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def comparisons(figures):
    """(label, the values of each system, the ratios to each peer). Where a row has another peer
    in place of one, the remaining peer would only be repeated."""
    rows = COMPARED + [(f"Longest wait over snapshots, {size:,} leases, ms", f"table/{size}",
                        "wait_ms", {}) for size in figures.sizes("table")[-2:]]
    for size in figures.sizes("restart"):
        rows += [(f"Resident memory at rest, {size:,} leases, MB", f"table/{size}", "rss_mb",
                  {TENURE: "at rest"}),
                 (f"Peak resident memory, {size:,} leases, MB", f"table/{size}", "peak_mb",
                  {TENURE: "at rest"}),
                 (f"Restart to ready, {size:,} leases, s", f"restart/{size}", "ready_s", {}),
                 (f"Restart to ready, {size:,} leases, Tenure right after the fill, s",
                  f"restart/{size}", "ready_s", {TENURE: "filled"})]
    for label, row, name, instead in rows:
        peers = [peer for peer in (ETCD, REDIS) if peer in instead] or [ETCD, REDIS]
        if any(not figures.rounds(row, system) for system in instead.values()):
            continue
        who = {system: instead.get(system, system) for system in (TENURE, *peers)}
        yield (label, {system: figures.values(row, who[system], name) for system in who},
               {peer: figures.ratios(row, who[TENURE], who[peer], name) for peer in peers})


def results_table(figures):
    return table(["", TENURE, ETCD, REDIS, "Against etcd", "Against Redis"], (
        [label, *(spread(values.get(system)) for system in (TENURE, ETCD, REDIS)),
         *(spread(ratios.get(peer), "×") for peer in (ETCD, REDIS))]
        for label, values, ratios in comparisons(figures)))


def losses(figures):
    """Every ratio below 1, the worst first, and what else went against Tenure."""
    parts = []
    for peer in (ETCD, REDIS):
        behind = sorted((statistics.median(ratios[peer]), label, max(ratios[peer]) >= 1)
                        for label, _, ratios in comparisons(figures) if ratios.get(peer))
        lines = [f"- {label}: {number(ratio)}×{', but not in every round' * is_close}"
                 for ratio, label, is_close in behind if ratio < 1]
        if behind:
            parts.append("\n".join([f"{peer} is ahead in these rows:\n", *lines]) if lines else
                         f"{peer} is ahead in no row.")
    slowed = figures.ratios("slow disk", "leader", "none", "per_s")
    if slowed and statistics.median(slowed) < 0.9:
        moved = figures.values("slow disk", "leader", "moved")
        parts.append(f"A leader whose syncs take 5 ms longer leaves "
                     f"{statistics.median(slowed):.0%} of the rate. It gave up the lead within "
                     f"3 s in {sum(moved)} of {len(moved)} rounds.")
    return "\n\n".join(parts)


def costs(figures):
    systems = (TENURE, ETCD, REDIS)
    return table(["", *(f"{system}, {unit}" for unit in ("µs", "bytes") for system in systems)], (
        [label, *(spread(figures.values(row, system, name)).split(" ")[0]
                  for name in ("cpu_us", "written") for system in systems)]
        for label, row in (("Take, 64 connections", "take/64"), ("Take, one connection", "take/1"),
                           ("Mixed load, 64 connections", "mixed/64"),
                           ("Read, 64 connections", "owner/64"))))


def alone(figures):
    rows = [[label, spread(figures.values(*where), unit)] for label, *where, unit in ALONE]
    lost = [count for fault in FAULTS for count in figures.values(fault, TENURE, "lost")]
    rows.append([f"Leases lost in {len(lost)} fail-overs", f"{sum(lost):,}" if lost else ""])
    for run in filter(None, figures.rounds("endurance", TENURE)):
        rows.append([f"Elections in {run['seconds']} s of the mixed load, 256 connections, "
                     f"{run['leases']:,} leases", f"{run['elections']}"])
        rows.append(["The same: rate; longest wait",
                     f"{number(run['per_s'])} per s; {number(run['max_ms'])} ms"])
    return table(["", "Median (range)"], rows)


def growth(figures, plot):
    """A table for each direction, and what is left of the best rate at its end."""
    grown = [each for each in GROWTH if len(figures.sizes(each[0])) > 2]
    parts, left = [], []
    for kind, heading, _, _, columns in grown:
        sizes = figures.sizes(kind)
        parts.append(table([heading, *(column[0] for column in columns)], (
            [f"{size:,}", *(spread(figures.values(f"{kind}/{size}", *where))
                            for _, *where in columns)] for size in sizes)))
        rates = {size: rate for size in sizes
                 if not math.isnan(rate := figures.median(f"{kind}/{size}", TENURE, "per_s"))}
        if rates:
            best = max(rates, key=rates.get)
            left.append((rates[max(rates)] / rates[best], heading.lower(), max(rates), best))
    if not left:
        return ""
    verdict = " ".join(
        f"At {last:,} {what} it is {share:.0%} of its best, which is at {best:,}." if last != best
        else f"It is highest at {last:,} {what}." for share, what, last, best in sorted(left))
    if min(left)[0] < 0.9:
        verdict = f"The rate gives way first to the number of {min(left)[1]}. {verdict}"
    for stop in figures.rounds("joined", TENURE):
        verdict += (f" The cluster grew to {stop['members']} members in the {stop['seconds']} s "
                    "that it was given.")
    if len(grown) > 1:
        parts.insert(0, plot(plots.lines, "growth", "Growth", [
            (title, kind, name, heading.lower()) for kind, heading, name, title, _ in grown]))
    return "\n\n".join([
        "## Growth", verdict, "`tests/bench/run --all` measures this. The tables of leases and "
        "members have 64 connections, spread over all members. Those share this machine's cores, "
        "and three of them vote.", *parts])


def machine_rows(results, figures):
    def each(text):
        """All that differ, since cases may have been played again."""
        return "; ".join(dict.fromkeys(text.format(**result["machine"])
                                       for result in results.values()))

    rows = {
        "Hardware": each("{cores} cores of {processor}, {memory_gb} GB, {file_system}"),
        "Sync baseline": f"p50 {spread(figures.values('sync', 'disk', 'p50_ms'), ' ms')}, "
                         f"p99 {spread(figures.values('sync', 'disk', 'p99_ms'), ' ms')}",
        "System": each("{system}"),
        "Tenure": each("{tenure} at commit {commit}, measured on {date}"),
        "Peers": each("etcd {etcd}, Redis {redis}, from Debian's packages"),
        "Python": each("{python}, redis-py {redis_py} with hiredis {hiredis}").replace(
            "with hiredis unknown", "without hiredis"),
        "Cases and counts": ", ".join(f"`{name}` {result['count']:,}"
                                      for name, result in results.items()),
        "Skipped or with failures": ", ".join(f"`{name}`" for name, result in results.items()
                                              if result["failures"] or result["skipped"]),
    }
    return "\n".join(f"| {name} | {text} |" for name, text in rows.items() if text)


def headline(results, figures):
    """Of etcd's two configurations the faster one counts."""
    ratios = [figures.ratios("take/64", TENURE, peer, "per_s")
              for peer in (REDIS, ETCD, "etcd defaults")]
    if not all(ratios):
        return "Takes at 64 connections have not been measured on all three systems."
    redis, *etcd = map(statistics.median, ratios)
    return (f"On {results['rates']['machine']['cores']} cores, three Tenure nodes commit "
            f"{number(figures.median('take/64', TENURE, 'per_s'))} takes a second from 64 "
            f"connections: {min(etcd):.1f} times the rate of three etcd members, and "
            f"{redis:.2f} times that of a single Redis that syncs every write.")


def write(results, folder):
    """Returns the headline."""
    figures = Figures(results)
    os.makedirs(os.path.join(folder, "benchmarks"), exist_ok=True)

    def plot(draw, name, text, cells):
        draw(figures, os.path.join(folder, "benchmarks", f"{name}.svg"), cells)
        return f"![{text}](benchmarks/{name}.svg)"

    with open(os.path.join(HERE, "page.txt"), encoding="utf-8") as file:
        text = string.Template(file.read()).substitute(
            headline=headline(results, figures), results=results_table(figures),
            losses=losses(figures), costs=costs(figures), alone=alone(figures),
            queues=queues.section(results),
            growth=growth(figures, plot), machine=machine_rows(results, figures),
            rates_plot=plot(plots.bars, "rates", "Operations per second at 64 connections", [
                ("Takes per s", "take/64", "per_s"), ("Mixed load, per s", "mixed/64", "per_s"),
                ("Reads per s", "owner/64", "per_s")]),
            latency_plot=plot(plots.bars, "times", "Latency and fail-over; shorter is better", [
                ("Serial take, p50 ms", "take/1", "p50_ms"),
                ("Mixed load, p99 ms", "mixed/64", "p99_ms"),
                ("Fail-over after a cut, ms", "cut off", "outage_ms")]))
    with open(os.path.join(folder, "benchmarks.md"), "w", encoding="utf-8") as file:
        file.write(re.sub(r"\n{3,}", "\n\n", text))
    return headline(results, figures)
