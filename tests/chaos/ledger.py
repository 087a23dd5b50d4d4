"""A load for gateways of node/examples/gateway, and a ledger that judges them from outside.

The ledger has two sources: each gateway's answers to turns, and the log that each sandbox writes
itself. It needs only their files, so the gateways may run in containers or as plain processes.

    ledger = Ledger(sandboxes)
    with ledger.load(sockets, seed):
        ... faults
    ledger.wait_until_none_runs()
    figures = ledger.judge()
"""
import collections
import concurrent.futures
import contextlib
import fcntl
import os
import random
import re
import socket
import threading
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from harness import check, wait_until

IDLE_MS = 300  # to start the gateways with
LONG_MS = (1000, 2500)  # longer than the idle time and a pass of the reaper
USERS = 6  # of each gateway, and one more for long turns
BUSY_NAMES = 6  # hardly ever idle
RARE_NAMES = 24  # idle between most turns, so that turns meet stops
RARE_SHARE = 0.1
HANG_S = 180.0
ANSWER = re.compile(r"turn (\d+) in sandbox (\d+): (done|failed)(, unprotected)?\n")


class Event(NamedTuple):
    """One line of a sandbox's log."""
    incarnation: int
    verb: str  # begin, end, stop or refused
    token: int


class Turn(NamedTuple):
    """A turn that a gateway has begun and answered."""
    gateway: str  # its socket
    name: str
    work_ms: int
    token: int
    incarnation: int
    is_done: bool
    is_protected: bool
    log_bytes: int  # the length of the sandbox's log just after the answer


class Ledger:
    def __init__(self, sandboxes: str) -> None:
        self.sandboxes = sandboxes
        self.turns: list[Turn] = []
        self.misses: list[str] = []  # requests that were refused or got no answer

    def turn(self, gateway: str, name: str, work_ms: int) -> Turn | None:
        """Asks the gateway at this socket for a turn. Returns None if it is down or refuses."""
        with socket.socket(socket.AF_UNIX) as user:
            user.settimeout(HANG_S)
            try:
                user.connect(gateway)
            except (ConnectionError, FileNotFoundError):
                return None
            answer = ""
            with contextlib.suppress(ConnectionError), user.makefile(encoding="ascii") as lines:
                user.sendall(f"{name} {work_ms}\n".encode())
                answer = lines.readline()
        said = ANSWER.fullmatch(answer)
        if not said:
            check(not answer or answer.startswith("error: "), f"{gateway} answered {answer!r}")
            self.misses.append(answer.strip() or "no answer")
            return None
        turn = Turn(gateway, name, work_ms, int(said[1]), int(said[2]), said[3] == "done",
                    not said[4], os.path.getsize(self._log_path(name)))
        self.turns.append(turn)
        return turn

    @contextlib.contextmanager
    def load(self, gateways: Sequence[str], seed: int) -> Iterator[None]:
        """Asks the gateways at these sockets for turns on the same sandboxes during the block."""
        over = threading.Event()

        def use(gateway: str, number: int) -> None:
            rng = random.Random(f"{seed}/{gateways.index(gateway)}/{number}")
            while not over.is_set():
                is_long = number == USERS
                name = (f"rare-{rng.randrange(RARE_NAMES)}" if is_long or rng.random() < RARE_SHARE
                        else f"busy-{rng.randrange(BUSY_NAMES)}")
                if not self.turn(gateway, name, rng.randint(*(LONG_MS if is_long else (0, 20)))):
                    over.wait(0.1)

        with concurrent.futures.ThreadPoolExecutor(len(gateways) * (USERS + 1)) as threads:
            users = [threads.submit(use, gateway, number)
                     for gateway in gateways for number in range(USERS + 1)]
            try:
                yield
            finally:
                over.set()
        for user in users:
            user.result()

    def _log_path(self, name: str) -> str:
        return os.path.join(self.sandboxes, name, "log")

    def events(self, name: str, log_bytes: int = -1) -> list[Event]:
        """Returns the whole lines of a sandbox's log, or of its first `log_bytes`."""
        try:
            with open(self._log_path(name), encoding="ascii") as log:
                lines = [line.split() for line in log.read(log_bytes).split("\n")[:-1]]
        except FileNotFoundError:
            return []
        check(all(len(words) == 3 for words in lines), f"{self._log_path(name)} has other text")
        return [Event(int(incarnation), verb, int(token)) for incarnation, verb, token in lines]

    def runs(self, name: str) -> bool:
        """A sandbox locks its directory. This probe can make a start fail once, as a gateway's
        own probe can."""
        folder = os.open(os.path.join(self.sandboxes, name), os.O_RDONLY)
        try:
            fcntl.flock(folder, fcntl.LOCK_SH | fcntl.LOCK_NB)
            return False
        except BlockingIOError:
            return True
        finally:
            os.close(folder)

    def running(self) -> list[str]:
        return [name for name in sorted(os.listdir(self.sandboxes)) if self.runs(name)]

    def wait_until_none_runs(self) -> None:
        """Fails if a sandbox is leaked. Call it once the load has ended."""
        wait_until(lambda: not self.running(), "no sandbox is left running", HANG_S, 0.1)

    def judge(self) -> collections.Counter[str]:
        """Fails if a protected turn was harmed, and otherwise returns what has happened."""
        turns = list(self.turns)  # before the logs are read, since the load may go on
        figures = collections.Counter(self.misses)
        logs = {name: self.events(name) for name in os.listdir(self.sandboxes)}
        for name, events in logs.items():
            for before, after in zip(events, events[1:]):
                check(before.verb != "stop" or before.incarnation != after.incarnation,
                      f"sandbox {name} went on after its stop: {before}, {after}")
            figures["stops"] += sum(event.verb == "stop" for event in events)
            figures["refused stops"] += sum(event.verb == "refused" for event in events)
        logged = {(name, *event) for name, events in logs.items() for event in events}
        harmed = []
        for turn in turns:
            for verb in ("begin", "end") if turn.is_done else ("begin",):
                check((turn.name, turn.incarnation, verb, turn.token) in logged,
                      f"the sandbox has logged no {verb} of {turn}")
            figures["turns"] += 1
            figures["long turns"] += turn.work_ms > IDLE_MS and turn.is_done
            figures["unprotected turns"] += not turn.is_protected
            if not turn.is_done:
                is_stopped = self._was_stopped(turn)
                figures["turns stopped" if is_stopped else "turns failed without a stop"] += 1
                if is_stopped and turn.is_protected:
                    harmed.append(turn)
        check(not harmed, f"stopped in a protected turn, {len(harmed)} times: {harmed[:3]}")
        return figures

    def _was_stopped(self, turn: Turn) -> bool:
        """A turn also fails if its sandbox dies, or is too slow to answer. A stop may follow."""
        events = [event for event in self.events(turn.name, turn.log_bytes)
                  if event.incarnation == turn.incarnation]
        return (Event(turn.incarnation, "end", turn.token) not in events and
                any(event.verb == "stop" for event in events))
