"""The one worker that touches a table. Others hand it steps, which it does one after the other."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Callable

from tenure import rules
from tenure.errors import InvalidError
from tenure.holding import NEVER_NS
from tenure.runtime import Latch, Mailbox, Runtime

RULE_OPEN = "must be open"

Step = Callable[[], object]
"""Returns False where it has to wait for others; then it has done nothing, and is tried again."""


@dataclass(eq=False)
class _Asked:
    """A step, and whoever waits for its end."""

    step: Step
    done: Latch
    is_awaited: bool
    is_given_up: bool = False
    error: Exception | None = None


class Desk:
    """Does steps, and ``look`` in between, which says when to look again at the latest."""

    def __init__(self, runtime: Runtime, look: Callable[[], int]) -> None:
        self._runtime = runtime
        self._look = look
        self._inbox: Mailbox[_Asked] = runtime.mailbox()
        self._waiting: list[_Asked] = []
        self._is_stopping = False
        self.ended = runtime.latch()

    @property
    def is_closed(self) -> bool:
        """Nobody does steps any more: the worker has ended, or is another process's."""
        return self.ended.is_open or not self.ended.is_ours

    def start(self) -> None:
        """Starts the worker."""
        self._runtime.spawn(self._run, "tenure-keeper", self._turn_away)

    def stop(self) -> None:
        """Ends the worker; only for steps."""
        self._is_stopping = True

    def do(self, step: Step) -> None:
        """Has it done after all that was asked before, without waiting for that."""
        self._inbox.put(_Asked(step, self._runtime.latch(), is_awaited=False))

    async def tell(self, step: Step) -> None:
        """As ``do``, and waits for it. Where the worker has ended nobody wants to know."""
        told = _Asked(step, self._runtime.latch(), is_awaited=False)
        self._inbox.put(told)
        if not self.is_closed:
            await told.done.wait()

    async def ask(self, step: Step, until_ns: int = NEVER_NS) -> bool:
        """Waits until it is done. False: it was not until then, or only just.

        Raises what the step raises, and InvalidError where the worker has ended, or a signal
        handler or the like has forked. Whoever is interrupted, or told False, has to undo the step
        by another one.
        """
        asked = _Asked(step, self._runtime.latch(), is_awaited=True)
        try:
            self._inbox.put(asked)
            is_done = not self.is_closed and await asked.done.wait(until_ns)
        finally:
            asked.is_given_up = True
        if asked.error is not None:
            raise asked.error
        if not is_done and self.is_closed:
            raise _closed()
        return is_done

    async def _run(self) -> None:
        while not self._is_stopping:
            asked = await self._inbox.get(self._look())
            if asked is not None:
                self._waiting.append(asked)
                self._work()

    def _work(self) -> None:
        """All that can be done: what one step has done another one may have waited for."""
        count = -1
        while len(self._waiting) != count:
            count = len(self._waiting)
            self._waiting = [asked for asked in self._waiting if not self._try(asked)]

    def _try(self, asked: _Asked) -> bool:
        if asked.is_given_up:
            return True
        try:
            if asked.step() is False:
                return False
        except Exception as error:
            if not asked.is_awaited:
                raise
            asked.error = error
        asked.done.open()
        return True

    def _turn_away(self) -> None:
        """Nobody waits for a worker that has ended."""
        self.ended.open()
        for asked in self._waiting + self._inbox.drain():
            asked.error = _closed()
            asked.done.open()


def _closed() -> InvalidError:
    message = "the keeper is closed, or belongs to the process that forked this one; make a new one"
    return rules.misused("keeper", "closed", RULE_OPEN, message)
