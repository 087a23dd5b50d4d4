"""Keeps the handshakes whose callers have left, for the callers that go on dialling.

A caller that has waited for its turn may have less time left than a handshake takes, and so may
each one behind it. If each began anew, a crowd would never connect.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tenure._internal.rpc.dial import Attempts  # A local client does without it.


class Handshakes:
    """The unfinished attempts of several dials. Of two threads that ``pop`` some, one gets them."""

    def __init__(self) -> None:
        self._left: dict[int, Attempts] = {}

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
        while len(self._left) > dials_max:
            for attempt in self.take():
                attempt.close()
