"""64 threads share one client of the C library, and take one lock while leaders are killed.
support/lock_threads.c makes the checks, and the thread sanitizer's build runs the case too.

That build's nodes are too slow for the long count. For it, let TENURE_BUILD name a directory with
that build's lock_threads, and another build's tenured and tenure."""
import contextlib
import os
import subprocess

import pytest

from harness import Cluster, check, wait_until

HANG_S = 60
HOLDS_PER_KILL, KILLS_MIN = 5000, 3


class Threads(contextlib.AbstractContextManager):
    """The program with the threads."""

    def __init__(self, cluster, command):
        self.log_path = os.path.join(cluster.folder, "threads.log")
        with open(self.log_path, "wb") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                            stderr=log, bufsize=0,
                                            env={**os.environ, "TSAN_OPTIONS": "halt_on_error=1"})

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def errors(self):
        with open(self.log_path, encoding="utf-8", errors="replace") as log:
            return log.read()[-4000:]

    def count_holds(self):
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(b"\n")
        line = self.process.stdout.readline()
        check(line, f"the program has ended: {self.errors()}")
        return int(line)

    def await_holds(self, wanted):
        """Waits until there are that many, and at least one more than now."""
        while True:
            before = self.count_holds()
            wait_until(lambda before=before: self.count_holds() > before, "a thread enters", HANG_S,
                       pause_s=0.1)
            if before >= wanted:
                return

    def end(self):
        self.process.stdin.close()
        check(self.process.wait(HANG_S) == 0, f"the program has failed: {self.errors()}")


def start_threads(cluster, door):
    """The socket is that of the first leader, so that the threads' own node is killed too."""
    if door == "socket":
        return Threads(cluster, [cluster.program("lock_threads"), cluster.leader().socket_path])
    if door == "url":
        return Threads(cluster, [cluster.program("lock_threads"), cluster.url()])
    node = cluster.followers()[0]
    node.stop(HANG_S)
    node.program = "lock_threads"
    threads = Threads(cluster, node.command(join=None))
    node.process = threads.process
    return threads


def killable_leader(cluster):
    """A leader inside the program first hands over to another node."""
    def find():
        leader = cluster.leader(HANG_S)
        if leader.program != "lock_threads":
            return leader
        cluster.cli(leader, "cluster", "transfer", cluster.followers()[0].status()["node_id"])
        return None
    return wait_until(find, "a node of its own leads", HANG_S)


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.silence
@pytest.mark.rounds(3000, quick=600, long=100_000)
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("door", ["socket", "url", "embedded"])
def case_c_lock_threads(door, rounds):
    """A round is one hold."""
    kills = max(rounds // HOLDS_PER_KILL, KILLS_MIN)
    os.environ["TSAN_OPTIONS"] = "report_bugs=0"  # tenured lacks tests/node/thread_sanitizer.c
    with Cluster(with_api=True) as cluster, start_threads(cluster, door) as threads:
        for kill in range(1, kills + 1):
            threads.await_holds(rounds * kill // (kills + 1))
            leader = killable_leader(cluster)
            leader.kill()
            leader.start()
            cluster.wait_ready(deadline_s=HANG_S)
        threads.await_holds(rounds)
        holds = threads.count_holds()
        threads.end()
    return f"{holds} holds through {kills} killed leaders, never two inside"
