"""The asyncio client never holds up its event loop, whatever happens to its node. Rounds are the
seconds that each fault lasts."""
import asyncio
import collections
import importlib
import inspect
import os
import subprocess
import sys
import time

import pytest

from cuts import cut_off
from harness import Cluster, check, check_time

PACKAGE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../..", "client", "python")
MARGIN_MS = 10


async def tick(until):
    """The 99th percentile, in ms, of how late a ticker of 10 ms is. The schedule is absolute, so a
    stall counts once for each tick that it covers."""
    late, due_s = [], time.monotonic()
    while not until():
        due_s += 0.01
        await asyncio.sleep(due_s - time.monotonic())
        late.append(time.monotonic() - due_s)
    return sorted(late)[len(late) * 99 // 100] * 1000


# The control ticks in a process without a client, at the same time, until its input ends.
CONTROL = f"""import asyncio, select, time
{inspect.getsource(tick)}
print(flush=True)
print(asyncio.run(tick(lambda: select.select([0], [], [], 0)[0])))
"""


def inflict(cluster, node, seconds):
    node.pause()
    time.sleep(seconds)
    node.resume()
    cut_off(cluster, node)
    time.sleep(seconds)
    for each in cluster.nodes:
        each.proxy.heal()
    node.kill()
    time.sleep(seconds)
    cluster.restart(node)


async def gateway(tenure, path, start_faults):
    """Uses every part of the client until the faults are over and each works again."""
    done, failed = collections.Counter(), collections.Counter()
    client = tenure.aio.Client(path, deadline_ms=300)
    keeper = tenure.aio.Keeper(client, on_event=lambda event: None)
    changes = client.watch(prefix="claimed")

    async def claim():
        await client.claim("claimed", ttl_ms=1000, wait_ms=100)

    async def keep():
        await keeper.claim("kept", ttl_ms=600)

    async def lock():
        async with client.lock("locked", ttl_ms=600):
            await asyncio.sleep(0.25)

    async def teardown():
        async with client.teardown("gone", ttl_ms=600):
            await asyncio.sleep(0.25)

    async def watch():
        await anext(changes)

    async def repeat(work):
        while True:
            try:
                await work()
                done[work] += faults.done()
            except tenure.TenureError:
                failed[work] += 1
            await asyncio.sleep(0.05)

    works = (claim, keep, lock, teardown, watch)
    faults = asyncio.ensure_future(asyncio.to_thread(start_faults))
    tasks = [asyncio.create_task(repeat(work)) for work in works]
    late_ms = await asyncio.wait_for(tick(lambda: all(done[work] for work in works)), 300)
    await faults
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    changes.close()
    await client.shutdown(keeper)
    check(all(failed[work] for work in works[:-1]), f"the faults missed some calls: {failed}")
    return late_ms, sum(failed.values())


def measure(tenure, cluster, seconds):
    """(passed, figures) of one round of the faults."""
    node = cluster.followers()[0]
    with subprocess.Popen([sys.executable, "-c", CONTROL], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE) as control:
        control.stdout.readline()
        late_ms, errors = asyncio.run(
            gateway(tenure, node.socket_path, lambda: inflict(cluster, node, seconds)))
        control_ms = float(control.communicate()[0])
    figures = f"p99 {late_ms:.1f} ms late, the control {control_ms:.1f} ms; {errors} calls failed"
    return late_ms <= control_ms + MARGIN_MS, figures


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=20)
def case_python_loop(seconds):
    """A 10 ms ticker beside the client is as punctual as one without, at the 99th percentile, while
    the node is stopped, cut off, killed and restarted."""
    sys.path.insert(0, PACKAGE)
    importlib.import_module("tenure.aio")
    with Cluster(with_proxies=True) as cluster:
        passed, figures = measure(sys.modules["tenure"], cluster, seconds)
    check_time(passed, figures)
    return figures
