"""A node refuses peers that are too old and data that is too new.

tests/compat has the cases with the previous release.
"""
import hashlib
import os
import pathlib
import subprocess

import pytest

from harness import Cluster, check, wait_until
from log_file import set_entry_format, set_snapshot_format
from write_load import Load, check_present

TOO_OLD = "tenured_too_old"
REFUSED = 3  # the exit code of `tenure`


def log_of(node):
    return pathlib.Path(node.log_path).read_text("utf-8")


def restart_too_old(cluster, node):
    """Returns the sentence with which the others refuse the node, without their own id."""
    why = f"node {node.status()['node_id']} is more than one release older than node "
    check(node.stop() == 0, "the node does not stop")
    node.program = TOO_OLD
    node.start()
    for each in cluster.nodes:
        wait_until(lambda: why in log_of(each), f"the refusal in the log of node {each.number}")
    return why


@pytest.mark.quick
@pytest.mark.slow
def case_old_node_is_refused():
    with Cluster(3) as cluster:
        old = cluster.followers()[0]
        others = [node for node in cluster.nodes if node is not old]
        loads = [Load(node, f"load-{node.number}") for node in cluster.nodes]
        for load in loads:
            load.start()
        why = restart_too_old(cluster, old)
        wait_until(lambda: not old.is_ready(), "the old node is not ready")
        for node in cluster.nodes:
            wait_until(lambda: why in cluster.cli(node, "doctor")[1], f"doctor at {node.number}")
        for node in others:
            check("0.14.0" in cluster.cli(node, "cluster", "members")[1], "no version is shown")
            with node.api() as api:
                outcome = api.retry(lambda: api.take("box", owner="a", ttl_ms=600_000))
                check(outcome["outcome"] == "GRANTED", f"the majority does not serve: {outcome}")

        check(old.stop() == 0, "the old node does not stop")
        old.program = "tenured"
        cluster.restart(old)
        for load in loads:
            load.end()
            check_present(load, 1)
        cluster.digests()


@pytest.mark.quick
@pytest.mark.slow
def case_old_node_is_not_admitted():
    """A request for admission overtakes its sender's gossip table only now and then."""
    with Cluster(13, ready=False) as cluster:
        first, *joiners = cluster.nodes
        cluster.found()
        for old in joiners:
            old.program = TOO_OLD
            old.start(join=cluster.entrance(first))
            wait_until(lambda: "more than one release older" in log_of(old), "the refusal")
            check(not old.is_ready(), "the old node is ready")
            old.kill()
        check("event=admitted" not in log_of(first), f"an old node is a member: {log_of(first)}")


@pytest.mark.quick
@pytest.mark.slow
def case_refused_node_is_recovered():
    """The operator takes the refusal for a lost quorum. The two sides must never both grant."""
    with Cluster(3) as cluster:
        old = cluster.followers()[0]
        others = [node for node in cluster.nodes if node is not old]
        restart_too_old(cluster, old)
        check(old.stop() == 0, "the old node does not stop")
        recover = ["cluster", "recover", "--data", old.data, "--yes-i-know",
                   "--wait-for-holders=0s"]
        code, out, err = cluster.cli(old, *recover)
        check(code == REFUSED and "the quorum is not lost" in err, f"exit {code}: {out}{err}")
        code, out, err = cluster.cli(old, *recover, "--force")
        check(code == 0, f"exit {code}: {out}{err}")
        old.start()
        for node in others:
            wait_until(lambda: node.process.poll() is not None, f"node {node.number} stops")
            check("superseded" in log_of(node), f"node {node.number}: {node.tail()}")


def contents(folder):
    """The digest of each file below the directory. The lock only names the last process."""
    return {path: hashlib.sha256(path.read_bytes()).digest()
            for path in pathlib.Path(folder).rglob("*") if path.is_file() and path.name != "lock"}


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize(("what", "set_format"), [("an entry", set_entry_format),
                                                  ("the snapshot", set_snapshot_format)])
def case_newer_format_is_left_alone(what, set_format):
    why = f"{what} has format version 8, this node knows version 7"
    with Cluster(1, options=["--snapshot-entries", "200"]) as cluster:
        node = cluster.nodes[0]
        raft = os.path.join(node.data, "raft")
        with node.api() as api:
            for number in range(300):
                api.take(f"box-{number}", owner="a", ttl_ms=600_000)
        wait_until(lambda: any(name.endswith(".meta") for name in os.listdir(raft)), "a snapshot")
        check(node.stop() == 0, "the node does not stop")
        set_format(raft, 8)
        before = contents(node.data)
        node.start()
        code = node.process.wait(20.0)
        node.process = None
        check(code == 3 and why in node.tail(2), f"exit {code}: {node.tail(3)}")
        for word in "--dry-run", "--yes-i-know":
            done = subprocess.run([cluster.program("tenured"), "--recover", node.data, word,
                                   "--wait-for-holders=0s"],
                                  capture_output=True, text=True, timeout=30, check=False)
            check(done.returncode == 3 and why in done.stderr, f"recover {word}: {done}")
        check(contents(node.data) == before, "a file has changed")
        set_format(raft, 1)
        cluster.restart(node)
        with node.api() as api:
            check(api.result("count")["count"] == 300, "leases are lost")
