"""Deadlines: how they travel, what counts against them, and that a call ends by its own."""

from __future__ import annotations

import os
import select
import socket
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest

from client_bed import NS_PER_MS, SLACK_MS, Stopwatch
from fake_node import FakeNode, Peer
from tenure import Client, UnavailableError, UnknownError, now_ns


def test_the_deadline_travels(fake: FakeNode) -> None:
    with Client(fake.path, deadline_ms=777) as client:
        before_ns = now_ns()
        client.take("a", ttl_ms=10)
        after_ns = now_ns()
        client.take("a", ttl_ms=10, deadline_ms=60_000)
    first, second = (names["deadline_ns"] for _, _, names in fake.requests)
    assert before_ns <= first - 777 * NS_PER_MS <= after_ns
    assert second > first + 50_000 * NS_PER_MS


def test_the_deadline_counts_from_before_the_keys_are_looked_at(fake: FakeNode) -> None:
    def slow_keys() -> Iterator[str]:
        until_ns = now_ns() + 20 * NS_PER_MS
        while now_ns() < until_ns:
            pass
        yield "a"

    with Client(fake.path, deadline_ms=10) as client:
        for ask in (lambda: client.claim_many(slow_keys(), ttl_ms=10),
                    lambda: client.owners(slow_keys())):
            with pytest.raises(UnavailableError) as caught:
                ask()
            assert caught.value.status == "DEADLINE"
    assert fake.requests == []


@pytest.mark.slow
@pytest.mark.usefixtures("patient")
def test_an_answer_just_after_the_deadline_counts(fake: FakeNode) -> None:
    def at_the_end(peer: Peer, number: int, method: str, names: dict[str, Any]) -> None:
        time.sleep(max(0, names["deadline_ns"] + 10 * NS_PER_MS - now_ns()) / 1e9)
        peer.grant(number)

    fake.on_request = at_the_end
    with Client(fake.path, deadline_ms=1000) as client:
        assert client.take("a", ttl_ms=1000).ok


@pytest.mark.slow
@pytest.mark.time_bound
def test_an_answer_that_does_not_come_is_unknown_and_can_come_no_more(fake: FakeNode) -> None:
    late = threading.Event()
    written: list[bool] = []

    def too_late(peer: Peer, number: int, *_: object) -> None:
        late.wait(10)
        try:
            peer.grant(number)
            written.append(True)
        except BrokenPipeError:
            written.append(False)

    fake.on_request = too_late
    with Client(fake.path, deadline_ms=1000) as client:
        with Stopwatch() as watch, pytest.raises(UnknownError):
            client.take("a", ttl_ms=10)
        late.set()
        fake.ended.get(timeout=10)
    assert watch.ms <= 1000 + SLACK_MS and written == [False]


@pytest.mark.time_bound
def test_a_full_backlog_is_unavailable_by_the_deadline(tmp_path: os.PathLike[str]) -> None:
    path = os.path.join(tmp_path, "full")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        listener.listen(0)
        with socket.socket(socket.AF_UNIX) as first, Client(path, deadline_ms=200) as client:
            first.connect(path)
            with Stopwatch() as watch, pytest.raises(UnavailableError):
                client.take("a", ttl_ms=10)
    assert watch.ms <= 200 + SLACK_MS


def test_a_long_wait_is_made_of_short_ones_with_no_thread(
    fake: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A suspend is not counted by a wait of the kernel, but by the deadline."""
    asked: list[float] = []
    thread, read, wait = threading.get_ident(), time.clock_gettime_ns, select.select

    # Time passes only in the waits. Threads that other tests have left keep the real calls.
    def clock(which: int) -> int:
        return round(sum(asked) * 1e9) if threading.get_ident() == thread else read(which)

    def pass_time(*arguments: Any) -> Any:
        if threading.get_ident() != thread:
            return wait(*arguments)
        asked.append(arguments[3])
        return [], [], []

    fake.on_request = lambda *_: None
    with Client(fake.path) as client, monkeypatch.context() as patch:
        patch.setattr(time, "clock_gettime_ns", clock)
        patch.setattr(select, "select", pass_time)
        patch.delattr(select, "poll")
        with pytest.raises(UnknownError):
            client.take("a", ttl_ms=10, deadline_ms=3450)
    assert asked == [1, 1, 1, 0.5]
