"""The case of `tenure run`: one voter of three restarts, by turns with it and without it.

Memory is the proportional set size of all the voter's processes but the command, so a library that
`tenure` and `tenured` share counts once. The resident size of `tenure` alone is shown too.
"""
import time
from pathlib import Path

from bed import memory_mb, proc_number
from harness import Cluster
from run_command import Run, shell
from trial import TENURE

PLAIN = "tenured"
SETTLE_S = 1
IDLE_S = 5


def processor_ms(pid):
    """By the scheduler's count, which is finer than the ticks of /proc/PID/stat."""
    return sum(int(path.read_text().split()[0])
               for path in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e6


def idle_costs(trial, pids):
    """The figures of each named process while no client calls."""
    time.sleep(trial.seconds(SETTLE_S))
    seconds = trial.seconds(IDLE_S)
    before = {name: processor_ms(pid) for name, pid in pids.items()}
    time.sleep(seconds)
    pss_kb = sum(proc_number(f"{pid}/smaps_rollup", "Pss") for pid in pids.values())
    return {"pss_mb": pss_kb / 1024,
            **{f"{name}_rss_mb": memory_mb(pid) for name, pid in pids.items()},
            **{f"{name}_ms_per_s": (processor_ms(pid) - before[name]) / seconds
               for name, pid in pids.items()}}


def restart_plain(trial, node):
    node.stop()
    began_s = time.monotonic()
    node.cluster.restart(node)
    return {"start_s": time.monotonic() - began_s, **idle_costs(trial, {"node": node.process.pid})}


def restart_supervised(trial, node):
    node.stop()
    began_s = time.monotonic()
    run = Run(node, shell("echo started; exec sleep 1000"))
    run.prints("started")
    return {"start_s": time.monotonic() - began_s,
            **idle_costs(trial, {"node": run.node_pid(), "run": run.process.pid})}


def case_supervised(trial):
    """What `tenure run` adds to an idle voter, and how soon its command starts after a restart."""
    with Cluster(3) as cluster:
        node = cluster.followers()[0]
        trial.interleave({"supervised": {TENURE: lambda: restart_supervised(trial, node),
                                         PLAIN: lambda: restart_plain(trial, node)}})
    added_mb = (trial.median("supervised", TENURE, "pss_mb")
                - trial.median("supervised", PLAIN, "pss_mb"))
    used_ms, start_s = (max(trial.values("supervised", TENURE, name))
                        for name in ("run_ms_per_s", "start_s"))
    trial.bound(added_mb < 5, f"it adds under 5 MB ({added_mb:.2f})")
    trial.bound(used_ms < 0.01, f"it uses under 0.01 ms of processor time a second ({used_ms:.4f})")
    trial.bound(start_s <= 1, f"the command starts within 1 s of every restart ({start_s:.2f})")
