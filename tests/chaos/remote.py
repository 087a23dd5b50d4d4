"""Python clients on the host that reach the cluster through its network ports. They fight with the
load of load.c for its keys, and write down what they see.

A client may repeat a call whose reply was lost, and each sending can take effect. So each is an
operation of the history."""
import json
import os
import random
import sys
import threading
import time
from unittest import mock

from api import boot_ns
from harness import check

sys.path.insert(0, os.path.join(os.path.dirname(__file__), "..", "..", "client", "python"))
import tenure  # noqa: E402 the path comes first
from tenure._internal.rpc.call import Call  # noqa: E402 the path comes first

CLIENTS = 2
EPOCH_NS = 10_000_000_000  # as in load.c, and so are the keys
SLOTS = range(4, 8)
TIMEOUTS_MS = (100, 400, 3000, 3000)


class RemoteLoad:
    """`url` returns the cluster's URL; a client is replaced when that changes."""

    def __init__(self, url, seed):
        self.url = url
        self.records = []  # the last sending of each call
        self.repeated = []  # the earlier ones
        self.current = threading.local()
        self.observer = mock.patch.object(Call, "plan_retry", self._observed(Call.plan_retry))
        self.failures = []
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._fight, args=(number, seed))
                        for number in range(CLIENTS)]

    def __enter__(self):
        self.observer.start()
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, kind, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        self.observer.stop()
        check(kind or not self.failures, f"a remote client failed: {self.failures}")
        check(kind or self.count("outcome") > self.count("error"),
              f"most of {len(self.records)} remote calls failed")

    def count(self, field):
        return sum(field in record for record in self.records)

    def lines(self):
        return (json.dumps(record) + "\n" for record in self.repeated + self.records)

    def _observed(self, plan_retry):
        """The client calls `plan_retry` after each failed attempt, on the caller's thread."""
        def observe(call, *arguments):
            sendings = getattr(self.current, "sendings", None)
            if sendings is not None and call.request.method == sendings.request["op"]:
                sendings.fail(call.error)
            return plan_retry(call, *arguments)
        return observe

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
        sendings = self.current.sendings = Sendings({
            "kind": "op", "client": 1000 + number, "owner": f"remote-{number}", "op": verb,
            "key": key, "remote": True, **ttl})
        try:
            outcome = getattr(client, verb)(key, deadline_ms=rng.choice(TIMEOUTS_MS), **ttl)
            sendings.end(answer_of(outcome))
        except (tenure.UnknownError, tenure.UnavailableError) as error:
            sendings.give_up(error)
        self.current.sendings = None
        self.repeated += sendings.records[:-1]
        self.records.append(sendings.records[-1])


class Sendings:
    """The records of one call. Each begins where the one before it has ended."""

    def __init__(self, request):
        self.request = request
        self.records = []
        self.errors = []
        self.call_ns = boot_ns()

    def end(self, result):
        self.records.append({**self.request, **result, "call_ns": self.call_ns,
                             "return_ns": boot_ns()})
        self.call_ns = boot_ns()

    def fail(self, error):
        """An attempt that was never sent may keep the error of an earlier one."""
        is_unknown = isinstance(error, tenure.UnknownError) and error not in self.errors
        self.errors.append(error)
        self.end({"error": "UNKNOWN" if is_unknown else "UNAVAILABLE"})

    def give_up(self, error):
        """The call has raised `error`, which is usually that of one of its attempts."""
        if error not in self.errors:
            self.fail(error)
        check(isinstance(error, tenure.UnknownError) or
              all(record["error"] != "UNKNOWN" for record in self.records),
              f"a call that may have been done says that it was not: {self.records}")


def answer_of(outcome):
    holder, position = outcome.holder, outcome.position
    return {"outcome": outcome.kind.value, "token": outcome.token, "ms_left": outcome.ms_left,
            "held_before": outcome.held_before, "index": position.index, "place": position.place,
            "clock_ms": position.clock_ms,
            "holder": holder and {"owner": holder.owner, "state": holder.state.value,
                                  "token": holder.token, "ms_left": holder.ms_left}}
