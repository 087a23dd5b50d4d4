"""Cases on Lua scripts at the Redis port."""
import concurrent.futures
import statistics
import threading
import time

from harness import check
from rates import redis_ports
from redis_port import Error, Wire

RENEW = ("if redis.call('get', KEYS[1]) == ARGV[1] then "
         "return redis.call('pexpire', KEYS[1], 60000) end")
# The first is ended by its count of instructions, and the second by its processor time.
LOOPS = ["while true do end", "return ('a'):rep(200):find(('.-'):rep(20) .. 'b')"]
RENEWAL_PERIOD_S = 0.002


def case_script_rate(trial):
    """Lock and unlock with a script that the node must run, beside one that it knows."""
    cluster, seconds = trial.cluster("--redis"), trial.seconds(2)
    trial.interleave({"lock": {
        "known": lambda: cluster.load("lock", 64, seconds, redis_ports(cluster)),
        "unknown": lambda: cluster.load("lock_lua", 64, seconds, redis_ports(cluster)),
    }})
    ratio = trial.ratio("lock", "unknown", "known", "per_s")
    trial.bound(ratio >= 0.5, f"an unknown script reaches 0.5 of a known one's rate ({ratio:.2f})",
                judged_from=5)


def logged_in(cluster):
    """A connection to the leader's Redis port."""
    wire = Wire(int(cluster.status(cluster.leader_socket())["redis_address"].rpartition(":")[2]))
    check(wire.ask("AUTH", cluster.password) == "OK", "no login")
    return wire


def keep_looping(wire, script, is_over):
    with wire:
        while not is_over.is_set():
            check(isinstance(wire.ask("EVAL", script, 0), Error), f"{script} has ended")


def renew_beside(cluster, loops, seconds):
    """Renews one lock by an unknown script, while a connection for each of `loops` repeats it."""
    is_over, times_ms = threading.Event(), []
    with logged_in(cluster) as wire, concurrent.futures.ThreadPoolExecutor() as pool:
        check(wire.ask("SET", "lock", "mine", "EX", 60) == "OK", "no lock")
        runs = [pool.submit(keep_looping, logged_in(cluster), script, is_over) for script in loops]
        try:
            end_s = time.monotonic() + seconds
            while (began_s := time.monotonic()) < end_s or len(times_ms) < 2:
                reply = wire.ask("EVAL", RENEW, 1, "lock", "mine")
                times_ms.append((time.monotonic() - began_s) * 1000)
                check(reply == 1, f"a renewal is answered {reply!r}")
                time.sleep(RENEWAL_PERIOD_S)
        finally:
            is_over.set()
    for run in runs:
        run.result()
    return {"p50_ms": statistics.median(times_ms),
            "p99_ms": statistics.quantiles(times_ms, n=100, method="inclusive")[98]}


def case_script_loop(trial):
    """Renewals by a script, alone and beside scripts that loop at the same node."""
    cluster, seconds = trial.cluster("--redis"), trial.seconds(3)
    trial.interleave({"renew": {"alone": lambda: renew_beside(cluster, [], seconds),
                                "beside loops": lambda: renew_beside(cluster, LOOPS, seconds)}})
    rise = (trial.median("renew", "beside loops", "p99_ms")
            - trial.median("renew", "alone", "p99_ms"))
    trial.bound(rise <= 5, f"looping scripts add at most 5 ms to the p99 of renewals ({rise:.1f})",
                judged_from=5)
