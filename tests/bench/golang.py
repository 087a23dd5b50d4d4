"""The Go client beside go-redis, redsync and etcd's concurrency.Mutex: see go_load/main.go."""
import functools
import os
import subprocess

from bed import measure
from go_toolchain import Unusable, find_go
from peers import Etcd, Redis
from trial import ETCD, REDIS, TENURE

SOURCE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "go_load")


@functools.cache
def program(programs, package=""):
    path = os.path.join(programs, f"go_{package or 'load'}")
    try:
        go = find_go(SOURCE)
    except Unusable as reason:
        raise SystemExit(f"bench: {reason}") from None
    subprocess.run([go, "build", "-buildvcs=false", "-o", path, f"./{package}"], cwd=SOURCE,
                   check=True)
    return path


def case_go(trial):
    """64 goroutines on one Go client, beside go-redis, redsync and etcd's concurrency.Mutex."""
    load = program(trial.programs)
    cluster, redis, etcd = trial.cluster(), trial.start(Redis), trial.start(Etcd)
    etcd.leader()
    if not trial.is_short:
        trial.warm(cluster, redis, etcd)

    def play(workload, name):
        system, word, address = {
            TENURE: (cluster, "tenure", cluster.leader_socket),
            REDIS: (redis, "redis", lambda: redis.path),
            ETCD: (etcd, "etcd", lambda: etcd.urls[etcd.leader()])}[name]
        if system is not etcd:  # Its mutexes delete their keys.
            system.clean()
        return measure([load, workload, word, "1", address()], system.pids())

    trial.interleave({
        f"go/{workload}": {name: functools.partial(play, workload, name) for name in names}
        for workload, names in (("take", (TENURE, REDIS)), ("lock", (TENURE, REDIS, ETCD)))})
    for row, peer, name, least, goal in (("go/take", REDIS, "go-redis", 0.65, 1),
                                         ("go/lock", REDIS, "redsync", 0.75, 1),
                                         ("go/lock", ETCD, "concurrency.Mutex", 5, 10)):
        ratio = trial.ratio(row, TENURE, peer, "per_s")
        trial.at_least(f"{row} over {name}", ratio, least, goal)
