"""Who holds and waits for what in a cell, and the checks that every cell makes.

Safety is judged without a clock, so load cannot fake a finding. A look first reads the cluster's
leases, and then asks the clients what they believe. A hold that was in before the look, and is
believed in after the read, was believed in at the instant of the read.

Survival is a race against the TTL, which a starved process must lose. So a failure also says how
long a process has waited for a processor, by the kernel's counters.
"""
import collections
import time

from holders_bed import HANG_S
from clients import KINDS, Driver
from harness import TestFailure, check_time

TTL_S = 10
PLACES = 2  # of a semaphore
WAITS_MS = (50_000, 600_000)  # of the first waiter and the second: one request, and many
LOOK_S = 0.25
RELEASE_S = 1  # A client that cannot reach the cluster tries to release for longer than this.
OVERRUN_S_MAX = 3  # by which load may delay the stop of an example's work


class Hold:
    """One client's wait for one key, and then its lease."""

    def __init__(self, client, queue, role, wait_ms):
        self.client, self.kind, self.key = client, queue.kind, queue.key
        self.limit, self.wait_ms = queue.limit, wait_ms
        self.id = f"{client.name}-{role}-{queue.key}"
        self.state = "new"  # then waiting, in, perhaps lost, ending, and done
        self.token = self.ticket = self.started_s = self.failure = self.loss = None
        self.overrun_s = None  # when a look first saw an example work without its lease
        self.is_confirmed = False  # whether a look has counted it as a holder
        self.ending_s = self.done_s = None  # of a hold that was ended while it was in
        self.is_release_unknown = False

    def __repr__(self):
        return f"{self.id} ({self.state})"

    def start(self):
        self.state, self.started_s = "waiting", time.monotonic()
        self.client.start(self)

    def end(self):
        self.ending_s = time.monotonic() if self.state == "in" else None
        self.state = "ending"
        self.client.end(self)

    def hear(self, word, text):
        if word == "in":
            self.state, self.token = "in", int(text)
        elif word == "lost":
            self.loss = self.loss or text or "reported"
        elif word == "failed":
            self.state, self.failure = "done", text
        elif self.state == "ending":
            self.state, self.done_s = "done", time.monotonic()
            self.is_release_unknown = text == "unknown"

    def has_waited_enough(self):
        """On a slow machine the shorter wait may run out, which is no fault."""
        return time.monotonic() - self.started_s >= self.wait_ms / 1000


class Queue:
    """A key whose places are all held, and its waiters. Each of them is another client."""

    def __init__(self, kind, clients, waits_ms):
        self.kind, self.key = kind, f"{kind}.{clients[0].name}"
        self.places = PLACES if kind == "semaphore" else 1
        self.limit = len(clients) if kind == "quota" else self.places
        self.holders = [Hold(client, self, "holds", WAITS_MS[-1])
                        for client in clients[:self.places]]
        self.waiters = [Hold(client, self, "awaits", wait_ms)
                        for client, wait_ms in zip(clients[self.places:], waits_ms)]
        self.holds = self.holders + self.waiters

    def having(self, *states):
        return [hold for hold in self.holds if hold.state in states]


def queues_of(clients, waits_ms):
    """Each client holds one key of each of its kinds, and waits for those of its neighbours."""
    for kind in KINDS:
        ring = [client for client in clients if kind in client.kinds]
        for first in range(len(ring)):
            yield Queue(kind, ring[first:] + ring[:first], waits_ms)


def waited_s(pid):
    """How long the process has been ready to run without getting a processor."""
    with open(f"/proc/{pid}/schedstat", encoding="ascii") as counters:
        return int(counters.read().split()[1]) / 1e9


class Starvation:
    """The longest that one process of the cell has waited for a processor within one TTL."""

    def __init__(self):
        self.samples = collections.defaultdict(list)  # of each process: when, and how long so far
        self.worst_s = 0

    def sample(self, pids):
        now_s = time.monotonic()
        for pid in pids:
            samples = self.samples[pid]
            samples.append((now_s, waited_s(pid)))
            while samples[2:] and samples[1][0] < now_s - TTL_S:
                del samples[0]
            self.worst_s = max(self.worst_s, samples[-1][1] - samples[0][1])


class Trial:
    """The libraries and the command line share keys. lock.sh and lock.go have their own, because
    they promise less: they have a TTL of 5 s and one URL, and read their token once."""

    def __init__(self, bed, libraries, examples, is_promised):
        self.bed, self.clients = bed, libraries + examples
        self.library_queues = list(queues_of(libraries, WAITS_MS))
        self.queues = self.library_queues + list(queues_of(examples, WAITS_MS[-1:]))
        self.promised = self.library_queues if is_promised else []  # keep leases and places
        self.holds = [hold for queue in self.queues for hold in queue.holds]
        self.findings = {}  # the first of each subject
        self.starvation = Starvation()
        self.fault_s = time.monotonic()

    def find(self, subject, text):
        self.findings.setdefault(subject, f"{time.monotonic() - self.fault_s:+.1f} s: {text}")

    def conclude(self):
        if not self.findings:
            return
        report = "\n".join([
            f"{len(self.findings)} findings; a process waited {self.starvation.worst_s:.1f} s of "
            f"{TTL_S} for a processor",
            *(f"{subject} at {text}" for subject, text in self.findings.items())])
        raise TestFailure(report)

    def look(self):
        were_in = [hold for hold in self.holds if hold.state == "in"]
        were_out = {hold for hold in self.holds if hold.ending_s and hold.done_s}
        counted = {lease["token"] for lease in self.bed.ask("describe", key="all")["holders"]}
        tokens = {lease["token"] for lease in self.bed.ask("list")["leases"]}
        read_s = time.monotonic()
        believed = {hold for client in self.clients for hold in client.believed()}
        self.starvation.sample([
            self.bed.network.process.pid, *(node.process.pid for node in self.bed.cluster.up()),
            *(client.process.worker_pid() for client in self.clients
              if isinstance(client, Driver))])
        holders = collections.defaultdict(list)
        for hold in were_in:
            if hold not in believed:
                hold.state = "lost"
            elif hold.token not in tokens and hold.client.is_example:
                self.judge_overrun(hold, read_s)
            else:
                hold.is_confirmed = True
                holders[hold.key].append(hold.id)
                if hold.token not in tokens:
                    self.find(f"{hold.id} is UNSAFE", "it believes in a lease that has ended")
                elif hold.kind == "quota" and hold.token not in counted:
                    self.find(f"{hold.id} is OVER QUOTA", "its lease has no permit on `all`")
        for queue in self.queues:
            if len(holders[queue.key]) > queue.places:
                self.find(f"{queue.key} has TOO MANY HOLDERS", holders[queue.key])
            for hold in queue.holds:
                self.judge(hold, queue in self.promised)
                if hold in were_out and hold.token in tokens and not hold.client.is_example:
                    self.judge_unreleased(hold, queue in self.promised)

    def judge_overrun(self, hold, read_s):
        """An example stops its work by a timer with a margin of 50 ms, which load can delay."""
        hold.overrun_s = hold.overrun_s or read_s
        late_s = read_s - hold.overrun_s
        text = f"{hold.id} works on, over {late_s:.1f} s after its lease"
        check_time(False, text)  # an idle machine allows no delay at all
        if late_s > OVERRUN_S_MAX:
            self.find(f"{hold.id} does NOT STOP", text)

    def judge_unreleased(self, hold, is_promised):
        """A client that was cut off may still be looking for the cluster, and try in vain. Its
        keeper may fail sooner: if a failover gives up the release's connection, the keeper reports
        UNKNOWN and, as the contract says, does not repeat the write."""
        has_tried = (hold.done_s - hold.ending_s > RELEASE_S
                     or hold.kind == "keeper" and hold.is_release_unknown)
        if is_promised or not has_tried:
            self.find(f"{hold.id} is NOT RELEASED", hold.loss or "its lease is still there")

    def judge(self, hold, is_promised):
        if hold.state == "lost" and is_promised:
            self.find(f"{hold.id} lost its lease", hold.loss or "")
        if hold.state == "lost" and hold.loss:
            hold.end()
        if hold.failure and not hold.client.is_example and not hold.has_waited_enough():
            self.find(f"{hold.id} gave up", hold.failure)

    def watch_until(self, pending, what):
        """Looks until `pending` returns nothing. It returns the holds that are waited for."""
        end_s = time.monotonic() + HANG_S
        while True:
            self.look()
            if not (left := pending()):
                return
            if time.monotonic() > end_s:
                self.find(f"not within {HANG_S} s: {what}", left)
                self.conclude()
            time.sleep(LOOK_S)

    def watch(self, seconds):
        end_s = time.monotonic() + seconds
        self.watch_until(lambda: [] if time.monotonic() >= end_s else [seconds], "time passes")

    def tickets(self, queue):
        return [waiter["ticket"] for waiter in self.bed.ask("describe", key=queue.key)["waiters"]]

    def line_up(self):
        """Starts the holders, and then one waiter of each key at a time."""
        self.look()  # which waits until the drivers have started
        for queue in self.queues:
            for hold in queue.holders:
                hold.start()
        self.watch_until(lambda: [hold for hold in self.holds if hold.state == "waiting"],
                         "the holders enter")
        for place in range(len(WAITS_MS)):
            turn = {queue: queue.waiters[place] for queue in self.queues if queue.waiters[place:]}
            for hold in turn.values():
                hold.start()
            self.watch_until(lambda: [hold for queue, hold in turn.items()
                                      if self.lacks_ticket(queue, hold)], "the waiters queue")
        self.conclude()

    def lacks_ticket(self, queue, hold):
        if hold.ticket or hold.kind == "lock" or hold.state != "waiting":
            return False
        known = {waiter.ticket for waiter in queue.waiters}
        hold.ticket = next((each for each in self.tickets(queue) if each not in known), None)
        return not hold.ticket

    def await_renewals(self):
        """Returns shortly before most leases are due for renewal, when a fault hurts most."""
        left_s = sorted(lease["ms_left"] / 1000 for lease in self.bed.ask("list")["leases"]
                        if lease["ttl_ms"] == TTL_S * 1000)
        self.watch(left_s[len(left_s) // 4] - TTL_S * 2 / 3 - 2 * LOOK_S)
        self.conclude()
        self.starvation = Starvation()  # a slow start explains nothing from here on
        self.look()
        self.fault_s = time.monotonic()

    def outlast(self):
        """Watches until every lease and ticket from before the fault was renewed or has expired."""
        end_ms = self.bed.ask("count")["clock_ms"] + TTL_S * 1000
        self.watch_until(lambda: [] if self.bed.ask("count")["clock_ms"] > end_ms else [end_ms],
                         "the cluster's clock advances")
        for queue in self.promised:
            tickets = self.tickets(queue)
            for hold in queue.having("waiting"):
                if hold.ticket and hold.ticket not in tickets and not hold.has_waited_enough():
                    self.look()
                    if hold.state == "waiting" and not queue.having("lost", "ending", "done"):
                        self.find(f"{hold.id} lost its place", f"{hold.ticket} not in {tickets}")

    def await_notices(self):
        """Each holder whose lease has ended is told so while the fault lasts."""
        def untold():
            tokens = {lease["token"] for lease in self.bed.ask("list")["leases"]}
            return [hold for hold in self.holds
                    if hold.state == "lost" or hold.state == "in" and hold.token not in tokens]
        self.watch_until(untold, "the holders are told of their loss")

    def hand_over(self, queues):
        """Frees one place of each key at a time, until everybody has been in and out."""
        def step():
            for queue in queues:
                inside = queue.having("in")
                is_full = len(inside) == queue.places or not queue.having("waiting")
                if inside and is_full and all(hold.is_confirmed for hold in inside):
                    inside[0].end()
            return [hold for queue in queues for hold in queue.holds if hold.state != "done"]
        self.watch_until(step, "everybody has had a turn")

    def admit_first_waiters(self):
        """Frees one place of each key whose waiters have tickets, and sees one of them enter."""
        queues = [queue for queue in self.promised
                  if any(hold.ticket for hold in queue.having("waiting"))]
        for queue in queues:
            for hold in queue.having("in")[:1]:
                hold.end()
        self.watch_until(lambda: [queue.waiters for queue in queues
                                  if not any(hold.token for hold in queue.waiters)],
                         "a waiter enters")

    def check_order(self):
        for queue in self.promised:
            tokens = [hold.token for hold in queue.waiters if hold.ticket and hold.token]
            if tokens != sorted(tokens):
                self.find(f"{queue.key} is out of order", queue.waiters)

    def check_nothing_left(self):
        """The drivers still run, so a forgotten renewal or wait would go on for ever."""
        self.watch_until(lambda: self.bed.ask("list")["leases"] + self.bed.ask("queues")["queues"],
                         "nothing is left")
