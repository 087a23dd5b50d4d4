"""Tries once whether this interpreter lets ``callers`` bind an exit method to its block.

Binding depends on bytecode and on the frames of ``contextlib``, which any version of Python may
change. Without it a lock still works, but an exit can end the lease of another holder.
"""

from __future__ import annotations

import contextlib
import functools
import sys
import warnings
from typing import Any

from tenure._internal.keeper.callers import BoundExit, Caller


class _Trial:
    """A context manager of both kinds that is entered as a lock is, and counts its bound exits."""

    bound_count = 0

    def __enter__(self) -> None:
        self._caller = Caller(self, entering=self)

    async def __aenter__(self) -> None:
        self._caller = Caller(self, entering=self)

    def _exit(self, *_: object, _block: Caller | None = None) -> None:
        self.bound_count += _block is self._caller

    async def _exit_async(self, *_: object, _block: Caller | None = None) -> None:
        self._exit(_block=_block)

    __exit__: Any = BoundExit(_exit)
    __aexit__: Any = BoundExit(_exit_async)

    async def enter_in_four_ways(self) -> None:
        with self:
            pass
        async with self:
            pass
        with contextlib.ExitStack() as stack:
            stack.enter_context(self)
        async with contextlib.AsyncExitStack() as async_stack:
            await async_stack.enter_async_context(self)


@functools.cache
def check_binding() -> None:
    """Warns if one of the ways to enter a block is not bound."""
    if sys.is_finalizing():  # ``contextlib`` may then fail to import what it needs.
        return
    trial = _Trial()
    with contextlib.suppress(StopIteration):
        trial.enter_in_four_ways().send(None)
    if trial.bound_count != 4:
        warnings.warn(
            "on this interpreter, tenure cannot tell which `with` or `enter_context` is leaving a "
            "lock, so an exit can end the lease of another holder of the same Lock. Use "
            "acquire() and lease.release(), or a Lock for each block, and upgrade tenure",
            RuntimeWarning,
            stacklevel=4,
        )
