"""The end of a gateway. One deadline for everything: each step gets what is left of it.

The keeper ends first, so that no renewal of its comes behind a release. A lease that lapses while
it waits for its turn is claimed all the same, unless somebody else has it by then.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING

from tenure._internal.keeper.teardown import Teardown
from tenure._internal.keeper.teardown_renewer import PAUSE_NS
from tenure._internal.lease.keeping import Kept, Mark
from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.call import Call
from tenure._internal.rpc.process import NS_PER_MS, now_ns
from tenure.errors import TenureError, UnknownError
from tenure.results import Item, Kind, Outcome, State

if TYPE_CHECKING:
    from tenure._internal.rpc.client import BaseClient

Stop = Callable[[str, str, int], object]
"""Stops the sandbox of (namespace, key), which should be done by that instant (``now_ns()``)."""

_GONE = frozenset((Kind.RELEASED, Kind.NOT_OWNER, Kind.HELD))


class Ending:
    """What has to be let go until ``end_ns``. Each method returns how many had to be left to their
    TTL."""

    def __init__(self, client: BaseClient, owner: str, end_ns: int) -> None:
        self._client = client
        self._owner = owner
        self._end_ns = end_ns

    async def tear_down(self, leases: list[Kept], stop: Stop) -> int:
        """One sandbox after the other, each under a marker."""
        left = 0
        for kept in leases:
            left += not await self._stop(kept, stop)
            _forget(kept)
        return left

    async def release(self, leases: list[Kept]) -> int:
        """All of them, in all namespaces at once; again where the answer was lost."""
        left, pending = len(leases), leases
        while pending and (length_ms := self._left_ms()) > 0:
            deadline_ns = now_ns() + length_ms * NS_PER_MS
            jobs = {self._job_of(some, deadline_ns): some for some in _batches(pending)}
            await self._client.run_jobs(list(jobs), lambda ended: None)
            pending = []
            for job, some in jobs.items():
                if isinstance(job.error, UnknownError):
                    pending += some
                elif job.error is None:
                    left -= sum(outcome.kind in _GONE for outcome in job.result)
                    pending += [kept for kept, one in zip(some, job.result) if _rename(kept, one)]
            if any(isinstance(job.error, UnknownError) for job in jobs):
                await self._client.runtime.sleep_until(min(now_ns() + PAUSE_NS, self._end_ns))
        for kept in leases:
            _forget(kept)
        return left

    def _job_of(self, leases: list[Kept], deadline_ns: int) -> Call:
        items = tuple(Item(kept.key, kept.token) for kept in leases)
        return Call(Request("release", leases[0].namespace, self._owner, items), deadline_ns)

    def _left_ms(self) -> int:
        """For the next call; 0: there is no time for one."""
        left_ms = (self._end_ns - now_ns()) // NS_PER_MS
        return 0 if left_ms < rules.DEADLINE_MS_MIN else min(left_ms, rules.DEADLINE_MS_MAX)

    async def _stop(self, kept: Kept, stop: Stop) -> bool:
        """True: nothing of ours is left under that key, as far as the node can tell."""
        # The token keeps us from what another process has under our name. Where the lease has
        # lapsed there is none to name.
        has_lapsed = False
        while (length_ms := self._left_ms()) > 0:
            teardown = Teardown(self._client, kept.namespace, kept.key, kept.ttl_ms)
            try:
                await teardown.begin(length_ms, None if has_lapsed else kept.token)
                if teardown.ok:
                    return await self._stop_under(teardown, kept, stop)
            except BaseException as error:
                await teardown.abandon()
                if not isinstance(error, TenureError):
                    raise
                break
            kind = teardown.outcome.kind
            if has_lapsed or not (kind is Kind.LAPSED or _rename(kept, teardown.outcome)):
                return kind in _GONE
            has_lapsed = kind is Kind.LAPSED
        return False

    async def _stop_under(self, teardown: Teardown, kept: Kept, stop: Stop) -> bool:
        """The marker is refreshed for as long as the stop runs, also beyond the deadline."""
        try:
            await self._client.runtime.call(partial(stop, kept.namespace, kept.key, self._end_ns))
        except Exception as error:  # the others are to be stopped all the same
            self._client.runtime.report(error)
        return await teardown.end(deadline_ms=max(self._left_ms(), rules.DEADLINE_MS_MIN))


def _rename(kept: Kept, outcome: Outcome) -> bool:
    """An acquire of ours that was not answered may have drawn another token than the one we know.
    True: the refusal names it, so that it is to be asked for by that."""
    holder = outcome.holder
    if outcome.kind is not Kind.STALE or holder is None or kept.unsettled == 0:
        return False
    if holder.state is not State.OWN or holder.token <= kept.token:
        return False
    kept.token = holder.token
    return True


def _forget(kept: Kept) -> None:
    """Another shutdown, if this one is interrupted, has nothing to do with it."""
    kept.shown = (0, Mark.NONE)


def _batches(leases: list[Kept]) -> Iterator[list[Kept]]:
    """Leases of one namespace, as many as a call takes."""
    for _, group in itertools.groupby(leases, lambda kept: kept.namespace):
        some = list(group)
        for index in range(0, len(some), rules.KEYS_MAX):
            yield some[index : index + rules.KEYS_MAX]
