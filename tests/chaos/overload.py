"""Faults that make a cluster slow or busy. They have the form that faults.py describes."""
import concurrent.futures
import contextlib
import itertools
import os
import random
import signal
import threading
from collections.abc import Callable, Iterator

from containers import Container, Deployment, run
from api import Api, ApiError
from harness import wait_until

RUN_S = 0.05  # between two pauses
WINDOW = 1024  # the writes that a node can have under way
CONNECTIONS = 20  # of the heavy tenant
TAKES_AHEAD = 1000  # on each of them


@contextlib.contextmanager
def repeated(work: Callable[[threading.Event], None], threads: int = 1) -> Iterator[None]:
    """Calls `work` again and again during the block. Its argument is set when the block ends."""
    over = threading.Event()

    def repeat() -> None:
        while not over.is_set():
            work(over)

    with concurrent.futures.ThreadPoolExecutor(threads) as executor:
        futures = [executor.submit(repeat) for _ in range(threads)]
        try:
            yield
        finally:
            over.set()
    for future in futures:
        future.result()


def pid_of(node: Container) -> int:
    return wait_until(node.daemon_pid, f"{node.name} runs")


@contextlib.contextmanager
def throttled(deployment: Deployment, node: Container | None, rng: random.Random) -> Iterator[str]:
    """The node, or all of them together, runs only for moments, as under a CPU limit."""
    pause_ms = rng.choice((250, 500, 750))
    pids = [pid_of(victim) for victim in ([node] if node else deployment.nodes)]

    def pause_once(over: threading.Event) -> None:
        for number, length_s in ((signal.SIGSTOP, pause_ms / 1000), (signal.SIGCONT, RUN_S)):
            for pid in pids:
                os.kill(pid, number)
            over.wait(length_s)

    with repeated(pause_once):
        yield f"by pauses of {pause_ms} ms"


def send_takes(api: Api, prefix: str, count: int, deadline_ms: int) -> None:
    for number in range(count):
        api.send("take", key=f"{prefix}-{number}", ns="tenant", owner=prefix, ttl_ms=1000,
                 deadline_ms=deadline_ms)


@contextlib.contextmanager
def heavy_tenant(_deployment: Deployment, node: Container, _rng: random.Random) -> Iterator[str]:
    """Another tenant sends more takes than the node can serve. The node gets a tenth of a core, so
    that a small load is enough."""
    owners = itertools.cycle(range(CONNECTIONS))

    def burst(over: threading.Event) -> None:
        try:
            with node.api() as api:
                send_takes(api, f"heavy-{next(owners)}", TAKES_AHEAD, 5000)
                while api.sent_s and not over.is_set():
                    api.receive()
        except ApiError:  # An overloaded node may leave the tenant without an answer.
            over.wait(0.1)

    run("docker", "update", "--cpus", "0.1", node.name)
    with repeated(burst, CONNECTIONS):
        try:
            yield ""
        finally:
            run("docker", "update", "--cpus", str(os.cpu_count()), node.name)


@contextlib.contextmanager
def hung_in_a_burst(deployment: Deployment, _node: None, _rng: random.Random) -> Iterator[str]:
    """Each follower has a full window of writes answered, and loses the next with a leader that
    hangs and is then killed."""
    leader = deployment.leader()
    pid = pid_of(leader)

    def burst(api: Api, prefix: str, deadline_ms: int) -> None:
        send_takes(api, prefix, WINDOW, deadline_ms)
        while api.sent_s:
            api.receive()

    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor() as threads:
        apis = [stack.enter_context(node.api()) for node in deployment.nodes if node is not leader]
        list(threads.map(lambda api: burst(api, "answered", 5000), apis))
        os.kill(pid, signal.SIGSTOP)
        stack.callback(os.kill, pid, signal.SIGKILL)
        list(threads.map(lambda api: burst(api, "lost", 150), apis))
    yield f"of the leader {leader.name}"
    wait_until(lambda: leader.daemon_pid() not in (None, pid), f"{leader.name} runs again")
