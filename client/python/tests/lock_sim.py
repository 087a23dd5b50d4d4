"""A seeded simulator of the holders of Python's lock, in virtual time.

Drawn programs use the real asyncio client, with its lock and renewer, on a node in memory. Whenever
the clock is about to move, these promises are checked against the node's table:

1. A holder believes for at most 99 % of what the table grants, short of a take, purge or restore.
   It holds its lease on entry, and never again after a refused renewal or its release.
2. No healthy lease is lost, or renewed late.
3. Each loss is told, and the release of a lost lease raises.
4. A lease that its program has let go of is gone within two TTLs after the cluster serves again.
5. Nothing crashes or hangs, and nothing is left at the end.
6. No release frees the key of a holder that still works. It may only tell the holder of a loss,
   and leave the lease to expire.
7. The flags of each lease agree with `lock_sim_states`.

This runs the seeds from 0 to 9,999, and prints the history of the first that fails:

    PYTHONPATH=client/python python3 client/python/tests/lock_sim.py 0 10000
"""

import argparse
import asyncio
import collections
import contextlib
import functools
import logging
import math
import random
import sys
import threading
import time
from unittest import mock

from lock_sim_faults import HARMLESS, TROUBLES, SlowNode, rival
from lock_sim_programs import TTLS_MS, DrawnLock, Job, sleep_ms
from lock_sim_states import check_flags
from tenure import Kind
from tenure._internal.keeper import lock_errors
from tenure._internal.keeper.acquisition import _IN_DOUBT, Acquisition
from tenure._internal.keeper.lock_renewer import _renewers, held_rows
from tenure._internal.rpc.process import private_random
from virtual_time import NS_PER_MS, World

RECOVERY_MS = 60  # After a trouble, the renewer has so long to get through.
LEFTOVERS_MS = 10_000  # A ticket whose withdrawal has failed stays so long.
RENEWAL_PART = 1 / 3 + 1 / 12  # Of the TTL. A renewal may have joined an earlier batch.
HANG_MS = 200_000


class History(World):
    """The jobs, faults and checks of one seed."""

    def __init__(self, seed):
        super().__init__()
        self.draw = random.Random(seed)
        self.log, self.clients, self.tasks = [], [], []
        self.jobs = {}  # Their tasks, by name.
        self.holds = {}  # By token.
        self.robbed = {}  # By token: when a take, purge or restore ended the lease.
        self.late_entries = []  # The jobs that were given a lease that had expired.
        self.refused = set()  # The tokens whose renewal a client has seen refused.
        self.rows = set()  # The acquisitions that were under way or held at the last check.
        self.serves_since_ms = -math.inf
        self.harm_ends_ms = -math.inf
        self.is_over = False

    # --- playing ---

    async def play(self):
        draw = self.draw
        self.node = SlowNode(self).__enter__()
        self.nodes.append(self.node)
        self.latency_ms = draw.choice([0, 0, 5])
        self.node.reply_ms = lambda: self.latency_ms
        self.clients = [self.client(name, deadline_ms=draw.choice([30, 200, 900])) for name in "xy"]
        for client in self.clients:
            client.run_jobs = functools.partial(self.run_jobs, client.run_jobs)
        locks = [DrawnLock(self), DrawnLock(self)]
        for number in range(draw.choice([1, 2, 2, 3, 4])):
            job = Job(self, f"job {number}", draw.choice(locks))
            self.jobs[job.name] = self.spawn(job.run())
        for _ in range(draw.randrange(3)):
            self.spawn(rival(self))
        await sleep_ms(draw.randrange(200))
        for _ in range(draw.randint(1, 3)):
            await self.suffer(draw.choice(TROUBLES), draw.randrange(10, 400))
            await sleep_ms(draw.randrange(250))
        for task in self.tasks:
            await asyncio.wait([task])
            if not task.cancelled():
                task.result()
        await sleep_ms(2 * max(TTLS_MS))
        assert not self.leases(), "a lease is left"
        await sleep_ms(LEFTOVERS_MS)
        self.node._tick()
        assert not self.node._table.queues.tickets, "a ticket is left"
        assert not [row for row in held_rows() if row._client in self.clients], "a row is left"

    async def suffer(self, trouble, length_ms):
        self.note(f"{trouble.__name__} begins")
        is_harmful = trouble not in HARMLESS or not self.has_recovered()
        self.serves_since_ms = math.inf
        if is_harmful:
            self.harm_ends_ms = self.ms + length_ms + RECOVERY_MS
            for hold in self.holds.values():
                hold.may_be_lost = True
        await trouble(self, length_ms)
        self.serves_since_ms = self.ms
        self.note(f"{trouble.__name__} ends")

    def has_recovered(self):
        return self.ms > self.serves_since_ms + RECOVERY_MS

    def spawn(self, coroutine):
        self.tasks.append(asyncio.create_task(coroutine))
        return self.tasks[-1]

    # --- recording ---

    def note(self, text):
        if not self.is_over:
            self.log.append(f"{self.ms:7.0f} ms  {text}")

    def add(self, hold):
        self.note(f"{hold.name} acquires")
        if not hold.lease._core.holds():
            self.late_entries.append(hold.name)
        hold.may_be_lost = self.ms <= self.harm_ends_ms
        self.holds[hold.lease.token] = hold

    def on_lost(self, lease):
        hold = self.holds[lease.token]
        hold.on_lost_calls += 1
        check_flags(lease._core)
        self.note(f"{hold.name} gets on_lost")

    async def run_jobs(self, run_jobs, jobs, on_ended, *rest):
        """Notes the refusals that a renewer receives."""
        def note_refusals(ended):
            for job in ended:
                if job.request.method == "renew" and not job.error:
                    if job.result[0].kind not in (Kind.RENEWED, Kind.UNKNOWN, Kind.UNAVAILABLE):
                        self.refused.add(job.request.items[0].if_token)
            on_ended(ended)

        await run_jobs(jobs, note_refusals, *rest)

    async def release(self, core, release=Acquisition.release):
        """Notes a release that hides a loss, or ends a working holder's lease.
        Its caller is inside the product, which may catch."""
        is_lost = not core.is_ending and not core.is_valid() and core.token not in self.leases()
        hold = self.holds.get(core.token)
        if hold and hold.left_ms is None and core.is_valid() and core.token in self.leases():
            self.reported.append(AssertionError(f"a release ends the lease of {hold.name}"))
        await release(core)
        if is_lost:
            self.reported.append(AssertionError("the release of a lost lease does not raise"))

    @contextlib.contextmanager
    def robbing(self):
        before = self.leases()
        yield
        self.robbed |= dict.fromkeys(before.keys() - self.leases().keys(), self.ms)

    def leases(self):
        """Those in the table, by token."""
        self.node._tick()
        spaces = self.node._table._spaces.values()
        return {lease.token: lease for space in spaces for lease in space.leases.values()}

    def find(self, lease):
        return self.leases().get(lease.token)

    # --- checking ---

    def select(self, timeout=None):
        if timeout != 0 and not self.is_over:
            self.check()
        return super().select(timeout)

    def check(self):
        assert not self.reported, f"background work raised {self.reported}"
        assert not self.late_entries, f"{self.late_entries[0]} enters with an expired lease"
        assert self.ms < HANG_MS, "a job hangs"
        leases = self.leases()
        for token, hold in self.holds.items():
            assert hold.on_lost_calls <= 1, f"{hold.name} got on_lost twice"
            core = hold.lease._core
            assert not (core.is_ending and core.holds()), (
                f"{hold.name} holds after its release has begun")
            if hold.left_ms is None:
                self.check_working(hold, leases.get(token))
            elif token in leases:
                due_ms = max(hold.left_ms, self.serves_since_ms) + 2 * hold.ttl_ms
                assert self.ms <= due_ms, f"{hold.name} has let go, and its lease stays"

    def check_working(self, hold, listed):
        core = hold.lease._core  # `hold.lease.holds()` would count as the program's question.
        believed_ms = (core.until_ns - self.now_ns) / NS_PER_MS
        # After another holder's loss, a release may leave this lease to expire.
        hold.may_be_lost |= core.deadline_cause == _IN_DOUBT
        if core.token in self.robbed:
            is_overdue = self.ms > self.robbed[core.token] + hold.ttl_ms
            assert not (is_overdue and core.holds()), f"{hold.name} does not notice its loss"
        else:
            granted_ms = listed.expiry_ms - self.node._table.clock_ms if listed else 0
            assert believed_ms <= granted_ms, f"{hold.name} believes longer than the table grants"
            # The table counts whole milliseconds.
            assert believed_ms <= 0 or believed_ms < 0.99 * granted_ms + 1, (
                f"{hold.name} leaves no margin for a clock that is 1 % slow")
            is_kept = listed and (core.holds() or not self.has_recovered())
            assert is_kept or hold.may_be_lost, f"{hold.name} has lost a healthy lease"
        assert not (core.token in self.refused and core.is_valid()), (
            f"{hold.name} holds after a refused renewal")
        if hold.has_on_lost and believed_ms < -1:
            assert hold.on_lost_calls, f"{hold.name} is not told of its loss"

    def on_idle(self):
        if self.is_over:
            return
        renewers = filter(None, [known() for known in _renewers.copy().values()])
        rows = {row for one in renewers if one._client in self.clients for row in one._users}
        for row in rows | self.rows | {hold.lease._core for hold in self.holds.values()}:
            check_flags(row)
        self.rows = rows
        for hold in self.holds.values():
            if hold.left_ms is None:
                self.check_timing(hold)

    def check_timing(self, hold):
        core = hold.lease._core
        believed_ms = (core.until_ns - self.now_ns) / NS_PER_MS
        if believed_ms <= 0:
            assert core._is_loss_reported, f"the loss of {hold.name} is not logged at once"
        elif self.has_recovered() and not hold.may_be_lost and not core.is_written_off:
            due_ms = hold.ttl_ms * (0.99 - RENEWAL_PART) - 2 * self.latency_ms
            assert believed_ms >= due_ms, f"the renewal of {hold.name} is late"

    def finish(self):
        """Closing the loop also ends the renewers that a failed history has left running."""
        self.is_over = True
        self.loop.run_until_complete(self.end())
        self.node.__exit__(None, None, None)
        self.loop.close()


def run_seed(seed):
    """Returns the history. If it breaks a promise, raises an AssertionError that shows it."""
    history, thread, real_clock = History(seed), threading.get_ident(), time.clock_gettime_ns

    def clock(which):
        return history.now_ns if threading.get_ident() == thread else real_clock(which)

    # What an earlier history did to the process must not change this one.
    private_random().seed(seed)
    asked_ns = collections.deque([-math.inf] * 20, 20)
    with (mock.patch.object(time, "clock_gettime_ns", clock),
          mock.patch.object(Acquisition, "release", lambda core: history.release(core)),
          mock.patch.object(lock_errors, "_asked_ns", asked_ns)):
        try:
            history.loop.run_until_complete(history.play())
        except Exception as error:
            history.note(repr(error))
            raise AssertionError("\n".join([f"seed {seed}", *history.log])) from error
        finally:
            history.finish()
    return history.log


def main():
    parser = argparse.ArgumentParser(description="Simulates the holders of Python's lock.")
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("count", type=int, help="the number of histories")
    arguments = parser.parse_args()
    logging.getLogger("tenure").disabled = True
    try:
        for seed in range(arguments.first, arguments.first + arguments.count):
            run_seed(seed)
    except AssertionError as failure:
        sys.exit(str(failure))
    print(f"{arguments.count} histories from seed {arguments.first} kept every promise")


if __name__ == "__main__":
    main()
