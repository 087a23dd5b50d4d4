"""What a call costs a running node in instructions, and a Python program in system calls.

A node's timers also run when nothing is asked of it, and more of that work falls into a slow run.
So the rate of an idle node is subtracted, and each cost is the median of several windows of calls.
"""
import contextlib
import os
import pathlib
import re
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator

from api import Api
from bed import ROOT
from ephemeral_nodes import Sidecar, invite
from harness import Cluster, Node, check, wait_until
from node_reports import lines_of

HANG_S = 120
IDLE_S = 2
WINDOWS = 5
STARTS = 7
CALLS = 256  # in a window, each on a key of its own
REQUESTS = {"take": {"owner": "host:0123456789abcdef0123456789abcdef", "ttl_ms": 3_600_000},
            "owner": {}}
PYTHON_CALLS = """
import asyncio, sys, tenure.aio
_, way, path, count = sys.argv
if way == "blocking":
    with tenure.Client(path, owner="me") as client:
        assert all(client.take("key", ttl_ms=60_000).ok for _ in range(int(count)))
else:
    async def main():
        async with tenure.aio.Client(path, owner="me") as client:
            assert all([(await client.take("key", ttl_ms=60_000)).ok for _ in range(int(count))])
    asyncio.run(main())
"""


class Counter:
    """Has a node run under callgrind, and reads its count while it runs."""

    def __init__(self, node: Node) -> None:
        self.node, self.dump_count = node, 0
        self.idle_per_s, self.read_s = 0.0, 0.0
        self.path = os.path.join(node.folder, "callgrind")
        node.prefix = ["valgrind", "--quiet", "--tool=callgrind", f"--vgdb-prefix={self.path}-pipe",
                       f"--callgrind-out-file={self.path}"]
        node.environment = {"PATH": os.environ["PATH"]}  # the environment's size moves the stack

    def measure_idle(self) -> None:
        """From now on, a reading leaves out what the node would have done without calls."""
        time.sleep(IDLE_S)  # for what follows a start
        self.read()
        began_s = self.read_s
        time.sleep(IDLE_S)
        self.idle_per_s = self.read() / (self.read_s - began_s)

    def read(self) -> float:
        """The instructions of all threads since the last reading, or since the start."""
        subprocess.run(["vgdb", f"--vgdb-prefix={self.path}-pipe", "--max-invoke-ms=0",
                        f"--pid={self.node.process.pid}", "dump"], check=True, capture_output=True,
                       timeout=HANG_S)
        self.dump_count += 1
        before_s, self.read_s = self.read_s, time.monotonic()
        dump = pathlib.Path(f"{self.path}.{self.dump_count}").read_text(errors="replace")
        total = int(re.search(r"^totals: (\d+)", dump, re.MULTILINE)[1])
        return total - self.idle_per_s * (self.read_s - before_s)


@contextlib.contextmanager
def stopped(node: Node) -> Iterator[None]:
    """The node finds all requests of the block at once, however the machine schedules them."""
    node.process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, node.process.pid, os.WSTOPPED)
    try:
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


def per_call(counter: Counter, method: str, under_way: int) -> float:
    """Instructions for a call, with one call under way on each of so many connections."""
    def play_window() -> float:
        for first in range(0, CALLS, under_way):
            with stopped(counter.node) if under_way > 1 else contextlib.nullcontext():
                for number, api in enumerate(apis, first):
                    api.send(method, key=f"sbx-{number:036x}", deadline_ms=60_000,
                             **REQUESTS[method])
            for api in apis:
                reply = api.receive()[1]
                check(not reply.error, f"{method}: {reply.error}")
        return counter.read()

    with contextlib.ExitStack() as stack:
        apis = [stack.enter_context(Api(counter.node.socket_path, HANG_S))
                for _ in range(under_way)]
        play_window()  # It pays for the connections, and for keys that are new.
        return statistics.median(play_window() for _ in range(WINDOWS)) / CALLS


def system_calls(node: Node, way: str) -> float:
    """The median of Python's system calls from one request to the next. asyncio needs fewer if the
    reply comes at once, which that of a node under callgrind does not. getpid is left out, because
    the interpreters differ in it, and it is the only one that keeps the GIL."""
    trace = pathlib.Path(node.folder, "strace")
    subprocess.run(["strace", "--follow-forks", "--trace=!getpid", "--output", trace,
                    sys.executable, "-B", "-c", PYTHON_CALLS, way, node.socket_path, str(CALLS)],
                   env={"PATH": os.environ["PATH"], "PYTHONPATH": f"{ROOT}/client/python"},
                   check=True, timeout=HANG_S)
    return statistics.median(each.count("\n") for each in trace.read_text().split(" sendto("))


def of_one_voter(programs: str) -> dict[str, float]:
    with Cluster(1, ready=False, build=programs) as cluster:
        cluster.found("--voters", "1")
        node = cluster.nodes[0]
        node.stop()
        counter = Counter(node)
        node.start()
        cluster.wait_ready(deadline_s=HANG_S)
        counter.measure_idle()
        return {**{f"{name}, {company}": per_call(counter, method, under_way)
                   for name, method in (("take", "take"), ("read", "owner"))
                   for company, under_way in (("alone", 1), ("64 under way", 64))},
                **{f"Python's system calls, {way}": system_calls(node, way)
                   for way in ("blocking", "asyncio")}}


def of_a_sidecar(programs: str) -> dict[str, float]:
    """Its start lasts until it has a seat, and a link to each of three voters. Two nodes may dial
    each other at once, so the number of handshakes varies, and the cost is a median."""
    starts = []
    with Cluster(3, build=programs) as cluster:
        token = invite(cluster, cluster.leader())
        for number in range(STARTS):
            if number > 0:
                cluster.nodes[-1].stop(HANG_S)
            sidecar = Sidecar(cluster, token)
            counter = Counter(sidecar)
            sidecar.start()
            wait_until(lambda: len(lines_of(sidecar, "link_up")) >= 3, "it has its links", HANG_S)
            sidecar.wait_seated()  # Only now, since each question would count.
            starts.append(counter.read())
        return {"sidecar's start": statistics.median(starts),
                "sidecar's take": per_call(counter, "take", 1)}
