"""The cases with nodes that are far apart, on the hosts of tests/cluster/support/hosts.py.

All systems share one network and its delay line. Their clients are on the leader's host, because
Redis takes writes only at its primary. It needs root.
"""
import functools
import sys
import time

import harness
from bed import Nodes, run_json
from hosts import Network
from peers import Etcd, ReplicatedRedis
from takers import Takers
from trial import ETCD, REPLICATED, TENURE

ROUND_TRIP_MS = 1
# Nothing listens on that port of the network's host, so its kernel refuses after one round trip.
PING = """
import json, socket, statistics, sys, time
times_ms = []
for _ in range(200):
    with socket.socket() as probe:
        began_s = time.monotonic()
        probe.connect_ex((sys.argv[1], 9))
        times_ms.append((time.monotonic() - began_s) * 1000)
print(json.dumps({"p50_ms": statistics.median(times_ms)}))
"""


def case_sudden_distance(trial):
    """How often it costs an election when round trips jump to 1.2 s."""
    def measure():
        with Network(4) as network, harness.Cluster(3, network=network) as cluster:
            before = cluster.leader().status()["term"]
            with Takers(cluster.nodes):
                for host in range(3):
                    network.ways(host, range(host), delay_ms=600)
                time.sleep(trial.seconds(15))
                after = max(node.status()["term"] for node in cluster.nodes)
                network.heal()
        return {"elected": int(after > before)}

    for _ in range(trial.count):
        trial.attempt("sudden distance", TENURE, measure)
    rounds = trial.values("sudden distance", TENURE, "elected")
    trial.bound(2 * sum(rounds) <= len(rounds), "at most half of the rounds have an election "
                f"({sum(rounds)} of {len(rounds)})", judged_from=10)


def case_distance(trial):
    """Takes with a round trip of 1 ms between the nodes, beside etcd and Redis with replicas."""
    network = trial.enter_context(Network(4))  # the last host only asks etcd who leads
    for host in range(3):
        network.ways(host, range(host), delay_ms=ROUND_TRIP_MS / 2)
    cluster = trial.enter_context(harness.Cluster(3, network=network))
    systems = {REPLICATED: trial.start(ReplicatedRedis, network=network),
               TENURE: Nodes(trial.programs, [node.socket_path for node in cluster.nodes]),
               ETCD: trial.start(Etcd, network=network)}
    trial.warm(*systems.values())
    trial.interleave({
        "round trip": {"network": functools.partial(run_json, *network.on(0), sys.executable, "-c",
                                                    PING, network.address(1))},
        **{f"apart/{connections}": {
            name: functools.partial(system.play_at_leader, "take", connections, 1)
            for name, system in systems.items()} for connections in (64, 1)}})
