"""TLS over a non-blocking socket, with the ``send`` and ``recv`` of a socket.

The socket stays a plain one. So waiting, closing and forking work as they do without TLS, and a
write to a broken connection raises no SIGPIPE.
"""

from __future__ import annotations

import socket
import ssl
from typing import cast

from tenure._internal.rpc.connection import NO_SIGNAL

_RECORD_LEN = 16 * 1024  # the most plaintext in one TLS record


class TlsStream:
    """Every method raises BlockingIOError when it must wait for the socket."""

    def __init__(self, connected: socket.socket, context: ssl.SSLContext, name: str) -> None:
        self._socket = connected
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        # A name as bytes needs no import of the codec ``idna``, which fails at exit.
        host = cast(str, name.encode())
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
        self._unsent = b""  # ciphertext that the socket has not taken yet
        self._record_len = 0  # bytes of the caller's data that are in ``_unsent``
        self.is_mid_message = False
        """The last ``send`` left some of its data to the next."""

    @property
    def must_write(self) -> bool:
        """True if the stream waits to write, and False if it waits to read."""
        return bool(self._unsent)

    def shake_hands(self) -> None:
        """Continues the handshake, and returns when it is complete."""
        while True:
            self._flush()
            try:
                self._tls.do_handshake()
                return
            except ssl.SSLWantReadError:
                self._flush()
            if not (data := self._socket.recv(_RECORD_LEN)):
                raise ConnectionResetError(0, "the connection was closed in the TLS handshake")
            self._incoming.write(data)

    def send(self, data: bytes | bytearray | memoryview, flags: int, /) -> int:
        """Sends one record, and counts its bytes only once the socket has all of it: the peer
        cannot read a part. After BlockingIOError the caller must offer the same bytes again."""
        self.is_mid_message = True
        if not self._record_len:
            self._record_len = self._tls.write(data[:_RECORD_LEN])
        self._flush()
        length, self._record_len = self._record_len, 0
        self.is_mid_message = length < len(data)
        return length

    def post(self, message: bytes) -> None:
        """Sends a short message between two others. What the socket does not take at once goes
        with the next ``send``."""
        self._tls.write(message)
        self._flush()

    def recv(self, size: int, /) -> bytes:
        """Decrypts every whole record that has come, so that nothing is left for which the socket
        would not be readable. Returns nothing at the end of the connection."""
        if not (data := self._socket.recv(size)):
            return b""
        self._incoming.write(data)
        pieces: list[bytes] = []
        try:
            while self._incoming.pending:
                if not (piece := self._tls.read(_RECORD_LEN)):
                    return b"".join(pieces)
                pieces.append(piece)
        except ssl.SSLWantReadError:
            pass
        if not pieces:
            raise BlockingIOError
        return b"".join(pieces)

    def _flush(self) -> None:
        self._unsent += self._outgoing.read()
        while self._unsent:
            sent = self._socket.send(self._unsent, NO_SIGNAL)
            self._unsent = self._unsent[sent:]
