"""Ordinary programs, without faults, against the previous release and today's nodes. A kind of
call that the release always served must be served today. A refusal such as HELD counts as served.

The one exception is AMBIGUOUS, which "Limits of P13" in docs/protocol.md describes."""
import collections
import contextlib
import http.client
import itertools
import json
import random
import time
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

import release
from distant_clusters import distant_cluster
from harness import check
from http_api import port_of
from redis_port import Error, Wire

TTL = {"ttl_ms": 600_000}
PAUSES_S = (0, 0, 0, 0.02, 0.05, 0.3)  # after the longest, a connection counts as idle
THREADS = 3
# These change a lease that their owner writes at another node at the same time, just as a client
# does whose node has died. They may be OVERTAKEN, and must then be served when they are repeated.
AMBIGUOUS = {f"Http, one owner, all nodes: {kind}"
             for kind in ("take", "claim meta")}
REPEAT_S = 60
# A node takes a write for late after 250 ms. Two stalls of this length and a round trip reach that.
STALL_S = 0.08


def native_calls(name):
    """The kinds of call of a program that has the keys with this prefix."""
    one, many = {"key": f"{name} 0"}, {"keys": [f"{name} {number}" for number in range(20)]}
    return {"take": {**one, **TTL}, "claim": {**one, **TTL}, "renew": {**one, **TTL},
            "claim meta": {**one, **TTL, "meta": b"address"}, "claim many": {**many, **TTL},
            "acquire": {**one, **TTL}, "acquire wait": {**one, **TTL, "wait_ms": 100},
            "renew_all": TTL, "release": one, "release many": many, "release_all": {}}


class Http:
    """One thread's connections. `call` returns None, or the reason why it was not served."""

    @staticmethod
    def calls(name):
        """Without the releases, which need `index`."""
        return {kind: params for kind, params in native_calls(name).items()
                if "release" not in kind}

    def __init__(self, nodes, token_file):
        with open(token_file, encoding="ascii") as file:
            self.headers = {"Authorization": f"Bearer {file.readline().strip()}",
                            "Content-Type": "application/json"}
        self.connections = [http.client.HTTPConnection("127.0.0.1", port_of(node), 60)
                            for node in nodes]
        self.last = {}

    def call(self, connection, verb, owner, params):
        body = json.dumps({"owner": owner, "timeout_ms": 30000, **params}, default=bytes.decode)
        connection.request("POST", f"/v1/{verb}", body, self.headers)
        reply = json.load(connection.getresponse())
        self.last = reply.get("error", reply)
        return self.last.get("status", "error") if "error" in reply else failed_key(reply)


class HttpWithIndex(Http):
    @staticmethod
    def calls(name):
        """Without the two that would touch the keys of the owner's other threads."""
        return {kind: params for kind, params in native_calls(name).items() if "_all" not in kind}

    def call(self, connection, verb, owner, params):
        return super().call(connection, verb, owner,
                            {**params, "index": self.last.get("index", "0")})


class NetworkPort:
    calls = staticmethod(native_calls)

    def __init__(self, nodes, token_file):
        self.connections = [node.remote(token_file, timeout_s=60) for node in nodes]

    def call(self, connection, verb, owner, params):
        reply = connection.call(verb, owner=owner, deadline_ms=30000, **params)
        return reply.error.code if reply.error else failed_key(reply.result)


class RedisPort:
    def __init__(self, nodes, _token_file):
        self.connections = [Wire(node.redis_port, timeout_s=60) for node in nodes]

    @staticmethod
    def calls(name):
        return {"SET NX": [name, None, "NX", "EX", 600], "GET": [name], "PTTL": [name],
                "DELEX": [name, "IFEQ", None], "EXISTS": [name]}

    def call(self, connection, verb, owner, params):
        reply = connection.ask(verb, *(word or owner for word in params))
        return reply.code if isinstance(reply, Error) else None


def failed_key(reply):
    return next((each["outcome"] for each in reply.get("outcomes", ())
                 if each["outcome"] in ("UNAVAILABLE", "UNKNOWN")), None)


def run_thread(client, name, owner, rng, rounds):
    """Makes each kind of call `rounds` times, in random order. Returns (kind, failure) of each."""
    calls = rounds * list(client.calls(name).items())
    rng.shuffle(calls)
    ends = []
    for (kind, params), connection in zip(calls, itertools.cycle(client.connections)):
        time.sleep(rng.choice(PAUSES_S))
        until = time.monotonic() + (REPEAT_S if f"{name}: {kind}" in AMBIGUOUS else 0)
        failure = client.call(connection, kind.split()[0], owner, params)
        while failure == "OVERTAKEN" and time.monotonic() < until:
            failure = client.call(connection, kind.split()[0], owner, params)
        ends.append((kind, failure))
    return ends


def longest_stall(nodes, threads, began_s):
    """Asks all nodes for their status until the threads end. Returns the longest round, in s."""
    with contextlib.ExitStack() as stack:
        times = [began_s]
        apis = [stack.enter_context(node.api(60)) for node in nodes]
        while wait(threads, timeout=0.02).not_done:
            for api in apis:
                api.status()
            times.append(time.monotonic())
    return max(after - before for before, after in itertools.pairwise([*times, time.monotonic()]))


def run_programs(tenured, setting, seed, rounds):
    """Runs all programs at once. Returns the failures, or None, of the calls of each kind, and the
    longest stall."""
    rng, threads = random.Random(seed), []
    with (distant_cluster(*setting, program=tenured) as (cluster, token_file),
          contextlib.ExitStack() as stack):
        for port, owners, where in itertools.product(
                (Http, HttpWithIndex, NetworkPort, RedisPort), ("one owner", "many owners"),
                ("one node", "all nodes")):
            name = f"{port.__name__}, {owners}, {where}"
            nodes = cluster.nodes[:3] if port is NetworkPort else cluster.nodes  # it needs TLS
            nodes = [rng.choice(nodes)] if where == "one node" else nodes
            for number in range(THREADS):
                client = port(rng.sample(nodes, len(nodes)), token_file)
                for connection in client.connections:
                    stack.callback(connection.close)
                owner = name if owners == "one owner" else f"{name} {number}"
                # With `index`, an owner's writes to one key are meant to overtake each other.
                is_apart = port is HttpWithIndex and owners == "one owner"
                threads.append((name, (client, f"{name} {number}" if is_apart else name, owner,
                                       random.Random(rng.random()), rounds)))
        began_s = time.monotonic()
        with ThreadPoolExecutor(len(threads)) as pool:
            running = [(name, pool.submit(run_thread, *arguments)) for name, arguments in threads]
            stall_s = longest_stall(cluster.nodes, [thread for _, thread in running], began_s)
        ends = collections.defaultdict(list)
        for name, thread in running:
            for kind, failure in thread.result():
                ends[f"{name}: {kind}"].append(failure)
    return ends, stall_s


@pytest.mark.timeout(900)
@pytest.mark.rounds(1, long=2)
@pytest.mark.parametrize("round_trip_ms, sync_ms", [(0, 0), (20, 0), (80, 0), (0, 300), (80, 100)])
def case_ordinary_programs(round_trip_ms, sync_ms, seed, rounds):
    (earlier, _), (today, stall_s) = (
        run_programs(program, (round_trip_ms, sync_ms), seed, rounds)
        for program in (f"{release.build(release.LAST)}/tenured", "tenured"))
    served = [kind for kind in today if not any(earlier[kind])]
    check(len(served) > 0.9 * len(today), f"the release fails {set(today) - set(served)}")
    failures = collections.Counter((kind, failure) for kind in served for failure in today[kind]
                                   if failure)
    # A node that stalls for 250 ms has to take the writes that it holds for late ones.
    check(failures.total() <= THREADS and all(why == "OVERTAKEN" for _, why in failures),
          f"{failures.total()} calls are no longer served: {failures}")
    # That bound alone would pass a kind that is always refused: one round has THREADS such calls.
    never = [kind for kind in served if all(today[kind])]
    check(not never, f"no call of these kinds is served: {never}")
    check(not failures or stall_s > STALL_S, f"refused although no node stalled: {failures}")
    return (f"{sum(len(today[kind]) for kind in served)} calls of {len(served)} kinds, "
            f"{failures.total()} refused, longest stall {stall_s * 1000:.0f} ms")
