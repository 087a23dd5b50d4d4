"""Writes benchmarks.md and its plots from the published rows. The fixed text is page.txt."""
import collections
import os
import re
import string
import textwrap

import disturbance
import plots
import rows
from figures import table
from rates import DEPTH
from trial import ETCD, REDIS, REPLICATED, TENURE

HERE = os.path.dirname(os.path.abspath(__file__))
NAMES = {TENURE: "Tenure", ETCD: "etcd", REPLICATED: "Replicated Redis", REDIS: "One Redis"}
# Why Tenure can be behind in a group of rows. The page says so only where it is.
CAUSES = {
    "Reads": "A majority must confirm a linearizable read.",
    "Writes": "Three nodes check, encrypt and sync each write, on shared cores.",
    "Python": "Few threads make small batches.",
    "Go": "",
    "Renewals": "Tenure syncs every renewal on a majority.",
    "Large tables": "A lease also has a fencing token and two indexes.",
    "Cost": "",
    "Failover": "",
    "Queues": "",
}
SUPERSCRIPTS = str.maketrans("0123456789", "⁰¹²³⁴⁵⁶⁷⁸⁹")


def factor(value):
    return f"{value:.2f}" if value < 2 else f"{value:.1f}"


def listed(phrases):
    return " and ".join(filter(None, [", ".join(phrases[:-1]), phrases[-1]]))


def wrapped(text, indent=""):
    return textwrap.fill(text, 125, subsequent_indent=indent, break_on_hyphens=False)


class Page:
    """The run of the headline has no mark. Each other run has one, which follows its rows."""

    def __init__(self, published):
        self.rows, self.runs = published["rows"], published["runs"]
        self.main_run = self.rows[rows.TAKES.label]["run"]
        others = [run for run in self.runs if run != self.main_run]
        self.marks = {self.main_run: "", **{run: str(number).translate(SUPERSCRIPTS)
                                            for number, run in enumerate(others, 1)}}

    def entries(self, lines):
        """(line, entry, mark) of those that were ever measured."""
        return [(line, entry, self.marks[entry["run"]])
                for line in lines if (entry := self.rows.get(line.label))]

    def cells(self, lines, columns=(TENURE,)):
        return [[line.label + mark, *(entry["cells"].get(column, "") for column in columns)]
                for line, entry, mark in self.entries(lines)]

    def compared(self, lines):
        return table(["", *NAMES.values()], self.cells(lines, NAMES))

    def headline(self):
        leads = self.rows[rows.TAKES.label]["leads"]
        if ETCD not in leads or REPLICATED not in leads:
            return "Takes at 64 connections have not been measured on all systems."
        synced = self.rows.get(rows.SYNCED.label, {}).get("leads", {}).get(REPLICATED)
        return wrapped(f"On {self.runs[self.main_run]['cores']} cores and with 64 connections, "
                       f"three Tenure nodes commit {factor(leads[ETCD])} times as many takes as "
                       f"three etcd members, and {factor(synced or leads[REPLICATED])} times as "
                       f"many as Redis with two replicas and `{'WAITAOF' if synced else 'WAIT'}`.")

    def losses(self):
        """A paragraph for each group in which a peer is ahead, with every such row."""
        behind = collections.defaultdict(list)
        for line, entry, mark in self.entries([*rows.MAIN, rows.SET, *rows.FURTHER]):
            for peer, ratio in entry["leads"].items():
                if ratio < 0.995:
                    behind[line.group, peer].append(f"{factor(1 / ratio)} {line.phrase}{mark}")
        paragraphs = []
        for group, cause in CAUSES.items():
            parts = [f"{NAMES[peer]}: {listed(behind[group, peer])}."
                     for peer in (REDIS, REPLICATED, ETCD) if behind[group, peer]]
            if parts:
                paragraphs.append(wrapped(" ".join([f"- **{group}.**", *parts, cause]), "  "))
        return "\n".join(paragraphs)

    def describe(self, run):
        machine = self.runs[run]
        entries = [entry for entry in self.rows.values() if entry["run"] == run]
        text = "Tenure {tenure} ({commit}), etcd {etcd}, Redis {redis}; {date}; ".format(**machine)
        # Several lines may show one raw row. A disturbance of `None` was not looked for.
        rounds = {row: rest for row, *rest in (entry["rounds"] for entry in entries) if rest[0]}
        played = sorted({count for count, _ in rounds.values()}) or [1]
        text += f"{'–'.join(map(str, dict.fromkeys([played[0], played[-1]])))} rounds a row, "
        disturbed = [count for _, count in rounds.values()]
        text += ("none left out" if None in disturbed else
                 f"{sum(disturbed)} of {sum(count for count, _ in rounds.values())} disturbed")
        failed = sorted({f"`{entry['failed']}`" for entry in entries if "failed" in entry})
        return text + (f"; failures in {listed(failed)}" if failed else "")

    def machine(self):
        def each(text):
            return "; ".join(dict.fromkeys(text.format(**one) for one in self.runs.values()))

        return table(["", ""], [
            ["Machine", each("{cores} cores of {processor}, {memory_gb} GB, {file_system}, "
                             "{system}")],
            *self.cells(rows.MACHINE),
            ["Python", each("{python}, redis-py {redis_py} with hiredis {hiredis}").replace(
                "with hiredis unknown", "without hiredis")],
            *([f"Marked {mark}" if mark else "Unmarked", self.describe(run)]
              for run, mark in self.marks.items()),
        ]).replace("---:", "---")

    def plot(self, path, panels):
        plots.bars(path, {panels[line.label] + mark: entry["cells"] for line, entry, mark
                          in self.entries([line for line in rows.MAIN if line.label in panels])},
                   NAMES)


def write(published, folder):
    """Returns the headline."""
    page = Page(published)
    os.makedirs(os.path.join(folder, "benchmarks"), exist_ok=True)
    page.plot(os.path.join(folder, "benchmarks", "rates.svg"), {
        rows.TAKES.label: "Takes per s", rows.APART.label: "Takes per s, 1 ms apart",
        rows.READS.label: "Reads per s"})
    page.plot(os.path.join(folder, "benchmarks", "times.svg"), {
        rows.MIXED.label: "Mixed load, p99 in ms", rows.KILLED.label: "Leader killed, ms",
        rows.CUT.label: "Leader cut off, ms"})
    with open(os.path.join(HERE, "page.txt"), encoding="utf-8") as file:
        text = string.Template(file.read()).substitute(
            headline=page.headline(), results=page.compared(rows.MAIN), losses=page.losses(),
            sidecars=table([rows.SIDECARS_HEAD, ""], page.cells(rows.WITH_SIDECARS)),
            further=page.compared(rows.FURTHER),
            alone=table(["Tenure alone", ""], page.cells(rows.ALONE)), machine=page.machine(),
            depth=DEPTH, others=round(disturbance.OTHERS_MAX * 100),
            sync_factor=disturbance.SYNC_FACTOR_MAX, rounds_min=disturbance.ROUNDS_MIN)
    with open(os.path.join(folder, "benchmarks.md"), "w", encoding="utf-8") as file:
        file.write(re.sub(r"\n{3,}", "\n\n", text))
    return page.headline()
