"""Changes the log or the snapshot of a stopped node, so that every checksum is right again.

The layout is libraft's: a segment has 8 bytes of format and then batches; a batch has checksums of
its header and of its data, the number of entries, 16 bytes for each (the last 4: its length), and
the entries. A command entry is ours (fsm/codec/command_codec.c) and has a checksum of its own.
"""
import os
import pathlib
import re
import struct

SEGMENT = re.compile(r"\d{16}-\d{16}|open-\d+")
ENTRY_MAGIC = b"TnEn"


def _table(polynomial, is_reflected):
    table = []
    for byte in range(256):
        crc = byte if is_reflected else byte << 24
        for _ in range(8):
            if is_reflected:
                crc = crc >> 1 ^ (polynomial if crc & 1 else 0)
            else:
                crc = crc << 1 & 0xFFFFFFFF ^ (polynomial if crc & 0x80000000 else 0)
        table.append(crc)
    return table


_RAFT = _table(0x04C11DB7, False)
_CASTAGNOLI = _table(0x82F63B78, True)


def _crc_of_batch(data):
    crc = 0
    for byte in data:
        crc = crc << 8 & 0xFFFFFFFF ^ _RAFT[crc >> 24 ^ byte]
    return crc


def _crc_of_entry(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc = crc >> 8 ^ _CASTAGNOLI[(crc ^ byte) & 0xFF]
    return crc ^ 0xFFFFFFFF


def _with_checksum(entry):
    commands_len = struct.unpack_from("<I", entry, 12)[0]
    changed = bytearray(entry)
    struct.pack_into("<I", changed, 4, _crc_of_entry(changed[8:24 + commands_len]))
    return bytes(changed)


def _change_segment(content, change):
    """How many entries of the segment were changed, in place."""
    count, at = 0, 8
    while at + 16 <= len(content):
        entry_count = struct.unpack_from("<Q", content, at + 8)[0]
        if entry_count == 0:
            break
        data = start = at + 16 + 16 * entry_count
        for number in range(entry_count):
            length = struct.unpack_from("<I", content, at + 16 + 16 * number + 12)[0]
            entry = bytes(content[data:data + length])
            if entry.startswith(ENTRY_MAGIC) and change(entry) != entry:
                content[data:data + length] = _with_checksum(change(entry))
                count += 1
            data += length
        struct.pack_into("<I", content, at + 4, _crc_of_batch(content[start:data]))
        at = data
    return count


def change_entries(folder, old, new):
    """Puts `new` where `old` stands in commands of the log; returns how many entries had it."""
    assert len(old) == len(new)
    return _change_log(folder, lambda entry: entry.replace(old, new))


def set_entry_format(folder, version):
    _change_log(folder, lambda entry: entry[:8] + struct.pack("<H", version) + entry[10:])


def set_snapshot_format(folder, version):
    """The layout is in fsm/snapshot/snapshot.h."""
    for path in pathlib.Path(folder).glob("snapshot-*[0-9]"):
        content = bytearray(path.read_bytes())
        struct.pack_into("<I", content, 4, version)
        body = content[24:24 + struct.unpack_from("<Q", content, 8)[0]]
        struct.pack_into("<I", content, 16, _crc_of_entry(body + content[:16]))
        path.write_bytes(content)


def _change_log(folder, change):
    count = 0
    for name in sorted(os.listdir(folder)):
        if not SEGMENT.fullmatch(name):
            continue
        path = os.path.join(folder, name)
        with open(path, "rb") as segment:
            content = bytearray(segment.read())
        changed = _change_segment(content, change)
        if changed:
            with open(path, "wb") as segment:
                segment.write(content)
        count += changed
    return count
