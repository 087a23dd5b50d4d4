"""Holders keep their leases while other clients wait, read slowly, flood a node or scan."""
import contextlib
import select
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import msgpack
import pytest

import tenure
from api import Api
from cpu_limit import cpu_limit
from harness import Cluster, check, wait_until
from node_reports import metric
from python_holders import TROUBLE_S, TTL_MS, holding

JOB = {"ns": "job", "owner": "job", "ttl_ms": 600_000}


@contextlib.contextmanager
def repeating(steps: Sequence[Callable[[], object]]) -> Iterator[None]:
    """Repeats each step on a thread of its own during the block."""
    def repeat(step: Callable[[], object]) -> None:
        while not ended.is_set():
            step()

    ended = threading.Event()
    with ThreadPoolExecutor(len(steps)) as pool:
        futures = [pool.submit(repeat, step) for step in steps]
        try:
            yield
        finally:
            ended.set()
    for future in futures:
        future.result()


@contextlib.contextmanager
def throttled(cluster: Cluster) -> Iterator[None]:
    """Gives each node 0.1 core."""
    with contextlib.ExitStack() as stack:
        for node in cluster.nodes:
            stack.enter_context(cpu_limit(node.process.pid, cores=0.1))
        yield


@pytest.mark.silence
@pytest.mark.parametrize("port", ["socket", "network"])
def case_waiters_leave_room(port: str) -> None:
    """More callers wait than the node has connections, and it restarts. All get their turn."""
    def wait_in_python() -> None:
        with tenure.Client(address) as client, client.lock("busy", ttl_ms=TTL_MS, wait_ms=60_000):
            pass

    with Cluster(1, with_api=True, options=["--connections-max", "16"]) as cluster, \
            ThreadPoolExecutor(22) as pool:
        [node] = cluster.nodes
        address = cluster.url() if port == "network" else node.socket_path
        with node.api() as api:
            api.take("busy", owner="first", ttl_ms=(TROUBLE_S + 8) * 1000)
        program, where = cluster.program("tenure"), ["--socket", address]
        hold = [program, "hold", "busy", "--wait", "60s", *where, "--", "true"]
        with holding([address] * 3) as check_holders:
            waiters = [pool.submit(wait_in_python) for _ in range(6)]
            waiters += [pool.submit(subprocess.check_call, hold) for _ in range(16)]
            time.sleep(3.8)  # so that the waiters are back before the next renewal
            node.kill()
            node.start()
            time.sleep(TROUBLE_S)
            check_holders()
            subprocess.check_output([program, "count", *where])
        for waiter in waiters:
            waiter.result()


def case_full_port_spares_holders() -> None:
    """Holders that want a second key keep their connections. One that has released does not."""
    with Cluster(1, with_api=True, options=["--connections-max", "8"]) as cluster, \
            contextlib.ExitStack() as stack:
        node, token_file = cluster.nodes[0], cluster.token_file()
        apis = [stack.enter_context(node.remote(token_file)) for _ in range(8)]
        for number, api in enumerate(apis):
            api.take(str(number), owner=str(number), ttl_ms=600_000)
        apis[4].one("release", "4", owner="4")
        apis[1].claim("0", owner="1", ttl_ms=TTL_MS)
        for api in apis[2:]:
            api.send("claim", key="0", owner="next", ttl_ms=TTL_MS, wait_ms=50_000,
                     deadline_ms=60_000)
            api.one("release", "absent", owner="next")  # by now the claim waits
        with node.remote(token_file, login=False) as api:
            api.send("hello")
            check(api.receive()[1].error is not None, "the port is not full")
        check("too many connections" in apis[4].receive()[1].error.text, "the waiter stayed")
        for api in apis[:4] + apis[5:]:
            api.result("hello")


def case_hold_backs_off_at_full_port() -> None:
    """Each refusal costs a handshake, so a waiter dials less and less often."""
    with Cluster(1, with_api=True, options=["--connections-max", "8"]) as cluster, \
            contextlib.ExitStack() as stack:
        node, token_file = cluster.nodes[0], cluster.token_file()
        for number in range(8):
            stack.enter_context(node.remote(token_file)).take(str(number), owner="o", ttl_ms=60_000)
        hold = subprocess.run([cluster.program("tenure"), "hold", "k", "--wait", "14s", "--socket",
                               cluster.url(token_file=token_file), "--", "true"],
                              capture_output=True, text=True, check=False)
        refused = metric(node, "network_connections_refused_total")
        print(f"    {refused} refusals")
        check("too many connections" in hold.stderr, f"the reason is missing: {hold.stderr}")
        check(0 < refused <= 28, f"{refused} refusals")


def case_renew_all_follows_take() -> None:
    """At an idle node, renew_all covers a take that was sent just ahead of it."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        api.socket.sendall(msgpack.packb([0, 1, "take", {"key": "k", **JOB}])
                           + msgpack.packb([0, 2, "renew_all", JOB]))
        results = {message[1]: message[3] for message in (api.message(), api.message())}
        check(results[2]["count"] == 1, f"renew_all went first: {results}")


def send_claims(api: Api, prefix: str) -> None:
    with contextlib.suppress(OSError):  # the test hangs up first
        api.socket.sendall(b"".join(
            msgpack.packb([0, number + 1, "claim", {"key": f"{prefix}-{number}", **JOB}])
            for number in range(20_000)))


@pytest.mark.parametrize("job_count, seconds", [(1, 8), (6, 8), (40, 25)])
def case_unread_replies_delay_nobody(job_count: int, seconds: int) -> None:
    """Jobs send claims ahead and read slowly. When they leave, they keep only what they read."""
    def read(job: Api, length: int) -> int:
        data = job.socket.recv(length)
        job.unpacker.feed(data)
        granted.extend(message[1] for message in job.unpacker if not message[2])
        return len(data)

    def read_a_little() -> None:
        for job in jobs:
            if select.select([job.socket], [], [], 0)[0]:
                with contextlib.suppress(ConnectionResetError):  # too slow even for the node
                    read(job, 5000)
        time.sleep(0.1)

    granted: list[int] = []
    with Cluster() as cluster, ThreadPoolExecutor(job_count) as pool:
        node = cluster.followers()[0]
        with node.api() as holder:
            holder.take("held", owner="holder", ttl_ms=TTL_MS)
            jobs = [node.api(30) for _ in range(job_count)]
            for number, job in enumerate(jobs):
                pool.submit(send_claims, job, str(number))
            errors, slowest_s, end_s = [], 0.0, time.monotonic() + seconds
            with repeating([read_a_little]):
                while time.monotonic() < end_s:
                    reply = holder.call("renew", key="held", owner="holder", ttl_ms=TTL_MS,
                                        deadline_ms=2000)
                    errors += [reply.error] if reply.error else []
                    slowest_s = max(slowest_s, reply.received_s - reply.sent_s)
                    time.sleep(0.01)
            settles = metric(node, "settles_total")
            for job in jobs:
                job.socket.shutdown(socket.SHUT_RDWR)
                with job, contextlib.suppress(ConnectionResetError):
                    while read(job, 1 << 20):
                        pass
            print(f"    the slowest renewal took {slowest_s:.2f} s")
            check(not errors, f"renewals failed: {errors}")
            wait_until(lambda: holder.result("count", ns="job")["count"] == len(granted),
                       "the grants that no job has read are taken back")
            check(metric(node, "settles_total") > settles, "no grant was unread")
        cluster.digests()


def take_burst(api: Api, burst: bytes) -> None:
    api.socket.sendall(burst)
    for _ in range(1000):
        api.message()


@pytest.mark.silence
def case_flood_of_takes() -> None:
    """20,000 takes are under way at one node. Locks, a large batch and renew_all go on."""
    def renew(api: Api, method: str, **parameters: object) -> None:
        reply = api.call(method, owner=method, ttl_ms=TTL_MS, deadline_ms=TTL_MS // 3, **parameters)
        outcomes.append((method, round(reply.received_s - reply.sent_s, 1), reply.error))
        time.sleep(2)

    outcomes: list[tuple[str, float, object]] = []
    keys = [f"batch-{number}" for number in range(5000)]
    burst = b"".join(msgpack.packb([0, number + 1, "take", {"key": str(number), **JOB}])
                     for number in range(1000))
    with Cluster() as cluster, contextlib.ExitStack() as stack:
        node = cluster.followers()[0]
        batch, keeper, *flood = (stack.enter_context(node.api(60)) for _ in range(22))
        check_holders = stack.enter_context(holding([node.socket_path] * 12))
        batch.many("claim", keys, owner="renew", ttl_ms=TTL_MS)
        keeper.take("kept", owner="renew_all", ttl_ms=TTL_MS)
        steps = [partial(renew, batch, "renew", keys=keys), partial(renew, keeper, "renew_all")]
        with repeating(steps + [partial(take_burst, api, burst) for api in flood]), \
                throttled(cluster):
            time.sleep(TROUBLE_S)
            check_holders()
        print(f"    the slowest large renewal took {max(took for _, took, _ in outcomes)} s")
        check(not any(error for _, _, error in outcomes), f"a renewal failed: {outcomes}")
        check(batch.result("count")["count"] == len(keys) + 13, "a lease has expired")


@pytest.mark.silence
@pytest.mark.timeout(400)
def case_long_scans() -> None:
    """At each node one caller lists and one counts, and both walk 900,000 keys."""
    def scan(api: Api, method: str, **parameters: object) -> None:
        if not api.call(method, ns="job", prefix="k", **parameters).error:
            answered.append(api)

    answered: list[Api] = []
    with Cluster() as cluster, contextlib.ExitStack() as stack:
        with cluster.leader().api(60) as api:
            for first in range(0, 900_000, 10_000):
                keys = [f"k{number:06}" for number in range(first, first + 10_000)]
                api.many("claim", keys, deadline_ms=60_000, **JOB)
        cluster.digests()
        steps = [partial(scan, stack.enter_context(node.api(60)), method, **parameters)
                 for node in cluster.nodes
                 for method, parameters in (("count", {}), ("list", {"state": "del"}))]
        with holding([node.socket_path for node in cluster.nodes] * 4) as check_holders, \
                cluster.leader().api(60) as writer, repeating(steps), throttled(cluster):
            answered.clear()
            writes, end_s = 0, time.monotonic() + TROUBLE_S
            while time.monotonic() < end_s:
                writes += not writer.call("take", key="written", **JOB).error
            result = f"{writes} serial writes beside {len(answered)} scans"
            print(f"    {result}")
            check_holders()
            check(writes > len(answered), f"each write waits for several scans: {result}")
            check(len(set(answered)) == len(steps), "a caller's scans were never answered")
