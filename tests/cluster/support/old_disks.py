"""A node that the cluster has removed, and its data directory afterwards."""
import contextlib
import os
import subprocess

from api import ApiError
from credentials_file import credentials_of
from ephemeral_nodes import invite
from forming import LEASE, voters, wait_formed
from harness import Cluster, check, wait_until
from node_reports import id_of
from rolling_restarts import await_redundant, with_role


@contextlib.contextmanager
def with_removed_voter(count=4, invites=False, **keywords):
    """Yields the cluster and a voter that was killed and removed. Its log does not know that.
    With `invites` it does know `cluster.invitation`, a join token for ephemeral nodes."""
    with Cluster(count, **keywords) as cluster:
        await_redundant(cluster.leader())
        old = next(node for node in with_role(cluster, "voter") if node is not cluster.leader())
        if invites:
            cluster.invitation = invite(cluster, old)
        remove(cluster, old)
        yield cluster, old


@contextlib.contextmanager
def with_replaced_listed_voter():
    """Yields the cluster, its three listed voters, a node that has the old disk and the options of
    one of them, and that voter, which has joined again with an empty disk."""
    with voters(3, others=1) as cluster:
        *listed, old = cluster.nodes
        for node in listed:
            node.start()
        wait_formed(listed)
        emptied = cluster.followers()[0]
        emptied.kill()
        os.rmdir(old.data)
        os.rename(emptied.data, old.data)
        os.mkdir(emptied.data)
        emptied.start()
        wait_formed(listed)
        old.options = emptied.options
        yield cluster, listed, old, emptied


def remove(cluster, node):
    """Kills and removes the node. Returns what the command has written to standard error."""
    node_id = id_of(node)
    node.kill()

    def removed():
        code, _, err = cluster.cli(cluster.leader(), "cluster", "remove", node_id)
        return [err] if code == 0 else None
    return wait_until(removed, f"node {node.number} is removed", pause_s=0.1)[0]


def recover(node):
    """Recovers the directory without asking the members, as on a host without a network."""
    command = [node.cluster.program("tenured"), "--recover", node.data]
    done = subprocess.run([*command, "--yes-i-know", "--wait-for-holders=0s", "--force"],
                          capture_output=True, text=True,
                          timeout=60, check=False)
    check(done.returncode == 0, f"recover: {done}")


def rotate(cluster, node, *arguments):
    code, out, err = cluster.cli(node, "cluster", "rotate-authority", *arguments)
    check(code == 0, f"rotate-authority: exit {code}: {out}{err}")


def rotation_step(node):
    """0 between rotations, and otherwise the last step that the node has stored."""
    return credentials_of(node).get("authority-rotation", 0)


def is_trusted(node, token_file):
    """True if a client with that file accepts the node's network port."""
    with contextlib.suppress(OSError, ApiError):
        with node.remote(token_file, login=False):
            return True
    return False


def claims(node, key):
    """True if the node grants the key to a rival of LEASE's owner."""
    with node.api() as api:
        rival = {**LEASE, "owner": "rival"}
        return api.retry(lambda: api.claim(key, **rival))["outcome"] == "GRANTED"
