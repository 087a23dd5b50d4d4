"""What a call raises when it did not end in an outcome.

An error never means "not yours": refusals (HELD, LOST, ...) are outcomes and are returned. The six
kinds are those of docs/protocol.md, section 1.4, and nothing else is to be decided by:

    InvalidError       breaks a rule; names field, value and rule
    UnavailableError   certainly not done; trying again may help
    UnknownError       may have been done; look, through the same client, before trying again
    DeniedError        this caller may not do that
    IncompatibleError  versions or clusters that cannot work together; names both
    InternalError      a bug or a broken disk; certainly not done

Only ``Client.lock``, which has no outcome to return, raises the errors named Lock...Error.
"""

from __future__ import annotations


class TenureError(Exception):
    """Base of everything that this package raises of its own.

    Attributes:
        code: one of the six words of the protocol, e.g. ``"UNAVAILABLE"``, or one of a lock.
        status: the exact reason, e.g. ``"NO_LEADER"``; for logs, not for decisions.
        detail: which node, limit or version is meant; None if there is none to name.
        field, value, rule: what broke which rule; None unless the error speaks of a field.
    """

    code = "INTERNAL"

    def __init__(
        self,
        message: str,
        *,
        status: str | None = None,
        detail: str | None = None,
        field: str | None = None,
        value: str | None = None,
        rule: str | None = None,
    ) -> None:
        super().__init__(message)
        self.message = message
        self.status = status if status is not None else self.code
        self.detail = detail
        self.field = field
        self.value = value
        self.rule = rule


class InvalidError(TenureError, ValueError):
    """A parameter breaks a rule: ``field``, ``value`` and ``rule`` name it. Nothing was done."""

    code = "INVALID"


class WrongTypeError(InvalidError, TypeError):
    """A parameter has the wrong type, such as a str for ``ttl_ms``. Nothing was done."""


class UnavailableError(TenureError):
    """Certainly not done: no node, no leader, no quorum, disk full, overloaded, a limit reached."""

    code = "UNAVAILABLE"


class UnknownError(TenureError):
    """May have been done. Read the key through the same client before trying again."""

    code = "UNKNOWN"


class DeniedError(TenureError):
    """This caller may not do that, or does not trust the node's certificate. Nothing was done."""

    code = "DENIED"


class IncompatibleError(TenureError):
    """Client and node, or two nodes, cannot work together. The message names both versions."""

    code = "INCOMPATIBLE"


class InternalError(TenureError):
    """A bug or a broken disk; certainly not done. The node's log has the details."""

    code = "INTERNAL"


class LockTimeoutError(TenureError, TimeoutError):
    """``Client.lock`` did not get its key within ``wait_ms``. The message names the holder."""

    code = "LOCK_TIMEOUT"


class LockLostError(TenureError):
    """A lock's lease ended before its block did: another holder may have run meanwhile.

    ``cause`` is "taken" (by the owner ``taker``), "expired", "purged", "released", "settled" or
    "restored"; "unreachable" if no node renewed it in time; "paused" if this process or its event
    loop did not run; "max_hold" if it was held for ``max_hold_ms``; None if it is not known.
    """

    code = "LOCK_LOST"
    cause: str | None = None
    taker: str | None = None


class LockNotHeldError(InvalidError, RuntimeError):
    """``Lock.release`` was called on a lock that has no acquisition to release."""


ERRORS_BY_CODE: dict[str, type[TenureError]] = {
    error.code: error
    for error in (
        InvalidError,
        UnavailableError,
        UnknownError,
        DeniedError,
        IncompatibleError,
        InternalError,
    )
}
