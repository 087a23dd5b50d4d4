"""Waiters of the command line when they are killed, or their node or cluster is down."""
import contextlib
import signal
import time

import pytest

from harness import Cluster, Skip, check, check_time, wait_until
from held_commands import WAITS, Queues, leave, run
from node_reports import metric


@contextlib.contextmanager
def one_node():
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        yield Queues(cluster, cluster.nodes[0], stack)


@pytest.mark.quick
@pytest.mark.slow
def case_hold_backlog():
    """One user's backlog does not block another, whichever of the two limits is the key's."""
    spellings = (lambda user: ("all", "--limit", "3", "--permit", f"{user}=1"),
                 lambda user: (user, "--limit", "1", "--permit", "all=3"),
                 lambda user: ("all", "--limit", "60", "--weight", "20", "--permit", f"{user}=1"))
    for spell in spellings:
        with one_node() as queues:
            queues.enter(*spell("alice"))
            for _ in range(3):
                queues.start(*spell("alice"), *WAITS)
            wait_until(lambda: metric(queues.node, "waiting") == 3, "the backlog waits")
            ended = run(queues.cluster, queues.node, *spell("bob"), "--wait", "0s", "--", "true")
            check(ended[0] == 0, f"{spell('bob')}: {ended}")


@pytest.mark.time_bound
def case_hold_killed_waiter():
    """A killed fair waiter does not keep its owner name out for the TTL of its lease."""
    with one_node() as queues:
        same = ("--fair", "--owner", "host2", "--ttl", "10m")
        first = queues.enter("k", "--fair")
        waiter = queues.queue("k", *same).process
        waiter.kill()
        waiter.wait()  # until it is dead, it can still be granted the key
        killed_s = time.monotonic()
        leave(first)
        ended = run(queues.cluster, queues.node, "k", *same, "--wait", "25s", "--", "true")
        check(ended[0] == 0, ended)
        took_s = time.monotonic() - killed_s
        check_time(took_s < 5.5, f"its name was kept out for {took_s:.1f} s")
    return f"in again after {took_s:.1f} s"


@pytest.mark.silence
@pytest.mark.parametrize("has_lease", [True, False])
def case_elect_after_outage(has_lease):
    """A leader whose lease has outlasted an outage leads again, unless it is a namesake's now."""
    with one_node() as queues:
        leader = queues.enter("e", "--owner", "host1", "--ttl", "4s", verb="elect")
        errors = leader.process.stderr
        queues.node.kill()
        while "still waiting for the key" not in errors.readline():
            check(leader.process.poll() is None, "the leader has ended")
        leader.process.send_signal(signal.SIGSTOP)
        queues.cluster.restart(queues.node)
        token = queues.describe("e")["lease"]["token"]
        # The TTL is too long to be waited out. Only `claim` changes the token.
        queues.cli("renew" if has_lease else "claim", "e", "--owner", "host1", "--ttl", "10m")
        leader.process.send_signal(signal.SIGCONT)
        said = next(line for line in errors if " GRANTED " in line or " HELD " in line)
        check(("GRANTED" in said) == has_lease, said)
        if has_lease:
            check(int(leader.line().split()[1]) > token, "the command did not start again")


@pytest.mark.parametrize("fault", ["stop", "kill"])
def case_short_waits_over_restart(fault):
    """A wait of under a minute keeps its ticket, and a waiting claim goes on too."""
    with one_node() as queues:
        first = queues.enter("s", "--limit", "1")
        queues.cli("claim", "k", "--owner", "peer", "--ttl", "10m")
        for _ in range(2):
            queues.queue("s", "--limit", "1", "--wait", "45s")
        claim = queues.start("k", "--wait", "45s", verb="claim")
        plain = queues.start("k", "--wait", "45s", "--", "true")
        wait_until(lambda: metric(queues.node, "waiting") == 4, "all wait")
        tickets = [waiter["ticket"] for waiter in queues.describe("s")["waiters"]]
        getattr(queues.node, fault)()
        queues.cluster.restart(queues.node)
        wait_until(lambda: metric(queues.node, "waiting") == 4, "all wait again")
        after = [waiter["ticket"] for waiter in queues.describe("s")["waiters"]]
        check(after == tickets, f"the tickets {tickets} have become {after}")
        plain.process.kill()
        wait_until(lambda: metric(queues.node, "waiting") == 3, "the claim is next")
        queues.cli("release", "k", "--owner", "peer")
        check(claim.line().startswith("k GRANTED"), "the claim")
        leave(first)


@pytest.mark.silence
@pytest.mark.parametrize("verb, options", [("hold", ()), ("hold", ("--fair",)), ("teardown", ())],
                         ids=["plain", "fair", "teardown"])
def case_hold_old_grant(verb, options):
    """A waiter that reads its grant shortly before it expires runs the command after a renewal."""
    with one_node() as queues, queues.node.api() as api:
        api.claim("k", owner="peer", ttl_ms=60_000)
        held = queues.start("k", "--ttl", "3s", "--wait", "60s", *options, *WAITS, verb=verb)
        wait_until(lambda: metric(queues.node, "waiting") == 1, "it waits at the node")
        held.process.send_signal(signal.SIGSTOP)
        api.one("release", "k", owner="peer")
        lease = wait_until(lambda: api.owner_of("k"), "it is granted the key")
        time.sleep(max(0, lease["ms_left"] - 450) / 1000)
        queues.node.pause()  # so that the renewal cannot come before the watchdog starts
        held.process.send_signal(signal.SIGCONT)
        time.sleep(0.15)
        queues.node.resume()
        check(held.line().startswith("in "), "the command did not run")
        leave(held)


@pytest.mark.silence
@pytest.mark.own_core
@pytest.mark.parametrize("verb", ["hold", "elect", "teardown"])
def case_hold_late_renewal(verb):
    """A renewal that succeeds shortly before SIGTERM is due lets the command run on."""
    with one_node() as queues, queues.node.api() as api:
        held = queues.enter("k", "--ttl", "6s", verb=verb)
        # SIGTERM comes a sixth of the TTL before the holder's deadline, which is 1 % early.
        due_s = time.monotonic() + api.owner_of("k")["ms_left"] / 1000 - 1.06
        queues.node.pause()
        time.sleep(max(0, due_s - 0.45 - time.monotonic()))
        held.process.send_signal(signal.SIGWINCH)  # Any signal makes it check its lease.
        time.sleep(0.05)
        queues.node.resume()
        if time.monotonic() < due_s:
            wait_until(lambda: (api.owner_of("k") or {}).get("ms_left", 0) > 2000, "it renews")
        if time.monotonic() > due_s - 0.15:
            raise Skip("the machine is too busy to renew in time")
        time.sleep(1)
        output, errors = held.process.communicate("\n", timeout=20)
        check(held.process.returncode == 0 and not output, f"the command was stopped: {errors}")
