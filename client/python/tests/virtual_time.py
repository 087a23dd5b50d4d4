"""An event loop, the asyncio client and a node in memory on one virtual clock.

An `async def` test that takes the fixture `world` runs on that loop. The clock moves only when
neither the loop nor the node has work, so calls take no time, sleeps cost nothing, and instants are
exact. The node looks at its waiters and watchers every 10 ms, as a `MemoryNode` always does.

Everything runs in the test's thread. The clock does not wait for another thread or process, and a
blocking call never returns.
"""

import asyncio
import enum
import inspect
import selectors
import threading
import time
from typing import NamedTuple

import pytest

import tenure.aio
from tenure import UnavailableError
from tenure._internal.rpc.process import private_random
from tenure.testing import MemoryNode, answer

NS_PER_MS = 1_000_000
LOOK_NS = 10 * NS_PER_MS
HANG_MS = 3_600_000


class Fault(enum.Enum):
    """What the node does with a request in place of serving it."""

    REFUSE = "answers UNAVAILABLE, with a status that no call retries"
    IGNORE = "does nothing, and keeps the connection"
    DROP_REQUEST = "does nothing, and closes the connection"
    DROP_REPLY = "carries it out for good, and closes the connection"


class Seen(NamedTuple):
    """A request that has reached the node."""

    ms: float
    method: str


class Node(MemoryNode):
    """Serves only in `step`. `fault` maps a request's method to None, a `Fault`, an error to answer
    with, or the milliseconds for which the request is held up."""

    def __init__(self, world):
        super().__init__()
        self._world = world
        self.fault = lambda method: None
        self.requests = []

    def times(self, method):
        """When the requests with that method came."""
        return [seen.ms for seen in self.requests if seen.method == method]

    def fail_next(self, method, *faults):
        """The next requests with that method meet these faults, in order."""
        left = list(faults)
        self.fault = lambda asked: left.pop(0) if asked == method and left else None

    def crash(self):
        """As `stop`, but no waiter is answered and every ticket stays."""
        self._tick()
        for waiter in self._waiters._waiters:
            waiter.give_up(self._table, keeps_ticket=True)
        self._waiters._waiters.clear()
        self.stop()

    def restore(self):
        """Becomes a new cluster without leases."""
        self.stop()
        self.start(forget=True)

    def recover(self):
        """Becomes the cluster's next generation, from a survivor that has none of the leases."""
        cluster_id, generation = self._cluster_id, self._generation
        self.restore()
        self._cluster_id, self._generation = cluster_id, generation + 1

    def due_ns(self):
        """The instants at which the passing of time alone gives a waiter or watcher news."""
        if not self._is_awaited():
            return []
        table, waiters = self._table, self._waiters._waiters
        due_ms = [expiry_ms + 1 for expiry_ms, *_ in table._due[:1]]
        due_ms += [ticket.expiry_ms + 1 for ticket in table.queues.tickets.values()]
        due_ms += [waiter.again_ms for waiter in waiters if waiter.again_ms is not None]
        return [waiter.until_ns for waiter in waiters] + [
            (ms - self._clock_offset_ms) * NS_PER_MS for ms in due_ms]

    def step(self):
        """Serves what has come. Returns False if nothing has."""
        if self._thread is None:
            return False
        events = [event for event in self._selector.select(0)
                  if event[0].data is not event[0].fileobj]
        self._take_turn(events)
        return bool(events)

    def _serve(self, woken):
        while woken.recv(4096):
            pass
        self._shut(woken)

    def _handle(self, connection, message):
        method = message[2].decode()
        self.requests.append(Seen(self._world.ms, method))
        fault = self.fault(method)
        if fault is None:
            super()._handle(connection, message)
        elif isinstance(fault, int):
            self._world.loop.call_later(fault / 1000, self._handle_late, connection, message)
        elif fault is Fault.REFUSE or isinstance(fault, tenure.TenureError):
            error = UnavailableError("refused", status="LIMIT") if fault is Fault.REFUSE else fault
            self._put(connection, [1, message[1], answer.error_map(error), None], [])
        elif fault is not Fault.IGNORE:
            if fault is Fault.DROP_REPLY:
                self._carry_out(connection, message)
            raise ConnectionResetError

    def _handle_late(self, connection, message):
        if connection in self._connections:
            self._tick()
            super()._handle(connection, message)
            self._attend(connection, 0)


class Loop(asyncio.SelectorEventLoop):
    has_new_timer = False

    def call_at(self, *arguments, **options):
        self.has_new_timer = True
        return super().call_at(*arguments, **options)


class World(selectors.DefaultSelector):
    """The clock, which is also the loop's selector, and the node."""

    def __init__(self):
        super().__init__()
        # It begins at a whole millisecond, like the node's clock.
        self.now_ns = self._began_ns = tenure.now_ns() // NS_PER_MS * NS_PER_MS
        self.loop = Loop(self)
        self.loop.time = lambda: (self.now_ns - self._began_ns) / 1e9
        self.reported = []
        """What background work has raised. A test that expects something must remove it."""
        self.loop.set_exception_handler(
            lambda _, context: self.reported.append(context.get("exception", context)))
        self.node = None
        self.nodes = []
        self._clients = []

    @property
    def ms(self):
        """The time since the test began."""
        return round((self.now_ns - self._began_ns) / NS_PER_MS, 3)

    def client(self, owner="me", **options):
        """A `tenure.aio.Client` of the node, which is closed with the test."""
        self._clients.append(tenure.aio.Client(self.node.socket_path, owner=owner, **options))
        return self._clients[-1]

    def add_node(self):
        """Starts the only node of another cluster."""
        self.nodes.append(Node(self).__enter__())
        return self.nodes[-1]

    async def at(self, ms):
        """Sleeps until that time, and until all that is due then has happened."""
        assert ms >= self.ms, f"it is {self.ms} ms already"
        await asyncio.sleep((ms - self.ms) / 1000 + 1e-8)

    def select(self, timeout=None):
        self.loop.has_new_timer = False  # `timeout` knows nothing of one that a node sets here.
        while any([node.step() for node in self.nodes]):
            pass
        ready = super().select(0)
        if not ready and timeout != 0 and not self.loop.has_new_timer:
            assert self.ms < HANG_MS, "the test hangs"
            self.on_idle()
            step_ns = HANG_MS * NS_PER_MS if timeout is None else max(round(timeout * 1e9), 1)
            looks_ns = [ns + (self._began_ns - ns) % LOOK_NS
                        for node in self.nodes for ns in node.due_ns()]
            self.now_ns = min([self.now_ns + step_ns, *(ns for ns in looks_ns if ns > self.now_ns)])
        return ready

    def on_idle(self):
        """Called when all that is due has happened, and the clock is about to move."""

    async def end(self):
        while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        for client in self._clients:
            await client.close()


@pytest.fixture
def world(monkeypatch, caplog):
    made, thread, read = World(), threading.get_ident(), time.clock_gettime_ns
    # Threads that other tests have left, such as a shared node's, keep the real clock.
    monkeypatch.setattr(time, "clock_gettime_ns", lambda clock: (
        made.now_ns if threading.get_ident() == thread else read(clock)))
    # Their logs are not this test's either. A keeper may report a loss long after its own test.
    monkeypatch.setattr(caplog.handler, "filters", [lambda record: record.thread == thread])
    private_random().seed(0)  # for the pauses between retries
    made.node = made.add_node()
    try:
        yield made
        made.loop.run_until_complete(made.end())
    finally:
        for node in made.nodes:
            node.__exit__(None, None, None)
    made.loop.close()
    assert made.reported == []


def run_test(pyfuncitem):
    """The hook `pytest_pyfunc_call`."""
    test, given = pyfuncitem.obj, pyfuncitem.funcargs
    if "world" not in given or not inspect.iscoroutinefunction(test):
        return None
    arguments = {name: given[name] for name in inspect.signature(test).parameters}
    given["world"].loop.run_until_complete(test(**arguments))
    return True
