"""The nodes of a URL: their addresses, the order in which they are tried, and their health.

Threads, event loops and signal handlers share these objects without a lock. Each change is one
assignment, and a change that is lost in a race costs one more attempt to connect.
"""

from __future__ import annotations

import contextlib
import random
import socket
import threading
from typing import Any, Iterable

from tenure._internal.rpc.process import now_ns
from tenure._internal.rpc.runtime import Latch, Runtime
from tenure._internal.rpc.session import NS_PER_MS
from tenure.errors import TenureError, UnavailableError

SILENCE_NS = 2000 * NS_PER_MS
"""How long a node may take to accept a connection and answer ``hello``."""


class Node:
    """One address of a host. An instant is 0 while there is none."""

    def __init__(self, host: Host, family: int, address: Any) -> None:
        self.host = host
        self.family = family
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
        self._last_asked_ns = 0

    def ask(self) -> int:
        """Notes that the node owes an answer, and returns by when."""
        at_ns = now_ns()
        if not self.asked_ns or at_ns - self._last_asked_ns > SILENCE_NS:  # Nobody has listened.
            self.asked_ns = at_ns
        self._last_asked_ns = at_ns
        return self.asked_ns + SILENCE_NS


class _Lookup:
    """Resolves a name in a thread of its own, since the system's resolver cannot be interrupted."""

    def __init__(self, name: str, port: int) -> None:
        self.end_ns = now_ns() + SILENCE_NS
        self.found: list[Any] = []
        self.failure = "the lookup of its name takes too long"
        self.is_done = False
        self.waiters: set[Latch] = set()
        self.thread = threading.Thread(
            target=self._run, args=(name, port), name="tenure-dns", daemon=True
        )

    def _run(self, name: str, port: int) -> None:
        try:
            self.found = socket.getaddrinfo(name.encode(), port, type=socket.SOCK_STREAM)
        except OSError as error:
            self.failure = error.strerror or str(error)
        finally:
            self.is_done = True
            for waiter in list(self.waiters):
                waiter.open()


class Host:
    """A name or address of the URL. ``nodes`` has its addresses that have not failed yet."""

    def __init__(self, name: str, port: int) -> None:
        self.name = name
        self.port = port
        self.nodes: tuple[Node, ...] = ()
        self._lookup: _Lookup | None = None
        self._found: list[Any] = []  # by the last lookup that succeeded

    def __str__(self) -> str:
        return f"[{self.name}]:{self.port}" if ":" in self.name else f"{self.name}:{self.port}"

    async def resolve(self, runtime: Runtime, deadline_ns: int) -> TenureError | None:
        """Fills ``nodes`` if it is empty. If the lookup fails, the last addresses are used again.
        """
        if self.nodes:
            return None
        failure = None if self._parse_address() else await self._look_up(runtime, deadline_ns)
        if not self._found:
            return UnavailableError(f"{failure}", status="NOT_CONNECTED")
        nodes = [Node(self, family, address) for family, *_, address in self._found]
        random.shuffle(nodes)
        self.nodes = self.nodes or tuple(nodes)
        return None

    def _parse_address(self) -> bool:
        for family in (socket.AF_INET, socket.AF_INET6):
            with contextlib.suppress(OSError):
                socket.inet_pton(family, self.name)
                self._found = [(family, (self.name, self.port))]
                return True
        return False

    async def _look_up(self, runtime: Runtime, deadline_ns: int) -> str:
        """All callers share one lookup, so a resolver that hangs costs one thread."""
        lookup = self._lookup
        if lookup is None or not (lookup.is_done or lookup.thread.is_alive()):  # dead after a fork
            lookup = _Lookup(self.name, self.port)
            if runtime.latch().is_stranded:  # Thread.start would wait for ever.
                return "the interpreter is exiting"
            try:
                lookup.thread.start()
            except RuntimeError as error:
                return f"cannot start a thread for the lookup of its name: {error}"
            self._lookup = lookup
        done = runtime.latch()
        lookup.waiters.add(done)
        try:
            if not lookup.is_done:
                await done.wait(min(deadline_ns, lookup.end_ns))
        finally:
            lookup.waiters.discard(done)
        if lookup.is_done:
            self._lookup, self._found = None, lookup.found or self._found
        return lookup.failure


class Nodes:
    """The hosts in the order in which to try them. ``chosen`` is the node to stay with."""

    def __init__(self, hosts: Iterable[tuple[str, int]]) -> None:
        shuffled = [Host(name, port) for name, port in hosts]
        random.shuffle(shuffled)
        self.hosts = tuple(shuffled)
        self.chosen: Node | None = None

    def choose(self, node: Node) -> None:
        """Puts the node first, unless another caller has left it meanwhile."""
        if node.is_left:
            return
        host = node.host
        host.nodes = (node, *(one for one in host.nodes if one is not node))
        self.hosts = (host, *(one for one in self.hosts if one is not host))
        self.chosen = node

    def pass_over(self, node: Node) -> None:
        """New connections go elsewhere. A host without addresses goes last, and is resolved again
        when its turn comes."""
        host = node.host
        host.nodes = tuple(one for one in host.nodes if one is not node)
        if not host.nodes:
            self.put_last(host)
        if self.chosen is node:
            self.chosen = None

    def put_last(self, host: Host) -> None:
        """The other hosts are tried before it."""
        self.hosts = (*(one for one in self.hosts if one is not host), host)

    def leave(self, node: Node) -> None:
        """Passes the node over, and has its connections given up."""
        node.is_left = True
        self.pass_over(node)
