"""Which rounds count as disturbed. The rule looks at the machine, and never at a result.

A system's turn is disturbed if other programs and the hypervisor took more than OTHERS_MAX of the
cores during it, or if a disk sync just before or after it took more than SYNC_FACTOR_MAX times the
median of its row. A round with such a turn is left out for all systems of that row, unless fewer
than ROUNDS_MIN would remain.
"""
import contextlib
import os
import statistics
import time

OTHERS_MAX = 0.05
SYNC_FACTOR_MAX = 2
ROUNDS_MIN = 3
KERNEL_THREAD = 0x00200000  # PF_KTHREAD


def others_ticks():
    """{pid: processor time, with that of its ended children}, and the stolen time under "steal".
    Not counted are this program's descendants, the daemons of `tenure cluster dev`, and kernel
    threads, which work for them."""
    parents, ticks = {}, {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/stat", "rb") as stat:
            name, rest = stat.read().split(b"(", 1)[1].rsplit(b")", 1)
            fields = rest.split()
            parents[int(pid)] = int(fields[1])
            if not name.startswith(b"tenured") and not int(fields[6]) & KERNEL_THREAD:
                # Process 1 reaps our daemons, and so gets their time.
                ticks[int(pid)] = sum(map(int, fields[11:13 if pid == "1" else 15]))

    def is_ours(pid):
        while pid and pid != os.getpid():
            pid = parents.get(pid)
        return bool(pid)

    with open("/proc/stat", encoding="ascii") as stat:
        return {"steal": int(stat.readline().split()[8]),
                **{pid: used for pid, used in ticks.items() if not is_ours(pid)}}


def sync_ms(folder):
    """The median of a few syncs of 4 KiB."""
    times_ms = []
    with open(os.path.join(folder, "probe"), "wb", buffering=0) as probe:
        for _ in range(15):
            began_s = time.monotonic()
            os.pwrite(probe.fileno(), bytes(4096), 0)
            os.fdatasync(probe.fileno())
            times_ms.append((time.monotonic() - began_s) * 1000)
    return statistics.median(times_ms)


def observe(folder, play):
    """What play() returns, with the two figures that the rule needs."""
    before_ms, before, began_s = sync_ms(folder), others_ticks(), time.monotonic()
    figures = play()
    used = sum(max(now - before.get(pid, 0), 0) for pid, now in others_ticks().items())
    available = (time.monotonic() - began_s) * os.sysconf("SC_CLK_TCK") * os.cpu_count()
    return {**figures, "others": used / available, "sync_ms": max(before_ms, sync_ms(folder))}


def judge(systems):
    """Of a row, {system: [figures or None, for each round]}: the row with the rounds that count,
    and how many rounds were disturbed."""
    rounds = [[turn for turn in turns if turn] for turns in zip(*systems.values())]
    usual_ms = statistics.median([turn["sync_ms"] for turns in rounds for turn in turns] or [0])
    calm = [number for number, turns in enumerate(rounds) if all(
        turn["others"] <= OTHERS_MAX and turn["sync_ms"] <= SYNC_FACTOR_MAX * usual_ms
        for turn in turns)]
    kept = calm if len(calm) >= ROUNDS_MIN else range(len(rounds))
    return ({system: [turns[number] for number in kept] for system, turns in systems.items()},
            len(rounds) - len(calm))
