"""The runtime of ``tenure.aio``: waits suspend, and workers are tasks of the running loop."""

from __future__ import annotations

import asyncio
import inspect
import socket
from collections import deque
from typing import Any, Callable, Coroutine, Generic, TypeVar

from tenure.holding import NEVER_NS
from tenure.process import now_ns
from tenure.runtime import SLICE_S, Latch, Work, is_ready

_T = TypeVar("_T")

_tasks: set[asyncio.Task[Any]] = set()
"""A loop refers to its tasks only weakly."""


def _start(work: Coroutine[Any, Any, _T], name: str) -> asyncio.Task[_T]:
    try:
        task = asyncio.get_running_loop().create_task(work, name=name)
    except RuntimeError:
        work.close()
        raise RuntimeError(
            f"cannot start the task {name}: no event loop is running; use tenure.aio inside a "
            "coroutine, or the blocking classes of tenure"
        ) from None
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


class _Waiters:
    """Tasks that sleep until they are woken, for one slice at most."""

    def __init__(self) -> None:
        self._futures: list[asyncio.Future[None]] = []

    def wake(self) -> None:
        for future in self._futures:
            _resolve(future)

    async def sleep(self, until_ns: int) -> None:
        """Always lets the other tasks run, also if that instant has passed."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[None] = loop.create_future()
        timer = None
        if until_ns < NEVER_NS:
            timer = loop.call_later(min((until_ns - now_ns()) / 1e9, SLICE_S), _resolve, future)
        self._futures.append(future)
        try:
            await future
        finally:
            self._futures.remove(future)
            if timer is not None:
                timer.cancel()


def _resolve(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


class _Latch(Latch):
    def __init__(self) -> None:
        super().__init__()
        self._waiters = _Waiters()

    def open(self) -> None:
        self.is_open = True
        self._waiters.wake()

    async def wait(self, until_ns: int = NEVER_NS) -> bool:
        while not self.is_open and self.is_ours and now_ns() < until_ns:
            await self._waiters.sleep(until_ns)
        return self.is_open


class _Mailbox(Generic[_T]):
    def __init__(self) -> None:
        self._messages: deque[_T] = deque()
        self._waiters = _Waiters()

    def put(self, message: _T) -> None:
        self._messages.append(message)
        self._waiters.wake()

    def drain(self) -> list[_T]:
        return [self._messages.popleft() for _ in range(len(self._messages))]

    async def get(self, until_ns: int = NEVER_NS) -> _T | None:
        while not self._messages:
            await self._waiters.sleep(until_ns)
            if now_ns() >= until_ns:
                break
        return self._messages.popleft() if self._messages else None


class Tasks:
    """A ``tenure.runtime.Runtime``. It is bound to no loop: each wait uses the running one."""

    async def ready(self, connected: socket.socket, until_ns: int, to_write: bool) -> None:
        # On a busy loop the answer comes within one turn, which costs far less than a callback and
        # a timer do.
        await asyncio.sleep(0)
        if is_ready(connected, to_write):
            return
        loop, waiters, number = asyncio.get_running_loop(), _Waiters(), connected.fileno()
        (loop.add_writer if to_write else loop.add_reader)(number, waiters.wake)
        try:
            await waiters.sleep(until_ns)
        finally:
            (loop.remove_writer if to_write else loop.remove_reader)(number)

    async def sleep_until(self, until_ns: int) -> None:
        await _Latch().wait(until_ns)

    def latch(self) -> Latch:
        return _Latch()

    def mailbox(self) -> _Mailbox[Any]:
        return _Mailbox()

    def spawn(
        self, work: Work, name: str, on_end: Callable[[], None] | None = None
    ) -> Callable[[], object]:
        task = _start(work(), name)
        task.add_done_callback(self._report_failure)
        if on_end is not None:
            end = on_end
            # Not a `finally` of the task: one that is cancelled before its first step runs none.
            task.add_done_callback(lambda _: end())
        return task.cancel

    def current(self) -> object:
        return asyncio.current_task()

    async def finish(self, work: Coroutine[Any, Any, _T]) -> _T:
        task = _start(work, "tenure-release")
        # If the caller is cancelled nobody wants the error, and asyncio need not log it.
        task.add_done_callback(lambda _: task.cancelled() or task.exception())
        await asyncio.wait((task,))
        return task.result()

    async def call(self, function: Callable[[], object]) -> object:
        result = function()
        return await result if inspect.isawaitable(result) else result

    async def contain(self, work: Coroutine[Any, Any, None]) -> None:
        """In a task of its own, so that a CancelledError of the work does not end the caller."""
        task = _start(work, "tenure-listener")
        task.add_done_callback(self._report_failure)
        await asyncio.wait((task,))

    def report(self, error: BaseException) -> None:
        context = {"message": "Exception in a background task of tenure", "exception": error}
        asyncio.get_running_loop().call_exception_handler(context)

    def _report_failure(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self.report(error)


TASKS = Tasks()
