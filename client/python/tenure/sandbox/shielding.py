"""Awaits a task that outlives a cancelled caller."""

from __future__ import annotations

import asyncio


async def shield[T](task: asyncio.Future[T]) -> T:
    """As ``asyncio.shield``. From Python 3.14 that reports the task's error to the event loop if
    the caller has left, although other callers may share the task and handle it."""
    if not task.done():
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
        await asyncio.wait([task])
    return task.result()
