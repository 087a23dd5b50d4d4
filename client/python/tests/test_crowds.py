"""No number of callers starves a renewal, and every waiter gets its turn. See crowds.py."""

import asyncio
import signal
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from harness import Cluster
from keeper_bed import LONG_MS, wait_for
from proxy import Proxy
from tenure import Client, aio
from tenure._internal.lease.releasing import Release
from tenure._internal.rpc import lines, slots, threads, wait_for_key

PROGRAM = Path(__file__).with_name("crowds.py")
FRONT = 17  # of the line for a lock
WAITERS = """
import asyncio, sys, tenure.aio

async def main():
    url, count, ttl_ms = sys.argv[1:]
    lock = tenure.aio.Client(url, deadline_ms=60_000).lock("box", ttl_ms=int(ttl_ms))
    crowd = asyncio.gather(*(lock.acquire() for _ in range(int(count))))
    await asyncio.sleep(1)
    print(flush=True)
    await crowd

asyncio.run(main())
"""


@pytest.mark.parametrize("crowd", ["tasks", "threads", "tickets", "other_files"])
@pytest.mark.slow
def test_a_holder_renews_among_more_callers_than_descriptors(node, space, environment, crowd):
    command = [sys.executable, PROGRAM, node.socket_path, space, crowd]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_crowd_on_one_key_costs_a_keeper_linear_work(node, space, monkeypatch):
    """The keeper has an owner of its own. Each change to another test's lease would wake it."""
    async def main():
        async with aio.Client(node.socket_path, namespace=space) as client:
            async with aio.Keeper(client) as keeper:
                await keeper.claim("box", ttl_ms=LONG_MS)
                await asyncio.gather(*(keeper.release("box", deadline_ms=60_000)
                                       for _ in range(60)))

    tries, begin = [], Release.begin
    monkeypatch.setattr(Release, "begin", lambda release: tries.append(1) or begin(release))
    asyncio.run(main())
    assert 60 <= len(tries) <= 5 * 60


@pytest.mark.slow
def test_few_threads_of_a_crowd_wait_at_the_network_port_through_a_restart(monkeypatch):
    """test_lines.py has the order and the pace, in virtual time."""
    async def record(waiter, request, *how):
        if (request.wait_ms or 0) > 1 and not is_released:
            at_node.add(request.owner)
        await ask(waiter, request, *how)

    def lock():
        with client.lock("box", ttl_ms=LONG_MS, fair=True) as lease:
            tokens.append(lease.token)

    at_node, tokens, is_released, ask = set(), [], False, wait_for_key._Waiter._ask
    monkeypatch.setattr(wait_for_key._Waiter, "_ask", record)
    crowd = [threading.Thread(target=lock, daemon=True) for _ in range(100)]
    with Cluster(1, with_api=True) as cluster:
        with Client(cluster.url(token_file=cluster.token_file()), deadline_ms=60_000) as client:
            client.claim("box", ttl_ms=LONG_MS)
            for thread in crowd:
                thread.start()
            wait_for(lambda: client.describe("box").waiting == FRONT, "the front waits")
            cluster.nodes[0].kill()
            cluster.restart(cluster.nodes[0])
            assert client.owner("box") is not None
            is_released = True
            client.release("box")
            for thread in crowd:
                thread.join(60)
    assert len(at_node) == FRONT and len(set(tokens)) == len(crowd)


@pytest.mark.slow
@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGKILL])
def test_a_process_that_ends_with_a_crowd_of_remote_waiters_leaves_no_ticket(environment, ending):
    with Cluster(1, with_api=True) as cluster, Client(cluster.nodes[0].socket_path) as client:
        client.claim("box", ttl_ms=LONG_MS)
        command = [sys.executable, "-c", WAITERS, cluster.url(), "150", str(LONG_MS)]
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE) as process:
            try:
                process.stdout.readline()
                wait_for(lambda: client.describe("box").waiting >= FRONT, "the front waits")
                tickets, withdrawn = client.describe("box").waiting, withdrawals(cluster)
            finally:
                process.send_signal(ending)
        wait_for(lambda: client.describe("box").waiting == 0, "no ticket is left")
        assert withdrawals(cluster) - withdrawn == tickets == FRONT  # None had to expire.


@pytest.mark.slow
def test_a_node_grants_no_key_to_the_waiters_of_a_dead_host(environment):
    """The proxy passes nothing on from then on, and closes no connection."""
    def is_free():
        lease = client.owner("box")
        owners.add(lease and lease.owner)
        return lease is None and client.describe("box").waiting == 0

    with Cluster(1, with_api=True) as cluster, Client(cluster.nodes[0].socket_path) as client:
        port = cluster.nodes[0].api_address.rpartition(":")[2]
        with closing(Proxy(int(port), lambda _: "host")) as proxy:
            url = cluster.url().replace(f":{port}?", f":{proxy.port}?")
            owners, command = set(), [sys.executable, "-c", WAITERS, url, "10", "4000"]
            with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL) as process:
                try:
                    wait_for(lambda: client.describe("box").waiting == 9, "nine wait")
                    proxy.cut_from(["host"])
                finally:
                    process.kill()
            wait_for(is_free, "the key is free")
    assert len(owners - {None}) == 1


def withdrawals(cluster):
    with cluster.nodes[0].api() as api:
        return api.result("metrics")["fields"]["tenure_tickets_withdrawn_total"]


def test_the_threads_of_a_crowd_do_not_each_wake_once_a_second(monkeypatch):
    """Thousands that did so would fight for the GIL, and stop the thread whose turn it is."""
    def sleep(_acquire, _blocking, length_s):
        lengths_s.append(length_s)
        latch.open()

    lengths_s, latch = [], threads.THREADS.latch()
    monkeypatch.setattr(threads, "wait_in_process", sleep)
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(asyncio.run, latch.wait(crowd=2000)).result()
    assert lengths_s == [20]


def serve_threads(client, count, monkeypatch):
    """So many threads line up for a held lock, and then each holds it once. Returns the members
    of that line."""
    def hold():
        with client.lock("box", ttl_ms=LONG_MS) as lease:
            tokens.append(lease.token)

    tokens, joined, join = [], [], lines.Member.join_line
    monkeypatch.setattr(lines.Member, "join_line", lambda one: join(one) or joined.append(one))
    crowd = [threading.Thread(target=hold, daemon=True) for _ in range(count)]
    with client.lock("box", ttl_ms=LONG_MS):
        for thread in crowd:
            thread.start()
        wait_for(lambda: len(joined) == count, "all are in line")
    wait_for(lambda: len(tokens) == count, "all are served")
    for thread in crowd:
        thread.join()
    return joined


@pytest.mark.parametrize("count", [40, 120])
def test_a_hold_among_threads_wakes_one_and_looks_at_the_front_once(client, monkeypatch, count):
    """Without the wake-ups by the clock, whose number depends on the machine's pace."""
    def record_sleep(bell, *how):
        sleeps[bell] += 1
        return sleep(bell, *how)

    sleeps, sleep, looks, advance = Counter(), slots.Bell.wait, [], lines.Line.advance
    monkeypatch.setattr(wait_for_key, "slice_s", lambda _: LONG_MS / 1000)
    monkeypatch.setattr(slots.Bell, "wait", record_sleep)
    monkeypatch.setattr(lines.Line, "advance", lambda line: looks.append(1) or advance(line))
    members = serve_threads(client, count, monkeypatch)
    assert max(sleeps[member.bell] for member in members) == 1
    assert count <= len(looks) <= count + FRONT


def test_threads_move_up_although_those_ahead_were_interrupted_before_waking_them(
    client, monkeypatch
):
    def leave_silently(place, _is_granted=False):
        place.leave_line()
        place._slot.__exit__()

    monkeypatch.setattr(wait_for_key._Place, "leave", leave_silently)
    serve_threads(client, FRONT + 3, monkeypatch)
