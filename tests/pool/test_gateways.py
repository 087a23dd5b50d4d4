"""Two gateways with a sandbox pool, under kills, pauses and partitions.

`memory` and `docker` are one test on two engines. `without` runs it with one safeguard taken
out of the gateways, and passes only if it then sees a sandbox stopped during a turn.
"""
import asyncio
import dataclasses

import pytest

from engines import DockerEngine, MemoryEngine
from fleet import Fleet, Load
from harness import Cluster, check, check_time

MEMORY = Load(ttl_ms=700, grace_ms=1000, idle_ms=60, workers=64, threads=96, turn_s=(0, 0.05),
              new_thread=0.005, long_turn=0.03, long_turn_s=0.4, capacity=68)
DOCKER = Load(ttl_ms=3000, grace_ms=3000, idle_ms=2000, workers=4, threads=5, turn_s=(0.2, 2),
              new_thread=0.1, long_turn=0.15, long_turn_s=10, capacity=8)
SAFEGUARDS = ("turn_lease", "marker", "grace", "reservation")


def run(engine, load, seed, turns=0, seconds=0, sabotage=None):
    with engine, Cluster(3, with_proxies=True, tls=False) as cluster:
        return asyncio.run(Fleet(cluster, engine, load, seed, sabotage).run(turns, seconds))


def judge(history, seed, turns):
    print(history.report())
    check(not history.stopped_in_turn(), f"stopped in a turn: {history.stopped_in_turn()[:3]}")
    check(not history.shared_by_versions(), "two versions have shared a sandbox")
    check(not history.leaked, f"leaked: {history.leaked[:3]}")
    check_time(history.longest_unowned()[0] <= history.load.bound_s,
               f"too long without an owner: {history.longest_unowned()}")
    check(history.finished >= turns and history.stopped, "nothing happened")
    check(history.finished < 100 or history.overlapping(), "no turns overlapped")
    check(history.lapsed <= max(history.finished, 100) / 4, "too many turns outlived their lease")
    return f"seed {seed}"


@pytest.mark.own_core
@pytest.mark.quick
@pytest.mark.time_bound
@pytest.mark.rounds(3000, long=100000, quick=1500)
@pytest.mark.timeout(300)
@pytest.mark.slow
def case_memory(seed, rounds):
    """A round is a turn."""
    return judge(run(MemoryEngine(), MEMORY, seed, turns=rounds), seed, rounds)


@pytest.mark.own_core
@pytest.mark.time_bound
@pytest.mark.rounds(3000, long=100000)
@pytest.mark.timeout(300)
def case_memory_without_capacity(seed, rounds):
    """Each pool adopts all orphans that it finds, so the bound has only one interval."""
    load = dataclasses.replace(MEMORY, capacity=None)
    return judge(run(MemoryEngine(), load, seed, turns=rounds), seed, rounds)


@pytest.mark.engine
@pytest.mark.time_bound
@pytest.mark.rounds(10, long=180)
@pytest.mark.timeout(300)
def case_docker(seed, seconds, pytestconfig):
    """With --without it fails, and ends at the first sandbox that is stopped during a turn."""
    sabotage = pytestconfig.getoption("without", None)
    return judge(run(DockerEngine(), DOCKER, seed, seconds=seconds, sabotage=sabotage), seed, 1)


@pytest.mark.own_core
@pytest.mark.rounds(10000)
@pytest.mark.timeout(300)
@pytest.mark.parametrize("safeguard", SAFEGUARDS)
def case_without(safeguard, seed, rounds):
    history = run(MemoryEngine(), MEMORY, seed, turns=rounds, sabotage=safeguard)
    harmed = history.stopped_in_turn()
    check(harmed, f"the test passes without the {safeguard}; seed {seed}")
    return (f"without the {safeguard} the test fails: {len(harmed)} stopped during a turn "
            f"within {history.finished} turns")
