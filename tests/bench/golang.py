"""The Go client beside go-redis, redsync and etcd's concurrency.Mutex: see go_load/main.go."""
import functools
import os
import subprocess

from bed import Cluster, measure
from go_toolchain import Unusable, find_go
from peers import Etcd, Redis
from trial import ETCD, REDIS, RELEASE, TENURE

SOURCE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "go_load")


@functools.cache
def program(programs, package="", source=SOURCE):
    path = os.path.join(programs, f"go_{package or 'load'}")
    try:
        go = find_go(source)
    except Unusable as reason:
        raise SystemExit(f"bench: {reason}") from None
    subprocess.run([go, "build", "-buildvcs=false", "-o", path, f"./{package}"], cwd=source,
                   check=True)
    return path


def case_go(trial):
    """64 goroutines on one Go client, beside go-redis, redsync and etcd's concurrency.Mutex."""
    loads = {TENURE: program(trial.programs)}
    # A release runs its own client, whose source lies beside its programs.
    released = trial.builds.get(RELEASE)
    if released and os.path.isdir(source := f"{released}/../source/tests/bench/go_load"):
        loads[RELEASE] = program(released, source=source)
    clusters = {name: trial.start(Cluster, 3, build=name) for name in loads}
    redis, etcd = trial.start(Redis), trial.start(Etcd)
    etcd.leader()
    if not trial.is_short:
        trial.warm(*clusters.values(), redis, etcd)

    def play(workload, name):
        system, word, address = {
            **{build: (each, "tenure", each.leader_socket) for build, each in clusters.items()},
            REDIS: (redis, "redis", lambda: redis.path),
            ETCD: (etcd, "etcd", lambda: etcd.urls[etcd.leader()])}[name]
        if system is not etcd:  # Its mutexes delete their keys.
            system.clean()
        load = loads.get(name, loads[TENURE])
        return measure([load, workload, word, "1", address()], system.pids())

    trial.interleave({
        f"go/{workload}": {name: functools.partial(play, workload, name) for name in names}
        for workload, names in (("take", (*loads, REDIS)), ("lock", (*loads, REDIS, ETCD)))})
    if RELEASE in loads:
        trial.keeps_rate("go/take")
        trial.keeps_rate("go/lock")
    for row, peer, name, least, goal in (("go/take", REDIS, "go-redis", 0.65, 1),
                                         ("go/lock", REDIS, "redsync", 0.75, 1),
                                         ("go/lock", ETCD, "concurrency.Mutex", 5, 10)):
        ratio = trial.ratio(row, TENURE, peer, "per_s")
        trial.at_least(f"{row} over {name}", ratio, least, goal)
