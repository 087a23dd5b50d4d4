"""The blocking keeper: holds leases for as long as this process lives."""

from __future__ import annotations

from collections.abc import Callable
from types import TracebackType

from tenure._internal.keeper import keeper as core
from tenure._internal.keeper.engine import Listener
from tenure._internal.protocol import rules
from tenure._internal.rpc.blocking import blocking
from tenure._internal.rpc.threads import run
from tenure.client import Client
from tenure.reservation import Reservation


class Keeper:
    """Renews what is acquired through it, each third of the TTL, on threads of its own.

    What a table has lost is established again, with its metadata. What somebody takes is told when
    it happens, for the keeper watches. Whoever asks whether a lease is still held gets an answer
    without a round trip, and never yes once somebody else can have been granted the key, but for a
    ``take`` that the keeper has not heard of yet::

        with tenure.Client(namespace="sandboxes") as client, tenure.Keeper(client) as keeper:
            if keeper.claim("sandbox-1", ttl_ms=30_000).ok:
                ...
                assert keeper.holds("sandbox-1")

    A lease is the process's, not a thread's: two threads that acquire one key both have it. A
    release and an acquire of one key wait for each other. A child process inherits no lease: there
    acquires raise InvalidError, and questions are answered with no.

    All methods may be called from any thread, and from ``on_event``, also ``close``.
    Signal handlers may ask ``holds``; for the rest they set a flag. Errors are those of the client.
    An acquire that raises, KeyboardInterrupt included, releases what it alone was granted.

    Args:
        client: which must live on; leases are its owner's.
        on_event: is called with each ``Event``, one after the other, on a thread of the keeper. A
            lease that was lost for good stays known until it is dropped, released or acquired
            again; without a listener it is forgotten.
    """

    def __init__(self, client: Client, *, on_event: Listener | None = None) -> None:
        if not hasattr(client, "_core"):
            raise rules.wrong_type("client", client, "tenure.Client")
        self._core = core.Keeper(client._core, on_event=on_event)

    def __enter__(self) -> Keeper:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    @property
    def is_closed(self) -> bool:
        """Its threads have ended, or are another process's: it holds nothing."""
        return self._core.is_closed

    def holds(self, key: str, *, namespace: str | None = None) -> bool:
        """Is it ours at this moment? Answered without a round trip."""
        return self._core.holds(key, namespace=namespace)

    def reusable(self, key: str, *, namespace: str | None = None) -> bool:
        """Is it ours, and not reserved? Answered without a round trip; waits while an ``is_idle``
        is asked."""
        return run(self._core.await_reusable(key, namespace))

    def reserve(
        self,
        key: str,
        is_idle: Callable[[], bool] | None = None,
        *,
        namespace: str | None = None,
    ) -> Reservation | None:
        reservation = Reservation()
        reserved = run(self._core.reserve(key, is_idle, namespace=namespace))
        if reserved is None:
            return None
        reservation._core = reserved
        return reservation

    reserve.__doc__ = core.Keeper.reserve.__doc__

    close = blocking(core.Keeper.close)
    take = blocking(core.Keeper.take)
    claim = blocking(core.Keeper.claim)
    acquire = blocking(core.Keeper.acquire)
    claim_many = blocking(core.Keeper.claim_many)
    release = blocking(core.Keeper.release)
    drop = blocking(core.Keeper.drop)
