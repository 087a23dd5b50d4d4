"""Cases for the network port."""
import functools
import json
import os
import subprocess
import time
import types

import golang
import harness
from api import Api
from bed import ROOT, Cluster, measure, memory_mb, python_command
from harness import check
from trial import PORT, TENURE, Trial


class Ports:
    """The network ports of a cluster that was started with --api, as a system to measure."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        leader = types.SimpleNamespace(api=lambda: Api(cluster.leader_socket()))
        self.token_file = harness.write_token(leader, cluster.folder)
        self.urls = [f"tenure://{cluster.status(path)['api_address']}"
                     for path in cluster.sockets()]

    def leader_url(self) -> str:
        url = self.urls[self.cluster.sockets().index(self.cluster.leader_socket())]
        return f"{url}?token_file={self.token_file}"

    def play(self, workload: str, connections: int, seconds: int) -> dict[str, float]:
        os.environ["TENURE_TOKEN_FILE"] = self.token_file
        try:
            return self.cluster.play(workload, connections, seconds, self.urls)
        finally:
            del os.environ["TENURE_TOKEN_FILE"]


def case_port_rate(trial):
    """Takes through the network port, beside the socket."""
    systems = {}
    for name in trial.builds:
        cluster = trial.start(Cluster, 3, "--api", build=name)
        systems |= {name: cluster, f"{name} port": Ports(cluster)}
        trial.warm(cluster)
    trial.interleave({"port/64": trial.cells(systems, "take", 64, 2)})
    ratio = trial.ratio("port/64", PORT, TENURE, "per_s")
    trial.at_least("the port's rate over the socket's", ratio, 0.48, judged_from=3)
    trial.keeps_rate("port/64")


def case_libraries(trial: Trial) -> None:
    """Each client library through the leader's network port, beside its socket."""
    cluster, go_load = trial.cluster("--api"), golang.program(trial.programs)
    addresses = {TENURE: cluster.leader_socket, PORT: Ports(cluster).leader_url}
    python = functools.partial(python_command, trial.folder, os.path.join(ROOT, "client", "python"))
    commands = {
        "port/c": lambda at: [os.path.join(trial.programs, "bench_threads"), "64", "1", at],
        "port/go": lambda at: [go_load, "take", "tenure", "1", at],
        "port/threads": lambda at: python(at, "mixed", 8),
        "port/asyncio": lambda at: python(at, "asyncio", 64),
        "port/lock": lambda at: python(at, "lock", 8),
    }

    def play(row: str, system: str) -> dict[str, float]:
        cluster.clean()
        return measure(commands[row](addresses[system]()), cluster.pids())

    trial.warm(cluster)
    for row in commands:
        play(row, TENURE)  # The first turn after another library's load is slower.
        trial.interleave({row: {name: functools.partial(play, row, name) for name in addresses}})


def connections(node):
    with node.api() as api:
        return api.result("metrics")["fields"]["tenure_network_connections"]


def case_port_clients(trial):
    """COUNT remote clients with 10 leases of 30 s each, through the death of the leader."""
    count, seconds = (50, 3) if trial.is_short else (trial.count, 40)
    cluster = trial.enter_context(harness.Cluster(3, with_api=True))
    token_file = cluster.token_file()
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
