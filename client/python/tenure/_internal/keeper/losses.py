"""The keeper's watcher, which follows the node's changes to the leases of the keeper's owner.

Without it, the keeper would notice a takeover only at the next renewal, up to a third of the TTL
later. The watcher hands each change that may have ended a lease to the desk.

If the change names another owner as the new holder, the desk reports the loss at once. It does not
wait for a renewal, which may queue behind thousands of others. After any other such change the desk
renews the lease at once, and that answer decides. So if a node refuses the watch, the keeper only
notices its losses later.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.call import retryable
from tenure._internal.rpc.process import NS_PER_MS, now_ns
from tenure._internal.rpc.runtime import Mailbox
from tenure._internal.rpc.watch import Told
from tenure.errors import TenureError
from tenure.results import Change, ChangeKind, ListAgain

if TYPE_CHECKING:
    from tenure._internal.rpc.client import BaseClient

_CALL_MS = 5000  # for finding the node
_PAUSE_NS = 1000 * NS_PER_MS  # before a node is looked for again
_REFUSED_PAUSE_NS = 10 * _PAUSE_NS  # before a node that refused the watch is asked again

_GAINS = frozenset((ChangeKind.GRANTED, ChangeKind.REESTABLISHED))


class Losses:
    """Watches the leases of ``owner`` in all namespaces.

    The watcher calls ``hear`` with each change that may have ended one. That includes REGRANTED,
    since another process may use the same owner. It also passes on ``ListAgain``, which means that
    changes were missed, so that any lease may be lost."""

    def __init__(self, client: BaseClient, owner: str, hear: Callable[[Told], object]) -> None:
        self._owner = owner
        self._hear = hear
        self._watch = client.follow(Request("watch", owner=owner), _CALL_MS)
        self._runtime = client.runtime
        self._cancel: Callable[[], object] = lambda: None
        self._orders: Mailbox[bool] = client.runtime.mailbox()  # to begin, or to end
        self._is_begun = False

    def start(self) -> None:
        """Starts the watcher. It changes no state itself, so ``Engine.stop`` does not await it."""
        self._cancel = self._runtime.spawn(self._run, "tenure-watcher", self._watch.close)

    def begin(self) -> None:
        """Makes the watcher open its watch. The desk calls this whenever it has a lease to renew;
        only the first call has an effect."""
        if not self._is_begun:
            self._is_begun = True
            self._orders.put(True)

    def stop(self) -> None:
        """Ends a task at once; a thread within a second, or with its call to find the node."""
        self._orders.put(False)
        self._watch.stop()
        self._cancel()

    async def _run(self) -> None:
        order = await self._orders.get()
        while order is not False:
            pause_ns = await self._follow()
            order = await self._orders.get(now_ns() + pause_ns)

    async def _follow(self) -> int:
        """Passes changes on until the watch ends. Returns the pause before the next watch."""
        try:
            async for told in self._watch:
                if isinstance(told, ListAgain) or self._is_loss(told):
                    self._hear(told)
        except TenureError as error:
            is_soon = retryable(error) and error.status != "OVERLOADED"
            return _PAUSE_NS if is_soon else _REFUSED_PAUSE_NS
        except Exception as error:  # a bug, for which nothing else need end
            self._runtime.report(error)
            return _REFUSED_PAUSE_NS
        return 0

    def _is_loss(self, change: Change) -> bool:
        if change.kind is ChangeKind.TRANSFERRED:
            return change.owner != self._owner
        return change.kind not in _GAINS
