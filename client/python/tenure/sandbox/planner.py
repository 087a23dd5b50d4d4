"""Decides which sandbox an acquire wants: its specification, and the id that follows from the
user, the thread, the configured version and the contract that the backend has negotiated.

A pool acquires only the sandboxes of its own version, but adopts those of any version.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace

from tenure import derive_id
from tenure.sandbox import _log
from tenure.sandbox.backend import BoundedBackend, Capabilities, Support
from tenure.sandbox.config import Config, invalid, version_text
from tenure.sandbox.errors import BackendError
from tenure.sandbox.registry import Registry
from tenure.sandbox.shielding import shield
from tenure.sandbox.spec import Spec, check_nested_sources

SpecFunction = Callable[..., Spec | Awaitable[Spec]]
"""Called with the user and the thread, which is None for a sandbox without a thread."""


@dataclass(frozen=True)
class Plan:
    """The sandbox that one acquire wants. ``versions`` are those that went into the id."""

    id: str
    identity: str
    user: str
    thread: str | None
    spec: Spec
    versions: tuple[str, str]


class Planner:
    """An acquire waits for the backend's capabilities only until the first answer. After that,
    each reconciliation asks again, and the last answer stays valid while the backend is away."""

    def __init__(
        self, registry: Registry, backend: BoundedBackend, config: Config, spec: SpecFunction | None
    ) -> None:
        self._registry = registry
        self._backend = backend
        self._config = config
        self._spec = spec
        self._known = None if backend.negotiates else Capabilities()
        self._asking: asyncio.Task[Capabilities] | None = None
        self._has_warned = False

    async def negotiate_first(self) -> None:
        """Call it before ``plan``. Raises BackendError until the backend has answered once."""
        if self._known is None:
            await self._ask_once()

    async def plan(self, user: str, thread: str | None, nonce: str, id_only: bool = False) -> Plan:
        """``nonce`` makes the id of a sandbox without a thread unique. With ``id_only`` the
        ``spec`` function, which may make directories, is called only if the id depends on it."""
        versions, known = self._versions(), self._known or Capabilities()
        spec = Spec() if id_only and known.has_labels else await self._make_spec(user, thread)
        self._backend.check_spec(spec)
        is_ignored = known.support is Support.TOO_OLD or not self._backend.takes_spec()
        if is_ignored and spec != Spec() and not self._has_warned:
            self._has_warned = True
            _log.warning("%s is too old for specifications, and ignores them", self._backend.scope)
        if not self._backend.takes_spec():
            spec = Spec()
        extra = (*versions, "" if known.has_labels else spec.digest, nonce)
        derived = derive_id(user, thread or "", *(extra if any(extra) else ()))
        identity = derived.identity.hex() if known.has_labels else derived.id * 2
        return Plan(derived.id, identity, user, thread, spec, versions)

    def is_current(self, plan: Plan) -> bool:
        return plan.versions == self._versions()

    async def negotiate(self) -> Capabilities:
        """Asks the backend now. If it does not answer, returns the last answer as UNREACHABLE."""
        try:
            return await self._ask_once() if self._backend.negotiates else Capabilities()
        except BackendError as error:
            _log.warning("%s", error)
            return replace(self._known or Capabilities(), support=Support.UNREACHABLE)

    async def _ask_once(self) -> Capabilities:
        """Concurrent callers share one question."""
        if self._asking is None or self._asking.done():
            self._asking = self._registry.spawn(self._ask())
        return await shield(self._asking)

    async def _ask(self) -> Capabilities:
        self._known = await self._backend.negotiate(is_first=self._known is None)
        return self._known

    def _versions(self) -> tuple[str, str]:
        version = self._config.version
        contract = self._known.contract if self._known else None
        return version_text(version() if callable(version) else version), version_text(contract)

    async def _make_spec(self, user: str, thread: str | None) -> Spec:
        if self._spec is None:
            return Spec()
        # A plain function may use the disk, as Layout does. A coroutine only begins on the thread.
        spec = await asyncio.to_thread(self._spec, user, thread)
        if inspect.isawaitable(spec):
            spec = await spec
        if not isinstance(spec, Spec):
            raise invalid("spec", type(spec), "must return a tenure.sandbox.Spec")
        if len(spec.mounts) > 1:
            await asyncio.to_thread(check_nested_sources, spec)
        return spec
