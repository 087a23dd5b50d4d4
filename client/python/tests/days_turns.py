"""The rules for turns: what an acquire may hand out, and what a turn protects."""

import dataclasses

from days_world import NEVER


@dataclasses.dataclass(eq=False)
class Turn:
    gateway: object
    sandbox: object
    box: object
    began_at: float  # of its acquire
    ended_at: float = NEVER
    was_unprotected: bool = False


class Turns:
    def __init__(self, fleet):
        self.fleet, self.world, self.engine = fleet, fleet.world, fleet.engine
        self.running, self.every, self.last_tokens = [], [], {}
        self.world.watchers.append(self._watch)

    def begin(self, gateway, sandbox, pair, digests, began_at, earlier_tokens):
        world, check, box = self.world, self.world.check, gateway.box_of(sandbox.instance)
        world.note(f"    {gateway.name} has a turn on {box}")
        check(box.fleet is self.fleet, f"{box} of another fleet was handed out")
        check(box.pair == pair, f"{box} of {box.pair} was handed out to {pair}")
        check(box.spec_digest in digests, f"{box} was handed out with another specification")
        check(box.ready_at <= world.now, f"{box} was handed out before it was ready")
        check(pair[1] is not None or not self.on(box), f"{box} has no thread, and a second turn")
        check(sandbox.token > earlier_tokens.get(sandbox.id, 0), f"the token of {box} did not grow")
        for one in self.running:
            is_displaced = one.box.end and not box.end and one.sandbox.url == sandbox.url
            check(not (is_displaced and one.gateway is gateway and one.sandbox.is_protected()),
                  f"{gateway.name}'s turn on {one.box} goes on, and its URL leads to {box}")
        turn = Turn(gateway, sandbox, box, began_at)
        # If the backend does not answer, the pool reuses a sandbox whose lease has never left it.
        is_unchecked = world.calm_since >= began_at and box.end != "stopped"
        check(not box.end or is_unchecked or self._is_overridden(turn, box.ended_at),
              f"{box} was handed out although it has {box.end}")
        self.last_tokens[sandbox.id] = max(sandbox.token, self.last_tokens.get(sandbox.id, 0))
        self.running.append(turn)
        self.every.append(turn)
        return turn

    def end(self, turn):
        self.running.remove(turn)
        turn.ended_at = self.world.now

    def on(self, box):
        return [turn for turn in self.every if turn.box is box]

    def check_stop(self, box, call, decided_at):
        """Called when a stop takes effect. At `decided_at` its gateway had read the turns."""
        self.world.check(box.fleet is self.fleet or box.end, f"{box} of another fleet was stopped")
        if not self.engine.has_incarnations and not self._has_marker(box, call):
            self.fleet.reasons.note_stray_stop(box)
        for turn in self.running:
            if turn.box is box and not turn.gateway.is_killed and turn.sandbox.is_protected():
                again = " again" if turn.was_unprotected else ""
                self.world.check(
                    box.end or self._is_overridden(turn, decided_at),
                    f"{call.gateway.name} stopped {box} under a turn of {turn.gateway.name} that "
                    f"is protected{again}")

    def check_clean_up(self, vanished, call, decided_at):
        """Called when the stop of a vanished sandbox is sent. DeerFlow's provisioner may delete by
        name, so a later sandbox of that id must not be in use."""
        successor = self.engine.running.get(vanished.instance.id)
        for turn in self.running:
            if turn.box is successor and not turn.gateway.is_killed and turn.sandbox.is_protected():
                self.world.check(self._is_overridden(turn, decided_at),
                                 f"{call.gateway.name}'s clean-up may hit {successor} in a turn")

    def _has_marker(self, box, call):
        """False if the stop has outlasted the marker under which it was sent."""
        lease = self.fleet.node.leases().get(box.instance.id.encode())
        is_marked = lease is not None and lease.state.name == "DEL"
        return is_marked and call.gateway.owns(box.instance.id) and box.made_at <= call.sent_at

    def _is_overridden(self, turn, decided_at):
        """The manual's limits: a destroy, a stray stop without incarnations, and a restore, which
        ends the leases of turns until their next renewal."""
        reasons, ttl_s = self.fleet.reasons, self.fleet.config.ttl_ms / 1000
        first = min(turn.began_at, decided_at)
        return reasons.is_forced(turn.box) or any(
            first <= at and decided_at <= at + ttl_s for at in self.fleet.node.restores)

    def _watch(self):
        world, config = self.world, self.fleet.config
        ttl_s, interval_s = config.ttl_ms / 1000, config.reconcile_interval_ms / 1000
        for turn in self.running:
            gateway, box = turn.gateway, turn.box
            if gateway.is_killed or gateway.leaving_at is not None:
                continue
            if not turn.sandbox.is_protected():
                turn.was_unprotected = True
                timeout_s = (config.turn_timeout_ms or 10**9) / 1000
                world.check(
                    gateway.troubled_until + ttl_s >= turn.began_at or box.end
                    or self.fleet.node.was_restored_since(turn.began_at)
                    or self.fleet.reasons.is_forced(box) or world.now >= turn.began_at + timeout_s,
                    f"{gateway.name}'s turn on {box} lost its protection without a fault")
            elif box.end and self.engine.has_incarnations:
                since = max(box.ended_at, world.calm_since, turn.began_at)
                world.check(world.now <= since + 2 * interval_s + 1,
                            f"{gateway.name}'s turn goes on although {box} has {box.end}")
