"""Clusters whose nodes are far apart, or have slow disks."""
import contextlib
import functools
import os
import pathlib
import queue
import socket
import threading
import time
from collections.abc import Iterator

from access_bed import spread
from harness import Cluster
from http_api import HTTP
from proxy import Proxy
from redis_port import redis_cluster


class DelayingProxy(Proxy):
    """Passes each chunk on after `delay_s`, in both directions. A close does not wait for them."""

    def __init__(self, target_port, source_of):
        self.delay_s = 0.0
        self.chunks = queue.SimpleQueue()
        threading.Thread(target=self._deliver, daemon=True).start()
        super().__init__(target_port, source_of)

    def close(self):
        super().close()
        self.chunks.put(None)

    def _send(self, end: socket.socket, data: bytes):
        if not self.delay_s:
            end.sendall(data)
            return
        self.chunks.put((time.monotonic() + self.delay_s, end, data))

    def _deliver(self):
        for due, end, data in iter(self.chunks.get, None):
            time.sleep(max(0, due - time.monotonic()))
            with contextlib.suppress(OSError):
                end.sendall(data)


@contextlib.contextmanager
def distant_cluster(round_trip_ms=0, sync_ms=0, program="tenured",
                    options=()) -> Iterator[tuple[Cluster, str]]:
    """Three voters and a sidecar with every port, and a token file. They form at full speed."""
    with redis_cluster(4, [*HTTP, *options], ready=False, with_api=True,
                       program=program) as cluster:
        switch = os.path.join(cluster.folder, "slow")
        for node in cluster.nodes:
            node.proxy = DelayingProxy(node.port, cluster.source_of)
            if sync_ms:
                node.start = functools.partial(node.start, traps={
                    "TRAP_FAULT": "stall/log@1+", "TRAP_SWITCH": switch,
                    "TRAP_STALL_MS": str(sync_ms)})
        *voters, sidecar = cluster.nodes
        cluster.start(voters)
        sidecar.options.append("--no-vote")
        sidecar.start(join=cluster.entrance(voters[0]))
        cluster.wait_ready()
        token_file = cluster.token_file()
        spread(cluster.nodes, cluster.leader().status()["access_version"])
        for node in cluster.nodes:
            node.proxy.delay_s = round_trip_ms / 2000
        if round_trip_ms:
            time.sleep(2)  # until the nodes have forgotten what they measured at no distance
        pathlib.Path(switch).touch()
        yield cluster, token_file
