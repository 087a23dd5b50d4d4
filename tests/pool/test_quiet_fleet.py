"""What `doctor` and the nodes' logs say of a fleet: nothing while it is healthy, and what is wrong
when it is not."""
import contextlib
import json
import os
import pathlib
import subprocess
import sys
import time

import pytest

import release
from engines import environment
from harness import Cluster, check, wait_until
from why_answers import LONG, add_sidecar, ask, columns, why

NAMESPACE = "sandboxes"
TTL_S = 3
LONG_LEASE_S = 10  # from this length on, the nodes log an ordinary lease
CONFIG = {"ttl_ms": TTL_S * 1000, "grace_ms": TTL_S * 1000, "reconcile_interval_ms": 500}


class Worker(contextlib.AbstractContextManager):
    """A process with a pool at that node. `commit` names a release whose package it imports."""

    def __init__(self, node, directory, commit=None, **config):
        package = {"PYTHONPATH": f"{release.unpack(commit)}/client/python"} if commit else {}
        self.process = subprocess.Popen(
            [sys.executable, "-B", pathlib.Path(__file__).with_name("quiet_worker.py"),
             node.socket_path, directory, json.dumps({**CONFIG, **config})],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment(**package))
        self.owner = json.loads(self.process.stdout.readline())

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()

    def order(self, *words):
        print(json.dumps(words), file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())

    def turn(self, thread):
        sandbox_id = self.order("begin", thread)
        self.order("end", thread)
        return sandbox_id

    def leave(self, stop):
        check(self.order("shutdown", stop) == 0, "the shutdown has left sandboxes")
        self.process.stdin.close()
        self.process.stdin = None
        check(self.process.wait(30) == 0, "the worker has failed")


def lease_lines(nodes, *words):
    lines = [line for node in nodes
             for line in pathlib.Path(node.log_path).read_text(encoding="ascii").splitlines()]
    return [line for line in lines if all(word in line for word in ("event=lease_", *words))]


def findings(cluster, node):
    """All but `starved`, which a busy machine causes."""
    return [finding["name"] for finding in cluster.cli_json(node, "doctor")[1]["findings"]
            if finding["name"] != "starved"]


@pytest.mark.parametrize("fleet_capacity", [None, 4])
@pytest.mark.parametrize("commit", [None, release.LAST])
def case_healthy_fleet_is_quiet(commit, fleet_capacity, tmp_path):
    """Three voters and a sidecar, which sees no lease end, have two workers each."""
    with Cluster(3) as cluster, contextlib.ExitStack() as stack:
        add_sidecar(cluster)
        workers = [stack.enter_context(Worker(node, tmp_path, commit, idle_timeout_ms=4000,
                                              fleet_capacity=fleet_capacity))
                   for node in cluster.nodes for _ in range(2)]
        workers[0].order("begin", "long")
        turns, end = 0, time.monotonic() + LONG_LEASE_S + 1
        while time.monotonic() < end:
            for worker in (*workers, *workers[-2:]):  # the last two take back what they just lost
                worker.turn("moves")
                worker.turn(f"one of five {turns % 5}")  # at the limit, each evicts another
                turns += 1
            time.sleep(1)
        workers[0].order("end", "long")
        for leaver, stop in ((workers.pop(), False), (workers.pop(1), True)):
            leaver.turn("stays")
            leaver.turn("moves")
            workers[0].turn("moves")
            leaver.leave(stop)
        wait_until(lambda: not os.listdir(tmp_path), "the idle sandboxes are stopped", 60)
        time.sleep(TTL_S + 1)  # the workers live, and hold no sandbox
        for worker in workers:
            worker.leave(True)
        time.sleep(TTL_S + 4)
        found = [name for node in cluster.nodes for name in findings(cluster, node)]
        lines = lease_lines(cluster.nodes)
        check(not found and not lines, "\n".join([f"{found}, and {len(lines)} lines", *lines]))
    return f"{2 * turns} turns"


def case_trouble_in_a_fleet_is_reported(tmp_path):
    with Cluster(3) as cluster, contextlib.ExitStack() as stack:
        node, sidecar = cluster.nodes[0], add_sidecar(cluster)
        robbed, idle, busy = (stack.enter_context(Worker(at, tmp_path))
                              for at in (node, node, sidecar))

        def expect(nodes, *words):
            wait_until(lambda: lease_lines(nodes, *words), f"a line with {words}")

        sandbox_id = robbed.turn("robbed")
        ask(node, "take", ns=NAMESPACE, key=sandbox_id, owner="admin", **LONG)
        expect(cluster.nodes, "cause=taken", f"owner={robbed.owner}", "taker=admin")
        robbed.turn("robbed")
        expect(cluster.nodes, "cause=taken", "owner=admin", f"taker={robbed.owner}")
        idle.turn("robbed")
        ended = why(node, sandbox_id, ns=NAMESPACE)["ended"]
        check(columns(ended, "cause", "taker", "pid")[0] ==
              ("taken", idle.owner, robbed.process.pid), ended)

        busy.order("begin", "busy")
        for worker, at in ((idle, node), (busy, sidecar)):
            worker.process.kill()
            expect(cluster.nodes, "cause=expired", f"owner={worker.owner}")
            expect([at], "cause=silent", f"owner={worker.owner}", f"pid={worker.process.pid}")
        check(not lease_lines([node], "cause=silent", f"owner={robbed.owner}"), "it lives")

        for _ in range(2):
            ask(node, "claim", ns=NAMESPACE, key="k", owner="twins", **LONG)
            cluster.cli(node, "claim", "k", "--namespace", NAMESPACE, "--owner", "twins")
        robbed.turn("writes a record")
        status = node.status()
        check((status["owners_shared"], status["owner_shared"]) == (1, "twins"), status)
        check(findings(cluster, node) == ["owner_shared"], findings(cluster, node))
