"""The cases of the sandbox pool: what a turn costs a gateway."""
import functools
import json
import os
import subprocess
import sys
import uuid

from bed import ROOT, Cluster, run_json
from libraries import python_packages
from trial import TENURE

SMALL, LARGE = 1000, 10_000
KINDS = ("warm", "takeover", "create")


def start_gateway(trial, cluster, package, size, is_limited=False):
    """Returns a function that plays one kind of turn."""
    command = [sys.executable, "-X", f"pycache_prefix={trial.folder}/pycache",
               os.path.join(ROOT, "tests/bench/pool_load.py"), package, cluster.leader_socket(),
               uuid.uuid4().hex, str(size), str(int(is_limited))]
    process = trial.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE,
                                                   stdout=subprocess.PIPE, text=True))
    trial.callback(process.kill)

    def answer():
        if not (line := process.stdout.readline()):
            raise SystemExit("bench: the gateway has failed")
        return line

    def play(kind):
        print(kind, file=process.stdin, flush=True)
        return json.loads(answer())

    answer()
    return play


def case_pool_size(trial):
    """A gateway's processor time for each kind of turn, with 1,000 and 10,000 sandboxes."""
    package, cluster = python_packages(trial)[TENURE], trial.start(Cluster, 3)
    sizes = {"small": SMALL, "large": SMALL if trial.is_short else LARGE}
    rows = {}
    for is_limited in (False, True):
        gateways = {name: start_gateway(trial, cluster, package, size, is_limited)
                    for name, size in sizes.items()}
        for kind in (*KINDS, "evict") if is_limited else KINDS:
            rows[kind + "/limit" * is_limited] = {name: functools.partial(play, kind)
                                                  for name, play in gateways.items()}
    compare_sizes(trial, rows, 1.2)


def case_adoption(trial):
    """A gateway's processor time for adopting 1,000 and 10,000 sandboxes."""
    package, cluster = python_packages(trial)[TENURE], trial.start(Cluster, 3)
    sizes = {"small": SMALL, "large": SMALL if trial.is_short else LARGE}

    def play(size, room):
        return run_json(sys.executable, "-X", f"pycache_prefix={trial.folder}/pycache",
                        os.path.join(ROOT, "tests/bench/pool_adoption.py"), package,
                        cluster.leader_socket(), uuid.uuid4().hex, str(size), room)

    compare_sizes(trial, {f"adopt/{room}": {name: functools.partial(play, size, room)
                                            for name, size in sizes.items()}
                          for room in ("unlimited", "exact", "one")}, 15)


def compare_sizes(trial, rows, most):
    trial.interleave(rows)
    for row in rows:
        ratio = trial.ratio(row, "large", "small", "client_us")
        trial.bound(ratio <= most, f"{row} with 10,000 over 1,000: {ratio:.3g}, at most {most}")


def case_warm_turns(trial):
    """Turns on warm sandboxes, one after the other. A release's pool uses the same cluster."""
    cluster = trial.start(Cluster, 3)
    trial.interleave({"warm_turn": {
        name: functools.partial(start_gateway(trial, cluster, package, SMALL), "warm")
        for name, package in python_packages(trial).items()}})
    trial.keeps_rate("warm_turn")
