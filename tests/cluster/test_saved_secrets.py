"""A join token or a bootstrap secret means the same, however its file was saved."""
import os
import pathlib
import subprocess

import pytest

from harness import Cluster, check, wait_until
from test_formation import configure, expect_waiting, wait_formed

OPTIONS = ["--reserve", "1MiB"]
SECRET = "00112233445566778899aabbccddeeff"


def saved_forms(text):
    return [f'"{text}"\r\n'.encode("utf-16"), f"\r\n '{text}' \r\n\r\n".encode("utf-8-sig"),
            f"{text}\n".encode(), f"\u201c{text}\u201d".encode(), text.encode("utf-16-be")]


def give_secrets(cluster, contents):
    for node, content in zip(cluster.nodes, contents):
        path = pathlib.Path(node.folder, "secret")
        path.write_bytes(content)
        configure(node, cluster.nodes, str(path))


@pytest.mark.quick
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


def expect_mixed_bootstrap(old_tenured):
    """0.2.0 takes quotes and UTF-16 as part of the secret, and still meets today's nodes."""
    with Cluster(3, options=OPTIONS, ready=False) as cluster:
        give_secrets(cluster, 3 * saved_forms(SECRET)[:1])
        cluster.nodes[1].program = os.path.abspath(old_tenured)
        for node in cluster.nodes:
            node.start()
        wait_formed(cluster.nodes)
