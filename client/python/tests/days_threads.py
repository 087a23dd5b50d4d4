"""A process whose threads block in Tenure's client. Only one thread runs at a time."""

import select
import threading
import traceback
import types

from days_world import NS_PER_S, Process

from tenure.deerflow import _breaker
from tenure._internal.rpc import connection, threads
from tenure._internal.rpc.process import NEVER_NS


class Strand(threading.Thread):
    """It runs from `resume` until it waits or ends."""

    def __init__(self, process, work):
        super().__init__(daemon=True)
        self.process, self.work = process, work
        self.due_ns, self.is_readable = 0, lambda: False
        self._go, self._back = threading.Semaphore(0), threading.Semaphore(0)
        process.strands.append(self)
        self.start()

    def run(self):
        self._go.acquire()
        try:
            self.work()
        except Exception as error:
            self.process.world.note(traceback.format_exc())
            self.process.world.check(False, f"{self.process.name} has crashed: {error!r}")
        self.process.strands.remove(self)
        self._back.release()

    def resume(self):
        self._go.release()
        self._back.acquire()

    def wait(self, due_ns, is_readable=lambda: False):
        self.due_ns, self.is_readable = due_ns, is_readable
        self._back.release()
        self._go.acquire()


class ThreadProcess(Process):
    def __init__(self, world, name, node):
        super().__init__(world, name, node)
        self.strands = []

    def spawn(self, work):
        Strand(self, work)

    def spin(self):
        self.has_mail = False
        for strand in tuple(self.strands):
            if strand.due_ns <= self.world.now_ns or strand.is_readable():
                strand.resume()
                self.world.count_work()

    def next_ns(self):
        return min((strand.due_ns for strand in self.strands), default=NEVER_NS)


def wait(seconds, is_readable=lambda: False):
    strand = threading.current_thread()
    strand.wait(strand.process.world.now_ns + max(round(seconds * NS_PER_S), 1), is_readable)


def take_over_waits():
    """From now on, the blocking client and the plugin wait in virtual time."""
    def read_poller(connected):
        poll = select.poll()
        poll.register(connected, select.POLLIN)

        def is_readable(within_ms):
            if within_ms and not poll.poll(0):
                wait(within_ms / 1000, lambda: poll.poll(0))
            return poll.poll(0)

        return is_readable

    connection.read_poller, connection._SLICE_MS = read_poller, 600_000
    threads.time = _breaker.time = types.SimpleNamespace(sleep=wait)
    _breaker.new_thread = lambda work, name: work
    _breaker.start_thread = lambda work: threading.current_thread().process.spawn(work)
