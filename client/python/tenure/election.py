"""The leader election of the blocking client."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from types import TracebackType

from tenure._internal.keeper import election as core
from tenure._internal.keeper.election import Leader
from tenure._internal.rpc.blocked_loop import warn_if_on_loop
from tenure._internal.rpc.blocking import blocking
from tenure._internal.rpc.threads import run
from tenure.duration import Duration
from tenure.lock import Lock, LockLease


class Election:
    """Chooses one leader among its candidates, in order of arrival::

        election = client.election("scheduler")
        with election.campaign(ttl_ms=5_000, meta=b"10.0.0.7:80") as term:
            while term.holds():
                ...  # lead; term.token is the fencing token
    """

    def __init__(self, election: core.Election) -> None:
        """For the client."""
        self._core = election

    def campaign(
        self,
        *,
        ttl_ms: Duration,
        meta: bytes | None = None,
        wait_ms: Duration | None = None,
        on_lost: Callable[[LockLease], object] | None = None,
    ) -> Lock:
        return Lock(self._core.campaign(ttl_ms=ttl_ms, meta=meta, wait_ms=wait_ms, on_lost=on_lost))

    def observe(self) -> Observer:
        return Observer(self._core.observe())

    campaign.__doc__ = core.Election.campaign.__doc__
    observe.__doc__ = core.Election.observe.__doc__

    leader = blocking(core.Election.leader)


class Observer(Iterator[Leader]):
    """The leaders of an election: a ``Lease`` for each term, and None while nobody leads.

    The first item is the present state. An observer that lags skips the terms that are over by
    then. If the node is unreachable for the client's deadline it raises, and may be iterated on.
    """

    def __init__(self, observer: core.Observer) -> None:
        """For the election."""
        self._core = observer

    def stop(self) -> None:
        """Ends the iteration within a second; for any thread, and for signal handlers."""
        self._core.stop()

    def close(self) -> None:
        """Closes the connection, as leaving the ``with`` block or dropping the observer does."""
        self._core.close()

    def __enter__(self) -> Observer:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def __next__(self) -> Leader:
        warn_if_on_loop()
        try:
            return run(self._core.__anext__())
        except StopAsyncIteration:
            raise StopIteration from None
