"""Removes what vanished sandboxes have left at the backend, such as the Service of an evicted Pod.

A pool looks after each sandbox that it has seen, in a list or as its own, and that the backend no
longer lists. So it does not matter who owned the sandbox, or whether anybody did. A finished stop
releases the ready record, so a sandbox that still has one may have remains.

Only a backend with ``remove_remains`` is asked. A plain ``stop`` could destroy a sandbox that has
only left the list, such as a container that somebody has renamed to keep it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import batched

from tenure import State, TenureError, aio
from tenure.sandbox import _log
from tenure.sandbox.backend import BoundedBackend, Instance
from tenure.sandbox.health import ready_key
from tenure.sandbox.leave.handover import BATCH_COUNT
from tenure.sandbox.registry import Registry
from tenure.sandbox.stopper import Stopper


@dataclass
class VanishedSweep:
    """``_listed`` has the last list, and ``_missing`` what may still need a stop, both by id."""

    _client: aio.Client
    _registry: Registry
    _stopper: Stopper
    _backend: BoundedBackend
    _listed: dict[str, Instance] = field(default_factory=dict)
    _missing: dict[str, Instance] = field(default_factory=dict)

    def observe(self, listed: Sequence[Instance]) -> None:
        seen, self._listed = self._missing | self._listed, {one.id: one for one in listed}
        self._missing = {key: one for key, one in seen.items() if key not in self._listed}

    async def stop_all(self, places: asyncio.Semaphore) -> None:
        """The next call repeats what fails."""
        self._missing |= self._registry.take_dropped()
        if not self._backend.leaves_remains:
            self._missing.clear()
        with contextlib.suppress(TenureError):
            await asyncio.gather(*(self._stop(one, places) for one in await self._find_due()))

    async def _find_due(self) -> list[Instance]:
        """One whose id has a lease waits, because its owner may yet stop or replace it."""
        due = []
        for batch in batched(list(self._missing.values()), BATCH_COUNT):
            records = await self._client.owners([ready_key(one) for one in batch])
            leases = await self._client.owners([one.id for one in batch])
            for instance, record, lease in zip(batch, records, leases):
                if record is None or record.state is State.DEL:
                    self._settle(instance)
                elif lease is None:
                    due.append(instance)
        return due

    async def _stop(self, instance: Instance, places: asyncio.Semaphore) -> None:
        registry = self._registry
        async with places:
            if registry.is_closed or registry.is_busy(instance.id):
                return
            try:
                async with registry.locked(instance.id):
                    is_unknown = instance.id not in registry.entries
                    if is_unknown and await self._stopper.stop_vanished(instance):
                        self._settle(instance)
            except TenureError as error:
                _log.warning("cannot clean up after sandbox %s: %s", instance.id, error)

    def _settle(self, instance: Instance) -> None:
        if self._missing.get(instance.id) is instance:
            del self._missing[instance.id]
