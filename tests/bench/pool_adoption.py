"""A gateway that finds many orphans: `pool_adoption.py PACKAGE SOCKET NAMESPACE SIZE ROOM`.

It prints this process's processor time for two passes over SIZE orphans: one during their grace,
and one that adopts as many as fit. The pool's ROOM is `unlimited`, `exact` or `one`.
"""
import asyncio
import importlib
import json
import sys
import time

GRACE_MS = 3000
HOUR_MS = 3_600_000


async def main(package, path, namespace, size, room):
    sys.path.insert(0, package)
    tenure, sandbox = map(importlib.import_module, ("tenure", "tenure.sandbox"))
    backend, capacity = sandbox.MemoryBackend(), {"unlimited": None, "exact": size, "one": 1}[room]
    config = sandbox.Config(grace_ms=GRACE_MS, reconcile_interval_ms=HOUR_MS, capacity=capacity)
    pool = sandbox.AsyncPool(backend, config, socket_path=path, namespace=namespace)
    await pool.start()
    await pool.reconcile()
    for number in range(size):
        await backend.create(f"orphan-{number}", f"{number:064x}")
    async with tenure.aio.Client(path, namespace=namespace) as client:
        # Their last owner's leases end now, which begins their grace.
        await client.claim_many(list(backend.instances), ttl_ms=HOUR_MS)
        await client.release_all()
        began_s = time.process_time()
        await pool.reconcile()
        await asyncio.sleep(GRACE_MS / 1000)
        await pool.reconcile()
        spent_s = time.process_time() - began_s
        assert (await client.count(prefix="orphan-")).count == (capacity or size)
    print(json.dumps({"client_us": spent_s * 1e6}))


asyncio.run(main(*sys.argv[1:4], int(sys.argv[4]), sys.argv[5]))
