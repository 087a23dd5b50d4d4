"""Estimates the round trip to a client's node, without taking load or an outage for distance.

Both only lengthen a round trip, so the shortest of the recent ones counts. The kernel's measure
does not depend on the load, but it ends at a proxy, behind which only the replies can tell.
"""

from __future__ import annotations

import socket
import sys
from collections import deque

from tenure._internal.rpc.process import NS_PER_MS
from tenure._internal.rpc.sockets import ignoring_kernel_errors

_PERIOD_NS = 2000 * NS_PER_MS
_MIN_RTT = slice(148, 152)  # tcpi_min_rtt in Linux's struct tcp_info, in microseconds
_UNMEASURED = 2**32 - 1


class Distance:
    """Threads share it without a lock. A race loses one sample."""

    def __init__(self) -> None:
        self._paths_ns: deque[int] = deque(maxlen=4)
        # The quickest reply of each of two periods. A reply begins a period, so an outage of any
        # length leaves the period before it.
        self._quickest_ns: deque[int] = deque(maxlen=2)
        self._period_end_ns = 0

    def round_trip_ns(self) -> int:
        """0 while nothing is known."""
        return max(min(kept.copy(), default=0) for kept in (self._paths_ns, self._quickest_ns))

    def note_path(self, length_ns: int) -> None:
        """A connection has logged in, whose ``path_ns`` is that."""
        self._paths_ns.append(length_ns)

    def note_reply(self, length_ns: int, at_ns: int) -> None:
        """A node has answered a request after so long."""
        if at_ns >= self._period_end_ns:
            self._quickest_ns.append(length_ns)
            self._period_end_ns = at_ns + _PERIOD_NS
        elif length_ns < self._quickest_ns[-1]:
            self._quickest_ns[-1] = length_ns


def path_ns(connected: socket.socket) -> int:
    """The shortest round trip of a TCP connection, or 0 if the kernel does not tell it."""
    info = b""
    if sys.platform == "linux":
        with ignoring_kernel_errors():
            info = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _MIN_RTT.stop)
    length_us = int.from_bytes(info[_MIN_RTT], sys.byteorder)
    return 0 if length_us == _UNMEASURED else length_us * 1000
