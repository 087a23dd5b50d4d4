"""Watching from the client: what is told, and that no break of any kind costs a change."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from collections import deque
from collections.abc import Iterator
from types import FrameType
from typing import Any

import pytest

from client_bed import SLACK_MS, Stopwatch
from fake_node import FakeNode, Peer
from keeper_bed import WAIT_S
from tenure import (
    Change,
    ChangeKind,
    Client,
    InvalidError,
    ListAgain,
    TenureError,
    UnavailableError,
    Watch,
)
from tenure._internal.protocol import reader
from tenure.testing import MemoryNode

TTL_MS = 60_000
KEYS = 300


@pytest.fixture
def ours(socket_path: str, ns: str) -> Iterator[Client]:
    """Of a real node, and of one in memory."""
    with Client(socket_path, namespace=ns, owner="me") as client:
        yield client


@pytest.fixture
def memory() -> Iterator[MemoryNode]:
    with MemoryNode() as node:
        yield node


@pytest.fixture
def fake(fake: FakeNode) -> FakeNode:
    """One that is watched."""
    fake.shows_changes = True
    return fake


@contextlib.contextmanager
def watching(client: Client, **parameters: Any) -> Iterator[Watch]:
    """A stream that ends where a test would hang."""
    with client.watch(**parameters) as watch:
        stopper = threading.Timer(WAIT_S, watch.stop)
        stopper.start()
        try:
            yield watch
        finally:
            stopper.cancel()


def change_of(watch: Watch) -> Change:
    """The next one, which is no order to list."""
    change = next(watch)
    assert isinstance(change, Change)
    return change


def test_a_table_that_follows_a_stream_is_that_of_the_cluster(ours: Client) -> None:
    ours.take("a", ttl_ms=TTL_MS)
    owners: dict[str, str] = {}
    with watching(ours) as watch:
        for change in watch:
            if isinstance(change, ListAgain):
                assert owners == {}
                owners = {lease.key: lease.owner for lease in ours.leases()}
                ours.take("b", ttl_ms=TTL_MS)
                ours.take("a", ttl_ms=TTL_MS, owner="you")
                ours.release("b")
                ours.take("last", ttl_ms=TTL_MS)
            elif change.is_end:
                del owners[change.key]
            else:
                owners[change.key] = change.owner
            if "last" in owners:
                break
    assert owners == {"a": "you", "last": "me"}


def test_a_change_says_who_has_what(ours: Client, ns: str) -> None:
    before = ours.take("a-1", ttl_ms=TTL_MS, owner="you")
    with watching(ours, prefix="a-", owner="you") as watch:
        assert isinstance(next(watch), ListAgain)
        ours.take("a-2", ttl_ms=TTL_MS)
        taken = ours.take("a-1", ttl_ms=TTL_MS)
        change = change_of(watch)
    assert (change.kind, change.namespace, change.key) == (ChangeKind.TRANSFERRED, ns, "a-1")
    assert (change.owner, change.previous_owner, change.token) == ("me", "you", taken.token)
    assert before.position.index < change.index == taken.position.index and not change.is_end


def test_another_stream_goes_on_where_one_was(ours: Client) -> None:
    with watching(ours) as watch:
        assert watch.resume is None and isinstance(next(watch), ListAgain)
    ours.take("a", ttl_ms=TTL_MS)
    with watching(ours, resume=watch.resume) as later:
        assert change_of(later).key == "a"


def told(number: int, *keys: str, resume: bytes) -> tuple[object, ...]:
    changes = [
        {"change": "granted", "ns": "default", "key": key, "owner": "me", "state": "own",
         "token": 1, "index": 1, "place": 0}
        for key in keys
    ]
    return 2, "changes", {"id": number, "resume": resume, "changes": changes}


def test_a_stream_that_breaks_goes_on_behind_what_was_heard(fake: FakeNode) -> None:
    def tell(peer: Peer, number: int, method: str, names: dict[str, Any]) -> bool:
        if peer.number == 0:
            peer.write(*told(number, resume=b"0"))
            peer.write(*told(number, "a", "b", resume=b"1"))
        elif peer.number == 1:
            peer.write(*told(number, "c", resume=b"2"))
            peer.socket.sendall(b"\xc1")
        else:
            peer.write(*told(number, "d", resume=b"3"))
        return peer.number == 2

    fake.on_request = tell
    with Client(fake.path) as client, watching(client) as watch:
        assert isinstance(next(watch), ListAgain) and watch.resume == b"0"
        assert change_of(watch).key == "a" and watch.resume == b"0"
        assert change_of(watch).key == "b" and watch.resume == b"1"
        assert [change_of(watch).key for _ in range(2)] == ["c", "d"]
    assert [names.get("from") for _, _, names in fake.requests] == [None, b"1", b"2"]


def test_a_stream_may_be_longer_than_what_a_call_may_get(
    fake: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    wanted = threading.Semaphore()

    def tell(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        for key in range(20):
            assert wanted.acquire(timeout=WAIT_S)
            peer.write(*told(number, f"{key}", resume=b""))

    monkeypatch.setattr(reader, "KEPT_LEN_MAX", 1000)
    fake.on_request = tell
    with Client(fake.path) as client, watching(client) as watch:
        assert isinstance(next(watch), ListAgain)
        for key in range(20):
            assert change_of(watch).key == f"{key}"
            wanted.release()
    assert fake.connections == 1


def test_what_the_node_has_forgotten_is_listed_again(fake: FakeNode) -> None:
    def tell(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        if peer.number == 0:
            peer.answer(number, list_again=True)
        else:
            peer.write(*told(number, "a", resume=b"2"))

    fake.on_request = tell
    with Client(fake.path) as client, watching(client, resume=b"1") as watch:
        assert isinstance(next(watch), ListAgain) and watch.resume is None
        assert change_of(watch).key == "a" and watch.resume == b"2"
    assert [names.get("from") for _, _, names in fake.requests] == [b"1", None]


@pytest.mark.slow
@pytest.mark.time_bound
def test_a_node_that_comes_back_is_found_by_the_stream(memory: MemoryNode) -> None:
    with Client(memory.socket_path) as client, watching(client, deadline_ms=1000) as watch:
        assert isinstance(next(watch), ListAgain)
        memory.stop()
        with Stopwatch() as stopwatch, pytest.raises(UnavailableError):
            next(watch)
        assert stopwatch.ms <= 1000 + SLACK_MS
        memory.start()
        client.take("a", ttl_ms=TTL_MS)
        assert change_of(watch).key == "a"
        memory.stop()
        memory.start(forget=True)
        assert isinstance(next(watch), ListAgain)


@pytest.mark.time_bound
@pytest.mark.slow
def test_a_node_that_hangs_is_told(memory: MemoryNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """One on which nothing happens is not."""
    monkeypatch.setattr("tenure._internal.rpc.watch._QUIET_NS", 0)
    monkeypatch.setattr("tenure._internal.rpc.watch._PATIENCE_NS", 1_000_000_000)
    monkeypatch.setattr("tenure._internal.rpc.watch._SLICE_NS", 50_000_000)
    with Client(memory.socket_path) as client, watching(client, deadline_ms=1000) as watch:
        assert isinstance(next(watch), ListAgain)
        claiming = threading.Timer(1.5, client.claim, ("a",), {"ttl_ms": 60_000})
        claiming.start()
        assert change_of(watch).key == "a"
        with memory.silent(), Stopwatch() as stopwatch, pytest.raises(TenureError):
            next(watch)
        assert stopwatch.ms <= 3000 + max(1000, SLACK_MS)
        client.claim("b", ttl_ms=60_000)
        assert change_of(watch).key == "b"


def test_a_node_of_no_cluster_says_so_at_once(fake: FakeNode) -> None:
    def tell(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        if len(fake.requests) == 1:
            peer.refuse(number, "UNAVAILABLE", "UNINITIALISED")
        else:
            peer.write(*told(number, resume=b"0"))

    fake.on_request = tell
    with Client(fake.path) as client, watching(client) as watch:
        with pytest.raises(UnavailableError) as caught:
            next(watch)
        assert caught.value.status == "UNINITIALISED"
        assert isinstance(next(watch), ListAgain)


def test_an_error_of_the_node_is_raised(ours: Client) -> None:
    with watching(ours, resume=b"mine") as watch, pytest.raises(InvalidError) as caught:
        next(watch)
    assert caught.value.field == "from"


@pytest.mark.slow
def test_another_thread_ends_the_iteration(memory: MemoryNode) -> None:
    with Client(memory.socket_path) as client, watching(client) as watch:
        assert isinstance(next(watch), ListAgain)
        stopper = threading.Timer(0.05, watch.stop)
        stopper.start()
        assert list(watch) == []
        stopper.join()


def test_a_child_has_a_stream_of_its_own(memory: MemoryNode) -> None:
    with Client(memory.socket_path) as client, watching(client) as watch:
        assert isinstance(next(watch), ListAgain)
        child = os.fork()
        if child == 0:
            is_told = False
            try:
                is_told = change_of(watch).key == "a"
            finally:
                os._exit(0 if is_told else 1)
        client.take("a", ttl_ms=TTL_MS)
        assert os.waitpid(child, 0)[1] == 0
        assert change_of(watch).key == "a"


class Signalled(BaseException):
    """Raised by a handler."""


def test_a_change_that_is_lost_on_its_way_comes_again(memory: MemoryNode) -> None:
    class Struck(deque[Any]):
        """The signal comes when a change was taken out and is not handed out yet."""

        def popleft(self) -> Any:
            taken = super().popleft()
            signal.raise_signal(signal.SIGALRM)
            return taken

    def on_signal(*_: object) -> None:
        raise Signalled

    before = signal.signal(signal.SIGALRM, on_signal)
    try:
        with Client(memory.socket_path) as client, watching(client) as watch:
            for wanted in (ListAgain, Change):
                usual, watch._core._ahead = watch._core._ahead, Struck()
                with pytest.raises(Signalled):
                    next(watch)
                watch._core._ahead = usual
                assert isinstance(next(watch), wanted)
                client.take("a", ttl_ms=TTL_MS)
    finally:
        signal.signal(signal.SIGALRM, before)


def test_what_a_handler_raises_costs_no_change(memory: MemoryNode) -> None:
    """Wherever it strikes inside ``next``: the stream begins again, and may repeat itself."""

    def on_alarm(_: int, frame: FrameType | None) -> None:
        while frame is not None:
            if frame.f_globals.get("__name__") == "tenure.watch":
                raise Signalled
            frame = frame.f_back

    seen: list[int] = []
    struck = 0
    before = signal.signal(signal.SIGALRM, on_alarm)
    try:
        with Client(memory.socket_path) as client, watching(client) as watch:
            assert isinstance(next(watch), ListAgain)
            for number in range(KEYS):
                client.take(f"{number}", ttl_ms=TTL_MS)
            while KEYS - 1 not in seen:
                signal.setitimer(signal.ITIMER_REAL, 0.0001 * (1 + struck))
                try:
                    seen.append(int(change_of(watch).key))
                except Signalled:
                    struck += 1
            signal.setitimer(signal.ITIMER_REAL, 0)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
    assert struck >= 5
    steps = [after - before for before, after in zip([-1, *seen], seen)]
    assert max(steps) == 1, "a change is missing"
