"""Who calls a lock, so that a release finds that caller's own acquisition.

Python does not tell ``release`` or ``__exit__`` which acquisition it belongs to. The thread or task
usually does. But generators take turns on one thread, and an event loop closes an asynchronous
generator in another task, so a generator counts as a caller of its own.
"""

from __future__ import annotations

import functools
import sys
import threading
import weakref
from inspect import CO_ASYNC_GENERATOR, CO_COROUTINE, CO_GENERATOR
from traceback import walk_stack
from types import FrameType
from typing import Any, Callable, Protocol, TypeVar

_GENERATOR = CO_GENERATOR | CO_ASYNC_GENERATOR
_EXECUTOR = "concurrent.futures.thread"
_EXIT_STACKS = ("enter_context", "enter_async_context", "_enter_context", "enterAsyncContext")

# The cycle collector clears weak references before it closes a generator, whose block then still
# runs. It does not track code objects, so a reference to one lasts until its owner is freed.
_MARKER = compile("", "", "exec")

_statement = threading.local()  # ``exit``: the exit method that was looked up last, and where.


class WatchedExit:
    """Gives each ``with`` statement an exit method of its own, which lives as long as the block.

    A signal handler can raise on entry to that method, before any ``try``. The death of the
    object then tells the renewer that the block is over, even if the program keeps the lock.
    """

    def __init__(self, method: Callable[..., object]) -> None:
        self._method = method

    def __get__(self, lock: object, kind: type | None = None) -> Callable[..., object]:
        if lock is None:
            return self._method
        bound = functools.partial(self._method, lock)
        frame = sys._getframe().f_back
        _statement.exit = weakref.ref(bound), frame and (id(frame), frame.f_code, frame.f_lasti)
        return bound


class Caller:
    """Identifies the code that has called the method which makes this object.

    It keeps nothing alive: an abandoned generator or task must be collected to leave its blocks.
    """

    __slots__ = ("runner", "generator", "invocation", "is_statement", "job", "lines")

    def __init__(self, thread_or_task: object) -> None:
        frame: FrameType | None = sys._getframe(1).f_back
        self.runner = None if thread_or_task is None else weakref.ref(thread_or_task)
        self.invocation = frame and (id(frame), frame.f_code)
        while frame is not None and not frame.f_code.co_flags & _GENERATOR:
            frame = frame.f_back
        self.generator = frame and id(frame)
        self.is_statement = False  # True if it is known to be a ``with`` statement.
        self.job: object = None  # ``current_job`` of an ``acquire`` or ``release``.
        self.lines: dict[object, int | None] = {}  # ``current_lines`` of an entry by hand.

    def enter(self, lock: object) -> weakref.ref[Any]:
        """Sets ``is_statement``, and returns the object through which the block will be left.
        A statement has just looked the exit method up, earlier in the same function. From Python
        3.15 an exit stack does that too, so it is known by its function's name."""
        known, where = _statement.__dict__.pop("exit", (None, None))
        if where and where[:2] == self.invocation and where[1].co_name not in _EXIT_STACKS:
            method = known()
            if method and method.args == (lock,) and where[2] <= sys._getframe(2).f_lasti:
                self.is_statement, method.marker = True, _MARKER.replace()
                return weakref.ref(method.marker)
        self.lines = current_lines()
        return weakref.ref(lock)

    def is_continued(self) -> bool:
        """False if this entry by hand may be an earlier job of the calling pool thread, and so
        another holder's: no function that ran then has gone on to a later line."""
        if not self.lines or self.generator:
            return True
        return any(self.lines.get(call, line) != line for call, line in current_lines().items())

    def may_leave(self, block: Caller) -> bool:
        """Only the function that has entered a statement's block can leave it."""
        return not block.is_statement or self.invocation == block.invocation

    def can_suspend(self) -> bool:
        """True in a generator or coroutine, which still leaves its blocks while it is collected."""
        flags = self.invocation[1].co_flags if self.invocation else 0
        return bool(self.generator or flags & CO_COROUTINE)

    def is_within(self, block: Caller) -> bool:
        """True if this call comes from inside the block that the other one has entered."""
        frame: FrameType | None = sys._getframe()
        while frame is not None and id(frame) != block.generator:
            frame = frame.f_back
        return frame is not None if block.generator else self.runner == block.runner


def current_lines() -> dict[object, int | None]:
    """The line at which each running function stands."""
    return {(id(frame), frame.f_code): line for frame, line in walk_stack(sys._getframe(1))}


def current_job() -> object:
    """Identifies the running job of a ``ThreadPoolExecutor``, or returns None outside one.
    The jobs of one thread work for different holders, as with ``asyncio.to_thread``."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        if frame.f_code.co_name == "run" and frame.f_globals.get("__name__") == _EXECUTOR:
            if (future := getattr(frame.f_locals.get("self"), "future", None)) is not None:
                return weakref.ref(future)
        frame = frame.f_back
    return None


class _Entry(Protocol):
    caller: Caller


_E = TypeVar("_E", bound=_Entry)


def entries_of(caller: Caller, entries: list[_E]) -> list[_E]:
    """The entries that the caller's generator, or else its thread or task, has made, oldest first.

    If the running function has made some itself, only the last of those: its blocks are nested.
    """
    if caller.job is not None and caller.generator is None:
        entries = [one for one in entries if one.caller.job in (None, caller.job)]
    by_generator = [one for one in entries if one.caller.generator == caller.generator]
    own = [one for one in by_generator if one.caller.runner == caller.runner]
    if not own and caller.generator:
        own = by_generator
    own = own or [one for one in entries if one.caller.runner == caller.runner]
    return [one for one in own if one.caller.invocation == caller.invocation][-1:] or own
