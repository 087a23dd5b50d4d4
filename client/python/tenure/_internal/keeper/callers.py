"""Who calls a lock, so that a release finds that caller's own acquisition.

Python does not tell ``release`` or ``__exit__`` which acquisition it belongs to. The thread or task
usually does. But generators take turns on one thread, and an event loop closes an asynchronous
generator in another task, so a generator counts as a caller of its own.
"""

from __future__ import annotations

import sys
import weakref
from inspect import CO_ASYNC_GENERATOR, CO_GENERATOR
from types import FrameType
from typing import Protocol, TypeVar

_GENERATOR = CO_GENERATOR | CO_ASYNC_GENERATOR


class Caller:
    """Identifies the code that has called the method which makes this object.

    It keeps nothing alive: an abandoned generator or task must be collected to leave its blocks.
    """

    __slots__ = ("runner", "generator", "invocation", "is_statement")

    def __init__(self, thread_or_task: object) -> None:
        frame: FrameType | None = sys._getframe(1).f_back
        self.runner = None if thread_or_task is None else weakref.ref(thread_or_task)
        self.invocation = frame and (id(frame), frame.f_code)
        while frame is not None and not frame.f_code.co_flags & _GENERATOR:
            frame = frame.f_back
        self.generator = frame and id(frame)
        self.is_statement = False  # True if it is known to be a ``with`` statement.

    def is_within(self, block: Caller) -> bool:
        """True if this call comes from inside the block that the other one has entered."""
        frame: FrameType | None = sys._getframe()
        while frame is not None and id(frame) != block.generator:
            frame = frame.f_back
        return frame is not None if block.generator else self.runner == block.runner


class _Entry(Protocol):
    caller: Caller


_E = TypeVar("_E", bound=_Entry)


def entries_of(caller: Caller, entries: list[_E]) -> list[_E]:
    """The entries that the caller's generator, or else its thread or task, has made, oldest first.

    If the running function has made some itself, only the last of those: its blocks are nested.
    """
    by_generator = [one for one in entries if one.caller.generator == caller.generator]
    own = [one for one in by_generator if one.caller.runner == caller.runner]
    if not own and caller.generator:
        own = by_generator
    own = own or [one for one in entries if one.caller.runner == caller.runner]
    return [one for one in own if one.caller.invocation == caller.invocation][-1:] or own
