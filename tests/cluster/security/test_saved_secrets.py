"""A join token or a bootstrap secret means the same, however its file was saved."""
import pathlib
import subprocess

import pytest

from forming import expect_waiting, wait_formed
from harness import Cluster, check, wait_until
from saved_secrets import OPTIONS, SECRET, give_secrets, saved_forms


@pytest.mark.quick
@pytest.mark.slow
def case_quoted_token():
    with Cluster(2, options=OPTIONS, ready=False) as cluster:
        first, second = cluster.nodes
        cluster.found()
        token = cluster.entrance(first)
        path = pathlib.Path(second.folder, "token")
        for content in saved_forms(token):
            path.write_bytes(content)
            done = subprocess.run([*second.command(None), "--check-config", "--join-file", path],
                                  capture_output=True, text=True, timeout=60, check=False)
            check(done.returncode == 0, f"{content[:20]}: {done.stderr}")
        second.start(join=f'"{token}"\r')
        wait_until(second.is_member, "the token in quotes admits the node")


def case_saved_secret():
    """Each voter has the secret in another form. One that has another secret stays out."""
    with Cluster(3, options=OPTIONS, ready=False) as cluster:
        give_secrets(cluster, [*saved_forms(SECRET)[:2], f'"{SECRET[::-1]}"'.encode()])
        for node in cluster.nodes:
            node.start()
        expect_waiting(cluster, cluster.nodes[0], "another bootstrap secret")
        cluster.nodes[2].end()
        give_secrets(cluster, saved_forms(SECRET))
        cluster.nodes[2].start()
        wait_formed(cluster.nodes)
