"""A backend that runs nothing, for tests of a gateway."""

from __future__ import annotations

import uuid
from collections.abc import Sequence
from dataclasses import replace

from tenure.sandbox.backend import Instance, check_name, fleet_mark
from tenure.sandbox.spec import Spec


class MemoryBackend:
    """Sandboxes are entries of ``instances``, by id. Pools of one process may share it, and a test
    may change it to make a sandbox die, move or appear."""

    def __init__(self, name: str = "default") -> None:
        self.scope = f"memory:{check_name('name', name)}"
        self.instances: dict[str, Instance] = {}

    async def create(
        self,
        sandbox_id: str,
        identity: str,
        *,
        user: str = "",
        thread: str | None = None,
        spec: Spec | None = None,
    ) -> Instance:
        incarnation = uuid.uuid4().hex
        url = f"memory://{incarnation}"
        created = Instance(self.scope, sandbox_id, incarnation, identity, url, fleet=fleet_mark())
        if spec is not None:
            created = replace(created, spec_digest=spec.digest, has_mounts=bool(spec.mounts))
        return self.instances.setdefault(sandbox_id, created)

    async def find(self, sandbox_id: str) -> Instance | None:
        return self.instances.get(sandbox_id)

    async def list(self) -> Sequence[Instance]:
        return tuple(self.instances.values())

    async def stop(self, instance: Instance) -> None:
        present = self.instances.get(instance.id)
        if present is not None and present.incarnation == instance.incarnation:
            self.instances.pop(instance.id, None)
