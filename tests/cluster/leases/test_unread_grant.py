"""The limit of P13 at a socket: after a call that may grant, its deadline is not enough.

The node takes back a grant whose reply it cannot write. Until the connection closes, it cannot know
whether the caller will still read that reply.
"""
import contextlib
import ctypes
import os
import socket
import subprocess
import time

import msgpack
import pytest

from harness import Cluster, Skip, check, wait_until
from node_process import open_pidfd

DEADLINE_MS = 1500
# More than a socket holds, and less than the 1 MiB of unread replies at which a node stops reading.
FILLING_LEN = 700_000
SYS_PIDFD_GETFD = 438  # on every architecture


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


def shrink_send_buffer(api):
    """Gives the node's end of the connection Linux's least send buffer, as a host with a small
    net.core.wmem_default would."""
    api.status()  # The node has accepted the connection.
    pid, name = api.peer_pid(), b"\0tenure-test-" + os.urandom(8).hex().encode()
    api.socket.bind(name)
    with contextlib.ExitStack() as stack, contextlib.suppress(OSError):
        pidfd = open_pidfd(pid)
        stack.callback(os.close, pidfd)
        for number in os.listdir(f"/proc/{pid}/fd"):
            copy = ctypes.CDLL(None).syscall(SYS_PIDFD_GETFD, pidfd, int(number), 0)
            if copy < 0:
                continue
            stack.callback(os.close, copy)
            with contextlib.suppress(OSError):
                end = socket.socket(fileno=copy)
                stack.callback(end.detach)
                if end.getpeername() == name:
                    end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
                    return
    raise Skip("the kernel lends no descriptor of the node")


def claim_and_hang_up(node, other, keys, read_count):
    """Claims all keys at once, empties the full socket `read_count` times, and closes. Returns the
    keys whose grants arrived whole."""
    with node.api() as api:
        shrink_send_buffer(api)
        count = other.result("count")["count"] + len(keys)
        asked = {api.send("claim", key=key, owner="alice", ttl_ms=600_000): key for key in keys}
        wait_until(lambda: other.result("count")["count"] == count, "the claims are granted")
        for _ in range(read_count):
            api.unpacker.feed(api.socket.recv(1 << 20))
            other.status()  # Meanwhile the node fills the socket again.
        api.socket.shutdown(socket.SHUT_RDWR)  # From now on nothing more can come.
        while data := api.socket.recv(1 << 20):
            api.unpacker.feed(data)
        return {asked[number] for _, number, _, result in api.unpacker
                if result["outcomes"][0]["outcome"] == "GRANTED"}


def case_grants_read_from_a_full_socket_stay():
    """Alice keeps every grant that she has read. The control: the node takes back all others."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as other:
        other.retry(lambda: other.take("first", owner="alice", ttl_ms=600_000))
        for read_count in range(4):
            keys = [f"k{read_count}-{number}" for number in range(250)]
            read = claim_and_hang_up(cluster.nodes[0], other, keys, read_count)
            check(0 < len(read) < len(keys), f"the socket was not full: {len(read)} grants came")
            free = {key for key, outcome in
                    zip(keys, other.many("claim", keys, owner="bob", ttl_ms=600_000))
                    if outcome["outcome"] == "GRANTED"}
            check(not read & free, f"Bob gets {len(read & free)} of the {len(read)} keys of Alice")
            check(len(read | free) == len(keys), "a grant that Alice could not read stays")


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
        check(b"acquire" in first.recv(1 << 16), "the first request is no acquire")
        while not stack.enter_context(listener.accept()[0]).recv(1):
            pass  # Without a request, the command only looks whether a node listens.
        first.setblocking(False)
        check(first.recv(1) == b"", "the command has sent more on the claim's connection")
