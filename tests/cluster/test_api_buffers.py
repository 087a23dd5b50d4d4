"""Large requests and replies on many connections: all finish, and memory stays within its limit."""
import contextlib
import pathlib
import resource
import select
import time

import msgpack

from api import ApiError
from harness import Cluster, check, wait_until
from test_hostile import judge_memory, serves

MIB = 1 << 20


def memory_kib(node, field):
    lines = pathlib.Path(f"/proc/{node.process.pid}/status").read_text(encoding="ascii")
    return next(int(line.split()[1]) for line in lines.splitlines() if line.startswith(field))


def send_evenly(apis, request):
    """Sends the request on each connection, a piece at a time in turn, as far as they take it."""
    left = {api.socket: memoryview(request) for api in apis}
    while left:
        writable = select.select([], list(left), [], 10.0)[1]
        check(writable, f"nothing is read for 10 s; {len(left)} requests are incomplete")
        for connection in writable:
            left[connection] = left[connection][connection.send(left[connection][:65536]):]
            if not left[connection]:
                del left[connection]


def case_paced_requests(_rounds):
    """Requests that together exceed the input pool, sent at one pace, and beside stalled ones."""
    # Nodes ignore a parameter that they do not know; 10,000 keys would only make the case slow.
    request = msgpack.packb([0, 1, "take", {"key": "k", "owner": "o", "ttl_ms": 60000,
                                            "padding": bytes(5_000_000)}])
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        stalled = [stack.enter_context(node.api()) for _ in range(2)]
        send_evenly(stalled, request[:MIB])  # the oldest, and they never finish
        apis = [stack.enter_context(node.api(20.0)) for _ in range(16)]
        send_evenly(apis, request[:-1000])
        send_evenly(apis, request[-1000:])
        for api in apis:
            _, reply = api.receive()
            check(reply.result and reply.result["outcomes"][0]["outcome"] == "GRANTED",
                  f"{reply.error}")
    return f"16 requests of {len(request) / 1e6:.0f} MB"


def case_unread_memory(_rounds):
    """Replies of 1 GB that nobody reads take 256 MiB, also where the node can have little more."""
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        keys = [f"{number:04d}" + "k" * 500 for number in range(1000)]
        with node.api() as api:
            api.pipelined("take", keys, 200, owner="o" * 250, ttl_ms=600000, meta=b"m" * 1000)
            api.result("list", limit=1000)
        apis = [stack.enter_context(node.api()) for _ in range(40)]
        time.sleep(0.1)
        before_kib = memory_kib(node, "VmRSS:")
        if "libasan" not in pathlib.Path(f"/proc/{node.process.pid}/maps").read_text("ascii"):
            cap = memory_kib(node, "VmData:") * 1024 + 320 * MIB
            resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (cap, cap))
        node.pause()  # so that it finds all requests in one turn of its loop
        for api in apis:
            api.socket.sendall(msgpack.packb([0, 1, "list", {"limit": 1000}]) * 15)
        node.resume()

        def closed():
            check(node.process.poll() is None, f"exit {node.process.returncode} under the cap")
            with contextlib.suppress(ApiError), node.api() as api:
                return api.result("metrics")["fields"]["tenure_api_connections_unread_total"]
            return 0
        wait_until(closed, "connections are closed")
        serves(node)
        grown_kib = memory_kib(node, "VmHWM:") - before_kib
        check(grown_kib > 200 * 1024, f"the replies took only {grown_kib} KiB")
        judge_memory(node, grown_kib, (256 + 16) * 1024, "unread replies")
    return f"{grown_kib / 1024:.0f} MiB"
