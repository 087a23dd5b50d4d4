"""The command of each gateway in the case `fleet`: a sandbox pool that makes its own load.

It has one long turn at a time, and many short ones on threads that all gateways share. It appends
what it sees to /chaos/events, for fleet.py to judge. After SIGTERM its long turn goes on for
DRAIN_S, so that gateways that are stopped together end one after another.
"""
import concurrent.futures
import contextlib
import json
import logging
import os
import random
import signal
import threading
import time
import uuid
from pathlib import Path

from directory_backend import DirectoryBackend
from tenure import TenureError
from tenure.sandbox import Config, Pool

TTL_S = 6
WORKERS = 2
THREADS = 8
CONFIG = Config(ttl_ms=TTL_S * 1000, grace_ms=TTL_S * 1000, reconcile_interval_ms=500,
                idle_timeout_ms=300, total_timeout_ms=3000)


def record(kind, instance):
    event = {"kind": kind, "gateway": os.environ["GATEWAY"], "at_s": time.monotonic(),
             "sandbox": instance.id, "incarnation": instance.incarnation}
    with open("/chaos/events", "a", encoding="ascii") as events:
        events.write(json.dumps(event) + "\n")


class Backend(DirectoryBackend):
    async def stop(self, instance):
        await super().stop(instance)
        record("stopped", instance)


BACKEND = Backend(Path("/sandboxes"))


def use(sandbox, since_s, is_over):
    """Returns how the turn ended. The lease is read after the sandbox, so `harmed` is certain."""
    while True:
        exists = BACKEND.path(sandbox.instance).exists()
        # After a long pause, the pool may have claimed a lapsed lease again before we look.
        if not sandbox.is_protected() or time.monotonic() - since_s > TTL_S * 2 / 3:
            return "lost"
        if not exists:
            return "harmed"
        if is_over():
            return "finished"
        since_s = time.monotonic()
        time.sleep(0.05)


def short_turn(pool, _over):
    since_s = time.monotonic()
    end_s = since_s + random.choice((0.1, 0.3, 1.5))
    with pool.turn("user", str(random.randrange(THREADS))) as sandbox:
        record(use(sandbox, since_s, lambda: time.monotonic() > end_s), sandbox.instance)


def long_turn(pool, over):
    since_s = time.monotonic()
    with pool.turn("user", uuid.uuid4().hex) as sandbox:
        record("began", sandbox.instance)
        record(use(sandbox, since_s, over.is_set), sandbox.instance)


def repeat(turn, pool, over):
    while not over.wait(0.05):
        with contextlib.suppress(TenureError):  # without a quorum, no turn begins
            turn(pool, over)


def main():
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    draining, drained = threading.Event(), threading.Event()
    with Pool(BACKEND, CONFIG) as pool, concurrent.futures.ThreadPoolExecutor() as executor:
        workers = [executor.submit(repeat, short_turn, pool, draining) for _ in range(WORKERS)]
        workers.append(executor.submit(repeat, long_turn, pool, drained))
        signal.sigwait({signal.SIGTERM})
        draining.set()
        time.sleep(float(os.environ["DRAIN_S"]))
        drained.set()
        for worker in workers:
            worker.result()


if __name__ == "__main__":
    main()
