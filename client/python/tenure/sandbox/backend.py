"""What a pool needs from whatever runs the sandboxes: four coroutines and a name."""

from __future__ import annotations

import asyncio
import enum
import re
from dataclasses import dataclass
from typing import Awaitable, Protocol, Sequence, TypeVar

from tenure.sandbox.config import invalid
from tenure.sandbox.errors import BackendError

_T = TypeVar("_T")


class Health(str, enum.Enum):
    """Of an instance, when the backend looked."""

    STARTING = "starting"
    READY = "ready"
    DEAD = "dead"


@dataclass(frozen=True)
class Instance:
    """One incarnation of a sandbox. Store it to ask ``locate`` later whether it still exists.

    Attributes:
        scope: ``Backend.scope`` of the backend that runs it.
        id: the sandbox id, which is also the key of its lease.
        incarnation: never used twice, such as a container id or a pod UID.
        identity: the digest of (user, thread) that ``create`` was given, 64 hexadecimal digits.
            None: it was made by something else; the pool reaps it and never hands it out.
        url: where it answers; None if it has no address.
    """

    scope: str
    id: str
    incarnation: str
    identity: str | None
    url: str | None = None
    health: Health = Health.READY

    def __post_init__(self) -> None:
        check_name("id", self.id)
        check_name("incarnation", self.incarnation)
        if self.identity is not None and not _matches("[0-9a-f]{64}", self.identity):
            raise invalid("identity", self.identity, "must be 64 hexadecimal digits or None")
        if not isinstance(self.url, (str, type(None))):
            raise invalid("url", self.url, "must be a string or None")
        object.__setattr__(self, "health", Health(self.health))  # a string, if read from JSON


class Presence(str, enum.Enum):
    """Whether one exact incarnation exists."""

    PRESENT = "present"
    ABSENT = "absent"
    """It is gone for good."""
    UNKNOWN = "unknown"
    """It may exist: keep whatever refers to it, and ask again."""


@dataclass(frozen=True)
class Location:
    """The answer of ``locate``. ``instance`` is set if it is PRESENT, with its current URL."""

    presence: Presence
    instance: Instance | None = None


class Backend(Protocol):
    """Runs sandboxes. All gateways of one Tenure namespace must see the same ones.

    A method that cannot tell raises. Methods are called concurrently on the pool's event loop, must
    not block it, and are cancelled after ``Config.backend_timeout_ms``.
    """

    @property
    def scope(self) -> str:
        """The kind of backend and its namespace, such as ``docker:agents``."""

    async def create(self, sandbox_id: str, identity: str) -> Instance:
        """Starts a sandbox without waiting for it. If the id exists, returns that instance."""

    async def find(self, sandbox_id: str) -> Instance | None:
        """The instance with its current health and URL; None if there certainly is none."""

    async def list(self) -> Sequence[Instance]:
        """All instances, dead ones too. It may report a ready one as STARTING."""

    async def stop(self, instance: Instance) -> None:
        """Removes this incarnation and no other; returns once it is gone, also if it was before."""


class BoundedBackend:
    """A backend whose calls have a time limit and raise nothing but BackendError."""

    def __init__(self, backend: Backend, timeout_ms: int) -> None:
        self._backend = backend
        self._timeout_ms = timeout_ms

    @property
    def scope(self) -> str:
        return self._backend.scope

    async def create(self, sandbox_id: str, identity: str) -> Instance:
        return await self._call(f"create {sandbox_id}", self._backend.create(sandbox_id, identity))

    async def find(self, sandbox_id: str) -> Instance | None:
        return await self._call(f"find {sandbox_id}", self._backend.find(sandbox_id))

    async def list(self) -> Sequence[Instance]:
        return await self._call("list sandboxes", self._backend.list())

    async def stop(self, instance: Instance) -> None:
        await self._call(f"stop {instance.id}", self._backend.stop(instance))

    async def _call(self, what: str, call: Awaitable[_T]) -> _T:
        try:
            return await asyncio.wait_for(call, self._timeout_ms / 1000)
        except Exception as error:
            reason = str(error) or repr(error)
            if isinstance(error, asyncio.TimeoutError):
                reason = f"no answer within {self._timeout_ms} ms"
            raise BackendError(f"cannot {what} in {self.scope}: {reason}") from error


def check_name(field: str, value: str) -> str:
    """A name that is safe as a lease key, a container name and a part of a URL."""
    if not _matches("[A-Za-z0-9][A-Za-z0-9_.-]{0,127}", value):
        raise invalid(field, value, "must be 1..128 of A-Z a-z 0-9 _ . -, a letter or digit first")
    return value


def _matches(pattern: str, value: object) -> bool:
    return isinstance(value, str) and re.fullmatch(pattern, value) is not None
