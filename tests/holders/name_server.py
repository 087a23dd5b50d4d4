"""A name server for IPv4 addresses that can change its answers, or fall silent."""
import socket
import struct
import threading

TYPE_A = 1
HEADER_LEN = 12


class NameServer:
    """Answers at port 53 of loopback, in the network namespace in which it was made."""

    def __init__(self):
        self.addresses = {}  # a list for each name
        self.is_silent = False
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind(("127.0.0.1", 53))
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self):
        while True:
            query, asker = self.socket.recvfrom(512)
            if not self.is_silent:
                self.socket.sendto(self._answer(query), asker)

    def _answer(self, query):
        """RFC 1035, 4.1."""
        labels, at = [], HEADER_LEN
        while query[at]:
            labels.append(query[at + 1:at + 1 + query[at]].decode())
            at += 1 + query[at]
        addresses = self.addresses.get(".".join(labels))
        found = addresses if addresses and query[at + 1:at + 3] == bytes([0, TYPE_A]) else []
        flags = 0x8580 if addresses else 0x8583  # an authoritative answer, or "no such name"
        records = (struct.pack("!3HIH", 0xC000 | HEADER_LEN, TYPE_A, 1, 0, 4) +
                   socket.inet_aton(address) for address in found)
        return b"".join([query[:2], struct.pack("!5H", flags, 1, len(found), 0, 0),
                         query[HEADER_LEN:at + 5], *records])
