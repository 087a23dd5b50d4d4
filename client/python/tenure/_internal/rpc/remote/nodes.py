"""The nodes of a URL: their addresses, the order in which they are tried, and their health.

Threads, event loops and signal handlers share these objects without a lock. Each change is one
assignment, and a change that is lost in a race costs one more attempt to connect.
"""

from __future__ import annotations

import codecs
import contextlib
import socket
import threading
import weakref
from collections import deque
from collections.abc import Iterable
from typing import Any, NamedTuple

from tenure._internal.rpc.process import NS_PER_MS, now_ns, private_random, process_stamp
from tenure._internal.rpc.threads import start_thread
from tenure.errors import UnavailableError

SILENCE_NS = 2000 * NS_PER_MS
"""How long a node may take to answer ``hello``, beyond the round trip."""

_RESTART_NS = 2500 * NS_PER_MS  # for a node to restart and to let its clients in again
_LOOKUP_PAUSE_NS = 500 * NS_PER_MS  # between the starts of two lookups of one name

# The first lookup would import this codec, which a fork can interrupt and an exit can prevent.
codecs.lookup("idna")


class Address(NamedTuple):
    """One address of a host. If it is a load balancer's, it leads to several nodes."""

    host: Host
    family: int
    place: Any


class Node:
    """A node as it is reached at one address. An instant is 0 while there is none."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.checked_ns = 0
        """When the node last answered ``hello``."""
        self.asked_ns = 0
        """Since when it owes an answer and has sent nothing, on any connection. So calls that are
        each too short to see that the node is frozen see it together."""
        self.leaderless_ns = 0
        """Since when it has said that it has no leader."""
        self.is_left = False
        """The client has failed over, and gives up the requests that this node has."""
        self.has_closed = False
        """It has ended a connection since the last login."""
        self._last_asked_ns = 0

    def is_silent(self) -> bool:
        """True if the node has owed an answer for too long."""
        return 0 < self.asked_ns <= now_ns() - SILENCE_NS

    def ask(self) -> None:
        """Notes that the node owes an answer."""
        at_ns = now_ns()
        if not self.asked_ns or at_ns - self._last_asked_ns > SILENCE_NS:  # Nobody has listened.
            self.asked_ns = at_ns
        self._last_asked_ns = at_ns


class Host:
    """A name or address of the URL. ``addresses`` are those of the last lookup that succeeded."""

    def __init__(self, name: str, port: int) -> None:
        self.name = name
        self.port = port
        self.addresses: tuple[Address, ...] = ()
        self.failure = ""
        """Why a name has no addresses."""
        self.last_error = ""
        """Why the client last gave up a connection here. A login at any host clears it."""
        self.is_stale = True
        self._lookups: dict[tuple[int, int], threading.Thread] = {}  # the last of each process
        self._next_lookup_ns = 0
        for family in (socket.AF_INET, socket.AF_INET6):
            with contextlib.suppress(OSError):
                socket.inet_pton(family, name)
                self.addresses = (Address(self, family, (name, port)),)
        self._is_name = not self.addresses

    def __str__(self) -> str:
        return f"[{self.name}]:{self.port}" if ":" in self.name else f"{self.name}:{self.port}"

    def refresh(self) -> bool:
        """Starts a lookup if one is due, and returns True while one is under way. It runs in a
        thread, since the resolver cannot be interrupted, and all callers share it."""
        stamp = process_stamp()
        if stamp in self._lookups and self._lookups[stamp].is_alive():
            return True
        is_due = (self.is_stale and now_ns() >= self._next_lookup_ns) or stamp not in self._lookups
        if not (self._is_name and is_due):
            return False
        self.is_stale, self._next_lookup_ns = False, now_ns() + _LOOKUP_PAUSE_NS
        self.failure = "the lookup of its name takes too long"
        self._lookups[stamp] = threading.Thread(target=self._find, name="tenure-dns", daemon=True)
        with contextlib.suppress(UnavailableError):
            start_thread(self._lookups[stamp])
            return True
        if not self.addresses:
            self._find()
        return False

    def _find(self) -> None:
        try:
            # eventlet's function takes neither bytes nor the keyword ``type``.
            found = socket.getaddrinfo(self.name, self.port, socket.AF_UNSPEC, socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:  # The codec refuses an empty or a long label.
            self.failure = getattr(error, "strerror", None) or str(error)
            return
        new = [Address(self, family, place) for family, *_, place in found]
        private_random().shuffle(new)
        self.addresses = tuple(dict.fromkeys([one for one in self.addresses if one in new] + new))


class Nodes:
    """The hosts in the order in which to try them. ``chosen`` is the node to stay with."""

    def __init__(self, hosts: Iterable[tuple[str, int]]) -> None:
        shuffled = [Host(name, port) for name, port in hosts]
        private_random().shuffle(shuffled)
        self.hosts = tuple(shuffled)
        self.chosen: Node | None = None
        self.login_ns = 0
        """How long the last connection that was chosen took to open."""
        self.waits_ns: deque[int] = deque(maxlen=5)
        """How long the last few such connections waited for their node, beside few others."""
        self.attempts: weakref.WeakSet[object] = weakref.WeakSet()
        """Those that all searches have open."""
        self.failed_ns = 0
        """When a connection last broke or was given up."""
        self.calm_ns = 0
        """Before this no search dials an address twice. A node that restarts is silent at first,
        then has no leader, and then has a handshake to make with each of its clients."""
        self.redials: weakref.WeakSet[object] = weakref.WeakSet()
        """The additional attempts that all searches have open."""
        self._known: weakref.WeakValueDictionary[object, Node] = weakref.WeakValueDictionary()

    def meet(self, new: Node, node_id: object) -> Node:
        """For a connection that has logged in: the node that all connections to it share. One that
        has found a leader replaces those whose silence has begun a search: their path may be dead.
        """
        for host in self.hosts:
            host.last_error = ""
        node = self._known.get((new.address, node_id))
        if node is not None and not (node.is_left or new.leaderless_ns):
            has_failed = 0 < node.asked_ns <= self.failed_ns - SILENCE_NS
            if has_failed or (node.leaderless_ns and node.is_silent()):
                self.leave(node)
        if node is None or node.is_left:
            node = self._known[new.address, node_id] = new
        node.checked_ns, node.asked_ns, node.has_closed = new.checked_ns, 0, False
        node.leaderless_ns = new.leaderless_ns and (node.leaderless_ns or new.leaderless_ns)
        return node

    def choose(self, node: Node) -> None:
        """Puts the node's address first, unless another caller has left the node meanwhile."""
        if not node.is_left:
            host = node.address.host
            host.addresses = tuple(sorted(host.addresses, key=lambda one: one != node.address))
            self.hosts = tuple(sorted(self.hosts, key=lambda one: one is not host))
            self.chosen = node

    def pass_over(self, address: Address) -> None:
        """The address goes last. All names are looked up again, since any node may have moved."""
        host = address.host
        host.addresses = tuple(sorted(host.addresses, key=lambda one: one == address))
        self.hosts = tuple(sorted(self.hosts, key=lambda one: one is host))
        for one in self.hosts:
            one.is_stale = True

    def expect_restart(self, node: Node) -> None:
        """The node has ended a connection, or is closing. Only its first connection counts."""
        if not (node.has_closed or node.is_left):
            node.has_closed, self.calm_ns = True, now_ns() + _RESTART_NS

    def leave(self, node: Node) -> None:
        """Passes the node over, and has its connections given up."""
        node.is_left, self.failed_ns = True, now_ns()
        self.pass_over(node.address)
        if self.chosen is node:
            self.chosen = None
