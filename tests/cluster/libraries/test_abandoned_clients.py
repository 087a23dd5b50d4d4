"""A call that a program has given up takes effect before its next answered request, or never.

In each scene a client gives up a write that is still on its way, and then gets a long lease on the
same key. That lease must be intact after the write has arrived.
"""
import asyncio
import contextlib
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Awaitable, Iterator
from typing import Any
from unittest import mock

import pytest

from harness import Cluster, Node, check, wait_until
from remote_callers import Client

sys.path.insert(0, os.path.join(os.path.dirname(__file__), "../../../client/python"))

import tenure.aio  # noqa: E402 the path comes first
from tenure._internal.keeper.acquisition import Acquisition  # noqa: E402 likewise
from tenure._internal.lease.keeping import Keeping  # noqa: E402 likewise

KEY = "k" * 500  # Its length shows a relay which encrypted message is about it.
SHORT_MS, LONG_MS, DEADLINE_MS = 20_000, 600_000, 30_000
STEP_S = 0.3  # for a request to be sent, or carried out
TLS_HANDSHAKE = (0x14, 0x16)


class Relay:
    """Stands before a node's socket or network port, and delays one request and all that follows
    it on the same connection. A client's hang-up arrives a step late."""

    def __init__(self, node: Node, is_remote: bool) -> None:
        self.node = node
        self.is_armed = False  # The next request about KEY is to be delayed.
        self._passed = 0  # requests about KEY
        self.caught, self.freed = threading.Event(), threading.Event()
        self._target = (node.host, node.api_port) if is_remote else node.socket_path
        if is_remote:
            self.listener = socket.create_server(("127.0.0.1", 0))
            port, token_file = self.listener.getsockname()[1], node.cluster.token_file()
            self.address = f"tenure://127.0.0.1:{port}?token_file={token_file}"
        else:
            self.address = os.path.join(node.folder, "relay.sock")
            self.listener = socket.create_server(self.address, family=socket.AF_UNIX)
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError), self.listener:
            while True:
                near, far = self.listener.accept()[0], socket.socket(self.listener.family)
                far.connect(self._target)
                for ends in (near, far, True), (far, near, False):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source: socket.socket, target: socket.socket, is_request: bool) -> None:
        with contextlib.suppress(OSError), source:
            while data := source.recv(1 << 16):
                is_about_key = is_request and len(data) > len(KEY) and data[0] not in TLS_HANDSHAKE
                if self.is_armed and is_about_key:
                    self.is_armed = False
                    self.caught.set()
                    self.freed.wait()
                target.sendall(data)
                if is_about_key:
                    self._passed += 1
            time.sleep(STEP_S)
            target.shutdown(socket.SHUT_RDWR)

    def pass_first_renewal(self) -> None:
        """A keeper renews its first lease as soon as its watch has begun. An armed relay could
        delay that renewal in place of the scene's call."""
        wait_until(lambda: self._passed >= 2, "the keeper has claimed and renewed")

    async def catch(self, call: Awaitable[Any]) -> "asyncio.Future[Any]":
        """Starts the call, and returns when its request is being delayed."""
        self.is_armed = True
        task = asyncio.ensure_future(call)
        await asyncio.to_thread(wait_until, self.caught.is_set, "the relay has the request")
        return task

    def free_soon(self) -> None:
        """Lets the request go after a second, in which the client's next one could overtake it."""
        threading.Timer(1, self.freed.set).start()

    def check_intact(self) -> None:
        wait_until(self.freed.is_set, "the relay lets the request go")
        check_intact(self.node, KEY)


@contextlib.contextmanager
def relayed(is_remote: bool) -> Iterator[Relay]:
    with Cluster(1, with_api=is_remote) as cluster:
        relay = Relay(cluster.nodes[0], is_remote)
        try:
            yield relay
        finally:
            relay.freed.set()
            relay.listener.shutdown(socket.SHUT_RDWR)


def check_intact(node: Node, key: str) -> None:
    """A keeper may need a moment to renew a lease that was shortened before its renewal."""
    time.sleep(STEP_S)
    with tenure.Client(node.socket_path) as witness:
        wait_until(lambda: (lease := witness.owner(key)) and lease.ttl_ms == LONG_MS,
                   "the long lease is neither ended nor shortened", 5)


async def cancel(task: "asyncio.Future[Any]") -> None:
    check(task.cancel(), "the call has ended before it was cancelled")
    await asyncio.wait([task])


@contextlib.contextmanager
def interrupted(relay: Relay) -> Iterator[None]:
    """Sends SIGINT to the block once its request is being delayed."""
    def strike() -> None:
        relay.caught.wait()
        signal.pthread_kill(thread, signal.SIGINT)

    relay.is_armed, thread = True, threading.get_ident()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Thread(target=strike, daemon=True).start()
    with pytest.raises(KeyboardInterrupt):
        yield


async def crowd(client: tenure.aio.Client, count: int = 2) -> None:
    """Reads until it is cancelled, so that the client's other calls share a connection."""
    async def read() -> None:
        while True:
            await client.count()

    await asyncio.gather(*(read() for _ in range(count)))


async def cancel_shorter_claim(relay: Relay, is_shared: bool) -> None:
    client = tenure.aio.Client(relay.address, deadline_ms=DEADLINE_MS)
    async with client, tenure.aio.Keeper(client) as keeper:
        check(await keeper.claim(KEY, ttl_ms=LONG_MS), "the first claim")
        await asyncio.to_thread(relay.pass_first_renewal)
        others = asyncio.ensure_future(crowd(client, 2 if is_shared else 0))
        await cancel(await relay.catch(keeper.claim(KEY, ttl_ms=SHORT_MS)))
        relay.free_soon()
        await asyncio.to_thread(relay.check_intact)
        check(keeper.holds(KEY), "the keeper has lost its lease")
        others.cancel()


@pytest.mark.quick
@pytest.mark.slow
def case_abandoned_keeper_claim() -> None:
    """Python's keeper renews at once after a cancelled claim of a key that it holds."""
    with relayed(is_remote=True) as relay:
        asyncio.run(cancel_shorter_claim(relay, is_shared=False))


def case_abandoned_keeper_claim_shared() -> None:
    with relayed(is_remote=True) as relay:
        asyncio.run(cancel_shorter_claim(relay, is_shared=True))


def case_abandoned_keeper_claim_shared_socket() -> None:
    """The connection stays open for the other calls, so the node sees no hang-up."""
    with relayed(is_remote=False) as relay:
        asyncio.run(cancel_shorter_claim(relay, is_shared=True))


def case_abandoned_keeper_claim_blocking() -> None:
    with relayed(is_remote=True) as relay:
        client = tenure.Client(relay.address, deadline_ms=DEADLINE_MS)
        with client, tenure.Keeper(client) as keeper:
            check(keeper.claim(KEY, ttl_ms=LONG_MS), "the first claim")
            relay.pass_first_renewal()
            with interrupted(relay):
                keeper.claim(KEY, ttl_ms=SHORT_MS)
            relay.free_soon()
            relay.check_intact()
            check(keeper.holds(KEY), "the keeper has lost its lease")


def case_abandoned_in_earlier_loop() -> None:
    """The event loop in which the client was to follow the claim has ended."""
    async def give_up() -> None:
        await cancel(await relay.catch(client.claim(KEY, ttl_ms=SHORT_MS)))

    with relayed(is_remote=True) as relay:
        client = tenure.aio.Client(relay.address, deadline_ms=DEADLINE_MS)
        asyncio.run(give_up())
        relay.free_soon()
        check(asyncio.run(client.claim(KEY, ttl_ms=LONG_MS)), "the next claim")
        relay.check_intact()


def case_abandoned_by_closed_client() -> None:
    with relayed(is_remote=True) as relay:
        with tenure.Client(relay.address, owner="me") as client, interrupted(relay):
            client.claim(KEY, ttl_ms=SHORT_MS, deadline_ms=DEADLINE_MS)
        with tenure.Client(relay.address, owner="me") as successor:
            check(successor.claim(KEY, ttl_ms=LONG_MS), "the next claim")
        relay.freed.set()
        relay.check_intact()


def case_abandoned_teardown() -> None:
    """A teardown's worker would turn the later lease into a marker, and release that."""
    async def play(relay: Relay) -> None:
        async with tenure.aio.Client(relay.address, deadline_ms=DEADLINE_MS) as client:
            await cancel(await relay.catch(client.teardown(KEY, ttl_ms=SHORT_MS)))
            relay.free_soon()
            check(await client.claim(KEY, ttl_ms=LONG_MS), "the next claim")
            await asyncio.to_thread(relay.check_intact)

    with relayed(is_remote=True) as relay:
        asyncio.run(play(relay))


@pytest.mark.parametrize("ending", ["loop", "client"])
def case_abandoned_teardown_outlived(ending: str) -> None:
    """The next claim cannot wait for the teardown's worker, whose loop or client has ended."""
    async def claim(client: tenure.aio.Client) -> None:
        check(await client.claim(KEY, ttl_ms=LONG_MS), "the next claim")
        relay.freed.set()
        await asyncio.to_thread(relay.check_intact)

    async def give_up() -> None:
        await cancel(await relay.catch(client.teardown(KEY, ttl_ms=SHORT_MS)))
        if ending == "client":
            await client.close()
            await claim(tenure.aio.Client(relay.address, owner="me"))

    with relayed(is_remote=True) as relay:
        client = tenure.aio.Client(relay.address, owner="me", deadline_ms=DEADLINE_MS)
        asyncio.run(give_up())
        if ending == "loop":
            asyncio.run(claim(client))


def case_abandoned_teardown_blocking() -> None:
    with relayed(is_remote=False) as relay:
        with tenure.Client(relay.address, deadline_ms=DEADLINE_MS) as client:
            with interrupted(relay):
                client.teardown(KEY, ttl_ms=SHORT_MS)
            relay.free_soon()
            check(client.claim(KEY, ttl_ms=LONG_MS), "the next claim")
            relay.check_intact()


def case_abandoned_keeper_release() -> None:
    """The cancelled release still waits in the keeper, behind another task's slow claim."""
    async def play(relay: Relay) -> None:
        client = tenure.aio.Client(relay.address, deadline_ms=DEADLINE_MS)
        async with client, tenure.aio.Keeper(client) as keeper:
            slow = await relay.catch(keeper.claim(KEY, ttl_ms=LONG_MS))
            release = asyncio.ensure_future(keeper.release(KEY))
            await asyncio.sleep(0)
            await cancel(release)
            relay.free_soon()
            check(await keeper.claim(KEY, ttl_ms=LONG_MS) and await slow, "both claims")
            await asyncio.to_thread(relay.check_intact)
            check(keeper.holds(KEY), "the keeper has lost its lease")

    with relayed(is_remote=False) as relay:
        asyncio.run(play(relay))


def case_abandoned_keeper_release_after_unknown() -> None:
    """The release would take the next claim's token for that of a claim which ended UNKNOWN."""
    async def play(relay: Relay) -> None:
        client = tenure.aio.Client(relay.address, deadline_ms=DEADLINE_MS)
        async with client, tenure.aio.Keeper(client) as keeper:
            check(await keeper.claim(KEY, ttl_ms=LONG_MS), "the first claim")
            await asyncio.to_thread(relay.pass_first_renewal)
            await asyncio.gather(*(client.count() for _ in range(3)))  # opens connections
            always = property(lambda _: True, lambda *_: None)
            with mock.patch.object(Relay, "is_armed", always, create=True):
                with pytest.raises(tenure.UnknownError):
                    await keeper.claim(KEY, ttl_ms=LONG_MS, deadline_ms=1000)
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(STEP_S):  # no new task, which a renewal would pass
                        await keeper.release(KEY)
            relay.free_soon()
            check(await client.claim(KEY, ttl_ms=LONG_MS), "the next claim")
            await asyncio.to_thread(relay.check_intact)

    with relayed(is_remote=True) as relay:
        asyncio.run(play(relay))


def case_abandoned_c_calls() -> None:
    """C closes the channel of a write that has timed out or was cancelled."""
    for order in ("release", KEY, 0, 1000), ("cancel-keep", KEY, SHORT_MS, DEADLINE_MS):
        with relayed(is_remote=True) as relay, Client(relay.node.cluster, relay.address) as client:
            client.expect("GRANTED", "keep", KEY, LONG_MS, DEADLINE_MS)
            relay.pass_first_renewal()
            client.ask("node")  # opens the connection, which a cancelled call would not
            relay.is_armed = True
            client.expect("UNKNOWN", *order)
            relay.free_soon()
            if order[0] == "release":
                client.expect("GRANTED", "keep", KEY, LONG_MS, DEADLINE_MS)
            relay.check_intact()
            client.expect("1 0", "holds", KEY)


def case_abandoned_command() -> None:
    """A script ends a command as `timeout` does, and goes on under the same owner."""
    for words in ["release"], ["acquire", "--ttl", "20s"]:
        with relayed(is_remote=True) as relay, tenure.Client(relay.address, owner="me") as client:
            relay.is_armed = True
            with subprocess.Popen([relay.node.cluster.program("tenure"), *words, KEY,
                                   "--owner", "me", "--socket", relay.address]) as command:
                wait_until(relay.caught.is_set, "the relay has the request")
                command.terminate()
            check(command.returncode == -signal.SIGTERM, f"exit code {command.returncode}")
            check(client.claim(KEY, ttl_ms=LONG_MS), "the next claim")
            relay.freed.set()
            relay.check_intact()


@pytest.mark.silence
def case_abandoned_at_paused_node_c_keeper() -> None:
    """The claim has a new connection, which the node reads after that of the keeper's renewal."""
    with (Cluster() as cluster,
          Client(cluster, (node := cluster.followers()[0]).socket_path) as client):
        client.expect("GRANTED", "keep", KEY, LONG_MS, DEADLINE_MS)
        node.pause()
        client.expect("UNKNOWN", "cancel-keep", KEY, SHORT_MS, DEADLINE_MS)
        time.sleep(STEP_S)
        node.resume()
        check_intact(node, KEY)
        client.expect("1 0", "holds", KEY)


async def started(call: Awaitable[Any]) -> "asyncio.Future[Any]":
    task = asyncio.ensure_future(call)
    await asyncio.sleep(STEP_S)
    return task


@pytest.mark.silence
def case_abandoned_at_paused_node_python_keeper() -> None:
    """The keeper believes its first renewal, so the second must not find the claim's token."""
    async def play(node: Node) -> None:
        client = tenure.aio.Client(node.socket_path, deadline_ms=DEADLINE_MS)
        async with client, tenure.aio.Keeper(client) as keeper:
            check(await keeper.claim(KEY, ttl_ms=LONG_MS), "the first claim")
            node.pause()
            await cancel(await started(keeper.claim(KEY, ttl_ms=SHORT_MS)))
            await asyncio.sleep(STEP_S)
            node.resume()
            await asyncio.to_thread(check_intact, node, KEY)
            check(keeper.holds(KEY), "the keeper has lost its lease")

    spy = mock.patch.object(Keeping, "renewed", autospec=True, side_effect=Keeping.renewed)
    with Cluster() as cluster, spy as renewed:
        asyncio.run(play(cluster.followers()[0]))
    answers = [call.args[2].outcome.ok for call in renewed.call_args_list]
    check(answers and answers == sorted(answers), f"the claim followed a renewal: {answers}")


@pytest.mark.silence
def case_abandoned_at_paused_node_lock() -> None:
    """The node pauses between a lock's refusal and its wait. The second lock inherits the owner,
    and shares a connection that the node reads before that of the cancelled wait."""
    async def wait_when_paused(*arguments: Any) -> Any:
        check(rival.release(KEY), "the rival's release")
        node.pause()
        others.append(await started(crowd(client)))
        return await wait(*arguments)

    async def play() -> None:
        with mock.patch.object(Acquisition, "_wait", wait_when_paused):
            waiting = await started(client.lock(KEY, ttl_ms=SHORT_MS).acquire())
            await asyncio.to_thread(wait_until, lambda: others, "the lock waits")
        await cancel(waiting)
        locking = await started(client.lock(KEY, ttl_ms=LONG_MS).acquire())
        node.resume()
        lease = await locking
        await cancel(others[0])
        await asyncio.to_thread(check_intact, node, KEY)
        await lease.release()

    wait, others = Acquisition._wait, list[Any]()
    with Cluster() as cluster, tenure.Client((node := cluster.followers()[0]).socket_path) as rival:
        client = tenure.aio.Client(node.socket_path, deadline_ms=DEADLINE_MS)
        check(rival.claim(KEY, ttl_ms=SHORT_MS), "the rival's claim")
        asyncio.run(play())
