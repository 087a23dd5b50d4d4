"""Remote clients in C and Python whose node is killed, frozen or cut off from the others.

In each round both clients are steered to one node, which then fails with a `take` of each in hand.
The fault lasts until every lease has been renewed through another node. Meanwhile a rival takes the
same keys, and must still have them after the node has come back.
"""
import collections
import concurrent.futures
import contextlib
import os
import queue
import subprocess
import sys
import threading
import time

import pytest

from api import ApiError
from harness import Cluster, TestFailure, check, check_time, wait_until
from proxy import CHUNK, Proxy
from test_network import cut_off

HERE = os.path.dirname(os.path.abspath(__file__))
TTL_MS = 10000  # of the holders' leases
RESUME_S = {"kill": 1, "freeze": 3, "cut": 3}
CLUSTERS_MAX = 4  # a round mostly waits, so long runs play several clusters side by side


class Door(Proxy):
    """The way to one node's network port. It can be shut, which steers clients elsewhere. It never
    tells the node that a client has hung up, as a network may not, so late requests stay alive."""

    def __init__(self, node):
        self.is_shut = False
        self.abandoned = []
        super().__init__(node.api_port, lambda _: 0)

    def set_shut(self, is_shut):
        with self.lock:
            self.is_shut = is_shut
            for pair in list(self.pairs) if is_shut else []:
                self._forget(pair)
            while self.abandoned:
                self.abandoned.pop().close()

    def _accept(self):
        if self.is_shut:
            self.listener.accept()[0].close()
        else:
            super()._accept()

    def _relay(self, ready, pair, other):
        with self.lock:
            if pair not in self.pairs:
                return
            with contextlib.suppress(OSError):
                if data := ready.recv(CHUNK):
                    other.sendall(data)
                    return
            if ready is pair.near:
                self.abandoned.append(pair.far.dup())
            self._forget(pair)


class Holder:
    """A process of remote_holder.c or remote_holder.py."""

    def __init__(self, name, command, url):
        self.name, self.lines = name, queue.Queue()
        self.process = subprocess.Popen([*command, url, name], stdin=subprocess.PIPE,
                                        stdout=subprocess.PIPE, text=True, bufsize=1)
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        for line in self.process.stdout:
            self.lines.put((line.split(), time.monotonic()))

    def order(self, line):
        print(line, file=self.process.stdin)

    def expect(self, word):
        """The last word of its next line, and when that came."""
        try:
            words, heard_s = self.lines.get(timeout=30)
        except queue.Empty:
            raise TestFailure(f"the {self.name} client never says {word}") from None
        check(words[0] == word, f"the {self.name} client says {words}, not {word}")
        return words[-1], heard_s

    def close(self):
        self.process.kill()
        self.process.wait()


def ask(node, method, **parameters):
    with node.api() as api:
        return api.retry(lambda: api.result(method, **parameters))


def kept_leases(node):
    """The cluster's clock, and for each kept key its token and the clock at its last renewal."""
    page = ask(node, "list", prefix="kept/")
    return page["clock_ms"], {
        lease["key"]: (lease["token"], page["clock_ms"] + lease["ms_left"] - TTL_MS)
        for lease in page["leases"]}


def steer(doors, target, holders):
    for node, door in doors.items():
        door.set_shut(node is not target)
    for pause_s in 0.3, 0:  # a keeper that connects again may take the first call's connection
        for holder in holders:
            holder.order("call")
            holder.expect("called")
        time.sleep(pause_s)
    for door in doors.values():
        door.set_shut(False)


def heal(cluster, target, fault):
    if fault == "kill":
        target.start()
    elif fault == "freeze":
        target.resume()
    for node in cluster.nodes:
        node.proxy.heal()


def play_round(cluster, doors, holders, number, tokens):
    """Returns the fault, the longest time until a call was served, and how the takes ended."""
    fault = list(RESUME_S)[number % 3]
    target = cluster.leader() if number % 2 else cluster.followers()[0]
    other = next(node for node in cluster.nodes if node is not target)
    steer(doors, target, holders)
    with target.remote(cluster.token_path) as control:
        {"kill": target.kill, "freeze": target.pause, "cut": lambda: cut_off(cluster, target)}[
            fault]()
        began_s = time.monotonic()
        if fault == "freeze":  # without a channel, to show that a late take would land
            control.send("take", key=f"control/{number}", owner="control", ttl_ms=TTL_MS)
        for holder in holders:
            holder.order(f"take {holder.name}/{number}")
            holder.order("call")
        takes = [f"{holder.name} {holder.expect('took')[0]}" for holder in holders]
        resumed_s = max(holder.expect("called")[1] for holder in holders) - began_s
        check_time(resumed_s <= RESUME_S[fault], f"round {number}: {fault}: {resumed_s:.2f} s")
        for holder in holders:
            ask(other, "take", key=f"{holder.name}/{number}", owner="rival", ttl_ms=600000)
        failed_ms = kept_leases(other)[0] - (time.monotonic() - began_s) * 1000

        def all_renewed():
            leases = kept_leases(other)[1]
            check({key: token for key, (token, _) in leases.items()} == tokens,
                  f"round {number}: {fault}: a lease is lost: {leases}")
            return all(renewed_ms > failed_ms + 500 for _, renewed_ms in leases.values())

        wait_until(all_renewed, "all leases are renewed through another node", pause_s=0.2)
        heal(cluster, target, fault)
        if fault == "freeze":
            with contextlib.suppress(ApiError):
                takes += ["control"] * (control.receive()[1].error is None)
    cluster.wait_ready()
    wait_until(lambda: cluster.count_voters() == 3, "three voters")
    ask(target, "take", key="barrier", owner="barrier", ttl_ms=10)  # behind what the node still had
    return fault, resumed_s, takes


def play_cluster(numbers):
    with Cluster(3, with_proxies=True, with_api=True) as cluster, contextlib.ExitStack() as stack:
        cluster.token_path = cluster.token_file()
        doors = {node: stack.enter_context(contextlib.closing(Door(node)))
                 for node in cluster.nodes}
        addresses = ",".join(f"127.0.0.1:{door.port}" for door in doors.values())
        url = f"tenure://{addresses}?token_file={cluster.token_path}"
        commands = {"c": [cluster.program("remote_holder")],
                    "python": [sys.executable, "-B", os.path.join(HERE, "remote_holder.py")]}
        holders = [stack.enter_context(contextlib.closing(Holder(name, command, url)))
                   for name, command in commands.items()]
        for holder in holders:
            holder.expect("ready")
        tokens = {key: token for key, (token, _) in kept_leases(cluster.leader())[1].items()}
        check(len(tokens) == 10 * len(holders), f"the leases to keep: {tokens}")
        played = [play_round(cluster, doors, holders, number, tokens) for number in numbers]
        steer(doors, cluster.leader(), holders)  # fails if a holder has said `lost`
        keys = [f"{holder.name}/{number}" for holder in holders for number in numbers]
        for key, lease in zip(keys, ask(cluster.leader(), "owner", keys=keys)["leases"]):
            check(lease and lease["owner"] == "rival", f"a late take got {key} back: {lease}")
        return played


@pytest.mark.time_bound
@pytest.mark.rounds(3, long=100)
@pytest.mark.timeout(180)
def case_remote_rounds(rounds):
    count = max(1, min(CLUSTERS_MAX, rounds // 6))
    shares = [range(rounds * i // count, rounds * (i + 1) // count) for i in range(count)]
    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        played = [each for share in pool.map(play_cluster, shares) for each in share]
    takes = collections.Counter(take for *_, ended in played for take in ended)
    landed = takes.pop("control", 0)
    check(rounds < 3 or (takes["c UNKNOWN"] and takes["python UNKNOWN"] and landed),
          f"no take was delayed: {takes}, {landed}")
    longest = {fault: max(took_s for each, took_s, _ in played if each == fault)
               for fault in list(RESUME_S)[:rounds]}
    return ("no lease lost; calls resumed within " +
            ", ".join(f"{took_s:.2f} s of a {fault}" for fault, took_s in longest.items()) +
            f"; takes {dict(takes)}, none late; {landed} without a channel landed late")
