"""What `status --ready`, `metrics` and `doctor` say of a node that lags or is cut off."""
import contextlib
import os
import time

import pytest

from harness import Cluster, check, leader_of, wait_until
from hosts import CUT, Network

RECOVERY = "Recover from a lost quorum"


def doctor(cluster, node):
    """The node's diagnosis, the names of the findings, and whether any advises a recovery."""
    diagnosis = node.status().get("diagnosis")
    findings = cluster.cli_json(node, "doctor")[1]["findings"]
    return (diagnosis, {finding["name"] for finding in findings},
            any(RECOVERY in finding["advice"] for finding in findings))


def wait_for_doctor(cluster, node, diagnosis, finding, advises_recovery=False):
    def has_found():
        said, names, recovery = doctor(cluster, node)
        check(advises_recovery or not recovery, f"doctor advises a recovery: {said}, {names}")
        return said == diagnosis and finding in names and recovery == advises_recovery
    wait_until(has_found, f"doctor finds {finding} ({diagnosis})", pause_s=0.1)


def metrics(cluster, node):
    return cluster.cli_json(node, "metrics")[1]


@contextlib.contextmanager
def slow_disk(cluster, node):
    """Meanwhile each write to that node's log takes 1.2 s."""
    switch = os.path.join(node.folder, "slow")
    check(node.stop() == 0, f"node {node.number} stops")
    node.start(traps={"TRAP_FAULT": "stall/log@1+", "TRAP_SWITCH": switch,
                      "TRAP_STALL_MS": "1200"})
    cluster.wait_ready()
    with open(switch, "wb"):
        pass
    yield
    os.unlink(switch)


@pytest.mark.silence
@pytest.mark.rounds(1, long=5)
def case_slow_disk_not_ready(rounds):
    """A follower whose log writes take 1.2 s is not ready, is no redundancy, and gets no lead."""
    with Cluster(3) as cluster:
        with cluster.leader().api() as api:
            api.take("box", owner="a", ttl_ms=600000)  # now there are four entries a second
        for _ in range(rounds):
            slow = cluster.followers()[0]
            with slow_disk(cluster, slow):
                wait_until(lambda: not slow.is_ready(), "the slow follower is not ready", 10)
                wait_until(lambda: all(node.status()["redundancy_left"] == 0
                                       for node in cluster.nodes), "no node counts it")
                end_s = time.monotonic() + 1.5
                while time.monotonic() < end_s:
                    check(cluster.cli(slow, "status", "--ready")[0] == 1, "--ready flaps")
                    time.sleep(0.1)
                said = metrics(cluster, slow)
                check(said["tenure_ready"] == 0 and said["tenure_lag_ms"] > 500 and
                      said["tenure_lag_entries"] > 0 and said["tenure_degraded"] == 1, f"{said}")
                wait_for_doctor(cluster, slow, "behind", "disk_slow")
                leader = cluster.leader()
                code, out, err = cluster.cli(leader, "cluster", "transfer",
                                             slow.status()["node_id"])
                check(code != 0 and "behind" in out + err, f"transfer: exit {code}: {out}{err}")
            cluster.wait_ready()
            wait_until(lambda: all(metrics(cluster, node)["tenure_redundancy_left"] == 1
                                   for node in cluster.nodes), "every node counts it again")
    return f"not ready at {said['tenure_lag_ms']} ms, {said['tenure_lag_entries']} entries behind"


@pytest.mark.quick
@pytest.mark.rounds(1, long=3)
@pytest.mark.slow
def case_cut_from_leader(rounds):
    """With one link cut, doctor blames that link, and the voter that reaches both takes over."""
    with Cluster(3, with_proxies=True) as cluster:
        for _ in range(rounds):
            leader, (lonely, bridge) = cluster.leader(), cluster.followers()
            leader.proxy.cut_from([lonely.number])
            lonely.proxy.cut_from([leader.number])
            began_s = time.monotonic()
            wait_until(lambda: not lonely.is_ready(), "the cut is noticed")
            wait_for_doctor(cluster, lonely, "cut_off", "cut_off")
            wait_until(lambda: leader_of(cluster.nodes) is bridge, "leadership moves")
            took_s = time.monotonic() - began_s
            check("event=leadership_transfer" in leader.tail(40), "the leader does not say why")
            for node in cluster.nodes:
                with node.api() as api:
                    api.retry(lambda api=api: api.take("box", owner="a", ttl_ms=1000))
            for node in cluster.nodes:
                node.proxy.heal()
            wait_until(lambda: not any(node.status()["degraded"] for node in cluster.nodes),
                       "the link is back")
    return f"all nodes serve {took_s:.1f} s after the cut"


@pytest.mark.quick
@pytest.mark.slow
def case_doctor_on_quorum():
    """A node that hears nobody does not advise a recovery; one whose peers have stopped does."""
    with Network(3) as network, Cluster(3, network=network) as cluster:
        lonely = cluster.followers()[0]
        others = [node for node in cluster.nodes if node is not lonely]
        network.ways(lonely.number - 1, [node.number - 1 for node in others], lost_per_mille=CUT)
        wait_for_doctor(cluster, lonely, "unknown", "no_writes")
        wait_until(lambda: metrics(cluster, lonely)["tenure_link_up"] == 0, "its links are closed")
        wait_for_doctor(cluster, lonely, "unknown", "no_writes")
        network.heal()
        wait_until(lambda: metrics(cluster, lonely)["tenure_link_up"] == 2, "its links are back")
        cluster.wait_ready()
        for node in others:
            node.kill()
        wait_for_doctor(cluster, lonely, "no_quorum", "no_writes", advises_recovery=True)
        lonely.kill()
        lonely.start()
        wait_until(lonely.status, "it answers after a restart")
        wait_for_doctor(cluster, lonely, "no_quorum", "no_writes", advises_recovery=True)
    return "unknown when cut off, no quorum when the others have stopped"
