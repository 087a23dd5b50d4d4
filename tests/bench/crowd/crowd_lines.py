"""Lines of waiters for one key in one program, and what each hold costs."""
import contextlib
import itertools
import mmap
import statistics
import time

from crowd_cell import AT_NODE, Crowd
from crowd_sites import GATE, start_driver
from harness import Cluster, free_port
from holders_bed import HANG_S, tree_under_test
from node_process import cpu_s

# Where each client can call a node.
DOORS = {**dict.fromkeys(("c", "threads", "asyncio", "go"), ("socket", "port")), "node": ("http",),
         "bare": ("socket",)}
COLUMNS = ("unserved", "errors", "writes_per_hold", "client_us", "client_cost", "idle_writes",
           "holds_per_s")
TIMED = ("client_us", "client_cost", "holds_per_s")
BATCH = 200  # callers that start together; the orders and answers of more could fill both pipes
WARM_UP = 20  # waiters
SETTLE_S, SETTLE_LOOKS = 0.5, 60
IDLE_S = 5
ROUNDS = 3
WARM_BYTES = 1 << 30  # more than the threads of the longest line need
TICKETS = AT_NODE + 1  # of a line for a key with one place
WRITES_PER_HOLD_MAX = 5
COST_FACTOR_MAX, TIME_FACTOR_MAX = 1.2, 2

Figures = dict[str, float]


class LineSite(contextlib.ExitStack):
    """One node on loopback, and a driver."""

    client_prefix = ()

    def open(self, client: str, door: str) -> None:
        self.source, self.build = tree_under_test()
        http = f"127.0.0.1:{free_port()}"
        cluster = self.enter_context(Cluster(1, ["--http", http], with_api=True, build=self.build))
        self.folder, self.token_file = cluster.folder, cluster.token_file()
        node = cluster.nodes[0]
        self.node_pid = node.process.pid
        self.api = self.enter_context(node.api(HANG_S))
        url = cluster.url(token_file=self.token_file)
        self.address = node.socket_path if door == "socket" else url
        self.crowd = Crowd(start_driver(self, client, self.address, [f"http://{http}"]))

    def count_writes(self) -> int:
        """Of commands, since one entry of the log may have several."""
        return self.api.result("metrics")["fields"]["tenure_raft_commands_applied_total"]

    def used(self) -> tuple[int, float]:
        """The node's writes and the driver's processor time so far."""
        return self.count_writes(), cpu_s(self.crowd.process.popen.pid)

    def gather(self, length: int) -> None:
        crowd = self.crowd
        self.api.result("claim", keys=["gate"], **GATE)
        for first in range(0, length, BATCH):
            crowd.call(range(first, min(first + BATCH, length)), "gate")
            crowd.require(lambda: not crowd.starting, "the callers begin")
        crowd.require(lambda: self.api.result("describe", key="gate")["waiters"], "a caller waits")
        for _ in range(SETTLE_LOOKS):  # A caller may try the key once before it stands still.
            before = self.count_writes()
            crowd.listen_for(SETTLE_S)
            if self.count_writes() == before:
                break

    def serve(self, length: int, idle_s: float) -> Figures:
        crowd = self.crowd
        crowd.served_s.clear()
        crowd.errors = 0
        warm_memory()
        began = self.used()
        self.gather(length)
        gathered = self.used()
        crowd.listen_for(idle_s)
        released, released_s, node_began_s = self.used(), time.monotonic(), cpu_s(self.node_pid)
        self.api.result("release", keys=["gate"], owner=GATE["owner"])
        crowd.listen_until(lambda: not crowd.busy)
        took_s, served = time.monotonic() - released_s, len(crowd.served_s)
        node_s = cpu_s(self.node_pid) - node_began_s
        writes, client_s = (b - a + d - c
                            for a, b, c, d in zip(began, gathered, released, self.used()))
        return {"unserved": length - served, "errors": crowd.errors,
                "writes_per_hold": writes / max(served, 1),
                "client_us": round(client_s * 1e6 / max(served, 1)),
                "client_cost": client_s / node_s,
                "idle_writes": released[0] - gathered[0], "holds_per_s": round(served / took_s)}


def warm_memory() -> None:
    """Touches free memory, so that a virtual machine's host does not supply it during a round."""
    mmap.mmap(-1, WARM_BYTES, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE).close()


def play(client: str, door: str, lengths: list[int]) -> dict[int, Figures]:
    """The figures of each length; README.md says what each means."""
    rounds: dict[int, list[Figures]] = {}
    with LineSite() as site:
        site.open(client, door)
        site.serve(WARM_UP, idle_s=0)
        for length in lengths * ROUNDS:
            played = rounds.setdefault(length, [])
            played.append(site.serve(length, idle_s=0 if played else IDLE_S))
            if site.crowd.busy:
                break
    return {length: combine(played) for length, played in rounds.items()}


def combine(rounds: list[Figures]) -> Figures:
    """Takes the median of each timing, and the most of each count."""
    return {name: (statistics.median if name in TIMED else max)(figures[name] for figures in rounds)
            for name in COLUMNS}


def missed_bounds(lines: dict[int, Figures]) -> list[str]:
    bounds = {length: {"unserved": 0, "errors": 0, "writes_per_hold": WRITES_PER_HOLD_MAX,
                       "idle_writes": lines[min(lines)]["idle_writes"] + TICKETS}
              for length in lines}
    for shorter, length in itertools.pairwise(sorted(lines)):
        bounds[length]["client_us"] = TIME_FACTOR_MAX * lines[shorter]["client_us"]
        bounds[length]["client_cost"] = COST_FACTOR_MAX * lines[shorter]["client_cost"]
    return [f"with {length} waiters, {name} is {lines[length][name]:.5g}, over {most:.5g}"
            for length in lines for name, most in bounds[length].items()
            if lines[length][name] > most]
