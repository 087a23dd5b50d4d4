"""The client libraries of Python and Go beside those of Redis.

Each row has four systems: one voter beside one Redis, and three voters beside replicated Redis.
"""
import functools
import os

import golang
from bed import ROOT, Cluster, measure, python_command
from peers import Etcd, Redis, ReplicatedRedis
from trial import ETCD, ONE_VOTER, REDIS, RELEASE, REPLICATED, TENURE, Trial

# What python_load.py and go_load call each kind of Redis.
REDIS_WORDS = {REDIS: "redis", REPLICATED: "redis-wait"}
PYTHON_LOADS = {"python/take": ("take", 1), "threads": ("mixed", 8), "threads/32": ("mixed", 32),
                "python/lock": ("lock", 8), "asyncio": ("asyncio", 64)}


def start_systems(trial: Trial, builds: list[str]) -> dict[str, Cluster | Redis | ReplicatedRedis]:
    """In the order of their turns, so that those which are compared follow each other."""
    systems = {ONE_VOTER: trial.start(Cluster, 1), REDIS: trial.start(Redis),
               **{name: trial.start(Cluster, 3, build=name) for name in builds},
               REPLICATED: trial.start(ReplicatedRedis)}
    trial.warm(*systems.values())
    return systems


def bound_pairs(trial: Trial, row: str, alone: float, replicated: float) -> None:
    """Bounds the two comparisons of a row."""
    for text, ours, theirs, least in (
            ("one voter over one Redis", ONE_VOTER, REDIS, alone),
            ("three voters over replicated Redis", TENURE, REPLICATED, replicated)):
        trial.at_least(f"{row}, {text}", trial.ratio(row, ours, theirs, "per_s"), least, goal=1)


def python_packages(trial: Trial) -> dict[str, str]:
    """Each build's own package. A release's source lies beside its programs, or around them."""
    packages: dict[str, str] = {}
    for name, programs in trial.builds.items():
        for source in [ROOT] if name == TENURE else [f"{programs}/../source", f"{programs}/../.."]:
            is_own = name == TENURE or os.path.realpath(source) != os.path.realpath(ROOT)
            if is_own and os.path.isdir(package := os.path.join(source, "client", "python")):
                packages.setdefault(name, package)
    return packages


def case_python_locks(trial: Trial) -> None:
    """Python's locks in one thread and in eight. A release's client uses the same cluster."""
    packages, cluster = python_packages(trial), trial.start(Cluster, 3)

    def play(package: str, callers: int) -> dict[str, float]:
        command = python_command(trial.folder, package, cluster.leader_socket(), "lock", callers)
        return measure(command, cluster.pids())

    loads = {"locks/1": 1, "locks/8": 8}
    trial.interleave({row: {name: functools.partial(play, package, callers)
                            for name, package in packages.items()}
                      for row, callers in loads.items()})
    for row in loads:
        trial.keeps_rate(row)


def case_python(trial: Trial) -> None:
    """The Python client with threads, asyncio and locks, and its cost, beside redis-py."""
    packages = python_packages(trial)
    systems = start_systems(trial, list(packages))
    libraries = {**packages, ONE_VOTER: packages[TENURE], **REDIS_WORDS}

    def play(name: str, way: str, callers: int) -> dict[str, float]:
        system = systems[name]
        system.clean()
        return measure(python_command(trial.folder, libraries[name], system.leader_socket(), way,
                                      callers), system.pids())

    trial.interleave({row: {name: functools.partial(play, name, *load) for name in systems}
                      for row, load in PYTHON_LOADS.items()})
    for row, alone, replicated in (("threads", 0.7, 1), ("threads/32", 0.7, 0.65),
                                   ("asyncio", 1.4, 2.5), ("python/lock", 0.43, 0.7)):
        bound_pairs(trial, row, alone, replicated)
    cost = trial.ratio("python/take", ONE_VOTER, REDIS, "client_us")
    trial.at_most("Python's processor time for a blocking take over redis-py", cost, 1.3, goal=1)


def case_go(trial: Trial) -> None:
    """64 goroutines on one Go client, beside go-redis, redsync and etcd's concurrency.Mutex."""
    loads = {TENURE: golang.program(trial.programs)}
    # A release runs its own client, whose source lies beside its programs.
    released = trial.builds.get(RELEASE)
    if released and os.path.isdir(source := f"{released}/../source/tests/bench/go_load"):
        loads[RELEASE] = golang.program(released, source=source)
    systems, etcd = start_systems(trial, list(loads)), trial.start(Etcd)
    trial.warm(etcd)

    def play(workload: str, name: str) -> dict[str, float]:
        if name == ETCD:  # Its mutexes delete their keys.
            return measure([loads[TENURE], workload, "etcd", "1", etcd.urls[etcd.leader()]],
                           etcd.pids())
        system = systems[name]
        system.clean()
        return measure([loads.get(name, loads[TENURE]), workload, REDIS_WORDS.get(name, "tenure"),
                        "1", system.leader_socket()], system.pids())

    trial.interleave({
        f"go/{workload}": {name: functools.partial(play, workload, name) for name in names}
        for workload, names in (("take", systems), ("lock", (*systems, ETCD)))})
    for row, alone, replicated in (("go/take", 0.9, 1.2), ("go/lock", 1.1, 1.3)):
        bound_pairs(trial, row, alone, replicated)
        if RELEASE in loads:
            trial.keeps_rate(row)
    trial.at_least("go/lock over concurrency.Mutex", trial.ratio("go/lock", TENURE, ETCD, "per_s"),
                   5, goal=10)
