"""Writes two pages and the plots from the published rows. The fixed text is in the TEMPLATES."""
import os
import re
import string
import textwrap

import disturbance
import plots
import rows
from figures import spread, table
from outlast import AFTER_KILL_S, BEFORE_KILL_S, LADDERS
from queues import GO, LONG_QUEUE, PYTHON
from rates import DEPTH
from trial import ETCD, REDIS, REPLICATED, TENURE

HERE = os.path.dirname(os.path.abspath(__file__))
TEMPLATES = {"page.txt": "docs/benchmarks.md", "results.txt": "tests/bench/results.md"}
NAMES = {TENURE: "Tenure", ETCD: "etcd", REPLICATED: "Replicated Redis", REDIS: "One Redis"}
# Why Tenure can be behind in a group of rows. The page says so only where it is.
CAUSES = {
    "Writes": "**One Redis writes faster than three nodes.** Each of Tenure's nodes checks, "
              "encrypts and syncs every write, and here they share the same cores. One Redis "
              "syncs a write only once, but has no failover.",
    "Reads": "**Redis reads faster.** Tenure's leader answers a read only after a majority has "
             "confirmed that it still leads. A Redis primary answers from memory, even if it has "
             "been replaced.",
    "Lone owner": "**One Redis can be faster than one node.** A read costs the node more processor "
                  "time than `GET` costs Redis. The node's reply is a whole lease, with its "
                  "fencing token and the time left.",
    "Python": "**Python's threads can be faster with Redis.** Tenure's leader saves work by "
              "storing many calls as one batch. But Python runs one thread at a time, and here it "
              "also shares the cores with the nodes, so its calls arrive only a few at a time. "
              "With such small batches, three nodes need more processor time for a call than "
              "three Redis servers.",
    "Python's locks": "**redis-py's `Lock` is cheaper.** It is not renewed. Tenure's lock is "
                      "renewed in the background, which costs the client a thread and its "
                      "bookkeeping.",
    "Renewals": "**etcd renews faster.** Tenure syncs each renewal to a majority's disks, "
                "whereas etcd keeps it only in the leader's memory.",
    "Large tables": "**Redis needs less memory.** Besides each lease's key and owner, Tenure "
                    "stores its fencing token, and keeps lookup structures that find the lease.",
    "Cost": "**One Redis needs less processor time and disk for a write.** Each of Tenure's three "
            "nodes processes every write, and writes whole disk blocks to its log.",
}


def factor(value):
    return f"{value:.2f}" if value < 2 else f"{value:.1f}"


def listed(phrases):
    return " and ".join(filter(None, [", ".join(phrases[:-1]), phrases[-1]]))


def wrapped(text):
    return textwrap.fill(text, 125, break_on_hyphens=False)


class Page:
    """The parts of the page that have figures."""

    def __init__(self, published):
        self.rows, self.facts = published["rows"], published["machine"]
        self.outlast = published.get("outlast")
        self.long_queue = published.get("long_queue")

    def entries(self, lines):
        """(line, entry) of those that were measured."""
        return [(line, entry) for line in lines if (entry := self.rows.get(line.label))]

    def cells(self, lines, columns=(TENURE,)):
        return [[line.label, *(entry["cells"].get(column, "") for column in columns)]
                for line, entry in self.entries(lines)]

    def beside(self, line, *peers):
        """The peers' cells in that line, and how many times Tenure leads the best of them."""
        entry = self.rows.get(line.label, {"cells": {}, "leads": {}})
        leads = [entry["leads"][peer] for peer in peers if peer in entry["leads"]]
        return [*(entry["cells"].get(peer, "") for peer in peers),
                factor(min(leads)) if leads else ""]

    def ours(self, line):
        return self.beside(line, TENURE)[0]

    def compared(self, lines):
        """A table that has the replicated systems first, and then one Redis."""
        return table(["", NAMES[TENURE], NAMES[ETCD], NAMES[REPLICATED], "Ratio", NAMES[REDIS],
                      "Ratio"], ([line.label, self.ours(line), *self.beside(line, ETCD, REPLICATED),
                                  *self.beside(line, REDIS)] for line in lines))

    def one_voter(self):
        return table(["", "One voter", NAMES[REDIS], "Ratio"], (
            [line.label, self.ours(line), *self.beside(line, REDIS)]
            for line in rows.ALONE_BESIDE_REDIS))

    def libraries(self):
        return table(["", "One voter", NAMES[REDIS], "Ratio", "Three voters", NAMES[REPLICATED],
                      "Ratio", "Three voters over one Redis"], (
            [three.label, self.ours(one), *self.beside(one, REDIS), self.ours(three),
             *self.beside(three, REPLICATED), self.beside(three, REDIS)[1]]
            for one, three in rows.LIBRARIES))

    def headline(self):
        port, socket = (self.rows.get(line.label) for line in (rows.REMOTE, rows.SYNCED))
        if not (port and socket and port["leads"] and socket["leads"]):
            return "Takes at 64 connections have not been measured on all systems."
        return wrapped(f"Over TCP, three Tenure nodes with TLS grant {factor(port['leads'][ETCD])} "
                       "times as many leases a second as three etcd members without TLS. Over "
                       f"Unix sockets, they grant {factor(socket['leads'][REPLICATED])} times as "
                       "many as Redis with two replicas, where each write waits for a replica's "
                       "disk (`WAITAOF`). Both comparisons use 64 connections on "
                       f"{self.facts['cores']} cores.")

    def losses(self):
        """The causes for the rows in which a peer is ahead."""
        groups = {line.group for line, entry in self.entries(rows.COMPARED)
                  if min(entry["leads"].values(), default=1) < 0.995}
        return "\n".join(f"- {cause}" for group, cause in CAUSES.items() if group in groups)

    def outlasted(self):
        def cell(name, system):
            return spread(self.outlast[name][system])

        if not self.outlast:
            return "No figures are published yet."
        rounds = len(self.outlast["pause"][TENURE])
        return table(["In ms: median (range)", NAMES[TENURE], NAMES[ETCD], "Steps tried"], (
            [ladder.label, cell(name, TENURE), cell(name, ETCD),
             " ".join(map(str, ladder.steps_ms))] for name, ladder in LADDERS.items()
        )) + f"\n\nMeasured in {rounds} rounds."

    def handovers(self) -> str:
        if not (part := self.long_queue):
            return "No figures are published yet."
        played, disturbed = part["rounds"]
        return table(["Handovers of one lock per s", NAMES[TENURE], NAMES[ETCD], "Ratio"], (
            [f"{client}, {LONG_QUEUE} {callers}", part[client]["cells"][TENURE],
             part[client]["cells"][ETCD], factor(part[client]["leads"][ETCD])]
            for client, callers in ((GO, "goroutines"), (PYTHON, "threads"))
        )) + f"\n\nMeasured in {played} rounds, of which {disturbed} were [disturbed](#method)."

    def rounds(self):
        entries = self.rows.values()
        # Several lines may show one raw row.
        rounds = {row: rest for row, *rest in (entry["rounds"] for entry in entries) if rest[0]}
        played = sorted({count for count, _ in rounds.values()}) or [1]
        text = (f"{'–'.join(map(str, dict.fromkeys([played[0], played[-1]])))} a row, "
                f"{sum(count for _, count in rounds.values())} of "
                f"{sum(count for count, _ in rounds.values())} disturbed")
        failed = sorted({f"`{entry['failed']}`" for entry in entries if "failed" in entry})
        return text + (f"; failures in {listed(failed)}" if failed else "")

    def machine(self):
        def filled(text):
            return text.format(**self.facts)

        apart = {"Many waiters": self.long_queue, "What holders outlast": self.outlast}
        measured = [filled("Tenure {tenure} ({commit}), etcd {etcd} and Redis {redis} on {date}"),
                    *(f"{name}: {part['measured']}" for name, part in apart.items() if part)]
        return table(["", ""], [
            ["Measured", ". ".join(measured)],
            ["Machine", filled("{cores} cores of {processor}, {memory_gb} GB, {file_system}, "
                               "{system}")],
            *self.cells(rows.MACHINE),
            ["Clients", filled("Python {python}, redis-py {redis_py} with hiredis {hiredis}, "
                               "go-redis {go_redis}, redsync {redsync}, etcd's {etcd_client}")],
            ["Rounds", self.rounds()],
        ]).replace("---:", "---")

    def plot(self, path, panels):
        plots.bars(path, {title: self.rows.get(label, {}).get("cells", {})
                          for label, title in panels.items()}, NAMES)


def write(published, root):
    """Writes into the tree at `root`, and returns the headline."""
    page = Page(published)
    pictures = os.path.join(root, "docs", "benchmarks")
    os.makedirs(pictures, exist_ok=True)
    page.plot(os.path.join(pictures, "rates.svg"), {
        rows.REMOTE.label: "Takes per s, TCP", rows.TAKES.label: "Takes per s, socket",
        rows.READS.label: "Reads per s"})
    page.plot(os.path.join(pictures, "times.svg"), {
        rows.MIXED.label: "Mixed load, p99 in ms", rows.KILLED.label: "Leader killed, ms",
        rows.CUT.label: "Leader cut off, ms"})
    for template, name in TEMPLATES.items():
        with open(os.path.join(HERE, template), encoding="utf-8") as file:
            text = string.Template(file.read()).substitute(
                headline=page.headline(), results=page.compared(rows.MAIN), losses=page.losses(),
                port=table([rows.PORT_HEAD, ""], page.cells(rows.AT_PORT)),
                sidecars=table([rows.SIDECARS_HEAD, ""], page.cells(rows.WITH_SIDECARS)),
                one_voter=page.one_voter(), libraries=page.libraries(),
                further=page.compared([rows.SET, *rows.FURTHER]),
                alone=table(["Tenure alone", ""], page.cells(rows.ALONE)), machine=page.machine(),
                outlasted=page.outlasted(), handovers=page.handovers(),
                trouble=BEFORE_KILL_S + AFTER_KILL_S,
                depth=DEPTH, others=round(disturbance.OTHERS_MAX * 100),
                sync_factor=disturbance.SYNC_FACTOR_MAX, rounds_min=disturbance.ROUNDS_MIN)
        path = os.path.join(root, name)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "w", encoding="utf-8") as file:
            file.write(re.sub(r"\n{3,}", "\n\n", text))
    return page.headline()
