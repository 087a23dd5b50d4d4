"""Cases with a fair queue: the handovers of one lock, and elections."""
import contextlib
import functools
import os
import select
import subprocess
import time

import golang
from bed import ROOT, measure, python_command, run_json
from harness import check, wait_until
from peers import Etcd
from trial import ETCD, TENURE, Trial

PLAIN = "plain claim"
LONG_QUEUE = 200  # waiters, as in go_load
GO, PYTHON = "Go", "Python"
ELECTION_TTL_MS = 2000
SILENT_S = 20


def hand_over(cluster, how, waiters, seconds):
    cluster.clean()
    figures = measure([os.path.join(os.environ["TENURE_BUILD"], "bench_queue"), how, str(waiters),
                       str(seconds), ",".join(cluster.sockets())], cluster.pids())
    wait_until(lambda: not run_json(cluster.tenure, "--socket", cluster.leader_socket(), "--json",
                                    "--namespace", "bench", "describe")["queues"],
               "the queue is empty")
    return {**figures, "handover_ms": 1000 / figures["per_s"]}


def case_handovers(trial):
    """One lock among 64 waiters on three nodes, beside etcd's concurrency.Mutex."""
    clusters, etcd, seconds = trial.clusters(), trial.start(Etcd), trial.seconds(2)
    etcd.leader()
    if not trial.is_short:
        trial.warm(*clusters.values(), etcd)
    trial.interleave({"handover/64": {
        **{name: functools.partial(hand_over, cluster, "fair", 64, seconds)
           for name, cluster in clusters.items()},
        ETCD: lambda: measure(etcd.client("mutex", 64, seconds), etcd.pids()),
        PLAIN: functools.partial(hand_over, clusters[TENURE], "plain", 64, 1)}})
    trial.keeps_rate("handover/64")
    ratio = trial.ratio("handover/64", TENURE, ETCD, "per_s")
    trial.at_least("handovers over etcd's", ratio, 3.2, goal=5)


def case_long_queue(trial: Trial) -> None:
    """One lock among 200 waiters in one Go or Python program, beside etcd's concurrency.Mutex."""
    cluster, etcd, seconds = trial.cluster(), trial.start(Etcd), trial.seconds(2)
    go_load, package = golang.program(trial.programs), os.path.join(ROOT, "client", "python")
    etcd.leader()
    if not trial.is_short:
        trial.warm(cluster, etcd)
    cluster.clean()
    trial.interleave({"long queue": {
        GO: lambda: measure([go_load, "queue", "tenure", str(seconds), cluster.leader_socket()],
                            cluster.pids()),
        ETCD: lambda: measure([go_load, "queue", "etcd", str(seconds), etcd.urls[etcd.leader()]],
                              etcd.pids()),
        PYTHON: lambda: measure(python_command(trial.folder, package, cluster.leader_socket(),
                                               "queue", LONG_QUEUE, seconds), cluster.pids())}})
    for client in (GO, PYTHON):
        trial.at_least(f"{client}'s handovers over etcd's",
                       trial.ratio("long queue", client, ETCD, "per_s"), 2)


def case_waiters(trial):
    """The cost of a handover at 100 and at 1,000 waiters."""
    cluster = trial.cluster()
    if not trial.is_short:
        trial.warm(cluster)
    trial.interleave({"waiters": {
        str(count): functools.partial(hand_over, cluster, "fair", count, trial.seconds(3))
        for count in (100, 1000)}})
    for name in ("handover_ms", "cpu_us"):
        ratio = trial.ratio("waiters", "1000", "100", name)
        trial.bound(0.7 <= ratio <= 1.3, f"{name} is the same within 30 % ({ratio:.2f})")


class Candidate:
    """A `tenure elect` whose command says that it runs, and ends with its input."""

    def __init__(self, cluster, socket):
        self.process = subprocess.Popen(
            [cluster.tenure, "elect", "leader", "--socket", socket, "--ttl", f"{ELECTION_TTL_MS}ms",
             "--", "sh", "-c", "echo runs; read -r _"], bufsize=0,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def await_word(self, word):
        """Returns the time at which it printed a line with that word."""
        while select.select([self.process.stdout], [], [], SILENT_S)[0]:
            line = self.process.stdout.readline()
            check(line, "a candidate has ended")
            if word in line:
                return time.monotonic()
        raise SystemExit(f"bench: a candidate never said {word.decode()}")

    def end(self):
        with self.process:
            self.process.kill()


def case_election(trial):
    """From a leader's resignation, and from its kill -9, to the next leader."""
    cluster = trial.cluster()
    sockets, line = cluster.sockets(), []

    def contenders():
        seen = run_json(cluster.tenure, "--socket", sockets[0], "--json", "describe", "leader")
        return seen["waiting"] + bool(seen["lease"])

    def replace_leader(row, depose):
        began_s = time.monotonic()
        depose(line[0].process)
        elected_s, runs_s = line[1].await_word(b"GRANTED"), line[1].await_word(b"runs")
        trial.add(row, TENURE, {"elected_ms": (elected_s - began_s) * 1000,
                                "runs_ms": (runs_s - began_s) * 1000})
        line.pop(0).end()

    with contextlib.ExitStack() as stack:
        for _ in range(trial.count):
            while len(line) < 4:
                sockets.append(sockets.pop(0))
                line.append(Candidate(cluster, sockets[0]))
                stack.callback(line[-1].end)
                wait_until(lambda: contenders() == len(line), "the candidate has its place")
            replace_leader("resignation", lambda leader: leader.stdin.close())
            replace_leader("kill", lambda leader: leader.kill())  # with its whole TTL left
    resigned_ms = trial.median("resignation", TENURE, "elected_ms")
    killed_ms = max(trial.values("kill", TENURE, "elected_ms"))
    trial.bound(resigned_ms <= 20, f"a leader 20 ms after a resignation, p50 ({resigned_ms:.1f})")
    trial.bound(killed_ms <= ELECTION_TTL_MS + 100,
                f"a leader within the TTL + 100 ms of every kill ({killed_ms:.0f})")
