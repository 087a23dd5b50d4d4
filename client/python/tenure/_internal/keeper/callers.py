"""Who calls a lock: Python does not tell a release or an exit which acquisition it means."""

from __future__ import annotations

import functools
import sys
import threading
import weakref
from inspect import CO_ASYNC_GENERATOR, CO_GENERATOR
from typing import Any, Callable

_GENERATOR = CO_GENERATOR | CO_ASYNC_GENERATOR

_looked_up = threading.local()  # ``exit`` refers to the exit method of the statement that begins.


class BoundExit:
    """Gives each ``with`` statement an exit method that lives as long as its block. A statement
    looks it up on the class; a program's ``lock.__exit__`` finds the lock's own attribute."""

    def __init__(self, method: Callable[..., object]) -> None:
        self._method = method

    def __get__(self, lock: object, kind: type | None = None) -> Callable[..., object]:
        if lock is None:
            return self._method
        bound = functools.partial(self._method, lock)
        _looked_up.exit = weakref.ref(bound)
        return bound


class Caller:
    """Where each running function stood when the method which makes this object was called.
    It keeps nothing alive: an abandoned generator or task must be collected to leave its blocks."""

    exit: weakref.ref[Any] | None = None  # The exit method, if the caller is a ``with`` statement.
    in_generator = False

    def __init__(self, thread_or_task: object, entering: object = None) -> None:
        self.runner = None if thread_or_task is None else weakref.ref(thread_or_task)
        self.is_block = entering is not None  # An exit will follow, even after a release.
        if self.is_block and (known := _looked_up.__dict__.pop("exit", None)):
            self.exit = known if getattr(known(), "args", ()) == (entering,) else None
        self.positions: dict[object, int] = {}  # By function call, innermost first.
        frame = sys._getframe(1).f_back
        while frame is not None:
            # A generator is a holder of its own, whoever resumes it.
            is_generator = self.in_generator = frame.f_code.co_flags & _GENERATOR != 0
            self.positions[id(frame), id(frame.f_code), is_generator or self.runner] = frame.f_lasti
            frame = None if is_generator or self.exit else frame.f_back

    def own(self, entries: list[Any]) -> list[Any]:
        """The entries of the nearest function that made some, and has gone on to make this call.
        The loop of a pool calls all its jobs from one position, so it never counts."""
        for call, now in self.positions.items():
            if own := [one for one in entries if one.caller.positions.get(call, now) != now]:
                return own
        return []
