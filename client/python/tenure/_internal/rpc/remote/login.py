"""Token files, and connections that log in with ``hello`` and a token."""

from __future__ import annotations

import io
import os
import re
import socket
import stat
from dataclasses import dataclass, field

from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import PROTOCOL_VERSION, Reply, Request
from tenure._internal.rpc.call import PROBE_NUMBER, Call, not_connected
from tenure._internal.rpc.connection import Connection
from tenure._internal.rpc.process import NEVER_NS, now_ns
from tenure._internal.rpc.runtime import Runtime
from tenure._internal.rpc.sockets import lack_of_descriptors, open_socket, raise_if_foreign
from tenure._internal.rpc.url import TOKEN
from tenure.errors import DeniedError, TenureError, UnavailableError

_HELLO = Request("hello", version=PROTOCOL_VERSION)
_FILE_LEN_MAX = 64 * 1024
_FIRST_LINE = re.compile(rb"(?:\xef\xbb\xbf)?\s*(%s)[ \t\r]*(?:\n|$)" % TOKEN.pattern)
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[\w\s+/=]*-----END CERTIFICATE-----")


@dataclass(frozen=True)
class Credentials:
    """The content of a token file. ``root`` is PEM, and empty if the file has none."""

    token: str = field(repr=False)
    root: str = field(repr=False)


class _Secret(bytes):
    """Error trackers record the local variables of a traceback."""

    def __repr__(self) -> str:
        return "(secret)"


class TokenFile:
    """A file that may be replaced while the client runs. ``latest`` is what was read last."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.latest: Credentials | None = None

    def read(self) -> Credentials | TenureError:
        """Returns the latest credentials if the file is missing or incomplete, as it may be while
        it is being replaced."""
        found = self._parse()
        if isinstance(found, Credentials) and found != self.latest:
            self.latest = found
        return self.latest or found

    def _parse(self) -> Credentials | TenureError:
        try:
            if not stat.S_ISREG(os.stat(self.path).st_mode):  # Opening a pipe could block for ever.
                return self._invalid("must be a regular file")
            # The builtin ``open`` is gone when a lock is released at the interpreter's exit.
            with io.FileIO(self.path) as file:
                text = _Secret(file.read(_FILE_LEN_MAX))
        except OSError as error:
            raise_if_foreign(error)
            failure = lack_of_descriptors(error, "cannot read the token file") or self._invalid(
                f"must be a file that this process can read ({error.strerror})"
            )
            if isinstance(error, FileNotFoundError):
                failure.args = (f"{failure}; `tenure access token` writes a token file",)
            return failure
        if (found := _FIRST_LINE.match(text)) is None:
            return self._invalid("must begin with a token, as `tenure access token` writes it")
        roots = _CERTIFICATE.findall(text)
        if len(roots) != text.count(b"-----BEGIN"):
            return self._invalid("must have nothing but whole certificates after its token")
        return Credentials(found[1].decode(), b"\n".join(roots).decode())

    def _invalid(self, rule: str) -> TenureError:
        return rules.invalid("token_file", rules.escape(os.fsencode(self.path)), rule)


class TokenConnection(Connection):
    """A connection that keeps the token with which it logged in. It is outdated once the file is
    known to have another."""

    def __init__(
        self, connected: socket.socket, runtime: Runtime, file: TokenFile, used: Credentials
    ) -> None:
        super().__init__(connected, runtime)
        self._file = file
        self._used = used

    def log_in(self) -> Call:
        """Sends the ``hello`` that has the token. If it fails, the connection is of no use."""
        hello = Call(_HELLO, NEVER_NS)
        hello.number, hello.parameters["!token"] = PROBE_NUMBER, self._used.token
        self.submit(hello)
        self.flush()
        return hello

    def is_fit(self, is_hurried: bool) -> bool:
        return not self.is_outdated() and super().is_fit(is_hurried)

    def is_outdated(self) -> bool:
        return self._file.latest is not self._used

    def note(self, reply: Reply) -> None:
        """A denial of a token that has been replaced becomes an error that the call retries."""
        if isinstance(reply.error, DeniedError) and self._file.read() is not self._used:
            reply.error = not_connected()


async def log_in_locally(
    path: bytes, file: TokenFile, runtime: Runtime, deadline_ns: int, last_error: str
) -> Connection | TenureError:
    """A connection to a unix socket that has logged in with the file's token. If the deadline cuts
    the login short, the error repeats the ``last_error`` of an earlier login."""
    if isinstance(used := file.read(), TenureError):
        return used
    if isinstance(connected := open_socket(path), TenureError):
        return connected
    connection = TokenConnection(connected, runtime, file, used)
    try:
        hello = connection.log_in()
        await connection.complete(deadline_ns)
    except BaseException:
        connection.close()
        raise
    if hello.error is None and not connection.is_broken:
        return connection
    connection.close()
    if now_ns() >= deadline_ns:
        earlier = last_error and f"; earlier: {last_error}"
        return UnavailableError(f"no answer to hello{earlier}", status="NOT_CONNECTED")
    return hello.error or not_connected()
