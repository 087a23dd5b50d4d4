"""Three copies of node/examples/gateway under the load of ledger.py, each in a container.

gateway/supervise starts a gateway again, so its sandboxes outlive it. A fault that ends the whole
container kills them. That is no stop, and the ledger counts such turns apart.
"""
import concurrent.futures
import contextlib
import itertools
import os
import pathlib
import signal
import time
from collections.abc import Callable, Iterator

from containers import Container
from harness import check, wait_until
from ledger import HANG_S, Ledger
from overload import pid_of

TURNS_A_SECOND = 2000 / 30
GRACE_S = 5.0  # GRACE_MS of the gateway
WORK_MS = 3000  # of a turn during which its gateway gets a signal
EXITS = {0, 1, 128 + signal.SIGKILL, 128 + signal.SIGTERM}  # no fault explains another one


def exits_of(node: Container) -> list[int]:
    path = pathlib.Path(node.folder, "exits")
    return [int(code) for code in path.read_text("ascii").split()] if path.exists() else []


def socket_of(node: Container) -> str:
    return os.path.join(node.folder, "turns.sock")


class Gateways(contextlib.ExitStack):
    """The load runs during the `with` block. Then come a rollout, a kill and the search for leaks,
    and last `stop_all` gives the verdict."""

    def __init__(self, folder: str, nodes: list[Container], seed: int) -> None:
        super().__init__()
        self.nodes, self.seed = nodes, seed
        self.ledger = Ledger(os.path.join(folder, "sandboxes"))
        self.names = (f"signalled-{number}" for number in itertools.count())

    def __enter__(self) -> "Gateways":
        self.enter_context(self._load_and_epilogue())
        return self

    def _load(self) -> contextlib.AbstractContextManager[None]:
        return self.ledger.load([socket_of(node) for node in self.nodes], self.seed)

    @contextlib.contextmanager
    def _load_and_epilogue(self) -> Iterator[None]:
        with self._load():
            yield
            self.ledger.judge()
            orphans = [self._restart(node, signal.SIGTERM) for node in self.nodes]
            orphans.append(self._restart(self.nodes[self.seed % len(self.nodes)], signal.SIGKILL))
            for name, signal_s in orphans:
                self._check_adopted(name, signal_s)
            stops = self._stops()
        self.ledger.wait_until_none_runs()
        check(self._stops() > stops, "no idle sandbox was stopped")
        print(f"    a rollout and a kill: {len(orphans)} sandboxes adopted; none is leaked")

    def prolong(self, play: Callable[[float], None], seconds: float) -> None:
        """On a slow machine, plays more faults until there were enough turns for `seconds`."""
        while (count := len(self.ledger.turns)) < seconds * TURNS_A_SECOND:
            play(10)
            wait_until(lambda: len(self.ledger.turns) > count, "another turn", HANG_S)

    def _stops(self) -> int:
        return sum(self._verbs(name).count("stop") for name in os.listdir(self.ledger.sandboxes))

    def _verbs(self, name: str) -> list[str]:
        return [event.verb for event in self.ledger.events(name)]

    def _begin_turn(self, node: Container, threads: concurrent.futures.Executor) -> str:
        """Returns the name of a new sandbox, once a turn has begun in it."""
        name = next(self.names)
        threads.submit(wait_until, lambda: self._verbs(name) or
                       self.ledger.turn(socket_of(node), name, WORK_MS), "a turn", HANG_S, 0.1)
        wait_until(lambda: self._verbs(name), f"{node.name} begins a turn", HANG_S)
        return name

    def _signal(self, nodes: list[Container], number: int) -> tuple[list[str], float]:
        """Signals these gateways during a turn each, and waits for their exits. Returns the turns'
        sandboxes and the time of the signal."""
        exits = [len(exits_of(node)) for node in nodes]
        pids = [pid_of(node) for node in nodes]
        with concurrent.futures.ThreadPoolExecutor() as threads:
            names = [self._begin_turn(node, threads) for node in nodes]
            signal_s = time.time()
            for pid in pids:
                os.kill(pid, number)
            names = [name for name in names if "end" not in self._verbs(name)]
        for node, count in zip(nodes, exits):
            codes = wait_until(lambda: exits_of(node)[count:], f"{node.name} exits", HANG_S)
            check(number != signal.SIGTERM or codes == [0], f"{node.name} exits with {codes}")
        return names, signal_s

    def _restart(self, node: Container, number: int) -> tuple[str, float]:
        """Returns the sandbox that the gateway has left, and the time of the signal."""
        names: list[str] = []
        while not names:  # on a busy machine, the turn may end before the signal
            names, signal_s = self._signal([node], number)
            wait_until(lambda: self.ledger.turn(socket_of(node), "probe", 0),
                       f"{node.name} serves again", HANG_S, 0.1)
        check(number != signal.SIGTERM or "end" in self._verbs(names[0]), "a rollout cut a turn")
        return names[0], signal_s

    def _check_adopted(self, name: str, signal_s: float) -> None:
        """No other turn has used this sandbox, so whoever stops it later has adopted it."""
        wait_until(lambda: "stop" in self._verbs(name), f"{name} is adopted and stopped", HANG_S)
        after_s = os.path.getmtime(os.path.join(self.ledger.sandboxes, name, "log")) - signal_s
        check(after_s >= GRACE_S, f"{name} was stopped {after_s:.1f} s after its gateway's signal")

    def stop_all(self) -> None:
        """A full stop under load. The containers stay, and so would a sandbox that is left."""
        for node in self.nodes:
            pathlib.Path(node.folder, "hold").touch()
        with self._load():
            self._signal(self.nodes, signal.SIGTERM)
        check(not self.ledger.running(), f"a full stop leaves {self.ledger.running()}")
        figures = self.ledger.judge()
        print("    a full stop leaves none; " +
              ", ".join(f"{what}: {count}" for what, count in figures.most_common()))
        check(figures["long turns"], "no turn outlasted the idle time")
        for node in self.nodes:
            check(set(exits_of(node)) <= EXITS, f"{node.name} has crashed: {exits_of(node)}")

    def lines(self) -> Iterator[str]:
        """The gateways add nothing to the checker's history."""
        return iter(())
