"""The verbs about tickets and permits: docs/protocol.md, 1.6."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from typing import Callable, Iterable

from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import Request, Result
from tenure._internal.rpc import answers
from tenure._internal.rpc.client import BaseClient
from tenure._internal.rpc.process import now_ns, process_stamp
from tenure._internal.rpc.session import NS_PER_MS
from tenure._internal.rpc.waits import is_shutdown
from tenure.duration import Duration
from tenure.errors import DeniedError, IncompatibleError, InvalidError, TenureError
from tenure.results import Count, Description, Item, Outcome, Permit, QueueCounts

_WITHDRAW_MS_MAX = 1000  # An interrupted caller waits no longer for the end of its ticket.


class QueueClient(BaseClient):
    """The plain calls, with those that queue for a key or show its queue."""

    async def acquire(
        self,
        key: str,
        *,
        ttl_ms: Duration,
        wait_ms: Duration | None = None,
        permits: Iterable[Permit] | None = None,
        stay: bool = False,
        meta: bytes | None = None,
        identity: bytes | None = None,
        namespace: str | None = None,
        owner: str | None = None,
        deadline_ms: Duration | None = None,
    ) -> Outcome:
        """As ``claim``, but never overtakes an older waiter at any node. FULL: a permit does not
        fit, or it is not our turn; ``Outcome.blocked`` says where.

        With ``wait_ms`` the call has a ticket in the queue, and keeps its place however long it
        waits. ``stay`` keeps the ticket after a refusal or an error, so that the next ``acquire``
        continues it; a caller that gives up then calls ``withdraw``.
        """
        request = self._write(
            "acquire", namespace, owner, ttl_ms=ttl_ms, wait_ms=wait_ms, permits=permits
        )
        request.items, request.stay = (Item(key, None, meta, identity),), stay
        return await self.run_acquire(request, deadline_ms, answers.outcome)

    async def run_acquire(
        self, request: Request, deadline_ms: Duration | None, finish: Callable[[Result], Outcome]
    ) -> Outcome:
        """For the keeper too. The node withdraws a ticket when the connection of its wait closes.
        It cannot between two calls of a long wait, or if it has died, so the client does it."""
        stamp, began_ns, wait = process_stamp(), now_ns(), self._pool.waits.of_caller(self.runtime)
        try:
            wait.depth += 1
            return await self._run_waiting(request, deadline_ms, finish)
        except BaseException as error:
            is_refused = isinstance(error, (InvalidError, DeniedError, IncompatibleError))
            must_withdraw = request.wait_ms and not request.stay and not is_refused
            if (must_withdraw or is_shutdown(error)) and stamp == process_stamp():
                length_ms = _WITHDRAW_MS_MAX
                if isinstance(error, TenureError):  # A call that fails keeps its deadline.
                    call_ms = max(request.wait_ms or 0, self._deadline_ms)
                    call_ms = rules.deadline_ms_or(deadline_ms, call_ms)
                    length_ms = min(length_ms, call_ms - (now_ns() - began_ns) // NS_PER_MS)
                await self.runtime.finish(self._try_withdraw(request, length_ms))
            raise
        finally:
            wait.depth -= 1

    async def _try_withdraw(self, request: Request, length_ms: int) -> None:
        if length_ms < rules.DEADLINE_MS_MIN:
            return
        with contextlib.suppress(TenureError):  # The ticket then ends with its TTL.
            await self.withdraw(
                request.items[0].key,
                namespace=request.namespace,
                owner=request.owner,
                deadline_ms=length_ms,
            )

    async def withdraw(
        self,
        key: str,
        *,
        namespace: str | None = None,
        owner: str | None = None,
        deadline_ms: Duration | None = None,
    ) -> Count:
        """Ends the ticket that an ``acquire`` of this key has left. The count is 1 or 0."""
        request = self._write("withdraw", namespace, owner)
        request.items = (Item(key),)
        return await self._run(request, deadline_ms, answers.count)

    async def describe(
        self,
        key: str,
        *,
        stale: bool = False,
        why: bool = False,
        namespace: str | None = None,
        deadline_ms: Duration | None = None,
    ) -> Description:
        """Who holds the key or a permit on it, and who waits for it.

        The node answers in pages of 1,000, which share the deadline. Each page is true of its own
        moment; the lease and the totals are those of the first, as is what ``why`` adds: the
        processes, the waiters without a ticket, and how the last leases ended.
        """
        began_ns, space = now_ns(), self._space(namespace)
        request = Request("describe", space, None, (Item(key),), stale=stale, why=why)
        page = await self._run(request, deadline_ms, answers.description_page, began_ns)
        whole = page.description
        while page.resume is not None:
            request = replace(request, resume=page.resume, why=False)
            page = await self._run(request, deadline_ms, answers.description_page, began_ns)
            more = page.description
            whole = replace(
                whole, holders=whole.holders + more.holders, waiters=whole.waiters + more.waiters
            )
        return whole

    async def queues(
        self,
        *,
        prefix: str | None = None,
        stale: bool = False,
        why: bool = False,
        namespace: str | None = None,
        deadline_ms: Duration | None = None,
    ) -> QueueCounts:
        """Every key that has permits or tickets, in byte order. The pages share the deadline."""
        began_ns, space = now_ns(), self._space(namespace)
        rows = QueueCounts()
        while True:
            after = rows[-1].key if rows else None
            request = Request("queues", space, stale=stale, prefix=prefix, after=after, why=why)
            page = await self._run(request, deadline_ms, answers.queue_page, began_ns)
            rows += page.rows
            rows.why, why = rows.why or page.why, False
            if not page.more or not page.rows:
                return rows
