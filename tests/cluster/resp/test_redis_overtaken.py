"""A script commits only on the key that it has read, whatever is written in between."""
import itertools
import os
import random
import signal

import pytest

from harness import check
from redis_port import Wire, await_port, encode, is_error, redis_cluster

STEP_S = 1000  # all TTLs are multiples of this, so that the time which a round takes does not show
IF_MINE = "if redis.call('get', KEYS[1]) ~= 'mine' then return 0 end "
SCRIPTS = [
    IF_MINE + "redis.call('del', KEYS[1]) return 1",
    IF_MINE + "redis.call('expire', KEYS[1], ARGV[1]) return 1",
    IF_MINE + "redis.call('set', KEYS[1], 'next', 'keepttl') return 1",
    IF_MINE + "redis.call('expire', KEYS[1], redis.call('ttl', KEYS[1]) + ARGV[1]) return 1",
    "if redis.call('exists', KEYS[1]) == 1 then return 0 end "
    "redis.call('set', KEYS[1], 'mine', 'ex', ARGV[1]) return 1",
]
# Commands without their key. Some change only the token, and one only the expiry.
WRITES = ["SET mine EX {}", "SET theirs EX {}", "SET theirs XX KEEPTTL", "SET theirs NX EX {}",
          "EXPIRE {}", "DEL"]


def draw_seconds():
    return STEP_S * random.randint(1, 40)


def signal_lua(node, number):
    pid = node.process.pid
    with open(f"/proc/{pid}/task/{pid}/children", encoding="ascii") as file:
        children = file.read().split()
    check(children, "the node has no Lua process")
    for child in children:
        os.kill(int(child), number)


def play(node, ours, theirs, number, variant):
    """Returns true if the result shows that the write came before the script's commit."""
    script, write, is_watched = variant
    start = random.choices([("SET", "mine", "EX", draw_seconds()), ("DEL",)], [6, 1])[0]
    seconds, write = draw_seconds(), write.format(draw_seconds()).split()

    def run(order):
        key, replies = f"{order}-{number}", {}
        call = ("EVAL", script, 1, key, seconds)
        ours.ask(start[0], key, *start[1:])
        if is_watched:  # Only then is the time left read before the script first runs.
            for words in (("WATCH", key), ("MULTI",), call):
                ours.ask(*words)
            call = ("EXEC",)
        if order == "before":
            replies["script"] = ours.ask(*call)
        if order == "around":  # The node reads the key, and then waits for its Lua process.
            signal_lua(node, signal.SIGSTOP)
            ours.socket.sendall(encode(*call))
        replies["write"] = theirs.ask(write[0], key, *write[1:])
        if order == "around":
            signal_lua(node, signal.SIGCONT)
            replies["script"] = ours.reply()
        if order == "after":
            replies["script"] = ours.ask(*call)
        return replies, ours.ask("GET", key), round(ours.ask("TTL", key) / STEP_S)

    before, after, around = map(run, ("before", "after", "around"))
    if is_error(around[0]["script"], "TRYAGAIN"):  # The write took longer than a script may wait.
        return False
    check(around in (before, after),
          f"{start}, then {write} during {variant}: {around}, not {before} or {after}")
    return around != before


@pytest.mark.silence
@pytest.mark.rounds(60, long=3000)
def case_redis_overtaken_scripts(rounds):
    """Another node commits a drawn write between a script's read and its commit. The replies and
    the key are as if the two had run one after the other."""
    variants = list(itertools.product(SCRIPTS, WRITES, (False, True)))
    random.shuffle(variants)
    with redis_cluster() as cluster:
        node, other = random.sample(cluster.nodes, 2)
        for each in (node, other):
            await_port(each.redis_port)
        with Wire(node.redis_port) as ours, Wire(other.redis_port) as theirs:
            overtaken = sum(play(node, ours, theirs, number, variants[number % len(variants)])
                            for number in range(rounds))
    check(overtaken > 0 or rounds < 20, "no write has changed what a script did")
    return f"{overtaken} of {rounds} writes changed what the script did"
