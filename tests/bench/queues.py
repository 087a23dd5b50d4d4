"""Cases with a fair queue: the handovers of one lock, and elections. And their part of the page."""
import contextlib
import functools
import os
import re
import select
import subprocess
import time

from bed import measure, run_json
from figures import Figures, spread
from harness import check, wait_until
from peers import Etcd
from trial import ETCD, TENURE

CASES = ("handovers", "waiters", "election")
HEADING = "## Fair queues and elections"
PLAIN = "plain claim"
ELECTION_TTL_MS = 2000
SILENT_S = 20


def hand_over(cluster, how, waiters, seconds):
    cluster.clean()
    figures = measure([os.path.join(cluster.programs, "bench_queue"), how, str(waiters),
                       str(seconds), ",".join(cluster.sockets())], cluster.pids())
    wait_until(lambda: not run_json(cluster.tenure, "--socket", cluster.leader_socket(), "--json",
                                    "--namespace", "bench", "describe")["queues"],
               "the queue is empty")
    return {**figures, "handover_ms": 1000 / figures["per_s"]}


def case_handovers(trial):
    """One lock among 64 waiters on three nodes, beside etcd's concurrency.Mutex."""
    cluster, etcd, seconds = trial.cluster(), trial.start(Etcd), trial.seconds(2)
    etcd.leader()
    if not trial.is_short:
        trial.warm(cluster, etcd)
    trial.interleave({"handover/64": {
        TENURE: functools.partial(hand_over, cluster, "fair", 64, seconds),
        ETCD: lambda: measure(etcd.client("mutex", 64, seconds), etcd.pids()),
        PLAIN: functools.partial(hand_over, cluster, "plain", 64, 1)}})
    ratio = trial.ratio("handover/64", TENURE, ETCD, "per_s")
    trial.bound(ratio >= 5, f"at least 5 times etcd's handovers ({ratio:.1f})")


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


def section(results):
    """This part of the page, or nothing. It names its own machine and commit, since it can be
    measured and written alone."""
    results = {name: results[name] for name in CASES if name in results}
    figures = Figures(results)
    rows = [
        *((f"One lock, 64 waiters, {who}: {what}", figures.values("handover/64", system, name))
          for what, name in (("handovers per s", "per_s"),
                             ("grants of the least served waiter, as a share of the mean",
                              "least_share"))
          for who, system in (("`acquire`", TENURE), ("etcd's `concurrency.Mutex`", ETCD),
                              ("plain `claim`", PLAIN))),
        ("Handovers of `acquire` over etcd's",
         figures.ratios("handover/64", TENURE, ETCD, "per_s")),
        *((f"A handover among {count:,} waiters: {what}",
           figures.values("waiters", str(count), name))
          for what, name in (("ms", "handover_ms"), ("CPU of all nodes, µs", "cpu_us"))
          for count in (100, 1000)),
        *((f"`tenure elect`, from {event} {what}, ms", figures.values(row, TENURE, name))
          for event, row in (("the end of the leader's command", "resignation"),
                             (f"`kill -9` with a TTL of {ELECTION_TTL_MS:,} ms", "kill"))
          for what, name in (("to the next grant", "elected_ms"),
                             ("until the next command runs", "runs_ms"))),
    ]
    lines = [f"| {label} | {spread(values)} |" for label, values in rows if values]
    if not lines:
        return ""
    cases = ", ".join(f"`{name}` {result['count']}" + " (with failures)" * bool(result["failures"])
                      for name, result in results.items())
    machines = "; ".join(dict.fromkeys(
        "{cores} cores, commit {commit}, {date}".format(**result["machine"])
        for result in results.values()))
    return "\n".join([
        HEADING, "", "| | Median (range) |", "| --- | ---: |", *lines, "",
        "Waiters are spread over three nodes, and release the lock at once. A leader is killed "
        f"right after its grant. Cases and counts: {cases}; {machines}."])


def write_section(results, source, target):
    """Copies the page with this section replaced, or added, and all else as it is."""
    with open(source, encoding="utf-8") as file:
        page = re.sub(rf"^{HEADING}$.*?(?=^## )", "", file.read(), flags=re.S | re.M)
    if not (text := section(results)):
        raise SystemExit(f"bench: none of the cases {', '.join(CASES)} has been measured")
    at = re.search(r"^## (Growth|Method)$", page, flags=re.M).start()
    with open(target, "w", encoding="utf-8") as file:
        file.write(f"{page[:at]}{text}\n\n{page[at:]}")
