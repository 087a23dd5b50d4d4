"""Connections to the network port, and failover among its nodes: docs/protocol.md, 3.2 and 3.3.

A connection that waits checks on its node with ``hello``. If the node is silent or has no leader,
a worker searches for another. Only when it has found one does the connection abort. So calls need
to know only one failure, a broken connection.
"""

from __future__ import annotations

import contextlib
import os
import socket
import ssl
import weakref
from collections.abc import Callable, Generator
from functools import partial
from typing import Protocol

from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import (
    LEASE_WRITES,
    NO_CLUSTER_HINT,
    Reply,
    has_unknown_outcome,
    pack_request,
)
from tenure._internal.protocol.reader import BrokenReply
from tenure._internal.rpc.call import PROBE_NUMBER, Call, jitter, not_connected
from tenure._internal.rpc.connection import PROBE, RECEIVE_LEN, Connection
from tenure._internal.rpc.process import NEVER_NS, NS_PER_MS, fork_guard, now_ns, process_stamp
from tenure._internal.rpc.remote.channels import Channel, Channels
from tenure._internal.rpc.remote.dial import (
    BACKOFF_NS_MAX,
    SEARCH_NS,
    Attempt,
    Dial,
    Login,
    UntrustedError,
)
from tenure._internal.rpc.remote.distance import path_ns
from tenure._internal.rpc.remote.handshakes import Handshakes
from tenure._internal.rpc.remote.login import Credentials, TokenConnection, TokenFile
from tenure._internal.rpc.remote.nodes import SILENCE_NS, Address, Node, Nodes
from tenure._internal.rpc.remote.pace import DialPermit, Pace
from tenure._internal.rpc.remote.tls import TlsStream
from tenure._internal.rpc.runtime import Runtime, is_ready, socket_class, try_spawn
from tenure._internal.rpc.sockets import (
    ignoring_kernel_errors,
    lack_of_descriptors,
    raise_if_foreign,
)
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
_FRESH_NS = 2 * NS_PER_MS  # after a reply, in which a hurried caller does not check the connection

_LEAVING = frozenset(("CLOSING", "QUARANTINED", "UNINITIALISED"))

# OpenSSL's codes for a wrong signature, a self-signed certificate or root, and a missing issuer.
_UNKNOWN_ISSUER = (7, 18, 19, 20, 21)
_ISSUER_HINT = (
    "; it may be of another cluster, or need another ca_file, or the token file lacks the root. "
    "Also check that the URL names the port of --api, not the one of --listen or --http"
)


class Lender(Protocol):
    """What the workers of a ``Remote`` need of its pool."""

    def adopt(self, connection: Connection) -> None: ...

    def lend(self, runtime: Runtime) -> Connection | None: ...


class Remote:
    """What all connections of one client know about its cluster."""

    def __init__(self, url: Url, pool: weakref.ref[Lender]) -> None:
        self.nodes = Nodes(url.nodes)
        self.pace = Pace(self.nodes)
        self.found_ns = 0  # when a failover has last reached a node with a leader
        self.token_file = TokenFile(url.token_file)
        self._dialled_with: Credentials | None = None
        self._ca_file = url.ca_file
        self._contexts: dict[str, ssl.SSLContext] = {}  # by the root that they trust
        self._cluster_ids: dict[Credentials, object] = {}
        self._pool = pool
        self._channels = Channels(partial(_adopt, pool))
        self._next_search_ns = 0

    @property
    def channels(self) -> Channels:
        """Those of this process: a forked child must not close its parent's."""
        if self._channels.stamp != process_stamp():
            self._channels, self._next_search_ns = Channels(partial(_adopt, self._pool)), 0
        return self._channels

    def may_hold_back(self) -> bool:
        """False if no channel is waiting to be closed. Unlike ``channels``, it costs no getpid."""
        return bool(self._channels.unclosed)

    async def wait_until_closed(self, runtime: Runtime, deadline_ns: int) -> TenureError | None:
        """Waits until each write that has ended UNKNOWN has either happened or never will."""
        return await self.channels.wait_until_closed(runtime, self.borrow, deadline_ns)

    async def borrow(self, runtime: Runtime, deadline_ns: int) -> Connection | TenureError:
        """For the closing of channels, which all calls wait for. An idle connection may be as dead
        as the one that has failed, so it is used only if a dial has just been answered."""
        is_fresh = now_ns() < self.pace.answered_ns + _QUIET_NS and not self.pace.is_in_doubt()
        idle = pool.lend(runtime) if is_fresh and (pool := self._pool()) else None
        return idle or await self.connect(runtime, deadline_ns)

    async def connect(
        self,
        runtime: Runtime,
        deadline_ns: int,
        has_other: Callable[[], object] = lambda: False,
        left: Handshakes | None = None,
        has_waited: bool = False,
    ) -> Connection | TenureError:
        """Connects to the chosen node, else to the first one with a leader, else to any. While no
        node is known to answer, one caller searches and the others wait for it.

        Each step asks whether the caller ``has_other`` means, such as an idle connection. If so, a
        dial that is held back or slow ends with an error that a call retries. So does one whose
        attempt hangs or has failed, once another dial has been answered.

        A caller that ``has_waited``, or is held back, goes on with the handshakes that others have
        ``left``. Each caller leaves its own there, unless it has connected."""
        pace, permit, began_ns = self.pace, DialPermit(self.pace), now_ns()
        if isinstance(new := self._new_dial(runtime, permit.may_begin), TenureError):
            return new
        dial, begun, is_dropped = new, new.begun, False
        dial.is_late = has_waited

        def is_needed() -> bool:
            nonlocal is_dropped
            permit.step()
            dial.is_late = dial.is_late or permit.is_held_back()
            if dial.is_late and left is not None and not dial.is_waiting():
                dial.inherit(left.take())
            is_slow = now_ns() - began_ns > max(_QUIET_NS, 2 * self.nodes.login_ns)
            is_needless = bool(has_other() or (begun and permit.is_overtaken()))
            is_stuck = permit.is_held_back() and not dial.is_waiting()
            is_dropped = is_needless and (is_slow or is_stuck or not begun)
            return not is_dropped

        made = None
        try:
            made = await dial.run(runtime, deadline_ns, False, is_needed)
        finally:
            has_leader = isinstance(made, tuple) and not made[1].leaderless_ns
            with contextlib.closing(dial):
                if left is not None and not isinstance(made, tuple):
                    left.put(dial.bequeath())
                if left is not None and (has_leader or is_dropped):
                    left.keep_open(dial.bequeath_leaderless())
            is_cut_short = isinstance(made, TenureError) and made.status == "DEADLINE"
            has_tried = bool(begun or dial.has_inherited) and not is_cut_short
            if has_leader:
                pace.note_answer()
            elif has_tried and not is_dropped:
                error = made if isinstance(made, TenureError) else None
                pace.note_failure(permit, len(begun), error)
            permit.end()
        if not isinstance(made, TenureError):
            return made[0]
        is_untried = not has_tried and (permit.is_held_back() or pace.failures > 0)
        return pace.error() if is_dropped or is_untried or (is_cut_short and dial.is_late) else made

    def start_failover(
        self, runtime: Runtime, node: Node, since_ns: int, is_needed: Callable[[], object]
    ) -> bool:
        """Has a worker look for a node to replace one that has been silent or leaderless since that
        instant. Returns False if no worker can start."""
        if now_ns() < self._next_search_ns:
            return True
        self._next_search_ns = now_ns() + SEARCH_NS + BACKOFF_NS_MAX
        work = partial(self._fail_over, runtime, node, since_ns, is_needed)
        return try_spawn(runtime, work, "tenure-failover")

    async def _fail_over(
        self, runtime: Runtime, node: Node, since_ns: int, is_needed: Callable[[], object]
    ) -> None:
        """While no node has a leader, as in an election or an overload, the requests are better
        off where they are, and the searches become rarer."""
        if isinstance(dial := self._new_dial(runtime), TenureError):
            return
        if not node.leaderless_ns:  # The silent address is tried last.
            self.nodes.failed_ns = now_ns()
            self.nodes.pass_over(node.address)
        with contextlib.closing(dial):
            made = await dial.run(runtime, NEVER_NS, True, is_needed)
            if isinstance(made, TenureError):
                if (login := await self._back_off(runtime, dial, since_ns, is_needed)) is None:
                    return
                made = login
            connection, other = made
            if other is not node and (node.leaderless_ns or node.is_silent()):
                self.nodes.leave(node)
                self.nodes.choose(other)
            self.pace.note_answer()
            _adopt(self._pool, connection)
            self.found_ns, self._next_search_ns = now_ns(), now_ns() + _LOOK_NS
            if node.is_left and dial.has_balancer():
                # While the search's connections are open, ``leastconn`` sends the calls that now
                # reconnect to other nodes.
                await runtime.sleep_until(now_ns() + SEARCH_NS)

    async def _back_off(
        self, runtime: Runtime, dial: Dial, since_ns: int, is_needed: Callable[[], object]
    ) -> Login | None:
        """Sets the pause after a failed search. Returns a node that gets a leader meanwhile."""
        at_ns = now_ns()
        trouble_ns, cost_ns = at_ns - since_ns, len(dial.begun) * _PAUSE_NS_PER_ATTEMPT
        pause_ns = jitter(max(min(cost_ns, trouble_ns), min(trouble_ns // 4, BACKOFF_NS_MAX)))
        until_ns = at_ns + min(pause_ns, BACKOFF_NS_MAX)
        if (login := await dial.wait_for_leader(runtime, until_ns, is_needed)) is None:
            self._next_search_ns = at_ns + (pause_ns if is_needed() else _LOOK_NS)
        else:  # After an election, the client's own node needs a moment to report the leader too.
            await runtime.sleep_until(now_ns() + 2 * _LOOK_NS)
        return login

    def _new_dial(
        self, runtime: Runtime, may_begin: Callable[[bool], bool] = lambda _: True
    ) -> Dial | TenureError:
        if isinstance(used := self.token_file.read(), TenureError):
            return used
        if used is not self._dialled_with:  # Errors of the old token or root would mislead.
            self._dialled_with = used
            for host in self.nodes.hosts:
                host.last_error = ""
        with fork_guard():
            context = self._context(used)
        if isinstance(context, TenureError):
            return context
        return Dial(self.nodes, partial(self._attempt, runtime, used, context), may_begin)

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
        name = _ROOT_NAME if used.root and not self._ca_file else address.host.name.rstrip(".")
        try:
            tls = TlsStream(context, name)
        except ValueError:
            return rules.invalid("socket", name, "must name a host that a certificate can name")
        try:
            connecting = socket_class()(address.family, socket.SOCK_STREAM)
        except OSError as error:
            raise_if_foreign(error)
            return lack_of_descriptors(error, "cannot open a socket") or _failure(error)
        connection = RemoteConnection(connecting, tls, runtime, self, Node(address), used)
        try:
            hello = yield from connection.open()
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

    def __init__(
        self,
        connecting: socket.socket,
        tls: TlsStream,
        runtime: Runtime,
        remote: Remote,
        node: Node,
        used: Credentials,
    ) -> None:
        super().__init__(connecting, runtime, remote.token_file, used)
        self.is_remote = True
        self.node = node
        self._remote = remote
        self._channels = remote.channels
        self._distance = remote.pace.distance
        self._tls = tls
        self._is_logged_in = False
        self._unanswered: dict[int, tuple[Channel, Call]] = {}  # the writes, by their ids
        self._written_len = 0  # as ``check_node`` has last seen it
        self._round_trip_ns = 0
        self._received_ns = 0
        self._asked_ns = 0  # when the ``hello`` was sent that has no answer yet

    def open(self) -> Generator[tuple[socket.socket, bool], None, Fields | TenureError]:
        """Connects, verifies the node and logs in. It yields as an ``Attempt`` does."""
        connecting = self.socket
        try:
            connecting.setblocking(False)
            connecting.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with contextlib.suppress(BlockingIOError):
                connecting.connect(self.node.address.place)
            yield connecting, True
            if number := connecting.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                raise OSError(number, os.strerror(number))
            while (data := self._tls.shake_hands()) is not None:
                self.post(data)
                yield connecting, bool(self.output)
                with contextlib.suppress(BlockingIOError):
                    if self.is_broken or not self._tls.feed(connecting.recv(RECEIVE_LEN)):
                        raise OSError(0, "the connection was closed in the TLS handshake")
            hello = self.log_in()
        except OSError as error:
            raise_if_foreign(error)
            return _failure(error)
        while hello.is_pending:
            yield connecting, bool(self.output)
            self.flush()
            self.receive()
        if hello.error is not None or self.is_broken:
            return hello.error or not_connected()
        self._is_logged_in, self._round_trip_ns = True, min(now_ns() - hello.sent_ns, SILENCE_NS)
        self._distance.note_path(path_ns(connecting))
        fields: Fields = hello.result
        return fields

    def is_outdated(self) -> bool:
        return self.node.is_left or self._file.latest is not self._used

    def is_fit(self, is_hurried: bool) -> bool:
        """A send over TCP succeeds after the node has closed, and its outcome is then unknown."""
        if self.is_outdated():
            return False
        if (is_hurried and now_ns() - self._received_ns < _FRESH_NS) or not self._poll(0):
            return True
        self.receive()  # On a slow link, a probe's answer comes after the call has ended.
        return self.is_reusable() and not self.is_outdated() and not self._poll(0)

    def _encode(self, call: Call) -> bytes:
        """The node's deadline is a round trip before the client's, so that its answer is in time.

        A waiting call has a channel of its own, which can be closed without disturbing others.
        """
        request, parameters, channel = call.request, call.parameters, None
        if not self.calls:  # The silence of an idle connection does not count.
            self._received_ns = call.sent_ns
        if call.deadline_ns < NEVER_NS:
            left_ns = call.deadline_ns - call.sent_ns
            timeout_ms = max(left_ns - self._round_trip_ns, left_ns // 2, NS_PER_MS) // NS_PER_MS
            parameters["timeout_ms"] = timeout_ms
            if request.wait_ms:
                parameters["wait_ms"] = min(parameters["wait_ms"], timeout_ms)
        if request.method in LEASE_WRITES:
            channel = self._channels.draw() if request.wait_ms else self._channels.current()
            parameters["!channel"], parameters["channel_ms"] = channel
        message = pack_request(call.number, request.method, parameters)
        if channel is not None:
            self._unanswered[call.number] = (channel, call)
        return self._tls.encrypt(message)

    def _read(self) -> int:
        # No signal handler runs between the two steps of the ``map``.
        [length] = map(self._tls.feed, map(self.socket.recv, (RECEIVE_LEN,)))
        self._tls.decrypt(self._reader.pieces)
        if length:
            self._received_ns, self._asked_ns, self.node.asked_ns = now_ns(), 0, 0
        else:
            self._reader.feed(b"")
        return length

    def recover(self) -> None:
        with ignoring_kernel_errors():
            self._tls.decrypt(self._reader.pieces)
        super().recover()

    def give_up(self, call: Call) -> None:
        if (sent := self._unanswered.get(call.number)) is not None and self.is_ours:
            self._channels.retire(sent[0], call.whole_request(), self.runtime, self._remote.borrow)
        self._unanswered.pop(call.number, None)

    def note(self, reply: Reply) -> None:
        result, write = reply.result, self._unanswered.get(reply.number)
        if (call := self.calls.get(reply.number)) is not None:
            self._distance.note_reply(self._received_ns - call.sent_ns, self._received_ns)
        if (error := reply.error) is not None:
            if write and (isinstance(error, UnknownError) or error.status == "CHANNEL_CLOSED"):
                self.give_up(write[1])
            self._note_error(reply, error)
        elif not isinstance(result, dict):
            raise BrokenReply("not a map")
        elif reply.number == PROBE_NUMBER:
            fields = result.get(b"fields")
            self.node.checked_ns = self._received_ns
            self._note_leader(isinstance(fields, dict) and fields.get(b"has_leader") is not False)
        else:
            is_committed = write or (call is not None and call.request.method == "close_channel")
            if is_committed and isinstance(clock_ms := result.get(b"clock_ms"), int):
                self._channels.clock_ms = clock_ms
            if write:
                self.node.leaderless_ns = 0
                if has_unknown_outcome(result):
                    self.give_up(write[1])
        self._unanswered.pop(reply.number, None)

    def _note_error(self, reply: Reply, error: TenureError) -> None:
        if error.status == "NO_LEADER":
            self._note_leader(False)
        elif error.status in _LEAVING and self._is_logged_in:
            if error.status == "CLOSING":
                self._remote.nodes.expect_restart(self.node)
            self._remote.nodes.leave(self.node)
            host = self.node.address.host
            host.last_error = str(error)
            reply.error = UnavailableError(f"{host}: {error}", status="NOT_CONNECTED")
        super().note(reply)

    def _note_leader(self, has_leader: bool) -> None:
        node = self.node
        since_ns = node.leaderless_ns = 0 if has_leader else node.leaderless_ns or now_ns()
        if not has_leader and now_ns() - since_ns >= _LEADERLESS_NS:
            self._remote.start_failover(self.runtime, node, since_ns, lambda: node.leaderless_ns)

    def stop_listening(self) -> None:
        self._is_logged_in = False

    def check_node(self, at_ns: int) -> int:
        node = self.node
        # On a slow link ``hello`` may be behind a long request, whose progress counts instead.
        if self.output and (length := self._queued_len - len(self.output)) != self._written_len:
            self._written_len, self._received_ns, self._asked_ns = length, at_ns, 0
        quiet_ns = _QUIET_NS if self.stream is None else _WATCH_QUIET_NS
        if node.is_left or node.leaderless_ns:  # So the client moves on soon after 1 s.
            quiet_ns = _LOOK_NS
        if at_ns < self._received_ns + quiet_ns:
            return self._received_ns + quiet_ns
        if is_ready(self.socket, to_write=False):  # This process is the slow one.
            return at_ns
        if node.is_left:
            self.abort()
            return at_ns
        return self._check_silence(at_ns) if self._asked_ns else self._probe(at_ns, quiet_ns)

    def _probe(self, at_ns: int, quiet_ns: int) -> int:
        """One answer serves all connections to a node, of which a crowd of waiters has hundreds."""
        node, own_due_ns = self.node, self._received_ns + _CONNECTION_QUIET_NS
        if at_ns < (due_ns := min(node.checked_ns + quiet_ns, own_due_ns)):
            return due_ns
        if at_ns >= min(node.asked_ns + _QUIET_NS, own_due_ns):
            self._asked_ns = at_ns
            node.ask()
            with ignoring_kernel_errors():
                self.post(self._tls.encrypt(PROBE))
        return at_ns + _LOOK_NS

    def _check_silence(self, at_ns: int) -> int:
        """Keeps a silent connection until a new one has reached a node with a leader. That may be
        the same node, if only the path of this connection is dead."""
        node, remote = self.node, self._remote
        since_ns = min(self._asked_ns, node.asked_ns or at_ns) + SILENCE_NS + self._round_trip_ns
        if at_ns < since_ns:
            return min(since_ns, at_ns + _LOOK_NS)
        if remote.found_ns > since_ns or not remote.start_failover(
            self.runtime, node, since_ns, lambda: self._asked_ns
        ):
            remote.nodes.leave(node)
            return at_ns
        return at_ns + min(_LOOK_NS // 4 + at_ns - since_ns, _LOOK_NS)

    def abort(self) -> None:
        if self._is_logged_in and self.is_ours:
            self._is_logged_in, at_ns, nodes = False, now_ns(), self._remote.nodes
            # If the node has ended the connection or let a call time out, trying its address first
            # would cost a round trip or more.
            is_late = any(call.deadline_ns <= at_ns for call in self.calls.values())
            if is_late or is_ready(self.socket, to_write=False):
                nodes.failed_ns = at_ns
                nodes.expect_restart(self.node)
                nodes.pass_over(self.node.address)
        super().abort()
        for _, call in list(self._unanswered.values()):
            self.give_up(call)


def _adopt(known: weakref.ref[Lender], connection: Connection) -> None:
    if (pool := known()) is None:
        connection.close()
    else:
        pool.adopt(connection)


def _failure(error: OSError) -> TenureError:
    if isinstance(error, ssl.SSLCertVerificationError):
        hint = _ISSUER_HINT if error.verify_code in _UNKNOWN_ISSUER else ""
        return UntrustedError(f"its certificate is not trusted: {error.verify_message}{hint}")
    reason = error.reason if isinstance(error, ssl.SSLError) else error.strerror
    if reason == "WRONG_VERSION_NUMBER":
        reason = "it does not speak TLS"
    elif reason == "TLSV1_UNRECOGNIZED_NAME":
        reason = ("it has no certificate: it is a sidecar without --api-tls-cert, or in no cluster "
                  f"yet; {NO_CLUSTER_HINT}")
    return UnavailableError(reason or str(error), status="NOT_CONNECTED")
