"""Hears of a loss when it happens. Without that a lease which somebody has taken is missed when it
is renewed the next time, a third of its TTL later.

Whom a change names as the next holder has the lease: that is told at once, and no renewal is waited
for, which may be behind one of thousands of leases. Where a change leaves open whether the lease is
ours it is renewed at once, and the answer counts like any other. So a node that shows no changes
costs time and nothing else.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Callable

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
_REFUSED_PAUSE_NS = 10 * _PAUSE_NS  # before one is asked again that shows no changes

_GAINS = frozenset((ChangeKind.GRANTED, ChangeKind.REESTABLISHED))


class Losses:
    """Of that owner, in all namespaces. ``hear`` is called by the worker of ``start``, with
    changes that may have cost a lease, REGRANTED among them, for another process may have our name;
    and with ListAgain: any may be lost."""

    def __init__(self, client: BaseClient, owner: str, hear: Callable[[Told], object]) -> None:
        self._owner = owner
        self._hear = hear
        self._watch = client.follow(Request("watch", owner=owner), _CALL_MS)
        self._runtime = client.runtime
        self._cancel: Callable[[], object] = lambda: None
        self._orders: Mailbox[bool] = client.runtime.mailbox()  # to begin, or to end
        self._is_begun = False

    def start(self) -> None:
        """Starts the worker. It decides nothing: nobody need wait for its end."""
        self._cancel = self._runtime.spawn(self._run, "tenure-watcher", self._watch.close)

    def begin(self) -> None:
        """There is something to lose; for one thread, and harmless once more."""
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
        """Until there are no more changes; returns for how long not to ask for any."""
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
