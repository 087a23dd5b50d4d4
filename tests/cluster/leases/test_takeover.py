"""Who may have a sandbox that is torn down, or that the table has forgotten: D2, D13."""
import os
import random
import shutil
import time

import pytest

from harness import Cluster, check

TTL_MS = 600000
IN_FLIGHT = 64


@pytest.mark.rounds(10000, long=200000)
@pytest.mark.timeout(180)
def case_destroy_race(rounds):
    """D2: one tears down, another takes; in no order of arrival both have it (P2)."""
    with Cluster(3) as cluster:
        taker, destroyer = random.sample(cluster.nodes, 2)
        with taker.api(60.0) as takes, destroyer.api(60.0) as destroys:
            endings = {}
            for start in range(0, rounds, IN_FLIGHT):
                keys = [f"box-{number}" for number in range(start, min(start + IN_FLIGHT, rounds))]
                for key, done in race(takes, destroys, keys).items():
                    words = judge(key, done)
                    endings[words] = endings.get(words, 0) + 1
        cluster.digests()
    return f"{rounds} races, {len(endings)} different endings, none with two owners"


def race(takes, destroys, keys):
    """Both ask for all the keys, their requests mixed by chance; {key: [(position, ...), ...]}."""
    turns = [(takes, [("take", key) for key in keys for _ in range(3)]),
             (destroys, [(method, key) for key in keys for method in ("claim", "release")])]
    asked, done = {}, {key: [] for key in keys}
    for _, requests in turns:
        random.shuffle(requests)
    while any(requests for _, requests in turns):
        api, requests = random.choice(turns)
        for _ in range(min(len(requests), random.randint(1, 8))):
            method, key = requests.pop()
            asked[api, ask(api, method, key)] = method, key
    for api, _ in turns:
        for _ in range(sum(1 for other, _ in asked if other is api)):
            number, reply = api.receive()
            check(not reply.error, f"{asked[api, number]}: {reply.error}")
            method, key = asked[api, number]
            outcome = {**reply.result, **reply.result["outcomes"][0]}
            done[key].append((outcome["index"], outcome["place"], method, outcome["outcome"]))
    return done


def ask(api, method, key):
    """A takes, B claims for the teardown and releases."""
    parameters = {"owner": "a" if method == "take" else "b"}
    if method != "release":
        parameters["ttl_ms"] = TTL_MS
    if method == "claim":
        parameters["destroy"] = True
    return api.send(method, key=key, **parameters)


def judge(key, done):
    """Replays what was done in the order of the log; returns the words in that order."""
    holder = None
    for _, _, method, word in sorted(done):
        if method == "take":
            expected = "TEARDOWN" if holder == "b" else "GRANTED"
            holder = holder if holder == "b" else "a"
        elif method == "claim":
            expected = "HELD" if holder == "a" else "GRANTED"
            holder = holder or "b"
        else:
            expected = "RELEASED" if holder == "b" else "NOT_OWNER"
            holder = None if holder == "b" else holder
        check(word == expected, f"{key}: {method} answered {word}, not {expected}: {sorted(done)}")
    return tuple(word for *_, word in sorted(done))


SANDBOXES = 500
GATEWAYS = 5  # the last one dies with the cluster
GRACE_MS = 4000


@pytest.mark.rounds(1, long=10)
def case_state_loss(rounds):
    """D13: the cluster is wiped and made anew; nobody adopts what is in use, the dead's is."""
    adopted_s = []
    with Cluster(3) as cluster:
        for number in range(rounds):
            fleet = Fleet(cluster, number)
            fleet.claim_all()
            wipe(cluster)
            born_s = time.monotonic()
            cluster.start()
            fleet.expect_grace()
            fleet.reestablish()
            adopted_s.append(fleet.adopt_dead(born_s))
        cluster.digests()
    return (f"{SANDBOXES} sandboxes: none of the living adopted, the dead gateway's after "
            f"{max(adopted_s):.1f} s of {GRACE_MS / 1000:.0f}")


def wipe(cluster):
    """All disks are lost at once."""
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        shutil.rmtree(node.data)
        os.mkdir(node.data)


class Fleet:
    """Gateways that hold sandboxes and, beside each node, somebody who collects the abandoned."""

    def __init__(self, cluster, number):
        self.cluster = cluster
        self.held = {f"gateway-{number}-{gateway}": [] for gateway in range(GATEWAYS)}
        self.dead = list(self.held)[-1]
        self.tokens = {}
        for sandbox in range(SANDBOXES):
            self.held[f"gateway-{number}-{sandbox % GATEWAYS}"].append(f"box-{number}-{sandbox}")

    def each(self, method, word, owners, **parameters):
        """Asks for all that those have; every outcome must be the word and its token a new one."""
        for place, owner in enumerate(owners):
            with self.cluster.nodes[place % 3].api() as api:
                outcomes = api.many(method, self.held[owner], owner=owner, ttl_ms=TTL_MS,
                                    **parameters)
            for key, outcome in zip(self.held[owner], outcomes):
                check(outcome["outcome"] == word and outcome["token"] > self.tokens.get(key, 0),
                      f"{method} of {key}, token {self.tokens.get(key)} before: {outcome}")
                self.tokens[key] = outcome["token"]

    def claim_all(self):
        self.each("claim", "GRANTED", self.held)

    def reestablish(self):
        living = [owner for owner in self.held if owner != self.dead]
        self.each("renew", "REESTABLISHED", living, reestablish=True)

    def adopt(self, node):
        """A collector asks for every sandbox there is; {word: keys}."""
        keys = [key for held in self.held.values() for key in held]
        with node.api() as api:
            outcomes = api.many("claim", keys, owner=f"collector-{node.number}", ttl_ms=TTL_MS,
                                adopt=True, grace_ms=GRACE_MS)
        words = {}
        for key, outcome in zip(keys, outcomes):
            words.setdefault(outcome["outcome"], set()).add(key)
        return words

    def expect_grace(self):
        for node in self.cluster.nodes:
            words = self.adopt(node)
            check(list(words) == ["GRACE"], f"at once after the loss: {list(words)}")

    def adopt_dead(self, born_s):
        """All collectors ask until one has what the dead gateway had; seconds since the loss."""
        abandoned = set(self.held[self.dead])
        end_s = time.monotonic() + 30
        while time.monotonic() < end_s:
            for node in self.cluster.nodes:
                words = self.adopt(node)
                granted = words.pop("GRANTED", set())
                check(granted <= abandoned, f"adopted from the living: {granted - abandoned}")
                check(words.get("HELD", set()) >= self.living(), "what is in use is held")
                if granted:
                    took_s = time.monotonic() - born_s
                    check(granted == abandoned, f"{len(granted)} of {len(abandoned)} adopted")
                    check(took_s * 1000 >= GRACE_MS, f"adopted after {took_s:.1f} s")
                    return took_s
            time.sleep(0.05)
        check(False, "what the dead gateway had is never adopted")
        return 0.0

    def living(self):
        return {key for owner, held in self.held.items() if owner != self.dead for key in held}
