"""What a node in memory answers to ``describe`` and ``queues``; docs/protocol.md, 2.2. No I/O."""

from __future__ import annotations

from typing import Any

from tenure.results import WHOLE_KEY
from tenure.testing.queues import Need
from tenure.testing.request import SHARES_RESUME_LEN, Request
from tenure.testing.table import LeaseTable

Map = dict[str, Any]


def description(table: LeaseTable, request: Request) -> Map:
    """All of a reply to ``describe`` but the key's lease."""
    namespace, key = request.namespace, request.items[0].key
    after = int.from_bytes(request.resume or b"", "big")
    shares = _shares(table, namespace, key)
    rest = [number for number in shares if number > after]
    page = [shares[number] for number in rest[: request.limit]]
    totals = _totals(table, namespace, key, shares)
    permits = table.queues.permits_of(namespace, key).values()
    body = {
        "permits": [{"key": one.need.key.decode(), **_amounts(one.need)} for one in permits],
        "used": totals["used"],
        "holding": totals["holders"],
        "waiting": totals["waiting"],
        "holders": [share for share in page if "token" in share],
        "waiters": [share for share in page if "ticket" in share],
    }
    if len(rest) > len(page):
        body.update(more=True, resume=rest[len(page) - 1].to_bytes(SHARES_RESUME_LEN, "big"))
    return body


def queue_page(table: LeaseTable, request: Request) -> Map:
    """The reply to ``queues``."""
    namespace, after = request.namespace, request.after or b""
    keys = [
        key
        for key in table.queues.keys(namespace)
        if key.startswith(request.prefix) and key > after
    ]
    rows = [
        _totals(table, namespace, key, _shares(table, namespace, key))
        for key in keys[: request.limit]
    ]
    return {"queues": rows, **({"more": True} if len(keys) > len(rows) else {})}


def why(body: Map) -> Map:
    """What ``why`` adds to a reply. This node knows holders and tickets, and remembers no ends."""

    def rows(*lists: str) -> list[Map]:
        names = ("key", "owner", "token", "blocked_key")
        found = [row for name in lists for row in body.get(name, ()) if row]
        return [{name: row[name] for name in names if name in row} for row in found]

    notes = [{"cause": "losses_known"}, {"cause": "releases_known"}]
    callers = rows("leases", "holders")
    return {"callers": callers, "contenders": rows("waiters"), "ended": [], "notes": notes}


def _totals(table: LeaseTable, namespace: bytes, key: bytes, shares: dict[int, Map]) -> Map:
    has_lease = table.owner(namespace, key) is not None
    return {
        "key": key.decode(),
        "used": WHOLE_KEY if has_lease else table.queues.used(namespace, key),
        "holders": len(table.queues.holders(namespace, key)),
        "waiting": len(table.queues.queue(namespace, key)),
        "limit": min((one.get("limit", WHOLE_KEY) for one in shares.values()), default=WHOLE_KEY),
        "since_ms": min((one["since_ms"] for one in shares.values()), default=0),
    }


def _shares(table: LeaseTable, namespace: bytes, key: bytes) -> dict[int, Map]:
    """The holders and waiters of a key by their numbers, oldest first."""
    shares = {}
    for lease_key, permit in table.queues.holders(namespace, key).items():
        lease = table.owner(namespace, lease_key)
        assert lease is not None
        shares[permit.number] = {
            "key": lease_key.decode(),
            "owner": lease.owner.decode(),
            "state": lease.state.value,
            "token": lease.token,
            **_amounts(permit.need),
            "since_ms": permit.since_ms,
            "ms_left": lease.expiry_ms - table.clock_ms,
        }
    for ticket, need in table.queues.queue(namespace, key).items():
        shares[ticket.number] = {
            "key": ticket.name[1].decode(),
            "owner": ticket.name[2].decode(),
            "ticket": ticket.number,
            "blocked_key": ticket.places[-1].key.decode(),
            **_amounts(need),
            "since_ms": ticket.since_ms,
            "ms_left": ticket.expiry_ms - table.clock_ms,
        }
    return dict(sorted(shares.items()))


def _amounts(need: Need) -> Map:
    if need.weight == WHOLE_KEY:
        return {"exclusive": True}
    return {"weight": need.weight, **({} if need.limit == WHOLE_KEY else {"limit": need.limit})}
