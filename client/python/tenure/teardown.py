"""A held teardown of the blocking client."""

from __future__ import annotations

from types import TracebackType

from tenure._internal.keeper import teardown as core
from tenure._internal.rpc.blocking import blocking
from tenure._internal.rpc.threads import run
from tenure.results import Outcome


class Teardown:
    """A marker that is refreshed until it is ended, or the reason why there is none.

    ``Client.teardown`` and ``Reservation.promote`` make them::

        with client.teardown("sandbox-1", ttl_ms=30_000) as teardown:
            if teardown.ok:
                ...  # stop the sandbox

    The end of the block lets the others in, whether the sandbox is gone or not. A marker dies with
    its process: then the others may go on when the TTL has passed. Its truth value is ``ok``.
    """

    # Set from outside: a signal handler could raise in a constructor, and the marker be lost.
    _core: core.Teardown

    @property
    def outcome(self) -> Outcome:
        """Of the claim: GRANTED, or why it was refused."""
        return self._core.outcome

    @property
    def ok(self) -> bool:
        """The marker was granted: the sandbox is ours to stop. False: leave it alone."""
        return self._core.ok

    def __bool__(self) -> bool:
        return self.ok

    @property
    def key(self) -> str:
        """What is being torn down."""
        return self._core.key

    def holds(self) -> bool:
        """Is everybody else still kept out? Answered without a round trip; False in a child."""
        return self._core.holds()

    end = blocking(core.Teardown.end)

    def __enter__(self) -> Teardown:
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
            run(self._core.abandon())
            raise
