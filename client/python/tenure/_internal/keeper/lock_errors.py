"""The errors of a lock, with the reason why it was not granted or was lost."""

from __future__ import annotations

import contextlib
from collections import deque
from typing import TYPE_CHECKING

from tenure._internal.keeper.lock_renewer import Row
from tenure._internal.protocol.protocol import DescriptionPage, Request
from tenure._internal.rpc import answers
from tenure._internal.rpc.process import NEVER_NS, now_ns
from tenure.errors import LockLostError, LockTimeoutError, TenureError
from tenure.results import WHOLE_KEY, Item, Outcome

if TYPE_CHECKING:
    from tenure._internal.rpc.client import BaseClient

_CAUSE_MS = 500  # The deadline for asking why a lock was lost.
_CAUSES = {
    "paused": "this process was paused, or its event loop blocked",
    "unreachable": "no node was reached that could renew it",
}
_asked_ns = deque([-NEVER_NS] * 20, 20)  # A process asks for at most so many causes in a second.


def timeout_error(keys: list[str], wait_ms: int | None, refusal: Outcome) -> LockTimeoutError:
    """Names the holder or the queue that was in the way."""
    why = refusal.kind.value if refusal.holder is None else f"{refusal.holder.owner} holds it"
    if (blocked := refusal.blocked) is not None:
        if blocked.used >= WHOLE_KEY or (blocked.used > 0 and blocked.limit >= WHOLE_KEY):
            state = "is locked"
        elif blocked.limit >= WHOLE_KEY:
            state = "is free"
        else:
            state = f"has {blocked.used} of {blocked.limit} in use"
        why = f"{blocked.key!r} {state}, with {blocked.waiting} earlier in its queue"
    names = ", ".join(map(repr, keys))
    return LockTimeoutError(
        f"could not lock {names} within {wait_ms} ms: {why}; retry, or raise wait_ms"
    )


def unit_hint(ttl_ms: int, cause: str | None) -> str:
    """Returns what to append to the report of a loss, if the TTL was probably meant as seconds."""
    if ttl_ms >= 200 or cause not in (None, "paused", "unreachable", "expired"):
        return ""
    return f"; ttl_ms is in milliseconds, so {ttl_ms} seconds would be {ttl_ms * 1000}"


async def lost_error(
    client: BaseClient, key: str, row: Row, answer: Outcome | None
) -> LockLostError:
    """Asks the node for the cause only if it has just given an ``answer`` to the release."""
    cause, taker = row.deadline_cause, None
    if answer is not None and now_ns() - _asked_ns[0] > 10**9:
        _asked_ns.append(now_ns())
        items = (Item(row.lease_key),)
        request = Request("describe", row.namespace, None, items, why_token=row.token)
        with contextlib.suppress(TenureError):
            page = await client._run(request, _CAUSE_MS, answers.of(DescriptionPage))
            for end in page.description.why.ended if page.description.why else ():
                # A repeated release may have ended the lease itself.
                if cause is None or end.get("cause") not in ("expired", "released"):
                    cause, taker = (str(end.get(name, "")) or None for name in ("cause", "taker"))
    why = "it was not renewed within its TTL"
    if cause == "max_hold":
        why = "it was held for max_hold_ms"
    elif answer is not None:
        why = f"{answer.holder.owner} has it now" if answer.holder else "it expired or was removed"
    message = (
        f"the lock on {key!r} (token {row.token}) was lost before its release: {why}; "
        "another holder may have run at the same time"
    )
    if cause is not None:
        message += f" (cause: {_CAUSES.get(cause, cause)}{f' by {taker}' if taker else ''})"
    error = LockLostError(message + unit_hint(row.ttl_ms, cause))
    error.cause, error.taker = cause, taker
    return error
