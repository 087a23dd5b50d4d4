"""Clients ride through what happens to leaders and links: F6, N1, N5, and resets of links."""
import random
import statistics
import threading
import time

import pytest

from api import ApiError
from gateway import Gateway
from harness import Cluster, check, check_time, wait_until
from hosts import CUT, Network
from renewal_load import LEASES, RENEW_S, TTL_MS, Keeper

# A holder gives its lease up 1 % early, and asks again up to RENEW_S after it was heard.
RENEWAL_S_MAX = 0.99 * TTL_MS / 1000 - RENEW_S


@pytest.mark.own_core
@pytest.mark.time_bound
@pytest.mark.rounds(4, long=20)
@pytest.mark.timeout(180)
def case_leader_kills(rounds):
    """F6: a thousand leases of 2 s, renewed each 0.5 s, while leaders are killed: none is lost.

    Nor does the product's keeper lose one of as many as each of these gateways has. It knows one
    node only, so that is a fourth one, which has no vote and is never killed.
    """
    with Cluster(4, ready=False) as cluster, Gateway(cluster.nodes[3], "gateway-4") as gateway:
        *voters, standby = cluster.nodes
        cluster.start(voters)
        standby.start(join=cluster.entrance(voters[0]))
        cluster.wait_ready([standby])
        keepers = [Keeper(cluster, node) for node in voters]
        for keeper in keepers:
            keeper.claim()
            keeper.start()
        granted = gateway.keeper.claim_many([f"kept-{number}" for number in range(LEASES // 3)],
                                            ttl_ms=TTL_MS)
        check(all(outcome.ok for outcome in granted), "the claim of the product's keeper")
        for number in range(rounds):
            time.sleep(random.uniform(RENEW_S, 2 * RENEW_S))
            killed = cluster.leader()
            check(killed is not standby, "a node without a vote leads")
            check_dies_at_once(killed)
            killed.kill()
            cluster.leader()
            cluster.restart(killed)
            check_none_lost(keepers, gateway, f"kill {number}")
        for keeper in keepers:
            keeper.end()
        check_none_lost(keepers, gateway, "at the end")
        check_same_leases(gateway, granted)
        cluster.digests()
    renewed, retried = (sum(getattr(keeper, name) for keeper in keepers)
                        for name in ("renewed", "retried"))
    longest_s = max(keeper.longest_s for keeper in keepers)
    return (f"{rounds} leaders killed, {LEASES} leases: 0 lost; {renewed} renewals of a third "
            f"each, {retried} asked again, the slowest took {longest_s:.2f} s; the product's "
            f"keeper: 0 of {len(granted)} lost, {gateway.count('JEOPARDY')} times in jeopardy")


def check_none_lost(keepers, gateway, when):
    """Each renewal was RENEWED, if need be by another attempt, while its lease was believed in."""
    refused = [word for keeper in keepers for word in keeper.refused]
    check(not refused, f"{when}: {len(refused)} renewals were {set(refused)}")
    longest_s = max(keeper.longest_s for keeper in keepers)
    check_time(longest_s < RENEWAL_S_MAX, f"{when}: a renewal took {longest_s:.2f} s")
    lost = gateway.count("LOST")
    check(lost == 0, f"{when}: the product's keeper lost {lost} leases")


def check_same_leases(gateway, granted):
    """They have the tokens of their claim, so none was established again."""
    keys = [outcome.key for outcome in granted]
    check(all(gateway.keeper.holds(key) for key in keys), "the product's keeper holds all")
    tokens = [lease and lease.token for lease in gateway.client.owners(keys)]
    check(tokens == [outcome.token for outcome in granted], "a lease was established again")


def check_dies_at_once(node):
    """With such a context the kernel keeps the sockets of a killed process for 20 to 50 ms."""
    with open(f"/proc/{node.process.pid}/maps", encoding="utf-8") as maps:
        check("[aio]" not in maps.read(), f"node {node.number} has a context of asynchronous I/O")


def drive(nodes, seconds):
    """Takes on those nodes in turn for so long; the errors, and how long each answer took."""
    errors, took_ms, end_s = [], [], time.monotonic() + seconds
    apis = [node.api() for node in nodes]
    while time.monotonic() < end_s:
        for api in apis:
            began_s = time.monotonic()
            try:
                api.take("driven", owner="a", ttl_ms=60000)
            except ApiError as error:
                errors.append(error)
            took_ms.append((time.monotonic() - began_s) * 1000)
    for api in apis:
        api.close()
    return errors, took_ms


@pytest.mark.rounds(1, long=5)
@pytest.mark.timeout(180)
def case_one_way(rounds):
    """N1: a voter that can send and hears nothing raises no term and costs no request.

    Where it leads, the others find another leader, and that one stays. The long form lets the
    first be deaf for a minute.
    """
    with Network(3) as network, Cluster(3, network=network) as cluster:
        for number in range(rounds):
            seconds = 60 if rounds > 1 and number == 0 else 5
            for deaf in (cluster.followers()[0], cluster.leader()):
                leads = deaf is cluster.leader()
                others = [node for node in cluster.nodes if node is not deaf]
                term = cluster.leader().status()["term"]
                for other in others:
                    network.way(other.number - 1, deaf.number - 1, lost_per_mille=CUT)
                if leads:
                    errors = drive(others, 2)[0]
                    check(not errors, f"round {number}: until another one leads: {errors[:3]}")
                    new = wait_until(lambda: leader_among(others), "another leader")
                    term = new.status()["term"]
                errors = drive(others, seconds)[0]
                check(not errors, f"round {number}: {len(errors)} requests failed: {errors[:3]}")
                check_term(others, term, f"round {number}: while it was deaf")
                network.heal()
                cluster.wait_ready()
                errors = drive(cluster.nodes, 1)[0]
                check(not errors, f"round {number}: {len(errors)} failed after it: {errors[:3]}")
                check_term(cluster.nodes, term, f"round {number}: when it heard again")
        cluster.digests()
    return f"{2 * rounds} deaf voters: no request failed, no term but for the leader's successor"


def leader_among(nodes):
    """The one of them that leads and serves, if there is one."""
    for node in nodes:
        status = node.status()
        if status and status["state"] == "leader" and status["ready"]:
            return node
    return None


def check_term(nodes, term, when):
    terms = {node.status()["term"] for node in nodes}
    check(terms == {term}, f"{when}: term {term} became {terms}")


SLOW_MS = 500
# How one of two followers fares: (delay of packets to it, how many of a thousand get lost).
FOLLOWERS = {"slow": (SLOW_MS, 10), "healthy": (0, 0), "cut off": (0, CUT)}
WINDOW_S = 2.0
JUDGED_ROUNDS = 50
RATIO_MAX = 1.10


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=60)
@pytest.mark.timeout(180)
def case_slow_follower(rounds):
    """N5: one of two followers is 500 ms away and loses packets: nobody waits for it.

    Commits are timed beside a slow follower, a healthy one and one that is cut off, in turn. Their
    p99 may be 10 % longer than without the fault, which is judged by the median of JUDGED_ROUNDS
    rounds or more; fewer only show that no commit waited. How it compares with a follower that is
    cut off is told: that one costs the leader not even what it sends.
    """
    ratios = {"healthy": [], "cut off": []}
    caught_up_s = []
    with Network(3) as network, Cluster(3, network=network) as cluster:
        leader, other = cluster.leader(), cluster.followers()[0]
        term = leader.status()["term"]
        for number in range(rounds):
            p99_ms = {}
            for kind in random.sample(list(FOLLOWERS), len(FOLLOWERS)):
                p99_ms[kind] = p99_beside(network, leader, other, FOLLOWERS[kind])
                caught_up_s.append(catch_up(leader, other))
                check_time(caught_up_s[-1] < 5.0, f"caught up after {caught_up_s[-1]:.1f} s")
            slow_ms = p99_ms["slow"]
            check_time(slow_ms < SLOW_MS / 2, f"p99 {slow_ms:.0f} ms: commits wait for it")
            for kind, found in ratios.items():
                found.append(slow_ms / p99_ms[kind])
        check_term(cluster.nodes, term, "with a slow follower")
        cluster.digests()
    medians = {kind: statistics.median(found) for kind, found in ratios.items()}
    figures = " and ".join(f"{ratio:.2f} times that beside one that is {kind}"
                           for kind, ratio in medians.items())
    check_time(rounds < JUDGED_ROUNDS or medians["healthy"] <= RATIO_MAX, f"p99 {figures}")
    return f"p99 {figures}; caught up within {max(caught_up_s):.1f} s"


def p99_beside(network, leader, other, way):
    """The p99 of commits in ms while one follower fares like that; then it is well again."""
    delay_ms, lost_per_mille = way
    to_other = leader.number - 1, other.number - 1
    network.way(*to_other, delay_ms=delay_ms, lost_per_mille=lost_per_mille)
    network.way(*to_other[::-1], lost_per_mille=lost_per_mille)
    errors, took_ms = drive([leader], WINDOW_S)
    check(not errors, f"{len(errors)} failed: {errors[:3]}")
    network.heal()
    return statistics.quantiles(took_ms, n=100)[98]


def catch_up(leader, follower):
    """Seconds until the follower has what the leader has now."""
    began_s = time.monotonic()
    index = leader.status()["applied_index"]
    wait_until(lambda: follower.status()["applied_index"] >= index, "the follower catches up")
    return time.monotonic() - began_s


@pytest.mark.own_core
@pytest.mark.rounds(30, long=500)
def case_link_reset(rounds):
    """The link between a follower and its leader is reset: no new term, no failed request."""
    with Cluster(3, with_proxies=True) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        term = leader.status()["term"]
        errors = []
        loads = [threading.Thread(target=lambda nodes=[node]: errors.extend(
            drive(nodes, 0.1 * rounds)[0])) for node in cluster.nodes]
        for load in loads:
            load.start()
        for _ in range(rounds):
            made = links(follower)[0]
            for one, other in ((leader, follower), (follower, leader)):
                one.proxy.cut_from([other.number])
                one.proxy.drop()
                one.proxy.heal()
            wait_until(lambda: links(follower)[0] > made and links(follower)[1] == 2,
                       "the link is there again")
        for load in loads:
            load.join()
        check(not errors, f"{len(errors)} requests failed: {errors[:3]}")
        check_term(cluster.nodes, term, "by resets of one link")
        cluster.digests()
    return f"{rounds} resets: no new term, no failed request"


def links(node):
    """(how many links that node has made or accepted, how many are up)."""
    with node.api() as api:
        fields = api.result("metrics")["fields"]
    return (fields["tenure_link_accepted_total"] + fields["tenure_link_dialled_total"],
            fields["tenure_link_up"])
