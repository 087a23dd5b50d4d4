"""Keeps the handshakes whose callers have left, for the callers that go on dialling.

A caller that has waited for its turn may have less time left than a handshake takes, and so may
each one behind it. If each began anew, a crowd would never connect.

A balancer with ``leastconn`` prefers a node that is cut off, until that has as many connections as
the others. So those stay open too, or each caller would have to open them all again.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from tenure._internal.rpc.connection import Connection

if TYPE_CHECKING:
    from tenure._internal.rpc.remote.dial import Attempts  # A local client does without it.

_LEADERLESS_MAX = 128  # connections to a node without a leader that stay open while callers dial


class Handshakes:
    """The unfinished attempts of several dials. Of two threads that ``pop`` some, one gets them."""

    def __init__(self) -> None:
        self._left: dict[int, Attempts] = {}
        self._leaderless: dict[Connection, bool] = {}

    def keep_open(self, leaderless: Iterable[Connection]) -> None:
        """Takes over connections to a node that has no leader, while another node has one."""
        for connection in leaderless:
            connection.stop_listening()
            self._leaderless[connection] = True

    def put(self, attempts: Attempts) -> None:
        """Takes over those of one dial."""
        if attempts:
            self._left[id(attempts)] = attempts

    def take(self) -> Attempts:
        """Those of the dial that has left first, if any has."""
        for key in self._left.copy():
            if attempts := self._left.pop(key, None):
                return attempts
        return {}

    def shrink(self, dials_max: int) -> None:
        """Closes the oldest, so that those of so many dials remain."""
        for connection in list(self._leaderless)[: -_LEADERLESS_MAX if dials_max else None]:
            if self._leaderless.pop(connection, False):
                connection.close()
        while len(self._left) > dials_max:
            for attempt in self.take():
                attempt.close()
