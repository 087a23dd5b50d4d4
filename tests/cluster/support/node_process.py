"""A node as a process under strain: its memory, its processor time, and whether it serves."""
import ctypes
import os
import pathlib
import time

from harness import check, wait_until

SEED = 20


def rss_kib(pid):
    with open(f"/proc/{pid}/status", encoding="ascii") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("VmRSS:"))


def has_address_sanitizer(node) -> bool:
    """Looks into the program, because with clang the sanitizer is no library of its own."""
    return b"__asan_init" in pathlib.Path(f"/proc/{node.process.pid}/exe").read_bytes()


def judge_memory(node, kib, kib_max, what):
    """A sanitizer keeps what is freed for a while; with one, only that the node lives is judged."""
    check(kib < kib_max or has_address_sanitizer(node), f"{kib} KiB for {what}, at most {kib_max}")


def open_pidfd(pid):
    """As os.pidfd_open, which conda-forge's Pythons lack."""
    pidfd = ctypes.CDLL(None, use_errno=True).pidfd_open(pid, 0)
    if pidfd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return pidfd


def cpu_s(pid):
    """Processor time that the process has used, by its own clock. /proc counts in steps of 10 ms,
    which is too coarse for the benchmarks."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return time.clock_gettime(clock.value)


def noise(rng, length):
    return bytes(rng.getrandbits(8) for _ in range(length))


def serves(node):
    with node.api() as api:
        reply = api.take("box", owner="a", ttl_ms=60000)
    check(reply["outcome"] == "GRANTED", f"take: {reply}")


def rests(node):
    """Under a twentieth of a core over a second."""
    def rested():
        before = cpu_s(node.process.pid)
        time.sleep(1.0)
        return cpu_s(node.process.pid) - before < 0.05
    wait_until(rested, f"node {node.number} comes to rest")


def memory_kib(node, field):
    lines = pathlib.Path(f"/proc/{node.process.pid}/status").read_text(encoding="ascii")
    return next(int(line.split()[1]) for line in lines.splitlines() if line.startswith(field))
