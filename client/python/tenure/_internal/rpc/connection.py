"""One connection to a node. It writes the requests of its calls, and hands each call its reply.

Only ``wait`` waits. The socket is non-blocking, because a timeout on it would cost two more system
calls for each operation, and each of those hands the GIL to another thread. ``SO_RCVTIMEO`` is no
alternative, because its timeout restarts after each signal.

A signal handler may raise whenever a function is entered or has returned. So bytes go from the
socket to the reader in one step, and stay there until their call has its result. After an
interrupt, ``recover`` reads them again.
"""

from __future__ import annotations

import socket
from collections import deque

from tenure._internal.protocol.protocol import (
    Reply,
    Request,
    encode_request,
    pack_request,
    parse_reply,
)
from tenure._internal.protocol.reader import MESSAGE_LEN_MAX, BrokenReply, Reader
from tenure._internal.rpc import sockets
from tenure._internal.rpc.call import PROBE_NUMBER, Call, not_submitted
from tenure._internal.rpc.process import (
    NEVER_NS,
    NS_PER_MS,
    clock_offset_ns,
    introduction,
    now_ns,
    process_stamp,
)
from tenure._internal.rpc.runtime import SLICE_S, Runtime, read_poller

RECEIVE_LEN = 64 * 1024
PROBE = encode_request(Request("hello"), PROBE_NUMBER)

_SLICE_MS = int(SLICE_S * 1000)
_WRITE_NS = 5 * NS_PER_MS  # A blocked write yields to reading, which the node may be waiting for.
_NO_SIGNAL: int = getattr(socket, "MSG_NOSIGNAL", 0)  # Where it is missing, Python ignores SIGPIPE.


class Connection:
    """Owns a connected socket. It belongs to one borrower at a time, and to one process."""

    def __init__(self, connected: socket.socket, runtime: Runtime) -> None:
        sockets.register(connected)
        self.socket = connected
        self.runtime = runtime
        self.is_remote = False  # If True, the node takes no grant back when the connection closes.
        self.stamp = process_stamp()
        self.calls: dict[int, Call] = {}  # Those that have no reply yet, by their ids.
        self.output = b""  # What the socket has not taken yet.
        self.stream: deque[Reply] | None = None  # A watch collects the other messages here.
        self.is_spent = False  # No further call may use it.
        self.is_broken = False  # No further reply will come.
        self._reader = Reader()
        self._queued_len = 0  # Of all that was ever added to ``output``.
        self._is_introduced = False  # A request has named this process to the node.
        self._clock_offset_ns = clock_offset_ns()
        try:
            self._poll = read_poller(connected)
        except BaseException:
            connected.close()
            raise

    @property
    def is_ours(self) -> bool:
        """True if this process opened it, and not one that it was forked from."""
        return self.stamp == process_stamp()

    def is_reusable(self) -> bool:
        """True if it is intact, and no message is under way in either direction."""
        return not (self.is_spent or self.calls or self.output or self._reader.pieces)

    def is_fit(self, is_hurried: bool) -> bool:
        """True if an idle connection has received nothing, not even its end.

        A caller among other threads ``is_hurried``, since the check would hand them the GIL. It can
        do without on a unix socket, where a send fails if the node has closed the connection.
        """
        return is_hurried or not self._poll(0)

    def was_sent(self, call: Call) -> bool:
        """True if the socket has taken the call's whole request."""
        return call.end_offset <= self._queued_len - len(self.output)

    def submit(self, call: Call) -> None:
        """Begins an attempt, which ``flush`` sends. Raises InvalidError if it is too large."""
        at_ns = call.sent_ns = now_ns()
        if at_ns >= call.deadline_ns:  # To send it now would turn "not done" into UNKNOWN.
            call.fail(not_submitted())
            return
        if call.wait_end_ns:
            call.parameters["wait_ms"] = max(-((at_ns - call.wait_end_ns) // NS_PER_MS), 1)
        if not self._is_introduced and len(call.request.items) < 1024:  # More may leave no room.
            self._is_introduced = True
            call.parameters.update(introduction())
        data = self._encode(call)
        call.end_offset = self._queued_len = self._queued_len + len(data)
        self.output += data
        self.calls[call.number], call.is_pending = call, True

    def post(self, data: bytes) -> None:
        """Sends bytes that belong to no call."""
        self._queued_len += len(data)
        self.output += data
        self.flush()

    def flush(self) -> None:
        """Writes as much of ``output`` as the socket takes now."""
        if self.is_broken or not self.output:
            return
        # The bytes count as sent until the socket says otherwise, in case an interrupt follows.
        data, self.output = self.output, b""
        try:
            if (length := self.socket.send(data, _NO_SIGNAL)) < len(data):
                self.output = data[length:]
        except OSError as error:
            is_full = sockets.would_block(error)
            self.output = data
            if not is_full:
                self.abort()

    async def wait(self, until_ns: int) -> bool:
        """Waits for the socket, for one slice at most, then writes and reads what it can. Returns
        False, with nothing done, if that instant has passed or the connection is broken."""
        if (at_ns := now_ns()) >= until_ns:
            return False
        if self.is_remote and (check_ns := self.check_node(at_ns)) < until_ns:
            until_ns = check_ns
        if self.is_broken:
            return False
        if self.output:
            await self.runtime.ready(self.socket, min(until_ns, at_ns + _WRITE_NS), True)
            self.flush()
        elif self.runtime.is_event_loop:
            await self.runtime.ready(self.socket, until_ns, False)
        else:
            left_ms = (until_ns - at_ns) / NS_PER_MS
            if not self._poll(_SLICE_MS if left_ms > _SLICE_MS else left_ms):
                return True
        self.receive()
        return True

    async def complete(self, until_ns: int) -> None:
        """Waits for the replies to all calls, and aborts the connection at that instant."""
        self.flush()
        while self.calls:
            if not await self.wait(until_ns):
                self.abort()

    def receive(self) -> None:
        """Reads what has come, and ends the attempts that it answers."""
        try:
            # The node can write more of a long reply while this side parses what it has.
            room = MESSAGE_LEN_MAX
            while self._read() == RECEIVE_LEN and room > 0:
                room -= RECEIVE_LEN
        except OSError as error:
            if not sockets.would_block(error):
                self._reader.feed(b"")
        if not self._deliver():
            self.abort()

    def recover(self) -> None:
        """After an interrupt, delivers the replies that were read and have not reached a call."""
        self._reader.rewind()
        if not self._deliver():
            self.is_broken = self.is_spent = True

    def abort(self) -> None:
        """Ends every attempt, after a last look for its reply. From then on a local node's writes
        fail, so it takes back each grant that this look has not found."""
        self.is_broken = self.is_spent = True
        if self.calls and self.is_ours:  # A forked child leaves the replies to its parent.
            with sockets.ignoring_kernel_errors():
                self.socket.shutdown(socket.SHUT_RD)
            with sockets.ignoring_kernel_errors():
                for _ in range(MESSAGE_LEN_MAX // RECEIVE_LEN):
                    if not self._read():
                        break
            self.recover()
        for call in list(self.calls.values()):
            if call.is_pending:
                call.disconnect(self.was_sent(call), now_ns())
        self.calls.clear()

    def close(self) -> None:
        """Aborts and closes it. A forked child closes only its own copy."""
        try:
            self.abort()
        finally:
            if self.is_ours:  # Without a shutdown the node sees no end while a child has a copy.
                with sockets.ignoring_kernel_errors():
                    self.socket.shutdown(socket.SHUT_RDWR)
            self.socket.close()

    def _deliver(self) -> bool:
        """Returns False if the connection has ended, or has brought something malformed."""
        reader, calls, may_forget = self._reader, self.calls, self.stream is not None
        if not reader.pieces:
            return True
        try:
            for reply in reader.messages(parse_reply, len(calls) == 1):
                if self.is_remote or reply.error is not None:
                    self.note(reply)
                if (call := calls.get(reply.number)) is None:
                    self._deliver_other(reply)
                    continue
                if not call.answer(reply):
                    self.is_spent = True
                del calls[reply.number]
                may_forget = True
        except BrokenReply:
            return False
        if not reader.pieces[-1]:
            return False
        if may_forget or not calls:  # Otherwise the reader's limit ends a flood of other messages.
            reader.forget()
        return True

    def _deliver_other(self, reply: Reply) -> None:
        if self.stream is not None:
            self.stream.append(reply)
        elif reply.number != PROBE_NUMBER:
            self.is_spent = True
        if reply.number == 0:  # The node refuses the connection, and has done nothing.
            while reply.error is not None and self.calls:
                self.calls.popitem()[1].answer(reply)
            raise BrokenReply("the node ends the connection")

    # --- what a connection with a token, or to the network port, does differently ---

    def is_outdated(self) -> bool:
        """True if new requests must use another connection."""
        return False

    def note(self, reply: Reply) -> None:
        """Sees each error and each remote reply before its call does. It may replace the error."""

    def give_up(self, call: Call) -> None:
        """Notes that the caller no longer waits for the call's outcome."""

    def stop_listening(self) -> None:
        """Nobody reads it any more, so an end that is found later is no news of its node."""

    def check_node(self, at_ns: int) -> int:
        """Checks on the node while a reply is awaited. Returns when to check again."""
        return NEVER_NS

    def _encode(self, call: Call) -> bytes:
        if call.deadline_ns < NEVER_NS:
            call.parameters["deadline_ns"] = call.deadline_ns
            if self._clock_offset_ns:  # The node may be in another time namespace.
                call.parameters["host_deadline_ns"] = call.deadline_ns - self._clock_offset_ns
        return pack_request(call.number, call.request.method, call.parameters)

    def _read(self) -> int:
        """Returns how many bytes came. No signal handler runs inside ``extend``."""
        pieces = self._reader.pieces
        pieces.extend(map(self.socket.recv, (RECEIVE_LEN,)))
        return len(pieces[-1])
