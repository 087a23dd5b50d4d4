"""The wall clock jumps, and nobody's lease minds: T3. Skewed ones: checker/skewed (T11)."""
import calendar
import contextlib
import itertools
import json
import subprocess
import time

import pytest

from clocks import WallClock, give_clocks
from harness import Cluster, check, check_time, wait_until
from held_commands import Held
from lease_timing import ClockLag, claim_until_granted

HOUR_S = 3600
# Forth, back, and on by an hour each time; T3's own list.
SHIFTS_S = (365 * 24 * HOUR_S, -24 * HOUR_S, HOUR_S, 2 * HOUR_S, 3 * HOUR_S)
TTL_MS = 30000
SHORT_TTL_MS = 300
KEPT_TTL = "3s"  # over before the last jump, if it is not renewed


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=5)
@pytest.mark.timeout(180)
def case_wall_clock(rounds):
    """T3: jumps of a year on leader, follower and client change no outcome and no rest of a TTL."""
    steps = 0
    with Cluster(3, ready=False) as cluster:
        clocks = dict(zip(cluster.nodes, give_clocks(cluster)))
        cluster.start()
        clients_clock = WallClock(cluster, "client")
        for number in range(rounds):
            lag = ClockLag(cluster)
            lease = Lease(cluster, f"box-{number}")
            leader = cluster.leader()
            with kept_by(cluster, clients_clock, f"kept-{number}"):
                for clock, shift_s in itertools.product(
                        (clients_clock, clocks[leader], clocks[cluster.followers()[0]]), SHIFTS_S):
                    clock.set(shift_s)
                    lease.check_unmoved(lag, clients_clock)
                    check_short_lease(cluster, lag, f"short-{number}-{steps}")
                    steps += 1
            check(cluster.leader() is leader, f"round {number}: a jump moved the leadership")
        check_log(cluster, clocks)
        cluster.digests()
    return f"{steps} jumps: every outcome and every rest of a TTL as without them"


@contextlib.contextmanager
def kept_by(cluster, clock, key):
    """Meanwhile the product's keeper has a lease by that clock, and must not lose it."""
    with Held(cluster, cluster.nodes[1], "--ttl", KEPT_TTL, key, "--", "sh", "-c",
              "echo ready; exec sleep 1000", environment=clock.environment) as held:
        check(held.line() == "ready", f"{key} is held")
        yield
        check(held.process.poll() is None, f"{key} was lost by its keeper")


class Lease:
    """One of 30 s that its owner renews, while another one asks for it."""

    def __init__(self, cluster, key):
        self.cluster = cluster
        self.key = key
        self.renew("take", "GRANTED")

    def renew(self, method="renew", word="RENEWED"):
        with self.cluster.nodes[0].api() as api:
            self.sent_s = time.monotonic()
            outcome = api.one(method, self.key, owner="a", ttl_ms=TTL_MS)
        check(outcome["outcome"] == word, f"{method}: {outcome}")

    def check_rest(self, lease, asked_s, lag):
        """The ms left are what the clock that counts leaves."""
        least_ms = TTL_MS - (time.monotonic() - self.sent_s) * 1000 - 1
        most_ms = TTL_MS - (asked_s - self.sent_s) * 1000 + lag.most_ms()
        text = f"{least_ms:.0f}..{most_ms:.0f} ms should be left: {lease}"
        check(lease and lease["owner"] == "a" and least_ms <= lease["ms_left"] <= TTL_MS, text)
        check_time(lease["ms_left"] <= most_ms, text)

    def check_unmoved(self, lag, clients_clock):
        for node in self.cluster.nodes:
            with node.api() as api:
                asked_s = time.monotonic()
                refused = api.claim(self.key, owner="b", ttl_ms=TTL_MS)
                check(refused["outcome"] == "HELD", f"a claim of what A holds: {refused}")
                self.check_rest(refused["holder"], asked_s, lag)
        asked_s = time.monotonic()
        command = [self.cluster.program("tenure"), "owner", self.key, "--json", "--socket",
                   self.cluster.nodes[1].socket_path]
        done = subprocess.run(command, env=clients_clock.environment, capture_output=True,
                              text=True, timeout=30, check=False)
        check(done.returncode == 0, f"tenure owner: exit {done.returncode}: {done.stderr}")
        self.check_rest(json.loads(done.stdout)["leases"][0], asked_s, lag)
        self.renew()


def check_short_lease(cluster, lag, key):
    """Taken after the jump: it ends when it should."""
    with cluster.nodes[1].api() as mine, cluster.nodes[2].api() as theirs:
        sent_s = time.monotonic()
        check(mine.take(key, owner="a", ttl_ms=SHORT_TTL_MS)["outcome"] == "GRANTED", "take")
        asked_s, answered_s = claim_until_granted(theirs, key)
    gone_ms, most_ms = (asked_s - sent_s) * 1000, SHORT_TTL_MS + lag.most_ms()
    check((answered_s - sent_s) * 1000 >= SHORT_TTL_MS, f"{key} ended early")
    check_time(gone_ms <= most_ms, f"{key} ended after {gone_ms:.0f} ms of {most_ms:.0f}")


def check_log(cluster, clocks):
    """What a node logs after the jumps carries its wall clock and the clock that counts."""
    node, lost = cluster.followers()
    clocks[node].set(SHIFTS_S[0])
    lost.kill()
    line = wait_until(lambda: last_line(node, "event=link_down"), "the loss of a peer is logged")
    fields = dict(pair.split("=", 1) for pair in line.split() if "=" in pair)
    wall_s = calendar.timegm(time.strptime(fields["time"][:19], "%Y-%m-%dT%H:%M:%S"))
    boot_ms = time.clock_gettime(time.CLOCK_BOOTTIME) * 1000
    check(abs(wall_s - SHIFTS_S[0] - time.time()) < 60, f"the wall clock of {line}")
    check(abs(int(fields["boot_ms"]) - boot_ms) < 60000, f"the clock that counts in {line}")
    cluster.restart(lost)


def last_line(node, text):
    with open(node.log_path, encoding="utf-8") as log:
        return next((line for line in reversed(log.readlines()) if text in line), None)
