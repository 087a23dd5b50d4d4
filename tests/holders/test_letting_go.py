"""Holders let go while the quorum is away, and stay alive. Each key must be free within two TTLs
after the cluster serves again. See README.md."""
import contextlib
import itertools
import time
import types

import pytest

import clients
from harness import check
from holders_bed import HANG_S, Bed
from holders_trial import LOOK_S, TTL_S, WAITS_MS, Hold
from paths import PATHS

TTL_MS = TTL_S * 1000
LIMIT = 1000  # of the semaphores and quotas, so that nobody waits
QUICK = [("socket", "killed"), ("list", "frozen"), ("embedded", "killed")]


def endings_of(client, kind):
    """The ways in which a program can let go of such a hold during the outage.

    releases              It releases at once.
    releases_lost         It releases after it has learned of the loss.
    releases_blocked      It releases, and blocks its event loop beyond the deadline.
    releases_behind_take  Its release times out while a take of the key is failing.
    walks_away            It learns of the loss, keeps its lock object, and never asks or releases.
    waits_again           It does the same, but waits for the key again. The old token must go.
    """
    yield from ("releases", "releases_lost")
    if kind == "turn" or kind == "keeper" and client.name in ("asyncio", "uvloop"):
        yield "releases_blocked"
    if kind == "keeper" or client.name in ("c", "embedded") and kind in ("lock", "quota"):
        yield "releases_behind_take"
    elif client.name != "pool" and not client.is_example:
        yield "waits_again"
        if (client.name, kind) != ("cli", "election"):  # which campaigns again by itself
            yield "walks_away"


class Leaver(Hold):
    """A hold on a key of its own."""

    def __init__(self, client, kind, ending):
        limit = LIMIT if kind in ("semaphore", "quota") else 1
        self.queue = types.SimpleNamespace(kind=kind, key=f"{kind}.{client.name}.{ending}",
                                           limit=limit)
        super().__init__(client, self.queue, "holds", WAITS_MS[-1])
        self.ending, self.lease_key = ending, None

    def end_by(self, order):
        self.state = "ending"
        self.client.order(order, self.id)

    def wait_again(self):
        Hold(self.client, self.queue, "awaits", self.wait_ms).start()

    def is_among(self, tokens):
        """`tokens` has the token of each key. Only a new wait may get the key a new one."""
        token = tokens.get(self.lease_key)
        return token == self.token if self.ending == "waits_again" else token is not None


class Leavers:
    """Each client has a hold for each of its kinds and endings."""

    def __init__(self, bed, members):
        self.bed, self.clients = bed, members
        self.holds = [Leaver(client, kind, ending) for client in members for kind in client.kinds
                      for ending in endings_of(client, kind)]

    def who(self, ending):
        return [hold for hold in self.holds if hold.ending == ending]

    def believed(self):
        return {hold for client in self.clients for hold in client.believed()}

    def wait_until_none(self, is_pending, what):
        """`is_pending` gets a hold, and whether its client believes in it."""
        end_s = time.monotonic() + HANG_S
        while True:
            believed = self.believed()
            if not (pending := [hold for hold in self.holds if is_pending(hold, hold in believed)]):
                return
            check(time.monotonic() < end_s, f"not within {HANG_S} s: {what}: {pending}")
            time.sleep(LOOK_S)

    def enter(self):
        self.believed()  # which waits until the drivers have started
        for ending in sorted({hold.ending for hold in self.holds}):  # to spread the TLS handshakes
            for hold in self.who(ending):
                hold.start()
            self.wait_until_none(lambda hold, _: hold.state == "waiting", "the holders enter")
        keys = {lease["token"]: lease["key"] for lease in self.bed.ask("list")["leases"]}
        for hold in self.holds:
            check(hold.token in keys, f"{hold} has no lease: {hold.failure or hold.loss}")
            hold.lease_key = keys[hold.token]

    def let_go_of_held(self):
        for hold in self.who("releases"):
            hold.end()
        for hold in self.who("releases_behind_take"):
            hold.client.order("take", hold.id)
        time.sleep(LOOK_S)
        for hold in self.who("releases_behind_take"):
            hold.end_by("end_hastily")
        for hold in self.who("releases_blocked"):
            hold.end_by("end_blocked")

    def let_go_of_lost(self):
        self.wait_until_none(lambda _, is_believed: is_believed, "the holders learn of the loss")
        for hold in self.who("releases_lost"):
            hold.end()
        self.wait_until_none(lambda hold, _: hold.state == "ending", "the releases return")
        for hold in self.who("waits_again"):
            hold.wait_again()

    def await_free_keys(self):
        """Returns how long that took by the cluster's clock. It asks no client meanwhile: a program
        that asks whether it holds a lock has not walked away."""
        page = self.bed.ask("list")
        began_ms = page["clock_ms"]
        check(self.still_in(page), "no lease has outlasted the outage, so the cell shows nothing")
        while kept := self.still_in(page):
            check(page["clock_ms"] <= began_ms + 2 * TTL_MS,
                  "\n".join(f"{hold.key} is STILL RENEWED" for hold in kept))
            time.sleep(LOOK_S)
            page = self.bed.ask("list")
        return page["clock_ms"] - began_ms

    def still_in(self, page):
        tokens = {lease["key"]: lease["token"] for lease in page["leases"]}
        return [hold for hold in self.holds if hold.is_among(tokens)]


@contextlib.contextmanager
def killed(nodes):
    for node in nodes:
        node.kill()
    yield
    for node in nodes:
        node.start()


@contextlib.contextmanager
def frozen(nodes):
    for node in nodes:
        node.pause()
    yield
    for node in nodes:
        node.resume()


OUTAGES = {"killed": killed, "frozen": frozen}


def clients_on(bed, path_name, is_quick):
    if path_name == "embedded":
        yield clients.embedded(bed)
        return
    path = PATHS[path_name](bed)
    yield from clients.libraries(bed, path.address(), is_quick)
    yield clients.pool(bed, path.address())
    if path.has_http:
        yield from clients.node_library(bed, path.http_hosts())
        yield from clients.examples(bed)


@pytest.mark.timeout(600)
@pytest.mark.parametrize("path_name, outage", [
    pytest.param(*cell, marks=pytest.mark.quick if cell in QUICK else ())
    for cell in itertools.product(("socket", "list", "embedded"), OUTAGES)])
def case_letting_go(path_name, outage, pytestconfig):
    with Bed() as bed:
        bed.start(node_count=3, spare_count=0, has_volumes=False, role="take")
        is_quick = pytestconfig.getoption("rounds") == "quick"
        leavers = Leavers(bed, list(clients_on(bed, path_name, is_quick)))
        leavers.enter()
        bed.let_follow()
        with OUTAGES[outage](bed.others()):
            leavers.let_go_of_held()
            leavers.let_go_of_lost()
        bed.cluster.wait_ready(deadline_s=HANG_S)
        took_ms = leavers.await_free_keys()
        believed = leavers.believed().intersection(leavers.holds)  # fails if a driver has ended
        check(not believed, f"{believed} believe in leases that have ended")
    return f"{len(leavers.holds)} keys were free {took_ms / 1000:.1f} s after the outage"
