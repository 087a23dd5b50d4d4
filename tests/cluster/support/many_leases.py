"""A gateway of the C library that keeps many leases, and loses one after the other to a peer:
the program bench_keeper, which goes on with its next part when it is told to."""
import json
import os
import select
import subprocess
import time

from harness import TestFailure

DEADLINE_S = 300.0  # of one part; for hangs only


class ManyLeases:
    """Its leases are acquired at the node of `path` when the `with` block is entered."""

    def __init__(self, build, path, peer_path, leases, ttl_ms, takes):
        self.process = subprocess.Popen(
            [os.path.join(build, "bench_keeper"), path, peer_path, str(leases), str(ttl_ms),
             str(takes)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __enter__(self):
        try:
            self._figures()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()

    def look(self):
        """What was told of its leases so far, and how many the table has not as granted."""
        return self._go_on()

    def lose(self):
        """After look(). How long it took to hear that a peer had taken a lease."""
        return self._go_on()

    def _go_on(self):
        self.process.stdin.write("\n")
        self.process.stdin.flush()
        return self._figures()

    def _figures(self):
        ready, _, _ = select.select([self.process.stdout], [], [], DEADLINE_S)
        line = self.process.stdout.readline() if ready else ""
        if not line:
            raise TestFailure("the gateway has ended, or hangs")
        return json.loads(line)


def most_calls(count, interval_s, seconds):
    """Most calls that a node had in an interval, where count() asks it by one call more."""
    most, seen = 0, count()
    for _ in range(max(1, round(seconds / interval_s))):
        time.sleep(interval_s)
        now = count()
        most, seen = max(most, now - seen - 1), now
    return most
