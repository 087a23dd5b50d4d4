"""Lua scripts at the Redis port: their replies beside a real Redis, their limits, and the process
that runs them. test_redis_transactions.py compares generated scripts."""
import hashlib
import os
import shutil
import signal
import socket
import struct

import pytest

from harness import check, wait_until
from redis_port import Wire, await_port, encode, is_error, redis_cluster, redis_server

SET = "redis.call('set', KEYS[1], 'new', 'ex', 600) "
RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end"
REDISLOCK_PTTL = ('if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("pttl", KEYS[1])'
                  ' else return -3 end')
DEERFLOW_TAKE = "48111cded9ef1f6ecd1e35ab865a7984a4075199"

# Each runs with the key `k`, which has the value `old`, and the arguments `old` and `other`.
SCRIPTS = [
    "", "return nil", "return {1, 2.9, -2.9, 'a\\0b', true, false, {}, {{3}}, nil, 4}",
    "return 1e30", "return type", "return {ok = 'a\\r\\nb'}", "return {err = 'MY own\\nerror'}",
    "return {{err = 'E x'}, {ok = 'y'}}", "return {double = 0.5}", "return {big_number = '123'}",
    "return {map = {a = {set = {b = true}}}}",
    "return {verbatim_string = {format = 'txt', string = 'abc'}}",
    "redis.setresp(3) return {true, false, redis.call('get', 'absent') == nil}",
    "redis.setresp(4)", "return {redis.call('get', 'absent'), redis.call('mget', 'absent')}",
    "return redis.status_reply('FINE')", "return redis.status_reply()",
    "return redis.error_reply('one')", "return redis.error_reply('-TWO words')",
    "return redis.sha1hex(ARGV[1])", "redis.log(redis.LOG_WARNING, 'x') return 1", "redis.log(1)",
    "return redis.replicate_commands()", "return redis.call('publish', 'channel', 'x')",
    "redis.set_repl(redis.REPL_ALL) return {redis.REPL_NONE, redis.REPL_AOF, redis.REPL_REPLICA}",
    "redis.set_repl(4)", "return {redis.REPL_SLAVE, redis.REPL_ALL}",
    "return {redis.REDIS_VERSION:sub(1, 2), redis.REDIS_VERSION_NUM >= 0x70000}",
    "return (", "error('mine')", "error({err = 'MY table'})", "error()", "\nreturn 1 + {}",
    "return nothing", "mine = 1", "redis.mine = 1", "return os.time()", "return io", "dofile('x')",
    "return redis.call()", "return redis.call('get')", "return redis.call('get', {})",
    "return redis.pcall('incr', KEYS[1])", "return redis.call('incr', KEYS[1])",
    "return {pcall(redis.call, 'incr', KEYS[1])}", "return {pcall(error, 'x')}",
    SET + "error('after the write')", SET + "return redis.call('set', KEYS[1], 1, 'px', 0.5)",
    "redis.call('set', KEYS[1], 2^53, 'px', 1e6) return redis.call('get', KEYS[1])",
    RELEASE, "return redis.call('set', ARGV[2], 'v', 'nx', 'ex', 600), redis.call('del', ARGV[2])",
    "#!lua\nerror('in line 2')", "#!lua flags=no-writes,allow-stale\n" + SET, "#!lua",
    "#!js\nreturn 1", "#!lua flags=odd\nreturn 1", "#!lua name=x\nreturn 1",
    "return cjson.encode(cjson.decode('{\"a\":[1,null,\"b\"]}'))", "return cjson.decode('{')",
    "return loadstring('return 1 + 1')()", "math.randomseed(7) return math.random(1000)",
    "return coroutine.wrap(function() coroutine.yield(redis.call('get', KEYS[1])) end)()",
    "local n = 0 for i = 1, 50000 do n = n + i end " + SET + "return n",
]

# Each has written the key before it asks for what is not offered.
REFUSED = {
    "pcall(redis.call, 'get', 'second')": "only one key",
    "redis.pcall('del', KEYS[1], 'second')": "only one key",
    "redis.pcall('hset', KEYS[1], 'a', 'b')": "'hset' is not offered to scripts",
    "redis.call('tenure.token', KEYS[1], 'v')": "'tenure.token' is not offered to scripts",
    "redis.call('persist', KEYS[1])": "needs a TTL",
    "redis.call('expire', KEYS[1], 86401)": "24 h",
    "redis.call('append', KEYS[1], ('x'):rep(1024))": "1024",
    "pcall(function() return cmsgpack end)": "'cmsgpack' is not offered",
    "pcall(function() cjson.encode_max_depth(1) end)": "of cjson",
    "local t = {} t[1] = t return t": "128 KiB",
}
UNBOUNDED = [
    "while true do end",
    "while true do pcall(function() while true do end end) end",
    "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
    "return ('a'):rep(200):find(('.-'):rep(20) .. 'b')",
    "return ('a'):rep(300000):find(('a?'):rep(300000))",  # overflows the C stack
    "local s = 'x' while true do pcall(function() s = s .. s end) end",
    "local t = {} for i = 1, 40 do t = {t, t} end return cjson.encode(t)",
]


def digest(script):
    return hashlib.sha1(script.encode()).hexdigest()


def patiently(wire, *command):
    """The large budget has a low priority, so a busy machine can make a script late."""
    def attempt():
        reply = wire.ask(*command)
        return None if is_error(reply, "TRYAGAIN") else [reply]
    return wait_until(attempt, f"an answer to {command}")[0]


def commands_to_compare():
    for script in SCRIPTS:
        yield [["EVAL", script, 1, "k", "old", "other"]]
    for count in ("x", -1, 3, 0, 2):
        yield [["EVAL", "return {#KEYS, #ARGV}", count, "a", "k"]]
    yield [["EVAL", "return redis.call('del', KEYS[2]) + ARGV[500]", 2, "a", "k", *range(500)]]
    yield [["EVAL_RO", RELEASE, 1, "k", "old"], ["EVAL_RO", "#!lua\nreturn 1", 0],
           ["EVALSHA_RO", digest(RELEASE), 1, "k", "other"]]
    yield [["SCRIPT", "FLUSH"], ["EVALSHA", digest(RELEASE), 0], ["SCRIPT", "LOAD", RELEASE],
           ["SCRIPT", "EXISTS", digest(RELEASE), digest(""), "x"],
           ["EVALSHA", digest(RELEASE).upper(), 1, "k", "old"]]
    yield [["WATCH", "k"], ["MULTI"], ["EVALSHA", digest(RELEASE), 1, "k", "old"], ["GET", "k"],
           ["EVALSHA", "0" * 40, 0], ["EVAL", SET + "error('x')", 1, "k"], ["EXEC"]]
    yield [["MULTI"], ["EVAL", RELEASE, 1, "k", "old"], ["EVAL", SET, 1, "k"], ["EXEC"]]
    yield [["EVAL", REDISLOCK_PTTL, 1, "k", "other", "an argument that its row lacks"]]


def compare(ours, theirs):
    differences = []
    for commands in commands_to_compare():
        said = []
        for wire in (ours, theirs):
            wire.ask("SET", "k", "old", "EX", 600)
            said.append([])
            for command in [*commands, ["GET", "k"]]:
                patiently(wire, *command)
                said[-1].append(wire.last_bytes)
        if said[0] != said[1]:
            differences.append(f"{str(commands)[:200]}: {said[0]}, but Redis: {said[1]}")
    check(not differences, "\n".join(differences))


def case_redis_scripts():
    """Conversions, errors and the library give Redis's bytes, in RESP2 and RESP3."""
    with redis_cluster(1) as cluster, redis_server() as redis_port:
        await_port(cluster.nodes[0].redis_port)
        with Wire(cluster.nodes[0].redis_port) as ours, Wire(redis_port) as theirs:
            compare(ours, theirs)
            ours.ask("HELLO", 3), theirs.ask("HELLO", 3)
            compare(ours, theirs)
            reply = ours.ask("EVALSHA", DEERFLOW_TAKE, 1, "k", "gateway", 1000)
            check(is_error(reply, "NOSCRIPT"), f"a row meets a key that it did not make: {reply}")
    return f"{len(list(commands_to_compare()))} cases like Redis, in both protocols"


def lua_pids(node):
    pids = []
    for task in os.listdir(f"/proc/{node.process.pid}/task"):
        with open(f"/proc/{node.process.pid}/task/{task}/children", encoding="ascii") as file:
            pids += map(int, file.read().split())
    return [pid for pid in pids if is_running(pid)]


def is_running(pid):
    try:
        with open(f"/proc/{pid}/stat", encoding="ascii") as file:
            return file.read().rpartition(") ")[2][0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


def check_refusals(node, wire):
    for script, words in REFUSED.items():
        reply = patiently(wire, "EVAL", SET + script, 1, "k", "a-secret")
        check(is_error(reply, "INVALID") and words in reply, f"{script}: {reply!r}")
        check(wire.ask("GET", "k") == b"old", f"{script} has changed the key")
    last = digest(SET + list(REFUSED)[-1])
    check(last in node.cluster.cli(node, "doctor")[1], "doctor does not show the last refusal")
    log = node.tail(200)
    check(last in log and "a-secret" not in log, f"the log: {log}")
    with node.api() as api:
        count = api.result("metrics")["fields"]["tenure_redis_script_refusals_total"]
    check(count == len(REFUSED), f"{count} refusals are counted")


def check_isolation(wire):
    wire.ask("EVAL", "rawset(_G, 'left', 1) string.len = nil redis.call = nil "
                     "getmetatable('').__index = {} setmetatable(_G, nil)", 0)
    reply = wire.ask("EVAL", "return {rawget(_G, 'left') == nil, ('ab'):len(), "
                             "redis.call('echo', 'x'), (pcall(function() left = 1 end))}", 0)
    check(reply == [1, 2, b"x", None], f"a script sees what the last one did: {reply}")
    bytecode = wire.ask("EVAL", "return string.dump(function() return 1 end)", 0)
    for command in ([bytecode, 0], ["return assert(loadstring(ARGV[1]))()", 0, bytecode]):
        check("bytecode is not accepted" in str(wire.ask("EVAL", *command)), "bytecode runs")


def check_limits(node, wire):
    """While each script runs into its limit, another connection's script renews a lock."""
    for script in UNBOUNDED:
        with Wire(node.redis_port) as looping:
            looping.socket.sendall(encode("EVAL", SET + script, 1, "k"))
            renewed = wire.ask("EVAL", "return redis.call('expire', KEYS[1], 600)", 1, "k")
            reply = looping.reply()
        check(renewed == 1, f"a renewal beside {script}: {renewed!r}")
        check(is_error(reply, "INVALID") and "limit" in reply or is_error(reply, "TRYAGAIN"),
              f"{script}: {reply!r}")
        check(wire.ask("GET", "k") == b"old", f"{script} has changed the key")


def check_guess(wire):
    """The node's own table does not tell the time left, so only the first attempt loops."""
    script = "while redis.call('pttl', KEYS[1]) > 600000 do end return 1"
    reply = patiently(wire, "EVAL", script, 1, "k")
    check(reply == 1, f"a script that ends on the true key: {reply!r}")


def check_starved(node, wire):
    """A script whose process gets no processor time has exceeded no limit."""
    command = ["EVAL", "for i = 1, 50000 do end return 1", 0]
    check(patiently(wire, *command) == 1, "a script of the large budget")
    for pid in lua_pids(node):
        with open(f"/proc/{pid}/cmdline", "rb") as file:
            if file.read().endswith(b"large\0"):
                os.kill(pid, signal.SIGSTOP)
    reply = wire.ask(*command)
    check(is_error(reply, "TRYAGAIN"), f"a script whose process stands still: {reply!r}")


def check_departures(node):
    """Clients vanish, and then the node stops, while their scripts run or wait."""
    wires = [Wire(node.redis_port) for _ in range(100)]
    for number, wire in enumerate(wires):
        script = UNBOUNDED[0] if number % 10 < 2 else "return redis.call('get', KEYS[1])"
        wire.socket.sendall(encode("EVAL", script, 1, "k") * 3)
        if number % 2 == 0:
            wire.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            wire.close()
    reply = wires[-1].reply()
    check(reply == b"old" or is_error(reply, "TRYAGAIN"), f"behind many scripts: {reply!r}")
    check(node.stop() == 0, "the node does not stop cleanly")
    for wire in wires:
        wire.close()
    node.cluster.restart(node)
    await_port(node.redis_port)


def check_process(node, wire):
    # A process that is killed while it starts is tried again only after seconds.
    check(patiently(wire, "EVAL", "return 1", 0) == 1, "no script runs")
    for signal_number in (signal.SIGKILL, signal.SIGSTOP):
        for pid in lua_pids(node):
            os.kill(pid, signal_number)
        check(patiently(wire, "EVAL", "return 1", 0) == 1 or signal_number == signal.SIGSTOP,
              "no script runs after the process was killed")
        wait_until(lambda: wire.ask("EVAL", "return 2", 0) == 2, "scripts run again")
    pids = lua_pids(node)
    check(pids, "there is no Lua process")
    for pid in pids:
        with open(f"/proc/{pid}/status", encoding="ascii") as status, \
                open(f"/proc/{pid}/environ", "rb") as environment:
            check("Seccomp:\t2" in status.read(), "the process has no filter")
            check(all(line.startswith(b"LD_LIBRARY_PATH=")
                      for line in environment.read().split(b"\0")[:-1]),
                  "the process has an environment")
        files = {os.readlink(f"/proc/{pid}/fd/{fd}") for fd in os.listdir(f"/proc/{pid}/fd")}
        check(len(files) == 1, f"the process has more than its socket: {files}")
    node.kill()
    wait_until(lambda: not any(map(is_running, pids)), "the processes end with their node")


def check_without_program(cluster, node):
    """Restarts the node from a copy of tenured that is alone in its folder."""
    copy = shutil.copy(cluster.program("tenured"), cluster.folder)
    lua, usual = cluster.program("tenured-lua"), node.command
    node.command = lambda join: [copy if word.endswith("/tenured") else word
                                 for word in usual(join)]
    cluster.restart(node)
    await_port(node.redis_port)
    if "redis_no_lua" not in node.status()["warnings"] and any(
            os.path.exists(f"{prefix}/libexec/tenure") for prefix in ("/usr", "/usr/local")):
        return  # it has found an installed one
    with Wire(node.redis_port) as wire:
        check("tenured-lua cannot start" in cluster.cli(node, "doctor")[1], "doctor is silent")
        check(is_error(wire.ask("EVAL", "return 1", 0), "INVALID"), "a script runs")
        check(wire.ask("EVAL", REDISLOCK_PTTL, 1, "k", "old") > 0, "a known script is refused")
        shutil.copy(lua, cluster.folder)
        wait_until(lambda: wire.ask("EVAL", "return 1", 0) == 1, "the node finds the program")


@pytest.mark.silence
@pytest.mark.own_core  # The process of long scripts has a low priority.
@pytest.mark.timeout(180)
def case_redis_script_limits():
    """What a script may not do costs only its own call, and the operator learns of it."""
    with redis_cluster(1) as cluster:
        node = cluster.nodes[0]
        await_port(node.redis_port)
        with Wire(node.redis_port) as wire:
            wire.ask("SET", "k", "old", "EX", 600)
            check_refusals(node, wire)
            check_isolation(wire)
            check_limits(node, wire)
            check_guess(wire)
            check_starved(node, wire)
        check_departures(node)
        with Wire(node.redis_port) as wire:
            check_process(node, wire)
        check_without_program(cluster, node)
    return f"{len(REFUSED)} refusals and {len(UNBOUNDED)} limits changed nothing"


def case_redis_script_process():
    """Signals for the node spare its Lua process, which finds libraries as the node does."""
    with redis_cluster(1) as cluster:
        node = cluster.nodes[0]
        await_port(node.redis_port)
        with Wire(node.redis_port) as wire:
            wait_until(lambda: wire.ask("EVAL", "return 1", 0) == 1, "a script runs")
            pids = lua_pids(node)
            for signal_number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
                os.kill(pids[0], signal_number)
                check(patiently(wire, "EVAL", "return 2", 0) == 2 and pids[0] in lua_pids(node),
                      f"{signal_number.name} has ended the process")
        with open(f"/proc/{pids[0]}/maps", encoding="utf-8") as maps:
            check("liblua5.1.so.0" in maps.read(), "the library has another name")
        with open(os.path.join(cluster.folder, "liblua5.1.so.0"), "wb"):
            pass
        node.kill()
        node.environment = dict(os.environ, LD_LIBRARY_PATH=cluster.folder)
        cluster.restart(node)
        wait_until(lambda: "liblua5.1.so.0: file too short" in node.tail(200),
                   "the log has the loader's error")
