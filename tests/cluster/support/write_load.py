"""A load of writes, and the check that none of them was lost."""
import threading
import time

from api import ApiError
from harness import check

TTL_MS = 600000


class Load(threading.Thread):
    """Takes and renews on one node until told to stop; remembers what was acknowledged."""

    def __init__(self, node, name):
        super().__init__(daemon=True)
        self.node = node
        self.owner = name
        self.granted = {}
        self.should_stop = False

    def run(self):
        number = 0
        while not self.should_stop:
            try:
                with self.node.api(5.0) as api:
                    while not self.should_stop:
                        key = f"{self.owner}-{number % 500}"
                        number += 1
                        # What is in flight is not acknowledged: forget it first.
                        self.granted.pop(key, None)
                        outcome = api.take(key, owner=self.owner, ttl_ms=TTL_MS)
                        if outcome["outcome"] == "GRANTED":
                            self.granted[key] = outcome["token"]
            except ApiError:
                time.sleep(0.02)

    def end(self):
        self.should_stop = True
        self.join(20)
        check(not self.is_alive(), "the load ends")


def check_present(load, number):
    """Every acknowledged grant is there with its token, asked through the same node."""
    keys = list(load.granted)
    with load.node.api() as api:
        leases = api.owners_of(keys)
    for key, lease in zip(keys, leases):
        check(lease and lease["token"] == load.granted[key],
              f"round {number}: {key} was granted {load.granted[key]}, now {lease}")
