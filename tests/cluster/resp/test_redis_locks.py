"""Locks through the Redis port: what it answers, beside a real Redis and on every kind of node."""
import asyncio
import concurrent.futures
import hashlib
import importlib
import random
import threading
import time

import pytest

from harness import Skip, check, check_time, wait_until
from redis_port import Error, Wire, await_port, encode, is_error, redis_cluster, redis_server

MINE = "local held = redis.call('GET', KEYS[1]); local mine = held == ARGV[1]\n"
DELETE = "redis.call('DEL', KEYS[1])"
EXPIRE = "redis.call('PEXPIRE', KEYS[1], ARGV[2])"
OK = "redis.status_reply('OK')"

# What each row of --redis-scripts means, in Lua, and its arguments behind the value.
ROWS = {
    "release": (f"{MINE}return mine and {DELETE} or 0", ""),
    "release-signed": (f"{MINE}return mine and {DELETE} or held and 0 or -1", ""),
    "release-ok": (f"{MINE}return mine and {DELETE} and {OK}", ""),
    "expire": (f"{MINE}return mine and {EXPIRE} or 0", "t"),
    "expire-signed": (f"{MINE}return mine and {EXPIRE} or held and 0 or -1", "t"),
    "expire-ok": (f"{MINE}return mine and {EXPIRE} and {OK}", "t"),
    "extend": (f"{MINE}local base = ARGV[3] == '0' and redis.call('PTTL', KEYS[1]) or 0\n"
               "return mine and redis.call('PEXPIRE', KEYS[1], base + ARGV[2]) or 0", "ts"),
    "obtain": (f"{MINE}if held and not mine then return 0 end\n"
               "redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2]); return 1", "t"),
    "obtain-ok": (f"{MINE}return (mine or not held) and "
                  "redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[3])", "nt"),
    "pttl": (f"{MINE}return mine and redis.call('PTTL', KEYS[1])", ""),
    "pttl-signed": (f"{MINE}return mine and redis.call('PTTL', KEYS[1]) or -3", ""),
}
KEYS = ["a", "b:1", "b:2", "b:[3]", "é", "k" * 512]
VALUES = [b"1", b"two", b"", b"#", b"\0\xff\r\n", b"v" * 255, b"w" * 1024, b"w" * 1023 + b"x"]
PATTERNS = ["*", "b:*", "?", "*:[12]", "b:[^1]*", "b:\\[*", "[a-c]*", "[c-a]", "*k", "é", "??", "",
            b"\xc3?", "b:[1", "**2"]
SLACK_MS = 30_000  # between the two clocks; TTLs differ by more


def digest(script):
    return hashlib.sha1(script.encode()).hexdigest()


SCRIPTS_OPTION = ["--redis-scripts", ",".join(f"{digest(ROWS[row][0])}={row}" for row in ROWS)]


def expect(wire, wanted, *words):
    reply = wire.ask(*words)
    check(reply == wanted and isinstance(reply, Error) == isinstance(wanted, Error),
          f"{str(words)[:200]}: {reply!r}, expected {wanted!r}")


def expect_error(wire, code, part, *words):
    reply = wire.ask(*words)
    check(is_error(reply, code) and part in reply, f"{str(words)[:200]}: {reply!r}")


def scan_all(wire, *options):
    """(keys, pages)."""
    keys, cursor, pages = [], b"0", 0
    while cursor != b"0" or not pages:
        cursor, page = wire.ask("SCAN", cursor, *options)
        keys += page
        pages += 1
    return keys, pages


def check_mapping(node, wire):
    expect(wire, "OK", "SELECT", 15)
    expect(wire, "OK", "SET", "job", "mine", "NX", "EX", 86400)
    expect(wire, "OK", "SET", "odd", b"\xff", "PX", 60000, "NX")
    token = wire.ask("TENURE.TOKEN", "job", "mine")
    expect(wire, None, "TENURE.TOKEN", "job", "other")
    _, listed = node.cluster.cli_json(node, "list", "--namespace", "redis:15")
    hashed = "#" + hashlib.sha256(b"\xff").hexdigest()
    owners = [(lease["key"], lease["owner"]) for lease in listed["leases"]]
    check(owners == [("job", "mine"), ("odd", hashed)], f"the native view: {listed}")
    check(int(token) == int(listed["leases"][0]["token"]), f"token {token} in {listed}")
    expect_error(wire, "INVALID", "24 h", "EVAL", ROWS["extend"][0], 1, "job", "mine", 60000, 0)
    expect(wire, 1, "EVAL", ROWS["expire"][0], 1, "job", "mine", 1000)
    expect(wire, token, "TENURE.TOKEN", "job", "mine")
    expect(wire, 1, "DEL", "job")
    expect(wire, "OK", "SET", "job", "mine", "NX", "PX", 60000)
    check(int(wire.ask("TENURE.TOKEN", "job", "mine")) > int(token), "the token did not rise")
    expect(wire, "OK", "SET", "brief", "v", "NX", "PX", 1)
    wait_until(lambda: wire.ask("PTTL", "brief") == -2, "a lock of 1 ms ends")


def check_scan(wire, other):
    for connection in (wire, other):
        expect(connection, "OK", "SELECT", 3)
    names = [b"key:%03d" % number for number in range(25)]
    wire.socket.sendall(b"".join(encode("SET", name, "v", "NX", "EX", 60) for name in names))
    check([wire.reply() for _ in names] == ["OK"] * 25, "pipelined SET NX")
    check(scan_all(wire, "COUNT", 10) == (names, 3), "three pages")
    cursor, _ = wire.ask("SCAN", 0, "COUNT", 20)
    for _ in range(2):
        expect(other, [b"0", names[20:]], "SCAN", cursor)
    expect_error(wire, "INVALID", "cursor", "SCAN", 12345)


def check_any_cut(port):
    """The same replies for commands in one piece, and in two at every byte."""
    commands = [("SET", "cut", "v", "NX", "EX", 60), ("GET", "cut"), ("NOPE",), ("DEL", "cut")]
    stream = b"".join(encode(*command) for command in commands) + b"PING\r\n"
    with Wire(port) as wire, Wire(port) as other:
        for at in range(len(stream)):
            wire.socket.sendall(stream[:at])
            other.ask("PING")  # by now the node has read the first piece
            wire.socket.sendall(stream[at:])
            replies = [wire.reply() for _ in range(5)]
            check(is_error(replies.pop(2), "ERR") and replies == ["OK", b"v", 1, "PONG"],
                  f"cut at {at}: {replies}")
    return len(stream)


@pytest.mark.quick
@pytest.mark.rounds(1, long=5)
@pytest.mark.slow
def case_redis_port(rounds):
    """One node: the mapping to leases, SCAN, any cut of the stream, metrics, and a clean stop."""
    for _ in range(rounds):
        with redis_cluster(1, SCRIPTS_OPTION) as cluster:
            node = cluster.nodes[0]
            await_port(node.redis_port)
            cuts = check_any_cut(node.redis_port)
            with Wire(node.redis_port) as wire, Wire(node.redis_port) as other, node.api() as api:
                check_mapping(node, wire)
                check_scan(wire, other)
                metrics = api.result("metrics")["fields"]
                check(metrics["tenure_redis_connections"] == 2
                      and metrics["tenure_redis_commands_total"] > 6 * cuts
                      and metrics["tenure_redis_errors_total"] >= cuts + 2, f"{metrics}")
                check(node.status()["redis_address"] == f"127.0.0.1:{node.redis_port}", "status")
                other.socket.sendall(b"*2\r\n$3\r\nGET")
                check(node.stop() == 0, "exit code")
                check(wire.rest() == b"", "the connection outlives the node")
    return f"the same replies at {cuts} cuts"


def random_command(dice):
    key = dice.choice(KEYS[:dice.choice((1, 2, 6))])
    usual = VALUES[KEYS.index(key) * 4 % 7]  # so that scripts often meet their own lock
    value = usual if dice.random() < 0.6 else dice.choice(VALUES)
    ttl_ms = dice.randrange(1, 6) * 600_000
    kind = dice.choice(["set"] * 4 + ["script"] * 8 + ["read"] * 4 + ["del", "scan", "other"])
    if kind == "set":
        options = [["nx"], dice.choice([["PX", ttl_ms], ["Ex", ttl_ms // 1000]])]
        dice.shuffle(options)
        return ["SET", key, value, *options[0], *options[1]]
    if kind == "script":
        script, letters = ROWS[dice.choice(list(ROWS))]
        if "n" in letters:
            value = dice.choice(VALUES[:2])
        more = {"t": ttl_ms, "s": dice.randrange(2), "n": len(value)}
        head = dice.choice([["EVAL", script], ["EVALSHA", digest(script)],
                            ["evalsha", digest(script).upper()]])
        return [*head, 1, key, value, *(more[letter] for letter in letters)]
    if kind == "read":
        return [dice.choice(["GET", "EXISTS", "PTTL", "TTL"]), key]
    if kind == "scan":
        return ["SCAN", "MATCH", dice.choice(PATTERNS), "COUNT", dice.randrange(1, 9)]
    script = ROWS["release"][0]
    return ["DEL", key] if kind == "del" else dice.choice([
        ["SELECT", dice.choice([0, 0, 0, 15, 16])], ["HELLO", dice.randrange(2, 5)], ["PING"],
        ["PING", value], ["PING", 1, 2], ["CLIENT", "SETNAME", dice.choice(["n", "a b"])],
        ["AUTH", "x"], ["AUTH", dice.choice(["default", "who"]), "x"], ["SCRIPT", "LOAD", script],
        ["SCRIPT", "EXISTS", digest(script), "0" * 40], ["EVALSHA", "0" * 40, 1, key, value]])


def random_commands(dice, count):
    """A script's reply does not say what it did to the TTL, so that is read behind each."""
    commands = []
    for _ in range(count):
        commands.append(random_command(dice))
        if commands[-1][0].upper().startswith("EVAL"):
            commands.append(["PTTL", commands[-1][3]])
    return commands


def answer_of(wire, command):
    """The reply's bytes, without what may differ: the order of keys, who the server is."""
    if command[0] == "SCAN":
        return sorted(set(scan_all(wire, *command[1:])[0]))
    reply = wire.ask(*command)
    if command[0] == "HELLO" and not isinstance(reply, Error):
        fields = reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2]))
        return type(reply), {**fields, b"id": None, b"version": None}
    return reply if isinstance(reply, int) and reply > 1 else wire.last_bytes


@pytest.mark.rounds(3, long=200)
def case_redis_same(rounds):
    """Random commands give the same bytes on Redis and, taking turns, at three nodes."""
    seed = random.randrange(1 << 32)
    count = 0
    with redis_server() as real_port, redis_cluster(3, SCRIPTS_OPTION) as cluster:
        for number in range(rounds):
            dice = random.Random(f"{seed}/{number}")
            port = cluster.nodes[number % 3].redis_port
            await_port(port)
            with Wire(real_port) as real, Wire(port) as ours:
                start = [["SCRIPT", "LOAD", script] for script, _ in ROWS.values()]
                for database in (15, 0):
                    start += [["SELECT", database], *(["DEL", key] for key in KEYS)]
                for command in start + random_commands(dice, 400):
                    wanted, got = answer_of(real, command), answer_of(ours, command)
                    count += 1
                    if isinstance(wanted, int) and isinstance(got, int):
                        unit_ms = 1000 if command[0] == "TTL" else 1
                        got = wanted if abs(got - wanted) * unit_ms < SLACK_MS else got
                    check(got == wanted, f"seed {seed}/{number}: {str(command)[:300]}: "
                                         f"Redis {wanted!r}, Tenure {got!r}")
    return f"{count} equal replies"


async def story_of_redis_py(client):
    """What a program sees of `Lock`; the same text serves the sync and the asyncio client."""
    errors = importlib.import_module("redis.exceptions")
    seen = []

    async def note(call, *arguments, **keywords):
        try:
            result = call(*arguments, **keywords)
            seen.append(await result if asyncio.iscoroutine(result) else result)
        except errors.LockError as error:
            seen.append(type(error).__name__)

    async def note_minutes_left():
        await note(client.pttl, "story")
        seen[-1] = round(seen[-1] / 60_000)

    first, second = client.lock("story", timeout=600), client.lock("story", timeout=0.05)
    await note(first.acquire)
    await note(second.acquire, blocking_timeout=0.25)
    for call in (first.owned, second.owned, second.locked):
        await note(call)
    for call, arguments in ((first.extend, [300]), (first.extend, [120, True]),
                            (first.reacquire, [])):
        await note(call, *arguments)
        await note_minutes_left()
    await note(first.release)
    await note(second.acquire, blocking=False)
    await note(first.acquire, blocking_timeout=10)  # when the second one's has expired
    for call, arguments in ((second.extend, [1]), (second.reacquire, []), (second.release, []),
                            (first.release, []), (first.locked, [])):
        await note(call, *arguments)
    await note(client.connection_pool.disconnect)
    return seen


@pytest.mark.rounds(1, long=10)
def case_redis_py(rounds):
    """redis-py's Lock, sync and asyncio, sees the same on Redis and on Tenure."""
    try:
        modules = [importlib.import_module(name) for name in ("redis", "redis.asyncio")]
    except ImportError as error:
        raise Skip(f"no redis-py ({error}); `scripts/setup` installs it") from error
    lost = "LockNotOwnedError"
    wanted = [True, False, True, False, True, True, 15, True, 2, True, 10, None, True, True,
              lost, lost, lost, None, False, None]
    with redis_server() as real_port, redis_cluster(3) as cluster:
        ours = cluster.followers()[0].redis_port
        await_port(ours)
        for module in modules * rounds:
            for port in (real_port, ours):
                client = module.Redis.from_url(f"redis://127.0.0.1:{port}/2")
                seen = asyncio.run(story_of_redis_py(client))
                check(seen == wanted, f"{module.__name__} at port {port}: {seen}")
        client = modules[0].Redis.from_url(f"redis://127.0.0.1:{ours}")
        try:
            check(False, f"a lock without a TTL: {client.lock('story').acquire(blocking=False)}")
        except modules[0].ResponseError as error:
            check("timeout=" in str(error), f"the error does not say what to set: {error}")
    return f"redis-py {modules[0].__version__}: {len(wanted)} equal results, sync and asyncio"


def add_node(cluster, node, *options):
    code, out, err = cluster.cli(cluster.nodes[0], "cluster", "invite",
                                 *(option for option in options if option == "--ephemeral"))
    check(code == 0, f"cluster invite: {out}{err}")
    node.options += options
    node.start(join=next(word for word in out.split() if word.startswith("tenure-join-")))
    cluster.wait_ready([node])


def contend(wires, key):
    """All at once, with the same value; returns the replies."""
    barrier = threading.Barrier(len(wires))

    def acquire(wire):
        barrier.wait()
        return wire.ask("SET", key, "1", "NX", "EX", 600)
    with concurrent.futures.ThreadPoolExecutor(len(wires)) as pool:
        return list(pool.map(acquire, wires))


def check_polling(cluster, wires):
    """Polling neither prolongs a lock, nor changes its token, nor writes the log."""
    check(contend(wires, "polled").count("OK") == 1, "one winner")
    token, left_ms = wires[0].ask("TENURE.TOKEN", "polled", "1"), wires[0].ask("PTTL", "polled")
    leader = cluster.leader()
    began_s, before = time.monotonic(), leader.status()["applied_index"]
    for wire in wires * 20:
        expect(wire, None, "SET", "polled", "1", "NX", "EX", 6000)
    entries = leader.status()["applied_index"] - before
    stamps = 20 * (time.monotonic() - began_s)  # one a tick, at most
    check(entries <= stamps + 2, f"{entries} entries for {20 * len(wires)} refusals")
    check(wires[0].ask("PTTL", "polled") <= left_ms, "polling prolonged the lock")
    expect(wires[0], token, "TENURE.TOKEN", "polled", "1")


@pytest.mark.rounds(10, long=500)
def case_redis_one_winner(rounds):
    """Sixteen callers SET NX one value, at three voters and then also at a spare and an ephemeral
    node: one gets it."""
    with redis_cluster(5, ready=False) as cluster:
        cluster.start(cluster.nodes[:3])
        add_node(cluster, cluster.nodes[3], "--no-vote")
        add_node(cluster, cluster.nodes[4], "--ephemeral")
        for node in cluster.nodes:
            await_port(node.redis_port)
        for count in (3, 5):
            wires = [Wire(cluster.nodes[at % count].redis_port) for at in range(16)]
            for number in range(rounds):
                replies = contend(wires, "wanted")
                check(replies.count("OK") == 1 and replies.count(None) == 15, f"{replies}")
                check(scan_all(wires[number % 16], "MATCH", "w*")[0] == [b"wanted"], "SCAN")
                expect(wires[number % 16], b"1", "GET", "wanted")
                expect(wires[(number + 1) % 16], 1, "DEL", "wanted")
            check_polling(cluster, wires)
            expect(wires[count - 1], 1, "DEL", "polled")
            for wire in wires:
                wire.close()
    return f"one winner of 16 in each of {2 * rounds} contests"


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=5)
def case_redis_no_quorum(rounds):
    """Without a quorum every lock command fails in time, none as nil or 0, and the connection
    stays."""
    commands = [("SET", "k", "v", "NX", "EX", 60), ("SET", "held", "v", "NX", "EX", 60),
                ("GET", "k"), ("EXISTS", "k"), ("PTTL", "k"), ("DEL", "held"), ("SCAN", 0),
                ("TENURE.TOKEN", "k", "v"), ("EVAL", ROWS["release"][0], 1, "held", "other"),
                ("EVAL", ROWS["obtain-ok"][0], 1, "free", "v", 1, 60000)]
    codes = set()
    for _ in range(rounds):
        with redis_cluster(3, SCRIPTS_OPTION) as cluster:
            leader, followers = cluster.leader(), cluster.followers()
            await_port(leader.redis_port)
            wires = [Wire(leader.redis_port) for _ in commands]
            expect(wires[0], "OK", "SET", "held", "v", "NX", "EX", 60)
            for node in followers:
                node.pause()
            began_s = time.monotonic()
            for wire, command in zip(wires, commands):
                wire.socket.sendall(encode(*command))
            for wire, command in zip(wires, commands):
                reply = wire.reply()
                check(is_error(reply, "TRYAGAIN") or is_error(reply, "UNKNOWN"),
                      f"{command}: {reply!r}")
                codes.add(reply.code)
                expect(wire, "PONG", "PING")
                wire.close()
            check_time(time.monotonic() - began_s < 3.0, "clients give up after 3 s")
    check(codes == {"TRYAGAIN", "UNKNOWN"}, f"{codes}")
    return f"{len(commands)} commands failed with TRYAGAIN or UNKNOWN"
