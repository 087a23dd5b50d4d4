"""What the pool raises. Errors of the node pass through as they are; see ``tenure.errors``."""

from __future__ import annotations

from tenure import TenureError


class SandboxError(TenureError):
    """Base of the pool's own errors."""

    code = "SANDBOX"


class BackendError(SandboxError):
    """The backend failed, timed out or gave an answer that cannot be verified."""


class BusyError(SandboxError):
    """The sandbox was being stopped, or taken by other gateways, until the acquire timed out."""


class CapacityError(SandboxError):
    """Every sandbox of this gateway was in use until the acquire timed out."""


class ClosedError(SandboxError):
    """The pool was shut down, or belongs to the parent of this process."""


class IdentityError(SandboxError):
    """The id belongs to another (user, thread), which keeps its sandbox."""


class NotReadyError(SandboxError):
    """The sandbox exited during start-up or did not become ready in time."""
