"""Python clients on the host that reach the cluster through its network ports. They fight with the
load of load.c for its keys, and write down what they see."""
import json
import os
import random
import sys
import threading
import time

from api import boot_ns
from harness import check

sys.path.insert(0, os.path.join(os.path.dirname(__file__), "..", "..", "client", "python"))
import tenure  # noqa: E402 the path comes first

CLIENTS = 2
EPOCH_NS = 10_000_000_000  # as in load.c, and so are the keys
SLOTS = range(4, 8)
TIMEOUTS_MS = (100, 400, 3000, 3000)


class RemoteLoad:
    """`url` returns the cluster's URL; a client is replaced when that changes."""

    def __init__(self, url, seed):
        self.url = url
        self.records = []
        self.failures = []
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._fight, args=(number, seed))
                        for number in range(CLIENTS)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, kind, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        check(kind or not self.failures, f"a remote client failed: {self.failures}")
        check(kind or self.count("outcome") > self.count("error"),
              f"most of {len(self.records)} remote calls failed")

    def count(self, field):
        return sum(field in record for record in self.records)

    def lines(self):
        return (json.dumps(record) + "\n" for record in self.records)

    def _fight(self, number, seed):
        rng = random.Random(f"{seed}/{number}")
        try:
            while not self.stopping.is_set():
                number += CLIENTS  # a new client knows nothing of the old one's channel
                url = self.url()
                with tenure.Client(url, owner=f"remote-{number}") as client:
                    while not self.stopping.is_set() and self.url() == url:
                        self._call(client, number, rng)
                        time.sleep(rng.uniform(0, 0.04))
        except Exception as failure:  # a thread must not end unnoticed
            self.failures.append(repr(failure))

    def _call(self, client, number, rng):
        verb = rng.choice(["take", "claim", "renew", "release"])
        key = f"wild-{rng.choice(SLOTS)}-{boot_ns() // EPOCH_NS}"
        ttl = {} if verb == "release" else {"ttl_ms": rng.choice([300, 1000, 3000])}
        record = {"kind": "op", "client": 1000 + number, "owner": f"remote-{number}", "op": verb,
                  "key": key, "remote": True, "call_ns": boot_ns(), **ttl}
        try:
            outcome = getattr(client, verb)(key, deadline_ms=rng.choice(TIMEOUTS_MS), **ttl)
            record |= answer_of(outcome)
        except tenure.UnknownError:
            record["error"] = "UNKNOWN"
        except tenure.UnavailableError:
            record["error"] = "UNAVAILABLE"
        self.records.append({**record, "return_ns": boot_ns()})


def answer_of(outcome):
    holder, position = outcome.holder, outcome.position
    return {"outcome": outcome.kind.value, "token": outcome.token, "ms_left": outcome.ms_left,
            "held_before": outcome.held_before, "index": position.index, "place": position.place,
            "clock_ms": position.clock_ms,
            "holder": holder and {"owner": holder.owner, "state": holder.state.value,
                                  "token": holder.token, "ms_left": holder.ms_left}}
