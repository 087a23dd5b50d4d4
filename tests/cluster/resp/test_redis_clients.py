"""Real lock clients on the Redis port: they see what they see on Redis, and fail loudly."""
import collections
import concurrent.futures
import contextlib
import hashlib
import os
import re
import shutil
import socketserver
import subprocess
import sys
import threading

import pytest

from console import ROOT
from harness import Skip, check, wait_until
from lock_clients import NAMES, WRAPPERS, LockClient, available, go_program
from lock_replays import compare_replays
from manual_pages import follow_tour
from redis_port import Error, Wire, await_port, is_error, redis_cluster, redis_server

MINUTE_MS = 60_000
PASSWORD = "a-password-for-these-locks"
NO_QUORUM = "TRYAGAIN|UNKNOWN|deadline exceeded|timeout"  # a Go caller's context may end first

# `tests/deerflow/run --redis port` and `--redis server` compare these; they need a checkout.
DEERFLOW_DIGESTS = {"48111cded9ef1f6ecd1e35ab865a7984a4075199",
                    "aa85cd897a8c7c71826d2b22614c3ebc17cf8d38",
                    "4d4e5f261bfcf2109d8d1270252ba6dd00910a1a",
                    "55bcc76108f995f56739d6472af8ad5d13ec928c"}


class Tee(socketserver.ThreadingTCPServer):
    """Sends each command of a client to Redis and to Tenure, and compares the replies' bytes."""

    def __init__(self, real_port, our_port):
        super().__init__(("127.0.0.1", 0), None)
        self.ports = real_port, our_port
        self.port = self.server_address[1]
        self.differences = []
        self.replies = collections.defaultdict(set)  # of each script, by digest
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def finish_request(self, request, client_address):
        with (Wire(self.ports[0]) as real, Wire(self.ports[1]) as ours,
              request.makefile("rb") as file, contextlib.suppress(ConnectionError)):
            while head := file.readline():
                command = [file.read(int(file.readline()[1:]) + 2)[:-2]
                           for _ in range(int(head[1:]))]
                self.compare(real, ours, command)
                request.sendall(real.last_bytes)

    def compare(self, real, ours, command):
        name = command[0].upper()
        wanted = real.ask(*command)
        if is_error(wanted, "NOSCRIPT"):  # Tenure knows these digests without their text
            return
        got = ours.ask(*command)
        are_ttls = all(isinstance(reply, int) and reply > 1 for reply in (wanted, got))
        same = abs(wanted - got) < MINUTE_MS / 2 if are_ttls else real.last_bytes == ours.last_bytes
        if not same and name not in (b"HELLO", b"CLIENT"):  # those tell who the server is
            self.differences.append((command, wanted, got))
        if name in (b"EVAL", b"EVALSHA"):
            script = command[1]
            digest = hashlib.sha1(script).hexdigest() if name == b"EVAL" else script.decode()
            self.replies[digest].add("TTL" if are_ttls else wanted)


def story_of(name):
    """Steps (verb, value, minutes, result, the key's value and minutes afterwards). Each verb meets
    the key as its own, as another's, and absent."""
    name = {"django-redis": "redis-py", "Predis": "Laravel"}.get(name, name)
    extensions = {"redis-py": ["extend", "add"], "Laravel": []}.get(name, ["extend"])
    steps = [("acquire", "a", 10, True, ("a", 10)), ("acquire", "b", 20, False, ("a", 10)),
             ("owned", "a", 10, True, ("a", 10))]
    steps += [(verb, "a", 5, True, ("a", 10 if verb == "add" else 5)) for verb in extensions]
    steps += [("release", "a", 10, True, None)]
    refused = [*extensions, "owned", "release"]
    steps += [(verb, "a", 30, False, None) for verb in refused]
    steps += [("acquire", "b", 20, True, ("b", 20))]
    steps += [(verb, "a", 30, False, ("b", 20)) for verb in refused]
    if "redsync" not in name:  # which releases its value when it is refused
        reenters = "redislock" in name
        steps += [("acquire", "b", 7, reenters, ("b", 7 if reenters else 20))]
    if name == "newer redsync":
        steps += [("extend_or_acquire", "a", 3, False, ("b", 20)),
                  ("extend_or_acquire", "b", 4, True, ("b", 4)), ("release", "b", 4, True, None),
                  ("extend_or_acquire", "b", 6, True, ("b", 6))]
    return steps + [("force_release" if name == "Laravel" else "release", "b", 1, True, None)]


def play_story(name, port, seen_at):
    with LockClient(name, port) as client, contextlib.ExitStack() as stack:
        wires = [stack.enter_context(Wire(other)) for other in seen_at]
        for wire in wires:
            wire.ask("SELECT", 1)
        for number, (verb, value, minutes, wanted, after) in enumerate(story_of(name)):
            where = f"{name}, port {port}, step {number} ({verb} {value})"
            result = client.ask(verb, "story", value, minutes * MINUTE_MS)
            check(result is wanted, f"{where}: {result!r}")
            for wire in wires:
                held = wire.ask("GET", "story")
                state = held and (held.decode(), round(wire.ask("PTTL", "story") / MINUTE_MS))
                check(state == after, f"{where} leaves {state}")


def check_cache_add(name, port):
    """Programs also lock with their cache's `add`."""
    with LockClient(name, port) as client, Wire(port) as wire:
        results = [client.ask("cache_add", name, value, 10 * MINUTE_MS) for value in "ab"]
        check(results == [True, False], f"{name}, port {port}: add: {results}")
        touches = name == "django-redis"
        check(not touches or client.ask("cache_touch", name, "a", 20 * MINUTE_MS) is True, "touch")
        wire.ask("SELECT", 1)
        check(round(wire.ask("PTTL", name) / MINUTE_MS) == (20 if touches else 10), f"{name}: TTL")


def check_token(name, port):
    with LockClient(name, port) as client:
        check(client.ask("acquire", "fenced", "a", 1000) is True, f"{name}: acquire")
        wait_until(lambda: client.ask("acquire", "fenced", "b") is True, "the lock expires")
        token = client.ask("token", "fenced", "b")
        check(client.ask("token", "fenced", "a") is False, f"{name}: a token of an expired lock")
        check(client.ask("release", "fenced", "b") is True, f"{name}: release")
    return token


@pytest.mark.rounds(1, long=10)
@pytest.mark.timeout(600)
def case_redis_clients(rounds):
    """Each client's story on Redis, on Tenure, and on both at once with equal replies. The node
    knows no script but those that are compared so."""
    found = available(NAMES + WRAPPERS)
    names, wrappers = ([name for name in found if name in group] for group in (NAMES, WRAPPERS))
    with redis_server() as real, redis_cluster(3) as cluster:
        ours = cluster.followers()[0].redis_port
        await_port(ours)
        with Tee(real, ours) as tee:
            for name in names * rounds:
                play_story(name, tee.port, [real])
                check(not tee.differences, f"{name}: (command, Redis, Tenure) {tee.differences}")
                play_story(name, ours, [ours])
        for port in (real, ours):
            for name in wrappers:
                play_story(name, port, [port])
            for name in {"Laravel", *WRAPPERS} & {*names, *wrappers}:
                check_cache_add(name, port)
        replayed = compare_replays(real, ours)
        tokens = [check_token(name, ours) for name in names]
        check(tokens == sorted(set(tokens)) and all(token > 1 for token in tokens), f"{tokens}")
    if len(names) < len(NAMES):
        raise Skip(f"{', '.join(names)} passed; the table of digests needs all clients")
    with open(os.path.join(ROOT, "node/api/resp/scripts.c"), encoding="utf-8") as source:
        known = set(re.findall(r'"([0-9a-f]{40})"', source.read()))
    compared = {digest for digest, replies in tee.replies.items() if len(replies) > 1}
    check(known == compared | DEERFLOW_DIGESTS,
          f"in the table or compared, but not both: {known ^ (compared | DEERFLOW_DIGESTS)}")
    return f"{len(found)} clients run and {replayed} replayed; {len(compared)} digests compared"


def expect_error(client, pattern, *order):
    result = client.ask(*order)
    check(isinstance(result, Error) and re.search(pattern, result),
          f"{client.name}: {order}: {result!r}")


def check_refusals(name, port):
    key = name.replace(" ", "-")
    with LockClient(name, port, PASSWORD) as client:
        # redsync gives a command a part of the TTL, and so sends none.
        no_ttl = "deadline exceeded" if "redsync" in name else "INVALID.*(TTL|SECONDS)"
        expect_error(client, no_ttl, "acquire", key, "a", 0)
        expect_error(client, "INVALID.*24 h", "acquire", key, "a", 25 * 60 * MINUTE_MS)
        check(client.ask("acquire", key, "a") is True, f"{name}: a refusal left a lock")
        expect_error(client, "INVALID.*24 h", "acquire", key, "b", 25 * 60 * MINUTE_MS)
        if name != "Laravel":
            expect_error(client, "INVALID.*24 h", "extend", key, "a", 25 * 60 * MINUTE_MS)
        expect_error(client, "INVALID.*one key", "delete_two", key, "other")
        expect_error(client, "INVALID", "hash_script", key, "a")
        if "redislock" in name:
            check(client.ask("acquire_with_metadata", key, "a") is True, f"{name}: metadata")
        if name == "newer redislock":
            expect_error(client, "INVALID.*one key", "acquire_two", "one", "other")
        check(client.ask("owned", key, "a") is True, f"{name}: a refusal ended the lock")
    for password in ("wrong", None):
        with LockClient(name, port, password) as client:
            expect_error(client, "WRONGPASS|NOAUTH|[Aa]uthentication|invalid username",
                         "acquire", key, "b")


def check_no_quorum(cluster, names):
    """Each call has a client of its own, so that they all wait at once."""
    port, followers = cluster.leader().redis_port, cluster.followers()
    with contextlib.ExitStack() as stack:
        calls = []
        for name in names:
            for verb, value in (("acquire", "b"), ("owned", "a"), ("release", "a")):
                client = stack.enter_context(LockClient(name, port, PASSWORD))
                key = f"key-{len(calls)}"
                check(client.ask("acquire", key, "a") is True, f"{name}: acquire")
                calls.append((client, NO_QUORUM, verb, key, value))
        for node in followers:
            node.kill()
        with concurrent.futures.ThreadPoolExecutor(len(calls)) as pool:
            list(pool.map(lambda call: expect_error(*call), calls))


@pytest.mark.rounds(1, long=5)
@pytest.mark.timeout(600)
def case_redis_client_errors(rounds):
    """No TTL, 25 h, two keys, a script on a hash, a wrong password, no quorum: each client raises,
    and none says that the lock is held."""
    names = available()
    for _ in range(rounds):
        cluster = redis_cluster(3)
        path = os.path.join(cluster.folder, "password")
        with open(path, "w", encoding="ascii") as file:
            file.write(PASSWORD)
        cluster.options += ["--redis-password-file", path]
        with cluster:
            port = cluster.followers()[0].redis_port
            with Wire(port) as wire:
                wire.ask("AUTH", PASSWORD)
                wait_until(lambda: wire.ask("EXISTS", "nothing") == 0, "the Redis port serves")
            for name in names:
                check_refusals(name, port)
            check_no_quorum(cluster, names)
    return f"{len(names)} clients raised every time"


@pytest.mark.quick
@pytest.mark.slow
def case_manual_redis():
    """The page's tour, and its program that gets a fencing token."""
    if not shutil.which("redis-cli"):
        raise Skip("no redis-cli; `scripts/setup` installs it")
    count = follow_tour("docs/redis.md", "build/locks")
    with open(os.path.join(ROOT, "docs/redis.md"), encoding="utf-8") as page:
        program = re.search(r"```python\n([^`]*TENURE.TOKEN[^`]*)```", page.read())[1]
    with redis_cluster(1) as cluster:
        port = cluster.nodes[0].redis_port
        await_port(port)
        check(":6379/" in program, "the program names another port")
        program = program.replace(":6379/", f":{port}/").replace(":PASSWORD@", "")
        tokens = [int(subprocess.check_output([sys.executable, "-c", program])) for _ in range(2)]
    check(tokens[0] < tokens[1], f"tokens {tokens}")
    return f"{count} commands and one program"


@pytest.mark.pure
@pytest.mark.timeout(1500)
@pytest.mark.parametrize("age", ["older", "newer"])
def case_redis_clients_compile(age):
    """Fills Go's cache. Otherwise each real test that needs these clients compiles them at once."""
    go_program(age)
