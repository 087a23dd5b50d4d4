"""The desk: the only worker that changes a keeper's ``Keeping`` table.

The table therefore needs no mutex. Callers and the other workers send the desk functions, called
steps. It runs them one at a time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass

from tenure._internal.protocol import rules
from tenure._internal.rpc.process import NEVER_NS
from tenure._internal.rpc.runtime import Latch, Mailbox, Runtime
from tenure.errors import InvalidError

RULE_OPEN = "must be open"
RULE_LOOP = "belongs to another event loop"

Step = Callable[[], object]
"""Returns False where it has to wait for others; then it has done nothing, and is tried again."""


@dataclass(eq=False)
class _Asked:
    """A step, and whoever waits for its end."""

    step: Step
    done: Latch
    is_awaited: bool
    group: Hashable = None
    is_given_up: bool = False
    error: Exception | None = None


class Desk:
    """Runs the steps, and calls ``look`` between them. ``look`` returns the time by which the desk
    must call it again."""

    def __init__(self, runtime: Runtime, look: Callable[[], int]) -> None:
        self._runtime = runtime
        self._look = look
        self._inbox: Mailbox[_Asked] = runtime.mailbox()
        self._waiting: list[_Asked] = []
        self._groups: dict[Hashable, deque[_Asked]] = {}  # Steps behind one that is waiting.
        self._is_stopping = False
        self._thread: object = None
        self.ended = runtime.latch()

    @property
    def is_closed(self) -> bool:
        """Nobody does steps any more: the worker has ended, or is another process's."""
        return self.ended.is_open or not self.ended.is_ours or self.ended.is_stranded

    def check_loop(self) -> None:
        """Raises InvalidError if the worker is open on another event loop than the caller's."""
        if not self.is_closed and not self.ended.is_in_reach:
            message = f"the keeper {RULE_LOOP}; make a Keeper in each loop"
            raise rules.misused("keeper", "", RULE_LOOP, message)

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
        if not self.is_closed and self.ended.is_in_reach and not self._is_interrupted():
            await told.done.wait()

    async def ask(self, step: Step, until_ns: int = NEVER_NS, group: Hashable = None) -> bool:
        """Waits until it is done. False: it was not until then, or only just.

        Raises what the step raises, and InvalidError where the worker has ended, or a signal
        handler or the like has forked. Whoever is interrupted, or told False, has to undo the step
        by another one.

        Steps of one ``group`` wait for the same thing, so only the oldest is tried. Otherwise a
        crowd on one key would cost quadratic time, and hold up the renewals.
        """
        self.check_loop()
        if self._is_interrupted():
            message = "the garbage collector called the keeper on the keeper's own thread"
            raise rules.misused("keeper", "", "must not be called by a finalizer", message)
        asked = _Asked(step, self._runtime.latch(), is_awaited=True, group=group)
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

    def _is_interrupted(self) -> bool:
        """The caller is a finalizer on the worker's own thread, so it must not wait for a step."""
        return self._runtime.is_in_worker() and self._thread is self._runtime.current()

    async def _run(self) -> None:
        self._thread = self._runtime.current()
        while not self._is_stopping:
            asked = await self._inbox.get(self._look())
            if asked is not None:
                self._add(asked)
                self._work()

    def _add(self, asked: _Asked) -> None:
        if asked.group in self._groups:
            self._groups[asked.group].append(asked)
            return
        self._waiting.append(asked)
        if asked.group is not None:
            self._groups[asked.group] = deque()

    def _work(self) -> None:
        """All that can be done: what one step has done another one may have waited for."""
        while done := [asked for asked in self._waiting if self._try(asked)]:
            finished = set(done)
            self._waiting = [asked for asked in self._waiting if asked not in finished]
            for asked in done:
                if behind := self._groups.get(asked.group):
                    self._waiting.append(behind.popleft())
                else:
                    self._groups.pop(asked.group, None)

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
        behind = [asked for group in self._groups.values() for asked in group]
        for asked in self._waiting + behind + self._inbox.drain():
            asked.error = _closed()
            asked.done.open()


def _closed() -> InvalidError:
    message = (
        "the keeper is closed, its event loop is closed, or it belongs to the process that forked "
        "this one; make a new one"
    )
    return rules.misused("keeper", "closed", RULE_OPEN, message)
