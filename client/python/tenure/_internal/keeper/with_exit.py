"""Reads from bytecode which ``with`` a frame is leaving, and which earlier calls belong to it.

The order of instructions says little, since the compiler moves handlers to the end and copies
exits. But the exception table leads from each instruction to every ``with`` around it. A ``with``
is named by its position in the source, which its entry, its exits and its handler share.
"""

from __future__ import annotations

import dis
from types import CodeType, FrameType

_ENTRY = ("BEFORE_WITH", "BEFORE_ASYNC_WITH", "LOAD_SPECIAL")
_AFTER_ENTRY = ("POP_TOP", "STORE_")  # A ``with`` drops or stores what ``__enter__`` has returned.
_UNIT = 2  # bytes of one instruction

_Position = tuple[int | None, ...]  # the first and last line, and columns if the code has them


def is_entering(frame: FrameType) -> bool:
    """True if the frame is looking up the methods of a ``with``."""
    return dis.opname[frame.f_code.co_code[frame.f_lasti]] in _ENTRY


class WithExit:
    """The instruction that a frame is running, taken as the exit of a ``with``.
    Each item of a statement such as ``with a, b:`` counts as a ``with`` of its own."""

    def __init__(self, code: CodeType, offset: int) -> None:
        self._bytes, self._offset = code.co_code, offset
        self._positions: list[_Position] = list(code.co_positions())
        self._handlers = dis.Bytecode(code).exception_entries  # type: ignore[attr-defined]
        self._position = self._positions[offset // _UNIT]
        self._outer = self._blocks_around(offset)

    def is_exit(self) -> bool:
        """An exit has the position of a finished entry, and lies outside that entry's block."""
        has_entered = False
        for at in range(self._offset, -1, -_UNIT):
            name = dis.opname[self._bytes[at]]
            if name in _ENTRY and self._positions[at // _UNIT] == self._position:
                return has_entered and len(self._outer) <= len(self._blocks_around(at))
            has_entered = has_entered or name.startswith(_AFTER_ENTRY)
        return False

    def is_in_entry(self, offset: int) -> bool:
        """True if the instruction there makes or enters the context manager."""
        if self._blocks_around(offset) != self._outer:
            return False
        first, last, column, _ = self._position
        if (first or 0) <= self._line(offset) <= (last or 0):
            return True
        return column is None and self._leads_to_entry(offset)

    def is_in_body(self, offset: int) -> bool:
        """True if the instruction there lies in the block, at any depth."""
        own = [*self._outer, self._position]
        return self._blocks_around(offset)[: len(own)] == own

    def _leads_to_entry(self, offset: int) -> bool:
        """Under ``-X no_debug_ranges``, a position has only its first line. The later lines of a
        header then show by running straight into the entry."""
        for at in range(offset, len(self._bytes), _UNIT):
            if self._line(at) < (self._position[0] or 0):
                break
            if dis.opname[self._bytes[at]] in _ENTRY:
                return self._positions[at // _UNIT] == self._position
        return False

    def _line(self, offset: int) -> int:
        return self._positions[offset // _UNIT][0] or -1

    def _blocks_around(self, offset: int) -> list[_Position]:
        """Follows an exception from that instruction outward. The outermost ``with`` is first."""
        blocks: list[_Position] = []
        while found := [one.target for one in self._handlers if one.start <= offset < one.end]:
            offset = found[0]
            second = offset + _UNIT  # Each handler of a ``with`` begins with PUSH_EXC_INFO.
            if second < len(self._bytes) and dis.opname[self._bytes[second]] == "WITH_EXCEPT_START":
                blocks.insert(0, self._positions[second // _UNIT])
        return blocks
