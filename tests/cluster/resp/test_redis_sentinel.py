"""The Redis port as a Sentinel: real clients through kills, and what other clients send."""
import contextlib
import os
import socket
import ssl

import pytest

from certificates import make_certificate
from harness import check, free_port, wait_until
from lock_clients import LockClient, available
from redis_options import tls_option, write
from redis_port import Error, Wire, await_port, encode, is_error, redis_cluster, redis_server

PASSWORD = "a-password-for-these-locks"
CLIENTS = ("redis-py", "older redsync", "older redislock", "newer redsync", "newer redislock",
           "Predis", "redis-rb")
WHERE = ("SENTINEL", "get-master-addr-by-name", "any-name")


def logged_in(node):
    wire = Wire(node.redis_port, timeout_s=60.0)
    check(wire.ask("AUTH", PASSWORD) == "OK", "AUTH")
    return wire


def address_of(node):
    return [b"127.0.0.1", b"%d" % node.redis_port]


def await_masters(nodes):
    for node in nodes:
        with logged_in(node) as wire:
            wait_until(lambda: (wire.ask(*WHERE), wire.ask("GET", "k")) == (address_of(node), None),
                       f"node {node.number} names itself")


def insist(client, verb):
    """A client may report that its connection broke, but never that the lock is not its own."""
    errors = []
    while isinstance(result := client.ask(verb, client.name.replace(" ", "-"), "a"), Error):
        errors.append(result)
        check(len(errors) < 4, f"{client.name}: {verb}: {errors}")
    check(result is True, f"{client.name}: {verb}: {result} after {errors}")


def check_listeners(victim, other):
    """Kills the victim. These clients wait to be told of the next master."""
    with logged_in(other) as jedis, logged_in(other) as lettuce:
        jedis.ask(*WHERE)
        jedis.ask("SUBSCRIBE", "+switch-master")
        lettuce.ask("PSUBSCRIBE", "*")
        victim.kill()
        twice = b" ".join(address_of(other) * 2)
        said = jedis.reply(), lettuce.reply()
        check(said == ([b"message", b"+switch-master", b"any-name " + twice],
                       [b"pmessage", b"*", b"+switch-master", b"mymaster " + twice]), f"{said}")


def check_last_node(last, other):
    """Without a quorum a node sends its clients away, and names no master."""
    with logged_in(last) as wire:
        other.kill()
        check(wire.rest() == b"", "the connection ends without a word")
    with logged_in(last) as wire:
        check(is_error(wire.ask(*WHERE), "IDONTKNOW"), "it names itself without a quorum")
        check(b"s_down,o_down,master" in wire.ask("SENTINEL", "MASTERS")[0], "it is listed as up")


@pytest.mark.rounds(1, long=5)
@pytest.mark.timeout(600)  # its clients in Go may have to be compiled
def case_redis_sentinel(rounds):
    """Each node is killed in turn, so every client loses its node while it holds a lock."""
    names = available(CLIENTS)
    for _ in range(rounds):
        cluster = redis_cluster(3)
        cluster.options += ["--redis-password-file", write(cluster, "password", PASSWORD.encode())]
        with cluster, contextlib.ExitStack() as stack:
            nodes = cluster.nodes
            await_masters(nodes)
            with Wire(nodes[0].redis_port) as wire:
                check(wire.ask(*WHERE) == address_of(nodes[0]), "SENTINEL needs the password")
                for words in (["GET", "k"], ["SUBSCRIBE", "+switch-master"]):
                    check(is_error(wire.ask(*words), "NOAUTH"), f"{words} needs no password")
            ports = [node.redis_port for node in nodes]
            clients = [stack.enter_context(LockClient(name, 1, PASSWORD, sentinels=ports))
                       for name in names]
            for client in clients:
                insist(client, "acquire")
            for victim in nodes:
                others = [node for node in nodes if node is not victim]
                check_listeners(victim, others[0])
                await_masters(others)
                for client in clients:
                    insist(client, "owned" if client.name in ("Predis", "redis-rb") else "extend")
                if victim is not nodes[-1]:
                    cluster.restart(victim)
                    await_masters(nodes)
            for client in clients:
                insist(client, "release")
            with logged_in(nodes[0]) as wire:
                wire.ask("SELECT", 1)
                check(wire.ask("SCAN", 0) == [b"0", []], "a lock is left")
            check_last_node(nodes[0], nodes[1])
    return f"{', '.join(names)} kept and released their locks"


def subscriptions(port, protocol):
    """The bytes of the replies to a subscriber."""
    commands = [["UNSUBSCRIBE"], ["SUBSCRIBE", "+switch-master", "+replica-reconf-done"], ["PING"],
                ["PING", "x"], ["SUBSCRIBE", "+switch-master"], ["PSUBSCRIBE", "*"],
                ["UNSUBSCRIBE", "+switch-master", "other"], ["UNSUBSCRIBE"], ["PING"],
                ["PUNSUBSCRIBE"], ["PING"], ["WAIT", 0, 1], ["QUIT"]]
    with Wire(port) as wire:
        wire.ask("HELLO", protocol)
        wire.socket.sendall(b"*-1\r\n*0\r\n" + b"".join(encode(*words) for words in commands))
        return wire.rest()


def check_commands(port):
    with redis_server() as real:
        for protocol in (2, 3):
            wanted, got = subscriptions(real, protocol), subscriptions(port, protocol)
            check(got == wanted, f"RESP{protocol}: {got}, but Redis: {wanted}")
    with Wire(port) as wire:
        for words in (["SUBSCRIBE", "+switch-master", "news"], ["PSUBSCRIBE", "news.*"],
                      ["SUBSCRIBE", "*"]):
            check(is_error(wire.ask(*words), "INVALID"), f"{words} is accepted")
        check(wire.ask("PING") == "PONG", "a refusal has subscribed")
        for word in ("replicas", "slaves", "sentinels"):
            check(wire.ask("SENTINEL", word, "any") == [], f"it has {word}")
        check(is_error(wire.ask("SENTINEL", "failover", "any"), "ERR"), "SENTINEL FAILOVER")
        wire.ask("HELLO", 3)
        masters = [*wire.ask("SENTINEL", "MASTERS"), wire.ask("SENTINEL", "MASTER", "any")]
        check([(master[b"name"], master[b"ip"], int(master[b"port"]), master[b"flags"])
               for master in masters] == [(name, b"127.0.0.1", port, b"master")
                                          for name in (b"one", b"two", b"any")], f"{masters}")
        check(b"redis_mode:sentinel" in wire.ask("INFO"), "StackExchange.Redis sees no sentinel")
        check(wire.ask("WAIT", 2, 0) == 2, "WAIT")
        wire.ask("HELLO", 2)
        wire.ask("SUBSCRIBE", "+sentinel")
        check(is_error(wire.ask("GET", "k"), "ERR"), "GET runs while subscribed")


def named_by(wire):
    with wire:
        wait_until(lambda: not is_error(wire.ask(*WHERE), "IDONTKNOW"), "the node serves")
        return wire.ask(*WHERE)


def has_ipv6():
    with contextlib.suppress(OSError), socket.create_server(("::1", 0), family=socket.AF_INET6):
        return True
    return False


@pytest.mark.silence
def case_redis_sentinel_listeners():
    """A node that nobody has asked for a master tells each kind of listener of a frozen one."""
    rueidis = ["+sentinel", "+slave", "-sdown", "+sdown", "+switch-master", "+reboot"]
    node_redis = ["switch-master", "[-+]sdown", "+slave", "+sentinel", "[-+]odown",
                  "+slave-reconf-done"]
    listeners = {"ioredis": (["SUBSCRIBE", "+switch-master"], [b"message"]),
                 "rueidis": (["SUBSCRIBE", *rueidis], [b"message"]),
                 "node-redis": (["PSUBSCRIBE", *node_redis], [b"pmessage", b"switch-master"])}
    with redis_cluster(3) as cluster, contextlib.ExitStack() as stack:
        node, frozen = cluster.leader(), cluster.followers()[0]
        await_port(node.redis_port)
        wires = {name: stack.enter_context(Wire(node.redis_port, timeout_s=30.0))
                 for name in listeners}
        for name, (words, _) in listeners.items():
            counts = [wires[name].ask(*words)[2], *(wires[name].reply()[2] for _ in words[2:])]
            check(counts == list(range(1, len(words))), f"{name} subscribes: {counts}")
        frozen.pause()
        for name, (_, head) in listeners.items():
            said = wires[name].reply()
            check(said == [*head, b"+switch-master",
                           b" ".join([b"mymaster", *address_of(node) * 2])], f"{name}: {said}")


def case_redis_sentinel_replies():
    """The commands, and the address that a node names: as dialled, from TLS, or as announced."""
    with redis_cluster(1, ["--redis-master-names", "one,two"]) as cluster:
        node, port = cluster.nodes[0], free_port()
        named_by(Wire(node.redis_port))
        check_commands(node.redis_port)

        def restart(*options):
            node.kill()
            node.options = list(options)
            cluster.restart(node)

        hosts = ["127.0.0.1", "127.0.0.2"] + ["::1"] * has_ipv6()
        password = ["--redis-password-file", write(cluster, "password", PASSWORD.encode())]
        restart("--redis", f"{'[::]' if '::1' in hosts else '0.0.0.0'}:{port}", *password,
                "--redis-plaintext")
        for host in hosts:
            named = named_by(Wire(port, host=host))
            check(named == [host.encode(), b"%d" % port], f"at {host}: {named}")
        certificate = make_certificate(cluster, "port")
        restart("--redis", f"127.0.0.1:{port}", *tls_option(*certificate))
        named = named_by(Wire(port, ssl.create_default_context(cafile=certificate[0])))
        check(named == [b"localhost", b"%d" % port], f"with TLS: {named}")
        path = os.path.join(node.folder, "redis.sock")
        restart("--redis", path)
        check("--redis-announce" in named_by(Wire(path)), "a unix socket names an address")
        restart("--redis", path, "--redis-announce", "locks.example:16379")
        check(named_by(Wire(path)) == [b"locks.example", b"16379"], "--redis-announce")
    return f"dialled at {', '.join(hosts)}"
