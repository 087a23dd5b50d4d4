"""Permits and tickets, a second time (docs/protocol.md 1.6), and the invariants Q1 to Q4.

Nothing is summed up here: each decision counts the live leases and tickets again. An expired ticket
is dropped by comparison alone, however slowly the state machine removes it.

Where the contract is silent, the model and the state machine agree on these rules:

- A request removes the ended leases from each key that it checks, oldest permit first.
- A new permit writes a tombstone on its key, as if its lease had held and released that key. If the
  key already has a tombstone, that tombstone keeps its time.
- A ticket from before the first command of format 6 never causes OVERTAKEN.
"""
from collections import namedtuple

from model import OWN, Difference, Model, Tombstone

ALL = 2 ** 48  # the whole key
NEWEST = float("inf")  # the number of a request that has no ticket
LIMITS = {"permits_per_key_max": 10000, "tickets_per_key_max": 10000, "tickets_max": 100000}

Need = namedtuple("Need", "key weight limit")
Held = namedtuple("Held", "weight limit number since")


class Ticket:
    """A waiter. `needs` are its own key and its permits; it stands in the queues of `places`."""

    def __init__(self, cmd, number, since):
        self.cmd, self.number, self.since = cmd, number, since
        self.needs = needs_of(cmd)
        self.places = []
        self.expiry = 0
        self.woken = False
        self.written = (0, 0)

    def need_at(self, key):
        return next(need for need in self.places if need.key == key)


def permits_of(cmd):
    return [Need(key, ALL if exclusive else weight, limit or ALL)
            for key, weight, limit, exclusive in cmd.get("permits", ())]


def same_needs(ticket, cmd):
    return [need[:2] for need in ticket.needs] == [need[:2] for need in needs_of(cmd)]


def needs_of(cmd):
    return [Need(cmd["items"][0]["k"], ALL, ALL)] + permits_of(cmd)


class QueueModel(Model):
    """The model with permits and tickets."""

    def __init__(self, settings):
        super().__init__({**LIMITS, **settings})
        self.tickets = {}  # by (namespace, key, owner)
        self.number = 0  # the command at hand respects the tickets with a smaller number
        self.kept = {}  # the permits that the command at hand may not take from its lease
        self.permitted = set()  # the keys that had a permit at some time during this entry
        self.orders = False  # a command of format 6 has been carried out
        self.handlers.update(acquire=self.acquire, withdraw=self.withdraw)

    # --- counting -------------------------------------------------------------------------------

    def holders(self, ns, key):
        """The stored leases with a permit on the key, oldest permit first."""
        return sorted((lease for lease in self.leases.values()
                       if lease.where[0] == ns and key in lease.permits),
                      key=lambda lease: lease.permits[key].number)

    def used(self, ns, key):
        if self.live_at((ns, key)) is not None:
            return ALL
        return sum(lease.permits[key].weight for lease in self.holders(ns, key) if self.live(lease))

    def queue(self, ns, key, before=NEWEST):
        """The live tickets in the key's queue that are older than `before`, in order."""
        return sorted((ticket for where, ticket in self.tickets.items()
                       if where[0] == ns and ticket.number < before and
                       any(need.key == key for need in ticket.places)),
                      key=lambda ticket: ticket.number)

    def blocked(self, ns, need, number, held=0):
        """The one rule. Returns the outcome FULL, or None if the need fits."""
        older = [ticket.need_at(need.key) for ticket in self.queue(ns, need.key, number)]
        used, limit = self.used(ns, need.key), min(other.limit for other in [need, *older])
        if used - held + sum(other.weight for other in older) + need.weight <= limit:
            return None
        return f"FULL,{need.key},{used},{limit},{len(older)}"

    def bury_holders(self, ns, key):
        for lease in self.holders(ns, key):
            if not self.live(lease):
                self.bury(lease)

    # --- deciding -------------------------------------------------------------------------------

    def no_room(self, cmd, item, lease):
        ns = cmd["ns"]
        if lease is None:
            self.bury_holders(ns, item["k"])
            for holder in self.holders(ns, item["k"])[:1]:
                return ("LOST," if cmd["kind"] == "renew" else "HELD,") + self.holder(holder)
            full = self.blocked(ns, Need(item["k"], ALL, ALL), self.number)
            if full:
                return full
        has = lease.permits if lease else {}
        for need in permits_of(cmd):
            held = has[need.key].weight if need.key in has else 0
            if held < need.weight:
                self.touch((ns, need.key))
                self.bury_holders(ns, need.key)
                full = self.blocked(ns, need, self.number, held)
                if full:
                    return full
        if any(len(self.holders(ns, need.key)) >= self.settings["permits_per_key_max"]
               for need in permits_of(cmd) if need.key not in has):
            return "UNAVAILABLE,permits_per_key"
        self.kept = has if cmd.get("late") and lease and lease.owner == cmd["owner"] else {}
        return None

    def guards_more(self, cmd, lease):
        return cmd.get("fence") and any(
            need.key not in lease.permits or lease.permits[need.key].weight < need.weight
            for need in permits_of(cmd))

    def only_extends(self, cmd, lease):
        item = next(item for item in cmd["items"] if item["k"] == lease.where[1])
        return (item.get("m") in (None, lease.meta) and item.get("i") in (None, lease.identity) and
                not (cmd.get("destroy") and lease.state == OWN) and
                not self.guards_more({**cmd, "fence": True}, lease) and
                all(need.limit == lease.permits[need.key].limit for need in permits_of(cmd)
                    if need.weight == lease.permits[need.key].weight))

    def overtaken(self, cmd):
        ns, owner, seen = cmd["ns"], cmd["owner"], (cmd["seen"], cmd["seen_place"])
        keys = [item["k"] for item in cmd.get("items", ())]
        own = [lease for where, lease in self.leases.items()
               if where[0] == ns and lease.owner == owner and self.live(lease) and
               (where[1] in keys if keys else lease.state == OWN) and
               not (cmd.get("extend") and self.only_extends(cmd, lease))]
        tickets = [self.tickets[ns, key, owner] for key in keys if (ns, key, owner) in self.tickets]
        own += [ticket for ticket in tickets
                if not (cmd.get("share") and ticket.needs == needs_of(cmd))]
        return seen >= (self.index, self.place) or any(each.written > seen for each in own)

    def granted(self, cmd, item):
        ns = cmd["ns"]
        lease = self.leases[(ns, item["k"])]
        before = lease.permits
        if "permits" in cmd:
            lease.permits = {}
        for need in permits_of(cmd):
            old = before.get(need.key)
            age = (old.number, old.since) if old else (lease.token, self.clock)
            lease.permits[need.key] = Held(need.weight, need.limit, *age)
            self.permitted.add((ns, need.key))
            if not old:
                tomb = self.tombs.get((ns, need.key))
                token, ended = (tomb.token, tomb.ended) if tomb else (0, self.clock)
                self.remember((ns, need.key), Tombstone(
                    lease.owner, OWN, max(lease.token, token), "released", ended))
            if not old or old.weight < need.weight:
                self.check_room_taken(ns, need)
        for key, old in self.kept.items() if "permits" in cmd else ():
            if key not in lease.permits or lease.permits[key].weight < old.weight:
                lease.permits[key] = old

    def acquire(self, cmd, item, got):
        where = (cmd["ns"], item["k"], cmd["owner"])
        ticket = self.tickets.get(where)
        if ticket and not same_needs(ticket, cmd):
            del self.tickets[where]
            ticket = None
        self.number = ticket.number if ticket else NEWEST
        outcome = self.claim(cmd, item, got)
        kind, *fields = outcome.split(",")
        if kind == "GRANTED" and fields[2] == "0" and self.queue(*where[:2], self.number):
            raise Difference(f"Q4: {where} overtakes an older ticket")
        if kind == "GRANTED" or cmd.get("ticket"):
            self.tickets.pop(where, None)
        lease = self.live_at(where[:2])
        if (not cmd.get("ticket") or kind not in ("HELD", "FULL") or
                lease is not None and lease.owner == cmd["owner"]):
            return outcome
        refusal = self.enqueue(cmd, ticket, fields[0] if kind == "FULL" else item["k"])
        if not refusal and ticket and "seen" in cmd and (
                ticket.written > (cmd["seen"], cmd["seen_place"])):
            shared = self.tickets[where]
            shared.written, shared.expiry = ticket.written, max(shared.expiry, ticket.expiry)
            return outcome + ",queued,shared"
        return refusal or outcome + ",queued"

    def enqueue(self, cmd, old, refusing_key):
        """Writes the caller's ticket. Returns the outcome if a limit refuses that."""
        if old is None and len(self.tickets) >= self.settings["tickets_max"]:
            return "UNAVAILABLE,tickets"
        needs = needs_of(cmd)
        places = needs[:[need.key for need in needs].index(refusing_key) + 1]
        if any(len(self.queue(cmd["ns"], need.key)) >= self.settings["tickets_per_key_max"]
               for need in places[len(old.places) if old else 0:]):
            return "UNAVAILABLE,tickets_per_key"
        # No answer names the number of a ticket, so the model has its own, between the tokens.
        self.order += 1
        age = (old.number, old.since) if old else (self.last_token + self.order / 1e6, self.clock)
        ticket = self.tickets[(cmd["ns"], needs[0].key, cmd["owner"])] = Ticket(cmd, *age)
        ticket.places = places
        if self.orders:
            ticket.written = (self.index, self.place)
        ticket.expiry = self.clock + min(max(cmd["ttl"], 2000), 10000)
        return None

    def withdraw(self, cmd, item, _got):
        return str(int(self.tickets.pop((cmd["ns"], item["k"], cmd["owner"]), None) is not None))

    def run(self, cmd, kind):
        self.number = 0
        self.orders = self.orders or "seen" in cmd or cmd.get("fence", False)
        return super().run(cmd, kind)

    def age(self):
        super().age()
        self.tickets = {where: ticket for where, ticket in self.tickets.items()
                        if ticket.expiry >= self.clock}

    def restore(self, cmd):
        self.tickets.clear()
        return super().restore(cmd)

    def recover(self, cmd):
        self.tickets.clear()
        return super().recover(cmd)

    def apply(self, index, stamp, commands, answers):
        self.permitted = self.keys_with_permits()
        super().apply(index, stamp, commands, answers)
        self.check_exclusion()

    def keys_with_permits(self):
        return {(where[0], key) for where, lease in self.leases.items() for key in lease.permits}

    # --- invariants -----------------------------------------------------------------------------

    def check_exclusion(self):
        for ns, key in self.permitted:
            weights = [lease.permits[key].weight for lease in self.holders(ns, key)
                       if self.live(lease)] + [ALL] * (self.live_at((ns, key)) is not None)
            if ALL in weights and len(weights) > 1:
                raise Difference(f"Q1: {ns} {key} is held exclusively, and by others too")

    def check_room_taken(self, ns, need):
        """After a permit was granted or enlarged."""
        used = self.used(ns, need.key)
        if used > need.limit:
            raise Difference(f"Q2: {used} of {need} are used")
        for ticket in self.queue(ns, need.key, self.number):
            used += ticket.need_at(need.key).weight
            if used > ticket.need_at(need.key).limit:
                raise Difference(f"Q4: {need} took the room of the older ticket {ticket.cmd}")

    def check_wakeups(self, lines, stored_tickets):
        """A woken ticket fits where it was refused. Each ticket that fits has been woken, at the
        latest when nothing that has ended awaits removal."""
        names = [tuple(line.split(" ")) for line in lines]
        emptied = sorted(self.permitted - self.keys_with_permits())
        if sorted(name for name in names if len(name) == 2) != emptied:
            raise Difference(f"the last permit on {emptied} ended, but the wake-ups are {lines}")
        removed = stored_tickets == len(self.tickets) and all(map(self.live, self.leases.values()))
        for where, ticket in self.tickets.items():
            fits = not self.blocked(where[0], ticket.places[-1], ticket.number)
            if where in names and not fits:
                raise Difference(f"{where} was woken, but has no room")
            ticket.woken |= where in names
            if fits and removed and not ticket.woken:
                raise Difference(f"{where} has room, but was not woken")

    # --- reads ----------------------------------------------------------------------------------

    def read_describe(self, ns, key, now):
        """What `describe` shows; its `used` is the sum over the live leases (Q3)."""
        own = self.live_at((ns, key))
        own = own if own and own.expiry >= now else None
        holders = [(lease.permits[key], lease) for lease in self.holders(ns, key)
                   if self.live(lease) and lease.expiry >= now]
        waiters = [(ticket.need_at(key), ticket) for ticket in self.queue(ns, key)
                   if ticket.expiry >= now]
        shares = [(held.number, f"{lease.where[1]} {lease.owner} {held.weight} {held.limit} "
                   f"{held.since} {lease.expiry} {lease.token} -") for held, lease in holders]
        shares += [(ticket.number, f"{ticket.needs[0].key} {ticket.cmd['owner']} {need.weight} "
                    f"{need.limit} {ticket.since} {ticket.expiry} 0 ={ticket.places[-1].key}")
                   for need, ticket in waiters]
        used = ALL if own else sum(held.weight for held, _ in holders)
        head = [f"{used} {len(holders)} {len(waiters)}"]
        head += [f"{name},{held.weight}" for name, held in (own.permits if own else {}).items()]
        return "|".join([" ".join(head)] + [text for _, text in sorted(shares)])
