"""A gateway with many sandboxes: `pool_load.py PACKAGE SOCKET NAMESPACE SIZE LIMITED`.

It prints an empty line when it has SIZE sandboxes. Then it plays each kind of turn that a line of
standard input names, and prints the rate and this process's processor time for one turn:

    warm      on a sandbox of its own
    takeover  on one that another pool has used last
    create    of a new thread; if LIMITED is 1, it is at `fleet_capacity` and evicts a sandbox
    evict     the same at a pool that has no warm sandbox, and evicts the other pool's

The timers are so slow that no renewal or reconciliation falls into a measurement.
"""
import asyncio
import importlib
import itertools
import json
import sys
import time

TURNS = 300
EVICTIONS = 20
FILLERS = 32
HOUR_MS = 3_600_000


async def play(pool, threads):
    for thread in threads:
        async with pool.turn(f"user-{thread % 100}", str(thread)):
            pass


async def main(package, path, namespace, size, is_limited):
    sys.path.insert(0, package)
    sandbox = importlib.import_module("tenure.sandbox")
    backend = sandbox.MemoryBackend()
    config = sandbox.Config(ttl_ms=HOUR_MS, reconcile_interval_ms=HOUR_MS, idle_timeout_ms=None,
                            fleet_capacity=size if is_limited else None)
    pool, other = (sandbox.AsyncPool(backend, config, socket_path=path, namespace=namespace)
                   for _ in range(2))
    await other.start()  # while the backend is empty, so that it adopts nothing
    await asyncio.gather(*(play(pool, range(first, size, FILLERS)) for first in range(FILLERS)))
    new_threads, newest = itertools.count(size), list(range(size - TURNS, size))
    print(flush=True)
    while kind := (await asyncio.to_thread(sys.stdin.readline)).strip():
        threads = newest
        if kind in ("create", "evict"):
            threads = list(itertools.islice(new_threads, TURNS if kind == "create" else EVICTIONS))
            newest = threads if is_limited and kind == "create" else newest
        else:
            await play(other if kind == "takeover" else pool, threads)
        began_s, began_cpu_s = time.perf_counter(), time.process_time()
        if kind == "evict":
            for thread in threads:
                await other.acquire("evicting", str(thread))  # its turn never ends
        else:
            await play(pool, threads)
        figures = {"per_s": len(threads) / (time.perf_counter() - began_s),
                   "client_us": (time.process_time() - began_cpu_s) * 1e6 / len(threads)}
        if kind == "create" and not is_limited:
            for thread in threads:
                await pool.destroy(f"user-{thread % 100}", str(thread))
        assert len(backend.instances) == size
        print(json.dumps(figures), flush=True)


asyncio.run(main(*sys.argv[1:4], *map(int, sys.argv[4:])))
