"""One HTTP request on asyncio, so that the package needs neither an HTTP library nor a thread.

Each request has its own connection. ``http.client`` decides where the response ends: it parses
what has arrived, and is interrupted when it asks for more. The caller sets the time limit.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import http.client
import io
import re
import socket
import ssl
from collections.abc import Mapping
from dataclasses import replace
from typing import cast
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
    reader, writer = await _connect(parts.hostname or "", port, tls)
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


async def resolve(host: str) -> list[str]:
    """The addresses of a name. Raises OSError."""
    try:
        found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except RuntimeError:  # executors have ended before the functions of ``atexit`` run
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    return [str(address[0]) for *_, address in found]


def check_path(field: str, path: str | None) -> str | None:
    if path is not None and not (isinstance(path, str) and re.fullmatch("/[!-~]*", path)):
        raise invalid(field, path, "must be a URL path or None")
    return path


async def probed(instance: Instance, path: str) -> Instance:
    """The instance after a GET of ``path``: it stays READY only with a status below 400."""
    try:
        status = await _status(f"{instance.url}{path}")
    except OSError:
        return replace(instance, health=Health.STARTING)
    health = instance.health if status < 400 else Health.STARTING
    return replace(instance, health=health, is_answering=True)


async def explain_probe(instance: Instance, path: str | None) -> str:
    """A clause for the error of a sandbox that is not ready. Empty if there is no probe."""
    if path is None or instance.url is None:
        return ""
    try:
        return f", and GET {path} returns status {await _status(instance.url + path)}"
    except OSError as error:
        return f", and GET {path} gets no answer ({str(error) or 'timed out'})"


async def _status(url: str) -> int:
    """The body may be endless, and is not read."""
    return (await asyncio.wait_for(request("GET", url, wants_body=False), _PROBE_TIMEOUT_S))[0]


async def _connect(
    host: str, port: int, tls: ssl.SSLContext | None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    name = host if tls else None
    connect = functools.partial(asyncio.open_connection, ssl=tls, server_hostname=name)
    try:
        return await connect(host, port, limit=1 << 20)
    except RuntimeError:  # the loop can no longer look up a name; see ``resolve``
        *others, last = await resolve(host)
    for address in others:
        with contextlib.suppress(OSError):
            return await connect(address, port)
    return await connect(last, port)


def _parse(received: _Received, method: str, wants_body: bool) -> tuple[int, bytes]:
    received.seek(0)
    try:
        while True:
            response = http.client.HTTPResponse(cast(socket.socket, received), method=method)
            response.begin()
            if response.status in (502, 504) and method != "GET":  # the server may still be working
                raise ConnectionAbortedError(f"status {response.status} from a proxy")
            if response.status >= 200:  # an interim response, such as 103, precedes the real one
                return response.status, response.read() if wants_body else b""
    except (http.client.HTTPException, OverflowError) as error:  # a traceback would show it raw
        raise ConnectionAbortedError(f"bad HTTP response: {error!r:.200}") from None
