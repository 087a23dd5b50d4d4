"""One HTTP request on asyncio, so that the package needs no HTTP library.

Each request has its own connection. The response is read to the end of the stream and parsed by
``http.client``. The caller sets the time limit.
"""

from __future__ import annotations

import asyncio
import http.client
import io
import socket
import ssl
from typing import Mapping, cast
from urllib.parse import urlsplit

_RESPONSE_LEN_MAX = 64 << 20  # a list of 100,000 sandboxes takes less than half


class _Received(io.BytesIO):
    """What ``HTTPResponse`` needs of a socket."""

    def makefile(self, mode: str) -> io.BytesIO:
        return self


async def request(
    method: str,
    url: str,
    body: bytes = b"",
    headers: Mapping[str, str] | None = None,
    tls: ssl.SSLContext | None = None,
) -> tuple[int, bytes]:
    """Returns status and body. Raises OSError, also for a response that is not HTTP."""
    parts = urlsplit(url)
    target = parts.path + (f"?{parts.query}" if parts.query else "")
    fields = {"Host": parts.netloc, "Connection": "close", "Content-Length": str(len(body))}
    head = "".join(f"{name}: {value}\r\n" for name, value in {**fields, **(headers or {})}.items())
    port = parts.port or (443 if tls else 80)
    reader, writer = await asyncio.open_connection(parts.hostname, port, ssl=tls)
    received = _Received()
    try:
        writer.write(f"{method} {target} HTTP/1.1\r\n{head}\r\n".encode("latin-1") + body)
        while data := await reader.read(1 << 16):
            received.write(data)
            if received.tell() > _RESPONSE_LEN_MAX:
                raise OSError(f"the response is longer than {_RESPONSE_LEN_MAX} bytes")
    finally:
        writer.close()
    received.seek(0)
    response = http.client.HTTPResponse(cast(socket.socket, received), method=method)
    try:
        response.begin()
        return response.status, response.read()
    except http.client.HTTPException as error:
        raise OSError(f"bad HTTP response: {error!r}") from error
