"""However a program ends or cancels, it exits, and each block that was left has released its key.

The program is endings.py. A keeper releases nothing at its end, so its key always stays.
"""

import asyncio
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import tenure
from keeper_bed import KEPT_MS, LONG_MS
from tenure import aio
from test_aio import until

PROGRAM = Path(__file__).with_name("endings.py")
RELEASED = {"kept"}
NEVER_LEFT = {"kept", "lock", "semaphore", "elected", "acquired", "teardown", "promoted"}

# The ending, its exit code, the last line on stderr, and the keys that stay.
ENDINGS = [
    ("suspended_generator", 0, None, RELEASED),
    ("exits", 3, None, RELEASED),
    ("raises", 1, "LookupError", RELEASED),
    ("interrupted", -signal.SIGINT, "KeyboardInterrupt", RELEASED),
    ("daemon_thread", 0, None, NEVER_LEFT),
    ("collected", 0, None, RELEASED),
    ("collected_on_a_locks_thread", 0, None, RELEASED),
    ("collected_on_the_keepers_thread", 0, None, RELEASED),
    ("forks", 0, None, RELEASED),
    ("locks_while_the_interpreter_exits", 0, None, RELEASED),
    ("suspended_async_generator", 0, None, RELEASED),
    ("collected_async_generator", 0, None, RELEASED),
    ("async_exits", 3, None, RELEASED),
    ("async_raises", 1, "LookupError", RELEASED),
    ("async_interrupted", -signal.SIGINT, "KeyboardInterrupt", RELEASED),
    ("run_ends", 0, None, RELEASED),
    ("all_cancelled_holder_first", 0, None, RELEASED),
    ("all_cancelled_holder_last", 0, None, RELEASED),
    ("cancelled_at_every_await", 0, None, RELEASED),
    ("cancelled_again_by_the_end_of_run", 0, None, RELEASED),
    ("times_out", 0, None, RELEASED),
    ("async_forks", 0, None, RELEASED),
    ("loop_in_a_daemon_thread", 0, None, NEVER_LEFT),
    ("loop_left_open", 0, None, RELEASED),
    ("loop_closed", 0, None, RELEASED),
    ("pending_task_collected", 0, None, RELEASED),
]


def run_program(client, node, environment, ending):
    return subprocess.run(
        [sys.executable, "-W", "ignore::DeprecationWarning", PROGRAM, node.socket_path,
         client.namespace, ending],
        env=environment, capture_output=True, text=True, timeout=30,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
    )


@pytest.mark.parametrize("ending, code, error, left", ENDINGS, ids=[row[0] for row in ENDINGS])
@pytest.mark.slow
def test_a_program_ends_inside_every_block(client, node, environment, ending, code, error, left):
    done = run_program(client, node, environment, ending)
    assert (done.returncode, done.stdout) == (code, "inside\n"), done.stderr
    assert done.stderr.splitlines()[-1:] == ([error] if error else []), done.stderr
    keys = {lease.key for lease in client.leases() if lease.key != lease.owner}
    assert keys.union(row.key for row in client.queues()) - {"kept"} == left - {"kept"}
    assert ending.startswith("collected_on") or client.owner("kept") is not None


@pytest.mark.slow
@pytest.mark.parametrize(
    "ending", ["interrupted_waiter", "run_ends_with_waiters", "loop_closed_with_waiters"])
def test_a_program_that_ends_while_it_waits_leaves_no_ticket(client, node, environment, ending):
    client.claim("taken", ttl_ms=LONG_MS)
    done = run_program(client, node, environment, ending)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")
    while waiters := client.describe("taken").waiters:  # The node may still be withdrawing them.
        assert waiters[0].ms_left > 1000, "only its TTL ends the ticket"
    assert client.release("taken") and client.count().count == 0


@pytest.mark.slow
def test_cancelling_all_other_tasks_ends_no_renewal(node, space):
    async def main():
        client = aio.Client(node.socket_path, namespace=space)
        async with client, aio.Keeper(client) as keeper:
            await keeper.claim("kept", ttl_ms=KEPT_MS)
            async with client.lock("lock", ttl_ms=KEPT_MS) as lease:
                async with client.teardown("teardown", ttl_ms=KEPT_MS) as teardown:
                    others = asyncio.all_tasks() - {asyncio.current_task()}
                    for task in others:
                        task.cancel()
                    await asyncio.gather(*others, return_exceptions=True)
                    await asyncio.sleep(KEPT_MS / 1000)
                    assert lease.holds() and teardown.holds() and keeper.holds("kept")

    asyncio.run(main())


@pytest.mark.parametrize("is_closed", [True, False])
def test_objects_of_one_loop_work_on_another_or_say_so(node, space, is_closed):
    client = aio.Client(node.socket_path, namespace=space)
    lock, watch = client.lock("lock", ttl_ms=LONG_MS), client.watch()

    async def make():
        keeper = aio.Keeper(client)
        await keeper.claim("kept", ttl_ms=LONG_MS)
        await lock.acquire()
        await anext(watch)
        return keeper, await keeper.reserve("r"), await client.teardown("gone", ttl_ms=LONG_MS)

    async def use(keeper, reservation, teardown):
        await lock.release()
        assert await teardown.end()
        assert [lease.key async for lease in client.leases()] == ["kept"]
        async with lock, watch:
            assert (await anext(watch)).key == "gone"
        assert keeper.is_closed == is_closed
        for call in (lambda: keeper.claim("new", ttl_ms=LONG_MS), lambda: keeper.release("kept"),
                     lambda: keeper.reserve("new"), lambda: reservation.promote(ttl_ms=LONG_MS)):
            with pytest.raises(tenure.InvalidError, match="event loop"):
                await call()
        await reservation.end()
        if is_closed:
            assert await client.shutdown(keeper) == 0 and (await client.count()).count == 0
        await keeper.close()
        await client.close()

    first = asyncio.new_event_loop()
    made = first.run_until_complete(make())
    if is_closed:
        first.close()
    asyncio.run(asyncio.wait_for(use(*made), 20))
    if not is_closed:
        first.run_until_complete(until(lambda: made[0].is_closed))
        first.close()
