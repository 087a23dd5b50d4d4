"""The node of `tenure.testing` without its thread. Each request waits as a step."""

import collections
import copy
import dataclasses
import re
import select
import selectors
import socket
import types

from days_world import NEVER

from tenure import State, UnavailableError, UnknownError
from tenure.testing import MemoryNode, answer, request
from tenure.testing.node import _Connection, _Mode
from tenure.testing.table import Ask, KeyItem, Limits, Verb
from tenure.testing.watching import History

ERRORS = {
    "refused": UnavailableError("refused", status="LIMIT"),
    "unknown": UnknownError("in doubt", status="LEADER_LOST"),
    "done, unknown": UnknownError("in doubt", status="LEADER_LOST"),
    "no leader": UnavailableError("no leader is known", status="NO_LEADER"),
}
BACKUP_EVERY_S = 1  # if a lease has changed
BACKUPS_KEPT = 4
INDEXES_SKIPPED = 2**33  # by a restore


def short(key):
    """For a history: the first two parts of a key, with five digits of an id."""
    parts = key.split("/")[:2]
    if parts[0] in ("pool", "fleet"):
        return parts[0]
    return re.sub("([0-9a-f]{5})[0-9a-f]{27}", r"\1", "/".join(parts))


class Link(_Connection):
    """A connection. While `is_held`, what the node has written does not arrive."""

    def __init__(self, port):
        super().__init__(port.listener.accept()[0])
        self.socket.setblocking(False)
        self.port, self.number = port, next(port.node.world.numbers)
        self.requests, self.is_held = collections.deque(), False

    def __hash__(self):
        return self.number


class Port:
    """The socket of one process. `served` has when each label's last request was served."""

    def __init__(self, node, process):
        self.node, self.process, self.links, self.served = node, process, {}, {}
        self.path = f"{node.world.folder}/{next(node.world.numbers)}"
        self.listener, self.poll = socket.socket(socket.AF_UNIX), select.poll()
        self.listener.bind(self.path)
        self.listener.listen(1024)
        self.poll.register(self.listener, select.POLLIN)

    def read(self):
        while events := dict(self.poll.poll(0)):
            for link in [link for number, link in self.links.items() if number in events]:
                self.node._attend(link, selectors.EVENT_READ)
            if self.listener.fileno() in events:
                link = Link(self)
                self.links[link.socket.fileno()] = link
                self.poll.register(link.socket, select.POLLIN)
                self.node._connections.add(link)

    def close(self):
        for link in list(self.links.values()):
            self.node._close(link)


class Node(MemoryNode):
    def __init__(self, world):
        super().__init__("unused")
        self.world, self.restores = world, []
        self._thread, self._selector = True, types.SimpleNamespace(unregister=lambda _: None)
        self._outage_until = self._full_until = NEVER
        self._looked = None
        self._backups = collections.deque([[]], maxlen=BACKUPS_KEPT)
        self._backup_at, self._backup_changes = NEVER, 0
        self._begin_history()
        world.nodes.append(self)

    def open_port(self, process):
        return Port(self, process)

    def leases(self, namespace=b"sandboxes"):
        space = self._table._spaces.get(namespace)
        return space.leases if space else {}

    def has_tickets(self):
        return bool(self._table.queues.tickets)

    def was_restored_since(self, instant):
        return bool(self.restores) and self.restores[-1] >= instant

    def tick(self):
        self._tick()
        is_due = self.world.now >= self._backup_at + BACKUP_EVERY_S
        if is_due and self._table.changes != self._backup_changes:
            self._backups.append(self._save())
            self._backup_at, self._backup_changes = self.world.now, self._table.changes

    def look(self):
        """Tells the waiters and the watchers what is new."""
        state = (self._table, self._table.index)
        if len(self._waiters) or state != self._looked:
            self._looked = state
            self._look()

    def dues_ns(self):
        return [waiter.until_ns for waiter in self._waiters._waiters]

    # --- faults ---

    def disconnect(self):
        for link in list(self._connections):
            self._close(link)

    def bootstrap(self):
        """Becomes a new cluster without leases."""
        self._become_new_cluster([])

    def recover(self):
        """Becomes the cluster's next generation, with the same id and all leases."""
        cluster_id, generation = self._cluster_id, self._generation
        self._become_new_cluster(self._save())
        self._cluster_id, self._generation = cluster_id, generation + 1

    def restore(self):
        """Becomes a new cluster that lacks the latest leases, and has some that have ended."""
        self._become_new_cluster(self.world.rng.choice(self._backups))

    def _save(self):
        table = self._table
        return [(copy.copy(lease), table.queues.permits_of(name, key).copy())
                for name, space in table._spaces.items() for key, lease in space.leases.items()]

    def _become_new_cluster(self, saved):
        """Each saved lease keeps its owner, token and permits, and gets a full TTL."""
        self.disconnect()
        index = self._table.index
        self._birth(self._table.token)
        table = self._table
        table.index = index + INDEXES_SKIPPED
        for old, permits in sorted(saved, key=lambda pair: pair[0].token):
            verb = Verb.DESTROY if old.state is State.DEL else Verb.CLAIM
            ask = Ask(verb, old.namespace, old.owner, old.ttl_ms)
            table.decide(ask, [KeyItem(old.key, meta=old.meta, identity=old.identity)])
            name, needs = (old.namespace, old.key), tuple(one.need for one in permits.values())
            table.owner(*name).token = table._first_tokens[name] = old.token
            table.queues.replace(name, needs, old.token, table.clock_ms)
        self._begin_history()
        self.restores.append(self.world.now)

    def lose_quorum(self, seconds):
        self._mode = _Mode.UNAVAILABLE
        self._outage_until = max(self._outage_until, self.world.after(seconds, self._recover))

    def fill(self, seconds):
        """Another tenant takes each place of the table that is or becomes free."""
        self._table.limits = dataclasses.replace(self._table.limits, leases_max=0)
        self._full_until = max(self._full_until, self.world.after(seconds, self._recover))

    def _recover(self):
        if self._mode is _Mode.UNAVAILABLE and self._outage_until <= self.world.now:
            self._clock_runs_from(self._clock.now_ms())
            self._mode = _Mode.SERVING
        if self._full_until <= self.world.now:
            self._table.limits = Limits()

    # --- requests ---

    def _begin_history(self):
        self._history = History(bytes.fromhex(self._cluster_id), self._table.index)
        self._table.on_change = self._history.add

    def _handle(self, link, message):
        link.requests.append(message)
        if len(link.requests) == 1:
            self._offer(link)

    def _offer(self, link):
        asked = request.read_request(link.requests[0], self.world.now_ns)
        verb = "mark" if asked.destroy else "adopt" if asked.adopt else asked.method
        key = asked.items[0].key if asked.items else getattr(asked, "prefix", None) or b""
        label = f"{verb} {short(key.decode())}".strip()
        self.world.add_step(
            link.port.process, "node", label, lambda fault: self._serve_step(link, label, fault))

    def _serve_step(self, link, label, fault):
        if link not in self._connections:
            return
        message, kind = link.requests.popleft(), fault and fault.kind
        link.port.served[label], self._looked = self.world.now, None
        if link.port.process.cut_until > self.world.now and message[2] not in (b"hello", b"watch"):
            kind = "no leader"
        if kind in ERRORS:
            if kind == "done, unknown" and message[2] != b"watch":
                written = len(link.output)
                super()._handle(link, message)
                self._waiters.leave(link, self._table)
                del link.output[written:]
                link.unheard.clear()
            self._put(link, [1, message[1], answer.error_map(ERRORS[kind]), None], [])
        elif kind != "request lost":
            super()._handle(link, message)
        if kind == "reply lost":
            link.unheard.clear()
        if kind in ("request lost", "reply lost", "reply unsent"):
            self._close(link)
        elif kind == "slow":
            link.is_held = True
            self.world.after(fault.seconds, lambda: self._deliver(link))
        self._attend(link, 0)
        if link.requests and link in self._connections:
            self._offer(link)

    def _write(self, link):
        if link.is_held or not link.output:
            return
        if link.watcher is not None and b"sandboxes" in link.output:  # It tells of a change.
            link.is_held = True
            self.world.add_step(link.port.process, "watch", "hears", lambda _: self._deliver(link))
        else:
            self._deliver(link)

    def _deliver(self, link):
        link.is_held, link.port.process.has_mail = False, True
        try:
            if link in self._connections:
                self._flush(link)
        except OSError:
            self._close(link)

    def _close(self, link):
        if link in self._connections:
            link.port.poll.unregister(link.socket)
            del link.port.links[link.socket.fileno()]
            link.port.process.has_mail = True
            super()._close(link)
