"""The lock of the blocking client."""

from __future__ import annotations

from types import TracebackType

from tenure.blocking import blocking
from tenure.core import lock as core
from tenure.threads import run


class LockLease:
    """One acquisition of a lock. A thread renews it each third of its TTL until it is released."""

    _core: core.LockLease  # set from outside, as a teardown's is

    @property
    def key(self) -> str:
        """What is locked."""
        return self._core.key

    @property
    def token(self) -> int:
        """The fencing token: larger than that of every earlier holder of the key."""
        return self._core.token

    @property
    def owner(self) -> str:
        """Under which the cluster lists it: the client's owner, ``/lock-`` and a random suffix."""
        return self._core.owner

    def holds(self) -> bool:
        """Is it still ours? Answered without a round trip; False in a forked child."""
        return self._core.holds()

    release = blocking(core.LockLease.release)


class Lock:
    """What ``Client.lock`` returns. It may be used again, and by many threads at once; like
    ``threading.Lock`` it is not reentrant."""

    def __init__(self, lock: core.Lock) -> None:
        """For the client."""
        self._core = lock

    def acquire(self) -> LockLease:
        """Waits for the key. The caller must ``release`` the lease."""
        lease = LockLease()
        lease._core = run(self._core.acquire())
        return lease

    def __enter__(self) -> LockLease:
        lease = LockLease()
        lease._core = run(self._core.__aenter__())
        return lease

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        run(self._core.__aexit__(kind, error, traceback))
