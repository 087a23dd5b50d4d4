"""Connections to the network port, and failover among its nodes: docs/protocol.md, section 3.2.

A connection that waits checks on its node with ``hello``. If the node is to be left, the connection
shuts its socket down. So its callers see a broken connection, and need to know no other failure.
"""

from __future__ import annotations

import contextlib
import os
import socket
import ssl
from functools import partial
from typing import Generator

from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import Reply, Request, encode_request, has_unknown_outcome
from tenure._internal.rpc.channels import Channel, Channels
from tenure._internal.rpc.connection import (
    PROBE_NUMBER,
    Connection,
    ignoring_kernel_errors,
    lack_of_descriptors,
    raise_if_foreign,
)
from tenure._internal.rpc.dial import SEARCH_NS, Attempt, Dial, UntrustedError
from tenure._internal.rpc.login import Credentials, TokenConnection, TokenFile
from tenure._internal.rpc.nodes import SILENCE_NS, Address, Node, Nodes
from tenure._internal.rpc.process import NEVER_NS, fork_guard, now_ns, process_stamp
from tenure._internal.rpc.runtime import Runtime, is_ready, socket_class, try_spawn
from tenure._internal.rpc.session import NS_PER_MS
from tenure._internal.rpc.tls import TlsStream
from tenure._internal.rpc.url import Url
from tenure.errors import IncompatibleError, TenureError, UnavailableError, UnknownError
from tenure.results import Fields

_ROOT_NAME = "api.tenure.invalid"  # in every certificate from the cluster's root

_QUIET_NS = 500 * NS_PER_MS  # before a node is asked whether it is there
_WATCH_QUIET_NS = 2000 * NS_PER_MS  # the same for a watch, which is silent most of the time
_CONNECTION_QUIET_NS = 5000 * NS_PER_MS  # the same, while other connections hear from the node
_LEADERLESS_NS = 1000 * NS_PER_MS  # before the other nodes are asked for a leader
_LOOK_NS = 100 * NS_PER_MS  # between looks at a node that is in doubt
_PAUSE_NS_PER_ATTEMPT = 200 * NS_PER_MS  # the longest pause after a search that has failed

_LEAVING = frozenset(("CLOSING", "QUARANTINED", "UNINITIALISED"))
_PROBE = encode_request(Request("hello"), PROBE_NUMBER)


class Remote:
    """What all connections of one client know about its cluster."""

    def __init__(self, url: Url) -> None:
        self.nodes = Nodes(url.nodes)
        self.token_file = TokenFile(url.token_file)
        self._ca_file = url.ca_file
        self._contexts: dict[str, ssl.SSLContext] = {}  # by the root that they trust
        self._cluster_ids: dict[Credentials, object] = {}
        self._channels = Channels()
        self._next_search_ns = 0

    @property
    def channels(self) -> Channels:
        """Those of this process: a forked child must not close its parent's."""
        if self._channels.stamp != process_stamp():
            self._channels, self._next_search_ns = Channels(), 0
        return self._channels

    def retire(self, channel: Channel, write: Request, runtime: Runtime) -> None:
        """Stops using the channel of a write that may be under way, and starts to close it."""
        self.channels.retire(channel, write, runtime, self.connect)

    async def wait_until_closed(self, runtime: Runtime, deadline_ns: int) -> TenureError | None:
        """Waits until each write that has ended UNKNOWN has either happened or never will."""
        return await self.channels.wait_until_closed(runtime, self.connect, deadline_ns)

    async def connect(self, runtime: Runtime, deadline_ns: int) -> Connection | TenureError:
        """Connects to the chosen node, else to the first one with a leader, else to any."""
        if isinstance(dial := self._new_dial(runtime), TenureError):
            return dial
        with contextlib.closing(dial):
            made = await dial.run(runtime, deadline_ns, needs_leader=False)
        return made if isinstance(made, TenureError) else made[0]

    def search(self, runtime: Runtime, leaderless: Node) -> None:
        """Has a worker fail over if another node has a leader. While none has, as in an election,
        the requests at that node are better off there, and the searches become rarer."""

        async def run() -> None:
            if isinstance(dial := self._new_dial(runtime), TenureError):
                return
            with contextlib.closing(dial):
                made = await dial.run(runtime, NEVER_NS, needs_leader=True)
                if isinstance(made, TenureError):
                    pause_ns = min(len(dial.begun) * _PAUSE_NS_PER_ATTEMPT, now_ns() - since_ns)
                    self._next_search_ns = now_ns() + pause_ns
                    return
                made[0].close()
                self._next_search_ns = now_ns() + _LOOK_NS
                if made[1] is not leaderless:
                    self.nodes.leave(leaderless)
                    # While the search's connections are open, ``leastconn`` sends the calls that
                    # now reconnect to other nodes.
                    await runtime.sleep_until(now_ns() + SEARCH_NS)

        if now_ns() >= self._next_search_ns:
            self._next_search_ns, since_ns = now_ns() + SEARCH_NS, leaderless.leaderless_ns
            try_spawn(runtime, run, "tenure-failover")

    def _new_dial(self, runtime: Runtime) -> Dial | TenureError:
        if isinstance(used := self.token_file.read(), TenureError):
            return used
        with fork_guard():
            context = self._context(used)
        if isinstance(context, TenureError):
            return context
        return Dial(self.nodes, partial(self._attempt, runtime, used, context))

    def _context(self, used: Credentials) -> ssl.SSLContext | TenureError:
        """A CA file is read again after a certificate was refused, since it may have changed."""
        root = "" if self._ca_file else used.root
        if (context := self._contexts.get(root)) is not None:
            return context
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # A CA file need not have a root.
        try:
            if self._ca_file or root:
                context.load_verify_locations(self._ca_file, cadata=root or None)
            else:
                context.load_default_certs()
        except OSError as error:
            raise_if_foreign(error)
            field = "ca_file" if self._ca_file else "token_file"
            shown = rules.escape(os.fsencode(self._ca_file or self.token_file.path))
            return lack_of_descriptors(error, f"cannot read the {field}") or rules.invalid(
                field, shown, f"must have certificates in PEM ({error.strerror})"
            )
        self._contexts = {root: context}
        return context

    def _attempt(
        self, runtime: Runtime, used: Credentials, context: ssl.SSLContext, address: Address
    ) -> Attempt:
        try:
            connecting = socket_class()(address.family, socket.SOCK_STREAM)
        except OSError as error:
            raise_if_foreign(error)
            return lack_of_descriptors(error, "cannot open a socket") or _failure(error)
        name = _ROOT_NAME if used.root and not self._ca_file else address.host.name.rstrip(".")
        connection = RemoteConnection(connecting, runtime, self, Node(address), used)
        try:
            hello = yield from connection.open(context, name)
        except BaseException:
            connection.close()
            raise
        if isinstance(hello, TenureError):
            failure = hello
        elif (other := self._check_cluster(hello, used)) is not None:
            failure = other
        else:
            connection.node = self.nodes.meet(connection.node, hello.values.get("node_id"))
            return connection, connection.node
        connection.close()
        if isinstance(failure, UntrustedError) and self._ca_file:
            self._contexts = {}
        return failure

    def _check_cluster(self, hello: Fields, used: Credentials) -> TenureError | None:
        found = hello.values.get("cluster_id")
        if used not in self._cluster_ids:
            self._cluster_ids = {used: found}
        known = self._cluster_ids.get(used, found)
        if found != known:
            return IncompatibleError(f"it belongs to the cluster {found}, not to {known}")
        self.channels.clock_ms = max(self.channels.clock_ms, hello.position.clock_ms)
        return None


class RemoteConnection(TokenConnection):
    """A TLS connection to one node. It retires the channel of each write whose outcome it cannot
    deliver."""

    is_remote = True

    def __init__(
        self,
        connecting: socket.socket,
        runtime: Runtime,
        remote: Remote,
        node: Node,
        used: Credentials,
    ) -> None:
        super().__init__(connecting, runtime, remote.token_file, used)
        self.node = node
        self._remote = remote
        self._channels = remote.channels
        self._tls: TlsStream | None = None  # It is set once the connection has logged in.
        self._unanswered: dict[int, tuple[Channel, Request]] = {}  # the writes, by their numbers
        self._round_trip_ns = 0
        self._quiet_ns = _QUIET_NS
        self._heard_ns = 0
        self._asked_ns = 0  # when the ``hello`` was sent that has no answer yet

    def open(
        self, context: ssl.SSLContext, name: str
    ) -> Generator[tuple[socket.socket, bool], None, Fields | TenureError]:
        """Connects, verifies the node and logs in. It yields as an ``Attempt`` does."""
        try:
            self._stream = tls = TlsStream(self._socket, context, name)
        except ValueError:
            return rules.invalid("socket", name, "must name a host that a certificate can name")
        try:
            self._socket.setblocking(False)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with contextlib.suppress(BlockingIOError):
                self._socket.connect(self.node.address.place)
            while not is_ready(self._socket, to_write=True):
                yield self._socket, True
            if number := self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                raise OSError(number, os.strerror(number))
            while not _shake_hands(tls):
                yield self._socket, tls.must_write
            began_ns = now_ns()
            tls.post(self.login_message())
        except OSError as error:
            raise_if_foreign(error)
            return _failure(error)
        while (hello := self.login_result()) is None:
            yield self._socket, False
            self.read()
        self._tls, self._round_trip_ns = tls, min(now_ns() - began_ns, SILENCE_NS)
        return hello

    def is_outdated(self) -> bool:
        return self._tls is not None and (self.node.is_left or super().is_outdated())

    def guards_ticket(self) -> bool:
        writes = (write for _, write in self._unanswered.values())
        return self.node.is_left and any(one.method == "acquire" and one.wait_ms for one in writes)

    def begin(self) -> None:
        super().begin()
        self._heard_ns = now_ns()

    def encode(self, request: Request, number: int, deadline_ns: int) -> bytes:
        """The node's deadline is a round trip before the client's, so that its answer is in time.

        A waiting call has a channel of its own, which can be closed without disturbing others.
        """
        left_ns = deadline_ns - now_ns()
        timeout_ms = max(max(left_ns - self._round_trip_ns, left_ns // 2) // NS_PER_MS, 1)
        names: dict[str, object] = {"timeout_ms": timeout_ms}
        if request.wait_ms:
            names["wait_ms"] = min(request.wait_ms, timeout_ms)
        if request.method == "watch":
            self._quiet_ns = _WATCH_QUIET_NS
        if not request.has_channel:
            return encode_request(request, number, None, names)
        channel = self._channels.draw() if request.wait_ms else self._channels.current()
        message = encode_request(request, number, None, names | channel.parameters())
        self._unanswered[number] = (channel, request)
        return message

    def give_up(self, number: int) -> None:
        if (sent := self._unanswered.pop(number, None)) is not None and self.is_ours:
            self._remote.retire(*sent, self._runtime)

    def note(self, reply: Reply) -> None:
        node, error, result = self.node, reply.error, reply.result
        self._heard_ns, self._asked_ns, node.asked_ns = now_ns(), 0, 0
        if error is not None:
            self._note_error(reply, error)
        elif not isinstance(result, dict):
            return  # The caller finds the reply broken, and closes the connection.
        elif reply.number == PROBE_NUMBER:
            fields = result.get(b"fields")
            node.checked_ns = self._heard_ns
            self._note_leader(isinstance(fields, dict) and fields.get(b"has_leader") is not False)
        elif reply.number in self._unanswered:
            if has_unknown_outcome(result):
                self.give_up(reply.number)
            self._note_leader(True)
        if isinstance(result, dict) and reply.number != PROBE_NUMBER:
            if isinstance(clock_ms := result.get(b"clock_ms"), int) and b"stale" not in result:
                self._channels.clock_ms = clock_ms
        self._unanswered.pop(reply.number, None)

    def _note_error(self, reply: Reply, error: TenureError) -> None:
        if isinstance(error, UnknownError) or error.status == "CHANNEL_CLOSED":
            self.give_up(reply.number)
        elif error.status == "NO_LEADER":
            self._note_leader(False)
        elif error.status in _LEAVING and self._tls is not None:
            if error.status == "CLOSING":
                self._remote.nodes.expect_restart(self.node)
            self._remote.nodes.leave(self.node)
            host = self.node.address.host
            reply.error = UnavailableError(f"{host}: {error}", status="NOT_CONNECTED")
        super().note(reply)

    def _note_leader(self, has_leader: bool) -> None:
        node = self.node
        node.leaderless_ns = 0 if has_leader else node.leaderless_ns or now_ns()
        if not has_leader and now_ns() - node.leaderless_ns >= _LEADERLESS_NS:
            self._remote.search(self._runtime, node)

    def look_after(self) -> int:
        at_ns, node, tls = now_ns(), self.node, self._tls
        if tls is None:
            return super().look_after()
        # A node in doubt is asked more often, so that the client moves on soon after 1 s.
        pause_ns = _LOOK_NS if node.is_left or node.leaderless_ns else self._quiet_ns
        if at_ns < self._heard_ns + pause_ns:
            return self._heard_ns + pause_ns
        since_ns = min(self._asked_ns, node.asked_ns or at_ns)
        is_silent = 0 < since_ns <= at_ns - SILENCE_NS - self._round_trip_ns
        if (is_silent or node.is_left) and not is_ready(self._socket, to_write=False):
            self._remote.nodes.leave(node)
            with ignoring_kernel_errors():
                if self.is_ours:
                    sides = socket.SHUT_RD if self.guards_ticket() else socket.SHUT_RDWR
                    self._socket.shutdown(sides)
        elif not self._asked_ns:
            # One answer serves all connections, of which a crowd of waiters has hundreds.
            due_ns = min(node.checked_ns + pause_ns, self._heard_ns + _CONNECTION_QUIET_NS)
            if at_ns < due_ns:
                return due_ns
            if node.asked_ns and at_ns < self._heard_ns + _CONNECTION_QUIET_NS:
                if at_ns < node.asked_ns + _QUIET_NS:
                    return at_ns + _LOOK_NS
            self._asked_ns = at_ns
            node.ask()
            with ignoring_kernel_errors():
                if not tls.is_mid_message and self.is_ours:
                    tls.post(_PROBE)
        return at_ns + _LOOK_NS

    async def _wait(self, until_ns: int, to_write: bool) -> None:
        await self._runtime.ready(self._socket, min(until_ns, self.look_after()), to_write)
        # On a slow link the answer to ``hello`` may be behind a long message.
        if self._asked_ns and is_ready(self._socket, to_write):
            self._heard_ns, self._asked_ns, self.node.asked_ns = now_ns(), 0, 0

    def close(self) -> None:
        # The node has ended the connection, or a call has timed out. Trying that address first
        # would cost a round trip or more.
        if self._tls is not None and self.fileno() >= 0 and is_ready(self._socket, to_write=False):
            self._remote.nodes.failed_ns = now_ns()
            self._remote.nodes.expect_restart(self.node)
            self._remote.nodes.pass_over(self.node.address)
        super().close()
        for number in list(self._unanswered):
            self.give_up(number)


def _shake_hands(tls: TlsStream) -> bool:
    """Returns True once the handshake is complete."""
    try:
        tls.shake_hands()
    except BlockingIOError as error:
        raise_if_foreign(error)
        return False
    return True


def _failure(error: OSError) -> TenureError:
    if isinstance(error, ssl.SSLCertVerificationError):
        return UntrustedError(f"its certificate is not trusted: {error.verify_message}")
    reason = error.reason if isinstance(error, ssl.SSLError) else error.strerror
    if reason == "WRONG_VERSION_NUMBER":
        reason = "it does not speak TLS"
    return UnavailableError(reason or str(error), status="NOT_CONNECTED")
