"""Lets acquires wait for a backend that is away, as while a Docker engine restarts."""

from __future__ import annotations

import asyncio
import weakref
from collections import Counter
from collections.abc import Callable

from tenure import now_ns
from tenure.sandbox import _log
from tenure.sandbox.backend import CHECK_TIMEOUT_MS, BoundedBackend, is_unreachable
from tenure.sandbox.errors import BackendError
from tenure.sandbox.registry import NS_PER_MS

_RETRY_MS = 250


class Downtime:
    """For how long the backend has failed one acquire. Its other waits do not count.

    The acquires of one sandbox queue behind each other, so they share a count, and each subtracts
    what it was when it joined. The count is by ``is_unreachable``, since the limits differ.
    """

    def __init__(self, shared_ns: Counter[bool]) -> None:
        self._shared_ns, self._earlier_ns = shared_ns, shared_ns.copy()

    def add(self, error: BackendError, since_ns: int) -> None:
        self._shared_ns[is_unreachable(error)] += now_ns() - since_ns

    def spent_ns(self, error: BackendError) -> int:
        return (self._shared_ns - self._earlier_ns)[is_unreachable(error)]


class Outage:
    """While the backend fails, all waiting acquires together repeat one call every 250 ms. A call
    for each would let a crowd of ``docker`` processes starve the renewals of the leases."""

    def __init__(self, backend: BoundedBackend, timeout_ms: int) -> None:
        self._backend = backend
        self._timeout_ms = timeout_ms
        self._retried_ns = 0
        self._reported_ns = -1
        self._downtimes_ns = weakref.WeakValueDictionary[str, Counter[bool]]()

    def join(self, sandbox_id: str) -> Downtime:
        return Downtime(self._downtimes_ns.setdefault(sandbox_id, Counter()))

    async def wait(
        self, error: BackendError, began_ns: int, check_wanted: Callable[[], None]
    ) -> None:
        """Returns when the caller should repeat the call that failed with ``error``.

        Raises ``error`` when the backend has had its time, which counts from ``began_ns``. A
        backend that answers with an error gets only 5 s, since the cause may be its configuration.
        """
        failed_ns, limit_ms = now_ns(), self._timeout_ms
        if not is_unreachable(error):
            limit_ms = min(limit_ms, CHECK_TIMEOUT_MS)
        while (left_ns := began_ns + limit_ms * NS_PER_MS - now_ns()) > 0:
            if self._reported_ns < self._backend.answered_ns and is_unreachable(error):
                self._reported_ns = now_ns()
                _log.warning("acquires wait for the backend: %s", error)
            await asyncio.sleep(min(_RETRY_MS / 1000, left_ns / 1e9))
            check_wanted()
            is_back = self._backend.answered_ns > failed_ns
            if is_back or now_ns() - self._retried_ns >= _RETRY_MS * NS_PER_MS:
                self._retried_ns = now_ns()
                return
        raise error
