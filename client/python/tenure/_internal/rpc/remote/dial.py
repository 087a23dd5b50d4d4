"""One search for a node that has a leader: "Choice", "Names" and "Balancers" in docs/protocol.md.

The addresses are tried in turn. The next attempt begins when one has failed or is slow, and the
slow one goes on, as in Happy Eyeballs (RFC 8305). The caller steps all attempts itself, so a search
needs no thread, and works while the interpreter exits.
"""

from __future__ import annotations

import itertools
import socket
from collections.abc import Callable, Generator
from dataclasses import dataclass

from tenure._internal.rpc.call import jitter, not_connected, not_submitted, retryable
from tenure._internal.rpc.connection import Connection
from tenure._internal.rpc.process import NS_PER_MS, fork_guard, now_ns
from tenure._internal.rpc.remote.nodes import SILENCE_NS, Address, Node, Nodes
from tenure._internal.rpc.runtime import Runtime, is_ready
from tenure._internal.rpc.slots import open_files_max
from tenure._internal.rpc.sockets import connection_count
from tenure.errors import ERRORS_BY_CODE, DeniedError, TenureError, UnavailableError

_PORT_HINT = (
    "check the URL, its token file, and that the nodes run with --api. The URL names that port, "
    "not the one of --listen or --http"
)

_STAGGER_NS = 500 * NS_PER_MS  # of silence, before the next attempt begins
BACKOFF_NS_MAX = 4000 * NS_PER_MS  # between attempts while all nodes are slow
_REDIAL_NS = 100 * NS_PER_MS  # between rounds whose attempts have all ended
_ALERT_NS = 60_000 * NS_PER_MS  # after a failover: silence is then taken for a dead node
_POLL_NS_MAX = 20 * NS_PER_MS  # between looks at lookups, and at all attempts but the newest
SEARCH_NS = 10_000 * NS_PER_MS
"""How long a search lasts at most."""

_BALANCERS_MAX = 2  # More addresses are taken to be the nodes' own.
_REDIALS_MAX = 128
_SHARED_REDIALS_MAX = 16  # From then on only one dial begins rounds, since it may need them all.
_UNCROWDED_MAX = 8  # attempts of a client at once
_ELECTION_ATTEMPTS_MAX = 16  # If two nodes have no leader, probably none has.

Login = tuple[Connection, Node]
Attempt = Generator[tuple[socket.socket, bool], None, "Login | TenureError"]
"""Connects and logs in. It yields the socket that it waits for, and whether it waits to write."""


class UntrustedError(DeniedError):
    """The client has refused one node's certificate. Another node's may be trusted."""


@dataclass
class _Pending:
    address: Address
    begun_ns: int
    is_crowded: bool
    moved_ns: int  # when it last advanced
    awaited: tuple[socket.socket, bool] | None = None
    looked_ns: int = 0  # when it last advanced, or was found waiting
    waited_ns: int = 0  # for the node, at least. A delay of this process does not count.


Attempts = dict[Attempt, _Pending]


class Dial:
    """``run`` it once, then ``close`` it. ``begun`` has the address of each attempt. An attempt
    that is due waits until ``may_begin`` returns True. That is told whether the attempt is likely
    to be answered: it is the first, or follows a balancer's prompt answer without a leader."""

    def __init__(
        self,
        nodes: Nodes,
        begin: Callable[[Address], Attempt],
        may_begin: Callable[[bool], bool] = lambda _: True,
    ) -> None:
        self.begun: list[Address] = []
        self.has_inherited = False
        self.is_late = False
        """Its caller has spent time waiting for its turn, so its deadline says little of a node."""
        self._nodes = nodes
        self._begin = begin
        self._may_begin = may_begin
        self._backoff_ns = 0  # It grows with each attempt once three addresses are silent.
        self._moved_ns = 0  # when an attempt last began, advanced or ended
        self._pending: Attempts = {}
        self._leaderless: dict[Attempt, Login] = {}  # ``leastconn`` counts them while they are open
        self._failures: list[tuple[object, TenureError]] = []

    async def run(
        self,
        runtime: Runtime,
        deadline_ns: int,
        needs_leader: bool,
        is_needed: Callable[[], object] = lambda: True,
    ) -> Login | TenureError:
        """A node that has a leader. Unless the caller ``needs_leader`` the chosen node will do
        too, and any other once the search has failed. While no node is known to have a leader,
        the search takes only half of the caller's time."""
        began_ns = now_ns()
        end_ns = min(deadline_ns, began_ns + SEARCH_NS)
        while now_ns() < end_ns and is_needed():
            chosen = self._nodes.chosen
            if (found := self._step(None if needs_leader else chosen)) is not None:
                return found
            if self._leaderless and (chosen is None or chosen.leaderless_ns):
                if now_ns() >= (began_ns + end_ns) // 2:
                    break
            count = len(self.begun)
            if not self._dial_more(any([host.refresh() for host in self._nodes.hosts])):
                break
            if len(self.begun) > count:
                continue
            pause_ns = min(NS_PER_MS + (now_ns() - began_ns) // 8, _POLL_NS_MAX)
            until_ns = min(now_ns() + pause_ns, end_ns)
            if self._pending and (newest := next(reversed(self._pending.values())).awaited):
                await runtime.ready(newest[0], until_ns, newest[1])
            else:
                await runtime.sleep_until(until_ns)
        # A caller that was held up must not report a refusal as silence. One step connects, and
        # the next one sees the result.
        if now_ns() >= end_ns and (found := self._step(None) or self._step(None)) is not None:
            return found
        if needs_leader or not (self._leaderless and is_needed()):
            return self._summary()
        login = self._leaderless.pop(next(iter(self._leaderless)))
        self._nodes.choose(login[1])
        return login

    async def wait_for_leader(
        self, runtime: Runtime, until_ns: int, is_needed: Callable[[], object]
    ) -> Login | None:
        """After a search has failed, keeps asking its nodes whether they have a leader. That costs
        them less than the handshakes of a new search."""
        attempts = {node: attempt for attempt, (_, node) in self._leaderless.items()}
        while attempts and now_ns() < until_ns and is_needed():
            await runtime.sleep_until(now_ns() + _POLL_NS_MAX)
            for node, attempt in attempts.items():
                connection = self._leaderless[attempt][0]
                connection.receive()
                if connection.is_broken:
                    return None
                if not node.leaderless_ns:
                    return self._leaderless.pop(attempt)
                connection.check_node(now_ns())
        return None

    def is_waiting(self) -> bool:
        """True if one of its attempts is under way."""
        return bool(self._pending)

    def inherit(self, attempts: Attempts) -> None:
        """Goes on with another dial's attempts. Its own next one is due when those are slow."""
        for attempt, pending in attempts.items():
            if now_ns() < pending.moved_ns + SILENCE_NS:
                if pending.looked_ns:  # The time for which it lay unattended shows no distance.
                    pending.begun_ns += now_ns() - pending.looked_ns
                    pending.looked_ns = now_ns()
                self._pending[attempt], self.has_inherited = pending, True
                self._moved_ns = max(self._moved_ns, pending.moved_ns)
            else:
                attempt.close()

    def bequeath(self) -> Attempts:
        """Gives up the attempts that are under way, without closing them."""
        attempts, self._pending = self._pending, {}
        return attempts

    def bequeath_leaderless(self) -> list[Connection]:
        """Gives up its connections to nodes without a leader, if a balancer may count them."""
        if sum(len(host.addresses) for host in self._nodes.hosts) > _BALANCERS_MAX:
            return []
        logins, self._leaderless = self._leaderless, {}
        return [connection for connection, _ in logins.values()]

    def has_balancer(self) -> bool:
        """True if the search has dialled one of few addresses more than once."""
        return len(set(self.begun)) <= min(_BALANCERS_MAX, len(self.begun) - 1)

    def close(self) -> None:
        """Closes the slow attempts, and the connections to nodes without a leader."""
        while self._pending:
            self._pending.popitem()[0].close()
        while self._leaderless:
            self._leaderless.popitem()[1][0].close()

    def _dial_more(self, is_looking_up: bool) -> bool:
        """Begins the attempts that are due. Returns False if there is nothing left to wait for."""
        nodes, waited_ns = self._nodes, now_ns() - self._moved_ns
        # A busy node is silent too, and more attempts would only make it busier.
        is_alert = bool(self._leaderless) or 0 < nodes.failed_ns > now_ns() - _ALERT_NS
        stagger_ns = _STAGGER_NS if is_alert else SILENCE_NS
        is_slow = waited_ns >= max(stagger_ns, 2 * nodes.login_ns, self._backoff_ns)
        addresses = [one for host in nodes.hosts for one in host.addresses]
        if untried := [one for one in addresses if one not in self.begun]:
            if (waited_ns >= _STAGGER_NS or not self._pending) and self._may_begin(not self.begun):
                self._start(untried[0])
            return True
        is_busy = bool(self._pending) or is_looking_up
        count = self._redial_count(len(addresses), is_alert) if now_ns() >= nodes.calm_ns else 0
        if count > 0 and (is_busy or self._leaderless):
            is_due = is_slow or (self._leaderless and not self._pending and waited_ns >= _REDIAL_NS)
            is_prompt = bool(self._leaderless) and not is_slow
            if is_due and self._may_begin(is_prompt and len(nodes.redials) < _SHARED_REDIALS_MAX):
                for address in itertools.islice(itertools.cycle(addresses), count):
                    nodes.redials.add(self._start(address))
            return True
        if self._leaderless and len(nodes.redials) >= _REDIALS_MAX and not self._may_begin(False):
            return True  # Another dial has the last attempts, and may yet find a leader.
        return is_busy and not (self._leaderless and is_slow)

    def _redial_count(self, address_count: int, is_alert: bool) -> int:
        """How many attempts the next round may add."""
        room = min(
            _REDIALS_MAX - len(self._nodes.redials), open_files_max() // 2 - connection_count()
        )
        if len({node for _, node in self._leaderless.values()}) > 1:
            room = min(room, _ELECTION_ATTEMPTS_MAX - len(self.begun))
        if address_count <= _BALANCERS_MAX and is_alert:
            return min(room, 3 * (len(self._pending) + len(self._leaderless)) or 1)
        return 0 if self._leaderless else min(room, 1)

    def _start(self, address: Address) -> Attempt:
        for slow in {one.address for one in self._pending.values()}:
            self._nodes.pass_over(slow)
        attempt = self._begin(address)
        self._nodes.attempts.add(attempt)
        self._pending[attempt] = _Pending(address, now_ns(), self._is_crowded(), now_ns())
        self.begun.append(address)
        if len({one.address for one in self._pending.values()}) > _BALANCERS_MAX:
            doublings = len(self._pending) - _BALANCERS_MAX
            self._backoff_ns = jitter(min(_STAGGER_NS << doublings, BACKOFF_NS_MAX))
        return attempt

    def _step(self, chosen: Node | None) -> Login | TenureError | None:
        """Advances each attempt. Returns None unless one of them has decided the search."""
        for attempt, pending in list(self._pending.items()):
            at_ns = now_ns()
            if pending.awaited is not None and not is_ready(*pending.awaited):
                pending.waited_ns += at_ns - pending.looked_ns
                pending.looked_ns = at_ns
                continue
            self._moved_ns = pending.moved_ns = now_ns()
            try:
                with fork_guard():
                    pending.awaited = next(attempt)
                pending.looked_ns = now_ns()
                continue
            except StopIteration as end:
                made: Login | TenureError = end.value or not_connected()  # It was interrupted.
            del self._pending[attempt]
            if isinstance(made, TenureError):
                pending.address.host.last_error = str(made)
            if isinstance(made, DeniedError) and not isinstance(made, UntrustedError):
                return made  # Every other node would deny the token too, and count a wrong secret.
            if isinstance(made, TenureError):
                self._failures.append((pending.address.host, made))
                # A dial that is silent and then fails suggests a balancer that has given up on a
                # dead node. Recording a failure makes the search dial again sooner.
                if now_ns() - pending.begun_ns >= SILENCE_NS:
                    self._nodes.failed_ns = now_ns()
            elif made[1].leaderless_ns and made[1] is not chosen:
                self._leaderless[attempt] = made
            else:
                self._nodes.login_ns = now_ns() - pending.begun_ns
                if not (pending.is_crowded or self._is_crowded()):
                    self._nodes.waits_ns.append(pending.waited_ns)
                self._nodes.choose(made[1])
                return made
            self._nodes.pass_over(pending.address)
        return None

    def _is_crowded(self) -> bool:
        """True if the client's other attempts may slow one down, so that it shows no distance."""
        return len(self._nodes.attempts) > _UNCROWDED_MAX

    def _summary(self) -> TenureError:
        """One error that names each host's. A call retries it if that can help with any host.
        A late caller blames no host whose attempts have had too little time."""
        young = [now_ns() < one.moved_ns + _STAGGER_NS for one in self._pending.values()]
        if self.is_late and young and all(young) and not self._failures:
            return not_submitted()
        lost = [(host, host.failure) for host in self._nodes.hosts if not host.addresses]
        for address in (one.address for one in self._pending.values()):
            self._nodes.pass_over(address)  # So calls with short deadlines get past a silent node.
            lost.append((address.host, "no answer"))
        for host, why in lost:
            host.is_stale = True
            self._failures.append((host, UnavailableError(why, status="NOT_CONNECTED")))
        if not self._failures:
            return not_submitted()
        errors = [error for _, error in self._failures]
        first = next(filter(retryable, errors), errors[0])
        is_explained = all(
            isinstance(error, UntrustedError) or error.status == "NO_MEMORY" for error in errors
        )
        hint = "" if is_explained else f"; {_PORT_HINT}"
        return ERRORS_BY_CODE["UNAVAILABLE" if first.code == "UNKNOWN" else first.code](
            f"cannot connect to any node ({self._reasons()}){hint}",
            status=first.status,
            detail=first.detail,
        )

    def _reasons(self) -> str:
        """Adds what earlier searches have found. A call's last search begins just before its
        deadline, so by itself it would report a distant node's refusal as silence."""
        reasons = dict.fromkeys(f"{host}: {error}" for host, error in self._failures)
        for host in self._nodes.hosts:
            if (why := host.last_error) and f"{host}: {why}" not in reasons:
                reasons[f"{host}, earlier: {why}"] = None
        return "; ".join(reasons)
