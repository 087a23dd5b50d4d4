"""Twins: a copy of a node's data directory runs beside the original."""
import os
import re
import shutil
import subprocess
import time

import pytest

from harness import Cluster, Node, check, free_port, wait_until

REFUSED = 3


def log_of(node):
    with open(node.log_path, encoding="utf-8") as log:
        return log.read()


def read_peers(node):
    with open(os.path.join(node.data, "peers"), encoding="ascii") as file:
        return file.read()


def copy_of(cluster, original):
    """A node on other ports with the directory of one that runs, as of one instant."""
    twin = Node(cluster, len(cluster.nodes) + 1)
    cluster.nodes.append(twin)
    wait_until(lambda: all(node.address in read_peers(original) for node in cluster.up()),
               "the original has written down its peers")
    original.pause()
    os.waitid(os.P_PID, original.process.pid, os.WSTOPPED | os.WNOWAIT)
    shutil.copytree(original.data, twin.data, dirs_exist_ok=True)
    original.resume()
    return twin


def hide_original(twin):
    """Its directory names an address where nobody answers, so that only peers can notice it."""
    text = re.sub(r"(?m)^self .*$", f"self 127.0.0.1:{free_port()}", read_peers(twin))
    with open(os.path.join(twin.data, "peers"), "w", encoding="ascii") as file:
        file.write(text)


def expect_stop(twin, original, deadline_s=10.0):
    try:
        code = twin.process.wait(deadline_s)
    except subprocess.TimeoutExpired:
        code = None
    check(code == REFUSED, f"the twin ends with {REFUSED}, not {code}")
    twin.process = None
    last = twin.tail(1)
    check("event=twin " in last and f"already runs at {original.address}" in last,
          f"its log says why: {last}")
    check(original.process.poll() is None, "the original runs on")


def expect_finding(cluster, nodes, node_id):
    for node in nodes:
        wait_until(lambda node=node: "twin" in node.status()["warnings"], "a warning of the twin")
        code, out, _ = cluster.cli(node, "doctor")
        check(code == 1 and "twin" in out and node_id in out, f"doctor says why: {code} {out}")
        check("twin_seen" in log_of(node), f"the log of node {node.number} names the twin")


def expect_no_twin(cluster):
    for node in cluster.up():
        check(node.process.poll() is None, f"node {node.number} runs on")
        check("twin" not in log_of(node), f"node {node.number} saw no twin")


def grant(cluster, node, key):
    code, out, err = cluster.cli(node, "take", key, "--owner", "a")
    check(code == 0, f"take {key}: exit {code}: {out}{err}")


def no_replays(nodes):
    """For a second none of them takes a packet for a replay."""
    def count():
        total = 0
        for node in nodes:
            with node.api() as api:
                total += api.result("metrics")["fields"]["tenure_gossip_replayed_total"]
        return total
    before = count()
    time.sleep(1.0)
    return count() == before


@pytest.mark.silence
@pytest.mark.rounds(2, long=20)
def case_twin(rounds):
    """Twins of the leader and of a follower stop, whether they find the original or a peer finds
    them, and never get a link."""
    for turn in range(rounds):
        with Cluster(3, tls=turn % 2 == 0) as cluster:
            members = list(cluster.nodes)
            for original, hidden in ((cluster.leader(), False), (cluster.followers()[0], True)):
                twin = copy_of(cluster, original)
                if hidden:
                    hide_original(twin)
                twin.start()
                expect_stop(twin, original)
                expect_finding(cluster, members, original.status()["node_id"])
                for node in members:
                    check(f"address={twin.address}" not in "".join(
                        line for line in log_of(node).splitlines() if "link_up" in line),
                        f"node {node.number} never linked with the twin")
                grant(cluster, original, f"key-{twin.number}")
    return "two twins stopped"


@pytest.mark.silence
@pytest.mark.rounds(1, long=10)
def case_twin_of_spare(rounds):
    """A node without a log has an id as well."""
    for _ in range(rounds):
        with Cluster(2, tls=False, ready=False) as cluster:
            first, spare = cluster.nodes
            cluster.found()
            spare.options = ["--no-vote"]
            spare.start(join=first.address)
            wait_until(lambda: (spare.status() or {}).get("role") == "spare", "a spare")
            twin = copy_of(cluster, spare)
            hide_original(twin)
            twin.start()
            expect_stop(twin, spare)
            expect_finding(cluster, [first, spare], spare.status()["node_id"])


@pytest.mark.silence
@pytest.mark.rounds(1, long=5)
def case_twin_supervised(rounds):
    """The twin of a sole voter never serves, however often it is started and while the original
    restarts. Once the original is gone for good, the copy is a move."""
    for _ in range(rounds):
        with Cluster(1) as cluster:
            original = cluster.nodes[0]
            twin = copy_of(cluster, original)
            for _ in range(3):
                twin.start()
                expect_stop(twin, original)
            expect_finding(cluster, [original], original.status()["node_id"])
            original.kill()
            twin.start()
            wait_until(lambda: "twin_awaited" in twin.tail(1), "the twin waits for the original")
            time.sleep(0.5)
            cluster.restart(original)
            expect_stop(twin, original)
            check("event=started" not in log_of(twin), "the twin never opened its socket")
            check(original.stop() == 0, "the original stops")
            cluster.restart(twin)
            grant(cluster, twin, "moved")
            check(not os.path.exists(os.path.join(twin.data, "twin")), "the mark is removed")


@pytest.mark.silence
@pytest.mark.rounds(2, long=20)
def case_twin_of_paused(rounds):
    """While the original is paused its copy passes for a move; it stops when the original is back,
    whose gossip is then heard again."""
    for turn in range(rounds):
        with Cluster(3, tls=turn % 2 == 0) as cluster:
            members = list(cluster.nodes)
            original = cluster.followers()[0]
            node_id = original.status()["node_id"]
            twin = copy_of(cluster, original)
            original.pause()
            if turn % 2 == 1:
                hide_original(twin)
            twin.start()
            cluster.wait_ready([twin])
            original.resume()
            expect_stop(twin, original)
            cluster.wait_ready(members)
            expect_finding(cluster, members, node_id)
            grant(cluster, original, "after")
            cluster.digests()
            wait_until(lambda: no_replays(members), "the original's gossip is heard", 10.0)


@pytest.mark.silence
@pytest.mark.rounds(1, long=20)
def case_no_twin(rounds):
    """A node is killed behind a cut, so that its peers' links stay half open, and is started at
    once on other ports; then it is killed and restarted in place."""
    for _ in range(rounds):
        with Cluster(3, with_proxies=True) as cluster:
            old = cluster.followers()[0]
            moved = copy_of(cluster, old)
            for node in cluster.nodes[:3]:
                node.proxy.cut_from([1, 2, 3] if node is old else [old.number])
            old.kill()
            cluster.restart(moved)
            grant(cluster, moved, "moved")
            for _ in range(3):
                moved.kill()
                cluster.restart(moved)
            expect_no_twin(cluster)


def case_moved_directory():
    """The directory of a stopped node may be renamed, or copied and then deleted."""
    def copy_and_delete(old, new):
        subprocess.run(["cp", "-a", old, new], check=True)
        shutil.rmtree(old)

    with Cluster(3) as cluster:
        for number, move in enumerate((os.rename, copy_and_delete)):
            node = cluster.leader()
            grant(cluster, node, f"before-{number}")
            node_id = node.status()["node_id"]
            check(node.stop() == 0, "the node does not stop gracefully")
            move(node.data, f"{node.data}-moved")
            node.data += "-moved"
            cluster.restart(node)
            check(node.status()["node_id"] == node_id, "the moved node has another id")
            grant(cluster, node, f"after-{number}")
            cluster.digests()
        expect_no_twin(cluster)
