"""Options that cannot work are refused before any write; an address that is late is waited for."""
import os
import socket
import subprocess

import pytest

from harness import Cluster, Skip, check, free_port, leave_out, wait_until
from node_start import Place, expect_refusal, run_node

DATA_LEN_MAX = 888


def path_of_length(folder, length):
    """Its parent exists, and it does not."""
    while length - len(folder) > 200:
        folder = os.path.join(folder, "d" * 150)
    os.makedirs(folder, exist_ok=True)
    return os.path.join(folder, "e" * (length - len(folder) - 1))


def case_impossible_options():
    with Cluster(1, ready=False) as cluster:
        place, port = Place(cluster), free_port()
        one, every = f"127.0.0.1:{port}", f"0.0.0.0:{port}"
        too_long = path_of_length(place.folder, DATA_LEN_MAX + 1)
        os.symlink(place.folder, place.path("link"))
        before = sorted(os.walk(place.folder))
        refused = [
            ({"listen": one, "http": one}, ["http", one, "port of its own", "listen"]),
            ({"listen": one, "redis": f"localhost:{port}"}, ["redis", "port of its own"]),
            ({"http": one, "redis": one}, ["redis", "port of its own", "http"]),
            ({"listen": one, "http": every}, ["port of its own"]),
            ({"listen": f"[::]:{port}", "advertise": one, "http": one}, ["port of its own"]),
            ({"listen": one, "http": f"[::ffff:127.0.0.1]:{port}"}, ["port of its own"]),
            ({"redis": place.path("api.sock")}, ["paths of their own"]),
            ({"redis": place.path("link/.//api.sock")}, ["paths of their own"]),
            ({"socket": place.path("new/a"), "redis": place.path("new")}, ["paths of their own"]),
            ({"socket": place.path("data")}, ["path of data"]),
            ({"redis": place.path("data")}, ["path of data"]),
            ({"data": too_long}, [f"1..{DATA_LEN_MAX} bytes"]),
            ({"data": place.path("n" * 256)}, ["too long"]),
        ]
        for options, words in refused:
            for mode in (["--check-config"], []):
                expect_refusal(cluster, [*place.options(**options), *mode], 2, words)
                check(sorted(os.walk(place.folder)) == before, f"{options}: a file was made")
        accepted = [{"listen": one, "http": f"127.0.0.2:{port}"},
                    {"http": "127.0.0.1:0", "redis": "127.0.0.1:0", "socket-mode": "0666"},
                    {"socket": place.path("data/api"), "redis": place.path("data/api2")}]
        for options in accepted:
            code, lines = run_node(cluster, [*place.options(**options), "--check-config"])
            check(code == 0, f"{options}: exit {code}: {lines}")
    return f"{len(refused)} refused"


@pytest.mark.quick
def case_longest_data_path():
    """The longest path that is accepted holds a log and snapshots, and is read again."""
    with Cluster(1, ready=False, options=["--snapshot-entries", "16"]) as cluster:
        node = cluster.nodes[0]
        node.data = path_of_length(node.folder, DATA_LEN_MAX)
        cluster.start()
        with node.api() as api:
            for number in range(40):
                api.take(f"box-{number}", owner="a", ttl_ms=3_600_000)
        wait_until(lambda: any(name.endswith(".meta") for name in os.listdir(f"{node.data}/raft")),
                   "a snapshot")
        check(node.stop() == 0, "it stops gracefully")
        cluster.restart(node)
        check(cluster.cli(node, "renew", "box-39", "--owner", "a")[0] == 0, "the lease is kept")


def play_late_address(ip, host):
    with Cluster(2, ready=False) as cluster:
        first, second = cluster.nodes
        password = os.path.join(cluster.folder, "password")
        subprocess.run([cluster.program("tenure"), "cluster", "secret", password], check=True,
                       capture_output=True)
        first.host = second.host = host
        first.prefix = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
        first.options = ["--http", f"{host}:7421", "--redis", f"{host}:6379", "--redis-plaintext",
                         "--redis-password-file", password]
        first.start()
        wait_until(lambda: first.process.poll() is not None or first.status(), "the node answers")
        check(first.process.poll() is None, f"{ip}: exit {first.process.returncode}")
        check(first.tail(100).count("address_not_up") == 3, "each address is named in the log")
        check(cluster.cli(first, "cluster", "init")[0] == 0, "cluster init")

        second.prefix = ["nsenter", f"--net=/proc/{first.process.pid}/ns/net", "--"]
        subprocess.run([*second.prefix, "ip", "address", "add", ip, "dev", "lo"], check=True)
        second.start(join=cluster.entrance(first))
        cluster.wait_ready()
        with first.api() as api:
            wait_until(lambda: api.result("metrics")["fields"]["tenure_gossip_received_total"],
                       "a packet of gossip")
        for port in (7421, 6379):
            subprocess.run([*second.prefix, "bash", "-c", f": </dev/tcp/{ip}/{port}"], check=True)


def case_late_address():
    """All ports serve once the host gets their address, as a slow interface does at boot."""
    if subprocess.run(["unshare", "--net", "true"], capture_output=True, check=False).returncode:
        raise Skip("needs root, to make a network namespace")
    play_late_address("10.77.0.1", "10.77.0.1")
    if not (socket.has_ipv6 and os.path.exists("/proc/net/if_inet6")):
        leave_out("IPv6", "this kernel has no IPv6")
        return "IPv4"
    play_late_address("fd00::1", "[fd00::1]")
    return "IPv4 and IPv6"
