"""The connections of a client: used again, ended, and shared by threads."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import threading
from typing import Any

import pytest

from client_bed import in_threads
from fake_node import BASE, GRANTED, FakeNode, Peer, packed
from harness import Node
from tenure import Client, Kind, UnavailableError

PACKAGE = os.path.join(os.path.dirname(__file__), "..")


def test_a_connection_is_used_again(fake: FakeNode) -> None:
    with Client(fake.path) as client:
        for _ in range(5):
            client.take("a", ttl_ms=10)
    assert fake.connections == 1


def test_close_ends_idle_connections_and_the_client_goes_on(fake: FakeNode) -> None:
    client = Client(fake.path)
    client.take("a", ttl_ms=10)
    client.close()
    assert fake.ended.get(timeout=10) == 0
    client.take("a", ttl_ms=10)
    client.close()
    assert fake.connections == 2


def test_no_more_connections_stay_idle_than_allowed(fake: FakeNode) -> None:
    together = threading.Barrier(8)

    def answer_together(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        together.wait(10)
        peer.grant(number)

    fake.on_request = answer_together
    with Client(fake.path, connections_idle_max=2) as client:
        in_threads(8, lambda _: client.take("a", ttl_ms=10))
        for _ in range(6):
            fake.ended.get(timeout=10)
        assert fake.ended.empty()


def test_a_restarted_node_costs_no_error(cluster: Any, node: Node, client: Client) -> None:
    client.take("a", ttl_ms=60_000)
    assert node.stop() == 0
    cluster.restart(node)
    assert client.renew("a", ttl_ms=60_000).kind is Kind.RENEWED


@pytest.mark.parametrize("idle", [False, True])
def test_bytes_that_nobody_asked_for_end_a_connection(fake: FakeNode, idle: bool) -> None:
    returned, written = threading.Event(), threading.Event()

    def twice(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        first, second = ([{**GRANTED, "token": token}] for token in (peer.number, 99))
        if idle:
            peer.answer(number, outcomes=first)
            returned.wait(10)
            returned.clear()
            peer.answer(number + 1, outcomes=second)  # what the next call would ask for
        else:
            peer.socket.sendall(
                packed(1, number, None, {**BASE, "outcomes": first})
                + packed(1, number + 1, None, {**BASE, "outcomes": second})
            )
        written.set()

    fake.on_request = twice
    with Client(fake.path) as client:
        for call in range(3):
            assert client.take("a", ttl_ms=10).token == call
            returned.set()
            assert written.wait(10)
            written.clear()


FULL = """
import os, resource, socket, sys
from tenure._internal.rpc.connection import Connection
from tenure._internal.rpc.threads import THREADS

pairs = [socket.socketpair() for _ in range(int(sys.argv[1]))]
connections = [Connection(ours, THREADS) for ours, _ in pairs]
numbers = [ours.fileno() for ours, _ in pairs]
resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
try:
    while True:
        os.dup(0)
except OSError:
    pass
child = os.fork()
if child == 0:
    print(*(os.readlink(f"/proc/self/fd/{number}") for number in numbers), flush=True)
    os._exit(0)
sys.exit(os.waitpid(child, 0)[1])
"""


@pytest.mark.slow
@pytest.mark.parametrize("connections", [0, 1, 3])
def test_a_child_without_a_free_descriptor_keeps_no_copies(connections: int) -> None:
    path = os.pathsep.join(filter(None, (PACKAGE, os.environ.get("PYTHONPATH", ""))))
    done = subprocess.run(
        [sys.executable, "-c", FULL, str(connections)],
        env={**os.environ, "PYTHONPATH": path}, capture_output=True, text=True, timeout=60,
    )
    assert done.returncode == 0 and done.stderr == ""
    assert done.stdout.split() == [os.devnull] * connections


def test_sixty_four_threads_share_a_client(client: Client) -> None:
    failures: list[str] = []

    def work(name: int) -> None:
        for number in range(20):
            key = f"t{name}-{number}"
            outcome = client.take(key, ttl_ms=60_000)
            lease = client.owner(key)
            if outcome.key != key or lease is None or lease.token != outcome.token:
                failures.append(f"{key}: {outcome} but {lease}")

    in_threads(64, work)
    assert failures == [] and client.count().count == 64 * 20


def test_a_wrapper_around_the_sockets_operations_changes_no_error(
    fake: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Detectors of blocking calls put functions of their own in the place of the class's."""

    def wrapped(operation: Any) -> Any:
        def detecting(*arguments: Any) -> Any:
            return operation(*arguments)
        return detecting

    for name in ("connect", "send", "recv", "shutdown"):
        monkeypatch.setattr(socket.socket, name, wrapped(getattr(socket.socket, name)))
    fake.on_request = lambda peer, number, *_: peer.grant(number, token=7)
    with Client(fake.path) as client, Client(fake.path + "x", deadline_ms=30) as nobodys:
        assert client.take("a", ttl_ms=1000).token == 7
        assert client.take("a", ttl_ms=1000).token == 7
        with pytest.raises(UnavailableError):
            nobodys.take("a", ttl_ms=1000)
    assert fake.connections == 1
