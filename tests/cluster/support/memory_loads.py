"""Programs that fill a node's memory, and programs that must not suffer from that.

Each is a thread that repeats one step. It moves to another node when its own is killed.
"""
import contextlib
import itertools
import random
import select
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgpack

from api import Api, ApiError
from harness import Cluster, Node, check, wait_until

HOUR_MS = 3_600_000  # a TTL that no busy machine breaks
CALL_MS = 60_000  # the longest deadline of a call
HANG_S = 180
META = bytes(range(256)) * 4
LEAK = "leak"  # the namespace of the programs that fill the memory

Request = tuple[str, dict[str, Any]]


def name_of(prefix: str, number: int, length: int) -> str:
    return f"{prefix}-{number}-".ljust(length, "x")


def key_of(number: int, length: int = 40) -> str:
    return name_of("key", number, length)


def owner_of(number: int) -> str:
    return name_of("owner", number, 70)


def encode(requests: Sequence[Request]) -> bytes:
    return b"".join(msgpack.packb([0, number, method, {**parameters, "timeout_ms": CALL_MS}])
                    for number, (method, parameters) in enumerate(requests, 1))


def send(api: Api, data: bytes) -> None:
    try:
        api.socket.sendall(data)
    except OSError as error:
        raise ApiError("CONNECTION", str(error)) from error


def receive(api: Api, count: int) -> list[dict[str, Any]]:
    """Returns the results in the order of the requests, or raises the first error."""
    replies = sorted((api.message() for _ in range(count)), key=lambda reply: reply[1])
    for _, _, error, _ in replies:
        if error:
            raise ApiError(error["code"], str(error), error)
    return [result for _, _, _, result in replies]


def call_all(api: Api, requests: Sequence[Request]) -> list[dict[str, Any]]:
    """Sends the requests in one write, which costs far less than a call for each."""
    send(api, encode(requests))
    return receive(api, len(requests))


def call(api: Api, method: str, **parameters: Any) -> dict[str, Any]:
    return call_all(api, [(method, parameters)])[0]


def expect(wanted: str, results: Sequence[dict[str, Any]]) -> None:
    """Raises ApiError if a key was refused for a limit or may be asked for again."""
    for result in results:
        for outcome in result["outcomes"]:
            said = outcome["outcome"]
            if said in ("UNAVAILABLE", "UNKNOWN"):
                raise ApiError(said, str(outcome), {"status": "LIMIT" * ("limit" in outcome)})
            if said != wanted:
                check(False, f"{outcome} instead of {wanted}")


class Program(threading.Thread):
    """Calls `step` until its `Scene` stops it. Without a `node` it calls any that runs."""

    pause_s = 0.0

    def __init__(self, cluster: Cluster, node: Node | None = None) -> None:
        super().__init__(daemon=True)
        self.cluster = cluster
        self.node = node
        self.step_count = 0  # of those that met no error
        self.refusals: list[ApiError] = []  # with LIMIT
        self.errors: list[ApiError] = []  # all others
        self.failure: Exception | None = None
        self.has_ended = threading.Event()

    def step(self, api: Api) -> None:
        raise NotImplementedError

    def connect(self) -> Api:
        node = self.node or random.choice(self.cluster.up())
        return node.api(CALL_MS / 1000 + 5)

    def run(self) -> None:
        try:
            while not self.has_ended.is_set():
                self.run_until_error()
                self.has_ended.wait(0.1)
        except Exception as failure:  # the main thread reports it
            self.failure = failure

    def run_until_error(self) -> None:
        try:
            with self.connect() as api:
                while not self.has_ended.wait(self.pause_s):
                    self.step(api)
                    self.step_count += 1
        except ApiError as error:
            check(error.code in ("UNAVAILABLE", "UNKNOWN", "CONNECTION", "TIMEOUT"), str(error))
            (self.refusals if error.names.get("status") == "LIMIT" else self.errors).append(error)

    def raise_failure(self) -> None:
        if self.failure:
            raise self.failure


class Scene:
    """Runs programs beside the case. Each wait ends early if a program or `also_check` fails."""

    def __init__(self, also_check: Callable[[], None] = lambda: None) -> None:
        self.also_check = also_check
        self.programs: list[Program] = []

    def start(self, *programs: Program) -> None:
        for program in programs:
            self.programs.append(program)
            program.start()

    def wait(self, condition: Callable[[], object], what: str, deadline_s: float = HANG_S) -> None:
        def poll() -> object:
            self.also_check()
            for program in self.programs:
                program.raise_failure()
            with contextlib.suppress(ApiError):
                return condition()
            return False
        wait_until(poll, what, deadline_s, pause_s=0.1)

    def wait_for_steps(self, program: Program, count: int = 2, deadline_s: float = HANG_S) -> None:
        """With two steps, one has run wholly after this call began."""
        goal = program.step_count + count
        self.wait(lambda: program.step_count >= goal, f"{type(program).__name__} is served",
                  deadline_s)

    def wait_for_time(self, seconds: float) -> None:
        end_s = time.monotonic() + seconds
        self.wait(lambda: time.monotonic() >= end_s, "the time is over", seconds + HANG_S)

    def stop(self, *programs: Program) -> None:
        for program in programs:
            program.has_ended.set()
        for program in programs:
            program.join(HANG_S)
            check(not program.is_alive(), f"{type(program).__name__} hangs")
            program.raise_failure()


@contextlib.contextmanager
def scene_of(also_check: Callable[[], None] = lambda: None) -> Iterator[Scene]:
    scene = Scene(also_check)
    try:
        yield scene
        scene.stop(*scene.programs)
    finally:
        for program in scene.programs:
            program.has_ended.set()


class Leak(Program):
    """Claims new keys in bulk, and never releases one."""

    BATCH = 500

    def __init__(self, cluster: Cluster, meta: bytes | None = None) -> None:
        super().__init__(cluster)
        self.meta = {"meta": meta} if meta else {}
        self.numbers = itertools.count()

    def next_numbers(self) -> list[int]:
        return list(itertools.islice(self.numbers, self.BATCH))

    def step(self, api: Api) -> None:
        keys = [{"key": key_of(number), **self.meta} for number in self.next_numbers()]
        expect("GRANTED", [call(api, "claim", ns=LEAK, owner="leak", ttl_ms=HOUR_MS, keys=keys)])


class LeakOfOwners(Leak):
    """Has an owner for each lock."""

    def step(self, api: Api) -> None:
        expect("GRANTED", call_all(api, [
            ("take", {"ns": LEAK, "key": key_of(number), "owner": owner_of(number),
                      "ttl_ms": HOUR_MS, **self.meta}) for number in self.next_numbers()]))


class LeakRenewer(Program):
    """Renews what a `Leak` holds: by key as a keeper does, and now and then with `renew_all`."""

    pause_s = 0.05

    def __init__(self, cluster: Cluster, leak: Leak) -> None:
        super().__init__(cluster)
        self.leak = leak

    def step(self, api: Api) -> None:
        first = random.randrange(1 + self.leak.step_count) * Leak.BATCH
        keys = [key_of(number) for number in range(first, first + Leak.BATCH)]
        common = {"ns": LEAK, "owner": "leak", "ttl_ms": HOUR_MS}
        call(api, "renew", keys=keys, **common)
        if self.step_count % 100 == 0:
            call(api, "renew_all", **common)


class BulkClaims(Program):
    """Claims the same keys again and again, so the table does not grow."""

    def __init__(self, cluster: Cluster, key_count: int) -> None:
        super().__init__(cluster)
        keys = [name_of("bulk", number, 200) for number in range(key_count)]
        self.request = encode([
            ("claim", {"ns": LEAK, "owner": "bulk", "ttl_ms": HOUR_MS, "keys": keys})])

    def step(self, api: Api) -> None:
        send(api, self.request)
        expect("GRANTED", receive(api, 1))


def send_alone(node: Node, request: bytes) -> socket.socket:
    """Returns a new connection that has sent the request. Thousands of `Api` would be too large."""
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.connect(node.socket_path)
        connection.settimeout(HANG_S)
        connection.sendall(request)
    except OSError as error:
        connection.close()
        raise ApiError("CONNECTION", str(error)) from error
    return connection


class StalledWatchers(Program):
    """Keeps as many watches at its node as that allows, and reads none. Replaces closed ones."""

    COUNT = 1024
    pause_s = 1.0

    def __init__(self, cluster: Cluster, node: Node) -> None:
        super().__init__(cluster, node)
        self.watchers: dict[int, socket.socket] = {}
        self.hang_ups = select.poll()

    def step(self, api: Api) -> None:
        for descriptor, _ in self.hang_ups.poll(0):
            self.hang_ups.unregister(descriptor)
            self.watchers.pop(descriptor).close()
        request = encode([("watch", {"ns": LEAK})])
        while len(self.watchers) < self.COUNT:
            watcher = send_alone(self.node, request)
            self.watchers[watcher.fileno()] = watcher
            self.hang_ups.register(watcher, select.POLLRDHUP)


class LargeLists(Program):
    """Asks for a full page on each of many connections, and only then reads the replies."""

    COUNT = 400

    def step(self, api: Api) -> None:
        request = encode([("list", {"ns": LEAK})])
        with contextlib.ExitStack() as stack:
            readers = [stack.enter_context(send_alone(self.node, request))
                       for _ in range(self.COUNT)]
            for reader in readers:
                # The node may close a slow reader.
                with (contextlib.suppress(OSError, msgpack.OutOfData),
                      reader.makefile("rb", buffering=0) as reply):
                    msgpack.Unpacker(reply).skip()


class Bystander(Program):
    """Holds and renews some locks in its own namespace, and also takes and releases new ones."""

    pause_s = 0.1
    COMMON = {"ns": "bystanders", "owner": "bystander"}

    def __init__(self, cluster: Cluster, node: Node) -> None:
        super().__init__(cluster, node)
        self.numbers = itertools.count()
        keys = [f"held-{node.number}-{number}" for number in range(10)]
        with self.connect() as api:
            result = call(api, "claim", keys=keys, ttl_ms=HOUR_MS, **self.COMMON)
        expect("GRANTED", [result])
        self.held = [{"key": key, "if_token": outcome["token"]}
                     for key, outcome in zip(keys, result["outcomes"])]
        self.prefix = f"new-{node.number}"

    def step(self, api: Api) -> None:
        expect("RENEWED", [call(api, "renew", keys=self.held, ttl_ms=HOUR_MS, **self.COMMON)])
        key = f"{self.prefix}-{next(self.numbers)}"
        expect("GRANTED", [call(api, "acquire", key=key, ttl_ms=HOUR_MS, **self.COMMON)])
        expect("RELEASED", [call(api, "release", key=key, **self.COMMON)])


class Locker(Program):
    """A right program: it locks new keys at full speed, and releases each.

    With an `owner_count`, these owners take turns, and each keeps one lease throughout.
    Without one, each lock has an owner of its own.
    """

    BATCH = 500
    KEY_LENS = (40, 200)

    def __init__(self, cluster: Cluster, owner_count: int = 0) -> None:
        super().__init__(cluster)
        self.owner_count = owner_count
        self.numbers = itertools.count(owner_count)
        self.locks: list[dict[str, str]] = []  # After an error, the next step repeats them.
        with self.connect() as api:
            self.acquire(api, [self.lock_of(number) for number in range(owner_count)])

    def lock_of(self, number: int) -> dict[str, str]:
        return {"ns": f"orders-{self.owner_count}",
                "key": key_of(number, random.choice(self.KEY_LENS)),
                "owner": owner_of(number % self.owner_count if self.owner_count else number)}

    @staticmethod
    def acquire(api: Api, locks: Sequence[dict[str, str]]) -> None:
        requests = [("acquire", {**lock, "ttl_ms": HOUR_MS}) for lock in locks]
        expect("GRANTED", call_all(api, requests))

    def step(self, api: Api) -> None:
        self.locks = self.locks or [self.lock_of(next(self.numbers)) for _ in range(self.BATCH)]
        self.acquire(api, self.locks)
        expect("RELEASED", call_all(api, [("release", lock) for lock in self.locks]))
        self.locks = []

    def count_locks(self) -> int:
        return self.step_count * self.BATCH
