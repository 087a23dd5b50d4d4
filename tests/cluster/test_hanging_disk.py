"""Disks that hang: F1, F2, F3, and a node that is told to stop meanwhile.

While a file that is named after a node exists, its disk does nothing; see disk_trap.c.
"""
import contextlib
import os
import signal
import subprocess
import time

import pytest

from api import ApiError
from gateway import Gateway, TenureError
from harness import Cluster, Skip, check, check_time, wait_until

TTL_MS = 4000
OUTAGE_S = 3.0  # F3: from the moment in which the disk hangs to the first grant through others
FROZEN_S = 10.0
DEADLINE_MS = 1000  # F2: of a renewal through a frozen leader
OVERRUN_MS = 500  # the client promises 100; the rest is for busy machines
VOLUME_LEN = 160 << 20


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


def grants_elsewhere(nodes, key, until):
    """Takes the key again and again until then; returns the longest time without a grant."""
    longest_s, last_s, number = 0.0, time.monotonic(), 0
    while not until():
        number += 1
        with contextlib.suppress(ApiError), nodes[number % len(nodes)].api(1.0) as api:
            granted = api.take(key, owner="a", ttl_ms=TTL_MS, deadline_ms=300)["outcome"]
            check(granted == "GRANTED", f"take: {granted}")
            longest_s = max(longest_s, time.monotonic() - last_s)
            last_s = time.monotonic()
    return max(longest_s, time.monotonic() - last_s)


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=10)
@pytest.mark.timeout(180)
def case_hanging_leader(rounds):
    """F3: a leader whose writes never return is gone within 3 s, exits with 4, and comes back."""
    outages_s = []
    with Cluster(3) as cluster:
        start_all(cluster, "stall")
        for number in range(rounds):
            leader, others = cluster.leader(), cluster.followers()
            with hanging(leader) as began_s:
                outages_s.append(grants_elsewhere(
                    others, "box", lambda: time.monotonic() > began_s + 2 * OUTAGE_S))
                code = leader.process.poll()
                check(code == 4, f"round {number}: exit {code}: {leader.tail()}")
                check("disk stalled" in leader.tail(1), f"round {number}: {leader.tail()}")
                check(cluster_leads_without(others), f"round {number}: nobody else leads")
            check_time(outages_s[-1] <= OUTAGE_S,
                       f"round {number}: no grant for {outages_s[-1]:.1f} s")
            leader.process = None
            leader.start(traps={"TRAP_FAULT": "stall@1+", "TRAP_SWITCH": switch_of(leader)})
            cluster.wait_ready()
        cluster.digests()
    return f"longest time without a grant {max(outages_s):.2f} s"


def cluster_leads_without(nodes):
    return any((node.status() or {}).get("state") == "leader" for node in nodes)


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


@contextlib.contextmanager
def volume_of(node):
    """The node's data directory is a volume of its own, which can be frozen."""
    image = os.path.join(node.folder, "volume")
    with open(image, "wb") as file:
        file.truncate(VOLUME_LEN)
    make = f"mkfs.ext4 -q {image} && mount -o loop {image} {node.data}"
    if subprocess.run(make, shell=True, check=False).returncode != 0:
        raise Skip("no volume can be made and mounted here")
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "-u", node.data], check=False, stderr=subprocess.DEVNULL)
        node.end()
        subprocess.run(["umount", node.data], check=False)


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=5)
def case_frozen_volume(rounds):
    """F3: a node whose volume is frozen under it hangs up, though the kernel can't end it yet."""
    if os.geteuid() != 0:
        raise Skip("needs root, to mount a volume and freeze it")
    slowest_s = 0.0
    for number in range(rounds):
        with Cluster(1, ready=False) as cluster, volume_of(cluster.nodes[0]):
            node = cluster.nodes[0]
            cluster.start()
            with node.api(20.0) as api:
                api.take("box", owner="a", ttl_ms=TTL_MS)
                subprocess.run(["fsfreeze", "-f", node.data], check=True)
                began_s = time.monotonic()
                code = None
                while code != "CONNECTION":
                    try:
                        api.take("box", owner="a", ttl_ms=TTL_MS, deadline_ms=500)
                    except ApiError as error:
                        code = error.code
                        check(code in ("UNKNOWN", "UNAVAILABLE", "CONNECTION"),
                              f"round {number}: {error}")
                slowest_s = max(slowest_s, time.monotonic() - began_s)
            check(node.process.poll() is None, f"round {number}: the kernel could end it")
            subprocess.run(["fsfreeze", "-u", node.data], check=True)
            code = node.process.wait(12.0)
            check(code == 4, f"round {number}: exit {code}: {node.tail()}")
    check_time(slowest_s <= OUTAGE_S, f"told after {slowest_s:.1f} s")
    return f"clients were told after {slowest_s:.1f} s"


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
                check(code == 4 and "disk stalled" in node.tail(1),
                      f"round {number}, {fault}: exit {code}: {node.tail()}")
                node.start()
                cluster.wait_ready()
    return f"ended within {slowest_s:.1f} s"
