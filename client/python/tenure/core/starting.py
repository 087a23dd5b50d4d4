"""A result that may be awaited, or entered by ``async with`` without an ``await``."""

from __future__ import annotations

from types import TracebackType
from typing import Any, AsyncContextManager, Callable, Coroutine, Generator, Generic, TypeVar

_Started = TypeVar("_Started", bound=AsyncContextManager[Any])


class Starting(Generic[_Started]):
    """Nothing happens before it is awaited or entered."""

    _started: _Started

    def __init__(self, start: Callable[[], Coroutine[Any, Any, _Started]]) -> None:
        self.start = start

    def __await__(self) -> Generator[Any, None, _Started]:
        return self.start().__await__()

    async def __aenter__(self) -> _Started:
        self._started = await self.start()
        return self._started

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._started.__aexit__(kind, error, traceback)
