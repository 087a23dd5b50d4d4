"""The cases of this folder; counts stand in tests/rounds.

`memory` and `docker` are one test on two engines. The `no_*` cases run it with one safeguard taken
out of the gateways, and pass only if it then sees a sandbox stopped during a turn.
"""
import argparse
import asyncio
import functools
import os
import random
import sys

import cases
from containers import case_health
from engines import DockerEngine, MemoryEngine
from example import case_example
from fleet import Fleet, Load
from harness import Cluster, TestFailure, check, leave_on_sigterm

MEMORY = Load(ttl_ms=700, grace_ms=1000, idle_ms=60, workers=64, threads=96, turn_s=(0, 0.05),
              new_thread=0.005)
DOCKER = Load(ttl_ms=3000, grace_ms=3000, idle_ms=2000, workers=3, threads=5, turn_s=(0.2, 2),
              new_thread=0.1)
SABOTAGE_ATTEMPTS = 3


def run(engine, load, seed, turns=0, seconds=0, sabotage=None):
    with engine, Cluster(3, with_proxies=True, tls=False) as cluster:
        history = asyncio.run(Fleet(cluster, engine, load, seed, sabotage).run(turns, seconds))
        if sabotage:
            return history
        print(history.report())
        check(not history.stopped_in_turn(), f"stopped in a turn: {history.stopped_in_turn()[:3]}")
        check(not history.leaked, f"leaked: {history.leaked[:3]}")
        check(history.longest_unowned()[0] <= load.bound_s,
              f"too long without an owner: {history.longest_unowned()}")
        check(history.finished >= max(turns, 1) and history.stopped, "nothing happened")
        return f"seed {seed}"


def case_memory(seed, turns):
    return run(MemoryEngine(), MEMORY, seed, turns=turns)


def case_docker(seed, seconds):
    return run(DockerEngine(), DOCKER, seed, seconds=seconds)


def case_without(safeguard, seed, turns):
    """The harm needs a race, which an overloaded machine may not produce at the first attempt."""
    for attempt in range(SABOTAGE_ATTEMPTS):
        history = run(MemoryEngine(), MEMORY, seed + attempt, turns=turns, sabotage=safeguard)
        if harmed := history.stopped_in_turn():
            return (f"without the {safeguard} the test fails: {len(harmed)} stopped during a turn "
                    f"within {history.finished} turns")
    raise TestFailure(f"the test passes without the {safeguard}; seed {seed}")


CASES = {"memory": case_memory, "docker": case_docker, "example": lambda *_: case_example(),
         "health": lambda *_: case_health(),
         **{f"no_{name}": functools.partial(case_without, name)
            for name in ("marker", "grace", "reservation")}}


def short_rounds():
    with open(os.path.join(cases.HERE, "..", "rounds"), encoding="utf-8") as table:
        rows = [line.split() for line in table if line.startswith("pool/")]
    return {row[0].removeprefix("pool/"): int(row[1]) for row in rows}


def main():
    parser = argparse.ArgumentParser(prog="tests/pool/run")
    parser.add_argument("case", nargs="?", choices=list(CASES))
    parser.add_argument("rounds", nargs="?", type=int)
    parser.add_argument("--minutes", type=float, help="the case docker for so long")
    parser.add_argument("--seed", type=int, default=random.getrandbits(32))
    options = parser.parse_args()
    if options.minutes is not None:
        if options.case not in (None, "docker") or options.rounds or options.minutes <= 0:
            parser.error("--minutes takes a positive number and stands for `docker SECONDS`")
        chosen = {"docker": round(options.minutes * 60)}
    elif options.case:
        chosen = {options.case: options.rounds or short_rounds()[options.case]}
    else:
        chosen = short_rounds()
    leave_on_sigterm()
    states = [cases.play(name, functools.partial(CASES[name], options.seed), rounds, "pool")
              for name, rounds in chosen.items()]
    sys.exit(1 if "FAILED" in states else 0 if "OK" in states else cases.SKIPPED)


if __name__ == "__main__":
    main()
