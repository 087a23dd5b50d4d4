"""Locks of the Redis port while nodes die, freeze and lose their links."""
import collections
import concurrent.futures
import contextlib
import itertools
import json
import os
import random
import re
import subprocess
import threading
import time

import pytest

from console import ROOT
from harness import Skip, check, wait_until
from lock_clients import LockClient, available
from proxy import Proxy
from redis_port import Error, Wire, await_port, encode, redis_cluster, redis_server

CONTENDED_TTL_MS = 1500


def cut(node, others):
    node.proxy.cut_from([other.number for other in others])
    for other in others:
        other.proxy.cut_from([node.number])


def heal(cluster, loses):
    """`loses`: what was held back never arrives."""
    for node in cluster.nodes:
        if loses:
            node.proxy.drop()
    for node in cluster.nodes:
        node.proxy.heal()


def answer(wire, *command):
    """The first reply that is no error."""
    def attempt():
        reply = wire.ask(*command)
        return None if isinstance(reply, Error) else [reply]
    return wait_until(attempt, f"an answer to {command}")[0]


def second_grant_of_redis():
    """Whether the promoted replica grants the lock that the dead primary had acknowledged."""
    with redis_server() as replica_port, Wire(replica_port) as replica:
        with (redis_server("--repl-diskless-sync-delay", "0") as port, Wire(port) as primary,
              contextlib.closing(Proxy(port, lambda _: "replica")) as link):
            replica.ask("REPLICAOF", "127.0.0.1", link.port)
            wait_until(lambda: b"link_status:up" in replica.ask("INFO"), "the replica follows")
            primary.ask("SET", "earlier", "first", "NX", "EX", 600)
            wait_until(lambda: replica.ask("GET", "earlier"), "locks are replicated")
            link.cut_from(["replica"])
            check(primary.ask("SET", "lock", "first", "NX", "EX", 600) == "OK", "Redis: no lock")
        replica.ask("REPLICAOF", "NO", "ONE")  # leaving the block has killed the primary
        check(replica.ask("SET", "earlier", "second", "NX", "EX", 600) is None, "Redis lost all")
        return replica.ask("SET", "lock", "second", "NX", "EX", 600) == "OK"


def check_lagging_follower(cluster, key, is_alone):
    """`is_alone`: at first the follower that lacks the lock reaches nobody who has it."""
    leader, followers = cluster.leader(), cluster.followers()
    lagging = random.choice(followers)
    second = ("SET", key, "second", "NX", "EX", 600)
    with Wire(leader.redis_port) as wire:
        answer(wire, "GET", key)
        cut(lagging, [node for node in cluster.nodes if node is not lagging])
        before = leader.status()["applied_index"]
        answer(wire, "SET", key, "first", "NX", "EX", 600)
        check(answer(wire, "GET", key) == b"first", "Tenure: no lock")
        token = answer(wire, "TENURE.TOKEN", key, "first")
    leader.kill()
    check(lagging.status()["applied_index"] <= before, "the follower does not lag")
    with Wire(lagging.redis_port) as wire:
        if is_alone:
            reply = wire.ask(*second)
            check(isinstance(reply, Error), f"{key}: a follower answers alone: {reply!r}")
        heal(cluster, loses=True)
    for node in followers:
        with Wire(node.redis_port) as wire:
            check(answer(wire, *second) is None, f"{key} is granted a second time")
            check(answer(wire, "TENURE.TOKEN", key, "first") == token, f"{key} has changed")
    cluster.restart(leader)


@pytest.mark.rounds(2, long=100)
def case_redis_lost_lock(rounds):
    """A lock is acknowledged, then the primary is killed while its replica lags. Redis grants the
    lock a second time; Tenure does not."""
    twice = sum(second_grant_of_redis() for _ in range(rounds))
    check(twice == rounds, f"Redis lost {twice} of {rounds} locks: the replica did not lag")
    with redis_cluster(3, with_proxies=True) as cluster:
        for number in range(rounds):
            check_lagging_follower(cluster, f"lock-{number}", is_alone=number % 4 == 1)
    return f"granted twice: by Redis {twice} times, by Tenure never"


def check_frozen(cluster, key, frozen_s, loses):
    leader, (frozen, other) = cluster.leader(), cluster.followers()
    ttl_s = frozen_s + 3
    with Wire(frozen.redis_port) as caller, Wire(frozen.redis_port) as probe:
        answer(caller, "SET", f"{key}-first", "v", "NX", "EX", 1)  # a first write takes two trips
        cut(frozen, [leader])  # so that no answer comes before the node is frozen
        asked_s = time.monotonic()
        caller.socket.sendall(encode("SET", key, "mine", "NX", "EX", ttl_s))
        for _ in range(3):  # turns of its loop, in which it forwards
            probe.ask("PING")
        frozen.pause()
    heal(cluster, loses=False)
    with Wire(other.redis_port) as wire:
        wait_until(lambda: wire.ask("GET", key) == b"mine", "the caller sees its value")
        if loses:
            cut(frozen, [leader])
            heal(cluster, loses=True)
        time.sleep(frozen_s)
        frozen.resume()
        wait_until(lambda: wire.ask("SET", key, "other", "NX", "EX", 1) == "OK", "the lock expires")
    held_s = time.monotonic() - asked_s
    check(held_s >= 0.99 * ttl_s, f"{key}: a lock of {ttl_s} s was granted after {held_s:.2f} s")


@pytest.mark.silence
@pytest.mark.rounds(2, long=20)
def case_redis_frozen_node(rounds):
    """A node is frozen after it has forwarded SET NX. The caller leaves, and sees its value at
    another node. The first one wakes, before or after the command's deadline, with or without its
    link: nobody else gets the key before the TTL."""
    with redis_cluster(3, with_proxies=True) as cluster:
        ways = itertools.cycle([(3, True), (0, False), (3, False), (0, True)])
        for number in range(rounds):
            cluster.wait_ready()
            check_frozen(cluster, f"lock-{number}", *next(ways))
    return "no lock ended before its TTL"


def record(client, history, verb, key, value):
    """Calls the client, and notes for the checker what it has sent."""
    acquires = "set_or_expire" if "redislock" in client.name else "set"
    line = {"kind": "redis", "key": key, "value": value, "call_ns": time.monotonic_ns(),
            "op": {"acquire": acquires, "extend": "expire"}.get(verb, verb)}
    result = client.ask(verb, key, value, CONTENDED_TTL_MS)
    line["return_ns"] = time.monotonic_ns()
    if isinstance(result, Error):
        line["error"] = "UNAVAILABLE" if re.search("TRYAGAIN|refused", result) else "UNKNOWN"
        if line["error"] == "UNKNOWN" and verb == "acquire" and "redsync" in client.name:
            history.append({**line, "op": "release"})  # it cleans up after a failure
        time.sleep(0.2)
    else:
        line["outcome"] = "YES" if result else "NO"
        if result and verb == "token":
            line["token"] = result
    if verb in ("acquire", "extend"):
        line["ttl_ms"] = CONTENDED_TTL_MS
    history.append(line)
    return line.get("outcome") == "YES"


def contend(client, label, history, is_over):
    """Returns how often it held the lock. Now and then it lets the lock expire. Clients without a
    label share a second key, and all store the same value there."""
    key = "constant" if label is None else "wanted"
    held = 0
    for number in itertools.count():
        if is_over.wait(random.uniform(0.005, 0.05)):
            return held
        value = "1" if label is None else f"{label}-{number}"
        if record(client, history, "acquire", key, value):
            held += 1
            record(client, history, "token", key, value)
            if random.random() < 0.3:
                record(client, history, "extend", key, value)
            if random.random() < 0.99:
                record(client, history, "release", key, value)


class ScriptClient:
    """Locks by scripts that the node does not know. Answers as a LockClient does."""

    name = "scripts"
    MINE = "return redis.call('get', KEYS[1]) == ARGV[1] and "
    SCRIPTS = {
        "acquire": "return redis.call('setnx', KEYS[1], ARGV[1]) == 1 and "
                   "redis.call('pexpire', KEYS[1], ARGV[2])",
        "extend": MINE + "redis.call('pttl', KEYS[1]) > -1 and "
                         "redis.call('pexpire', KEYS[1], ARGV[2])",
        "release": MINE + "redis.call('del', KEYS[1])",
    }

    def __init__(self, port):
        self.port, self.wire = port, None

    def close(self):
        if self.wire:
            self.wire.close()
        self.wire = None

    def ask(self, verb, key, value, ttl_ms):
        try:
            if not self.wire:
                self.wire = Wire(self.port)
                self.wire.ask("SELECT", 1)  # the database of every LockClient
            reply = (self.wire.ask("TENURE.TOKEN", key, value) if verb == "token" else
                     self.wire.ask("EVAL", self.SCRIPTS[verb], 1, key, value, ttl_ms))
        except OSError as error:
            self.close()
            return Error(str(error))
        check(not isinstance(reply, Error) or reply.code in ("TRYAGAIN", "UNKNOWN"), f"{reply}")
        return int(reply) if isinstance(reply, bytes) else reply


def disturb(cluster, seconds):
    """Returns how many faults of each kind there were."""
    faults = collections.Counter()
    end_s = time.monotonic() + seconds
    for kind in itertools.cycle(["leaders killed", "leaders cut off", "links cut"]):
        time.sleep(random.uniform(1.0, 2.0))
        if time.monotonic() > end_s:
            return faults
        leader = cluster.leader()
        others = [node for node in cluster.nodes if node is not leader]
        faults[kind] += 1
        if kind == "leaders killed":
            leader.kill()
            time.sleep(random.uniform(0.2, 1.0))
            cluster.restart(leader)
        else:
            cut(leader, others if kind == "leaders cut off" else [random.choice(others)])
            time.sleep(random.uniform(0.5, 3.0))
            heal(cluster, loses=random.random() < 0.5)


def build_checker():
    built = subprocess.run([os.path.join(ROOT, "tests/checker/build")], capture_output=True,
                           text=True, check=False)
    if built.returncode == 77:
        raise Skip(built.stderr.strip().removeprefix("skipped: "))
    check(built.returncode == 0, built.stderr)
    return built.stdout.strip()


@pytest.mark.rounds(6, long=180)
@pytest.mark.timeout(600)
def case_redis_contention(seconds):
    """Python, Go and scripts contend for keys while leaders are killed and links cut. The checker
    finds the history linearizable: holders never overlap, and tokens rise."""
    checker, history, is_over = build_checker(), [], threading.Event()
    in_go = available(["newer redsync", "newer redislock", "older redsync", "older redislock"])
    names = available(["redis-py"]) * 3 + (in_go * 2)[:3]
    with redis_cluster(3, with_proxies=True) as cluster, contextlib.ExitStack() as stack:
        for node in cluster.nodes:
            await_port(node.redis_port)
        clients = [stack.enter_context(LockClient(name, node.redis_port, resends=False))
                   for name, node in zip(names, cluster.nodes * 2)]
        clients += [stack.enter_context(contextlib.closing(ScriptClient(node.redis_port)))
                    for node in cluster.nodes * 2]
        labels = [*range(len(clients) - 3), None, None, None]
        with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
            try:
                runs = [pool.submit(contend, client, label, history, is_over)
                        for label, client in zip(labels, clients)]
                faults = disturb(cluster, seconds)
            finally:
                is_over.set()
        held = [run.result() for run in runs]
        check(all(sum(held[at:at + 3]) for at in range(0, len(held), 3)),
              f"grants to {names} and scripts: {held}")
        path = os.path.join(cluster.folder, "history")
        with open(path, "w", encoding="utf-8") as file:
            file.writelines(json.dumps(line) + "\n" for line in history)
        judged = subprocess.run([checker, path], capture_output=True, text=True, check=False)
        check(judged.returncode == 0, f"exit {judged.returncode}: {judged.stdout}{judged.stderr}")
        cluster.digests()
    unknown = sum(line.get("error") == "UNKNOWN" for line in history)
    return (f"{len(history)} commands ({unknown} unknown) and {sum(held)} grants are linearizable; "
            + ", ".join(f"{count} {kind}" for kind, count in faults.items()))
