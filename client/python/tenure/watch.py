"""The stream of changes of the blocking client."""

from __future__ import annotations

from collections.abc import Iterator
from types import TracebackType

from tenure._internal.rpc import watch as core
from tenure._internal.rpc.blocked_loop import warn_if_on_loop
from tenure._internal.rpc.threads import run
from tenure._internal.rpc.watch import Told

__all__ = ["Told", "Watch"]


class Watch(Iterator[Told]):
    """Changes of leases, in the order in which they happened; ``Client.watch`` makes them::

        with client.watch(prefix="sandbox-") as watch:
            for change in watch:
                if isinstance(change, tenure.ListAgain):
                    owners = {lease.key: lease.owner for lease in client.leases(prefix="sandbox-")}
                elif change.is_end:
                    owners.pop(change.key, None)
                else:
                    owners[change.key] = change.owner

    ``ListAgain`` comes first, unless the stream goes on where another one was, and whenever more
    was missed than the node remembers. After a break a change may come once more. With the next
    change the one before counts as dealt with: whoever failed to, as where ``leases`` has raised,
    begins another stream.

    The next change is waited for without end. Where there is no node for as long as a call may
    last, its error is raised; whoever then asks for the next change goes on where he was. A node
    that hangs is noticed within ten seconds. For one thread at a time; ``stop`` is for any, and for
    signal handlers.
    """

    def __init__(self, watch: core.Watch) -> None:
        """For the client."""
        self._core = watch

    @property
    def resume(self) -> bytes | None:
        """How to go on later, by ``Client.watch(resume=...)`` at this node, when all that was
        handed out has been dealt with. None: there is nothing to go on from."""
        return self._core.resume

    def stop(self) -> None:
        """Ends the iteration, within a second or with the call that looks for the node."""
        self._core.stop()

    def close(self) -> None:
        """Ends the stream; for the thread that iterates, which leaving the ``with`` block does."""
        self._core.close()

    def __enter__(self) -> Watch:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def __next__(self) -> Told:
        warn_if_on_loop()
        try:
            return run(self._core.__anext__())
        except StopAsyncIteration:
            raise StopIteration from None
