"""Finds a dead container that Podman still lists as running.

Podman learns of an exit from the container's monitor, conmon. If both are killed together, ``ps``
and ``inspect`` say "running" for ever, also with ``--sync``.

Unlike Docker, the service of Podman 4.3 creates a mount's source if that is missing, and refuses a
path with a double quote.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable

from tenure.sandbox.errors import BackendError

# What runc and crun say.
_STOPPED = re.compile(r"cannot exec in a stopped container|container `\w+` is not running")


class UnnoticedDeaths:
    """``run`` runs ``docker``. Under Docker, this costs one call in all."""

    def __init__(self, run: Callable[..., Awaitable[str]]) -> None:
        self._run = run
        self._is_podman: bool | None = None

    async def has_died(self, container: str) -> bool:
        """For a container that is listed as running. False in case of doubt."""
        try:
            if self._is_podman is None:
                self._is_podman = "podman" in (await self._run("version")).lower()
            if self._is_podman:
                await self._run("top", container)  # unlike exec, it starts nothing in the sandbox
        except BackendError:
            return bool(self._is_podman) and await self._runtime_says_stopped(container)
        return False

    async def _runtime_says_stopped(self, container: str) -> bool:
        """An exec is the only command for which Podman asks its runtime."""
        try:
            await self._run("exec", container, "/")  # a directory, so no code of the sandbox runs
        except BackendError as error:
            return _STOPPED.search(str(error)) is not None
        return False
