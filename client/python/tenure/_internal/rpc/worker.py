"""Runs the client's background coroutines on an event loop without making tasks of them.

``asyncio.run`` and many shutdown routines cancel every task and wait for all of them. A renewer
that was a task would either end before the block that needs it or, if it ignored the cancellation,
keep the program from ending. A worker is in no list of tasks. It runs until its coroutine returns,
its owner cancels it or its loop is closed.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable, Coroutine
from typing import Any


class Worker:
    """Steps one coroutine, which may await only futures of the loop and ``asyncio.sleep(0)``.

    ``on_end`` is called with the worker when ``result`` or ``error`` is final.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        work: Callable[[], Coroutine[Any, Any, Any]],
        on_end: Callable[[Worker], object],
    ) -> None:
        self._loop = loop
        self._work = work
        self._on_end = on_end
        self._context = contextvars.copy_context()
        self._coroutine: Coroutine[Any, Any, Any] | None = None
        self._awaited: asyncio.Future[Any] | None = None
        self._must_cancel = False
        self.result: Any = None
        self.error: BaseException | None = None
        loop.call_soon(self._step, context=self._context)

    def cancel(self) -> None:
        """Raises CancelledError in the coroutine at its next step."""
        self._must_cancel = self._awaited is None or not self._awaited.cancel()

    def _step(self, _: object = None) -> None:
        must_cancel, self._must_cancel, self._awaited = self._must_cancel, False, None
        try:
            coroutine = self._coroutine = self._coroutine or self._work()
            if must_cancel:
                awaited = coroutine.throw(asyncio.CancelledError())
            else:
                awaited = coroutine.send(None)
        except StopIteration as end:
            self.result = end.value
            self._on_end(self)
        except BaseException as error:
            self.error = error
            self._on_end(self)
            if isinstance(error, (KeyboardInterrupt, SystemExit)):  # A signal handler raised it.
                raise
        else:
            self._awaited = awaited
            if awaited is None:
                self._loop.call_soon(self._step, context=self._context)
            else:
                awaited.add_done_callback(self._step, context=self._context)
