"""Makes the methods of the blocking classes from the coroutines of ``tenure._internal``.

Each such class keeps its core object in ``_core``. A method has the signature and the docstring of
its coroutine, for type checkers and for ``help``.
"""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any, Concatenate, ParamSpec, Protocol, TypeVar, overload

from tenure._internal.rpc.threads import run

_P = ParamSpec("_P")
_T = TypeVar("_T")
_Result = TypeVar("_Result", covariant=True)

MYPY = False  # mypy takes this name for True.
if MYPY:
    Method = Callable[Concatenate[Any, _P], _Result]
else:

    class Method(Protocol[_P, _Result]):
        """The type of a function in a class, for checkers that bind no ``Callable`` to self."""

        @overload
        def __get__(
            self, instance: None, owner: type, /
        ) -> Callable[Concatenate[Any, _P], _Result]: ...

        @overload
        def __get__(self, instance: object, owner: Any = None, /) -> Callable[_P, _Result]: ...

        def __get__(self, instance: object, owner: Any = None, /) -> Any: ...

        def __call__(self, *arguments: Any, **options: Any) -> _Result:
            """pyright compares this with the method of a program's protocol."""
            ...


def blocking(verb: Callable[Concatenate[Any, _P], Coroutine[Any, Any, _T]]) -> Method[_P, _T]:
    """A method that runs the coroutine to its end."""

    def method(self: Any, /, *arguments: _P.args, **options: _P.kwargs) -> _T:
        return run(verb(self._core, *arguments, **options))

    _describe(method, verb)
    return method


def blocking_iterator(
    verb: Callable[Concatenate[Any, _P], AsyncIterator[_T]]
) -> Method[_P, Iterator[_T]]:
    """A method that yields what the asynchronous generator does."""

    def method(self: Any, /, *arguments: _P.args, **options: _P.kwargs) -> Iterator[_T]:
        items: Any = verb(self._core, *arguments, **options)
        while True:
            try:
                item = run(items.__anext__())
            except StopAsyncIteration:
                return
            yield item

    _describe(method, verb)
    return method


def _describe(method: Any, verb: Any) -> None:
    """Not ``functools.wraps``: ``unittest.mock`` follows ``__wrapped__`` and would find ``async``.
    """
    method.__name__ = method.__qualname__ = verb.__name__
    method.__doc__ = verb.__doc__
    method.__signature__ = inspect.signature(verb)
