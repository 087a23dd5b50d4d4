"""A reservation of the blocking keeper."""

from __future__ import annotations

from types import TracebackType

from tenure._internal.keeper import reservation as core
from tenure._internal.rpc.blocking import blocking
from tenure._internal.rpc.threads import run
from tenure.duration import Duration
from tenure.teardown import Teardown


class Reservation:
    """A key that nobody here can acquire; ``Keeper.reserve`` makes them.

    It lasts until the end of its ``with`` block, or of the teardown that was made of it.
    """

    _core: core.Reservation  # set from outside, as a teardown's is

    @property
    def key(self) -> str:
        """What is reserved."""
        return self._core.key

    def promote(self, *, ttl_ms: Duration, deadline_ms: Duration | None = None) -> Teardown:
        teardown = Teardown()
        teardown._core = run(self._core.promote(ttl_ms=ttl_ms, deadline_ms=deadline_ms).start())
        return teardown

    promote.__doc__ = core.Reservation.promote.__doc__

    end = blocking(core.Reservation.end)

    def __enter__(self) -> Reservation:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        try:
            self.end()
        except BaseException:  # of a signal handler, before that was told
            self.end()
            raise
