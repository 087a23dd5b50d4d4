"""Large requests and replies on many connections: all finish, and memory stays within its limit."""
import contextlib
import resource
import select
import socket
import threading
import time

import pytest

import msgpack

from api import ApiError
from harness import Cluster, check, wait_until
from node_process import has_address_sanitizer, judge_memory, memory_kib, serves

MIB = 1 << 20


def send_evenly(left, keep=0, timeout_s=10.0):
    """Sends what is left for each connection but `keep` bytes, a piece at a time in turn. False if
    nothing is read for that long."""
    while waiting := [connection for connection, rest in left.items() if len(rest) > keep]:
        writable = select.select([], waiting, [], timeout_s)[1]
        if not writable:
            return False
        for connection in writable:
            rest = left[connection]
            left[connection] = rest[connection.send(rest[:min(65536, len(rest) - keep)]):]
    return True


def case_paced_requests():
    """Requests that together exceed the input pool, sent at one pace, and beside stalled ones."""
    # Nodes ignore a parameter that they do not know; 10,000 keys would only make the case slow.
    request = msgpack.packb([0, 1, "take", {"key": "k", "owner": "o", "ttl_ms": 60000,
                                            "padding": bytes(5_000_000)}])
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        stalled = [stack.enter_context(node.api()) for _ in range(2)]
        # The oldest, and they never finish.
        check(send_evenly({api.socket: request[:MIB] for api in stalled}), "the first are read")
        apis = [stack.enter_context(node.api(20.0)) for _ in range(16)]
        left = {api.socket: memoryview(request) for api in apis}
        check(not send_evenly(left, 1000, 0.5), "80 MB of incomplete requests were all read")
        check(send_evenly(left), "the pool is full of beginnings: nothing is read for 10 s")
        for api in apis:
            _, reply = api.receive()
            check(reply.result and reply.result["outcomes"][0]["outcome"] == "GRANTED",
                  f"{reply.error}")
    return f"16 requests of {len(request) / 1e6:.0f} MB"


@contextlib.contextmanager
def reading_slowly(apis):
    """Empties each socket's buffer every 2 s. A node closes a connection that reads nothing for
    5 s, so without this a slow node would never reach its limit on memory."""
    def read():
        while not done.wait(2):
            for connection in select.select([api.socket for api in apis], [], [], 0)[0]:
                with contextlib.suppress(ConnectionError):
                    connection.recv(MIB // 4, socket.MSG_DONTWAIT)

    done, reader = threading.Event(), threading.Thread(target=read)
    reader.start()
    try:
        yield
    finally:
        done.set()
        reader.join()


@pytest.mark.silence
def case_unread_memory():
    """Replies of 4 GB that nobody reads take 256 MiB, also where the node can have little more."""
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        keys = [f"{number:04d}" + "k" * 500 for number in range(1000)]
        with node.api() as api:
            api.pipelined("take", keys, 200, owner="o" * 250, ttl_ms=600000, meta=b"m" * 1000)
            api.result("list", limit=1000)
        apis = [stack.enter_context(node.api()) for _ in range(160)]
        time.sleep(0.1)
        before_kib = memory_kib(node, "VmRSS:")
        if not has_address_sanitizer(node):
            cap = memory_kib(node, "VmData:") * 1024 + 320 * MIB
            resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (cap, cap))
        # A request that waits past its timeout gets only a short error.
        request = msgpack.packb([0, 1, "list", {"limit": 1000, "timeout_ms": 60_000}])
        node.pause()  # so that it finds all requests in one turn of its loop
        for api in apis:
            api.socket.sendall(request * 15)
        node.resume()

        def grown_kib():
            check(node.process.poll() is None, f"exit {node.process.returncode} under the cap")
            return memory_kib(node, "VmHWM:") - before_kib

        def closed():
            check(node.process.poll() is None, f"exit {node.process.returncode} under the cap")
            with contextlib.suppress(ApiError), node.api() as api:
                return api.result("metrics")["fields"]["tenure_api_connections_unread_total"]
            return 0

        with reading_slowly(apis):
            wait_until(lambda: grown_kib() > 250 * 1024, "the replies reach the limit", 60)
        wait_until(closed, "connections are closed")
        serves(node)
        judge_memory(node, grown_kib(), (256 + 16) * 1024, "unread replies")
        return f"{grown_kib() / 1024:.0f} MiB"
