"""Sidecars whose cluster was rebuilt, or whose token was replaced."""
import os

import pytest

from ephemeral_nodes import Sidecar, invite
from forming import OPTIONS, empty, log_of
from harness import Cluster, check, wait_until


def renew_token(node, token):
    with open(os.path.join(node.folder, "token"), "w", encoding="ascii") as file:
        file.write(token)


def expect_exit(node):
    wait_until(lambda: node.process.poll() is not None, f"node {node.number} exits", 60)
    check(node.process.returncode == 4 and "event=cluster_lost" in log_of(node), node.tail())
    node.process = None


@pytest.mark.timeout(240)
def case_sidecar_rebuilt():
    """With a token file it exits once that names the new cluster; without one, when it is refused.
    A sidecar that has never joined takes the new token as it runs."""
    with Cluster(1, options=OPTIONS) as cluster:
        voter = cluster.nodes[0]
        token = invite(cluster, voter)
        by_file, by_option, late = (Sidecar(cluster, token) for _ in range(3))
        by_option.options[-2:] = ["--join", token]
        by_file.join()
        by_option.join()
        empty(voter)
        cluster.found()
        late.start()
        for node in by_file, late:
            wait_until(lambda: "another cluster" in (node.status() or {}).get(
                "warning_certificate_refused", ""), f"node {node.number} says why it is out")
        token = invite(cluster, voter)
        for node in by_file, late:
            renew_token(node, token)
        late.wait_seated()
        expect_exit(by_file)
        by_file.join()
        by_file.serve("box")
        expect_exit(by_option)


@pytest.mark.timeout(240)
def case_sidecar_new_token():
    """Its token is revoked and replaced while it runs; it joins again with the new one."""
    with Cluster(1, options=OPTIONS) as cluster:
        voter = cluster.nodes[0]
        sidecar = Sidecar(cluster, invite(cluster, voter))
        first_id = sidecar.join()
        [old] = cluster.cli_json(voter, "cluster", "invites")[1]["invites"]
        renew_token(sidecar, invite(cluster, voter))
        check(cluster.cli(voter, "cluster", "revoke", old["invite_id"])[0] == 0, "revoke")
        check(cluster.cli(voter, "cluster", "remove", first_id, "--force")[0] == 0, "remove")
        sidecar.wait_seated(other_than=first_id)
        sidecar.serve("box")
