"""Connections to the network port, and failover among its nodes: docs/protocol.md, section 3.2.

A connection that waits checks on its node with ``hello``. If the node is to be left, the connection
shuts its socket down. So its callers see a broken connection, and need to know no other failure.
"""

from __future__ import annotations

import contextlib
import os
import socket
import ssl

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
from tenure._internal.rpc.login import Credentials, TokenConnection, TokenFile
from tenure._internal.rpc.nodes import SILENCE_NS, Node, Nodes
from tenure._internal.rpc.process import now_ns, process_stamp
from tenure._internal.rpc.runtime import Runtime, is_ready, try_spawn
from tenure._internal.rpc.session import NS_PER_MS, not_submitted, retryable
from tenure._internal.rpc.tls import TlsStream
from tenure._internal.rpc.url import Url
from tenure.errors import (
    ERRORS_BY_CODE,
    DeniedError,
    IncompatibleError,
    TenureError,
    UnavailableError,
    UnknownError,
)
from tenure.results import Fields

_ROOT_NAME = "api.tenure.invalid"  # in every certificate from the cluster's root

_QUIET_NS = 500 * NS_PER_MS  # before a node is asked whether it is there
_WATCH_QUIET_NS = 2000 * NS_PER_MS  # the same for a watch, which is silent most of the time
_CONNECTION_QUIET_NS = 5000 * NS_PER_MS  # the same, while other connections hear from the node
_LEADERLESS_NS = 1000 * NS_PER_MS  # before the other nodes are asked for a leader
_LOOK_NS = 100 * NS_PER_MS  # between looks at a node that is in doubt
_SEARCH_NS = 10_000 * NS_PER_MS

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

    async def connect(
        self, runtime: Runtime, deadline_ns: int, leaderless: Node | None = None
    ) -> Connection | TenureError:
        """Connects to the chosen node, else to the first one with a leader, else to any.

        With ``leaderless`` only another node that has a leader will do.
        """
        used = self.token_file.read()
        if isinstance(used, TenureError):
            return used
        context = self._context(used)
        if isinstance(context, TenureError):
            return context
        failures: list[tuple[object, TenureError]] = []
        best: RemoteConnection | None = None
        try:
            for host in self.nodes.hosts:
                if (error := await host.resolve(runtime, deadline_ns)) is not None:
                    failures.append((host, error))
                    self.nodes.put_last(host)
                for node in host.nodes:
                    if now_ns() >= deadline_ns or node is leaderless:
                        continue
                    made = await self._open(runtime, node, used, context, deadline_ns)
                    if isinstance(made, TenureError):
                        if _denies_token(made) or made.status == "NO_MEMORY":
                            return made
                        failures.append((host, made))
                    elif not node.leaderless_ns or node is self.nodes.chosen:
                        self.nodes.choose(node)
                        return made
                    elif best is None and leaderless is None:
                        best = made
                    else:
                        made.close()
                if now_ns() >= deadline_ns:
                    break
            if best is None:
                return _summary(failures)
            self.nodes.choose(best.node)
            made, best = best, None
            return made
        finally:
            if best is not None:
                best.close()

    def search(self, runtime: Runtime, leaderless: Node) -> None:
        """Has a worker fail over if another node has a leader. While none has, as in an election,
        the requests at that node are better off there."""

        async def run() -> None:
            try:
                made = await self.connect(runtime, now_ns() + _SEARCH_NS, leaderless)
                if isinstance(made, Connection):
                    made.close()
                    self.nodes.leave(leaderless)
            finally:
                self._next_search_ns = now_ns() + _QUIET_NS

        if now_ns() >= self._next_search_ns:
            self._next_search_ns = now_ns() + _SEARCH_NS
            try_spawn(runtime, run, "tenure-failover")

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

    async def _open(
        self,
        runtime: Runtime,
        node: Node,
        used: Credentials,
        context: ssl.SSLContext,
        deadline_ns: int,
    ) -> RemoteConnection | TenureError:
        """Passes the node over if the failure is the node's."""
        try:
            connecting = socket.socket(node.family, socket.SOCK_STREAM)
        except OSError as error:
            raise_if_foreign(error)
            return lack_of_descriptors(error, f"cannot connect to {node.host}") or _failure(error)
        name = _ROOT_NAME if used.root and not self._ca_file else node.host.name.rstrip(".")
        connection = RemoteConnection(connecting, runtime, self, node, used)
        silent_ns = max(node.ask(), now_ns() + _LOOK_NS)
        try:
            hello = await connection.open(context, name, min(silent_ns, deadline_ns))
        except BaseException:
            connection.close()
            raise
        failure = hello if isinstance(hello, TenureError) else self._check_cluster(hello, used)
        if failure is None:
            return connection
        connection.close()
        if isinstance(failure, _UntrustedError) and self._ca_file:
            self._contexts = {}
        if node.asked_ns and now_ns() >= min(node.asked_ns + SILENCE_NS, silent_ns):
            self.nodes.leave(node)
        elif now_ns() < deadline_ns and not _denies_token(failure):
            node.asked_ns = 0
            self.nodes.pass_over(node)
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

    async def open(self, context: ssl.SSLContext, name: str, until_ns: int) -> Fields | TenureError:
        """Connects, verifies the node and logs in."""
        try:
            self._stream = tls = TlsStream(self._socket, context, name)
        except ValueError:
            return rules.invalid("socket", name, "must name a host that a certificate can name")
        try:
            self._socket.setblocking(False)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with contextlib.suppress(BlockingIOError):
                self._socket.connect(self.node.address)
            while not is_ready(self._socket, to_write=True):
                if now_ns() >= until_ns:
                    return _timed_out()
                await self._runtime.ready(self._socket, until_ns, to_write=True)
            if number := self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                raise OSError(number, os.strerror(number))
            if not await self._shake_hands(tls, until_ns):
                return _timed_out()
        except OSError as error:
            raise_if_foreign(error)
            return _failure(error)
        began_ns = now_ns()
        hello = await self.log_in(until_ns)
        self._tls, self._round_trip_ns = tls, min(now_ns() - began_ns, _QUIET_NS)
        return hello

    async def _shake_hands(self, tls: TlsStream, until_ns: int) -> bool:
        while True:
            try:
                tls.shake_hands()
                return True
            except BlockingIOError as error:
                raise_if_foreign(error)
            if now_ns() >= until_ns:
                return False
            await self._runtime.ready(self._socket, until_ns, tls.must_write)

    def is_outdated(self) -> bool:
        return self._tls is not None and (self.node.is_left or super().is_outdated())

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
            self._remote.nodes.leave(self.node)
            reply.error = UnavailableError(f"{self.node.host}: {error}", status="NOT_CONNECTED")
        super().note(reply)

    def _note_leader(self, has_leader: bool) -> None:
        node = self.node
        node.leaderless_ns = 0 if has_leader else node.leaderless_ns or now_ns()
        if not has_leader and now_ns() - node.leaderless_ns >= _LEADERLESS_NS:
            if node is self._remote.nodes.chosen:
                self._remote.search(self._runtime, node)
            elif self._remote.nodes.chosen and not self._remote.nodes.chosen.leaderless_ns:
                self._remote.nodes.leave(node)

    def look_after(self) -> int:
        at_ns, node, tls = now_ns(), self.node, self._tls
        if tls is None:
            return super().look_after()
        # A node in doubt is asked more often, so that the client moves on soon after 1 s.
        pause_ns = _LOOK_NS if node.is_left or node.leaderless_ns else self._quiet_ns
        if at_ns < self._heard_ns + pause_ns:
            return self._heard_ns + pause_ns
        since_ns = min(self._asked_ns, node.asked_ns or at_ns)
        is_silent = 0 < since_ns <= at_ns - SILENCE_NS
        if (is_silent or node.is_left) and not is_ready(self._socket, to_write=False):
            self._remote.nodes.leave(node)
            with ignoring_kernel_errors():
                if self.is_ours:
                    self._socket.shutdown(socket.SHUT_RDWR)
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
        super().close()
        for number in list(self._unanswered):
            self.give_up(number)


class _UntrustedError(DeniedError):
    """The client has refused one node's certificate. Another node's may be trusted."""


def _denies_token(error: TenureError) -> bool:
    """Every other node would deny it too, and count a wrong secret."""
    return isinstance(error, DeniedError) and not isinstance(error, _UntrustedError)


def _timed_out() -> TenureError:
    return UnavailableError("no answer", status="NOT_CONNECTED")


def _failure(error: OSError) -> TenureError:
    if isinstance(error, ssl.SSLCertVerificationError):
        return _UntrustedError(f"its certificate is not trusted: {error.verify_message}")
    reason = error.reason if isinstance(error, ssl.SSLError) else error.strerror
    if reason == "WRONG_VERSION_NUMBER":
        reason = "it does not speak TLS"
    return UnavailableError(reason or str(error), status="NOT_CONNECTED")


def _summary(failures: list[tuple[object, TenureError]]) -> TenureError:
    """One error that names each node's. A call retries it if that can help with any node."""
    if not failures:
        return not_submitted()
    errors = [error for _, error in failures]
    first = next(filter(retryable, errors), errors[0])
    reasons = "; ".join(dict.fromkeys(f"{host}: {error}" for host, error in failures))
    return ERRORS_BY_CODE["UNAVAILABLE" if first.code == "UNKNOWN" else first.code](
        f"cannot connect to any node ({reasons}); check the URL, its token file, and that the "
        "nodes run with --api",
        status=first.status,
        detail=first.detail,
    )
