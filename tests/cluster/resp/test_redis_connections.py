"""The Redis port answers what it has read, however the connection ends, and tells health checks
the truth."""
import contextlib
import socket
import ssl
import struct
import time

import pytest

from certificates import make_certificate
from harness import check, check_time, wait_until
from redis_options import metric, tls_option
from redis_port import Wire, await_port, encode, is_error, redis_cluster, redis_server

SET = b"SET k v NX EX 60\r\n"
ECHO = encode("PING", "x" * 4000)

# What a client sends before it closes its sending side. Each stream leaves `k` free.
STREAMS = [
    SET + b"DEL k\r\n",
    b"",
    SET + b"GET k\r\nDEL k\r\n*2\r\n$3\r\nGET\r\n$1",
    SET + b"DEL k\r\nSET k v NX EX 6",
    SET + b"DEL k\r\nQUIT\r\n" + SET,
    SET + ECHO * 24 + b"DEL k\r\n",  # more than the node reads ahead, or answers at once
    b"EXISTS k\r\n",
]


def half_close(address, stream):
    with Wire(address, timeout_s=60.0) as wire:
        wire.socket.sendall(stream)
        wire.socket.shutdown(socket.SHUT_WR)
        return wire.rest()


def half_close_tls(port, context, stream, notifies):
    """Sends the stream and its end (close_notify, or only FIN) in one write."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context.wrap_bio(incoming, outgoing, server_hostname="localhost")
    with Wire(port, timeout_s=60.0) as wire:
        while not tls.version():
            with contextlib.suppress(ssl.SSLWantReadError):
                tls.do_handshake()
                break
            wire.socket.sendall(outgoing.read())
            incoming.write(wire.socket.recv(65536))
        if stream:
            tls.write(stream)
        if notifies:
            with contextlib.suppress(ssl.SSLWantReadError):
                tls.unwrap()
        wire.socket.sendall(outgoing.read())
        if not notifies:
            wire.socket.shutdown(socket.SHUT_WR)
        incoming.write(wire.rest())
    said = b""
    with contextlib.suppress(ssl.SSLZeroReturnError):  # any other end lacks the node's close_notify
        while more := tls.read(65536):
            said += more
    return said


def check_client_that_is_gone(node):
    """Commands that the node has read are run, although their replies cannot be written."""
    with Wire(node.redis_port) as wire:
        wire.socket.sendall(b"PING\r\n" + b"".join(
            encode("SET", f"gone-{number}", "v", "NX", "EX", 600) for number in range(50)))
        check(wire.reply() == "PONG", "PING")
        wire.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    with Wire(node.redis_port) as wire:
        wait_until(lambda: wire.ask("EXISTS", "gone-49") == 1, "the last command is run")


@pytest.mark.rounds(1, long=3)
def case_redis_half_close(rounds):
    """A client that has finished sending gets what Redis answers, over TCP, a socket and TLS."""
    with redis_server() as port:
        expected = [(stream, half_close(port, stream)) for stream in STREAMS]
    for _ in range(rounds):
        with redis_cluster(3, ready=False) as cluster:
            plain, local, secure = cluster.nodes
            path = f"{local.folder}/redis.sock"
            local.options[-1] = path
            files = make_certificate(cluster, "port")
            secure.options += tls_option(*files)
            cluster.start()
            context = ssl.create_default_context(cafile=files[0])
            await_port(plain.redis_port)
            await_port(path)
            with Wire(secure.redis_port, context) as wire:
                wait_until(lambda: wire.ask("EXISTS", "k") == 0, "the TLS port serves")
            for stream, replies in expected:
                for address in (plain.redis_port, path):
                    said = half_close(address, stream)
                    check(said == replies, f"{address}: {stream[:60]}: {said[:60]}")
                for context.maximum_version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
                    for notifies in (False, True):
                        said = half_close_tls(secure.redis_port, context, stream, notifies)
                        check(said == replies, f"TLS, {notifies}: {stream[:60]}: {said[:60]}")
            said = half_close(plain.redis_port, SET + b"DEL k\r\n*1\r\n:1\r\n" + SET)
            check(said.startswith(b"+OK\r\n:1\r\n-INVALID Protocol") and said.count(b"\n") == 3,
                  f"a protocol error behind good commands: {said}")
            check_client_that_is_gone(plain)
            wait_until(lambda: all(metric(node, "connections") == 0 for node in cluster.nodes),
                       "all connections are closed")
    return f"{len(STREAMS)} streams as in Redis"


def roles(port):
    """What INFO, ROLE and HELLO say."""
    with Wire(port) as wire:
        check(wire.ask("PING") == "PONG", "PING")
        info = wire.ask("INFO", "replication").split(b"role:")[1].split()[0]
        return info, wire.ask("ROLE")[0], wire.ask("HELLO", 3)[b"role"]


def await_roles(nodes, wanted):
    wait_until(lambda: all(roles(node.redis_port) == wanted for node in nodes), f"roles {wanted}")


def check_failures(wire, count):
    replies = [wire.reply() for _ in range(count)]
    check(all(is_error(reply, "TRYAGAIN") or is_error(reply, "UNKNOWN") for reply in replies),
          f"{replies}")


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=3)
def case_redis_health(rounds):
    """A node that cannot grant locks is no master, and fails a whole pipeline at once, also when
    it stops."""
    master, replica = (b"master",) * 3, (b"slave", b"slave", b"replica")
    pipeline = (SET + b"GET k\r\nDEL k\r\n") * 20
    for _ in range(rounds):
        with redis_cluster(3) as cluster:
            await_roles(cluster.nodes, master)
            leader, followers = cluster.leader(), cluster.followers()
            for node in followers:
                node.pause()
            with Wire(leader.redis_port, timeout_s=60.0) as wire:
                began_s = time.monotonic()
                wire.socket.sendall(pipeline)
                wire.socket.shutdown(socket.SHUT_WR)
                check_failures(wire, 60)
                took_s = time.monotonic() - began_s
                check_time(took_s < 3.0, f"the pipeline failed after {took_s:.1f} s")
            metrics = cluster.cli_json(leader, "metrics")[1]
            failed = metrics["tenure_calls_unavailable_total"] + metrics[
                "tenure_calls_unknown_total"]
            check(failed >= 60, f"{failed} of 60 failures are counted")
            await_roles([leader], replica)
            for node in followers:
                node.resume()
            await_roles(cluster.nodes, master)
            for node in (leader, followers[0]):
                node.kill()
            last = followers[1]
            await_roles([last], replica)
            with Wire(last.redis_port, timeout_s=60.0) as wire:
                wire.socket.sendall(b"PING\r\n" + pipeline)
                check(wire.reply() == "PONG" and last.stop() == 0, "the node stops")
                check_failures(wire, 60)
    return f"60 pipelined commands failed within {took_s:.1f} s"
