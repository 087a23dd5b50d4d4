"""A join token, bootstrap secret or password means the same, however its file was saved."""
import json
import pathlib
import subprocess
import urllib.parse

import pytest

from forming import expect_waiting, wait_formed
from harness import Cluster, check, wait_until
from redis_port import Wire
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


@pytest.mark.parametrize("content, password", [
    *((content, SECRET) for content in saved_forms(SECRET)),
    (f"{SECRET}\r\n".encode(), SECRET),
    ("p@ss/w\xf6rd #1?%41\n".encode(), "p@ss/w\xf6rd #1?%41"),
    (b"/" * 512, "/" * 512),
    (b"\r\n", None), (b"x" * 513, None), (b"two\nlines\n", None),
], ids=["utf-16", "bom", "plain", "quoted", "utf-16-be", "crlf", "punctuation", "longest", "blank",
        "too_long", "two_lines"])
def case_saved_dev_password(build, tmp_path, content, password):
    """`cluster dev` prints a URL that the node accepts, or refuses the file by its name."""
    path = tmp_path / "1/password"
    path.parent.mkdir(0o700)
    path.touch(0o600)
    path.write_bytes(content)
    command = [build / "tenure", "cluster", "dev", "--dir", tmp_path]
    try:
        done = subprocess.run([*command, "1", "--redis", "--json"], capture_output=True, text=True,
                              check=False)
        if password is None:
            check(done.returncode != 0 and str(path) in done.stderr, f"no refusal: {done}")
            return
        check(done.returncode == 0, f"the cluster does not start: {done}")
        printed = json.loads(done.stdout)["nodes"][0]["redis_url"]
        check(printed.isprintable(), f"a control character, which urlsplit drops: {printed!r}")
        url = urllib.parse.urlsplit(printed)
        check(urllib.parse.unquote(url.password or "") == password, f"another password: {url}")
        with Wire(url.port) as wire:
            check(wire.ask("AUTH", password) == "OK", "the node refuses the URL's password")
    finally:
        subprocess.run([*command, "--stop"], capture_output=True, check=False)
