"""Small things that a newcomer meets: files from Windows, redis-cli's tools, and questions."""
import os
import pathlib
import pty
import select
import shutil
import subprocess

import pytest

from certificates import make_certificate
from harness import READY_DEADLINE_S, Cluster, Skip, check, free_port, wait_until
from redis_options import tls_option
from redis_port import await_port, redis_cluster
from terminal import at_terminal, expect


def saved_as(path, encoding):
    copy = pathlib.Path(f"{path}.{encoding}")
    copy.write_text(pathlib.Path(path).read_text("ascii"), encoding, newline="\r\n")
    return str(copy)


@pytest.mark.quick
def case_saved_pem():
    """PEM files work with CR LF and a UTF-8 byte order mark. The refusal of UTF-16 names it."""
    with Cluster(1, options=["--reserve", "1MiB"], ready=False) as cluster:
        node = cluster.nodes[0]
        files = make_certificate(cluster, "saved")
        cert, key = (saved_as(path, "utf-8-sig") for path in files)
        wide = [(saved_as(files[0], "utf-16"), key), (cert, saved_as(files[1], "utf-16"))]
        port = ["--redis", f"127.0.0.1:{free_port()}", "--socket-mode", "0666"]
        for pair in wide:
            done = subprocess.run([*node.command(None), *port, *tls_option(*pair)],
                                  capture_output=True, text=True, timeout=60, check=False)
            expect((done.returncode, done.stderr), 2, r"utf-16: .*not UTF-16")
        node.options = port + tls_option(cert, key)
        node.start()
        wait_until(node.status, "the node answers")

        def init(cert, key):
            return at_terminal(cluster, node, "cluster", "init", "--deadline", "1m",
                               "--ca-cert", cert, "--ca-key", key)
        expect(init(*wide[0]), 2, "CA certificate can't be read.*not UTF-16")
        expect(init(*wide[1]), 2, "CA key can't be read.*not UTF-16.*passphrase")
        expect(init(cert, key), 0, r"\AThis node has created")


@pytest.mark.quick
def case_redis_pipe():
    """`redis-cli --pipe` finds the end of its replies by an ECHO of binary bytes."""
    if not shutil.which("redis-cli"):
        raise Skip("no redis-cli; `scripts/setup` installs it")
    with redis_cluster(1) as cluster:
        port = cluster.nodes[0].redis_port
        await_port(port)
        done = subprocess.run(["redis-cli", "-h", "127.0.0.1", "-p", str(port), "--pipe"],
                              input="SET a v NX EX 60\r\nDEL a\r\n", capture_output=True,
                              text=True, timeout=60, check=False)
        expect((done.returncode, done.stdout, done.stderr), 0, "errors: 0, replies: 2")


def read_until(terminal, words):
    shown = b""
    while words not in shown:
        check(select.select([terminal], [], [], READY_DEADLINE_S)[0], f"no {words} in {shown}")
        shown += os.read(terminal, 65536)


@pytest.mark.quick
@pytest.mark.silence
def case_cli_confirmed():
    """A command that has to wait after its question was answered says so."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        ours, theirs = pty.openpty()
        command = [cluster.program("tenure"), "purge", "--deadline", "1m",
                   "--socket", node.socket_path]
        with subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs) as process:
            try:
                read_until(ours, b"[y/N]")
                node.pause()
                os.write(ours, b"y\n")
                read_until(ours, b"tenure: waiting for the node's answer")
            finally:
                process.kill()
                os.close(ours)
                os.close(theirs)
