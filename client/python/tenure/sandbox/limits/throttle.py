"""Spreads a burst of creates or stops over time, so that it does not swamp the backend."""

from __future__ import annotations

import asyncio
import collections
import contextlib
from collections.abc import AsyncIterator

from tenure.sandbox.limits.budget import BUDGET

_CALLS_MAX = 8
_PLACE_S = 5


class Throttle:
    """Lets 8 calls run at once. A call that has run for 5 s no longer counts: otherwise a few that
    hang would hold up everybody. A call whose acquire has no time to spare runs beside the 8."""

    def __init__(self) -> None:
        self._running: set[asyncio.Future[None]] = set()
        self._waiting: collections.OrderedDict[asyncio.Future[None], None]
        self._waiting = collections.OrderedDict()

    @contextlib.asynccontextmanager
    async def place(self) -> AsyncIterator[None]:
        loop = asyncio.get_running_loop()
        admission: asyncio.Future[None] = loop.create_future()
        with contextlib.ExitStack() as place:
            place.callback(self._leave, admission)
            self._waiting[admission] = None
            self._admit()
            if not admission.done():
                await BUDGET.get().wait_if_spare(admission)
            place.callback(loop.call_later(_PLACE_S, place.close).cancel)
            yield

    def _admit(self) -> None:
        while self._waiting and len(self._running) < _CALLS_MAX:
            admission, _ = self._waiting.popitem(last=False)
            self._running.add(admission)
            admission.set_result(None)

    def _leave(self, admission: asyncio.Future[None]) -> None:
        self._waiting.pop(admission, None)
        self._running.discard(admission)
        self._admit()
