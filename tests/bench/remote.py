"""Cases for the network port."""
import functools
import json
import os
import subprocess
import time

import harness
from bed import Nodes, memory_mb
from harness import check
from trial import TENURE


def start(trial):
    cluster = trial.enter_context(harness.Cluster(3, with_api=True))
    return cluster, cluster.token_file()


def case_port_rate(trial):
    """Takes through the network port, beside the socket."""
    cluster, token_file = start(trial)
    os.environ["TENURE_TOKEN_FILE"] = token_file
    nodes = Nodes(trial.programs, [node.socket_path for node in cluster.nodes])
    ports = [f"tenure://{node.api_address}" for node in cluster.nodes]
    trial.warm(nodes)
    play = functools.partial(nodes.play, "take", 64, trial.seconds(2))
    trial.interleave({"port/64": {"socket": play, "port": lambda: play(ports)}})
    ratio = trial.ratio("port/64", "port", "socket", "per_s")
    trial.bound(ratio >= 0.7, f"the port reaches 0.7 of the socket's rate ({ratio:.2f})",
                judged_from=3)


def connections(node):
    with node.api() as api:
        return api.result("metrics")["fields"]["tenure_network_connections"]


def case_port_clients(trial):
    """COUNT remote clients with 10 leases of 30 s each, through the death of the leader."""
    count, seconds = (50, 3) if trial.is_short else (trial.count, 40)
    cluster, token_file = start(trial)
    idle_mb = {node: memory_mb(node.process.pid) for node in cluster.nodes}

    def kb_per_client():
        """Of the worst node, with its copy of all leases."""
        counts = {node: connections(node) for node in cluster.up()}
        check(sum(counts.values()) >= count, f"only {sum(counts.values())} clients are connected")
        return max((memory_mb(node.process.pid) - idle_mb[node]) * 2**20 / 1000 / connected
                   for node, connected in counts.items() if connected)

    command = [os.path.join(trial.programs, "bench_clients"), cluster.url(token_file=token_file),
               str(count), str(seconds)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as fleet:
        try:
            check(fleet.stdout.readline() == b"\n", "the clients did not get their leases")
            before_kb, leader = kb_per_client(), cluster.leader()
            time.sleep(0 if trial.is_short else 9.9)  # until just before all of them renew
            leader.kill()
            figures = json.loads(fleet.stdout.readline())
            size_kb = max(before_kb, kb_per_client())
            with cluster.leader().api() as api:
                lost = max(figures["lost"], 10 * count - api.result("count")["count"])
        finally:
            fleet.kill()
    trial.add(f"clients/{count}", TENURE, {**figures, "lost": lost, "client_kb": size_kb})
    check(lost == 0, f"{lost} leases were lost")
    trial.bound(size_kb <= 100, f"a client takes at most 100 kB of a node ({size_kb:.0f})",
                judged_from=5000)
