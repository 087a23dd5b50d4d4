"""T12: a holder that stood still for longer than its lease lasts."""
import contextlib
import signal
import subprocess
import time

import pytest

from harness import Cluster, check, check_time

TTL_MS = 1000
TOLD_MS_MAX = 50.0  # from its waking to the event
BATCH = 25  # processes at once


class Storage:
    """Remembers the largest token that has written each of its files, and refuses smaller ones."""

    def __init__(self):
        self.tokens = {}

    def write(self, file, token):
        accepted = token >= self.tokens.get(file, 0)
        if accepted:
            self.tokens[file] = token
        return accepted


class Holder:
    """A lease_holder: a gateway with the C library and its keeper."""

    def __init__(self, cluster, node, key):
        self.key = key
        self.woken_ns = 0
        self.events = []  # since then: (kind, is it final, when)
        self.process = subprocess.Popen(
            [cluster.program("lease_holder"), node.socket_path, key, str(TTL_MS)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with self.process:
            self.process.kill()

    def _read(self):
        """The next line's word and number; events are noted by the way."""
        word, *rest = self.process.stdout.readline().split() or [None, 0]
        if word == "event" and int(rest[2]) >= self.woken_ns:
            self.events.append((rest[0], rest[1] == "1", int(rest[2])))
        return word, rest[0]

    def said(self, wanted):
        """The number behind that word, once it comes."""
        while True:
            word, number = self._read()
            check(word, f"{self.key}: ended before it said {wanted!r}")
            if word == wanted:
                return int(number)

    def lost(self, final):
        """When it was told that the lease is lost, once it is."""
        while True:
            for kind, is_final, at_ns in self.events:
                if kind == "LOST" and is_final == final:
                    return at_ns
            check(self._read()[0], f"{self.key}: ended before it was told of its loss")

    def end(self):
        """Its exit code; all that it had to say is noted then."""
        self.process.stdin.close()
        while self._read()[0]:
            pass
        return self.process.wait()


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=100)
def case_paused_holder(rounds):
    """T12: stopped for twice its TTL, a holder never believes after waking, and its writes fail.

    Its node is silent when it wakes up, so that nothing but its own clock can tell it.
    """
    latest_ms = 0.0
    with Cluster(3) as cluster:
        node, other = cluster.followers()
        with other.api() as peer:
            for first in range(0, rounds, BATCH):
                keys = [f"box-{number}" for number in range(first, min(first + BATCH, rounds))]
                latest_ms = max(latest_ms, pause_some(cluster, node, peer, keys))
    return (f"{rounds} of {rounds} did not believe and were refused; told within "
            f"{latest_ms:.1f} ms")


def pause_some(cluster, node, peer, keys):
    """How long after its waking the last one of them was told, in ms."""
    storage, latest_ms = Storage(), 0.0
    with contextlib.ExitStack() as stack:
        holders = []
        for key in keys:  # one by one: whoever starves for a TTL has been paused, too
            holder = stack.enter_context(Holder(cluster, node, key))
            check(storage.write(key, holder.said("granted")), f"{key}: its first write")
            holders.append(holder)
        for holder in holders:
            holder.process.send_signal(signal.SIGSTOP)
        time.sleep(2 * TTL_MS / 1000)
        for key in keys:
            granted = peer.claim(key, owner="peer", ttl_ms=60000)
            check(granted["outcome"] == "GRANTED", f"{key}: the peer's claim: {granted}")
            check(storage.write(key, granted["token"]), f"{key}: the peer's write")
        node.pause()
        for holder in holders:
            latest_ms = max(latest_ms, wake(holder, storage))
        node.resume()
        for holder in holders:
            check_told_once(holder)
    return latest_ms


def wake(holder, storage):
    """How long after that it was told of its loss, in ms."""
    holder.events.clear()
    holder.woken_ns = time.clock_gettime_ns(time.CLOCK_BOOTTIME)  # the clock of the library
    holder.process.send_signal(signal.SIGCONT)
    check(holder.said("woke") == 0, f"{holder.key}: believes after it was stopped")
    check(not storage.write(holder.key, holder.said("write")), f"{holder.key}: writes after it")
    told_ms = (holder.lost(final=False) - holder.woken_ns) / 1e6
    check_time(told_ms <= TOLD_MS_MAX, f"{holder.key}: told {told_ms:.1f} ms after it woke up")
    return told_ms


def check_told_once(holder):
    """By its own clock it can't know that the lease does not come back: its node says that."""
    holder.lost(final=True)
    code = holder.end()
    check(code == 0, f"{holder.key}: exit {code}")
    told = [(kind, is_final) for kind, is_final, _ in holder.events]
    check(told == [("LOST", False), ("LOST", True)], f"{holder.key}: was told {told}")
