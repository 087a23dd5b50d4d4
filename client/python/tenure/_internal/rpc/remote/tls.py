"""Encrypts and decrypts the bytes of a connection. No I/O.

The socket stays a plain one. So waiting, closing and forking work as they do without TLS, and a
write to a broken connection raises no SIGPIPE.
"""

from __future__ import annotations

import ssl
from typing import Any, cast

_RECORD_LEN = 16 * 1024  # the most plaintext in one TLS record
_FILLER = b"\xc1" * _RECORD_LEN  # MessagePack never uses this byte as a type


class TlsStream:
    """The connection gives ``feed`` all that it receives. Failures raise ``ssl.SSLError``."""

    def __init__(self, context: ssl.SSLContext, name: str) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.feed = self._incoming.write
        # A name as bytes needs no import of the codec ``idna``, which fails at exit.
        host = cast(str, name.encode())
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
        # ``SSLObject.read`` is Python code around the inner one. A signal handler that raised
        # there would drop a decrypted reply, and the client could not release its grant.
        inner: Any = getattr(self._tls, "_sslobj", self._tls)
        self._read, self._write = inner.read, inner.write

    def shake_hands(self) -> bytes | None:
        """Continues the handshake. Returns what to send before more can come, or None when the
        handshake is complete. Its last bytes then go with the first message."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return self._outgoing.read()
        return None

    def encrypt(self, message: bytes) -> bytes:
        """Returns whole records, so the peer has the message only once it has their last byte."""
        written = self._write(message)
        while written < len(message):
            written += self._write(message[written:written + _RECORD_LEN])
        return self._outgoing.read()

    def decrypt(self, pieces: list[bytes]) -> None:
        """Appends each whole record that was fed, and an empty piece if the peer has ended TLS."""
        try:
            while self._incoming.pending:
                self._read_record(pieces)
                if not pieces[-1]:
                    return
        except ssl.SSLWantReadError:
            pass

    def _read_record(self, pieces: list[bytes]) -> None:
        """``ssl`` runs signal handlers after it has decrypted a record, and drops its result if one
        raises. The buffer keeps the record, though not its length. So the reader then gets the
        whole buffer: it delivers the replies, and ends the connection at the filler."""
        buffer = bytearray(_FILLER)
        lengths: list[int] = []
        try:
            lengths.extend(map(self._read, (_RECORD_LEN,), (buffer,)))
        finally:  # It has no call, at which a handler could run.
            if lengths:
                pieces += (b"" + buffer[: lengths[0]],)
            elif buffer != _FILLER:
                pieces += (b"" + buffer,)
