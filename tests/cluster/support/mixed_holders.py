"""Locks of Python, Go and `tenure hold` on any cluster, through the drivers of tests/holders."""
import contextlib
import itertools
import os
import sys
import time
from collections.abc import Iterator

from go_toolchain import Unusable
from harness import Node, check, leave_out, wait_until

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../holders"))
from clients import HERE, Driver, Process, Program, command_line, go_program  # noqa: E402 the path
from holders_bed import HANG_S, ROOT  # noqa: E402 the path comes first
from holders_trial import Hold, Queue  # noqa: E402 the path comes first

HOLDS_EACH = 6  # of each client at the sockets, and again at the network port
WAVE = 40  # the clients of a crowd that connect together


class MixedHolders(contextlib.ExitStack):
    """The holders, and the bed of their processes. They run on a network's last host."""

    def start(self, nodes: list[Node], crowd: int, ttl_s: int) -> None:
        """Takes locks at these nodes' sockets, and at the cluster's network ports if it has any.
        There, `crowd` more Go clients take one each."""
        cluster = nodes[0].cluster
        network = cluster.network
        self.folder, self.build = cluster.folder, cluster.build
        self.ttl_s = ttl_s
        self.client_prefix = network.on(network.count - 1) if network else []
        self.clients: list[Driver | Program] = []
        self.holds: list[Hold] = []
        sockets = [list(self.clients_at(f"socket{node.number}", node.socket_path))
                   for node in nodes]
        port = list(self.clients_at("port", cluster.url())) if cluster.with_api else []
        self.clients += itertools.chain(*sockets, port)
        self.lost()  # which waits until the drivers have started
        if crowd:
            self.clients.append(self.go_client("crowd", cluster.url()))
        for _ in range(crowd // WAVE):
            self.hold(self.clients[-1:] * WAVE, spread_s=0.2)
        self.hold([client for turn in range(HOLDS_EACH)
                   for client in sockets[turn % len(nodes)] + port], spread_s=ttl_s / 3)

    def clients_at(self, place: str, address: str) -> Iterator[Driver | Program]:
        program = command_line(self, address, self.ttl_s)
        program.name = f"cli-{place}"
        yield program
        name = f"python-{place}"
        command = [sys.executable, f"{HERE}/driver.py", "blocking", address]
        environment = {"PYTHONPATH": f"{ROOT}/client/python", "DRIVER_TTL_S": str(self.ttl_s)}
        yield Driver(name, (), Process(self, name, command, environment))
        try:
            yield self.go_client(f"go-{place}", address)
        except Unusable as reason:
            leave_out("the Go client", reason)

    def go_client(self, name: str, address: str) -> Driver:
        command = [go_program(f"{HERE}/go_driver", ".", "driver"), "-apart",
                   "-ttl", f"{self.ttl_s}s", address]
        return Driver(name, (), Process(self, name, command, {}))

    def hold(self, clients: list[Driver | Program], spread_s: float) -> None:
        """Each takes one more lock. They start evenly over that time, so that a fault meets
        some holder at its worst moment."""
        began_s, step_s = time.monotonic(), spread_s / len(clients)
        for turn, client in enumerate(clients):
            time.sleep(max(0, began_s + turn * step_s - time.monotonic()))
            hold = Queue("lock", [client], ()).holders[0]
            hold.id = hold.key = f"{client.name}-{len(self.holds)}"
            self.holds.append(hold)
            hold.start()
        wait_until(lambda: not self.lost() or all(hold.state != "waiting" for hold in self.holds),
                   "all holders are in", HANG_S, pause_s=0.1)
        check(not (lost := self.lost()), f"{len(lost)} lost before the fault: {lost[:5]}")

    def lost(self) -> list[str]:
        """Each hold that its client does not believe in, with what the client said about it."""
        believed = {hold for client in self.clients for hold in client.believed()}
        return [f"{hold.id}: {hold.loss or hold.failure}"
                for hold in reversed(self.holds) if hold not in believed]
