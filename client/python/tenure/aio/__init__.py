"""The client for asyncio: the verbs of ``tenure.Client``, awaited, with no threads::

    async with tenure.aio.Client() as client, client.lock("report", ttl_ms=10_000) as lease:
        ...  # ours while lease.holds(); lease.token is the fencing token

A cancelled call releases what it was granted. Results and errors are those of ``tenure``.
"""

from __future__ import annotations

from tenure.aio.tasks import TASKS
from tenure.core.full_client import FullClient
from tenure.core.keeper import Keeper
from tenure.core.lock import Lock, LockLease
from tenure.core.reservation import Reservation
from tenure.core.teardown import Teardown
from tenure.core.watch import Watch

__all__ = ["Client", "Keeper", "Lock", "LockLease", "Reservation", "Teardown", "Watch"]


class Client(FullClient):
    """Talks to the node of this host, from any number of tasks. It takes the arguments of
    ``tenure.Client``, needs no running loop to be made, and is bound to none."""

    runtime = TASKS
