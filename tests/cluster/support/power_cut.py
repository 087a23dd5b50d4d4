"""What a power cut leaves of a data directory, at any moment of a run that was put down.

disk_trap.c writes a journal of all that a node does to its files; `Disk` plays it up to a record
and says which files there would be, had the power gone away then. Only what was synced is certain:
the bytes of a file by a sync of it or by a synchronous write, a name by a sync of its directory. Of
the rest three outcomes are played:

  lost    nothing of it is there
  kept    all of it is there, as after kill -9
  torn    names up to some moment, as a file system with a journal has them; any of the sectors
"""
import bisect
import os
import re
import struct

BLOCK = 4096
SECTOR = 512
OUTCOMES = ("lost", "kept", "torn")
WATERMARK = struct.Struct("<IIQQQ")  # magic, version, sequence, index, closed segments' end
HEAD = re.compile(rb"(\w) (\d+) (\d+) (\d+) (\d+) (.*)")


class Record:
    """One line of the journal, with the bytes that belong to it; `end` is where the next begins."""

    def __init__(self, kind, numbers, path, data, end):
        self.kind = kind
        self.numbers = numbers
        self.path = path
        self.data = data
        self.end = end


def read_journal(path):
    """All whole records; a killed process may leave half of one."""
    with open(path, "rb") as file:
        journal = file.read()
    records, at = [], 0
    while (line_end := journal.find(b"\n", at)) >= 0:
        kind, *numbers, name = HEAD.fullmatch(journal, at, line_end).groups()
        numbers = [int(number) for number in numbers]
        end = line_end + 1 + (numbers[2] if kind in b"wb" else 0)
        if end > len(journal):
            break
        records.append(Record(kind.decode(), numbers, name.decode(), journal[line_end + 1:end],
                              end))
        at = end
    return records


def last_said(records, journal_len):
    """The last record of something being said, of those that a journal of that length has."""
    index = bisect.bisect_right([record.end for record in records], journal_len) - 1
    while records[index].kind != "o":
        index -= 1
    return index


class File:
    """Content as programs see it, and as the disk certainly has it."""

    def __init__(self):
        self.now = {}
        self.safe = {}
        self.now_len = 0
        self.safe_len = 0
        self.changed = {}  # block, or "len": the last record that changed it

    def write(self, number, at, data):
        for block, start, part in split(at, data, BLOCK):
            old = self.now.get(block, bytes(BLOCK))
            self.now[block] = old[:start] + part + old[start + len(part):]
            self.changed[block] = number
        if at + len(data) > self.now_len:
            self.set_len(number, at + len(data))

    def set_len(self, number, length):
        if length < self.now_len:
            keep, part = divmod(length, BLOCK)
            for block in [block for block in self.now if block >= keep]:
                self.now[block] = self.now[block][:part].ljust(BLOCK, b"\0") if block == keep \
                    else bytes(BLOCK)
                self.changed[block] = number
        self.now_len = length
        self.changed["len"] = number

    def sync(self, before, blocks=None):
        """What was done before that record is on disk; of those blocks only, if they are named."""
        for what, number in list(self.changed.items()):
            if number < before and (blocks is None or what in blocks or what == "len"):
                del self.changed[what]
                if what == "len":
                    self.safe_len = self.now_len
                else:
                    self.safe[what] = self.now[what]

    def torn(self, rng):
        """Each sector as it was or as it is."""
        blocks = dict(self.safe)
        for what in self.changed:
            if what != "len":
                old, new = self.safe.get(what, bytes(BLOCK)), self.now[what]
                blocks[what] = b"".join(rng.choice((old, new))[at:at + SECTOR]
                                        for at in range(0, BLOCK, SECTOR))
        return blocks, rng.choice((self.safe_len, self.now_len))


def split(at, data, size):
    """(number of the piece, offset in it, bytes) for each piece of that size that data touches."""
    done = 0
    while done < len(data):
        number, start = divmod(at + done, size)
        part = data[done:done + size - start]
        yield number, start, part
        done += len(part)


class Disk:
    """The data directory while the journal is played."""

    def __init__(self):
        self.files = {}     # by inode
        self.now = {}       # path: File, or None for a directory
        self.safe = {}
        self.renamings = []  # (record, its own name for it, paths): not on disk yet
        self.writes = {}    # of the log, under way: (File, offset, bytes)
        self.played = 0

    def load(self, folder):
        """Begins with what a node has left there in order."""
        for at, _, names in os.walk(folder):
            here = os.path.relpath(at, folder)
            if here != ".":
                self.now[here] = self.safe[here] = None
            for name in names:
                path = os.path.normpath(os.path.join(here, name))
                with open(os.path.join(at, name), "rb") as content:
                    file = self.files[os.fstat(content.fileno()).st_ino] = File()
                    data = content.read()
                for block, _, part in split(0, data, BLOCK):
                    if part != bytes(len(part)):
                        file.write(-1, block * BLOCK, part)
                file.set_len(-1, len(data))
                file.sync(0)
                self.now[path] = self.safe[path] = file

    def play(self, record):
        """Returns True when more is certain afterwards than before."""
        number, self.played = self.played, self.played + 1
        one, two, three, _ = record.numbers
        if record.kind in "crlum":
            if record.kind == "c":
                self.files[one] = File()
            change = (record.kind, record.path.split("\t"), self.files.get(one))
            if record.path:
                rename(self.now, change)
                self.renamings.append((number, change))
        elif record.kind in "xaw" and one in self.files:
            file = self.files[one]
            if record.kind == "w":
                file.write(number, two, record.data)
            elif record.kind == "x" or two > file.now_len:
                file.set_len(number, two)
        elif record.kind == "b" and one in self.files:
            self.writes[record.numbers[3]] = (self.files[one], two, record.data)
        elif record.kind in "ef" and one in self.writes:
            file, at, data = self.writes.pop(one)
            if record.kind == "e":
                file.write(number, at, data)
            if record.kind == "e" and two == 1:
                file.sync(number + 1, {block for block, _, _ in split(at, data, BLOCK)})
            return record.kind == "e"
        elif record.kind == "s" and one in self.files:
            self.files[one].sync(two)
            return True
        elif record.kind == "d":
            self._sync_names(record.path, one)
            return True
        return False

    def _sync_names(self, folder, before):
        left = []
        for number, change in self.renamings:
            if number < before and os.path.dirname(change[1][0]) == folder:
                rename(self.safe, change)
            else:
                left.append((number, change))
        self.renamings = left

    def image(self, outcome, rng):
        """{path: (blocks, length)}, None for a directory."""
        if outcome == "lost":
            return {path: file and (dict(file.safe), file.safe_len)
                    for path, file in self.safe.items()}
        if outcome == "kept":
            return {path: file and (dict(file.now), file.now_len)
                    for path, file in self.now.items()}
        names = dict(self.safe)
        for _, change in self.renamings[:rng.randint(0, len(self.renamings))]:
            rename(names, change)
        torn = {id(file): file.torn(rng) for file in names.values() if file}
        for file, at, data in self.writes.values():
            if id(file) in torn:
                blocks = torn[id(file)][0]
                for block, start, part in split(at, data, SECTOR):
                    if rng.random() < 0.5:
                        put_sector(blocks, block, start, part)
        return {path: file and torn[id(file)] for path, file in names.items()}


def put_sector(blocks, sector, start, part):
    block, place = divmod(sector * SECTOR + start, BLOCK)
    old = blocks.get(block, bytes(BLOCK))
    blocks[block] = old[:place] + part + old[place + len(part):]


def rename(names, change):
    """Does to those names what a record has done."""
    kind, paths, file = change
    if kind in "cl":
        names[paths[0]] = file
    elif kind == "m":
        names[paths[0]] = None
    elif kind == "u":
        names.pop(paths[0], None)
    elif paths[0] in names:
        names[paths[1]] = names.pop(paths[0])


def watermark_of(image):
    """Up to which index the log was certainly on that disk, and up to which in closed segments
    (raft/disk/disk_files.c); 0: not known."""
    blocks, _ = image.get("watermark") or ({}, 0)
    slots = [WATERMARK.unpack_from(blocks.get(block, bytes(BLOCK))) for block in (0, 1)]
    return max(slot[2:] for slot in slots)[1:]


def is_counted_on(image, path):
    """Whether an open segment with entries comes right behind that one, which nobody would miss. It
    does not say where it begins: libraft counts on from whatever is there. Only the watermark knows
    of closed ones, and for half a second after the closing not even that."""
    segments = [name for name, file in image.items()
                if file and re.match("raft/(0|open-)", name) and any(map(any, file[0].values()))]
    segments.sort(key=lambda name: ("open-" in name, len(name), name))
    behind = segments[segments.index(path) + 1:] if path in segments else []
    if not behind or "open-" not in behind[0]:
        return False
    return "open-" in path or int(path[5:21]) > watermark_of(image)[1]


def damage_one(image, rng):
    """(what was done, image): a file is missing, or a bit is flipped in what was written to it."""
    path = rng.choice(sorted(path for path, file in image.items() if file))
    blocks, length = image[path]
    written = sorted(block for block in blocks if block * BLOCK < length)
    if not written or (rng.random() < 0.3 and not is_counted_on(image, path)):
        return f"{path} missing", {name: file for name, file in image.items() if name != path}
    block, bit = rng.choice(written), rng.randrange(8)
    place = rng.randrange(min(BLOCK, length - block * BLOCK))
    data = bytearray(blocks[block])
    data[place] ^= 1 << bit
    return (f"{path}: bit {bit} of byte {block * BLOCK + place}",
            {**image, path: ({**blocks, block: bytes(data)}, length)})


def write_image(image, folder):
    """Makes the files in an empty folder; what was never written is a hole."""
    for path in sorted(path for path, file in image.items() if file is None):
        os.mkdir(os.path.join(folder, path))
    for path, file in image.items():
        if file is not None and os.path.isdir(os.path.join(folder, os.path.dirname(path))):
            blocks, length = file
            with open(os.path.join(folder, path), "wb") as out:
                for block, data in blocks.items():
                    out.seek(block * BLOCK)
                    out.write(data)
                out.truncate(length)
