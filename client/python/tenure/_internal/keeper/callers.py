"""Finds which acquisition of a shared ``Lock`` a block or a ``release()`` means.

Python does not tell ``__exit__`` which ``__enter__`` it belongs to, and the thread or task does not
tell either: generators interleave on one thread, and the loop closes an asynchronous generator in
another task. The call stack does. Only one acquisition can hold the key, so there is a choice only
when earlier ones have lost it.
"""

from __future__ import annotations

import sys
from types import CodeType, FrameType
from typing import Sequence

Stack = list[tuple[int, CodeType]]
"""Frames by id, innermost first. A reference to a frame would keep its generators from ending."""


def caller_stack() -> Stack:
    """The stack of the function that called the caller of this one."""
    stack: Stack = []
    frame: FrameType | None = sys._getframe(1).f_back
    while frame is not None:
        stack.append((id(frame), frame.f_code))
        frame = frame.f_back
    return stack


def find_caller(entered: Sequence[Stack], leaving: Stack, is_block: bool) -> int:
    """The index in ``entered``, which is oldest first, of the stack that ``leaving`` continues.

    A ``with`` statement enters and leaves in one frame, innermost block first. Other callers, such
    as exit stacks, get the stack that shares the innermost frame with theirs. In a tie the oldest
    wins, because releasing a lost lease by mistake lets nobody in.
    """
    depths = {frame: depth for depth, frame in enumerate(leaving)}
    for index in reversed(range(len(entered))):
        if entered[index][:1] == leaving[:1]:
            return index

    def distance(index: int) -> int:
        stack = entered[index]
        if is_block and stack and stack[0] in depths:
            return sys.maxsize  # That frame is still inside its own ``with`` statement.
        return min((depths[frame] for frame in stack if frame in depths), default=len(leaving))

    return min(range(len(entered)), key=distance)
