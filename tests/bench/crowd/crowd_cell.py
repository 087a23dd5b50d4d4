"""One cell: a program with many callers and some held locks goes through one fault."""
import bisect
import dataclasses
import itertools
import select
import time

from crowd_faults import FAULTS, Counts
from crowd_sites import KEPT_TTL_MS, SITES, TenureSite
from harness import check

SHAPES = ("distinct", "one_key", "own_keys")
KEPT = [f"kept-{number}" for number in range(50)]
# What each kept lock has left, at least, when the fault begins. With much less, no client could
# keep the lock through the longest outage.
FRESH_MS = KEPT_TTL_MS - 4000
GROUP = 10  # waiters that line up together
AT_NODE = 16  # waiters of one process that get tickets, at least; the rest may wait inside it
LOOK_S = 0.02
PATIENCE_S = 60
# From "Limit the dials" in docs/protocol.md.
DIALS_PER_S = 100
C_KINDS_OF_CALL = 3  # renewals, waits and all others
C_FIRST_SEARCHES, C_FIRST_SEARCHES_FAR, C_FAR_MS = 16, 64, 10  # for each kind of call


@dataclasses.dataclass(frozen=True)
class Cell:
    client: str
    shape: str
    fault: str
    callers: int = 500
    round_trip_ms: int = 0
    outage_s: float | None = None  # in place of the fault's own length


class Crowd:
    """The driver, and what it has said. A call's id is CALLER-TURN."""

    def __init__(self, process):
        self.process, self.turns = process, itertools.count()
        self.kept, self.lost, self.errors = set(), set(), 0
        self.busy = set()  # the callers with a call under way
        self.starting = set()  # those of them that may not have reached the client yet
        self.served_s = {}  # when each caller was first granted a key, in that order
        self.is_looping = False  # whether a caller that has not been served calls again

    def order(self, lines):
        self.process.popen.stdin.write("".join(f"{line}\n" for line in lines).encode())

    def call(self, callers, key=None):
        """`key` is a format for the caller's number. Without it, each call has a new key."""
        self.busy.update(callers)
        self.starting.update(callers)
        ids = {caller: f"{caller}-{next(self.turns)}" for caller in callers}
        self.order(f"call {id} {key.format(caller) if key else id}" for caller, id in ids.items())

    def listen(self):
        select.select([self.process.popen.stdout], [], [], LOOK_S)
        check(self.process.popen.poll() is None, f"the driver has ended: {self.process.errors()}")
        for word, name, *_ in self.process.lines():
            if word in ("kept", "lost"):
                getattr(self, word).add(name)
                continue
            caller = int(name.split("-")[0])
            if word == "error":
                self.errors += 1
            elif word == "asks":
                self.starting.discard(caller)
            elif word == "in" and not self.is_looping:
                self.served_s.setdefault(caller, time.monotonic())
            elif word == "out":
                self.busy.remove(caller)
                if caller not in self.served_s:
                    self.call([caller])

    def listen_until(self, is_done):
        end_s = time.monotonic() + PATIENCE_S
        while not (done := is_done()) and time.monotonic() < end_s:
            self.listen()
        return done

    def listen_for(self, seconds):
        end_s = time.monotonic() + seconds
        self.listen_until(lambda: time.monotonic() >= end_s)

    def require(self, is_done, what):
        check(self.listen_until(is_done), f"not within {PATIENCE_S} s: {what}")


def busiest_second(samples):
    """The most by which a count has grown in one second. A sample is a time and the count."""
    times = [at_s for at_s, _ in samples]
    return max(samples[bisect.bisect_right(times, at_s + 1) - 1][1] - count
               for at_s, count in samples)


def count_overtakers(order):
    """How many waiters were served before somebody of an earlier group."""
    groups = [caller // GROUP for caller in reversed(order)]
    return sum(group > least for group, least in zip(groups, itertools.accumulate(groups, min)))


class Play:
    def __init__(self, cell, site):
        self.cell, self.site = cell, site
        self.crowd = Crowd(site.open(cell.client))
        self.counts = Counts(site, self.crowd.process.popen.pid)
        self.callers = range(cell.callers)
        self.gates = {"distinct": [], "one_key": ["gate"],
                      "own_keys": [f"gate-{caller}" for caller in self.callers]}[cell.shape]

    def keep_locks(self):
        self.crowd.order(f"keep {key}" for key in KEPT)
        self.crowd.require(lambda: len(self.crowd.kept) == len(KEPT), "the locks are held")
        self.kept_s = time.monotonic()
        if self.site.can_be_read:
            self.tokens = [lease["token"] for lease in self.site.leases(KEPT)]

    def least_left_ms(self):
        """Of the kept locks. One that the cluster has ended counts as lost, whatever the driver
        believes. Another system's are taken to be renewed at each third of their TTL."""
        if not self.site.can_be_read:
            return KEPT_TTL_MS - (time.monotonic() - self.kept_s) * 1000 % (KEPT_TTL_MS / 3)
        leases = dict(zip(KEPT, self.site.leases(KEPT)))
        self.crowd.lost.update(key for key, token in zip(KEPT, self.tokens)
                               if not leases[key] or leases[key]["token"] != token)
        return min((leases[key]["ms_left"] for key in KEPT if key not in self.crowd.lost),
                   default=KEPT_TTL_MS)

    def await_renewal(self, least_ms):
        """A lock outlasts two thirds of its TTL only if it was renewed just before."""
        def is_renewed():
            self.crowd.listen_for(0.1)
            return self.least_left_ms() >= least_ms()
        self.crowd.listen_until(is_renewed)

    def gather(self):
        """Starts the callers. Those of distinct keys make one call each, the others wait."""
        crowd, site = self.crowd, self.site
        if self.cell.shape == "distinct":
            crowd.call(self.callers)
            crowd.require(lambda: not crowd.busy, "each caller has made its first call")
            crowd.served_s.clear()
            return
        site.block(self.gates)
        if self.cell.shape == "own_keys":
            crowd.call(self.callers, "gate-{}")
            for gate in self.gates:
                crowd.require(lambda: site.count_waiters(gate), "each caller waits")
            return
        for first in self.callers[::GROUP]:
            crowd.call(self.callers[first:first + GROUP], "gate")
            crowd.require(lambda: not crowd.starting and site.count_waiters("gate") >= min(
                len(crowd.busy), AT_NODE), "a group waits")

    def count_idle_writes(self):
        """Each second, while the callers only wait."""
        before = self.site.count_writes()
        self.crowd.listen_for(10)
        return (self.site.count_writes() - before) / 10

    def go_through_fault(self):
        """Returns the most dials in one second of the outage."""
        crowd, is_calm = self.crowd, self.cell.fault == "calm"
        if not is_calm:
            self.await_renewal(lambda: FRESH_MS)
        if not self.gates:
            crowd.is_looping = not is_calm
            crowd.call(self.callers)
            crowd.listen_for(0 if is_calm else 0.2)
        self.handshakes = self.counts.handshakes()
        samples = [(time.monotonic(), self.counts.dials())]
        with FAULTS[self.cell.fault](self.site) as outage_s:
            end_s = time.monotonic() + (outage_s and (self.cell.outage_s or outage_s))
            while time.monotonic() < end_s:
                crowd.listen()
                samples.append((time.monotonic(), self.counts.dials()))
        return busiest_second(samples)

    def recover(self):
        """The cluster has returned once it has answered somebody else."""
        crowd = self.crowd
        if self.gates:
            self.site.unblock(self.gates)
        elif self.cell.fault != "calm":
            self.site.await_service()
        back_s = time.monotonic()
        if crowd.is_looping:
            crowd.listen()  # These grants may be from before the return.
            crowd.is_looping = False
        crowd.listen_until(lambda: not crowd.busy)
        times_s = [at_s - back_s for at_s in crowd.served_s.values()] or [PATIENCE_S]
        figures = {"unserved": len(self.callers) - len(crowd.served_s),
                   "first_s": min(times_s), "last_s": max(times_s),
                   "handshakes": self.counts.handshakes() - self.handshakes}
        if self.cell.fault != "calm":
            self.await_renewal(lambda: KEPT_TTL_MS - (time.monotonic() - back_s) * 1000)
        self.least_left_ms()
        return figures


def play(cell):
    """The cell's figures; README.md says what each means."""
    with SITES[cell.client]() as site:
        game = Play(cell, site)
        game.keep_locks()
        site.network.ways(site.clients_host, site.server_hosts, delay_ms=cell.round_trip_ms / 2)
        began_s = time.monotonic()
        game.gather()
        figures = {"gather_s": time.monotonic() - began_s}
        if cell.shape == "own_keys":
            figures["writes_per_s"] = game.count_idle_writes()
        figures["dials_per_s"] = game.go_through_fault()
        figures |= game.recover()
        if cell.shape == "one_key":
            figures["overtakers"] = count_overtakers(list(game.crowd.served_s))
        return {**figures, "lost": len(game.crowd.lost), "errors": game.crowd.errors}


def dials_per_s_max(cell):
    """C's first searches come on top of the rate, and each of them dials every node once."""
    if cell.client != "c":
        return DIALS_PER_S
    searches = C_FIRST_SEARCHES if cell.round_trip_ms < C_FAR_MS else C_FIRST_SEARCHES_FAR
    return DIALS_PER_S + C_KINDS_OF_CALL * searches * len(TenureSite.server_hosts)


def missed_counts(cell, figures):
    """The bounds that no load on the machine excuses."""
    handshakes_max = 600 if (cell.client, cell.shape) == ("c", "one_key") else 150
    bounds = {"lost": 0, "unserved": 0, "dials_per_s": dials_per_s_max(cell)}
    if cell.shape != "own_keys" and cell.fault != "calm":
        bounds["handshakes"] = handshakes_max
    return [f"{name} is {figures[name]}, over {most}" for name, most in bounds.items()
            if figures[name] > most]


def missed_times(figures, calm_figures):
    bounds = {"first_s": 2, "last_s": 2 * calm_figures["last_s"] + 2}
    return [f"{name} is {figures[name]:.2f}, over {most:.2f}" for name, most in bounds.items()
            if figures[name] > most]
