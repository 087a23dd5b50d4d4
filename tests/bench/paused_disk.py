"""The case in which the leader's disk pauses. Each node has a loop volume, which needs root."""
import json
import os
import subprocess
import tempfile
import time
from collections.abc import Callable

from failover import REST_S, TUNED
from harness import Cluster, check, wait_until
from peers import Etcd, holders_program
from trial import ETCD, Trial
from volumes import LoopDisk, Volume, paused

PAUSE_S = 5
MARGIN_S = 1  # of grants before and after the pause


def play(holders: list[str], disks: list[LoopDisk], leader: int) -> dict[str, float]:
    """The longest gap between grants at the worse of the other two nodes, and at the leader."""
    with subprocess.Popen([*holders, "grants"], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE) as callers:
        try:
            check(callers.stdout.readline() == b"ready\n", "no lease is granted")
            time.sleep(MARGIN_S)
            with paused(disks[leader]):
                time.sleep(PAUSE_S)
            time.sleep(MARGIN_S)
            gaps_ms = json.loads(callers.communicate(timeout=30)[0])
        finally:
            callers.kill()
    at_leader_ms = gaps_ms.pop(leader)
    return {"gap_ms": max(gaps_ms), "at_leader_ms": at_leader_ms}


def start_tenure(trial: Trial, programs: str) -> Callable[[], dict[str, float]]:
    """Starts a cluster of that build, and returns the function that plays a round on it."""
    cluster = trial.enter_context(Cluster(3, ready=False, build=programs))
    volumes = [trial.enter_context(Volume(node)) for node in cluster.nodes]
    cluster.start()
    holders = [holders_program(trial.programs), "tenure",
               ",".join(node.socket_path for node in cluster.nodes)]
    rested_s = 0.0

    def play_round() -> dict[str, float]:
        nonlocal rested_s
        time.sleep(max(0, rested_s - time.monotonic()))
        wait_until(lambda: all((node.status() or {}).get("ready_voter") for node in cluster.nodes),
                   "every voter has caught up")
        figures = play(holders, volumes, cluster.leader().number - 1)
        rested_s = time.monotonic() + REST_S - 2 * MARGIN_S
        return figures

    return play_round


def case_paused_disk(trial: Trial) -> None:
    """The longest time without a grant while the leader's disk pauses, beside etcd."""
    systems = {name: start_tenure(trial, programs) for name, programs in trial.builds.items()}
    folder = tempfile.mkdtemp(dir=trial.folder)
    disks = [trial.enter_context(LoopDisk(os.path.join(folder, str(number))))
             for number in range(3)]  # mounted where the members keep their data
    etcd = Etcd(folder, trial.programs, *TUNED)
    trial.callback(etcd.stop)
    systems[ETCD] = lambda: play(etcd.client("etcd"), disks, etcd.leader())
    trial.interleave({"paused disk": systems})
    trial.keeps_time("paused disk", "gap_ms")
