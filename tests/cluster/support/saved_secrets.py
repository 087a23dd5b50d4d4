"""One bootstrap secret, in the forms in which editors save it."""
import os
import pathlib

from forming import configure, wait_formed
from harness import Cluster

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


def expect_mixed_bootstrap(old_tenured):
    """0.2.0 takes quotes and UTF-16 as part of the secret, and still meets today's nodes."""
    with Cluster(3, options=OPTIONS, ready=False) as cluster:
        give_secrets(cluster, 3 * saved_forms(SECRET)[:1])
        cluster.nodes[1].program = os.path.abspath(old_tenured)
        for node in cluster.nodes:
            node.start()
        wait_formed(cluster.nodes)
