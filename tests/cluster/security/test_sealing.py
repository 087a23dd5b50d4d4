"""Leaving --insecure-network behind, and other keys and authorities under load: U5."""
import os
import random
import shutil
import threading

import pytest

from api import ApiError
from certificates import expect_refused, forged, rotate, signs
from clocks import give_clocks
from credentials_file import credentials_of
from harness import Cluster, TestFailure, check, wait_until
from node_process import SEED

TTL_MS = 600000
DAY_S = 24 * 3600


class Caller(threading.Thread):
    """Takes one lease after the other through one node; every call has to be done."""

    def __init__(self, node):
        super().__init__(daemon=True)
        self.node = node
        self.count = 0
        self.failure = None
        self.is_over = threading.Event()

    def run(self):
        try:
            with self.node.api() as api:
                while not self.is_over.is_set():
                    outcome = api.take(f"box-{self.count % 500}", owner="a", ttl_ms=TTL_MS)
                    check(outcome["outcome"] == "GRANTED", f"{outcome}")
                    self.count += 1
        except (ApiError, TestFailure) as failure:
            self.failure = failure

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.is_over.set()
        self.join(20)
        check(self.failure is None and self.count > 0,
              f"after {self.count} calls through node {self.node.number}: {self.failure}")


@pytest.mark.rounds(1, long=5)
@pytest.mark.timeout(240)
def case_seal(rounds):
    """U5: a cluster that spoke in clear speaks TLS after one restart of each node, and serves."""
    calls = 0
    for _ in range(rounds):
        with Cluster(3, tls=False, ready=False) as cluster:
            clocks = give_clocks(cluster)
            cluster.start()
            for clock in clocks:  # the certificate of its birth has ended
                clock.set(60 * DAY_S)
            founder, *others = cluster.nodes
            wait_until(lambda: "event=certificate_renewed" in log_of(founder), "it has another")
            lead(cluster, founder)
            code, token, err = cluster.cli(founder, "cluster", "invite", "--uses", "2")
            check(code == 0, f"cluster invite: exit {code}: {token}{err}")
            cluster.options, cluster.tls = [], True
            for node, witness in ((others[0], founder), (others[1], founder),
                                  (founder, others[0])):
                if node is others[1]:
                    check(speakers(founder) == {others[0].status()["node_id"]}, "one speaks TLS")
                if node is founder:  # the others could let somebody in without it
                    wait_until(lambda: all(keys_of(other) == 2 for other in others), "two keys")
                with Caller(witness) as caller:
                    check(node.stop() == 0, "stops in order")
                    if node is others[0]:  # X7: a key that has a member's id is not enough
                        expect_refused(node, forged(token.strip()), 3, "no such join token")
                    node.start(join=None if node is founder else token.strip())
                    cluster.wait_ready()
                calls += caller.count
            wait_until(lambda: cluster.count_voters() == 3, "three voters")
            check(all(node.status()["tls"] for node in cluster.nodes), "all speak TLS")
            cluster.digests()
            for node in cluster.nodes:  # and from now on without a token
                check(node.stop() == 0, "stops in order")
                cluster.restart(node)
            cluster.digests()
    return f"{rounds} clusters; {calls} calls meanwhile, none failed"


@pytest.mark.rounds(1, long=10)
@pytest.mark.timeout(240)
def case_other_authority(rounds):
    """U5: authority and gossip keys change under load; who is away is named, and waited for."""
    calls = 0
    with Cluster(3) as cluster:
        for _ in range(rounds):
            away, other = cluster.followers()
            leader = cluster.leader()
            downs = [log_of(node).count("event=link_down") for node in cluster.nodes]
            with Caller(leader) as caller, Caller(other) as second:
                before = authority_of(leader)
                rotate(cluster, away, "rotate-authority")
                rotate(cluster, other, "rotate-keys")
                wait_until(lambda: all(authority_of(node) not in ("", before)
                                       for node in cluster.nodes), "all have the new one alone")
                check(downs == [log_of(node).count("event=link_down") for node in cluster.nodes],
                      "no link was cut")
                name_who_is_away(cluster, leader, away)
            calls += caller.count + second.count
            cluster.digests()
        refuse_who_missed_it(cluster)
    return f"{3 * rounds} changes, {calls} calls meanwhile, none failed"


@pytest.mark.rounds(3, long=100)
@pytest.mark.timeout(240)
def case_authority_killed(rounds):
    """U5: whoever is killed while the authority changes, nobody is shut out, and one is left."""
    rng, seen = random.Random(SEED), set()
    with Cluster(3) as cluster:
        for _ in range(rounds):
            # Returns in the middle of it, at one moment or another.
            cluster.cli(rng.choice(cluster.nodes), "cluster", "rotate-authority", "--deadline",
                        f"{rng.randint(10, 80)}ms")
            killed = rng.sample(cluster.nodes, rng.randint(1, 3))
            for node in killed:
                node.kill()
            for node in killed:
                node.start()
            cluster.wait_ready()
            wait_until(lambda: len({authority_of(node) for node in cluster.nodes}) == 1 and
                       authority_of(cluster.nodes[0]), "all have one authority, the same")
            for node in cluster.nodes:
                wait_until(lambda node=node: {member["state"] for member in members_of(node)} ==
                           {"up"}, f"node {node.number} sees everybody up")
            seen.add(authority_of(cluster.nodes[0]))
        cluster.digests()
    return f"{rounds} rounds, {len(seen)} authorities, seed {SEED}"


def case_authority_half_told():
    """U5: a leader that is lost told a spare alone of the next authority: its key is gone, too."""
    with Cluster(4, ready=False) as cluster:
        *voters, spare = cluster.nodes
        cluster.start(voters)
        code, out, err = cluster.cli(voters[0], "cluster", "set", "standbys", "0")
        check(code == 0, f"cluster set: exit {code}: {out}{err}")
        spare.start(join=cluster.entrance(voters[0]))
        cluster.wait_ready()
        wait_until(lambda: spare.status()["role"] == "spare", "the fourth is a spare")
        before = authority_of(voters[0])
        kept = {path: path + ".old" for path in (os.path.join(node.data, "credentials")
                                                 for node in voters)}
        for path, copy in kept.items():
            shutil.copy(path, copy)
        cluster.followers()[0].kill()  # so that the change waits; a stop would promote the spare
        cluster.cli(cluster.leader(), "cluster", "rotate-authority", "--deadline", "500ms")
        wait_until(lambda: not authority_of(spare), "the spare knows two")
        for node in cluster.up():
            node.kill()
        for path, copy in kept.items():
            os.replace(copy, path)
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
        code, out, err = cluster.cli(voters[0], "cluster", "set", "standbys", "1")
        check(code == 0, f"cluster set: exit {code}: {out}{err}")
        wait_until(lambda: all(authority_of(node) == before and signs(node)
                               for node in cluster.nodes), "all have the first one, and its key")
        rotate(cluster, spare, "rotate-authority")
    return "the spare follows the others"


def case_authority_newcomers():
    """U5: who has a certificate and is no member yet is waited for, also behind another one."""
    with Cluster(4, ready=False) as cluster:
        founder, late, other, latest = cluster.nodes
        cluster.found()
        before = authority_of(founder)
        entrance = cluster.entrance(founder, uses=2)
        late.start(join=entrance, traps={"TRAP_FROM": "identity.new", "TRAP_FAULT": "kill@10"})
        wait_until(lambda: late.process.poll() is not None, "it dies before it is a member")
        late.kill()
        other.start(join=entrance)
        wait_until(other.is_member, "the other one is a member")
        code, out, err = cluster.cli(founder, "cluster", "rotate-authority", "--deadline", "1s")
        check(code != 0 and "UNKNOWN" in out + err, f"it waits: exit {code}: {out}{err}")
        late.start()  # by the identity that it has
        cluster.wait_ready([founder, late, other])
        wait_until(lambda: all(authority_of(node) not in ("", before)
                               for node in (founder, late, other)), "all have the new one alone")
        latest.start(join=entrance)
        wait_until(latest.status, "it answers")
        wait_until(lambda: "its CA" in latest.status()["reason"], "it says why it is kept out")
        said = log_of(latest).count("event=link_refused")
        check(said == 1, f"{said} lines say so: {latest.tail()}")
        check("join_unanswered" not in log_of(latest), "somebody answers")
    return "both are members, by the new authority; an earlier token is of no use"


def name_who_is_away(cluster, leader, away):
    """The change waits for a member that is down, which everybody names; then it ends by itself."""
    name = next(member["name"] for member in members_of(leader)
                if member["id"] == away.status()["node_id"])
    before = authority_of(leader)
    check(away.stop() == 0, "stops in order")
    code, out, err = cluster.cli(leader, "cluster", "rotate-authority", "--deadline", "500ms")
    check(code != 0 and "UNKNOWN" in out + err, f"it waits: exit {code}: {out}{err}")
    code, out, err = cluster.cli(leader, "cluster", "rotate-authority")
    check(code != 0 and "already in progress" in out + err, f"exit {code}: {out}{err}")
    for node in cluster.up():
        wait_until(lambda node=node: node.status()["old_keys"] == name, f"{name} is named")
        check([member["name"] for member in members_of(node) if member["old_keys"]] == [name],
              "and in the list of members")
    code, out, _ = cluster.cli(leader, "doctor")
    check(f"old_keys: {name}" in out, f"doctor: exit {code}: {out}")
    lead(cluster, cluster.followers()[0])  # who knows of it only what members say
    cluster.restart(away)
    for node in cluster.nodes:
        wait_until(lambda node=node: authority_of(node) not in ("", before) and
                   not node.status()["old_keys"], f"node {node.number} has the new one alone")


def refuse_who_missed_it(cluster):
    """A member that comes back with an old copy of its file hears what to do."""
    late = cluster.followers()[0]
    path = os.path.join(late.data, "credentials")
    shutil.copy(path, path + ".old")
    rotate(cluster, late, "rotate-authority")
    check(late.stop() == 0, "stops in order")
    os.replace(path + ".old", path)
    late.start()
    for node in cluster.nodes:
        wait_until(lambda node=node: "join again with a new token" in log_of(node),
                   f"node {node.number} says what to do")
    check(cluster.leader().status()["voters_up"] == 2, "it is not let in")


def authority_of(node):
    """The certificate of the authority that the node trusts; empty while there are two."""
    text = credentials_of(node)["authorities"].decode("ascii")
    return text if text.count("BEGIN CERTIFICATE") == 1 else ""


def members_of(node):
    with node.api() as api:
        return api.members()


def log_of(node):
    with open(node.log_path, encoding="utf-8") as log:
        return log.read()


def speakers(node):
    """Who speaks TLS, as that node lists it."""
    with node.api() as api:
        return {member["id"] for member in api.members() if member["tls"]}


def keys_of(node):
    """How many private keys it keeps: its own, and the authority's."""
    with open(os.path.join(node.data, "credentials"), "rb") as file:
        return file.read().count(b"BEGIN PRIVATE KEY")


def lead(cluster, node):
    """Makes it the leader, if it is not."""
    if cluster.leader() is not node:
        code, out, err = cluster.cli(node, "cluster", "transfer", node.status()["node_id"])
        check(code == 0, f"cluster transfer: exit {code}: {out}{err}")
        wait_until(lambda: cluster.leader() is node, f"node {node.number} leads")
