"""Sidecars link only to nodes with a log, and still know which members are alive."""
import os

import pytest

from harness import Cluster, check, free_port, wait_until
from hosts import CUT, UDP, Network
from node_reports import id_of, lines_of, unstarved_doctor, wait_state
from sidecar_links import (VOTERS, add_sidecars, wait_all_up, wait_links, wait_no_dials,
                           wait_slow_growth)

# Four pings a second on each link and a health report, with TLS. Pings every 60 to 135 ms are more.
IDLE_BYTES_PER_LINK_S = 200
# A probe a second and some answers; a node that watched the other sidecars would send ten.
IDLE_PACKETS_S = 4


def members(node):
    with node.api() as api:
        return api.members()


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
        wait_until(lambda: unstarved_doctor(cluster, sidecars[0])[0] == 0, "doctor finds nothing")
    return f"{VOTERS} links for each of {len(sidecars)} sidecars"


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.rounds(1, long=5)
@pytest.mark.timeout(180)
@pytest.mark.slow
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
