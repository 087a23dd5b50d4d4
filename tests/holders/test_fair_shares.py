"""Under default settings, each contender for a lock gets its share of the turns, whatever its
client and its node. A holder leaves only when all others wait, so speed does not matter."""
import collections
import contextlib
import itertools
import select
import shutil
import sys

import pytest

from clients import HERE, Process, go_program, python_environment
from go_toolchain import Unusable
from harness import Cluster, check, free_port, leave_out, wait_until
from holders_bed import HANG_S, tree_under_test

KEY = "turns"
# `tenure hold` as a driver for one contender. Its command reads the order `end`.
HOLD = """
trap 'kill $!; wait; exit' TERM
exec 3<&0
while read _ id _ key _; do
    "$0" hold "$key" "$@" -- sh -c "echo in $id; read _" <&3 &
    wait $! && echo out $id
done
"""
# The same with `tenure claim --wait`, which has no ticket.
CLAIM = """
trap 'kill $!; wait; exit' TERM
while read _ id _ key _; do
    "$0" claim "$key" "$@" --wait 1m >&2 &
    wait $! && echo in $id && read _ && "$0" release "$key" "$@" >&2 && echo out $id || exit
done
"""
# Each contender among these is a process. `named` is a `hold` with an owner, and `nested` one that
# runs inside another.
COMMAND_LINES = ("hold", "named", "nested", "claim")

# Each place is a client, its node (0 leads), and whether it uses the network port.
Place = tuple[str, int, bool]
PYTHON = [("blocking", 0, False), ("asyncio", 0, True),
          ("blocking", 1, True), ("asyncio", 2, False)]
MIXED = [("blocking", 0, False), ("hold", 0, False), ("node", 1, True), ("go", 2, True),
         ("asyncio", 1, True), ("hold", 2, True), ("go", 0, False), ("blocking", 2, True),
         ("node", 0, True), ("asyncio", 0, False)]
# At one node, which decides in what order it tries its waiters.
AT_ONE_NODE = [("claim", "claim", "blocking", "go"), ("named", "hold", "node", "asyncio"),
               ("nested", "blocking", "blocking", "blocking"), ("claim", "named", "nested", "go")]


class Contenders(contextlib.ExitStack):
    """Three nodes, and the drivers that contend for KEY."""

    client_prefix = ()

    def start(self, places: list[Place], count: int) -> None:
        self.source, self.build = tree_under_test()
        cluster = Cluster(3, with_api=True, build=self.build)
        self.http_ports = {node: free_port() for node in cluster.nodes}
        for node, port in self.http_ports.items():
            node.options += ["--http", f"127.0.0.1:{port}"]
        self.cluster, self.folder = self.enter_context(cluster), cluster.folder
        self.token_file = cluster.token_file()
        self.nodes = [cluster.leader(), *cluster.followers()]
        self.apis = [self.enter_context(node.api(HANG_S)) for node in self.nodes]
        self.drivers: dict[str, Process] = {}  # by contender
        shared: dict[Place, Process] = {}
        for number, place in zip(range(count), itertools.cycle(places)):
            name = f"{place[0]}-at-{place[1]}-{number}"
            if place not in shared or place[0] in COMMAND_LINES:
                command = self.command(name, *place)
                shared[place] = Process(self, name, command, python_environment(self))
            self.drivers[name] = shared[place]

    def command(self, name: str, client: str, node_index: int, is_remote: bool) -> list[str]:
        node = self.nodes[node_index]
        address = self.cluster.url([node], self.token_file) if is_remote else node.socket_path
        if client in COMMAND_LINES:
            tenure, socket = self.cluster.program("tenure"), ["--socket", address]
            outer = [tenure, "hold", name, *socket, "--"] if client == "nested" else []
            owner = ["--owner", name] if client in ("named", "claim") else []
            return [*outer, "sh", "-c", CLAIM if client == "claim" else HOLD, tenure, *socket,
                    *owner]
        if client == "go":
            return [go_program(f"{HERE}/go_driver", ".", "driver"), address]
        if client == "node":
            return ["node", f"{HERE}/driver.mjs", f"{self.source}/client/node/tenure.mjs",
                    self.token_file, f"https://localhost:{self.http_ports[node]}"]
        return [sys.executable, f"{HERE}/driver.py", client, address]

    def ask(self, name: str) -> None:
        kind = "default" if name.startswith(("blocking", "asyncio")) else "fair"
        self.drivers[name].popen.stdin.write(f"hold {name} {kind} {KEY} 1 600000\n".encode())

    def end(self, name: str) -> None:
        self.drivers[name].popen.stdin.write(f"end {name}\n".encode())

    def waiting(self) -> int:
        """Counts the tickets, and the waiters that have none."""
        gauges = [api.result("metrics")["fields"] for api in self.apis]
        plain = sum(one["tenure_waiting"] - one["tenure_waiting_fair"] for one in gauges)
        return plain + self.apis[0].result("describe", key=KEY)["waiting"]

    def next_holder(self) -> str:
        """Waits for a grant. Each contender that has left meanwhile asks again."""
        holders: list[str] = []
        while not holders:
            holders = self.read(HANG_S)
        check(len(holders) == 1, f"several hold the lock: {holders}")
        return holders[0]

    def read(self, wait_s: float) -> list[str]:
        """Returns the contenders that have got the lock."""
        by_pipe = {driver.popen.stdout: driver for driver in self.drivers.values()}
        ready, holders = select.select(by_pipe, [], [], wait_s)[0], []
        check(ready or not wait_s, "nobody gets the lock")
        for word, name, *rest in (line for pipe in ready for line in by_pipe[pipe].lines(HANG_S)):
            check(word in ("in", "out"), f"{name}: {word} {' '.join(rest)}")
            if word == "in":
                holders.append(name)
            else:
                self.ask(name)
        return holders

    def all_others_wait(self) -> bool:
        check(not self.read(0), "a second contender has got the lock")
        return self.waiting() >= len(self.drivers) - 1


def check_shares(places: list[Place], count: int, share: int) -> str:
    with Contenders() as contenders:
        contenders.start(places, count)
        turns = collections.Counter(dict.fromkeys(contenders.drivers, 0))
        for name in turns:
            contenders.ask(name)
        for _ in range(count * share):
            turns[holder := contenders.next_holder()] += 1
            wait_until(contenders.all_others_wait, "all others wait", HANG_S, pause_s=0.001)
            contenders.end(holder)
    starved = {name: got for name, got in turns.items() if 2 * got < share}
    check(not starved, f"of a share of {share} turns, some got under half: {starved}")
    return f"{min(turns.values())} to {max(turns.values())} turns each"


@pytest.mark.quick
def case_fair_shares_in_python() -> str:
    return check_shares(PYTHON, count=4, share=20)


def available(places: list[Place]) -> list[Place]:
    """Leaves out the clients that cannot run on this machine."""
    absent = set()
    try:
        go_program(f"{HERE}/go_driver", ".", "driver")
    except Unusable as reason:
        leave_out("the Go client", reason)
        absent.add("go")
    if not shutil.which("node"):
        leave_out("Node.js", "`scripts/setup --node` installs it")
        absent.add("node")
    return [place for place in places if place[0] not in absent]


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize("count, share", [(4, 20), (100, 3)])
def case_fair_shares_in_all_clients(count: int, share: int) -> str:
    return check_shares(available(MIXED), count, share)


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize("mix", AT_ONE_NODE, ids="-".join)
def case_fair_shares_at_one_node(mix: tuple[str, ...]) -> str:
    return check_shares(available([(client, 1, False) for client in mix]), count=4, share=10)
