"""Decides when a client's dials may begin an attempt, so that an outage costs one search.

While the chosen node answers, each dial may try it once. The first few may try again if a balancer
leads them to a node without a leader. Any other attempt is left to one dial, the searcher, and a
pause follows each search that has failed. When some dial has been answered, those that were held
back make their first attempt, or give up the one that hangs.

Threads, event loops and signal handlers share this without a lock. A dial that is held back keeps
asking, and a searcher that has stopped is replaced. So an interrupt or a stopped event loop cannot
hold up the others for long, and a race costs one more attempt.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tenure._internal.rpc.call import PAUSE_NS_MAX, retryable
from tenure._internal.rpc.process import NS_PER_MS, now_ns, process_stamp
from tenure._internal.rpc.remote.distance import Distance
from tenure.errors import TenureError, UnavailableError

if TYPE_CHECKING:
    from tenure._internal.rpc.remote.nodes import Nodes  # A local client does without it.

_STOPPED_NS = 250 * NS_PER_MS  # A searcher that runs takes a step every 20 ms.
_PAUSE_MS_PER_ATTEMPT = 25  # So a lasting outage costs 40 attempts a second at most.
_LOGIN_ROUND_TRIPS = 3  # TCP, TLS and ``hello``
_NEAR_NS = 24 * NS_PER_MS  # A login that waits so long for its node gains nothing from a second.


class Pace:
    """What the dials of one client have found out lately."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.distance = Distance()
        self.searcher: DialPermit | None = None
        self.answered_ns = 0
        """When a dial has last been answered."""
        self.failures = 0
        """How many searches have failed since then. It is 1 at least if any dial has."""
        self.next_search_ns = 0
        self._error: TenureError | None = None  # of the last dial that has failed since then

    def is_in_doubt(self) -> bool:
        """True unless the chosen node is known to answer, and to have a leader."""
        node = self.nodes.chosen
        if node is None or self.failures:
            return True
        return node.has_closed or bool(node.leaderless_ns) or node.is_silent()

    def useful_dials(self) -> int:
        """How many handshakes to make at once. At a distant node they overlap, and at a busy one
        they slow each other down. A short wait is more often due to load, so the number grows with
        the square of the wait: to 100 or more at a round trip of 100 ms. It falls again as far as
        the last login took longer than that wait.

        Only as much of the wait counts as the node's distance explains. The rest is due to load or
        to an outage, after which dozens of handshakes at once would all end late."""
        waits_ns = sorted(self.nodes.waits_ns.copy())
        if self.is_in_doubt() or not waits_ns:
            return 0
        distance_ns = _LOGIN_ROUND_TRIPS * self.distance.round_trip_ns()
        wait_ns = min(waits_ns[(len(waits_ns) - 1) // 2], distance_ns)
        return wait_ns**3 // (_NEAR_NS**2 * max(self.nodes.login_ns, wait_ns, 1))

    def error(self) -> TenureError:
        """The error of a caller whose deadline has passed while others dialled."""
        text = "the call ran out of time while it waited for a connection, so nothing was done"
        if (error := self._error) is not None:
            text = f"{text}; an earlier dial of this client has failed: {error}"
            return UnavailableError(text, status=error.status, detail=error.detail)
        hosts = ", ".join(map(str, self.nodes.hosts))
        text = f"{text}; the client's dials have no answer yet from {hosts}"
        for host in self.nodes.hosts:
            if why := host.last_error:
                text += f"; {host}, earlier: {why}"
        return UnavailableError(text, status="NOT_CONNECTED")

    def note_answer(self) -> None:
        """A dial has reached a node with a leader."""
        self.answered_ns, self.failures, self.next_search_ns, self._error = now_ns(), 0, 0, None

    def note_failure(self, permit: DialPermit, attempts: int, error: TenureError | None) -> None:
        """A dial has reached no node with a leader. It has no ``error`` if it has fallen back to
        another node, or was interrupted. A lasting error, such as a wrong token, is an answer."""
        if error is not None and not retryable(error):
            return self.note_answer()
        self._error = error or self._error
        if self.searcher is permit:
            self.failures += 1
            each_ms = min(2 ** min(self.failures, 5), _PAUSE_MS_PER_ATTEMPT)
            pause_ns = (attempts * each_ms + self.failures) * NS_PER_MS
            self.next_search_ns = now_ns() + min(pause_ns, PAUSE_NS_MAX)
        elif not self.failures:
            self.failures = 1


class DialPermit:
    """The right of one dial to begin attempts. The dial must call ``step`` as long as it runs."""

    def __init__(self, pace: Pace) -> None:
        self._pace = pace
        self._stamp = process_stamp()
        self._stepped_ns = now_ns()
        self._refused_ns = 0  # since when it has been held back

    def step(self) -> None:
        """Shows that the dial still runs."""
        self._stepped_ns = now_ns()

    def end(self) -> None:
        """Lets another dial become the searcher."""
        self._stepped_ns = 0

    def is_held_back(self) -> bool:
        """True if an attempt is due, and has not been allowed yet."""
        return self._refused_ns > 0

    def is_overtaken(self) -> bool:
        """True if another dial has been answered while this one was held back."""
        return 0 < self._refused_ns <= self._pace.answered_ns

    def may_begin(self, is_promising: bool) -> bool:
        """True if the dial may begin an attempt now, or a balancer's round of attempts."""
        pace, at_ns = self._pace, now_ns()
        if not (is_promising and (self.is_overtaken() or not pace.is_in_doubt())):
            searcher = pace.searcher or self
            if at_ns < pace.next_search_ns or (searcher is not self and searcher._runs(at_ns)):
                self._refused_ns = self._refused_ns or at_ns
                return False
            pace.searcher = self
        self._refused_ns = 0
        return True

    def _runs(self, at_ns: int) -> bool:
        return at_ns < self._stepped_ns + _STOPPED_NS and self._stamp == process_stamp()
