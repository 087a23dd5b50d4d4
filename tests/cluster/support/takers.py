"""A light, steady load that shows when nodes grant leases."""
import contextlib
import itertools
import threading
import time

from api import ApiError
from harness import check, wait_until

TTL_MS = 600_000


class Takers:
    """A thread for each of these nodes takes new keys there, and notes each grant and its time."""

    def __init__(self, nodes, pause_s=0.02):
        self.pause_s = pause_s
        self.tokens, self.times = {}, {node: [] for node in nodes}
        self.is_over = threading.Event()
        self.threads = [threading.Thread(target=self.take, args=[node]) for node in nodes]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        self.await_grants()
        return self

    def __exit__(self, *_):
        self.is_over.set()
        for thread in self.threads:
            thread.join()

    def take(self, node):
        for number in itertools.count():
            if self.is_over.wait(self.pause_s):
                return
            with contextlib.suppress(ApiError), node.api() as api:
                key = f"{node.number}-{number}"
                self.tokens[key] = api.take(key, owner="a", ttl_ms=TTL_MS)["token"]
                self.times[node].append(time.monotonic())

    def await_grants(self):
        """Returns how long it is from now until each node has granted a key."""
        now_s = time.monotonic()
        wait_until(lambda: all(times and times[-1] > now_s for times in self.times.values()),
                   "every node grants a key")
        return max(next(at for at in times if at > now_s) for times in self.times.values()) - now_s

    def longest_gap_s(self):
        return max(later - earlier for times in self.times.values()
                   for earlier, later in itertools.pairwise(times))

    def check_tokens(self, node):
        tokens = self.tokens.copy()  # the threads may still add to it
        with node.api() as api:
            found = api.retry(lambda: api.owners_of(list(tokens)))
        check([lease and lease["token"] for lease in found] == list(tokens.values()),
              "a lease that was granted is gone, or has another token")
