"""What the pool raises. Errors of the node pass through as they are; see ``tenure.errors``."""

from __future__ import annotations

from tenure import TenureError


class SandboxError(TenureError):
    """Base of the pool's own errors."""

    code = "SANDBOX"


class BackendError(SandboxError):
    """The backend failed, timed out or gave an answer that cannot be verified."""


class BusyError(SandboxError):
    """The acquire timed out, for example while the sandbox was being stopped."""


class CapacityError(SandboxError):
    """A limit was reached until the acquire timed out. ``detail`` names it: ``capacity``,
    ``user_capacity`` or ``fleet_capacity``."""


class ClosedError(SandboxError):
    """The pool was shut down, or belongs to another event loop or to the parent process."""


class IdentityError(SandboxError):
    """The id belongs to another (user, thread) or to another fleet, which keeps its sandbox."""


class NotReadyError(SandboxError):
    """The sandbox exited during start-up or did not become ready in time."""
