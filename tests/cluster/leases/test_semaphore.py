"""200 processes share a limit of 10 on three nodes, while they and the nodes are killed and paused.

Who is inside is judged from the processes' own journal (permit_holder.c), never from the cluster's
count. A process is inside from its entry until it leaves or, if it is paused or killed before,
until the last deadline that it knew.
"""
import collections
import os
import random
import signal
import subprocess
import time

import pytest

from harness import Cluster, check, wait_until

PROCESSES, LIMIT, TTL_MS = 200, 10, 2000
PAUSE_S = 2.5  # of a process: longer than its lease
NODE_FAULT_S = 1.2  # longer than an election
HANG_S = 60

Visit = collections.namedtuple("Visit", "name weight began_ns ended_ns is_over")


def now_ns():
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


class Crowd:
    """The processes by name, and what they have written."""

    def __init__(self, cluster):
        self.cluster, self.processes, self.started = cluster, {}, 0
        self.path = os.path.join(cluster.folder, "journal")
        self.journal = open(self.path, "a+", encoding="ascii")
        self.unread, self.over, self.open = "", [], {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill(*self.processes)
        self.journal.close()

    def add(self, first_weight=1):
        self.started += 1
        name, node = f"p{self.started}", self.cluster.nodes[self.started % 3]
        self.processes[name] = subprocess.Popen(
            [self.cluster.program("permit_holder"), node.socket_path, self.path, name,
             *map(str, (LIMIT, TTL_MS, first_weight))])

    def kill(self, *names):
        for name in names:
            self.processes[name].kill()
        for name in names:
            self.processes.pop(name).wait()

    def visits(self):
        *lines, self.unread = (self.unread + self.journal.read()).split("\n")
        for name, what, *numbers in map(str.split, lines):
            weight, at_ns, until_ns = map(int, numbers)
            if what == "in":
                self.open[name] = Visit(name, weight, at_ns, until_ns, False)
            elif what == "still":
                self.open[name] = self.open[name]._replace(ended_ns=until_ns)
            else:
                visit = self.open.pop(name)
                self.over.append(visit._replace(ended_ns=min(at_ns, visit.ended_ns), is_over=True))
        return sorted([*self.over, *self.open.values()], key=lambda visit: visit.began_ns)


def most_inside(visits):
    """The largest weight that was inside at one moment."""
    steps = sorted(step for visit in visits if visit.began_ns < visit.ended_ns
                   for step in ((visit.began_ns, visit.weight), (visit.ended_ns, -visit.weight)))
    most = inside = 0
    for _, weight in steps:
        inside += weight
        most = max(most, inside)
    return most


def describe(cluster):
    code, seen = cluster.cli_json(cluster.nodes[0], "describe", "slots")
    return seen if code == 0 else collections.defaultdict(lambda: None)


def check_order(cluster, crowd):
    """All queue up behind one holder, each for the whole limit, and then enter one by one."""
    gate = ("gate", "--owner", "gate")
    code, out, err = cluster.cli(cluster.nodes[0], "acquire", *gate, "--ttl", "10m",
                                 "--permit", f"slots={LIMIT}")
    check(code == 0, f"the first holder: exit {code}: {out}{err}")
    for _ in range(PROCESSES):
        crowd.add(first_weight=LIMIT)
    wait_until(lambda: describe(cluster)["waiting"] == PROCESSES, "all wait", HANG_S, pause_s=0.2)
    waiters = sorted(describe(cluster)["waiters"], key=lambda waiter: int(waiter["ticket"]))
    check(not crowd.visits(), "somebody entered beside the first holder")
    cluster.cli(cluster.nodes[0], "release", *gate)
    wait_until(lambda: len(crowd.visits()) > PROCESSES, "all have entered", HANG_S, pause_s=0.1)
    entered = [visit.name for visit in crowd.visits()[:PROCESSES]]
    check(entered == [waiter["owner"] for waiter in waiters],
          f"they entered as {entered}, but had tickets as {[each['owner'] for each in waiters]}")


def play_faults(cluster, crowd, seconds, rng):
    """Four faults of processes a second, and one of a node every other second. Returns the count of
    each kind."""
    counts, healings, paused = collections.Counter(), [], set()
    for step in range(4 * seconds):
        time.sleep(0.25)
        crowd.visits()
        who, how = ("holder", "waiter")[step % 2], ("killed", "paused")[step // 2 % 2]
        names = [name for name in crowd.processes
                 if (name in crowd.open) == (who == "holder") and name not in paused]
        if names and how == "killed":
            crowd.kill(rng.choice(names))
            crowd.add()
        elif names:
            paused.add(name := rng.choice(names))
            crowd.processes[name].send_signal(signal.SIGSTOP)
            healings.append((time.monotonic() + PAUSE_S, lambda process=crowd.processes[name]:
                             process.send_signal(signal.SIGCONT)))
        counts[f"{who}s {how}"] += bool(names)
        if step % 8 == 0 and len(cluster.up()) == 3:
            turn = sum(count for kind, count in counts.items() if kind.startswith("nodes"))
            node = cluster.leader() if turn % 3 != 2 else rng.choice(cluster.followers())
            inflict, heal, how = ((node.kill, node.start, "killed"),
                                  (node.pause, node.resume, "paused"))[turn % 2]
            inflict()
            healings.append((time.monotonic() + NODE_FAULT_S, heal))
            counts[f"nodes {how}"] += 1
        for healing in [each for each in healings if each[0] <= time.monotonic()]:
            healings.remove(healing)
            healing[1]()
    for _, heal in healings:
        heal()
    return counts


def check_nothing_leaked(cluster):
    wait_until(lambda: [describe(cluster)[name] for name in ("used", "waiting")] == [0, 0],
               "the permits and tickets of the dead have ended", HANG_S, pause_s=0.2)
    codes = [cluster.cli(cluster.nodes[number % 3], "acquire", f"last-{number}", "--ttl", "10m",
                         "--permit", f"slots={LIMIT}")[0] for number in range(LIMIT + 1)]
    check(codes == [0] * LIMIT + [1], f"{LIMIT + 1} more callers exit with {codes}")


@pytest.mark.silence
@pytest.mark.rounds(6, long=300)
@pytest.mark.timeout(180)
def case_semaphore(rounds):
    """ROUNDS seconds of faults."""
    seed = random.randrange(1 << 32)
    print(f"    seed {seed}")
    with Cluster(3) as cluster, Crowd(cluster) as crowd:
        check_order(cluster, crowd)
        counts = play_faults(cluster, crowd, rounds, random.Random(seed))
        cluster.wait_ready()
        healed_ns = now_ns()
        wait_until(lambda: most_inside([visit for visit in crowd.visits() if visit.is_over
                                        and visit.began_ns > healed_ns]) >= LIMIT,
                   f"{LIMIT} are inside again", HANG_S, pause_s=0.2)
        ended = [name for name, process in crowd.processes.items() if process.poll() is not None]
        check(not ended, f"these gave up: {ended}")
        crowd.kill(*crowd.processes)
        visits = crowd.visits()
        check(most_inside(visits) == LIMIT, f"{most_inside(visits)} were inside at once")
        check_nothing_leaked(cluster)
        cluster.digests()
    return (f"{PROCESSES} entered in the order of their tickets; at most {LIMIT} inside in "
            f"{len(visits)} visits; " + ", ".join(f"{n} {kind}" for kind, n in counts.items()))
