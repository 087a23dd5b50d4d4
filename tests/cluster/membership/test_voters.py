"""Who votes under --bootstrap-expect, and when a new voter says that it is ready."""
import contextlib
import os
import subprocess
import urllib.request

import pytest

from api import ApiError
from forming import configure, empty, make_secret, take, voters, wait_formed
from harness import check, free_port, leader_of, wait_until
from hosts import with_file


def is_ready_voter(node):
    return node.cluster.cli(node, "status", "--ready", "--voter")[0] == 0


def passes_probe(port):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    url = f"http://127.0.0.1:{port}/readyz?voter"
    with contextlib.suppress(OSError), opener.open(url, timeout=5):
        return True
    return False


def voter_names(node):
    with contextlib.suppress(ApiError), node.api() as api:
        return sorted(member["name"] for member in api.members() if member["role"] == "voter")
    return None


@pytest.mark.silence
@pytest.mark.timeout(240)
def case_voter_ready():
    """Each volume is replaced as soon as the pod before it is a ready voter, on slow disks."""
    slow = {"TRAP_FAULT": "stall/log@1+", "TRAP_STALL_MS": "100"}
    with voters() as cluster:
        ports = {node: free_port() for node in cluster.nodes}
        for node in cluster.nodes:
            node.options += ["--http", f"127.0.0.1:{ports[node]}"]
            node.start(traps=slow)
        wait_formed(cluster.nodes)
        for node in cluster.nodes:
            empty(node)
            node.start(traps=slow)
            wait_until(lambda: is_ready_voter(node) if node.number == 2
                       else passes_probe(ports[node]), f"node {node.number} is ready", 60)
            check(node.status()["voters"] == 3, f"its predecessor still votes: {node.status()}")
        cluster.followers()[0].kill()
        for node in cluster.up():
            wait_until(lambda: node.status()["voters_up"] == 2, "the loss is noticed")
            wait_until(lambda: passes_probe(ports[node]), "it is ready without the third")
        take(cluster.up()[0], "box")


def host_name(cluster):
    """A name for loopback and the command prefix that makes it resolve, where that is allowed."""
    prefix = []
    for name, text in ("hosts", "127.0.0.1 pod.test\n"), ("nsswitch.conf", "hosts: files\n"):
        path = os.path.join(cluster.folder, name)
        with open(path, "w", encoding="ascii") as file:
            file.write(text)
        prefix += with_file(f"/etc/{name}", path)
    allowed = subprocess.run([*prefix, "true"], check=False, capture_output=True).returncode == 0
    return ("pod.test", prefix) if allowed else ("localhost", [])


@pytest.mark.timeout(240)
def case_votes_return():
    """Two nodes that are not listed stand in for two that are, and one of them leads."""
    with voters(3, others=2) as cluster:
        listed, others = cluster.nodes[:3], cluster.nodes[3:]
        secret = make_secret(cluster, "shared")
        name, prefix = host_name(cluster)
        for node in cluster.nodes:
            configure(node, listed, secret)
            node.prefix = prefix
            at = node.options.index("--join") + 1  # names, while nodes advertise addresses
            node.options[at] = node.options[at].replace("127.0.0.1", name)
            node.start()
        wait_until(lambda: all(node.is_member() for node in cluster.nodes), "five members", 60)
        code, _, err = cluster.cli(listed[0], "cluster", "set", "replace_after", "1s")
        check(code == 0, f"cluster set: {err}")
        for count, node in enumerate(listed[1:], 1):
            node.kill()
            wait_until(lambda: sum(map(is_ready_voter, others)) == count, "a stand-in votes", 60)
        code, _, err = cluster.cli(listed[0], "cluster", "set", "replace_after", "1m")
        check(code == 0, f"cluster set: {err}")
        wait_until(lambda: cluster.cli(listed[0], "cluster", "transfer", "n4")
                   and leader_of(cluster.up()) is others[0], "a stand-in leads")
        for node in listed[1:]:
            node.start()
        wait_until(lambda: voter_names(listed[0]) == ["n1", "n2", "n3"]
                   and all(map(is_ready_voter, listed)), "the listed nodes vote", 90, 0.2)
        for node in others:
            node.kill()
        take(listed[1], "box")
    return f"listed as {name}"


@pytest.mark.timeout(240)
def case_expect_raised():
    """--bootstrap-expect goes from 1 to 3: `doctor` says what is missing, and its advice works."""
    with voters(1, others=2) as cluster:
        first = cluster.nodes[0]
        first.start()
        wait_formed([first])
        first.kill()
        secret = make_secret(cluster, "shared")
        for node in cluster.nodes:
            configure(node, cluster.nodes, secret)
            node.start()
        wait_until(lambda: all(node.is_member() for node in cluster.nodes), "three members")
        code, out, _ = cluster.cli(first, "doctor")
        check(code == 1 and "`tenure cluster set voters 3`" in " ".join(out.split()), out)
        wait_until(lambda: cluster.cli(first, "cluster", "set", "voters", "3")[0] == 0, "it is set")
        wait_formed(cluster.nodes)
        check("warning_voters_fewer" not in first.status(), "the finding ends")
