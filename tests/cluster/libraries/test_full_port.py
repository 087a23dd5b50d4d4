"""A full network port closes idle connections to let holders in, and `doctor` names a full port."""
import contextlib
import re
import socket
import time

import pytest

import tenure
from harness import Cluster, check, free_port, wait_until
from node_reports import metric
from python_holders import TROUBLE_S, holding

LIMIT = 16
OPTIONS = ["--connections-max", str(LIMIT)]
IDLE_S = 2.5  # after which a node counts a connection as idle
LONG = {"owner": "holder", "ttl_ms": 600_000}


@pytest.mark.silence
def case_holders_move_to_ports_full_of_idle_clients():
    with Cluster(3, with_api=True, options=OPTIONS) as cluster, contextlib.ExitStack() as stack:
        token_file, victim = cluster.token_file(), cluster.nodes[2]
        url = cluster.url(token_file=token_file)
        idlers = [stack.enter_context(node.remote(token_file))
                  for node in cluster.nodes[:2] for _ in range(LIMIT)]
        for api in idlers:  # so that the holders find room only at the victim
            api.take("brief", owner="idler", ttl_ms=4000)
        with holding([url] * 6) as check_holders:
            time.sleep(4)
            victim.kill()
            time.sleep(TROUBLE_S)
            check_holders()


def case_full_port_closes_only_the_longest_idle():
    def knock():
        with node.remote(token_file, login=False) as stranger:
            stranger.send("hello")
            check(stranger.receive()[1].error is not None, "a stranger was let in")

    with Cluster(1, with_api=True, options=OPTIONS) as cluster, contextlib.ExitStack() as stack:
        node, token_file = cluster.nodes[0], cluster.token_file()
        apis = [stack.enter_context(node.remote(token_file)) for _ in range(LIMIT - 1)]
        holder, renewer, watcher, waiter, *idlers = apis
        for key in "abc":
            holder.take(key, **LONG)
        for key in "bc":
            renewer.one("renew", key, **LONG)
        renewer.one("release", "c", owner="holder")
        watcher.send("watch", prefix="unused")
        waiter.send("claim", key="a", owner="next", ttl_ms=1000, wait_ms=50_000, deadline_ms=60_000)
        holder.take("over", **LONG)
        idlers[0].one("renew", "over", owner="holder", ttl_ms=100)
        for api in idlers:
            api.result("hello")
        time.sleep(IDLE_S)
        knock()  # While the port has room, that closes nobody.
        wait_until(lambda: metric(node, "network_connections") == LIMIT - 1, "all others stay")
        stack.enter_context(node.remote(token_file))
        for _ in range(5):
            knock()
        wait_until(lambda: metric(node, "network_connections") == LIMIT - 2, "an eighth is free")
        for api in idlers[:2]:
            check("too many connections" in api.receive()[1].error.text, "it was not told why")


def case_closed_idle_clients_notice_nothing():
    """Not even with a take, which a client cannot repeat if its outcome is unknown."""
    with Cluster(1, with_api=True, options=OPTIONS) as cluster, contextlib.ExitStack() as stack:
        url = cluster.url()
        clients = [stack.enter_context(tenure.Client(url, deadline_ms=30_000))
                   for _ in range(LIMIT + 1)]
        for client in clients * 2:
            check(client.take("key", ttl_ms=100).ok, "the take was refused")


def case_doctor_names_a_full_redis_port():
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        node, port = cluster.nodes[0], free_port()
        node.kill()
        node.prefix, node.options = ["prlimit", "--nofile=400"], ["--redis", f"127.0.0.1:{port}"]
        node.start()
        wait_until(node.status, "the node answers")
        for _ in range(400):
            stack.enter_context(socket.create_connection(("127.0.0.1", port)))
        wait_until(lambda: re.search(r"The Redis port has (\d+) of \1 connections",
                                     cluster.cli(node, "doctor")[1]), "doctor names the port")


@pytest.mark.parametrize("port", ["socket", "network port"])
def case_doctor_names_a_full_port(port):
    with Cluster(1, with_api=True, options=OPTIONS) as cluster:
        node, token_file = cluster.nodes[0], cluster.token_file()
        with contextlib.ExitStack() as stack:
            for _ in range(LIMIT - 3):
                stack.enter_context(node.api() if port == "socket" else node.remote(token_file))
            _, out, _ = cluster.cli(node, "doctor")
            check(f"The {port} has 1" in out and f"of {LIMIT} connections" in out, out)
        wait_until(lambda: "port_full" not in node.status()["warnings"], "the warning ends")
