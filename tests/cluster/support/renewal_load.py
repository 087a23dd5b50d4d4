"""A keeper that renews its leases through faults."""
import threading
import time

from gateway import Client, TenureError
from harness import check

LEASES = 1000
TTL_MS = 2000
RENEW_S = 0.5
ATTEMPT_MS = 400  # then another node is asked; it grows after each three attempts


class Keeper(threading.Thread):
    """A gateway: renews what it holds by the product's client, at its own node if that answers."""

    def __init__(self, cluster, node, ttl_ms=TTL_MS):
        super().__init__(daemon=True)
        self.ttl_ms = ttl_ms
        others = [other for other in cluster.nodes if other is not node]
        self.clients = [Client(one.socket_path, owner=f"gateway-{node.number}")
                        for one in [node, *others]]
        self.keys = [f"box-{number}" for number in range(node.number - 1, LEASES, 3)]
        self.renewed = self.retried = 0
        self.longest_s = 0.0  # that a renewal took, with all its attempts
        self.refused = []  # outcomes other than RENEWED
        self.should_stop = False

    def claim(self):
        outcomes = self.clients[0].claim_many(self.keys, ttl_ms=self.ttl_ms)
        check(all(outcome.kind.name == "GRANTED" for outcome in outcomes), "the claim of all")

    def run(self):
        next_s = time.monotonic()
        while not self.should_stop:
            next_s += RENEW_S
            began_s = time.monotonic()
            self.renew()
            self.longest_s = max(self.longest_s, time.monotonic() - began_s)
            time.sleep(max(0.0, next_s - time.monotonic()))

    def renew(self):
        """Asks until it has been told; each time another node."""
        number = 0
        while True:
            client = self.clients[number % len(self.clients)]
            try:
                outcomes = client.renew_many(self.keys, ttl_ms=self.ttl_ms,
                                             deadline_ms=ATTEMPT_MS * (1 + number // 3))
            except TenureError:
                outcomes = []
            words = [outcome.kind.name for outcome in outcomes]
            if words and "UNKNOWN" not in words and "UNAVAILABLE" not in words:
                self.renewed += 1
                self.refused += [word for word in words if word != "RENEWED"]
                return
            self.retried += 1
            number += 1

    def end(self):
        self.should_stop = True
        self.join(30)
        check(not self.is_alive(), "the renewals end")
