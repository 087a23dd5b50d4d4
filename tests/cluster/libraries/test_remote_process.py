"""The C client over the network while its process forks or exits, and on a slow or crowded path."""
import contextlib
import os
import socket
import threading
import time

import pytest

from harness import Cluster, check, free_port, wait_until
from node_reports import metric
from proxy import Proxy
from remote_callers import PATIENT_MS, TTL_MS, Client, fault, tenure


def case_remote_atexit():
    """A release at exit works, or fails with an error if OpenSSL has already ended."""
    with Cluster(1, with_api=True) as cluster:
        url = cluster.url()
        for arguments, answer in (((), "RELEASED"), (("destructor",), "RELEASED"),
                                  (("openssl",), "UNAVAILABLE HINDERED")):
            with Client(cluster, url, arguments=arguments) as client:
                client.expect("GRANTED", "take", "k", 600_000, PATIENT_MS)
                cluster.nodes[0].kill()
                cluster.restart(cluster.nodes[0])
                client.expect(answer, "exit", "k")


def case_remote_atexit_connected() -> None:
    """A connection that is open when OpenSSL ends still carries a release."""
    with Cluster(1, with_api=True) as cluster:
        with Client(cluster, cluster.url(), arguments=["openssl"]) as client:
            client.expect("GRANTED", "take", "k", 600_000, PATIENT_MS)
            client.expect("RELEASED", "exit", "k")


@pytest.mark.rounds(24, long=400)
def case_remote_exit_during_handshake(rounds: int) -> str:
    """A keeper connects in the background after its first grant. A program that has started OpenSSL
    itself may exit at any step of that."""
    with Cluster(1, with_api=True) as cluster:
        url = cluster.url()
        for number in range(rounds):
            with Client(cluster, url, arguments=["openssl"]) as client:
                client.send(f"keep k{number} {TTL_MS} {PATIENT_MS}\nlinger {number % 8}")
                check(client.answer().startswith("GRANTED"), "the key was not granted")
    return f"{rounds} of {rounds} exits were clean"


def case_remote_exit_inside_openssl() -> None:
    """OpenSSL's cleanup waits for a thread of the library that is inside it."""
    with Cluster(1, with_api=True) as cluster:
        with Client(cluster, cluster.url(), arguments=["openssl"]) as client:
            check(client.ask("interrupt") == "1", "OpenSSL has cleaned up under a thread")


def case_remote_fork():
    """A child inherits no lock of OpenSSL from a thread that is just ending."""
    with Cluster(1, with_api=True) as cluster, Client(cluster, cluster.url()) as client:
        check(client.ask("fork") == "1", "the child has hung or failed")


def case_remote_child_exit() -> None:
    """OpenSSL's cleanup in a child does not wait for the threads of its parent."""
    with Cluster(1, with_api=True) as cluster:
        with Client(cluster, cluster.url(), arguments=["openssl"]) as client:
            took_ms = int(client.ask("child"))
            check(took_ms < 2000, f"a child took {took_ms} ms to exit")


class SlowProxy(Proxy):
    """Delays what the node sends."""

    def _accept(self):
        def relay(source, sink, delay_s):
            with contextlib.suppress(OSError), source:
                while data := source.recv(65536):
                    time.sleep(delay_s)
                    sink.sendall(data)

        near = self.listener.accept()[0]
        far = socket.create_connection(("127.0.0.1", self.target_port))
        for ends in ((near, far, 0), (far, near, 1.4)):
            threading.Thread(target=relay, args=ends, daemon=True).start()


def case_remote_slow_beside_dead():
    """A handshake that takes over 2 s is not given up because another node is down."""
    with Cluster(1, with_api=True) as cluster, \
            contextlib.closing(SlowProxy(cluster.nodes[0].api_port, None)) as slow:
        url = (f"tenure://127.0.0.1:{slow.port},127.0.0.1:{free_port()}"
               f"?token_file={cluster.token_file()}")
        code, out = tenure(cluster, url, "count", "--deadline", "30s")
        check(code == 0, out)


class CountingBalancer(Proxy):
    """Like `leastconn`: prefers the first port until it has `lead` open connections to that."""

    def __init__(self, first_port, other_port, lead):
        super().__init__(first_port, lambda _: self.target_port)
        self.ports, self.lead = (first_port, other_port), lead

    def _accept(self):
        with self.lock:
            count = sum(pair.source == self.ports[0] for pair in self.pairs)
        self.target_port = self.ports[count >= self.lead]
        super()._accept()


@pytest.mark.silence
@pytest.mark.parametrize("kind", ["cut", "freeze"])
def case_remote_leastconn(kind):
    """The client keeps connections to the bad node open until the balancer picks another."""
    with Cluster(3, with_api=True, with_proxies=True) as cluster:
        bad, token_file = cluster.followers()[0], cluster.token_file()
        with contextlib.closing(CountingBalancer(bad.api_port, cluster.leader().api_port, 20)) \
                as balancer, \
                Client(cluster, f"tenure://127.0.0.1:{balancer.port}?token_file={token_file}") \
                as client:
            client.expect("GRANTED", "take", "k", 600_000, PATIENT_MS)
            with fault(cluster, bad, kind):
                client.expect("RENEWED", "renew", "k", 600_000, PATIENT_MS)
                wait_until(lambda: len(balancer.pairs) <= 2, "the other connections close")


def case_remote_calm_restart():
    """A balancer ends the client's connection, and holds new ones as it does during a restart."""
    with Cluster(1, with_api=True) as cluster, \
            contextlib.closing(Proxy(cluster.nodes[0].api_port, lambda _: "client")) as balancer, \
            Client(cluster, f"tenure://127.0.0.1:{balancer.port}"
                   f"?token_file={cluster.token_file()}") as client:
        client.expect("GRANTED", "take", "k", 600_000, PATIENT_MS)
        began_s = time.monotonic()
        balancer.cut_from(["client"])
        balancer.drop()
        client.send("renew", "k", 600_000, PATIENT_MS)
        wait_until(lambda: len(balancer.pairs) > 1, "it dials again", 30)
        waited_s = time.monotonic() - began_s
        check(waited_s >= 2.5, f"it dialled again after {waited_s:.1f} s")
        balancer.heal()
        answer = client.answer()
        check(answer.startswith("RENEWED"), answer)


def case_remote_token_after_restart():
    """A waiting call reads the token file again each time, also after its node has restarted."""
    with Cluster(1, with_api=True) as cluster:
        node, path = cluster.nodes[0], cluster.token_file("rotating")
        cluster.cli(node, "claim", "k", "--owner", "peer", "--ttl", "10m")
        with Client(cluster, cluster.url(token_file=path)) as client:
            client.send("claim", "k", TTL_MS, 60_000, 55_000)
            wait_until(lambda: metric(node, "waiting") == 1, "it waits")
            node.stop()
            cluster.restart(node)
            for _ in range(2):
                wait_until(lambda: metric(node, "waiting") == 1, "it waits again")
                policy = cluster.cli_json(node, "access", "show")[1]["policy"]
                old = next(row["value"] for row in policy if row["kind"] == "token")
                cluster.cli(node, "access", "token", "rotating", f"{path}.new")
                os.replace(f"{path}.new", path)
                check(cluster.cli(node, "access", "token", "--revoke", old)[0] == 0, "revoke")
            cluster.cli(node, "release", "k", "--owner", "peer")
            answer = client.answer()
            check(answer.startswith("GRANTED"), answer)
