"""The case that finds how much lasting trouble holders survive, beside etcd.

Each fault has a ladder of lengths. Every step gets a new cluster of each system, with default
options, on a network of its own (which needs root). The clusters mostly sleep, so all steps of a
ladder run at once. go_load/hold is the holders. The logs of a step that loses a lock are kept.
"""
import concurrent.futures
import contextlib
import itertools
import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from typing import NamedTuple

import golang
from harness import Cluster, TestFailure, check
from hosts import Network
from peers import Etcd
from trial import ETCD, TENURE, Trial

TTL_S = 10  # of go_load/hold
RUN_S = 0.05  # between two pauses
BEFORE_KILL_S = 10
AFTER_KILL_S = 15
CLIENT_HOST = 3
STARTS_AT_ONCE = 4  # of clusters
STAGGER_S = 0.11  # between the faults of two clusters, so that they do not all want a core at once
LOGS = "outlast-logs"  # in the directory of the programs


class TenureNodes:
    def __init__(self, step: "Step", prefix: list[str]) -> None:
        self.cluster = step.enter_context(Cluster(network=step.network, with_api=True, ready=False))
        for host, node in enumerate(self.cluster.nodes):
            node.prefix += prefix
            node.log_path = str(step.folder / f"{host}.log")
        self.cluster.start()
        self.processes = [node.process for node in self.cluster.nodes]
        self.client = ["tenure", self.cluster.url()]
        self.last_leader = self.cluster.leader()

    def leader(self) -> int:
        """Waits for an election to end. After a TTL without a leader, the choice is moot."""
        with contextlib.suppress(TestFailure):
            self.last_leader = self.cluster.leader(TTL_S)
        return self.last_leader.number - 1


class EtcdNodes:
    def __init__(self, step: "Step", prefix: list[str]) -> None:
        etcd = Etcd(step.folder, step.programs, network=step.network, tuned=False, prefix=prefix)
        step.callback(etcd.stop)
        self.folder, self.processes = step.folder, etcd.processes
        self.client = ["etcd", ",".join(etcd.urls)]

    def leader(self) -> int:
        """The last member to be elected. Its log tells that without waiting for a slow disk."""
        return max((int(term), host) for host in range(3) for term in re.findall(
            r"became leader at term (\d+)", (self.folder / f"{host}.log").read_text()))[1]


SYSTEMS = {TENURE: TenureNodes, ETCD: EtcdNodes}


class Step(contextlib.ExitStack):
    """One system under one length of a fault."""

    def __init__(self, trial: Trial, system: str, length_ms: int) -> None:
        super().__init__()
        self.programs, self.system, self.length_ms = trial.programs, system, length_ms
        self.folder = pathlib.Path(tempfile.mkdtemp(dir=trial.folder))
        self.switch = self.folder / "slow"

    def start(self, has_slow_disks: bool) -> None:
        prefix = [f"{self.programs}/bench_slow_syncs", str(self.switch), str(self.length_ms)]
        self.callback(shutil.rmtree, self.folder)
        self.network = self.enter_context(Network(CLIENT_HOST + 1))
        self.nodes = SYSTEMS[self.system](self, prefix if has_slow_disks else [])

    def start_holders(self) -> None:
        self.log = self.enter_context(open(self.folder / "holders.log", "a", encoding="utf-8"))
        self.holders = self.enter_context(subprocess.Popen(
            [*self.network.on(CLIENT_HOST), golang.program(self.programs, "hold"),
             *self.nodes.client], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.log))
        self.callback(self.holders.kill)
        check(self.holders.stdout.readline() == b"ready\n", f"{self.system} grants no locks")

    def note(self, text: str) -> None:
        now_s = time.time()
        print(f"{time.strftime('%T', time.gmtime(now_s))}.{int(now_s % 1 * 1000):03} {text}",
              file=self.log, flush=True)

    def kill(self, host: int) -> None:
        self.note(f"host {host} is killed")
        self.nodes.processes[host].kill()

    def count_lost(self, fault: Callable[["Step"], None], after_s: float) -> int:
        time.sleep(after_s)
        self.note("the trouble begins")
        fault(self)
        return int(self.holders.communicate(timeout=30)[0])


def pauses(step: Step) -> None:
    """A follower is down, and the other two nodes stand still together, again and again."""
    step.kill((step.nodes.leader() + 1) % 3)
    end_s = time.monotonic() + BEFORE_KILL_S + AFTER_KILL_S
    while time.monotonic() < end_s:
        for number, length_s in ((signal.SIGSTOP, step.length_ms / 1000), (signal.SIGCONT, RUN_S)):
            for process in step.nodes.processes:
                process.send_signal(number)
            time.sleep(length_s)


def lose_leader(step: Step) -> None:
    time.sleep(BEFORE_KILL_S)
    step.kill(step.nodes.leader())
    time.sleep(AFTER_KILL_S)


def slow_syncs(step: Step) -> None:
    step.switch.touch()
    lose_leader(step)


def distance(step: Step) -> None:
    for host in range(3):
        step.network.ways(host, range(host), delay_ms=step.length_ms / 2)
    lose_leader(step)


class Ladder(NamedTuple):
    label: str
    fault: Callable[[Step], None]
    steps_ms: tuple[int, ...]
    least_ms: int  # Tenure's bound


LADDERS = {
    "pause": Ladder("Longest repeated pause, one node down", pauses,
                    (500, 750, 1000, 1500, 2000, 3000, 4000, 6000), 750),
    "sync": Ladder("Slowest sync, leader killed", slow_syncs,
                   (250, 500, 750, 1000, 1250, 1500, 2000, 3000), 1000),
    "distance": Ladder("Longest round trip, leader killed", distance,
                       (150, 300, 450, 600, 800, 1000, 1500, 2000), 300),
}


def outlasted_ms(lost: dict[int, int]) -> int:
    """The last step before the first that lost a lock, or 0. A success beyond that was luck."""
    return max(itertools.takewhile(lambda step_ms: not lost[step_ms], sorted(lost)), default=0)


def climb(trial: Trial, name: str, round_number: int) -> None:
    """Plays all steps of one ladder. No fault begins until every cluster has its holders."""
    ladder = LADDERS[name]
    with contextlib.ExitStack() as stack:
        steps = [stack.enter_context(Step(trial, system, length_ms))
                 for length_ms in ladder.steps_ms[:1 if trial.is_short else None]
                 for system in SYSTEMS]
        with concurrent.futures.ThreadPoolExecutor(STARTS_AT_ONCE) as threads:
            list(threads.map(lambda step: step.start(ladder.fault is slow_syncs), steps))
        with concurrent.futures.ThreadPoolExecutor(len(steps)) as threads:
            list(threads.map(Step.start_holders, steps))
            counts = list(threads.map(Step.count_lost, steps, itertools.repeat(ladder.fault),
                                      itertools.count(0, STAGGER_S)))
        for step in itertools.compress(steps, counts):
            kept = f"{trial.programs}/{LOGS}/{step.system}-{name}-{step.length_ms}-{round_number}"
            os.makedirs(kept)
            for log in step.folder.glob("*.log"):
                shutil.copy(log, kept)
    for system in SYSTEMS:
        lost = {step.length_ms: count for step, count in zip(steps, counts)
                if step.system == system}
        print(f"  {name:9}{system:7} locks lost, by ms: {lost}")
        trial.add(f"outlast/{name}", system, {"length_ms": outlasted_ms(lost)})


def case_outlast(trial: Trial) -> None:
    """The longest pause, sync and round trip that locks of 10 s outlast, beside etcd."""
    golang.program(trial.programs, "hold")  # built once, before the threads ask for it
    shutil.rmtree(f"{trial.programs}/{LOGS}", ignore_errors=True)
    print(f"  the logs of each loss go to {trial.programs}/{LOGS}")
    for round_number, name in itertools.product(range(1, trial.count + 1), LADDERS):
        climb(trial, name, round_number)
    for name, ladder in LADDERS.items():
        ours, theirs = (trial.median(f"outlast/{name}", system, "length_ms") for system in SYSTEMS)
        trial.at_least(f"{name} in ms", ours, ladder.least_ms, goal=theirs)
