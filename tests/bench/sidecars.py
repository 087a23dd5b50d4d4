"""The case with many sidecars: what their start costs, and what they cost afterwards.

Each turn has a cluster of its own and ends it, so that one build's sidecars never run during
another's turn. A cluster that is overloaded is a result, not a failure: the start is followed for
START_S, each load for LOAD_DEADLINE_S, and only the requests that succeed are counted.

In a fleet each sidecar has a host of its own. Here they run at the lowest priority, so that they
get only the processor time that the voters leave.
"""
import concurrent.futures
import contextlib
import functools
import itertools
import threading
import time

from api import ApiError
from bed import Nodes, load_command, measure
from ephemeral_nodes import Sidecar, invite
from harness import Cluster, wait_until
from machine import wait_for_quiet
from sizes import cores_used
from trial import TENURE

SIDECARS = 61  # with three voters, all members that a cluster may have
START_S = 25
SETTLE_S = 3
IDLE_S = 4
LOAD_S = 2
LOAD_DEADLINE_S = 10  # with the claims of its keys
GRANT_PERIOD_S = 0.01


def highest_term(voters):
    return max(wait_until(node.status, f"node {node.number} answers")["term"] for node in voters)


def longest_gap_ms(node, is_over):
    """The longest time without a grant, for a caller that takes a key again and again."""
    granted_s = [time.monotonic()]
    with node.api() as api:
        while not is_over.wait(GRANT_PERIOD_S):
            with contextlib.suppress(ApiError):
                api.take("probe", namespace="probe", owner="probe", ttl_ms=60_000)
                granted_s.append(time.monotonic())
    granted_s.append(time.monotonic())
    return max(later - earlier for earlier, later in itertools.pairwise(granted_s)) * 1000


def is_serving(node):
    status = node.status()
    return status and status.get("ready") and status["role"] != "none"


def start_at_once(cluster, count):
    """Adds so many sidecars to the voters. Returns those that became ready, and the figures."""
    voters, token = list(cluster.nodes), invite(cluster, cluster.leader())
    waiting, ready = [Sidecar(cluster, token, f"sidecar-{idx}") for idx in range(count)], []
    term, is_over = highest_term(voters), threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        gap_ms = pool.submit(longest_gap_ms, cluster.followers()[0], is_over)
        try:
            began_s = time.monotonic()
            for node in waiting:
                node.prefix = ["nice", "-n", "19"]
                node.start()
            while waiting and time.monotonic() < began_s + START_S:
                node = waiting.pop(0)
                if is_serving(node):
                    ready.append(node)
                else:
                    waiting.append(node)
                    time.sleep(0.05)
            ready_s = time.monotonic() - began_s
        finally:
            is_over.set()
    return ready, {"sidecars": count, "late": len(waiting), "ready_s": ready_s,
                   "gap_ms": gap_ms.result(), "elections": highest_term(voters) - term}


def grants_per_s(nodes, seconds):
    """Of takes from 64 connections; 0 if the load does not come to its end."""
    wait_for_quiet()
    try:
        load = measure(load_command("take", 64, seconds, [node.socket_path for node in nodes]), [],
                       LOAD_DEADLINE_S)
    except SystemExit as failure:
        print(f"  counted as no grants: {failure}")
        return 0.0
    return load["per_s"] * max(0, 1 - (load["errors"] + load["unexpected"]) / load["ops"])


def play(trial, programs):
    seconds = trial.seconds(LOAD_S)
    with Cluster(3, build=programs) as cluster:
        voters = list(cluster.nodes)
        nodes = Nodes(programs, [node.socket_path for node in voters])
        trial.warm(nodes)
        alone = nodes.play("take", 64, seconds)["per_s"]
        nodes.clean()
        ready, start = start_at_once(cluster, 5 if trial.is_short else SIDECARS)
        time.sleep(trial.seconds(SETTLE_S))
        cores, _ = cores_used([node.process.pid for node in cluster.nodes],
                              lambda: time.sleep(trial.seconds(IDLE_S)))
        return {**start, "cores": sum(cores), "alone_per_s": alone,
                "beside_percent": 100 * grants_per_s(voters, seconds) / alone,
                "spread_percent": 100 * grants_per_s(voters + ready, seconds) / alone}


def case_sidecars(trial):
    """61 sidecars start at once, idle beside takes at the voters, and then share the takes."""
    trial.interleave({"sidecars": {name: functools.partial(play, trial, programs)
                                   for name, programs in trial.builds.items()}})
    cores, beside, spread = (trial.median("sidecars", TENURE, name)
                             for name in ("cores", "beside_percent", "spread_percent"))
    elections, ready_s = (max(trial.values("sidecars", TENURE, name))
                          for name in ("elections", "ready_s"))
    trial.bound(cores <= 0.25, f"all idle members use at most 0.25 cores ({cores:.2f})")
    trial.at_least("takes at the voters, % of their rate alone", beside, 72, goal=90)
    trial.at_least("takes at all members, % of that rate", spread, 17, goal=30)
    trial.bound(elections == 0, f"no start causes an election ({elections})")
    trial.bound(ready_s <= 15, f"all are ready within 15 s of every start ({ready_s:.1f})")
