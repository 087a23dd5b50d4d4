"""One connection to a node: a socket on which every wait ends by its deadline.

Deadlines are instants of CLOCK_BOOTTIME in nanoseconds. A connection belongs to one borrower at a
time and to the process that opened it.

How an operation ended is returned and not raised: a signal handler may raise anything on top of a
running call, also a TimeoutError, an error with a number of the kernel or what a call of its own
has raised, and that must not be taken for what happened here: see ``protocol.origin``.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import weakref
from types import CodeType
from typing import Awaitable, Callable, Iterator, Protocol

from tenure._internal.protocol.origin import is_raised_in
from tenure._internal.protocol.protocol import Reply, Request, encode_request, parse_reply
from tenure._internal.protocol.reader import MESSAGE_LEN_MAX, Reader
from tenure._internal.protocol.rules import U32_MAX
from tenure._internal.rpc.process import NEVER_NS, after_fork, introduction, now_ns, process_stamp
from tenure._internal.rpc.runtime import SLICE_S, Runtime, read_poller, socket_class
from tenure._internal.rpc.session import not_connected, not_submitted
from tenure.errors import DeniedError, IncompatibleError, TenureError, UnavailableError

PROBE_NUMBER = U32_MAX
"""No call has it: for what is asked beside one."""

_RECEIVE_LEN = 64 * 1024
# A reply about one key is shorter. So few bytes can exceed none of the reader's limits but that of
# depth, which is left to msgpack as in ``Reader.split``.
_SHORT_LEN = 2048
_SLICE_MS, _SLICE_NS = int(SLICE_S * 1e3), int(SLICE_S * 1e9)
NO_SIGNAL: int = getattr(socket, "MSG_NOSIGNAL", 0)  # without it: Python ignores SIGPIPE
_OURS = frozenset(
    (__name__, Reader.__module__, socket.__name__, "ssl")
    + tuple(f"{__package__}.{name}" for name in ("login", "remote", "tls"))
)
_OPERATIONS = ("__init__", "setblocking", "connect", "send", "recv", "shutdown")
_NO_DESCRIPTOR = frozenset((errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM))


_sockets: set[weakref.ref[socket.socket]] = set()
"""Of all connections of this process, and a few that were closed."""

connection_count = _sockets.__len__
"""About how many connections this process has open, over all clients."""


def _drop_copies() -> None:
    """In a child that was forked: a request that waits at the node would wait on when its process
    has died, and get the key for nobody, for as long as the child has a copy of the connection. Its
    number stays taken, for whoever thinks that he has a socket there. The socket object forgets
    the number: a daemon closes all that it inherited, and may then open its own file there."""
    sockets = [one for known in list(_sockets) if (one := known()) is not None]
    _sockets.clear()
    copies = [number for one in sockets if (number := one.detach()) >= 0]
    if not copies:
        return
    try:
        nothing = os.open(os.devnull, os.O_RDWR)
    except OSError:  # no number is left
        os.close(copies[0])
        nothing = os.open(os.devnull, os.O_RDWR)  # takes that one
    for number in copies:
        if number != nothing:
            os.dup2(nothing, number, inheritable=False)
    if nothing not in copies:
        os.close(nothing)


after_fork(_drop_copies)


class Stream(Protocol):
    """A non-blocking socket, or TLS over one."""

    def send(self, data: bytes | bytearray | memoryview, flags: int, /) -> int:
        """As a socket's."""

    def recv(self, size: int, /) -> bytes:
        """As a socket's."""


class Connection:
    """A connected, non-blocking socket, which it takes, and the reader of what comes from it.

    The runtime does all waiting. A timeout on the socket would cost two more system calls for each
    operation, and each of them hands the GIL to another thread.
    """

    is_remote = False
    """True if the node takes no grant back when the connection closes."""

    def __init__(self, connected: socket.socket, runtime: Runtime) -> None:
        self._runtime = runtime
        self.reader = Reader()
        self._socket = connected
        self._stream: Stream = connected
        _sockets.add(weakref.ref(connected, _sockets.discard))
        self.stamp = process_stamp()
        self.is_new = True  # No request has named this process to the node yet.
        self._is_spent = False
        self._is_readable = read_poller(connected)

    @property
    def is_ours(self) -> bool:
        """This process opened it, not one that it was forked from."""
        return self.stamp == process_stamp()

    @property
    def is_reusable(self) -> bool:
        """A next call may have it: nothing was received that nobody asked for."""
        return not self._is_spent and self.reader.is_empty

    def is_fit(self, is_hurried: bool = False) -> bool:
        """It is ours and has nothing to say: neither an end nor bytes that nobody asked for.

        A caller among other threads ``is_hurried``, since the check would hand them the GIL. It can
        do without on a unix socket, where a send fails if the node has closed the connection.
        """
        if self.stamp != process_stamp() or self.is_outdated():
            return False
        return (is_hurried and not self.is_remote) or not self._is_readable(0)

    def fileno(self) -> int:
        """The socket's descriptor."""
        return self._socket.fileno()

    # --- what connections with a token, and those to the network port, do differently ---

    def is_outdated(self) -> bool:
        """True if no more requests may be sent on it."""
        return False

    def guards_ticket(self) -> bool:
        """True if the client has left the node, which would withdraw a ticket if it saw that."""
        return False

    def encode(self, request: Request, number: int, deadline_ns: int) -> bytes:
        """The message for a request that is about to be sent."""
        names = None
        if self.is_new and len(request.items) < 1024:  # A larger request may have no room left.
            self.is_new, names = False, introduction()
        return encode_request(request, number, deadline_ns, names)

    def note(self, reply: Reply) -> None:
        """Sees each reply before its caller does, and may replace its error."""

    def give_up(self, number: int) -> None:
        """The caller waits no longer for the outcome of that request."""

    def look_after(self) -> int:
        """Checks on the node while a reply is awaited. Returns when to call it again."""
        return NEVER_NS

    def _wait(self, until_ns: int, to_write: bool) -> Awaitable[None]:
        return self._runtime.ready(self._socket, until_ns, to_write)

    # --- sending and receiving ---

    def next_reply(self) -> Reply | None:
        """The next reply that has been received whole. Raises BrokenReply."""
        if (message := self.reader.next()) is None:
            return None
        self.note(reply := parse_reply(message))
        return reply

    def replies(self) -> Iterator[Reply]:
        """All replies that have been received whole. Raises BrokenReply."""
        for message in self.reader.split():
            self.note(reply := parse_reply(message))
            yield reply
        yield from iter(self.next_reply, None)

    def begin(self) -> None:
        """Before a request: what was read is no part of its answer, and what is there unread
        belongs to nobody."""
        if not self.reader.is_new:
            self._is_spent = not self.is_reusable
            self.reader.clear()

    def ask(self, data: bytes, left_ns: int) -> bytes | None:
        """Sends a short request on a unix socket, and blocks for one slice at most. Returns the
        first bytes that came, if any, which the reader has too. None: the request was not sent.

        A child that a signal handler forks meanwhile reads nothing: see ``_drop_copies``.
        """
        piece = None
        try:
            if self._socket.send(data, NO_SIGNAL) == len(data):
                piece = b""
                if self._is_readable(_SLICE_MS if left_ns > _SLICE_NS else left_ns / 1e6):
                    return self.reader.fill(self._socket.recv, _SHORT_LEN)
        except OSError as error:
            raise_if_foreign(error)
        return piece

    async def send(self, data: bytes, deadline_ns: int) -> TenureError | None:
        """None when the last byte was handed over; else it was not, and why."""
        if self.is_outdated():
            return not_connected()
        left = memoryview(data)
        while left:
            if not self.is_ours:
                return not_connected()
            if now_ns() >= deadline_ns:
                return not_submitted()
            try:
                left = left[self._stream.send(left, NO_SIGNAL) :]
            except OSError as error:
                if not _is_only_late(error):
                    return not_connected()
                await self._wait(deadline_ns, to_write=True)
        return None

    def write(self, data: bytearray) -> int | None:
        """Sends as much as the socket takes now, and returns how much. None: it is broken."""
        try:
            return self._stream.send(data, NO_SIGNAL) if self.is_ours else None
        except OSError as error:
            return 0 if _is_only_late(error) else None

    def read(self) -> bool:
        """Gives the reader what has come, be it that there is no more. False: nothing has."""
        try:
            if self.is_ours:
                if len(self.reader.fill(self._stream.recv, _RECEIVE_LEN)) >= _RECEIVE_LEN:
                    self._drain()
                return True
        except OSError as error:
            if _is_only_late(error):
                return False
        self.reader.feed(b"")
        return True

    async def offer(self, data: bytearray, until_ns: int) -> int:
        """Sends as much as the socket takes by then, and returns how much. If the connection is
        broken the reader gets what is left to read, and its end."""
        length = None if self.is_outdated() else self.write(data)
        if length is None:
            self.last_look()
            self.reader.feed(b"")
        elif length == 0:
            await self._wait(until_ns, to_write=True)
        return length or 0

    async def collect(self, until_ns: int) -> None:
        """Gives the reader what has come, also if that instant has passed. May return early."""
        await self._wait(until_ns, to_write=False)
        self.read()

    async def listen(self, until_ns: int, check: Callable[[], None] | None = None) -> bool:
        """True when the reader got something, be it that there is no more; False: nothing came
        until then. ``check`` is called before each slice of the wait."""
        while now_ns() < until_ns:
            if check is not None:
                check()
            await self._wait(until_ns, to_write=False)
            if self.read():
                return True
        return False

    def _drain(self) -> None:
        """Adds what else is there, a whole message at most: the node can write on while this side
        reads what came."""
        try:
            for _ in range(MESSAGE_LEN_MAX // _RECEIVE_LEN):
                if len(self.reader.fill(self._stream.recv, _RECEIVE_LEN)) < _RECEIVE_LEN:
                    return
        except BlockingIOError as error:
            raise_if_foreign(error)

    def last_look(self) -> bool:
        """Shuts the receiving side and gives the reader what is there already; False: nothing.

        From here on the node's writes fail, so that it learns that its answer was not taken; what
        it has written before counts. The connection is of no use to another call.
        """
        self._is_spent = True
        is_anything = False
        if not self.is_ours:
            return False  # the answer is of the process that this one was forked from
        with ignoring_kernel_errors():
            self._socket.shutdown(socket.SHUT_RD)
        with ignoring_kernel_errors():
            while not self.reader.is_ended:
                self.reader.fill(self._stream.recv, _RECEIVE_LEN)
                is_anything = is_anything or not self.reader.is_ended
        return is_anything

    def close(self) -> None:
        """Ends it; in a child of the process that opened it only the child's copy, for the
        connection itself lives on."""
        if self.is_ours:
            # A child may have a copy of the descriptor: without this the node would see no end.
            with ignoring_kernel_errors():
                self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()


def open_socket(path: bytes) -> socket.socket | TenureError:
    """Connects to a unix socket at once, or says that nobody listens (yet), that no descriptor is
    left, or that this user may not."""
    if not hasattr(socket, "AF_UNIX"):
        return IncompatibleError("this system has no unix sockets; use a tenure:// URL")
    try:
        connecting = socket_class()(socket.AF_UNIX, socket.SOCK_STREAM)
    except OSError as error:
        return _error_of(error, path)
    try:
        # A full backlog answers at once instead of waiting: the session tries again.
        connecting.setblocking(False)
        connecting.connect(path)
    except OSError as error:
        connecting.close()
        return _error_of(error, path)
    except BaseException:
        connecting.close()
        raise
    return connecting


def _error_of(error: OSError, path: bytes) -> TenureError:
    raise_if_foreign(error)
    shown = os.fsdecode(path)
    failure = f"cannot connect to the node at {shown}: {error.strerror}"
    if error.errno in (errno.EACCES, errno.EPERM):
        advice = "run as the node's user, or set the node's socket_mode and socket_group"
        return DeniedError(f"{failure}; {advice}", status="DENIED", detail=shown)
    if (lack := lack_of_descriptors(error, f"cannot connect to the node at {shown}")) is not None:
        return lack
    advice = "check that tenured is running and that socket_path or TENURE_SOCKET names its socket"
    if ":" in shown and "/" not in shown:
        advice += "; a network port is named as tenure://HOST:PORT?token_file=PATH"
    return UnavailableError(f"{failure}; {advice}", status="NOT_CONNECTED", detail=shown)


def lack_of_descriptors(error: OSError, failure: str) -> TenureError | None:
    """The error to report if this process has no descriptor or memory left, else None."""
    if error.errno not in _NO_DESCRIPTOR:
        return None
    advice = "check this process's memory and its limit on open files (ulimit -n)"
    return UnavailableError(f"{failure}: {error.strerror}; {advice}", status="NO_MEMORY")


def raise_if_foreign(error: OSError) -> None:
    """Raises it again unless it comes from an operation on a socket."""
    if not is_raised_in(error, _OURS) and not is_raised_in(error, _OURS, _wrappers()):
        raise error


def _wrappers() -> set[CodeType]:
    """What stands in the place of the socket's own operations, which are no Python code: detectors
    of blocking calls wrap them, and gevent has its own."""
    operations = (getattr(socket.socket, name, None) for name in _OPERATIONS)
    codes = (getattr(operation, "__code__", None) for operation in operations)
    return {code for code in codes if code is not None}


def _is_only_late(error: OSError) -> bool:
    """Nothing could be done yet; False: the connection is broken. Raises what is no error of the
    socket."""
    raise_if_foreign(error)
    return isinstance(error, BlockingIOError)


@contextlib.contextmanager
def ignoring_kernel_errors() -> Iterator[None]:
    """For what is done to a socket that may be broken."""
    try:
        yield
    except OSError as error:
        raise_if_foreign(error)
