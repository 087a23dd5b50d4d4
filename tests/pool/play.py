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
from containers import case_health, case_specs
from engines import DockerEngine, MemoryEngine
from example import case_example
from fleet import Fleet, Load
from harness import Cluster, TestFailure, check, check_time, leave_on_sigterm
from provisioner import case_provisioner

MEMORY = Load(ttl_ms=700, grace_ms=1000, idle_ms=60, workers=64, threads=96, turn_s=(0, 0.05),
              new_thread=0.005, long_turn=0.03, long_turn_s=0.4)
DOCKER = Load(ttl_ms=3000, grace_ms=3000, idle_ms=2000, workers=4, threads=5, turn_s=(0.2, 2),
              new_thread=0.1, long_turn=0.15, long_turn_s=10)
SAFEGUARDS = ("turn_lease", "marker", "grace", "reservation")
SABOTAGE_ATTEMPTS = 3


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
    check_time(history.lapsed <= history.finished / 4, "too many turns outlived their lease")
    return f"seed {seed}"


def case_memory(seed, turns):
    return judge(run(MemoryEngine(), MEMORY, seed, turns=turns), seed, turns)


def case_docker(seed, seconds, sabotage=None):
    """With a sabotage it fails, and ends at the first sandbox that is stopped during a turn."""
    return judge(run(DockerEngine(), DOCKER, seed, seconds=seconds, sabotage=sabotage), seed, 1)


def case_without(safeguard, seed, turns):
    """The harm needs a race, which an overloaded machine may not produce at the first attempt."""
    for attempt in range(SABOTAGE_ATTEMPTS):
        history = run(MemoryEngine(), MEMORY, seed + attempt, turns=turns, sabotage=safeguard)
        if harmed := history.stopped_in_turn():
            return (f"without the {safeguard} the test fails: {len(harmed)} stopped during a turn "
                    f"within {history.finished} turns")
    raise TestFailure(f"the test passes without the {safeguard}; seed {seed}")


CASES = {"memory": case_memory, "docker": case_docker, "example": lambda *_: case_example(),
         "health": lambda *_: case_health(), "specs": lambda *_: case_specs(),
         **{f"no_{name}": functools.partial(case_without, name) for name in SAFEGUARDS}}


def short_rounds():
    with open(os.path.join(cases.HERE, "..", "rounds"), encoding="utf-8") as table:
        rows = [line.split() for line in table if line.startswith("pool/")]
    return {row[0].removeprefix("pool/"): int(row[1]) for row in rows}


def main():
    parser = argparse.ArgumentParser(prog="tests/pool/run")
    parser.add_argument("case", nargs="?", choices=list(CASES))
    parser.add_argument("rounds", nargs="?", type=int)
    parser.add_argument("--minutes", type=float, help="the case docker for so long")
    parser.add_argument("--without", choices=SAFEGUARDS, help="with --minutes, which then fails")
    parser.add_argument("--deerflow", metavar="CHECKOUT", help="test its provisioner instead")
    parser.add_argument("--ref", help="with --deerflow: a commit in place of the work tree")
    parser.add_argument("--seed", type=int, default=random.getrandbits(32))
    options = parser.parse_args()
    if options.without:
        if options.minutes is None:
            parser.error("--without needs --minutes")
        CASES["docker"] = functools.partial(case_docker, sabotage=options.without)
    if options.deerflow:
        checkout = os.path.join(os.environ.get("CALLER_PWD", ""), options.deerflow)
        CASES["provisioner"] = lambda *_: case_provisioner(checkout, options.ref)
        chosen = {"provisioner": 1}
    elif options.minutes is not None:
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
