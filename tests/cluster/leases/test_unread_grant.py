"""The limit of P13 at a socket: after a call that may grant, its deadline is not enough.

The node takes back a grant whose reply it cannot write. Until the connection closes, it cannot know
whether the caller will still read that reply.
"""
import contextlib
import os
import socket
import subprocess
import time

import msgpack
import pytest

from harness import Cluster, Skip, check

DEADLINE_MS = 1500
# More than a socket holds, and less than the 1 MiB of unread replies at which a node stops reading.
FILLING_LEN = 700_000


def fill(api):
    """Asks for so many replies that the node cannot write a further one."""
    reply_len = len(msgpack.packb(api.result("metrics")))
    for _ in range(FILLING_LEN // reply_len):
        api.send("metrics")


@pytest.mark.parametrize("connection, is_told_hers, is_hers", [
    ("left_unread", True, False),  # the limit
    ("read", True, True),
    ("closed", False, False),
], ids=["left_unread", "read", "closed"])
def case_unread_grant(connection, is_told_hers, is_hers):
    """Alice lets a claim's deadline pass, reads the key on another connection, and closes the
    first. In the controls she reads or closes that before she asks again."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as other, cluster.nodes[0].api() as full:
        other.retry(lambda: other.take("first", owner="alice", ttl_ms=600_000))
        fill(full)
        claim = full.send("claim", key="k", owner="alice", ttl_ms=600_000, deadline_ms=DEADLINE_MS)
        time.sleep(DEADLINE_MS / 1000 + 0.1)
        if not other.owner_of("k"):  # The claim came too late, or the node has waited for 5 s.
            raise Skip("the machine is too busy to stage an unread grant")
        if connection == "read":
            while full.receive()[0] != claim:
                pass
        elif connection == "closed":
            full.close()
        lease = other.owner_of("k")
        if connection == "left_unread" and not lease:
            raise Skip("the machine is too busy to keep a grant unread")
        check(bool(lease) == is_told_hers, f"Alice reads {lease}")
        full.close()
        lease = other.owner_of("k")  # A node looks for hang-ups before it serves a request.
        check(bool(lease) == is_hers, f"after the close, the key has {lease}")


def case_command_leaves_no_grant_unread():
    """`tenure hold` asks again after a claim has timed out, and has closed that connection by then.
    The socket here never answers. The libraries have such tests of their own."""
    with Cluster(1, ready=False) as cluster, contextlib.ExitStack() as stack:
        path = os.path.join(cluster.folder, "silent.sock")
        listener = stack.enter_context(socket.create_server(path, family=socket.AF_UNIX))
        listener.settimeout(30)
        command = stack.enter_context(subprocess.Popen(
            [cluster.program("tenure"), "hold", "k", "--socket", path, "--deadline", "1s",
             "--wait", "60s", "--", "true"], stderr=subprocess.DEVNULL))
        stack.callback(command.kill)
        first = stack.enter_context(listener.accept()[0])
        check(b"claim" in first.recv(1 << 16), "the first request is no claim")
        while not stack.enter_context(listener.accept()[0]).recv(1):
            pass  # Without a request, the command only looks whether a node listens.
        first.setblocking(False)
        check(first.recv(1) == b"", "the command has sent more on the claim's connection")
