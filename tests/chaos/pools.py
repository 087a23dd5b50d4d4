"""Two gateways with a sandbox pool each, at the sockets of nodes 1 and 2.

Each has one turn that lasts the whole run, and many short ones on threads that both share. A pool
soon adopts and stops a sandbox that has no lease. A stop during a turn fails the run, whether
or not that turn still has its lease.
"""
import collections
import contextlib
import functools
import os
import random
import sys
import threading
import time
from collections.abc import Iterator

from containers import Container
from harness import check
from overload import repeated

sys.path.insert(0, os.path.join(os.path.dirname(__file__), "..", "..", "client", "python"))
from tenure import TenureError  # noqa: E402 the path comes first
from tenure.sandbox import Config, Instance, MemoryBackend, Pool, Sandbox  # noqa: E402

TTL_S = 10
WORKERS = 4  # of each gateway
THREADS = 16
CONFIG = Config(ttl_ms=TTL_S * 1000, grace_ms=TTL_S * 1000, reconcile_interval_ms=1000,
                idle_timeout_ms=500, capacity=WORKERS + 2, acquire_timeout_ms=5000)


class Backend(MemoryBackend):
    def __init__(self) -> None:
        super().__init__()
        self.stopped: set[str] = set()  # incarnations

    async def stop(self, instance: Instance) -> None:
        self.stopped.add(instance.incarnation)
        await super().stop(instance)


class Pools(contextlib.ExitStack):
    """Runs during the `with` block, and gives its verdict at the end."""

    def __init__(self, _folder: str, nodes: list[Container], seed: int) -> None:
        super().__init__()
        self.nodes, self.rng, self.backend = nodes[:2], random.Random(seed), Backend()
        self.finished: list[str] = []  # the node of each short turn
        self.refusals: list[str] = []
        self.harm: set[str] = set()

    def __enter__(self) -> "Pools":
        with contextlib.ExitStack() as stack:
            pools = {node.name: stack.enter_context(
                Pool(self.backend, CONFIG, socket_path=node.socket_path)) for node in self.nodes}
            for name, pool in pools.items():
                turn = f"the long turn at {name}"
                sandbox = stack.enter_context(pool.turn("user", turn))
                stack.enter_context(repeated(functools.partial(self.use, turn, sandbox)))
                stack.enter_context(repeated(functools.partial(self.play, name, pool), WORKERS))
            self.push(self.judge)
            self.push(stack.pop_all())
        return self

    def use(self, turn: str, sandbox: Sandbox, over: threading.Event) -> None:
        over.wait(0.05)
        if sandbox.instance.incarnation in self.backend.stopped:
            self.report(f"sandbox {sandbox.id} was stopped during {turn}")
        if not sandbox.is_protected():
            self.report(f"{turn} on sandbox {sandbox.id} lost its lease")

    def report(self, harm: str) -> None:
        if harm not in self.harm:
            self.harm.add(harm)
            print(f"    {time.strftime('%T', time.gmtime())} {harm}")

    def play(self, name: str, pool: Pool, over: threading.Event) -> None:
        """One short turn. An overloaded cluster may refuse to begin it."""
        try:
            with pool.turn("user", str(self.rng.randrange(THREADS))) as sandbox:
                for _ in range(self.rng.choice((1, 4, 40))):
                    self.use(f"a short turn at {name}", sandbox, over)
            self.finished.append(name)
        except TenureError as error:
            self.refusals.append(type(error).__name__)
            over.wait(0.1)

    def judge(self, failure: type[BaseException] | None, *_: object) -> None:
        turns = collections.Counter(self.finished)
        print(f"    turns: {dict(turns)}; refused: {dict(collections.Counter(self.refusals))}; "
              f"{len(self.backend.stopped)} sandboxes stopped")
        if failure:
            return
        check(not self.harm, "a turn was harmed")
        check(self.backend.stopped and all(turns[node.name] > WORKERS for node in self.nodes),
              "the pools hardly worked")

    def lines(self) -> Iterator[str]:
        """The pools add nothing to the checker's history."""
        return iter(())
