"""Says why each sandbox has ended: one log record and one count for each end.

A pool learns of a death at the next acquire, at its shutdown, or in a reconciliation. If it first
stops the sandbox for another reason, such as ``idle``, it reports that reason. Nobody reports a
sandbox that vanishes while it passes from one gateway to another, or during a restore.
"""

from __future__ import annotations

import enum
import logging
import re
from dataclasses import dataclass

from tenure.sandbox import _log
from tenure.sandbox.backend import Instance

_EXIT_CODE = re.compile(r"exit code -?\d+( \((a process in it had run )?out of memory\))?")


class EndReason(str, enum.Enum):
    """Why a sandbox has ended. The pool logs DIED and VANISHED as warnings."""

    IDLE = "idle"
    CAPACITY = "capacity"
    FLEET_CAPACITY = "fleet_capacity"
    USER_CAPACITY = "user_capacity"
    DESTROYED = "destroyed"
    SHUTDOWN = "shutdown"
    SINGLE_USE = "single_use"
    SPEC_CHANGED = "spec_changed"
    NOT_READY = "not_ready"
    ACQUIRE_FAILED = "acquire_failed"
    UNFINISHED_STOP = "unfinished_stop"
    NO_IDENTITY = "no_identity"
    DIED = "died"
    VANISHED = "vanished"


_MEANINGS = {
    EndReason.IDLE: "it had no turn for idle_timeout_ms",
    EndReason.CAPACITY: "this pool needed its place under capacity",
    EndReason.FLEET_CAPACITY: "an acquire needed its place under fleet_capacity",
    EndReason.USER_CAPACITY: "an acquire needed its place under user_capacity",
    EndReason.DESTROYED: "the program called destroy",
    EndReason.SHUTDOWN: "this pool shut down",
    EndReason.SINGLE_USE: "it had no thread, and its only turn is over",
    EndReason.SPEC_CHANGED: "an acquire asked for another specification",
    EndReason.NOT_READY: "it was not ready within ready_timeout_ms",
    EndReason.ACQUIRE_FAILED: "the acquire that created it failed or was given up",
    EndReason.UNFINISHED_STOP: "an earlier stop of it was begun and not finished",
    EndReason.NO_IDENTITY: "no pool has created it",
    EndReason.DIED: "the backend reported it dead",
    EndReason.VANISHED: "the backend no longer has it, and this pool did not stop it",
}


@dataclass(frozen=True)
class End:
    """``detail`` is what the backend knows of a death, such as the exit code."""

    instance: Instance
    reason: EndReason
    detail: str = ""


class Ends:
    """The ends that one pool has seen. It does no I/O but logging.

    ``counts`` always has every reason, so another thread may copy it. ``unconfirmed`` has, by id,
    the ends whose stop was sent and has not succeeded: the backend may still carry it out.
    """

    def __init__(self) -> None:
        self.counts = dict.fromkeys(EndReason, 0)
        self.unconfirmed: dict[str, End] = {}

    def expect(self, end: End) -> None:
        """Call it before a stop is sent. A stop that is repeated keeps its first reason."""
        if self._expected(end.instance) is None:
            self.unconfirmed[end.instance.id] = end

    def confirm(self, instance: Instance) -> bool:
        """Call it when the incarnation is gone. False: this pool has sent no stop for it."""
        if (end := self._expected(instance)) is not None:
            del self.unconfirmed[instance.id]
            self.report(end)
        return end is not None

    def confirm_predecessor(self, created: Instance, recorded: set[str]) -> None:
        """Call it after a create, since a stop of the new sandbox would replace the waiting end.
        ``recorded`` has the stop records. A pool that has released one has reported that end."""
        end = self.unconfirmed.get(created.id)
        if end is not None and end.instance.incarnation in recorded:
            self.confirm(end.instance)

    def report(self, end: End) -> None:
        reason, instance = end.reason, end.instance
        self.counts[reason] += 1
        _log.log(
            logging.WARNING if reason in (EndReason.DIED, EndReason.VANISHED) else logging.INFO,
            "sandbox %s ended (%s): %s", instance.id, reason.value,
            found[0] if (found := _EXIT_CODE.match(end.detail)) else _MEANINGS[reason],
            end_reason=reason.value, sandbox_id=instance.id,
        )
        log_explanation(instance, end.detail)

    def _expected(self, instance: Instance) -> End | None:
        end = self.unconfirmed.get(instance.id)
        return end if end and end.instance.incarnation == instance.incarnation else None


def log_explanation(instance: Instance, explanation: str) -> None:
    """Only at DEBUG, because it can have the sandbox's own output, and so its secrets."""
    if explanation:
        _log.debug("the backend says of sandbox %s: %s", instance.id, explanation)
