"""A node's file of credentials, read and forged; node/cluster/trust/credentials.h has its form.

It looks like text and is none: a gossip key is 32 bytes of any value, line ends among them. So
every part is taken by the length that stands before it.
"""
import os

from harness import check

NUMBERS = ("tenure-credentials", "trust", "rotation", "authority-rotation")  # no bytes follow


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def credentials_of(node):
    """The parts by their names, numbers or bytes; of two gossip keys the second."""
    return dict(_read(node))


def replace_credential(node, name, value):
    """Gives a node that is down other bytes under that name; None takes the part away."""
    parts = _read(node)
    check(name in dict(parts), f"node {node.number} has no {name}")
    with open(_path(node), "wb") as file:
        file.write(_encode((each, value if each == name else old) for each, old in parts))


def _path(node):
    return os.path.join(node.data, "credentials")


def _read(node):
    """(name, value) of every part, in order."""
    parts = []
    with open(_path(node), "rb") as file:
        while not (line := file.readline()).startswith(b"crc "):
            name, number = line.decode("ascii").split()
            parts.append((name, int(number) if name in NUMBERS else
                          file.read(int(number) + 1).removesuffix(b"\n")))
        file.seek(0)
        check(_encode(parts) == file.read(), f"the credentials of node {node.number} are misread")
    return parts


def _encode(parts):
    text = b""
    for name, value in parts:
        if name in NUMBERS:
            text += b"%s %d\n" % (name.encode(), value)
        elif value is not None:
            text += b"%s %d\n%s\n" % (name.encode(), len(value), value)
    return text + b"crc %08x\n" % crc32c(text)
