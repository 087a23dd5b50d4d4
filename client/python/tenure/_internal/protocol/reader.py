"""Where a message of a node ends. No I/O, and nothing is built before a message is whole.

Bytes from a node are trusted no more than those of anybody: what exceeds the limits of length,
depth or number of objects raises ``BrokenReply``, and the connection is of no use any more.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable

import msgpack  # type: ignore

from tenure._internal.protocol import rules
from tenure._internal.protocol.origin import is_raised_in

MESSAGE_LEN_MAX = 8 * 1024 * 1024
KEPT_LEN_MAX = 2 * MESSAGE_LEN_MAX  # bytes that may come while one call waits
DEPTH_MAX = 8  # containers inside each other
REPLY_ITEMS_MAX = rules.KEYS_MAX * 32 + 65536  # objects in one reply

_SHORT_LEN = 2048  # A reply about one key is shorter.
_SPLIT_LEN_MAX = 64 * 1024  # So many bytes cannot hold too many objects.
_SPLITTING = frozenset((__name__, "msgpack._unpacker", "msgpack._cmsgpack", "msgpack.fallback"))


class BrokenReply(Exception):
    """What came is no reply; says why."""


def _fixed_sizes() -> list[int]:
    """Bytes of an object by its first one; 0 for a container, and where that does not say it."""
    sizes = [1] * 0x80 + [0] * 0x80
    sizes[0xA0:0xC0] = range(1, 33)
    sizes[0xE0:0x100] = [1] * 0x20
    for lead, size in ((0xC0, 1), (0xC2, 1), (0xC3, 1), (0xCA, 5), (0xCB, 9)):
        sizes[lead] = size
    for power in range(4):
        sizes[0xCC + power] = sizes[0xD0 + power] = 1 + (1 << power)
    return sizes


_LEADS = (0x93, 0x94, 0xDC, 0xDD)  # of a message
_SIZES = _fixed_sizes()
# (bytes, objects in it) of the maps and arrays whose first byte has their count.
_SMALL_CONTAINERS = {
    lead + count: (1, each * count) for lead, each in ((0x80, 2), (0x90, 1)) for count in range(16)
}
# First byte of texts and bytes with a header of their own: how many bytes its length takes.
_LENGTHS = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}
# Of containers: bytes of the count, objects per element.
_COUNTS = {0xDC: (2, 1), 0xDD: (4, 1), 0xDE: (2, 2), 0xDF: (4, 2)}


class Reader:
    """Cuts what comes from a connection into messages.

    Each byte is looked at once, however small the pieces in which it comes. All pieces since the
    last ``forget`` are kept, so that an exception that comes in between, by a signal, anywhere in
    here, loses nothing: after ``rewind`` the same messages are read again.
    """

    def __init__(self) -> None:
        self.pieces: list[bytes] = []  # An empty one marks the end of the connection.
        self.rewind()

    def rewind(self) -> None:
        """Begins again with the first message since the last ``forget``."""
        self._buffer = bytearray()
        self._joined = 0  # pieces that are in the buffer
        self._joined_len = 0  # bytes of them
        self._begin()

    def _begin(self) -> None:
        self._at = 0
        self._items = 1  # objects that were announced
        self._left = [1]  # elements that are missing, per open container; none at the end

    @property
    def is_empty(self) -> bool:
        """Nothing came that is not part of a message that was handed out."""
        is_between = not self._left or self._at == 0
        return is_between and self._at == len(self._buffer) and self._joined == len(self.pieces)

    def feed(self, data: bytes) -> None:
        """Adds what came."""
        self.pieces.append(data)

    def forget(self) -> None:
        """Drops the messages that were handed out. No whole message may be left."""
        if self._buffer:
            self.pieces = [bytes(self._buffer)]
            self._joined, self._joined_len = 1, len(self._buffer)
        else:
            self.pieces = []
            self._joined = self._joined_len = 0

    def messages[T](self, parse: Callable[[bytes], T], expects_one: bool) -> Iterable[T]:
        """Parses the whole messages that were not handed out. Iterating may raise BrokenReply.

        One short piece can exceed no limit, so ``parse`` gets it unscanned. Its depth is left to
        msgpack, as in ``split``.
        """
        pieces = self.pieces
        if expects_one and len(pieces) == 1 and not self._joined and len(pieces[0]) <= _SHORT_LEN:
            try:
                return (parse(pieces[0]),)
            except BrokenReply:
                pass  # The piece may be a part of a message, or several.
        return map(parse, itertools.chain(self.split(), iter(self.next, None)))

    def split(self) -> list[bytes]:
        """Takes the whole messages of a short first piece, which is faster than ``next`` for many.
        It leaves their depth to msgpack's own limit, and whatever is wrong to ``next``."""
        if self._joined or not self.pieces or not 0 < len(self.pieces[0]) <= _SPLIT_LEN_MAX:
            return []
        piece, at, messages = self.pieces[0], 0, []
        skipper = msgpack.Unpacker(max_buffer_size=len(piece))
        skipper.feed(piece)
        try:
            while at < len(piece):
                skipper.skip()
                messages.append(piece[at : (at := skipper.tell())])
        except (ValueError, msgpack.UnpackException) as error:
            if not is_raised_in(error, _SPLITTING):
                raise
        self._buffer, self._joined, self._joined_len = bytearray(piece[at:]), 1, len(piece)
        return messages

    def next(self) -> bytes | None:
        """The next whole message, None if it is not there yet; raises BrokenReply."""
        if not self._left:
            del self._buffer[: self._at]
            self._begin()
        for piece in self.pieces[self._joined :]:
            self._buffer += piece
            self._joined += 1
            self._joined_len += len(piece)
        if self._joined_len > KEPT_LEN_MAX:
            raise BrokenReply("more than what was asked for")
        if self._buffer and self._buffer[0] not in _LEADS:
            raise BrokenReply("not an array of three or four")
        if not self._scan():
            return None
        return bytes(self._buffer[: self._at])

    def _scan(self) -> bool:
        """Goes on to the end of the message; False where it is not all there.

        One loop on local variables: a reply about 10,000 keys has 100,000 objects and more. An
        object is passed by its header, so ``at`` may be ahead of what has come.
        """
        buffer, at, items = self._buffer, self._at, self._items
        length = len(buffer)
        *outer, missing = self._left
        while True:
            while missing and at < length and (size := _SIZES[buffer[at]]):
                at += size
                missing -= 1
            if not missing and outer:
                missing = outer.pop()
                continue
            if not missing or at >= length:
                break
            size, children = _SMALL_CONTAINERS.get(buffer[at]) or self._measure(at)
            if not size:
                break
            at += size
            missing -= 1
            if children >= 0:
                outer.append(missing)
                missing = children
                items += children
                if len(outer) > DEPTH_MAX:
                    raise BrokenReply("too many containers inside each other")
                if items > REPLY_ITEMS_MAX:
                    raise BrokenReply("too many objects")
        if at > MESSAGE_LEN_MAX:
            raise BrokenReply("longer than a message may be")
        is_whole = not missing and at <= length
        self._at, self._items = at, items
        self._left = [] if is_whole else [*outer, missing]
        return is_whole

    def _measure(self, at: int) -> tuple[int, int]:
        """(bytes, objects in it or -1) of an object whose first byte does not say its size; 0 bytes
        until its header is all there."""
        lead = self._buffer[at]
        width = _LENGTHS.get(lead, 0)
        each = 0
        if lead in _COUNTS:
            width, each = _COUNTS[lead]
        if width == 0:
            raise BrokenReply("a type that no message has")
        body = at + 1 + width
        if body > len(self._buffer):
            return 0, -1
        length = int.from_bytes(self._buffer[at + 1 : body], "big")
        return (1 + width, each * length) if each else (1 + width + length, -1)
