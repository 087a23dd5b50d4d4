"""The faults. Each is a block in which it lasts, and gets the bed, the path, and a function that
watches the holders for so many seconds."""
import contextlib
import itertools
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from api import ApiError
from harness import check
from holders_bed import HANG_S
from holders_trial import waited_s
from hosts import CUT
from volumes import paused

NO_QUORUM_S = 3  # long enough for a stall, and short enough for the holders' TTL
PAUSES_S, RUN_S = (0.5, 0.625, 0.75), 0.05
TENANT_CONNECTIONS, TENANT_CALLS = 20, 1000  # more calls at once than a node admits


@contextlib.contextmanager
def killed(bed, path, _watch):
    bed.victim.kill()
    yield
    path.start_again(bed.victim)


@contextlib.contextmanager
def restarted(bed, path, _watch):
    bed.victim.stop(HANG_S)
    path.start_again(bed.victim)
    yield


@contextlib.contextmanager
def crashed(bed, path, _watch):
    bed.victim.kill()
    path.start_again(bed.victim)
    yield


@contextlib.contextmanager
def frozen(bed, _path, _watch):
    bed.victim.pause()
    yield
    bed.victim.resume()


def disk_paused(bed, _path, _watch):
    return paused(bed.volumes[bed.victim])


@contextlib.contextmanager
def two_disks_paused(bed, _path, _watch):
    with paused(bed.volumes[bed.victim]):
        with paused(bed.volumes[bed.cluster.leader()]):
            time.sleep(NO_QUORUM_S)
        yield


@contextlib.contextmanager
def all_disks_paused(bed, _path, _watch):
    with paused(*bed.volumes.values()):
        time.sleep(NO_QUORUM_S)
    yield


@contextlib.contextmanager
def cut_from(bed, hosts):
    bed.network.ways(bed.hosts[bed.victim], hosts, lost_per_mille=CUT)
    yield
    bed.network.ways(bed.hosts[bed.victim], hosts)


def cut(bed, _path, _watch):
    return cut_from(bed, [bed.hosts[node] for node in bed.others()])


def unreachable(bed, path, _watch):
    return cut_from(bed, [path.last_hop])


@contextlib.contextmanager
def isolated(bed, _path, _watch):
    hosts = list(bed.hosts.values())
    bed.network.ways(bed.clients_host, hosts, lost_per_mille=CUT)
    yield
    bed.network.ways(bed.clients_host, hosts)


@contextlib.contextmanager
def leader_dies(bed, path, _watch):
    leader = bed.cluster.leader()
    leader.kill()
    yield
    path.start_again(leader)


@contextlib.contextmanager
def rotated(bed, _path, _watch):
    bed.rotate_token()
    yield


@contextlib.contextmanager
def restarted_rotated(bed, path, watch):
    with restarted(bed, path, watch):
        bed.cluster.wait_ready(deadline_s=HANG_S)
        watch(1)
        bed.rotate_token()
        yield


@contextlib.contextmanager
def repeating(step):
    """Another thread calls `step` again and again during the block."""
    def repeat():
        while not is_over.is_set():
            step()

    is_over = threading.Event()
    with ThreadPoolExecutor() as threads:
        repeats = threads.submit(repeat)
        try:
            yield
        finally:
            is_over.set()
        repeats.result()


def throttled(bed, _path, _watch):
    """All nodes run for only a moment at a time, as under a CPU limit. The time that a node waits
    for a processor does not count as running, or a busy machine would join the pauses."""
    def signal_all(number):
        for node in bed.nodes:
            node.process.send_signal(number)

    def running_s(node):
        node.status()  # The kernel counts a wait only when it has ended.
        return time.monotonic() - waited_s(node.process.pid)

    def pause():
        signal_all(signal.SIGSTOP)
        time.sleep(next(pauses_s))
        ends_s = {node: time.monotonic() - waited_s(node.process.pid) + RUN_S for node in bed.nodes}
        signal_all(signal.SIGCONT)
        time.sleep(RUN_S)
        for node, end_s in ends_s.items():
            time.sleep(max(0, end_s - running_s(node)))

    pauses_s = itertools.cycle(PAUSES_S)
    return repeating(pause)


@contextlib.contextmanager
def heavy_tenant(bed, _path, _watch):
    """Another namespace floods the victim with takes. The nodes are 200 ms apart, so that the flood
    is more than they can commit, and yet leaves the holders a processor."""
    def take(api):
        key = f"k{api.next_id % TENANT_CALLS}"
        api.send("take", ns="tenant", key=key, owner=f"tenant-{id(api)}", ttl_ms=60_000,
                 deadline_ms=60_000)

    def replace_answered():
        for api in connections:
            with contextlib.suppress(ApiError):
                for _ in range(TENANT_CALLS):
                    _, reply = api.receive(time.monotonic() + 0.001)
                    if not reply.error:
                        waits_s.append(reply.received_s - reply.sent_s)
                    take(api)
        time.sleep(0.5)

    waits_s = [0]
    with contextlib.ExitStack() as stack:
        stack.callback(bed.network.heal)
        for host in bed.hosts.values():
            bed.network.ways(host, range(host), delay_ms=100)
        connections = [stack.enter_context(bed.victim.api(HANG_S))
                       for _ in range(TENANT_CONNECTIONS)]
        for connection in connections * TENANT_CALLS:
            take(connection)
        with repeating(replace_answered):
            yield
    check(max(waits_s) > 4, f"the tenant was too light: it waited {max(waits_s):.1f} s at most")


FAULTS = {fault.__name__: fault for fault in (
    killed, restarted, crashed, frozen, cut, unreachable, isolated, leader_dies, rotated,
    restarted_rotated, disk_paused, two_disks_paused, all_disks_paused, throttled, heavy_tenant)}
SLOWDOWNS = ("throttled", "heavy_tenant")  # leases survive, but new work may have to wait
OUTAGES = ("killed", "frozen", "cut", "unreachable")  # the victim is of no use for over a TTL
