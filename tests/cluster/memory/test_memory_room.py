"""A right program does not notice the budget: tombstones leave room for the clients and the log,
and a sidecar's clients get the room of the table that it does not have."""
import contextlib
import itertools
import pathlib
import resource
import select
import signal
import socket
from collections.abc import Iterable, Iterator

import pytest

from api import Api
from ephemeral_nodes import Sidecar, invite
from harness import Cluster, Node, check, wait_until
from memory_limits import MemoryLimit, limited_cluster
from memory_loads import (CALL_MS, HANG_S, HOUR_MS, META, BulkClaims, LargeLists, Leak,
                          StalledWatchers, call, call_all, encode, expect, key_of, owner_of,
                          scene_of, send_alone)
from node_reports import metric

WAITER_COUNT = 3000
REMOTE_COUNT = 1200
BATCH = 100  # so many programs lock at once


def allow_many_files() -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))


def lock_and_release(api: Api, numbers: Iterable[int]) -> None:
    locks = [{"key": key_of(number), "owner": owner_of(number)} for number in numbers]
    expect("GRANTED", call_all(api, [("acquire", {**lock, "ttl_ms": HOUR_MS}) for lock in locks]))
    expect("RELEASED", call_all(api, [("release", lock) for lock in locks]))


def fill_history(api: Api, numbers: Iterator[int], count_max: int = 1 << 30) -> int:
    """Locks new keys until tombstones are forgotten, or are so many. Returns how many there are."""
    counts = [-1, 0]
    while counts[-2] < counts[-1] < count_max:
        lock_and_release(api, itertools.islice(numbers, 5 * BATCH))
        counts.append(api.status()["tombstones"])
    return max(counts)


def written_per_lock(node: Node, api: Api, numbers: Iterator[int]) -> float:
    """Measures over whole periods between snapshots, since each writes the table."""
    def written_len():
        text = pathlib.Path(f"/proc/{node.process.pid}/io").read_text(encoding="ascii")
        return int(text.split("\nwrite_bytes:")[1].split()[0])

    def lock_until_snapshots(count):
        goal, lock_count = metric(node, "raft_snapshots_taken_total") + count, 0
        while metric(node, "raft_snapshots_taken_total") < goal:
            for _ in range(10):
                lock_and_release(api, itertools.islice(numbers, BATCH))
            lock_count += 10 * BATCH
        return lock_count

    lock_until_snapshots(1)
    before_len = written_len()
    lock_count = lock_until_snapshots(3)
    return (written_len() - before_len) / lock_count


@contextlib.contextmanager
def waiters_at(node: Node) -> Iterator[int]:
    """Lets programs wait for a key, each on its own connection. Yields how many are refused."""
    lock = {"key": "busy", "ttl_ms": HOUR_MS}
    with contextlib.ExitStack() as stack:
        api = stack.enter_context(node.api(HANG_S))
        expect("GRANTED", [call(api, "claim", owner="a", **lock)])
        replies = select.poll()
        for number in range(WAITER_COUNT):
            request = ("claim", {"owner": owner_of(number), "wait_ms": CALL_MS - 1000, **lock})
            replies.register(stack.enter_context(send_alone(node, encode([request]))),
                             select.POLLIN)

        def count_waiting():
            return api.result("metrics")["fields"]["tenure_waiting"]
        wait_until(lambda: count_waiting() + len(replies.poll(0)) >= WAITER_COUNT,
                   "each program waits or is refused", pause_s=0.1)
        yield len(replies.poll(0))


@contextlib.contextmanager
def remote_clients_at(node: Node) -> Iterator[list[Api]]:
    token_file = node.cluster.token_file()
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(node.remote(token_file, timeout_s=HANG_S))
               for _ in range(REMOTE_COUNT)]


@pytest.mark.own_core
@pytest.mark.timeout(900)
def case_memory_history_leaves_room_for_clients():
    allow_many_files()
    with (limited_cluster(256, with_api=True) as cluster,
          cluster.leader().api(HANG_S) as api):
        numbers = itertools.count()
        full_count = fill_history(api, numbers)
        fill_history(api, numbers, full_count - 10 * BATCH)
        with (remote_clients_at(cluster.followers()[0]) as clients,
              waiters_at(cluster.leader()) as refused_count):
            check(refused_count == 0, f"{refused_count} waiters were refused")
            for number, client in zip(numbers, clients):
                lock_and_release(client, [number])
        return f"{full_count} tombstones"


@pytest.mark.own_core
@pytest.mark.timeout(900)
def case_memory_history_leaves_room_for_the_log():
    with limited_cluster(256, count=1) as cluster, cluster.leader().api(HANG_S) as api:
        [node] = cluster.nodes
        bare_len = written_per_lock(node, api, itertools.cycle(range(BATCH)))
        if bare_len == 0:
            pytest.skip("this file system does not count written bytes")
        numbers = itertools.count()
        fill_history(api, numbers)
        full_len = written_per_lock(node, api, numbers)
    figure = f"a lock writes {full_len:.0f} bytes with a full history, and {bare_len:.0f} without"
    check(full_len <= 2 * bare_len, figure)
    return figure


@pytest.mark.own_core
@pytest.mark.timeout(600)
def case_memory_stalled_remote_clients():
    """Each asks for more than a socket holds, and reads nothing. One that reads is served."""
    allow_many_files()
    with (limited_cluster(256, count=1, with_api=True) as cluster,
          cluster.leader().api(HANG_S) as api, remote_clients_at(cluster.leader()) as clients):
        keys = [{"key": key_of(number), "meta": META} for number in range(300)]
        expect("GRANTED", [call(api, "claim", keys=keys, owner="a", ttl_ms=HOUR_MS)])
        reader, *stalled = clients
        for client in stalled:
            client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            client.socket.sendall(encode([("list", {})]))
        check(len(call(reader, "list")["leases"]) == len(keys), "the list is incomplete")


def begins_watch(api: Api) -> bool:
    api.send("watch")
    return api.message()[0] != 1  # A reply would end the watch.


def can_watch(node: Node) -> bool:
    with node.api() as api:
        return begins_watch(api)


@contextlib.contextmanager
def small_sidecar() -> Iterator[MemoryLimit]:
    with contextlib.ExitStack() as cgroups, Cluster(1) as cluster:
        sidecar = Sidecar(cluster, invite(cluster, cluster.nodes[0]))
        limit = MemoryLimit(sidecar, 64)
        if limit.cgroup:
            cgroups.callback(limit.cgroup.remove)
        sidecar.join()
        yield limit
        limit.check_kept()


@pytest.mark.own_core
@pytest.mark.timeout(600)
@pytest.mark.parametrize("first", ["waiters", "readers"])
def case_memory_sidecar_lends_its_budget(first):
    """With 64 MiB it admits all waiters. Stalled and greedy readers beside them do not kill it."""
    def check_limit():
        limit.sample()
        limit.check_kept()

    allow_many_files()
    with small_sidecar() as limit, scene_of(check_limit) as scene, contextlib.ExitStack() as stack:
        sidecar, cluster = limit.node, limit.node.cluster
        leak, changes = Leak(cluster, META), BulkClaims(cluster, 100)
        leak.node = changes.node = cluster.nodes[0]
        leak.pause_s, changes.pause_s = 0.5, 0.05
        watchers, lists = StalledWatchers(cluster, sidecar), LargeLists(cluster, sidecar)
        wait_until(lambda: can_watch(sidecar), "the sidecar gets the leader's changes")
        if first == "waiters":
            refused_count = stack.enter_context(waiters_at(sidecar))
            check(refused_count == 0, f"{refused_count} waiters were refused")
        scene.start(watchers)
        scene.wait_for_steps(watchers, 1)
        if first == "readers":
            scene.wait(lambda: metric(sidecar, "watching") == watchers.COUNT, "all watch", 60)
            refused_count = stack.enter_context(waiters_at(sidecar))
        scene.start(leak, changes, lists)
        scene.wait_for_steps(leak, 20)
        scene.stop(leak, changes, watchers, lists)
        stack.close()
        sidecar.serve("after")
    return f"{refused_count} waiters refused, and a peak of {limit.peak_mib} MiB"


@pytest.mark.own_core
@pytest.mark.timeout(600)
@pytest.mark.parametrize("waiter_count", [0, WAITER_COUNT])
def case_memory_sidecar_keeps_room_for_idle_connections(waiter_count):
    """All holders renew while the leader is paused, so each connection has a call under way."""
    allow_many_files()
    with small_sidecar() as limit, contextlib.ExitStack() as stack:
        sidecar, leader = limit.node, limit.node.cluster.nodes[0]
        sidecar.serve("busy")
        wait = {"key": "busy", "ttl_ms": HOUR_MS, "wait_ms": CALL_MS - 1000}
        for numbers in itertools.batched(range(waiter_count), BATCH):
            waits = [("claim", {"owner": owner_of(number), **wait}) for number in numbers]
            stack.enter_context(send_alone(sidecar, encode(waits)))
        wait_until(lambda: metric(sidecar, "waiting") == waiter_count, "all wait")
        holders = [stack.enter_context(send_alone(sidecar, b"")) for _ in range(8000)]
        renewal = encode([("renew", {"key": "key", "owner": "holder", "ttl_ms": HOUR_MS})])
        leader.process.send_signal(signal.SIGSTOP)
        try:
            for holder in holders:
                with contextlib.suppress(ConnectionError):  # It has got no place.
                    holder.sendall(renewal)
            sidecar.status()
        finally:
            leader.process.send_signal(signal.SIGCONT)
        for holder in holders:
            with contextlib.suppress(ConnectionError):
                holder.recv(1)
        limit.sample()
        limit.check_kept()
        sidecar.serve("after")


@pytest.mark.parametrize(("options", "lends"), [(["--no-vote"], True), ([], False)],
                         ids=["no_vote", "may_be_promoted"])
def case_memory_only_a_lasting_sidecar_lends(options, lends):
    """A node that the leader may promote must keep its budget for the table."""
    allow_many_files()
    with Cluster(2, ready=False) as cluster:
        voter, sidecar = cluster.nodes
        cluster.found()
        wait_until(voter.is_ready, "the cluster serves")
        with voter.api() as api:
            call(api, "cluster_set", settings={"voters_wanted": 1, "standbys_wanted": 0})
        sidecar.options = ["--memory", "64MiB", *options]
        sidecar.start(cluster.entrance(voter))
        wait_until(lambda: sidecar.is_ready() and sidecar.status()["role"] == "spare", "a sidecar")
        with waiters_at(sidecar) as refused_count:
            check((refused_count == 0) == lends, f"{refused_count} waiters were refused")


def case_memory_small_sidecar_admits_watchers():
    """A loan must not make it refuse watches whose connections fit without one."""
    allow_many_files()
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        sidecar = Sidecar(cluster, invite(cluster, cluster.nodes[0]))
        sidecar.options += ["--memory", "32MiB"]
        sidecar.join()
        wait_until(lambda: can_watch(sidecar), "the sidecar gets the leader's changes")
        for number in range(1000):
            check(begins_watch(stack.enter_context(sidecar.api())), f"watch {number} is refused")
