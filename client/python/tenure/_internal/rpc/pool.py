"""Connections that no call uses now.

There is no lock, so that a fork cannot leave one locked in the child, and a signal handler can call
the client on top of a running call: each operation on a deque happens as a whole. The connection
that was used last is used first, so that those beyond what is needed stay idle and are the first to
go.

While a lock, teardown or keeper holds a lease, the connection that brought the grant is set aside
for renewals. They go on when the process has no descriptor left or the node accepts no connection.
"""

from __future__ import annotations

import contextlib
import os
import weakref
from collections import deque
from typing import Any, Protocol

from tenure._internal.protocol import rules
from tenure._internal.protocol.origin import is_raised_in
from tenure._internal.rpc.connection import Connection, connection_count, open_connection
from tenure._internal.rpc.runtime import Runtime
from tenure._internal.rpc.slots import Lane, Slot, open_files_max
from tenure._internal.rpc.threads import THREADS
from tenure.errors import TenureError

_OURS = frozenset((__name__,))
_UNCROWDED = 8  # With so few connections, the limit is not worth a system call.


class Connections(Protocol):
    """Where a call has its connections from."""

    runtime: Runtime

    def take(self) -> Connection | None:
        """One that is there already, or None. It is the caller's until given back."""

    def connect(self) -> Connection | TenureError:
        """A new one, or why there is none."""

    def give(self, connection: Connection, has_grant: bool = False) -> None:
        """Takes one back, whatever it has been through. ``has_grant``: it brought a lease."""

    def slot(self, lane: Lane) -> Slot:
        """What a call must be granted before it takes a connection."""


class Pool:
    """At most ``idle_max`` idle connections to the node at ``path``; makes new ones on demand."""

    def __init__(self, path: bytes, idle_max: int, runtime: Runtime = THREADS) -> None:
        self.runtime = runtime
        self._path = path
        self._lane_path = path  # ``connect`` may replace the path, and the lanes must stay.
        self._idle_max = idle_max
        self._idle: deque[Connection] = deque()
        self._spare: deque[Connection] = deque()  # Only renewals take from here.
        self._holders: set[weakref.ref[object]] = set()
        self._is_closed = False

    def __reduce__(self) -> tuple[type[Pool], tuple[bytes, int, Runtime]]:
        """A pickle or a deep copy starts without connections."""
        return Pool, (self._path, self._idle_max, self.runtime)

    def __setstate__(self, state: dict[str, Any]) -> None:
        """Only a pickle of version 0.1.0 has a state, which lacks the later attributes."""
        vars(self).update(vars(Pool(state["_path"], state["_idle_max"])))

    def take(self) -> Connection | None:
        """An idle connection that is fit for use, or None. It is the caller's until given back."""
        return _take_fit(self._idle)

    def take_spare(self) -> Connection | None:
        """As ``take``, for the connection that is set aside for renewals."""
        return _take_fit(self._spare)

    def connect(self) -> Connection | TenureError:
        """A new connection, or why there is none. A relative path becomes absolute once it has
        led to a node, so that a later change of directory cannot cut a holder off."""
        connection = open_connection(self._path, self.runtime)
        if isinstance(connection, Connection) and not os.path.isabs(self._path):
            with contextlib.suppress(FileNotFoundError):  # The directory has been removed.
                path = os.path.join(os.getcwdb(), self._path)
                if len(path) <= rules.SOCKET_LEN_MAX:
                    self._path = path
        return connection

    def give(self, connection: Connection, has_grant: bool = False) -> None:
        """Takes a connection back, whatever it has been through."""
        if not connection.is_reusable:
            connection.close()
            return
        connection.reader.clear()
        if has_grant and self._holders:
            spare = self.take_spare()  # This drops one of a parent process or of an earlier node.
            self._spare.append(spare or connection)
            if spare is None:
                return
        self._idle.append(connection)
        # Many clients together must not use up the descriptors with idle connections either.
        count = connection_count()
        if count > _UNCROWDED and count > open_files_max() // 2:
            _shrink(self._idle, 0)
        elif len(self._idle) > self._idle_max:
            _shrink(self._idle, self._idle_max)

    def slot(self, lane: Lane) -> Slot:
        """A place in that lane of this node."""
        return Slot(self.runtime, self._lane_path, lane)

    def add_holder(self, holder: object) -> None:
        """From now on a grant sets a connection aside, until the last holder is removed."""
        self._is_closed = False
        self._holders.add(weakref.ref(holder, self._holders.discard))

    def remove_holder(self, holder: object) -> None:
        """Harmless for one that was not added."""
        self._holders.discard(weakref.ref(holder))
        while not self._holders and (connection := self.take_spare()) is not None:
            if self._is_closed:
                connection.close()
            else:
                self.give(connection)

    def blocking_copy(self) -> Pool:
        """A pool of the same node whose calls block, and which keeps no connection."""
        return Pool(self._path, 0)

    def close(self) -> None:
        """Closes the idle connections; those in use are closed or come back by their calls."""
        self._is_closed = True
        _shrink(self._idle, 0)
        if not self._holders:
            _shrink(self._spare, 0)


class RenewalConnections:
    """A pool as the workers that renew see it: with the spare connection and their own lane."""

    def __init__(self, pool: Pool) -> None:
        self.runtime = pool.runtime
        self._pool = pool

    def take(self) -> Connection | None:
        """The spare connection, else an idle one."""
        return self._pool.take_spare() or self._pool.take()

    def connect(self) -> Connection | TenureError:
        """As the pool does."""
        return self._pool.connect()

    def give(self, connection: Connection, has_grant: bool = False) -> None:
        """The connection becomes the spare, if there is none."""
        self._pool.give(connection, has_grant=True)

    def slot(self, lane: Lane) -> Slot:
        """No call of the program uses this lane."""
        return self._pool.slot(Lane.BACKGROUND)


def _take_fit(connections: deque[Connection]) -> Connection | None:
    while True:
        try:
            connection = connections.pop()
        except IndexError as error:
            if not is_raised_in(error, _OURS):
                raise
            return None
        try:
            if connection.is_fit():
                return connection
        except BaseException:
            connection.close()
            raise
        connection.close()


def _shrink(connections: deque[Connection], count: int) -> None:
    while len(connections) > count:
        try:
            connections.popleft().close()
        except IndexError as error:
            if not is_raised_in(error, _OURS):
                raise
            return
