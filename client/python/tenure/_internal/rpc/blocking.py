"""Makes the methods of the blocking classes from the coroutines of ``tenure._internal``.

Each such class keeps its core object in ``_core``. A method has the signature and the docstring of
its coroutine, for type checkers and for ``help``.
"""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any, Concatenate, Protocol, overload

from tenure._internal.rpc.threads import run


MYPY = False  # mypy takes this name for True.
if MYPY:
    type Method[**P, R] = Callable[Concatenate[Any, P], R]
else:

    class Method[**P, R](Protocol):
        """The type of a function in a class, for checkers that bind no ``Callable`` to self."""

        @overload
        def __get__(
            self, instance: None, owner: type, /
        ) -> Callable[Concatenate[Any, P], R]: ...

        @overload
        def __get__(self, instance: object, owner: Any = None, /) -> Callable[P, R]: ...

        def __get__(self, instance: object, owner: Any = None, /) -> Any: ...

        def __call__(self, *arguments: Any, **options: Any) -> R:
            """pyright compares this with the method of a program's protocol."""
            ...


def blocking[**P, T](verb: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Method[P, T]:
    """A method that runs the coroutine to its end."""

    def method(self: Any, /, *arguments: P.args, **options: P.kwargs) -> T:
        return run(verb(self._core, *arguments, **options))

    _describe(method, verb)
    return method


def blocking_iterator[**P, T](
    verb: Callable[Concatenate[Any, P], AsyncIterator[T]]
) -> Method[P, Iterator[T]]:
    """A method that yields what the asynchronous generator does."""

    def method(self: Any, /, *arguments: P.args, **options: P.kwargs) -> Iterator[T]:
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
