"""A node that cannot write while its cluster can is not ready."""
import socket
import struct
import time

import pytest

from harness import Cluster, Node, check, wait_until
from http_pages import HTTP, expect_page
from proxy import Proxy

FORWARD = 17
HEADER = struct.Struct("<IBxxx")
LEASE = {"owner": "a", "ttl_ms": 600_000}


class ForwardLosingProxy(Proxy):
    """While `loses` is set, drops the frames with forwarded writes, and passes all others on."""

    def __init__(self, node: Node) -> None:
        self.loses = False
        self.unsent: dict[socket.socket, bytes] = {}
        super().__init__(node.port, node.cluster.source_of)

    def _send(self, end: socket.socket, data: bytes) -> None:
        data = self.unsent.get(end, b"") + data
        while len(data) >= HEADER.size:
            length, kind = HEADER.unpack_from(data)
            length += HEADER.size
            if len(data) < length:
                break
            if not (self.loses and kind == FORWARD):
                end.sendall(data[:length])
            data = data[length:]
        self.unsent[end] = data


@pytest.mark.silence
def case_node_that_cannot_write() -> None:
    """After one lost write, and without further calls, the node says so until it can write."""
    with Cluster(options=[*HTTP, "--election", "1s"], tls=False, ready=False) as cluster:
        proxies = [ForwardLosingProxy(node) for node in cluster.nodes]
        for node, proxy in zip(cluster.nodes, proxies, strict=True):
            node.proxy = proxy
        cluster.start()
        leader, stuck = cluster.leader(), cluster.followers()[0]
        with stuck.api() as api:
            api.take("box", **LEASE)
            for proxy in proxies:
                proxy.loses = True
            check(api.call("renew", key="box", deadline_ms=500, **LEASE).error, "it was renewed")
        wait_until(lambda: stuck.status()["diagnosis"] == "writes_stalled", "it notices", 30, 0.1)
        check(cluster.cli(stuck, "status", "--ready")[0] == 1, "it is ready")
        expect_page(stuck, "/readyz", 503, "writes get no answer")
        code, report = cluster.cli_json(stuck, "doctor")
        check(code == 1 and "restart this node" in str(report), report)
        for _ in range(20):
            check(not stuck.is_ready(), "its readiness flaps")
            time.sleep(0.1)
        cluster.wait_ready([leader])
        for proxy in proxies:
            proxy.loses = False
        cluster.wait_ready()
        with stuck.api() as api:
            api.renew("box", **LEASE)


def case_long_wait_is_no_stall() -> None:
    """A caller waits for a held key for longer than a write may stay unanswered."""
    with Cluster() as cluster:
        node = cluster.followers()[0]
        with node.api() as api:
            api.take("box", **LEASE)
            api.send("claim", key="box", owner="b", ttl_ms=1000, wait_ms=30000, deadline_ms=40000)
            for _ in range(50):
                check(node.status()["diagnosis"] != "writes_stalled", "a waiter counts as a stall")
                time.sleep(0.2)
            api.send("release", key="box", owner="a")
            check(not any(api.receive()[1].error for _ in range(2)), "a call has failed")
            check(api.owner_of("box")["owner"] == "b", "the caller did not wait")
