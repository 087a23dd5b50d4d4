"""A restore or recovery grants no key that may still be held."""
import os
import shutil
import subprocess

import pytest

import tenure
from harness import Cluster, check

INVALID, REFUSED = 2, 3
HOUR_MS = 3600000


def play_loss(lose):
    """``lose`` saves the node's state. It returns a function that takes the stopped node back to
    that state, and returns the command that makes a cluster of it."""
    with Cluster(1) as cluster, tenure.Client(cluster.nodes[0].socket_path) as client:
        node = cluster.nodes[0]
        saved = client.claim("saved", ttl_ms=HOUR_MS)
        go_back = lose(cluster, node)
        unsaved = client.lock("unsaved", ttl_ms=1500).acquire()
        node.kill()
        command = go_back()

        code, _, said = cluster.cli(node, *command)
        check(code == INVALID and "--wait-for-holders" in said and "data is 1h" in said, said)
        code, _, said = cluster.cli(node, *command, "--wait-for-holders", "1500ms")
        check(code == 0, said)
        check(not unsaved.holds(), "the cluster can start while a holder still works")

        cluster.restart(node)
        with node.api() as api:
            rival = api.retry(lambda: api.claim("saved", owner="rival", ttl_ms=1000))
            check(rival["outcome"] == "HELD" and rival["holder"]["token"] == saved.token, rival)
            rival = api.claim("unsaved", owner="rival", ttl_ms=1000)
            check(rival["outcome"] == "GRANTED", rival)


@pytest.mark.quick
@pytest.mark.slow
def case_restore_waits_for_holders():
    def lose(cluster, node):
        path = f"{cluster.folder}/saved"
        check(cluster.cli(node, "snapshot", "save", path)[0] == 0, "cannot save")

        def go_back():
            shutil.rmtree(node.data)
            return ["snapshot", "restore", path, "--data", node.data]
        return go_back
    play_loss(lose)


@pytest.mark.quick
@pytest.mark.slow
def case_recovery_waits_for_holders():
    def lose(cluster, node):
        node.stop()
        shutil.copytree(node.data, f"{cluster.folder}/saved")
        cluster.restart(node)

        def go_back():
            shutil.rmtree(node.data)
            os.rename(f"{cluster.folder}/saved", node.data)
            return ["cluster", "recover", "--yes-i-know", "--data", node.data]
        return go_back
    play_loss(lose)


def case_recovery_asks_again_after_its_wait():
    with Cluster(3) as cluster:
        survivor, *others = cluster.nodes
        for node in cluster.nodes:
            node.kill()
        command = [cluster.program("tenured"), "--recover", survivor.data, "--yes-i-know",
                   "--wait-for-holders=4s"]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
            check(any("Waiting 4s" in line for line in process.stderr), "it does not wait")
            for node in others:
                node.start()
            said = process.stderr.read()
        check(process.returncode == REFUSED and "the quorum is not lost" in said, said)
