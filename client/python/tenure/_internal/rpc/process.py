"""Which process this is, what time it has, and who it is to the cluster."""

from __future__ import annotations

import contextlib
import os
import random
import socket
import sys
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import AbstractContextManager

NS_PER_MS = 1_000_000

NEVER_NS = 2**63
"""Later than any time."""

_HOST_LEN_MAX = 200  # of the host's name in an owner
_HOST_PID_NAMESPACE = 0xEFFFFFFC  # PROC_PID_INIT_INO in Linux

# macOS has no CLOCK_BOOTTIME; its CLOCK_MONOTONIC counts suspend. Windows has neither, and there
# ``time.monotonic`` does.
_CLOCK: int | None = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))

_stamps: dict[int, tuple[int, int]] = {}  # by pid
_fork_locks: dict[tuple[int, int], threading.RLock] = {}  # by stamp
_generators: dict[tuple[int, int], random.Random] = {}  # by stamp
_clock_offset_ns = 0
_pid_namespace = _HOST_PID_NAMESPACE


def after_fork(function: Callable[[], object]) -> None:
    """Has the function called in each child that Python forks. A program in C, such as uWSGI, forks
    without calling it, so whatever belongs to one process must also check ``process_stamp``."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=function)


def process_stamp() -> tuple[int, int]:
    """Equal in one process only. A pid alone repeats in other PID namespaces and over time, so it
    has a random number beside it. A child draws that at first use, however it was forked."""
    pid = os.getpid()
    return _stamps.get(pid) or _start_process(pid)


def _start_process(pid: int) -> tuple[int, int]:
    """Returns the stamp. A child may be in another time namespace than its parent, and one of the
    parent's threads may have held the lock of ``fork_guard``."""
    global _clock_offset_ns, _pid_namespace  # values of the whole process are what this is about
    with contextlib.suppress(OSError):  # It is read here so that no event loop has to.
        _pid_namespace = os.stat("/proc/self/ns/pid").st_ino
    with contextlib.suppress(OSError):  # no /proc, or a kernel without time namespaces
        # The file describes the namespace of our children, which is ours unless we have unshared.
        if os.readlink("/proc/self/ns/time") == os.readlink("/proc/self/ns/time_for_children"):
            with open("/proc/self/timens_offsets", "rb") as offsets:
                for clock, seconds, nanoseconds in map(bytes.split, offsets):
                    if clock == b"boottime":
                        _clock_offset_ns = int(seconds) * 10**9 + int(nanoseconds)
    stamp = (uuid.uuid4().int, pid)
    # It is reentrant, since a signal handler may call the client, or fork, on top of a holder.
    lock = _fork_locks[stamp] = threading.RLock()
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=lock.acquire, after_in_parent=lock.release)
    after_fork(lock.release)
    return _stamps.setdefault(pid, stamp)


def fork_guard() -> AbstractContextManager[object]:
    """Python's fork waits for the end of this block, so that the child finds no lock of OpenSSL or
    of an import held. The block must not wait. At exit a thread may have been ended inside one."""
    return threading.RLock() if sys.is_finalizing() else _fork_locks[process_stamp()]


process_stamp()
after_fork(_stamps.clear)  # The child's pid may be that of an ancestor.
after_fork(process_stamp)


def private_random() -> random.Random:
    """The client's generator in this process. The program may have seeded the global one, and
    ``SystemRandom`` would hand over the GIL at each draw."""
    stamp = process_stamp()
    return _generators.get(stamp) or _generators.setdefault(stamp, random.Random(stamp[0]))


def clock_offset_ns() -> int:
    """How far ``now_ns`` is ahead of the host's CLOCK_BOOTTIME; 0 outside a time namespace."""
    return _clock_offset_ns


def now_ns() -> int:
    """Now on CLOCK_BOOTTIME, in nanoseconds: the clock of deadlines, which counts suspend."""
    return time.monotonic_ns() if _CLOCK is None else time.clock_gettime_ns(_CLOCK)


def introduction() -> dict[str, object]:
    """The parameters that name this process to a node. The program is the main module or script,
    and does not come from ``sys.argv``, where a program may shift an argument to the front."""
    main = sys.modules.get("__main__")
    module = getattr(getattr(main, "__spec__", None), "name", "").removesuffix(".__main__")
    program = module or os.path.basename(getattr(main, "__file__", None) or sys.executable or "")
    host, name = (text.encode(errors="replace")[:255] for text in (socket.gethostname(), program))
    names = {"client_host": host, "client_pid": os.getpid(), "client_program": name}
    if _pid_namespace != _HOST_PID_NAMESPACE:
        names["client_pid_namespace"] = _pid_namespace
    return names


class GeneratedOwner:
    """The owner of a client that was given none: one per process, generated at first use. A forked
    child generates its own."""

    def __init__(self) -> None:
        self.by_stamp: dict[tuple[int, int], str] = {}

    def get(self) -> str:
        """The owner of this process; of two threads that generate one at once the first wins."""
        stamp = process_stamp()
        return self.by_stamp.get(stamp) or self.by_stamp.setdefault(stamp, new_owner())


def new_owner() -> str:
    """``HOST:UUID``, the UUID random: an owner that no other instance has or will have."""
    host = "".join(char if "!" <= char <= "~" else "-" for char in socket.gethostname())
    return f"{host[:_HOST_LEN_MAX] or 'host'}:{uuid.uuid4()}"
