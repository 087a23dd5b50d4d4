"""Sidecars link only to nodes with a log, and still know which members are alive."""
import os
import time

import pytest

from harness import Cluster, Node, check, free_port, wait_until
from hosts import CUT, UDP, Network
from test_gossip import id_of, lines_of, metric, states, wait_state

VOTERS = 3
# Four pings a second on each link and a health report, with TLS. Pings every 60 to 135 ms are more.
IDLE_BYTES_PER_LINK_S = 200
# A probe a second and some answers; a node that watched the other sidecars would send ten.
IDLE_PACKETS_S = 4


def add_sidecars(cluster, count, options=("--no-vote",), program=None):
    entrance = cluster.entrance(cluster.leader(), uses=count)
    added = [Node(cluster, len(cluster.nodes) + 1 + number) for number in range(count)]
    cluster.nodes += added
    for node in added:
        node.options = list(options)
        node.program = program or node.program
        node.start(join=entrance)
    for node in added:
        wait_until(node.is_member, f"node {node.number} is a member")
    return added


def members(node):
    with node.api() as api:
        return api.members()


def wait_links(nodes, count):
    for node in nodes:
        wait_until(lambda node=node: metric(node, "link_up") == count,
                   f"node {node.number} has {count} links")


def wait_all_up(cluster):
    everybody = dict.fromkeys(map(id_of, cluster.nodes), "up")
    for node in cluster.nodes:
        wait_until(lambda node=node: states(node) == everybody and not node.status()["degraded"],
                   f"node {node.number} sees all members up")


def wait_slow_growth(nodes, limits_per_s, window_s=1):
    """Waits until each node has had a window in which no counter grew faster than its limit."""
    waiting = list(nodes)

    def counts(node):
        return [metric(node, name) for name in limits_per_s]

    def all_slow():
        began_s = time.monotonic()
        before = {node: counts(node) for node in waiting}
        time.sleep(window_s)
        for node, earlier in before.items():
            later = counts(node)
            took_s = time.monotonic() - began_s
            if all(new - old <= limit * took_s
                   for old, new, limit in zip(earlier, later, limits_per_s.values())):
                waiting.remove(node)
        return not waiting
    wait_until(all_slow, f"no counter grows faster than {limits_per_s}")


def wait_no_dials(nodes):
    wait_slow_growth(nodes, {"link_dialled_total": 0}, window_s=3)


def set_standbys(cluster, count):
    wait_until(lambda: cluster.cli(cluster.leader(), "cluster", "set", "standbys",
                                   str(count))[0] == 0, f"{count} standbys are wanted")


@pytest.mark.timeout(180)
def case_sidecar_links():
    """Links, pings and probes of an idle sidecar are the same among 2 and among 8."""
    with Cluster(VOTERS) as cluster:
        with cluster.leader().api() as api:  # with a lease the voters never rest
            api.retry(lambda: api.take("box", owner="a", ttl_ms=3_600_000))
        sidecars = []
        for more in (2, 6):
            sidecars += add_sidecars(cluster, more)
            wait_all_up(cluster)
            wait_links(cluster.nodes[:VOTERS], len(cluster.nodes) - 1)
            wait_links(sidecars, VOTERS)
            wait_slow_growth(sidecars, {"link_sent_bytes_total": VOTERS * IDLE_BYTES_PER_LINK_S,
                                        "gossip_sent_total": IDLE_PACKETS_S})
        ids = set(map(id_of, sidecars))
        for node in sidecars:
            linked = [line for line in lines_of(node, "link_up") if any(id in line for id in ids)]
            check(not linked, f"a sidecar has linked to another: {linked}")
        check(all(row["tls"] and not row["old_keys"] for row in members(sidecars[0])),
              f"a missing link shows as a fault: {members(sidecars[0])}")
        wait_until(lambda: cluster.cli(sidecars[0], "doctor")[0] == 0, "doctor finds nothing")
    return f"{VOTERS} links for each of {len(sidecars)} sidecars"


@pytest.mark.quick
@pytest.mark.rounds(1, long=5)
@pytest.mark.timeout(180)
def case_sidecar_dies(rounds):
    """A sidecar sees another die, hang, and return under a new name and address."""
    with Cluster(VOTERS) as cluster:
        victim, witness = add_sidecars(cluster, 2)
        victim_id = id_of(victim)
        watchers = [witness, cluster.nodes[0]]
        for number in range(rounds):
            wait_all_up(cluster)
            victim.pause()
            wait_state(watchers, victim_id, "down")
            victim.resume()
            wait_all_up(cluster)
            victim.kill()
            wait_state(watchers, victim_id, "down")
            name = f"renamed-{number}"
            victim.port, victim.options = free_port(), ["--no-vote", "--name", name]
            cluster.restart(victim)
            wait_until(lambda name=name: (name, victim.address, "up") in [
                (row["name"], row["address"], row["state"]) for row in members(witness)],
                "the other sidecar knows its new name and address")
            wait_links([victim, witness], VOTERS)
    return "seen down and up again without a link"


@pytest.mark.rounds(1, long=5)
@pytest.mark.timeout(180)
def case_sidecar_promoted(rounds):
    """A sidecar that gets the log links to all, and gives those links up with the log."""
    with Cluster(VOTERS) as cluster:
        set_standbys(cluster, 0)
        sidecars = add_sidecars(cluster, 2)
        willing, = add_sidecars(cluster, 1, options=())
        for _ in range(rounds):
            wait_links([willing, *sidecars], VOTERS)
            set_standbys(cluster, 1)
            wait_links([willing], VOTERS + len(sidecars))
            wait_links(sidecars, VOTERS + 1)
            set_standbys(cluster, 0)
        wait_links([willing, *sidecars], VOTERS)
        wait_no_dials(cluster.nodes)
        wait_all_up(cluster)
        # It replaces a voter, and the sidecars follow it when it leads.
        gone = next(node for node in cluster.followers() if node in cluster.nodes[:VOTERS])
        code, out, err = cluster.cli(gone, "cluster", "leave")
        check(code == 0, f"cluster leave: exit {code}: {out}{err}")
        wait_until(lambda: cluster.cli(willing, "cluster", "transfer", id_of(willing))[0] == 0,
                   "the former sidecar leads")
        for node in sidecars:
            with node.api() as api:
                taken = api.retry(lambda api=api: api.take("box", owner="a", ttl_ms=60_000))
                check(taken["token"] > 0, f"at node {node.number}: {taken}")
    return "links follow the roles"


@pytest.mark.timeout(180)
def case_sidecars_apart():
    """Sidecars that reach only the voters, and those only by TCP, know who is alive."""
    with Network(VOTERS + 3) as network, Cluster(VOTERS, network=network) as cluster:
        hosts = range(VOTERS, VOTERS + 3)
        for host in hosts:
            network.ways(host, range(VOTERS), lost_per_mille=CUT, protocol=UDP)
            network.ways(host, range(host + 1, hosts.stop), lost_per_mille=CUT)
        victim, *others = add_sidecars(cluster, len(hosts))
        victim_id = id_of(victim)
        wait_state(others, victim_id, "up")
        victim.kill()
        wait_state(others, victim_id, "down", 60)
        cluster.restart(victim)
        wait_state(others, victim_id, "up", 60)
        for node in (victim, *others):
            wait_state([victim, *others], id_of(node), "up", 60)
    return "down and up again, by the voters' tables"


@pytest.mark.timeout(180)
def case_sidecar_searches():
    """A sidecar that has moved, has no UDP and remembers only another sidecar finds the voters."""
    with Network(VOTERS + 2) as network, Cluster(VOTERS, network=network) as cluster:
        lost, other = add_sidecars(cluster, 2)
        path = os.path.join(lost.data, "peers")

        def remembered():
            with open(path, encoding="ascii") as file:
                return [line for line in file if not line.startswith("peer ") or
                        (other.address in line and "wish=1" in line)]
        wait_until(lambda: remembered()[-1].startswith("peer "), "it has stored its peer")
        lost.kill()
        lines = remembered()
        with open(path, "w", encoding="ascii") as file:
            file.writelines(lines)
        network.ways(lost.number - 1, [*range(VOTERS), other.number - 1], lost_per_mille=CUT,
                     protocol=UDP)
        lost.port = free_port()
        cluster.restart(lost)
        wait_until(lambda: any(id_of(other) in line for line in lines_of(lost, "link_down")),
                   "it gives up the link that it needed for the search")
        wait_links([lost, other], VOTERS)
    return "found through the other sidecar"


def upgrade(old):
    """Sidecars of both releases, under voters of the older one and then of this one."""
    with Cluster(VOTERS, program=old) as cluster:
        older = add_sidecars(cluster, 2)
        newer = add_sidecars(cluster, 2, program="tenured")

        def expect_settled():
            wait_links(older, len(cluster.nodes) - 1)
            wait_links(newer, VOTERS + len(older))
            wait_all_up(cluster)
            wait_no_dials(cluster.nodes)
            for node in older + newer:
                with node.api() as api:
                    taken = api.retry(lambda api=api: api.take("box", owner="a", ttl_ms=60_000))
                    check(taken["token"] > 0, f"at node {node.number}: {taken}")

        def switch(node):
            check(node.stop() == 0, f"node {node.number} stops gracefully")
            node.program = "tenured"
            cluster.restart(node)

        expect_settled()
        for node in cluster.nodes[:VOTERS]:
            switch(node)
        expect_settled()
        for node in older:
            switch(node)
        wait_links(older + newer, VOTERS)
        wait_all_up(cluster)
    return "older sidecars keep all their links until they are upgraded"
