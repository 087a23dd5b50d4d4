"""A result that may be awaited, or entered by ``async with`` without an ``await``."""

from __future__ import annotations

from dataclasses import dataclass
from types import TracebackType
from typing import Any, AsyncContextManager, Callable, Coroutine, Generator, Generic, TypeVar

from tenure._internal.keeper.callers import Caller, entries_of
from tenure._internal.rpc.runtime import Runtime

_Started = TypeVar("_Started", bound=AsyncContextManager[Any])


@dataclass(eq=False)
class _Block:
    caller: Caller
    started: AsyncContextManager[Any]


class Starting(Generic[_Started]):
    """Nothing happens before it is awaited or entered."""

    def __init__(
        self, runtime: Runtime, start: Callable[[], Coroutine[Any, Any, _Started]]
    ) -> None:
        self._runtime = runtime
        self.start = start
        self._entered: list[_Block] = []

    def __await__(self) -> Generator[Any, None, _Started]:
        return self.start().__await__()

    async def __aenter__(self) -> _Started:
        caller = Caller(self._runtime.current())
        started = await self.start()
        self._entered.append(_Block(caller, started))
        return started

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        block = (entries_of(Caller(self._runtime.current()), self._entered) or self._entered)[0]
        self._entered.remove(block)
        await block.started.__aexit__(kind, error, traceback)
