"""A result that may be awaited, or entered by ``async with`` without an ``await``."""

from __future__ import annotations

from types import TracebackType
from typing import Any, AsyncContextManager, Callable, Coroutine, Generator, Generic, TypeVar

from tenure._internal.keeper.callers import Stack, caller_stack, find_caller

_Started = TypeVar("_Started", bound=AsyncContextManager[Any])


class Starting(Generic[_Started]):
    """Nothing happens before it is awaited or entered."""

    def __init__(self, start: Callable[[], Coroutine[Any, Any, _Started]]) -> None:
        self.start = start
        self._entered: list[tuple[Stack, _Started]] = []

    def __await__(self) -> Generator[Any, None, _Started]:
        return self.start().__await__()

    async def __aenter__(self) -> _Started:
        entry = (caller_stack(), await self.start())
        self._entered += [entry]
        return entry[1]

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        index = find_caller([stack for stack, _ in self._entered], caller_stack(), is_block=True)
        await self._entered.pop(index)[1].__aexit__(kind, error, traceback)
