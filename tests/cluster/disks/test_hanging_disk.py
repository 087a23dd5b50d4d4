"""Disks that hang so that the loop waits too, and a node that is told to stop meanwhile.

While a file that is named after a node exists, its disk does nothing; see disk_trap.c.
"""
import contextlib
import os
import signal
import time

import pytest

from gateway import Gateway, TenureError
from harness import Cluster, check, check_time, wait_until

TTL_MS = 4000
FROZEN_S = 10.0
DEADLINE_MS = 1000  # F2: of a renewal through a frozen leader
OVERRUN_MS = 500  # the client promises 100; the rest is for busy machines


def switch_of(node):
    return os.path.join(node.folder, "hangs")


def start_all(cluster, fault):
    """The nodes of a cluster that is up, one after the other, with a disk that can hang."""
    for node in cluster.nodes:
        check(node.stop() == 0, f"node {node.number} stops")
        node.start(traps={"TRAP_FAULT": f"{fault}@1+", "TRAP_SWITCH": switch_of(node)})
        cluster.wait_ready()


@contextlib.contextmanager
def hanging(node):
    """Meanwhile the disk hangs. Yields the time since when."""
    with open(switch_of(node), "wb"):
        began_s = time.monotonic()
    try:
        yield began_s
    finally:
        os.unlink(switch_of(node))


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=10)
@pytest.mark.timeout(180)
def case_frozen_leader(rounds):
    """F1, F2: what a leader was doing when its disk froze has no effect when it thaws."""
    renewals = number = 0
    slowest_s = 0.0
    with Cluster(3) as cluster:
        start_all(cluster, "freeze")
        while number < rounds:
            leader, others = cluster.leader(), cluster.followers()
            with others[0].api() as api:
                api.take("box", owner="a", ttl_ms=TTL_MS)
            with leader.api(2 * FROZEN_S) as attached, Gateway(leader, "c") as gateway:
                attached.take("mine", owner="b", ttl_ms=TTL_MS)
                check(gateway.keeper.take("kept", ttl_ms=TTL_MS).ok, f"round {number}: take")
                if cluster.leader() is not leader:
                    continue  # voted out meanwhile, as happens where others need the processors
                with hanging(leader) as began_s:
                    # F2: its holder is told nothing, or the truth, but not that it was renewed.
                    asked = attached.send("renew", key="mine", owner="b", ttl_ms=TTL_MS,
                                          deadline_ms=DEADLINE_MS)
                    attached.send("take", key="late", owner="b", ttl_ms=60000,
                                  deadline_ms=DEADLINE_MS)
                    slowest_s = max(slowest_s, expect_error_in_time(gateway.client, number))
                    renewals += renew_through(others, "box", began_s + FROZEN_S)
                    expect_jeopardy(gateway, number)
                expect_no_renewal(attached, asked, number)
            renewals += renew_through(others, "box", time.monotonic() + 3.0)
            with others[0].api() as api:
                late = api.retry(lambda: api.owner_of("late"))
                check(late is None, f"round {number}: proposed by a leader of old: {late}")
            cluster.wait_ready()
            number += 1
        cluster.digests()
    return (f"{renewals} renewals through others, all RENEWED; one through the frozen leader "
            f"failed after {slowest_s:.2f} s")


def renew_through(nodes, key, end_s):
    """Each second, through one after the other; every one must succeed."""
    renewals = 0
    while time.monotonic() < end_s:
        with nodes[renewals % len(nodes)].api() as api:
            outcome = api.retry(lambda: api.renew(key, owner="a", ttl_ms=TTL_MS))
        check(outcome["outcome"] == "RENEWED", f"{key}, renewal {renewals}: {outcome}")
        renewals += 1
        time.sleep(1.0)  # the rhythm of a holder, not a wait for anything
    return renewals


def expect_error_in_time(client, number):
    """F2: while the disk is frozen a renewal ends by its deadline; returns after how long."""
    began_s = time.monotonic()
    try:
        outcome = client.renew("kept", ttl_ms=TTL_MS, deadline_ms=DEADLINE_MS).kind.name
    except TenureError as error:
        outcome = error.code
    took_s = time.monotonic() - began_s
    check(outcome in ("UNKNOWN", "UNAVAILABLE"), f"round {number}: a renewal was {outcome}")
    check_time(took_s <= (DEADLINE_MS + OVERRUN_MS) / 1000,
               f"round {number}: told after {took_s:.2f} s")
    return took_s


def expect_jeopardy(gateway, number):
    """F2: the keeper warned while the lease was still its own, and gave it up at the deadline."""
    told = gateway.told[-2:]
    check(told == [("JEOPARDY", True), ("LOST", False)],
          f"round {number}: (event, held then) of a frozen leader's holder: {gateway.told}")


def expect_no_renewal(api, asked, number):
    """The two answers that come when the disk thaws."""
    for _ in range(2):
        answered, reply = api.receive()
        outcome = reply.error.code if reply.error else reply.result["outcomes"][0]["outcome"]
        allowed = ("UNKNOWN", "UNAVAILABLE")
        check(outcome in allowed, f"round {number}: {'renew' if answered == asked else 'take'} "
                                  f"of a frozen leader: {outcome}")


@pytest.mark.silence
@pytest.mark.rounds(1, long=5)
def case_stop_hanging(rounds):
    """A node whose log write hangs ends all the same when it is told to, and says why."""
    slowest_s = 0.0
    with Cluster(1, options=["--reserve", "1MiB"]) as cluster:
        node = cluster.nodes[0]
        for number in range(rounds):
            for fault in ("lose/log@1+", "stall/cut@1+"):
                check(node.stop() == 0, "stops")
                node.start(traps={"TRAP_FAULT": fault, "TRAP_SWITCH": switch_of(node)})
                cluster.wait_ready()
                with hanging(node), node.api() as api:
                    if "log" in fault:
                        api.send("take", key="box", owner="a", ttl_ms=TTL_MS)
                        wait_until(lambda: node.status()["last_index"] > node.status()
                                   ["commit_index"], "it writes", pause_s=0.001)
                    began_s = time.monotonic()
                    node.process.send_signal(signal.SIGTERM)
                    code = node.process.wait(12.0)
                slowest_s = max(slowest_s, time.monotonic() - began_s)
                node.process = None
                check(code == 0 and "disk stalled" in node.tail(1),
                      f"round {number}, {fault}: exit {code}: {node.tail()}")
                node.start()
                cluster.wait_ready()
    return f"ended within {slowest_s:.1f} s"
