"""When generations of a cluster meet, at most one goes on, whatever the order of their starts."""
import random
import time

import pytest

from harness import Cluster, check, wait_until
from lost_history import TTL_MS, one, run_tool

SUPERSEDED = 3
# How often each of three nodes is recovered. Those with 0 stay together in the old generation.
RECOVERIES = [(1, 0, 0), (2, 0, 0), (1, 1, 0), (2, 1, 0), (2, 1, 1), (2, 2, 1), (1, 1, 1)]


def is_running(node):
    return node.process is not None and node.process.poll() is None


def expect_superseded(node, what):
    wait_until(lambda: not is_running(node), f"{what}: node {node.number} stops")
    check(node.process.returncode == SUPERSEDED,
          f"{what}: node {node.number} exits with {node.process.returncode}")
    node.end()


def start_in_drawn_order(nodes):
    """Some nodes are killed and started again, before, during or after their first handshakes."""
    for node in random.sample(nodes, len(nodes)) + random.sample(nodes, random.randint(0, 2)):
        node.end()
        node.start()
        time.sleep(random.choice([0, 0.02, 0.2, 1]) * random.random())


def play(cluster, counts):
    """Returns how many nodes have stopped."""
    recoveries = dict(zip(random.sample(cluster.nodes, 3), counts))
    what = f"recoveries {[recoveries[node] for node in cluster.nodes]}"
    for node in random.sample(cluster.nodes, 3):
        node.kill()
    for node, count in recoveries.items():
        for _ in range(count):
            run_tool(cluster, node, "cluster", "recover", "--data", node.data, "--yes-i-know",
                     "--wait-for-holders=0s")
    start_in_drawn_order(cluster.nodes)

    def tables():
        return {node.number if recoveries[node] else 0 for node in filter(is_running, recoveries)}
    wait_until(lambda: len(tables()) <= 1, f"{what}: at most one generation runs")
    if counts[0] > counts[1]:
        newest = next(iter(recoveries))
        check(is_running(newest), f"{what}: the newest generation has stopped")
        outcome = one(newest, "claim", "key", "a", ttl_ms=TTL_MS)["outcome"]
        check(outcome == "GRANTED", f"{what}: the newest generation answers {outcome}")

    # A supervisor starts the stopped nodes again, when they can meet no other generation.
    stopped = [node for node in cluster.nodes if not is_running(node)]
    for node in stopped:
        expect_superseded(node, what)
    for node in cluster.nodes:
        node.end()
    for node in stopped:
        node.start()
        expect_superseded(node, f"{what}, after a restart")
    return len(stopped)


@pytest.mark.rounds(4, long=70)
def case_generations_meet(rounds):
    """Drawn nodes are recovered, and all start in a drawn order. All generations but one stop
    permanently, and a newest one that has no equal goes on."""
    stopped, order = 0, random.sample(RECOVERIES, len(RECOVERIES))
    for number in range(rounds):
        with Cluster(3) as cluster:
            stopped += play(cluster, order[number % len(order)])
    return f"{stopped} nodes stopped in {rounds} meetings"
