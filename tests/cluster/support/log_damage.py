"""Damages the files of a node, and checks that its grants have survived."""
import glob
import os
import struct

from harness import check

TTL_MS = 600000


def grant(node, prefix, count):
    """The token of each of so many new keys, every one in an entry of its own."""
    with node.api() as api:
        return {key: api.retry(lambda k=key: api.take(k, owner="a", ttl_ms=TTL_MS))["token"]
                for key in (f"{prefix}-{number}" for number in range(count))}


def expect_all(node, tokens):
    with node.api() as api:
        leases = api.retry(lambda: api.owners_of(list(tokens)))
    gone = [key for key, lease in zip(tokens, leases) if not lease or lease["token"] != tokens[key]]
    check(not gone, f"{len(gone)} of {len(tokens)} acknowledged grants are gone")


def read_file(path):
    with open(path, "rb") as file:
        return file.read()


def write_at(path, offset, data):
    with open(path, "r+b") as file:
        file.seek(offset)
        file.write(data)


def open_segment(node):
    """(path, the offsets of its batches and of their end) of the segment that is written to."""
    paths = glob.glob(os.path.join(node.data, "raft", "open-*"))
    for path in sorted(paths, key=lambda name: -int(name.rsplit("-", 1)[1])):
        content, offsets = read_file(path), [8]
        while count := struct.unpack_from("<Q", content, offsets[-1] + 8)[0]:
            header = offsets[-1] + 16
            lengths = [struct.unpack_from("<I", content, header + 16 * number + 12)[0]
                       for number in range(count)]
            offsets.append(header + 16 * count + sum(lengths))
        if len(offsets) > 1:
            return path, offsets
    raise FileNotFoundError(f"node {node.number} has no open segment with entries")


def flip(path, offset, bit):
    with open(path, "r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 1 << bit]))
