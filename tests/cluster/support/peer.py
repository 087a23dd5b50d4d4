"""The peer port as a stranger sees it: frames, a greeting, and a link that came up.

Written from the layouts in node/net/link/link_frame.h and node/net/peer_frame.c.
"""
import ctypes
import os
import socket
import ssl
import struct

from harness import check

HELLO, WELCOME, PEERS, ADMIT, ADMIT_REPLY, GOSSIP = 1, 2, 24, 25, 26, 28
ADDRESS = b"127.0.0.1:1"  # where nobody listens


def tls_context():
    """Greets as a node does. A node refuses a greeting that prefers another curve than X25519,
    which openssl.cnf may ask of clients. So the case's own process drops those settings; the
    nodes keep them."""
    ctypes.CDLL("libcrypto.so.3").CONF_modules_unload(1)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def frame(kind, payload):
    """The header, and what follows."""
    return struct.pack("<IBBH", len(payload), kind, 0, 0) + payload


def hello(cluster_id, node_id, generation=1, generation_random=0):
    return frame(HELLO, b"TNRL" + struct.pack("<HH", 1, 0xffff) + cluster_id +
                 struct.pack("<QQQQB", generation, generation_random, node_id, 7, len(ADDRESS)) +
                 ADDRESS)


def peers(ids):
    """PEERS: that these are where nobody listens; roles unknown."""
    one = b"".join(struct.pack("<QBB", node_id, 0, len(ADDRESS)) + ADDRESS for node_id in ids)
    return frame(PEERS, struct.pack("<H", len(ids)) + one)


def connect(node):
    return socket.create_connection(("127.0.0.1", node.port), timeout=5.0)


def next_frame(connection):
    """Its type and payload."""
    def read(length):
        data = b""
        while len(data) < length:
            more = connection.recv(length - len(data))
            check(more, "a frame expected, not the end")
            data += more
        return data
    length, kind = struct.unpack("<IBxxx", read(8))
    return kind, read(length)


def link_to(node, node_id):
    """A link that is up: this node's own cluster, read from its disk, and an id that nobody has."""
    with open(os.path.join(node.data, "identity"), encoding="ascii") as file:
        names = dict(line.strip().split("=") for line in file)
    connection = connect(node)
    connection.sendall(hello(bytes.fromhex(names["cluster_id"]), node_id,
                             int(names["generation"]), int(names["generation_random"], 16)))
    kind, _ = next_frame(connection)
    check(kind == WELCOME, f"WELCOME expected, not {kind}")
    return connection


def is_admitted(leader, node_id):
    """Asks to become a member, and leaves again; False: not now."""
    with link_to(leader, node_id) as connection:
        connection.sendall(frame(GOSSIP, struct.pack("<BQQQ", 0, 0, 0, 0)))  # an empty table
        connection.sendall(frame(ADMIT, struct.pack("<QB", node_id, len(ADDRESS)) + ADDRESS))
        kind = None
        while kind != ADMIT_REPLY:
            kind, payload = next_frame(connection)
        return payload[0] == 0
