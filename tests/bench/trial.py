"""One run of one case: the systems that it has started, its figures, and its bounds."""
import contextlib
import functools
import os
import statistics
import subprocess
import tempfile

import disturbance
from api import ApiError
from bed import Cluster, run_json
from harness import TestFailure
from machine import wait_for_quiet

# What ends one measurement, and need not end the next.
FAILURES = (SystemExit, TestFailure, ApiError, OSError, subprocess.SubprocessError)
TENURE, ETCD, REDIS, REPLICATED = "Tenure", "etcd", "Redis", "Redis WAIT"
WAITAOF = "Redis WAITAOF"
ONE_VOTER = "one voter"
PORT = "Tenure port"  # the same nodes through their network ports
RELEASE = "release"  # the Tenure that --against names


class Trial(contextlib.ExitStack):
    """`figures` is {row: {system: [{name: number} or None, for each round]}}. `builds` has the
    folder of the programs of TENURE, and of RELEASE if there is one. Of an interleaved row,
    `rounds` has (played, disturbed), and `played` also the rounds that were left out."""

    def __init__(self, builds, folder, count, is_short):
        super().__init__()
        self.builds, self.programs = builds, builds[TENURE]
        self.folder, self.count, self.is_short = folder, count, is_short
        self.figures, self.failures, self.missed = {}, [], []
        self.rounds, self.played = {}, {}

    def start(self, kind, *options, build=TENURE, **keywords):
        """Starts a system, which runs until the case ends."""
        system = kind(tempfile.mkdtemp(dir=self.folder), self.builds[build], *options, **keywords)
        self.callback(system.stop)
        return system

    def cluster(self, *options):
        return self.start(Cluster, 3, *options)

    def clusters(self):
        """One of each build, by its name."""
        return {name: self.start(Cluster, 3, build=name) for name in self.builds}

    def seconds(self, full):
        return 1 if self.is_short else full

    def add(self, row, system, figures):
        self.figures.setdefault(row, {}).setdefault(system, []).append(figures)

    def values(self, row, system, name):
        return [figures[name] for figures in self.figures[row][system] if figures]

    def median(self, row, system, name):
        return statistics.median(self.values(row, system, name))

    def ratio(self, row, system, other, name):
        """The median of the rounds' ratios."""
        pairs = zip(self.figures[row][system], self.figures[row][other])
        return statistics.median(a[name] / b[name] for a, b in pairs if a and b)

    def attempt(self, row, system, play):
        """Adds what play() returns. A failure costs this figure, and fails the case at its end."""
        figures = None
        wait_for_quiet()
        try:
            figures = disturbance.observe(self.folder, play)
            if figures.get("errors") or figures.get("unexpected"):
                self.failures.append(f"{row}, {system}: {figures['errors']} errors and "
                                     f"{figures.get('unexpected', 0)} unexpected outcomes")
        except FAILURES as failure:
            self.failures.append(f"{row}, {system}: {failure}")
        self.add(row, system, figures)

    def interleave(self, rows):
        """Plays {row: {system: function}} round after round, every other one backwards."""
        self.attempt("sync", "disk", self.sync_baseline)
        for number in range(self.count):
            for row, systems in rows.items():
                for system, play in list(systems.items())[::-1 if number % 2 else 1]:
                    self.attempt(row, system, play)
        for row in rows:
            self.played[row] = self.figures[row]
            self.figures[row], disturbed = disturbance.judge(self.played[row])
            self.rounds[row] = (self.count, disturbed)

    def sync_baseline(self):
        return run_json(os.path.join(self.programs, "bench_sync"), self.folder, "3", "1")

    def cells(self, systems, workload, connections, seconds=1, **keywords):
        """{system: function} for one row of `interleave`."""
        return {name: functools.partial(system.play, workload, connections, self.seconds(seconds),
                                        **keywords)
                for name, system in systems.items()}

    def warm(self, *systems):
        """The first seconds of a system grow its files and its heap."""
        for system in systems:
            system.play("take", 64, 1)
            system.play(*system.BULK_LOAD, 1)

    def bound(self, holds, text, judged_from=1):
        """A bound counts from so many rounds on, on a machine that has nothing else to do."""
        if self.is_short or self.count < judged_from:
            print(f"not judged by so short a run: {text}")
            return
        print(f"{'holds ' if holds else 'MISSED'} {text}")
        if not holds:
            self.missed.append(text)

    def at_least(self, text, value, least, goal=None, judged_from=1):
        """A value below `least` is a regression, and fails. The `goal` is only printed."""
        self.bound(value >= least, f"{text}: {value:.4g}, at least {least}", judged_from)
        if goal:
            print(f"goal   {text}: {goal:g}, now at {value / goal:.0%} of it")

    def at_most(self, text, value, most, goal):
        """The same for a cost."""
        self.bound(value <= most, f"{text}: {value:.4g}, at most {most}")
        print(f"goal   {text}: {goal:g} or less, now at {value / goal:.0%} of it")

    def keeps_rate(self, row):
        """Bounds a rate by that of RELEASE, if there is one."""
        if RELEASE in self.builds:
            self.at_least(f"{row} over the release", self.ratio(row, TENURE, RELEASE, "per_s"),
                          0.95, judged_from=5)

    def keeps_time(self, row, name):
        """The same for a failover. Its time scatters widely, so only a clear rise fails."""
        if RELEASE in self.builds:
            ours, theirs = self.median(row, TENURE, name), max(self.values(row, RELEASE, name))
            self.bound(ours <= 1.1 * theirs, f"{row}: the median ({ours:.0f}) is at most a tenth "
                       f"above the release's slowest round ({theirs:.0f})", judged_from=3)
