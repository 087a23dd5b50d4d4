"""Stands in for a container engine, so that the example needs no access to one.

A sandbox is a directory ROOT/ID that holds one empty file, INCARNATION.IDENTITY. A real gateway
uses DockerBackend or another backend of docs/sandbox-pool.md.
"""

import contextlib
import shutil
import uuid
from pathlib import Path
from typing import Sequence

from tenure.sandbox import Instance


class DirectoryBackend:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.scope = f"directory:{root}"

    def path(self, instance: Instance) -> Path:
        return self.root / instance.id / f"{instance.incarnation}.{instance.identity}"

    async def create(self, sandbox_id: str, identity: str) -> Instance:
        instance = Instance(self.scope, sandbox_id, uuid.uuid4().hex, identity)
        draft = self.root / f".{instance.incarnation}"
        draft.mkdir()
        (draft / self.path(instance).name).touch()
        try:
            draft.rename(self.root / sandbox_id)  # atomic, and fails if the sandbox exists
        except OSError:
            shutil.rmtree(draft)
            if existing := await self.find(sandbox_id):
                return existing
            raise
        return instance

    async def find(self, sandbox_id: str) -> Instance | None:
        with contextlib.suppress(FileNotFoundError):
            for file in (self.root / sandbox_id).iterdir():
                incarnation, identity = file.name.split(".")
                return Instance(self.scope, sandbox_id, incarnation, identity)
        return None

    async def list(self) -> Sequence[Instance]:
        found = [await self.find(path.name) for path in self.root.glob("[!.]*")]
        return [instance for instance in found if instance]

    async def stop(self, instance: Instance) -> None:
        self.path(instance).unlink(missing_ok=True)
        with contextlib.suppress(OSError):  # a successor may have the directory by now
            self.path(instance).parent.rmdir()
