"""The network port when more TLS handshakes arrive than it can make at once."""
import contextlib
import os
import select
import socket
import ssl
import time

import pytest

from harness import Cluster, check, wait_until

UNAUTHENTICATED_MAX = 512
LOGIN_GRACE_S = 1
HANG_S = 30


class Stranger:
    """A connection whose handshake advances only when it is told to. With TLS 1.2 the node answers
    each of the client's two flights."""

    def __init__(self, stack, context, port):
        self.socket = stack.enter_context(socket.create_connection(("127.0.0.1", port), HANG_S))
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.incoming, self.outgoing)

    def next_flight(self):
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                self.tls.do_handshake()
            if self.outgoing.pending:
                return self.outgoing.read()
            self.incoming.write(self.socket.recv(65536))

    def is_answered(self):
        with contextlib.suppress(ConnectionError):
            return bool(self.socket.recv(1))
        return False


@contextlib.contextmanager
def crowd(count):
    """A node, and so many connections that it has accepted, oldest first."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with Cluster(1, with_api=True) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        folder = f"/proc/{node.process.pid}/fd"
        wanted = len(os.listdir(folder)) + count - 2  # the harness's connections may just end
        strangers = [Stranger(stack, context, node.api_port) for _ in range(count)]
        wait_until(lambda: len(os.listdir(folder)) >= wanted, "all are accepted")
        node.status()
        yield node, strangers


@contextlib.contextmanager
def paused(node):
    node.pause()
    os.waitid(os.P_PID, node.process.pid, os.WSTOPPED)
    yield
    node.resume()


@pytest.mark.quick
@pytest.mark.silence
def case_handshake_begun_first():
    """epoll reports sockets in the order in which they were answered, however late it is asked."""
    with crowd(200) as (node, (begun, *others)), select.epoll() as epoll:
        begun.socket.sendall(begun.next_flight())
        second_flight = begun.next_flight()
        with paused(node):
            for other in others:
                other.socket.sendall(other.next_flight())
            begun.socket.sendall(second_flight)
            for each in (*others, begun):
                epoll.register(each.socket, select.EPOLLIN | select.EPOLLONESHOT)
        answered = []
        while begun.socket.fileno() not in answered:
            events = epoll.poll(HANG_S)
            check(events, f"only {len(answered)} were answered")
            answered += [fd for fd, _ in events]
        place = answered.index(begun.socket.fileno())
        check(place < len(others) // 2, f"it waited for {place} new handshakes")
        check(begun.is_answered(), "it was closed")


@pytest.mark.silence
def case_handshake_not_evicted():
    """A newcomer does not get the place of a connection that only waits for the node."""
    with crowd(UNAUTHENTICATED_MAX) as (node, strangers), socket.socket() as newcomer:
        with paused(node):
            for stranger in reversed(strangers):
                stranger.socket.sendall(stranger.next_flight())
            newcomer.connect(("127.0.0.1", node.api_port))
            time.sleep(LOGIN_GRACE_S)
        check(strangers[0].is_answered(), "the oldest was closed without an answer")
