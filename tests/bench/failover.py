"""Cases with a fault: a leader that is lost, a node in trouble, and a disk that is slow.

For fail-over a thousand leases of 2 s are renewed each 500 ms at the system whose turn it is
(holders/main.go says how), and its leader is killed with -9, stopped with SIGSTOP, or cut off from
its peers. An outage lasts from the fault until the holders beside both other nodes have been served
again. All of it runs on hosts of a network of its own (cluster/support/hosts.py), which needs root.
"""
import contextlib
import functools
import json
import os
import signal
import subprocess
import time

import rolling_restarts
import sick_node
from bed import Nodes
from harness import Cluster, check
from hosts import CUT, Network
from peers import Etcd, holders_program
from takers import Takers
from trial import ETCD, RELEASE, TENURE

SETTLE_S = 1.5  # of renewals before the fault: what the start has cost is over
JUDGED_ROUNDS = 5
# A node stretches its timeouts after repeated delays, and remembers each for this long
# (raft/timing/timeouts.c). A fault that follows another sooner may not meet a healthy cluster.
REST_S = 10
TUNED = ("--heartbeat-interval", "50", "--election-timeout", "500", "--pre-vote")  # as Tenure is
# Tenure's bounds in ms, p50 and p99; and after how many ms the clients beside the leader go
# elsewhere: at once where their connections break, else when a check of its health would say so.
FAULTS = {"kill -9": (50, 300, 0), "SIGSTOP": (500, 800, 300), "cut off": (500, 800, 300)}


class TenureHosts:
    """Three nodes by the harness of tests/cluster."""

    rest_s, healed_s = REST_S, 0

    def __init__(self, trial, programs):
        self.network = trial.enter_context(Network(3))
        self.cluster = trial.enter_context(Cluster(3, network=self.network, build=programs))
        self.holders = [holders_program(trial.programs), "tenure",
                        ",".join(node.socket_path for node in self.cluster.nodes)]

    def leader(self):
        self.cluster.wait_ready()
        return self.cluster.leader().number - 1

    def process(self, number):
        return self.cluster.nodes[number].process

    def restart(self, number):
        self.cluster.nodes[number].kill()
        self.cluster.restart(self.cluster.nodes[number])


class EtcdHosts:
    """The same of etcd."""

    rest_s, healed_s = 0, 0

    def __init__(self, trial, *options):
        self.network = trial.enter_context(Network(4))
        self.etcd = trial.start(Etcd, *options, network=self.network)
        self.holders, self.leader = self.etcd.client("etcd"), self.etcd.leader

    def process(self, number):
        return self.etcd.processes[number]

    def restart(self, number):
        self.process(number).wait()
        self.etcd.processes[number] = self.etcd.start(number)


def play(system, fault):
    """One fault and its healing."""
    time.sleep(max(0, system.healed_s + system.rest_s - SETTLE_S - time.monotonic()))
    victim = system.leader()
    others = [number for number in range(3) if number != victim]
    send = system.process(victim).send_signal
    inflict, heal = {
        "kill -9": (lambda: send(signal.SIGKILL), lambda: system.restart(victim)),
        "SIGSTOP": (lambda: send(signal.SIGSTOP), lambda: send(signal.SIGCONT)),
        "cut off": (lambda: system.network.ways(victim, others, lost_per_mille=CUT),
                    system.network.heal),
    }[fault]
    with contextlib.ExitStack() as stack:
        holders = stack.enter_context(subprocess.Popen(system.holders, stdin=subprocess.PIPE,
                                                       stdout=subprocess.PIPE, text=True))
        stack.callback(holders.kill)
        check(holders.stdout.readline() == "ready\n", "the leases are not granted")
        time.sleep(SETTLE_S)
        before_ns = time.monotonic_ns()
        inflict()
        try:
            print(victim, FAULTS[fault][2], before_ns, time.monotonic_ns(), file=holders.stdin,
                  flush=True)
            line = holders.stdout.readline()
        finally:
            holders.kill()
            heal()
    system.leader()
    system.healed_s = time.monotonic()
    check(line, "the holders have ended")
    seen = json.loads(line)
    if not seen["recovered"]:
        print(f"  {fault}, {type(system).__name__}: not every lease was renewed again")
    return {"outage_ms": max(seen["served_ms"][number] for number in others), "lost": seen["lost"]}


def case_failover(trial):
    """How long clients are without a leader, beside etcd (W7); from 5 rounds also untuned."""
    systems = {name: TenureHosts(trial, programs) for name, programs in trial.builds.items()}
    systems[ETCD] = EtcdHosts(trial, *TUNED)
    if trial.count >= JUDGED_ROUNDS:
        systems["etcd defaults"] = EtcdHosts(trial)
    trial.interleave({fault: {name: functools.partial(play, system, fault)
                              for name, system in systems.items()} for fault in FAULTS})
    for fault, (p50_max_ms, p99_max_ms, _) in FAULTS.items():
        outages_ms = sorted(trial.values(fault, TENURE, "outage_ms"))
        p50_ms = trial.median(fault, TENURE, "outage_ms")
        p99_ms = outages_ms[len(outages_ms) * 99 // 100]
        trial.bound(p50_ms <= p50_max_ms and p99_ms <= p99_max_ms,
                    f"{fault}: p50 <= {p50_max_ms} ms ({p50_ms:.0f}), "
                    f"p99 <= {p99_max_ms} ms ({p99_ms:.0f})", JUDGED_ROUNDS)
        trial.bound(not any(trial.values(fault, TENURE, "lost")), f"{fault}: no lease is lost")
        trial.keeps_time(fault, "outage_ms")


def case_sick_node(trial):
    """The longest time without a grant at a healthy node, while another node is in trouble."""
    def measure(row, programs):
        return {"gap_ms": sick_node.play(row, programs) * 1000}

    trial.interleave({row: {name: functools.partial(measure, row, programs)
                            for name, programs in trial.builds.items()}
                      for row in sick_node.SCENARIOS})
    if RELEASE in trial.builds:
        for row in sick_node.SCENARIOS:
            ours, theirs = (trial.median(row, name, "gap_ms") for name in (TENURE, RELEASE))
            trial.bound(ours < 1000 or ours <= 1.5 * theirs,
                        f"{row}: the median ({ours:.0f} ms) is under 1 s, or at most 1.5 times "
                        f"the release's ({theirs:.0f} ms)", judged_from=3)


def case_restarts(trial):
    """The longest wait for a grant at two sidecars, while three servers restart in turn."""
    def measure(programs):
        with rolling_restarts.fleet(build=programs) as (cluster, servers, sidecars):
            time.sleep(SETTLE_S)
            with Takers(sidecars, pause_s=0.001) as takers:
                rolling_restarts.restart_in_turn(servers)  # each wait includes the vote's return
                takers.await_grants()
            takers.check_tokens(servers[0])
            voters = rolling_restarts.with_role(cluster, "voter")
        return {"gap_ms": takers.longest_gap_s() * 1000,
                "servers_voting": len({*voters} & {*servers})}

    trial.interleave({"restarts": {name: functools.partial(measure, programs)
                                   for name, programs in trial.builds.items()}})
    trial.bound(set(trial.values("restarts", TENURE, "servers_voting")) == {3},
                "the votes have returned within the time that is measured")
    if RELEASE in trial.builds:
        ours, theirs = (trial.median("restarts", name, "gap_ms") for name in (TENURE, RELEASE))
        trial.bound(ours < 100 or ours <= 1.5 * theirs,
                    f"the median ({ours:.0f} ms) is under 100 ms, or at most 1.5 times the "
                    f"release's ({theirs:.0f} ms)", judged_from=3)


def case_slow_disk(trial):
    """The mixed load while the syncs of a follower, or of the leader, take 5 ms more (W11)."""
    cluster = trial.enter_context(Cluster(3))
    for node in cluster.nodes:
        node.stop()
        node.start(traps={"TRAP_FAULT": "stall/log@1+", "TRAP_STALL_MS": "5",
                          "TRAP_SWITCH": os.path.join(node.folder, "slow")})
        cluster.wait_ready()
    nodes = Nodes(trial.programs, [node.socket_path for node in cluster.nodes])
    trial.warm(nodes)

    def beside(slow, seconds):
        """The callers are at the leader and at the follower that is never slow."""
        leader, (near, far) = cluster.leader(), cluster.followers()
        switch = os.path.join({"leader": leader, "follower": far}.get(slow, cluster).folder, "slow")
        nodes.clean()
        with open(switch, "wb"):
            try:
                figures = nodes.load("mixed", 64, seconds, [leader.socket_path, near.socket_path])
            finally:
                os.unlink(switch)
        return {**figures, "moved": int(cluster.leader() is not leader)}

    trial.interleave({"slow disk": {"none": lambda: beside(None, 1),
                                    "follower": lambda: beside("follower", 1),
                                    "leader": lambda: beside("leader", trial.seconds(3))}})
