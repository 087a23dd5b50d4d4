"""What a node keeps for its clients stays within their part of its memory, and holders go on."""
import contextlib
import resource
import select
import threading
import time

import pytest

from ephemeral_nodes import Sidecar, invite
from harness import Cluster, check, free_port
from http_api import HTTP, HttpApi
from node_process import judge_memory, memory_kib
from redis_port import Wire, encode

# Beside a small table the clients get 34 MiB. The largest request may exceed that, in two copies.
GROWTH_KIB_MAX = 50 * 1024
META = b"m" * 1000


@contextlib.contextmanager
def small_node(memory="128MiB", options=()):
    """A node with 2,000 large leases. Its peak must stay within the limit while the block runs."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 8192), hard))
    options = ["--memory", memory, *HTTP, *options]
    with Cluster(1, options=options) as cluster, cluster.nodes[0].api() as api:
        node = cluster.nodes[0]
        keys = [{"key": f"big/{i:04}", "meta": META} for i in range(2000)]
        api.retry(lambda: api.many("claim", keys, owner="holder", ttl_ms=600_000))
        before_kib = memory_kib(node, "VmRSS")
        yield node, api
        growth_kib = memory_kib(node, "VmHWM") - before_kib
        print(f"the node grew by {growth_kib // 1024} MiB")
        judge_memory(node, growth_kib, GROWTH_KIB_MAX, "the growth of its peak")
        check(node.stop() == 0, "the node has not stopped cleanly")


def is_served(api):
    """Small calls and a large renewal succeed."""
    check(api.take("small", owner="holder", ttl_ms=600_000)["outcome"] == "GRANTED", "no lock")
    check(api.result("list", prefix="small")["leases"], "a small list is empty")
    keys = [f"big/{i:04}" for i in range(2000)]
    outcomes = api.many("renew", keys, owner="holder", ttl_ms=600_000)
    check({each["outcome"] for each in outcomes} == {"RENEWED"}, "the holder has lost leases")
    return api.status()


def in_threads(count, work):
    """Starts `work(number)` in threads. Returns them, and the list that gets their results."""
    results = []
    threads = [threading.Thread(target=lambda i=i: results.append(work(i))) for i in range(count)]
    for thread in threads:
        thread.start()
    return threads, results


def case_client_memory_stalled_watchers():
    """A thousand watchers stop reading. One that reads gets every change."""
    with small_node() as (node, api), contextlib.ExitStack() as stack:
        watchers = [stack.enter_context(node.api()) for _ in range(1000)]
        for watcher in watchers:
            watcher.send("watch")
            watcher.message()
        for batch in range(10):
            keys = [f"{batch}/{i}/{'k' * 400}" for i in range(200)]
            api.many("claim", keys, owner="busy", ttl_ms=600_000)
            seen = []
            while len(seen) < len(keys):
                seen += [change["key"] for change in watchers[0].message()[2]["changes"]]
            check(seen == keys, "the watcher that reads has missed changes")
        is_served(api)


def case_client_memory_bulk_claims():
    """Twenty programs send requests of almost the largest size at once, and all are answered."""
    keys = [f"big/{i:04}" for i in range(2000)]
    padding = bytes(8_000_000)  # The node ignores it, so it does not fill the log.

    def claim(number):
        with node.api(timeout_s=90) as mine:
            return len(mine.many("claim", keys, owner=f"o{number}", ttl_ms=60_000,
                                 padding=padding))

    with small_node() as (node, api):
        threads, results = in_threads(20, claim)
        while any(thread.is_alive() for thread in threads):
            is_served(api)
            time.sleep(0.1)
        check(results == [len(keys)] * 20, f"the claims had {results} outcomes")


@pytest.mark.own_core
def case_client_memory_large_lists():
    """Large lists wait for each other, and all arrive."""
    with small_node() as (node, api), contextlib.ExitStack() as stack:
        listers = [stack.enter_context(node.api(timeout_s=60)) for _ in range(150)]
        for lister in listers:
            lister.send("list", deadline_ms=60_000)
        time.sleep(0.3)
        threads, results = in_threads(len(listers), lambda i: listers[i].receive()[1])
        is_served(api)
        for thread in threads:
            thread.join()
        pages = [len(reply.result["leases"]) for reply in results if reply.result]
        check(pages == [1000] * len(listers), f"{len(pages)} lists have arrived")


def case_client_memory_unread_lists():
    """Programs that do not read their lists are disconnected, so that others get theirs."""
    with small_node() as (node, api), contextlib.ExitStack() as stack:
        for _ in range(400):
            stack.enter_context(node.api()).send("list", deadline_ms=1500)
        is_served(api)
        page = api.result("list", deadline_ms=9000)
        check(len(page["leases"]) == 1000, "the list is incomplete")


def case_client_memory_stalled_senders():
    """Programs that stop in the middle of a large request do not keep others from sending one."""
    with small_node() as (node, api), contextlib.ExitStack() as stack:
        start = b"\x94\x00\x01\xa5claim\x81\xa1p\xc6\x00\x7f\x00\x00" + bytes(7_000_000)
        for _ in range(2):
            stack.enter_context(node.api()).socket.sendall(start)
        is_served(api)


def case_client_memory_waiters():
    """Waiters are refused before they use up the memory, and a new holder still connects."""
    with small_node() as (node, _), contextlib.ExitStack() as stack:
        waiters = [stack.enter_context(node.api()) for _ in range(8)]
        for number, waiter in enumerate(waiters):
            for i in range(1000):
                waiter.send("claim", key="big/0000", owner=f"w{number}/{i}", ttl_ms=60_000,
                            wait_ms=50_000, deadline_ms=55_000)
        error = waiters[-1].receive()[1].error
        check(error and error.names["status"] == "OVERLOADED", f"the last waiter got {error}")
        is_served(stack.enter_context(node.api()))


def case_client_memory_leaked_connections():
    """An operator gets in while a program of the same user leaks connections, even with leases."""
    with small_node("32MiB") as (node, api), contextlib.ExitStack() as stack:
        closed = select.poll()
        batch = []
        for number in range(3000):
            leaked = stack.enter_context(node.api())
            closed.register(leaked.socket, select.POLLRDHUP)
            leaked.send("claim", key=f"leak/{number}", owner="leak", ttl_ms=600_000)
            batch.append(leaked)
            while len(batch) > 50:
                error = batch.pop(0).receive()[1].error
                check(not error, f"a new connection got {error}")
        check(len(closed.poll(0)) > 512, "the leak was not kept within the memory")
        operator = stack.enter_context(node.api())
        is_served(operator)
        is_served(api)


def case_client_memory_redis_pipelines():
    """Pipelines that do not fit are slowed, and every command is answered."""
    port = free_port()
    echoes = encode("ECHO", "e" * 1000) * 150

    def run(number):
        wire = wires[number]
        locks = b"".join(encode("SET", f"{number}/{i}", "t", "NX", "PX", 1000) for i in range(5))
        start.wait()
        sender = threading.Thread(target=wire.socket.sendall, args=(locks + echoes,))
        sender.start()
        replies = [wire.reply() for _ in range(155)]
        sender.join()
        return replies.count("OK"), len(replies[-1])

    options = ["--redis", f"127.0.0.1:{port}"]
    with small_node(options=options) as (_, api), contextlib.ExitStack() as stack:
        wires = [stack.enter_context(Wire(port, timeout_s=60)) for _ in range(300)]
        start = threading.Barrier(len(wires))
        threads, results = in_threads(len(wires), run)
        is_served(api)
        for thread in threads:
            thread.join()
        check(results == [(5, 1000)] * len(wires), f"{len(results)} pipelines were answered")


def case_client_memory_http():
    """Unread lists and streams of the JSON API count too."""
    with small_node() as (node, api), contextlib.ExitStack() as stack:
        token_file = node.cluster.token_file()
        for number in range(200):
            http = stack.enter_context(HttpApi(node, token_file, tls=False))
            http.send("GET", "watch" if number % 2 else "list")
        for batch in range(10):
            keys = [f"{batch}/{i}/{'k' * 400}" for i in range(200)]
            api.many("claim", keys, owner="busy", ttl_ms=600_000)
        is_served(api)
        page = api.result("list", deadline_ms=9000)
        check(len(page["leases"]) == 1000, "the list is incomplete")


@pytest.mark.silence
def case_client_memory_sidecar():
    """The replies to a sidecar that has stopped reading wait at the leader as requests."""
    with small_node() as (node, api), contextlib.ExitStack() as stack:
        sidecar = Sidecar(node.cluster, invite(node.cluster, node))
        sidecar.join()
        lister = stack.enter_context(sidecar.api(timeout_s=60))
        node.pause()
        for _ in range(200):
            lister.send("list", deadline_ms=3000)
        time.sleep(0.1)
        sidecar.pause()
        node.resume()
        time.sleep(1)
        is_served(api)
        sidecar.resume()
        lister.close()
        with sidecar.api() as other:
            check(len(other.retry(lambda: other.result("list"))["leases"]) == 1000, "no list")
