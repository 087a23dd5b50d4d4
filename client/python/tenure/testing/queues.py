"""The permits and tickets of a node in memory: docs/protocol.md, 1.6. No I/O.

The table asks here whether a request has room, and reports its grants, refusals and ends of leases.
"""

from __future__ import annotations

from dataclasses import dataclass

from tenure.results import WHOLE_KEY

_TICKET_TTL_MS_MIN = 2000
_TICKET_TTL_MS_MAX = 10_000

Name = tuple[bytes, bytes]
"""A namespace and a key."""

TicketName = tuple[bytes, bytes, bytes]
"""The namespace and key of the lease that a ticket waits for, and its owner."""


@dataclass(frozen=True)
class Need:
    """What a request asks of one key. ``WHOLE_KEY`` is an exclusive weight, or no limit."""

    key: bytes
    weight: int = WHOLE_KEY
    limit: int = WHOLE_KEY


@dataclass(frozen=True)
class HeldPermit:
    """A granted permit. ``number`` is the token with which it was first granted."""

    need: Need
    number: int
    since_ms: int


@dataclass(frozen=True)
class Blocked:
    """The first key without room, as in ``tenure.Blocked``."""

    key: bytes
    used: int
    limit: int
    waiting: int


@dataclass(eq=False)
class Ticket:
    """A waiter's place. It stands in the queues of ``places``: the lease's own key and the keys of
    its permits, up to the one that refused it."""

    name: TicketName
    number: int
    since_ms: int
    permits: tuple[Need, ...]
    places: tuple[Need, ...] = ()
    ttl_ms: int = 0
    expiry_ms: int = 0
    is_awaited: bool = False  # A request waits with it, so the node keeps renewing it.


class Queues:
    """``changes`` grows when permits are replaced or a ticket leaves a queue, since either may make
    room for a waiter."""

    def __init__(self) -> None:
        self.changes = 0
        self.tickets: dict[TicketName, Ticket] = {}
        self._permits: dict[Name, dict[bytes, HeldPermit]] = {}  # by lease, then the permit's key
        self._holders: dict[Name, dict[bytes, HeldPermit]] = {}  # by key, then the lease's key
        self._queues: dict[Name, dict[Ticket, Need]] = {}

    # --- permits ---

    def permits_of(self, namespace: bytes, lease_key: bytes) -> dict[bytes, HeldPermit]:
        """The permits of a lease by their keys, in the order of its request."""
        return self._permits.get((namespace, lease_key), {})

    def holders(self, namespace: bytes, key: bytes) -> dict[bytes, HeldPermit]:
        """The permits on a key by the keys of their leases, oldest first."""
        return self._holders.get((namespace, key), {})

    def used(self, namespace: bytes, key: bytes) -> int:
        """The sum of their weights."""
        return sum(permit.need.weight for permit in self.holders(namespace, key).values())

    def replace(self, lease: Name, needs: tuple[Need, ...], token: int, clock_ms: int) -> None:
        """Gives the lease exactly these permits. One that it had before keeps its age."""
        namespace, lease_key = lease
        before, permits = self._permits.pop(lease, {}), {}
        for need in needs:
            old = before.pop(need.key, HeldPermit(need, token, clock_ms))
            permits[need.key] = HeldPermit(need, old.number, old.since_ms)
            self._holders.setdefault((namespace, need.key), {})[lease_key] = permits[need.key]
        if permits:
            self._permits[lease] = permits
            self.changes += 1
        for key in before:
            del self._holders[namespace, key][lease_key]
            if not self._holders[namespace, key]:
                del self._holders[namespace, key]

    def blocked(self, lease: Name, need: Need, has_lease: bool, number: int) -> Blocked | None:
        """None if the need fits, beside the tickets older than ``number``. ``has_lease``: somebody
        has a lease on the needed key itself."""
        namespace, lease_key = lease
        held = self.permits_of(namespace, lease_key).get(need.key)
        held_weight = 0 if held is None else held.need.weight
        if held_weight >= need.weight:
            return None
        used = WHOLE_KEY if has_lease else self.used(namespace, need.key)
        queue = self.queue(namespace, need.key)
        older = [place for ticket, place in queue.items() if ticket.number < number]
        limit = min([need.limit, *(place.limit for place in older)])
        if used - held_weight + sum(place.weight for place in older) + need.weight <= limit:
            return None
        return Blocked(need.key, used, limit, len(older))

    # --- tickets ---

    def queue(self, namespace: bytes, key: bytes) -> dict[Ticket, Need]:
        """The tickets that stand in the key's queue, in no order, and what each needs of it."""
        return self._queues.get((namespace, key), {})

    def keys(self, namespace: bytes) -> list[bytes]:
        """Those with permits or tickets, in byte order."""
        names = {*self._holders, *self._queues}
        return sorted(key for space, key in names if space == namespace)

    def continued(self, name: TicketName, permits: tuple[Need, ...]) -> Ticket | None:
        """The ticket that a request continues. One for other keys or weights is removed."""
        ticket = self.tickets.get(name)
        asked = [(need.key, need.weight) for need in permits]
        if ticket is not None and asked != [(need.key, need.weight) for need in ticket.permits]:
            self.withdraw(name)
        return self.tickets.get(name)

    def write(self, ticket: Ticket, places: tuple[Need, ...], ttl_ms: int, clock_ms: int) -> None:
        """Adds or extends a ticket that waits for a lease with this TTL."""
        self.tickets[ticket.name] = ticket
        ticket.ttl_ms = min(max(ttl_ms, _TICKET_TTL_MS_MIN), _TICKET_TTL_MS_MAX)
        ticket.expiry_ms = clock_ms + ticket.ttl_ms
        self._move(ticket, places)

    def withdraw(self, name: TicketName) -> bool:
        """True if there was such a ticket."""
        ticket = self.tickets.pop(name, None)
        if ticket is not None:
            self._move(ticket, ())
        return ticket is not None

    def advance(self, clock_ms: int) -> None:
        """Renews the tickets that are awaited, however far the clock has jumped, and removes the
        others that have expired."""
        for ticket in list(self.tickets.values()):
            if ticket.is_awaited:
                ticket.expiry_ms = clock_ms + ticket.ttl_ms
            elif ticket.expiry_ms < clock_ms:
                self.withdraw(ticket.name)

    def _move(self, ticket: Ticket, places: tuple[Need, ...]) -> None:
        namespace = ticket.name[0]
        for place in ticket.places:
            self.changes += place not in places
            del self._queues[namespace, place.key][ticket]
            if not self._queues[namespace, place.key]:
                del self._queues[namespace, place.key]
        ticket.places = places
        for place in places:
            self._queues.setdefault((namespace, place.key), {})[ticket] = place
