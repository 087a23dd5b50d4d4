"""One HTTP request on asyncio, so that the package needs neither an HTTP library nor a thread.

Each request has its own connection. ``http.client`` decides where the response ends: it parses
what has arrived, and is interrupted when it asks for more. The caller sets the time limit.
"""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import io
import re
import socket
import ssl
from dataclasses import replace
from typing import Mapping, cast
from urllib.parse import urlsplit

from tenure.sandbox.backend import Health, Instance
from tenure.sandbox.config import invalid

_RESPONSE_LEN_MAX = 64 << 20  # a list of 100,000 sandboxes takes less than half
_PROBE_TIMEOUT_S = 2.0


class _Incomplete(Exception):
    """The parser needs bytes that have not arrived yet."""


class _Received(io.BytesIO):
    """What ``HTTPResponse`` needs of a socket."""

    has_ended = False

    def makefile(self, mode: str) -> io.BytesIO:
        return self

    def read(self, size: int | None = -1, /) -> bytes:
        data = super().read(size)
        if not self.has_ended and len(data) != size:
            raise _Incomplete
        return data

    def readline(self, size: int | None = -1, /) -> bytes:
        line = super().readline(size)
        if not self.has_ended and len(line) != size and not line.endswith(b"\n"):
            raise _Incomplete
        return line

    def close(self) -> None:
        """The parser closes its file, but the next attempt reads the same bytes again."""


async def request(
    method: str,
    url: str,
    body: bytes = b"",
    headers: Mapping[str, str] | None = None,
    tls: ssl.SSLContext | None = None,
    wants_body: bool = True,
) -> tuple[int, bytes]:
    """Returns status and body. Raises OSError, also for a response that is not HTTP."""
    parts = urlsplit(url)
    target = parts.path + (f"?{parts.query}" if parts.query else "")
    fields = {"Host": parts.netloc, "Connection": "close", "Content-Length": str(len(body))}
    head = "".join(f"{name}: {value}\r\n" for name, value in {**fields, **(headers or {})}.items())
    port = parts.port or (443 if tls else 80)
    reader, writer = await asyncio.open_connection(parts.hostname, port, ssl=tls, limit=1 << 20)
    received = _Received()
    with contextlib.closing(writer):
        writer.write(f"{method} {target} HTTP/1.1\r\n{head}\r\n".encode("latin-1") + body)
        while True:
            data = await reader.read(_RESPONSE_LEN_MAX)
            received.has_ended = not data
            if received.seek(0, io.SEEK_END) + received.write(data) > _RESPONSE_LEN_MAX:
                raise OSError(f"the response is longer than {_RESPONSE_LEN_MAX} bytes")
            with contextlib.suppress(_Incomplete):
                return _parse(received, method, wants_body)


def check_path(field: str, path: str | None) -> str | None:
    if path is not None and not (isinstance(path, str) and re.fullmatch("/[!-~]*", path)):
        raise invalid(field, path, "must be a URL path or None")
    return path


async def probed(instance: Instance, path: str) -> Instance:
    """The instance after a GET of ``path``: it stays READY only with a status below 400. The body
    may be endless, and is not read."""
    probe = request("GET", f"{instance.url}{path}", wants_body=False)
    try:
        status, _ = await asyncio.wait_for(probe, _PROBE_TIMEOUT_S)
    except (OSError, asyncio.TimeoutError):
        return replace(instance, health=Health.STARTING)
    health = instance.health if status < 400 else Health.STARTING
    return replace(instance, health=health, is_answering=True)


def _parse(received: _Received, method: str, wants_body: bool) -> tuple[int, bytes]:
    received.seek(0)
    try:
        while True:
            response = http.client.HTTPResponse(cast(socket.socket, received), method=method)
            response.begin()
            if response.status >= 200:  # an interim response, such as 103, precedes the real one
                return response.status, response.read() if wants_body else b""
    except (http.client.HTTPException, OverflowError) as error:
        raise OSError(f"bad HTTP response: {error!r}") from error
