"""Lock clients for .NET and from Ruby's gems, as the commands that they send.

The commands and their order were read from each client's source. The scripts are written for this
file: they make the same calls and give the same replies as the client's own.
"""
import hashlib

from harness import check
from redis_port import Error, Wire, is_error

MINE = "redis.call('get', KEYS[1]) == ARGV[1]"
FREE = "redis.call('exists', KEYS[1]) == 0"
PUT = "redis.call('set', KEYS[1], ARGV[1], 'PX', ARGV[2])"
PEXPIRE = "redis.call('pexpire', KEYS[1], ARGV[2])"
DEL = "redis.call('del', KEYS[1])"

LIBRARY = [("CLIENT", "SETINFO", "LIB-NAME", "replay"), ("CLIENT", "SETINFO", "LIB-VER", "1.0")]
STACK_EXCHANGE = [
    ("HELLO", 3), ("CLIENT", "SETNAME", "host(SE.Redis)"), *LIBRARY, ("CLIENT", "ID"),
    ("CONFIG", "GET", "replica-read-only"), ("CONFIG", "GET", "databases"), ("SENTINEL", "MASTERS"),
    ("INFO", "replication"), ("INFO", "server"), ("CLUSTER", "NODES"),
    ("GET", "__Booksleeve_TieBreak"), ("ECHO", b"\0\xff" * 8),
    ("SUBSCRIBE", "__Booksleeve_MasterChanged")]


def command(*words):
    """A step that sends one command. KEY, VALUE, MS and SECONDS stand for the lock's."""
    return lambda wire, lock: wire.ask(*(lock.get(word, word) for word in words))


def script(text, *more):
    """A step that sends the digest, and on NOSCRIPT loads the text."""
    def step(wire, lock):
        rest = [1, *(lock.get(word, word) for word in ("KEY", "VALUE", *more))]
        digest = hashlib.sha1(text.encode()).hexdigest()
        reply = wire.ask("EVALSHA", digest, *rest)
        if not is_error(reply, "NOSCRIPT"):
            return reply
        check(wire.ask("SCRIPT", "LOAD", text) == digest.encode(), "SCRIPT LOAD")
        return wire.ask("EVALSHA", digest, *rest)
    return step


def if_mine(action, otherwise="0"):
    return f"if {MINE} then return {action} end return {otherwise}"


def watched(*words):
    """A step that sends the command in a transaction, if the key has the lock's value."""
    def step(wire, lock):
        wire.ask("WATCH", lock["KEY"])
        if wire.ask("GET", lock["KEY"]) != lock["VALUE"]:
            return wire.ask("UNWATCH")
        return wire.ask("MULTI"), command(*words)(wire, lock), wire.ask("EXEC")
    return step


SET_NX = command("SET", "KEY", "VALUE", "PX", "MS", "NX")
REDLOCK_RB = script(f"if ({FREE} and ARGV[3] == 'yes') or {MINE} then return {PUT} end",
                    "MS", "yes")
RELEASE = script(if_mine(DEL))

# For each client: its handshake, and its steps to acquire, renew and release.
REPLAYS = {
    "redlock-rb": ([("HELLO", 3)], REDLOCK_RB, REDLOCK_RB, RELEASE),
    "RedLock.net": (STACK_EXCHANGE, SET_NX, script(
        f"if {FREE} then return {PUT} and 1 or 0 end " + if_mine(PEXPIRE, "-1"), "MS"), RELEASE),
    "DistributedLock": (STACK_EXCHANGE, SET_NX, script(if_mine(PEXPIRE), "MS"), RELEASE),
    "StackExchange.Redis": (STACK_EXCHANGE, command("SET", "KEY", "VALUE", "EX", "SECONDS", "NX"),
                            watched("EXPIRE", "KEY", "SECONDS"), watched("UNLINK", "KEY")),
}


def shake_hands(wire, handshake):
    """Returns what a client takes from the replies: which are errors, and the mode and role."""
    seen = []
    for words in handshake:
        reply = wire.ask(*words)
        if words in (("INFO",), ("INFO", "server")):
            seen.append(b"redis_mode:standalone" in reply)
        if words in (("INFO",), ("INFO", "replication")):
            seen.append(b"role:master" in reply and b"connected_slaves:0" in reply)
        if words[:2] != ("CLIENT", "SETINFO"):  # which Redis 7.0 does not have
            seen.append((words, isinstance(reply, Error)))
    return seen


def replay(name, port):
    """Two holders in turn. Returns each step's reply, with the key's value and minutes after it."""
    handshake, acquire, renew, release = REPLAYS[name]
    key = name.encode()
    steps = [(acquire, b"a", 10), (acquire, b"b", 20), (renew, b"a", 30), (release, b"a", 1),
             (acquire, b"b", 20), (renew, b"a", 30), (release, b"a", 1), (release, b"b", 1)]
    with Wire(port) as wire:
        greeted = shake_hands(wire, handshake)
        story = []
        for step, value, minutes in steps:
            lock = {"KEY": key, "VALUE": value, "MS": minutes * 60_000, "SECONDS": minutes * 60}
            reply = step(wire, lock)
            story.append((type(reply), reply, wire.ask("GET", key),
                          round(wire.ask("PTTL", key) / 60_000)))
    return greeted, story


def compare_replays(real_port, our_port):
    """Returns the number of clients, all of which see on Tenure what they see on Redis."""
    for name in REPLAYS:
        wanted, got = replay(name, real_port), replay(name, our_port)
        check(got == wanted, f"{name}: {got}, but on Redis {wanted}")
        states = [step[2:] for step in got[1][:5]]
        check(states == [(b"a", 10), (b"a", 10), (b"a", 30), (None, 0), (b"b", 20)],
              f"{name} does not lock: {got}")
    return len(REPLAYS)
