"""Commands, transactions and scripts on one key through the Redis port, beside a real Redis."""
import concurrent.futures
import random
import re
import time

import pytest

from harness import check, check_time
from node_reports import metric
from redis_port import Error, Wire, await_port, is_error, redis_cluster, redis_server

KEYS = [b"lock", b"", b"\0\xff\r\n", b"line\none", "é".encode() * 400, b"k" * 5000]
VALUES = [b"mine", b"theirs", b"", b"41", b"-9223372036854775808", b"007", b"\0\xff"]
STEP_S = 100  # between any two TTLs of a case, so that the time which it takes does not show


class Commands:
    """Draws the commands of one case. A few are malformed, and few leave a key without a TTL."""

    def __init__(self, rng, key):
        self.rng, self.key = rng, key
        self.seconds = rng.sample(range(STEP_S, 86000, STEP_S), 200)

    def time(self, unit):
        seconds = self.seconds.pop() if self.rng.random() > 0.1 else self.rng.choice([0, -1])
        if self.rng.random() < 0.02:
            return self.rng.choice(["1.5", "", "+1", "9223372036854775807"])
        if unit.endswith("AT"):
            seconds += int(time.time()) - (0 if seconds > 0 else 5)
        return seconds * (1000 if unit.startswith("P") else 1)

    def timed(self):
        unit = self.rng.choice(["PX", "EX", "PXAT", "EXAT"])
        return [unit, self.time(unit)]

    def some(self, *words):
        return [word for word in words if self.rng.random() < 0.25]

    def draw(self):
        rng, key, value = self.rng, self.key, self.rng.choice(VALUES)
        expire = rng.choice(["PEXPIRE", "EXPIRE", "PEXPIREAT", "EXPIREAT"])
        return rng.choice([
            ["SET", key, value, *self.some("NX", "XX", "GET"), *self.timed()],
            ["SET", key, value, *self.timed(), *self.some("nx", "xx", "get", "KEEPTTL", "SOON")],
            ["SET", key, value, "XX", "KEEPTTL"],
            [expire, key, self.time(expire), *self.some("NX", "XX", "GT", "LT")],
            ["SETEX", key, self.time("EX"), value], ["PSETEX", key, self.time("PX"), value],
            ["GETEX", key, *self.timed()], ["GETDEL", key], ["DEL", key], ["UNLINK", key],
            ["GET", key], ["MGET", key, key], ["EXISTS", key], ["STRLEN", key], ["TYPE", key],
            ["PTTL", key], ["TTL", key], ["ECHO", value],
            ["GETRANGE", key, rng.randint(-8, 8), rng.randint(-8, 8)]])

    def draw_pair(self):
        """A command that may leave no TTL, and mostly one that sets it."""
        rng, key, value = self.rng, self.key, self.rng.choice(VALUES)
        first = rng.choice([
            ["SETNX", key, value], ["SET", key, value], ["GETSET", key, value], ["PERSIST", key],
            ["MSET", key, value], ["MSETNX", key, value], ["APPEND", key, value], ["INCR", key],
            ["DECRBY", key, rng.choice([3, -3, "x"])], ["GETEX", key, "PERSIST"]])
        return [first, ["PEXPIRE", key, self.time("PX")]]

    def draw_queue(self):
        return [command for _ in range(self.rng.randint(0, 4)) for command in
                (self.draw_pair() if self.rng.random() < 0.3 else [self.draw()])]

    def draw_script(self):
        """An EVAL with branches on what its commands return. Some fail after they have written."""
        rng, arguments = self.rng, [self.rng.choice(VALUES)]
        keys = rng.choice([[self.key], [self.key], ["unused", self.key], []])

        def word(value):
            if value is self.key and keys:
                return f"KEYS[{len(keys)}]"
            if isinstance(value, int) and rng.random() < 0.5:
                return str(value)
            if value not in arguments:
                arguments.append(value)
            return f"ARGV[{arguments.index(value) + 1}]"

        def call(command):
            text = f"redis.{rng.choice(['call', 'pcall'])}({', '.join(map(word, command))})"
            unit = {"PTTL": 1000 * STEP_S, "TTL": STEP_S}.get(command[0])
            return f"r[#r + 1] = {f'math.floor({text} / {unit} + 0.5)' if unit else text}"

        def block():
            commands = self.draw_pair() if rng.random() < 0.2 else [self.draw()]
            return "\n".join(map(call, commands))

        lines = ["local r = {}", *["redis.setresp(3)"] * (rng.random() < 0.1)]
        for _ in range(rng.randint(1, 3)):
            test = rng.choice([f"redis.call('get', {word(self.key)}) == ARGV[1]", "r[1]", "true",
                               f"redis.call('exists', {word(self.key)}) == 0"])
            lines.append(f"if {test} then {block()} else {block()} end")
        lines.append(rng.choice(["return r", "return r", "return r[#r]", "return not r[1]",
                                 "return type(r[1])", "error('late')", "return r[1] + 1"]))
        return ["EVAL", "\n".join(lines), len(keys), *keys, *arguments]


def rounded(command, reply):
    """The reply, with a time left as the TTL from which it has run down."""
    unit = {"PTTL": 1000 * STEP_S, "TTL": STEP_S}.get(command[0])
    return round(reply / unit) if unit and isinstance(reply, int) and reply > 0 else reply


def state_of(wire, key):
    return wire.ask("GET", key), rounded(["PTTL"], wire.ask("PTTL", key))


def play(wire, other, key, start, watch, meanwhile, queue, alone):
    """Returns the state before the last command, its reply, and the state after it."""
    wire.ask(*start)
    if watch:
        check(wire.ask("WATCH", key) == "OK", "WATCH is refused")
    if meanwhile:
        other.ask(*meanwhile)
    before = state_of(other, key)
    if alone:
        reply = rounded(alone, wire.ask(*alone))
    else:
        queued = [wire.ask(*command) for command in [["MULTI"], *queue]]
        check(queued == ["OK"] + ["QUEUED"] * len(queue), f"{queue} is answered {queued}")
        reply = wire.ask("EXEC")
        if isinstance(reply, list):
            reply = [rounded(*pair) for pair in zip(queue, reply, strict=True)]
    return before, (type(reply), reply), state_of(wire, key)


@pytest.mark.rounds(400, long=10000)
@pytest.mark.timeout(600)
def case_redis_transactions(rounds):
    """Generated scripts and transactions get Redis's replies and leave its state, or are refused
    without a change, which at most 5 % are."""
    seed = random.randrange(1 << 32)
    rng = random.Random(seed)
    refused = 0
    with redis_cluster(1) as cluster, redis_server() as redis_port:
        port = cluster.nodes[0].redis_port
        await_port(port)
        with Wire(port) as ours, Wire(port) as our_other, \
                Wire(redis_port) as theirs, Wire(redis_port) as their_other:
            for number in range(rounds):
                if number == rounds // 2:
                    ours.ask("HELLO", 3), theirs.ask("HELLO", 3)
                key = rng.choice(KEYS)
                commands = Commands(rng, key)
                put = ["SETEX", key, commands.seconds.pop(), rng.choice(VALUES)]
                start = put if rng.random() < 0.7 else ["DEL", key]
                alone = rng.choices([commands.draw(), commands.draw_script(), None], [1, 4, 3])[0]
                queue = commands.draw_queue() + [commands.draw_script()] * (rng.random() < 0.2)
                watch = not alone and rng.random() < 0.4
                meanwhile = rng.choice([None, None, ["DEL", key], ["GET", key],
                                        ["SETEX", key, commands.seconds.pop(), put[3]]])
                case = (key, start, watch, meanwhile, queue, alone)
                expected = play(theirs, their_other, *case)
                before, (_, reply), after = got = play(ours, our_other, *case)
                if is_error(reply, "INVALID") and before == after:
                    refused += 1
                else:
                    check(got == expected, f"seed {seed}: {case}: {got}, but Redis: {expected}")
    check(refused <= 0.05 * rounds, f"seed {seed}: {refused} of {rounds} are refused")
    return f"{rounds - refused} like Redis, {refused} refused"


def count_up(port, times):
    """Adds 1 so many times, by INCR, a script and WATCH in turn."""
    done = 0
    with Wire(port) as wire:
        while done < times:
            if done % 3 == 0:
                reply = wire.ask("INCR", "counter")
            elif done % 3 == 1:
                reply = wire.ask("EVAL", "local sum = redis.call('get', KEYS[1]) + 1 return "
                                 "redis.call('set', KEYS[1], sum, 'keepttl')", 1, "counter")
            else:
                wire.ask("WATCH", "counter")
                number = int(wire.ask("GET", "counter"))
                wire.ask("MULTI")
                wire.ask("SET", "counter", number + 1, "KEEPTTL")
                reply = wire.ask("EXEC")
            check(not isinstance(reply, Error) or reply.code == "TRYAGAIN", f"answered {reply}")
            done += reply is not None and not isinstance(reply, Error)


@pytest.mark.rounds(20, long=500)
@pytest.mark.timeout(300)
def case_redis_lost_updates(rounds):
    """Clients at three nodes change one key at once, and no change is lost or made twice."""
    with redis_cluster() as cluster:
        ports = [node.redis_port for node in cluster.nodes]
        for port in ports:
            await_port(port)
        with Wire(ports[0]) as wire, concurrent.futures.ThreadPoolExecutor(6) as pool:
            check(wire.ask("SET", "counter", 0, "EX", 3600) == "OK", "SET is refused")
            list(pool.map(count_up, ports * 2, [rounds] * 6))
            total = int(wire.ask("GET", "counter"))
            check(total == 6 * rounds, f"{6 * rounds} additions made {total}")


def count_reads(cluster):
    """Each attempt of a transaction begins with a read."""
    return sum(metric(node, "reads_total") for node in cluster.nodes)


@pytest.mark.time_bound
def case_redis_hot_key():
    """100 clients poll one lock with SETNX and EXPIRE in a transaction, at one node or at three.
    They take turns, so each needs about one attempt for each node. It waits for about 100 commits,
    and whether those fit into its deadline depends on the machine."""
    def poll(port):
        with Wire(port, timeout_s=60.0) as wire:
            replies = []
            for _ in range(10):
                for words in (["MULTI"], ["SETNX", "hot", "mine"], ["EXPIRE", "hot", 600]):
                    wire.ask(*words)
                replies.append(wire.ask("EXEC"))
                time.sleep(0.01)
            return replies

    with redis_cluster(3) as cluster, concurrent.futures.ThreadPoolExecutor(100) as pool:
        ports = [node.redis_port for node in cluster.nodes]
        for port in ports:
            await_port(port)
        for used in (ports[:1], ports):
            before = count_reads(cluster)
            replies = sum(pool.map(poll, [used[i % len(used)] for i in range(100)]), [])
            attempts = (count_reads(cluster) - before) / len(replies)
            check(attempts < 2 * len(used), f"{attempts:.1f} attempts each at {len(used)} nodes")
            errors = [reply for reply in replies if isinstance(reply, Error)]
            said = f"{len(errors)} errors at {len(used)} nodes: {set(errors)}"
            check(all(re.search("deadline|no quorum", str(error)) for error in errors), said)
            check_time(not errors, said)
            refused = len(replies) - len(errors) - 1
            check(replies.count([1, 1]) == 1 and replies.count([0, 1]) == refused,
                  f"{replies.count([1, 1])} clients got the lock")
            with Wire(ports[0]) as wire:
                check(wire.ask("DEL", "hot") == 1, "the lock is gone")
