"""The rules for `capacity`, `fleet_capacity` and `user_capacity`.

The count may be too low in the cases that the manual states:

- No gateway adopted a sandbox, or finished its create, before its slot expired.
- The cluster was restored.
- A create took effect after another sandbox of its id had come and gone, with their common slot.

Such a sandbox is `uncounted` for the rest of its life. Every other one must have a slot.
"""

import math

from days_world import NEVER


class Quotas:
    """`full_at` has when the slots last filled the limit of a user, or with None of the fleet."""

    def __init__(self, fleet):
        self.fleet, self.world, self.engine = fleet, fleet.world, fleet.engine
        self.uncounted, self.full_at, self._users = set(), {}, {}
        self._expiries_ms, self._seen = {}, None
        self._unstopped = {}  # for each box whose stop has failed, the gateway that sent it
        self.world.watchers.append(self._watch)

    def note_failed_stop(self, box, call):
        """The box keeps its place at that gateway until another one takes its lease."""
        self._unstopped[box] = call.gateway

    def check_create(self, key, call):
        """Called when a create is sent."""
        gateway, registry = call.gateway, call.gateway.pool._registry
        if gateway.config.capacity:
            owned = [one for one in self.engine.running if one != key and one in registry.entries
                     and registry.keeper.holds(one) and gateway.owns(one)]
            left = [box.instance.id for box, sender in self._unstopped.items()
                    if sender is gateway and not box.end and box.instance.id != key]
            places = {*owned, *left, *gateway.backend.creating}
            self.world.check(len(places) < gateway.config.capacity,
                             f"{gateway.name} created a sandbox beyond its capacity")

    def check_made(self, box, call):
        config, key = self.fleet.config, box.instance.id
        self._users[key.encode()] = box.pair[0]
        if not self._is_on():
            return
        is_overtaken = any(one.instance.id == key and one.ended_at >= call.sent_at
                           for one in self.engine.every.values())
        is_late = self.world.now - call.began_at >= self._slot_s() - config.ttl_ms / 1000
        has_slot = b"slot/" + key.encode() in self.fleet.node.leases()
        was_restored = self.fleet.node.was_restored_since(call.began_at)
        if is_overtaken or was_restored or (is_late and not has_slot):
            self.uncounted.add(box)
        self._seen = None
        counted = self._counted()
        self.world.check(len(counted) <= (config.fleet_capacity or math.inf),
                         f"{box} exceeds fleet_capacity")
        of_user = [one for one in counted if one.pair[0] == box.pair[0]]
        self.world.check(len(of_user) <= (config.user_capacity or math.inf),
                         f"{box} exceeds user_capacity")

    def was_full(self, user, since):
        return self.full_at.get(user, NEVER) >= since

    def _is_on(self):
        return bool(self.fleet.config.fleet_capacity or self.fleet.config.user_capacity)

    def _slot_s(self):
        config = self.fleet.config
        return (2 * config.ttl_ms + config.grace_ms + config.reconcile_interval_ms) / 1000

    def _counted(self):
        return [box for box in self.engine.of(self.fleet)
                if not box.end and box not in self.uncounted]

    def _watch(self):
        node, config = self.fleet.node, self.fleet.config
        state = (node._table, node._table.index, self.world.now)
        if state == self._seen:
            return
        self._seen = state
        self._unstopped = {box: sender for box, sender in self._unstopped.items()
                           if not box.end and not self._has_other_owner(box, sender)}
        if not self._is_on():
            return
        slots = {key[5:]: one for key, one in node.leases().items() if key.startswith(b"slot/")}
        if len(slots) >= (config.fleet_capacity or math.inf):
            self.full_at[None] = self.world.now
        if len(slots) >= (config.user_capacity or math.inf):
            users = [self._users.get(key) for key in slots]  # None: its create is still to come
            for user in set(users):
                if users.count(user) + users.count(None) >= config.user_capacity:
                    self.full_at[user or ""] = self.world.now
        for box in self._counted():
            if slot := slots.get(box.instance.id.encode()):
                self._expiries_ms[box] = slot.expiry_ms
            else:
                self.world.check(self._may_lack_slot(box), f"{box} runs without a slot")
                self.uncounted.add(box)

    def _has_other_owner(self, box, gateway):
        key = box.instance.id
        return key.encode() in self.fleet.node.leases() and not gateway.owns(key)

    def _may_lack_slot(self, box):
        node = self.fleet.node
        has_expired = self._expiries_ms.get(box, math.inf) <= node._table.clock_ms
        troubled_at = max(self.world.calm_since, self.fleet.left_at)
        return node.was_restored_since(box.made_at) or (
            has_expired and troubled_at >= self.world.now - self._slot_s())
