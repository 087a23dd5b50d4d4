"""Two rules of `tenure hold`, under drawn options, moments and faults."""
import concurrent.futures
import contextlib
import os
import random
import signal
import time

import pytest

from harness import Cluster, check, wait_until
from held_commands import Held, name_of

HOLDERS = 6
# Two processes that ignore SIGTERM, and end with their input.
STUBBORN = ("--", "sh", "-c", 'trap "" TERM; exec 3<&0; cat <&3 & echo $$ $!; wait')
# Fails if another job is inside, too.
EXCLUSIVE = 'mkdir "$0" && echo "$TENURE_TOKEN" && sleep "$1" && rmdir "$0"'
KINDS = {"plain": ("hold",), "fair": ("hold", "--fair"), "teardown": ("teardown",)}


def status_of(pid):
    """The kernel's fields of a process; none if it is gone."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/status", encoding="utf-8") as file:
        return {name: value.strip() for name, _, value in (line.partition(":") for line in file)}
    return {}


def is_killed(pid):
    """A process with a pending SIGKILL runs no more of its code, though it may yet have to exit."""
    status = status_of(pid)
    return (not status or status["State"][0] in "ZX"
            or bool(int(status["ShdPnd"], 16) >> (signal.SIGKILL - 1) & 1))


class Holder:
    """One command under a lease, and the fault that is drawn for its `tenure`."""

    def __init__(self, cluster, node, key, signals):
        self.key, self.kind = key, random.choice(list(KINDS))
        self.ttl_ms = random.randrange(1000, 2500)
        self.signal, self.moment_s = random.choice(signals), random.uniform(0, 1)
        verb, *options = KINDS[self.kind]
        self.held = Held(cluster, node, key, *options, "--ttl", f"{self.ttl_ms}ms", "--wait", "30s",
                         *STUBBORN, verb=verb)
        self.command, self.guards = [], []

    def __str__(self):
        return f"{self.key} ({self.kind}, TTL {self.ttl_ms} ms, {self.signal!r})"

    def await_command(self):
        self.command = self.held.line().split()
        self.guards = [pid for pid in self.held.children() if name_of(pid) == "lease-guard"]

    def strike(self):
        if self.signal:
            self.held.process.send_signal(self.signal)

    def expect_killed_for_rival(self, node):
        """A watchdog that has woken may have to wait for a processor, which is the limit that
        docs/cli.md states for a paused machine. One that sleeps must have killed the command."""
        with node.api() as api:
            def claim():
                return api.claim(self.key, owner="rival", ttl_ms=60000, wait_ms=2000)["outcome"]
            wait_until(lambda: api.retry(claim) == "GRANTED", f"{self}: the rival's grant", 40)
        wait_until(lambda: all(status_of(pid).get("State", "X")[0] not in "RD"
                               for pid in self.guards), f"{self}: the watchdog rests")
        check(all(map(is_killed, self.command)), f"{self}: the command runs beside the rival")


def play_faults(cluster, number, node_fault):
    """Returns how many commands had started. A busy machine can cost a lease before that."""
    victim = cluster.leader() if random.random() < 0.2 else random.choice(cluster.followers())
    other = random.choice([node for node in cluster.nodes if node is not victim])
    signals = [signal.SIGSTOP, signal.SIGKILL, *([None] if node_fault else [])]
    holders = [Holder(cluster, victim, f"{node_fault}-{number}-{each}", signals)
               for each in range(HOLDERS)]
    with concurrent.futures.ThreadPoolExecutor(HOLDERS) as pool, contextlib.ExitStack() as stack:
        for holder in holders:
            stack.enter_context(holder.held)
        for holder in holders:
            holder.await_command()
        rivals = [pool.submit(holder.expect_killed_for_rival, other) for holder in holders]
        faults = [(holder.moment_s, holder.strike) for holder in holders]
        if node_fault:
            faults.append((random.uniform(0, 1), getattr(victim, node_fault)))
        began_s = time.monotonic()
        for moment_s, fault in sorted(faults, key=lambda pair: pair[0]):
            time.sleep(max(0, began_s + moment_s - time.monotonic()))
            fault()
        for rival in rivals:
            rival.result()
    if node_fault == "pause":
        victim.resume()
    elif node_fault == "kill":
        victim.start()
    cluster.wait_ready()
    return sum(bool(holder.command) for holder in holders)


@pytest.mark.silence
@pytest.mark.rounds(1, long=30)
def case_hold_watchdog(rounds):
    """`tenure` is stopped or killed, its node is paused or killed, or both. When the lease has
    expired and a rival has the key, no process of the command's group runs."""
    with Cluster(3) as cluster:
        started = sum(play_faults(cluster, number, node_fault) for number in range(rounds)
                      for node_fault in random.sample([None, "pause", "kill"], 3))
    check(started > 0, "no command has started")
    return f"{started} commands were killed before their rivals' grants"


def play_namesakes(cluster, key, kinds):
    """A node that is paused while the jobs start answers them all at once."""
    node, jobs = cluster.nodes[0], []
    drawn = [random.choice(kinds) for _ in range(random.randint(2, 4))]
    identity = random.choice([(), ("--identity", "i")])
    with contextlib.ExitStack() as stack:
        if random.random() < 0.7:
            node.pause()
        for kind in drawn:
            verb, *options = KINDS[kind]
            command = ("sh", "-c", EXCLUSIVE, os.path.join(cluster.folder, key),
                       f"{random.uniform(0.01, 0.05):.3f}")
            jobs.append(stack.enter_context(Held(
                cluster, node, key, *options, *identity, "--owner", "ci", "--ttl", "10m",
                "--wait", "30s", "--", *command, verb=verb)))
            time.sleep(random.choice([0, 0.005, 0.03]))
        time.sleep(random.uniform(0, 0.1))
        node.resume()
        said = [job.process.communicate(timeout=90) for job in jobs]
        codes, tokens = [job.process.returncode for job in jobs], {out for out, _ in said}
        check(not any(codes) and len(tokens) == len(jobs),
              f"{key}: {drawn} have not taken turns: exit codes {codes}, {said}")
    return len(jobs)


@pytest.mark.silence
@pytest.mark.rounds(10, long=300)
@pytest.mark.parametrize("kinds", ["plain", "fair", "plain+fair", "teardown"])
def case_hold_namesakes(kinds, rounds):
    """Processes under one owner name run one at a time, each under a lease of its own. A teardown
    is not mixed with holds, since it is meant to take over its owner's lease."""
    with Cluster(1) as cluster:
        count = sum(play_namesakes(cluster, f"key-{number}", kinds.split("+"))
                    for number in range(rounds))
    return f"{count} jobs took turns"
