"""What the pool raises. Errors of the node pass through as they are; see ``tenure.errors``."""

from __future__ import annotations

import re

from tenure import TenureError


def printable(text: str) -> str:
    """With escapes for line breaks and for all else that could steer a terminal."""
    return "".join(one if one.isprintable() else ascii(one)[1:-1] for one in text)


class SandboxError(TenureError):
    """Base of the pool's own errors. A message can quote a sandbox or a provisioner, so its control
    characters are escaped, and its further lines are indented: none can pass for a line of a log.
    """

    code = "SANDBOX"

    def __init__(self, message: str, **details: str | None) -> None:
        lines = re.split("\r?\n(?:  )?", str(message).expandtabs())
        super().__init__("\n  ".join(map(printable, lines)), **details)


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
