"""The owners under which a client acquires locks."""

from __future__ import annotations

import os
import queue

from tenure._internal.protocol import rules

_KINDS_MAX = 1024


class LockOwners:
    """The owners of a client's locks. A cluster remembers each owner for minutes, so one that has
    certainly nothing left is used again. A forked child starts with none.

    An owner whose release failed goes to the next lock of the same kind. The cluster's clock stands
    still in an outage, so under another owner that lock would wait a whole TTL for the old lease.
    """

    def __init__(self) -> None:
        self._unused: dict[object, queue.SimpleQueue[str]] = {}  # by process and kind

    def take(self, stamp: object, kind: object = None) -> str | None:
        """One that the process with that stamp has given with that kind, if there is any."""
        unused = self._unused.get((stamp, kind))
        try:
            return None if unused is None else unused.get_nowait()
        except queue.Empty:
            return None

    def give(self, stamp: object, owner: str, kind: object = None) -> None:
        """No call of its is under way. It has no lease, or perhaps one of a lock of that kind."""
        if (unused := self._unused.get((stamp, kind))) is None:
            if len(self._unused) > _KINDS_MAX:
                self._unused.clear()
            unused = self._unused.setdefault((stamp, kind), queue.SimpleQueue())
        unused.put(owner)


def new_lock_owner(client_owner: str) -> str:
    """An owner that nobody has used."""
    suffix = f"/lock-{os.urandom(8).hex()}"
    prefix = client_owner.encode()[: rules.OWNER_LEN_MAX - len(suffix)]
    return prefix.decode(errors="ignore") + suffix
