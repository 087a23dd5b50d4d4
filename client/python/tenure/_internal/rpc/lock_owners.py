"""The owners under which a client acquires locks."""

from __future__ import annotations

import os
import queue

from tenure._internal.protocol import rules
from tenure._internal.rpc.process import process_stamp


class LockOwners:
    """The owners of a client's locks. A cluster remembers each owner for minutes, so one that has
    certainly nothing left is used again. A copy, a pickle and a forked child start with none."""

    def __init__(self) -> None:
        self._unused: dict[tuple[int, int], queue.SimpleQueue[str]] = {}  # by process

    def __reduce__(self) -> tuple[type[LockOwners], tuple[()]]:
        return LockOwners, ()

    def take(self, client_owner: str) -> str:
        """One that nobody else uses."""
        try:
            return self._of_this_process().get_nowait()
        except queue.Empty:
            suffix = f"/lock-{os.urandom(8).hex()}"
            prefix = client_owner.encode()[: rules.OWNER_LEN_MAX - len(suffix)]
            return prefix.decode(errors="ignore") + suffix

    def give(self, owner: str) -> None:
        """It has no lease, and no claim of its is under way."""
        self._of_this_process().put(owner)

    def _of_this_process(self) -> queue.SimpleQueue[str]:
        return self._unused.setdefault(process_stamp(), queue.SimpleQueue())
