"""Opens sockets, keeps them out of forked children, and tells their errors from other exceptions.

A signal handler may raise anything on top of a running call, even an OSError. The client must not
take that for an error of its socket: see ``protocol.origin``. For the same reason, the modules of
``rpc`` return their own errors to each other, and raise them only to the program.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import weakref
from collections.abc import Iterator
from types import CodeType

from tenure._internal.protocol.origin import is_raised_in
from tenure._internal.rpc.process import after_fork
from tenure._internal.rpc.runtime import socket_class
from tenure.errors import DeniedError, IncompatibleError, TenureError, UnavailableError

# The modules that use sockets.
_USERS = ("connection", "driver", "remote.distance", "remote.login", "remote.remote", "remote.tls")
_OURS = frozenset((__name__, socket.__name__, "ssl", *(f"{__package__}.{one}" for one in _USERS)))
_OPERATIONS = ("__init__", "setblocking", "connect", "send", "recv", "shutdown")
_NO_DESCRIPTOR = frozenset((errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM))

_sockets: set[weakref.ref[socket.socket]] = set()

connection_count = _sockets.__len__
"""About how many connections this process has open, over all clients."""


def register(connected: socket.socket) -> None:
    """Counts the socket, and has its copy closed in each forked child."""
    _sockets.add(weakref.ref(connected, _sockets.discard))


def _drop_copies() -> None:
    """Runs in a forked child, whose copy of a connection would keep a dead parent's request waiting
    at the node. Each descriptor becomes /dev/null, since a running call may still poll it. The
    socket object forgets the descriptor, since a daemon may close it and open a file there."""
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
        # A full backlog answers at once instead of waiting: the call tries again.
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
    if error.errno == errno.ECONNREFUSED:
        advice += (". If it does, this socket file is stale: in a container, mount the socket's "
                   "directory and not the file")
    elif (":" in shown and "/" not in shown) or "?token_file=" in shown:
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


def would_block(error: OSError) -> bool:
    """True if the socket was not ready, and False if it is broken. Raises a handler's error."""
    raise_if_foreign(error)
    return isinstance(error, BlockingIOError)


@contextlib.contextmanager
def ignoring_kernel_errors() -> Iterator[None]:
    """For what is done to a socket that may be broken."""
    try:
        yield
    except OSError as error:
        raise_if_foreign(error)
