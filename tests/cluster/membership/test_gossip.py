"""Who is there, as real nodes tell each other: G3, G4, G5, G6, G7, G8, G9, M13, O2."""
import contextlib
import os
import random
import shutil
import socket
import time

import pytest

from harness import Cluster, check, check_time, free_port, wait_until
from hosts import CUT, TCP, UDP, Names, Network, with_file
from node_reports import id_of, lines_of, metric, states, wait_state

VOTERS = 3
PORT = 7420  # of nodes that have a host each


def expect_known_addresses(cluster):
    """Each node lists each one where it is now."""
    there = {id_of(node): node.address for node in cluster.nodes}

    def listed(node):
        with node.api() as api:
            return {member["id"]: member["address"] for member in api.members()}
    for node in cluster.nodes:
        wait_until(lambda node=node: listed(node) == there,
                   f"node {node.number} knows where all are: {there}, not {listed(node)}")


@pytest.mark.quick
@pytest.mark.time_bound
@pytest.mark.rounds(1, long=20)
@pytest.mark.slow
def case_moved(rounds):
    """M13: everybody comes back at another address with the same data; nothing is edited."""
    took_s = []
    with Cluster(VOTERS) as cluster:
        ids = [id_of(node) for node in cluster.nodes]
        with cluster.leader().api() as api:
            token = api.take("box", owner="a", ttl_ms=3_600_000)["token"]
        for _ in range(rounds):
            for node in cluster.nodes:
                node.kill()
                node.port = free_port()
            began_s = time.monotonic()
            for node in cluster.nodes:  # one list for all, as people write it
                node.start(join=cluster.nodes[0].address)
            cluster.wait_ready()
            took_s.append(time.monotonic() - began_s)
            with cluster.leader().api() as api:
                lease = api.result("owner", key="box")["leases"][0]
            check(lease["token"] == token, f"the lease after the move: {lease}")
            expect_known_addresses(cluster)
        # One alone needs no hint: it finds the others, and they hear where it is.
        moved = cluster.followers()[0]
        moved.kill()
        moved.port = free_port()
        moved.start()
        cluster.wait_ready()
        expect_known_addresses(cluster)
        check([id_of(node) for node in cluster.nodes] == ids, "ids stay")
    check_time(max(took_s) < 5.0, f"ready after {max(took_s):.1f} s")
    return f"all moved: ready after {max(took_s):.1f} s"


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=20)
def case_renumbered(rounds):
    """M13: every host gets another address, and nobody edits anything.

    Nodes know each other by name, and have one port. They come back at addresses that are new to
    all, then each where another one was. What names stand for is known only when all run already,
    as it may be where an engine starts them. A join token of before still lets a newcomer in.
    """
    took_s = []
    with (Network(2 * VOTERS + 1) as network,
          Cluster(VOTERS + 1, network=network, ready=False) as cluster):
        *voters, newcomer = cluster.nodes
        names = Names(os.path.join(cluster.folder, "hosts"))
        for node in cluster.nodes:
            node.name, node.port = f"tenure-{node.number}", PORT
        put_on_hosts(cluster, names, [0, 1, 2, 2 * VOTERS])
        names.set({node.name: node.host for node in cluster.nodes})
        cluster.start(voters)
        token = cluster.entrance(voters[0])
        everybody = ",".join(f"{node.name}:{PORT}" for node in voters)
        for number in range(rounds):
            for hosts in ([3, 4, 5], [4, 5, 3]) if number % 2 == 0 else ([0, 1, 2], [1, 2, 0]):
                for node in voters:
                    node.kill()
                names.set({})
                put_on_hosts(cluster, names, hosts)
                for node in voters:
                    node.start(join=everybody)
                expect_unresolved(voters, 3 * (len(took_s) + 1))
                began_s = time.monotonic()
                names.set({node.name: node.host for node in cluster.nodes})
                cluster.wait_ready(voters)
                took_s.append(time.monotonic() - began_s)
        newcomer.start(join=token)
        cluster.wait_ready()
        expect_known_addresses(cluster)
    check_time(max(took_s) < 5.0, f"ready after {max(took_s):.1f} s")
    return f"all hosts renumbered: ready after {max(took_s):.1f} s"


@pytest.mark.rounds(1, long=10)
def case_stale_name(rounds):
    """M13: a node comes back at another address while its name stands for the old one. It is linked
    at once, and found where it is soon after the name is right."""
    took_s = []
    with (Network(VOTERS + 1) as network,
          Cluster(VOTERS, network=network, ready=False) as cluster):
        names = Names(os.path.join(cluster.folder, "hosts"))
        for node in cluster.nodes:
            node.name, node.port = f"tenure-{node.number}", PORT
        put_on_hosts(cluster, names, range(VOTERS))
        names.set({node.name: node.host for node in cluster.nodes})
        cluster.start()
        moved = cluster.followers()[0]
        free = VOTERS
        for _ in range(rounds):
            moved.kill()
            hosts = [node.number - 1 for node in cluster.nodes]
            hosts[moved.number - 1] = free
            put_on_hosts(cluster, names, hosts)
            moved.start()
            cluster.wait_ready()
            wait_state([cluster.leader()], id_of(moved), "one-way")
            began_s = time.monotonic()
            names.set({node.name: node.host for node in cluster.nodes})
            expect_known_addresses(cluster)
            wait_state([cluster.leader()], id_of(moved), "up")
            took_s.append(time.monotonic() - began_s)
            free = moved.number - 1 if free == VOTERS else VOTERS
    return f"found where it is after {max(took_s):.1f} s"


@pytest.mark.rounds(1, long=10)
def case_silent_name_server(rounds):
    """A node that is told to stop while it looks a name up does not wait for the answer."""
    took_s = []
    with (Network(2) as network, Cluster(1, network=network, ready=False) as cluster):
        network.ways(0, [1], lost_per_mille=CUT)
        node, = cluster.nodes
        servers = os.path.join(cluster.folder, "resolv.conf")
        with open(servers, "w", encoding="ascii") as file:
            file.write(f"nameserver {network.address(1)}\n")
        node.name, node.port = "tenure-1", PORT
        node.prefix += with_file("/etc/resolv.conf", servers)
        node.environment = {**os.environ, "RES_OPTIONS": "timeout:30"}
        for _ in range(rounds):
            node.start()
            wait_until(node.status, "it runs")
            began_s = time.monotonic()
            check(node.stop() == 0, "it stops as usual")
            took_s.append(time.monotonic() - began_s)
    return f"stopped after {max(took_s):.1f} s"


def put_on_hosts(cluster, names, hosts):
    """The next starts of the first nodes are there."""
    for node, host in zip(cluster.nodes, hosts):
        node.host = cluster.network.address(host)
        node.prefix = [*cluster.network.on(host), *names.prefix]


def expect_unresolved(nodes, lines):
    """Each has said so often, once per start and name, that a name leads nowhere."""
    for node in nodes:
        wait_until(lambda node=node: len(lines_of(node, "name_unresolved")) == lines,
                   f"node {node.number} has missed {lines} names")


@pytest.mark.rounds(2, long=20)
def case_swapped(rounds):
    """M13: each node comes back where another one was, and nobody is told."""
    with Cluster(VOTERS) as cluster:
        for _ in range(rounds):
            for node in cluster.nodes:
                node.kill()
            ports = [node.port for node in cluster.nodes]
            for node, port in zip(cluster.nodes, ports[1:] + ports[:1]):
                node.port = port
                node.start()
            cluster.wait_ready()
            expect_known_addresses(cluster)
    return f"{rounds} times around"


@pytest.mark.time_bound
@pytest.mark.rounds(2, long=20)
def case_any_order(rounds):
    """G9: after a total outage nodes start in any order, and each finds all the others."""
    took_s = []
    with Cluster(VOTERS + 2) as cluster:
        everybody = {id_of(node) for node in cluster.nodes}
        for _ in range(rounds):
            *others, last = random.sample(cluster.nodes, len(cluster.nodes))
            for node in others:
                node_id = id_of(node)
                node.kill()
                wait_state([last], node_id, "down")  # it ends knowing failed peers only
            last.kill()
            began_s = time.monotonic()
            for node in random.sample(cluster.nodes, len(cluster.nodes)):
                node.start()
            for node in cluster.nodes:
                wait_until(lambda node=node: states(node) == dict.fromkeys(everybody, "up"),
                           f"node {node.number} sees all of {everybody}")
            took_s.append(time.monotonic() - began_s)
    check_time(max(took_s) < 10.0, f"together after {max(took_s):.1f} s")
    return f"all five together after {max(took_s):.1f} s"


def shows_udp_only(status):
    return status["degraded"] and status["voters_up"] == 2 and status["members_udp_only"] == 1


def case_half_reached():
    """G4: without UDP nothing is lost but speed; G5: without TCP a member counts as away."""
    with Network(VOTERS) as network, Cluster(VOTERS, network=network) as cluster:
        half = cluster.followers()[0]
        others = [node for node in cluster.nodes if node is not half]
        half_id, host = id_of(half), half.number - 1
        hosts = [node.number - 1 for node in others]
        wait_state(others, half_id, "up")
        term = cluster.leader().status()["term"]
        for other in hosts:  # one way, then both
            network.way(other, host, lost_per_mille=CUT, protocol=UDP)
        wait_state(others, half_id, "tcp-only")
        network.ways(host, hosts, lost_per_mille=CUT, protocol=UDP)
        end_s = time.monotonic() + 5
        while time.monotonic() < end_s:
            seen = {states(node).get(half_id) for node in others}
            # suspect: a node is held up for a moment; never up, never down
            check(seen <= {"tcp-only", "suspect"}, f"without UDP: {seen}")
            time.sleep(0.1)
        status = cluster.leader().status()
        check(status["term"] == term and not status["degraded"], f"without UDP: {status}")
        for node in cluster.nodes:
            check(not lines_of(node, "member_down"), f"nobody is down: {node.tail()}")
            check(len(lines_of(node, "udp_lost")) <= 1, f"one line a minute: {node.tail()}")
        network.heal()
        wait_state(others, half_id, "up")
        network.ways(host, hosts, lost_per_mille=CUT, protocol=TCP)
        wait_state(others, half_id, "udp-only")
        wait_until(lambda: shows_udp_only(cluster.leader().status()), "that counts as degraded")
        network.heal()
        wait_state(others, half_id, "up")
        cluster.wait_ready()
    return "tcp-only, then udp-only, then up; no election without UDP"


@pytest.mark.timeout(180)
def case_isolated():
    """G3: of five the leader alone reaches one. All see that, steadily, and nobody is down."""
    with Network(VOTERS + 2) as network, Cluster(VOTERS + 2, network=network) as cluster:
        lone, *others = cluster.followers()
        lone_id = id_of(lone)
        network.ways(lone.number - 1, [node.number - 1 for node in others], lost_per_mille=CUT)
        took_s = wait_state(cluster.nodes, lone_id, "isolated", 60)
        end_s = time.monotonic() + 3
        while time.monotonic() < end_s:
            seen = {states(node).get(lone_id) for node in cluster.nodes}
            check(seen == {"isolated"}, f"it flaps: {seen}")
            time.sleep(0.1)
        for node in cluster.nodes:
            check(node.status()["members_isolated"] == 1, f"one is: {node.status()}")
            check(not lines_of(node, "member_down"), f"nobody is down: {node.tail()}")
        network.heal()
        wait_state(cluster.nodes, lone_id, "up", 60)
    return f"seen by all after {took_s:.1f} s"


@pytest.mark.time_bound
def case_power_off():
    """O2: a member that is gone without a word is shown so, and what that leaves."""
    with Network(VOTERS) as network, Cluster(VOTERS, network=network) as cluster:
        gone = cluster.followers()[0]
        others = [node for node in cluster.nodes if node is not gone]
        gone_id = id_of(gone)
        check(cluster.leader().status()["redundancy_left"] == 1, "one may fail")
        network.ways(gone.number - 1, [node.number - 1 for node in others], lost_per_mille=CUT)
        took_s = wait_state(others, gone_id, "down")
        check_time(took_s < 5.0, f"down after {took_s:.1f} s")
        status = cluster.leader().status()
        check(status["redundancy_left"] == 0 and status["degraded"] and status["voters"] == VOTERS,
              f"one of three is gone: {status}")
        network.heal()
        wait_state(others, gone_id, "up")
    return f"shown as down after {took_s:.1f} s"


def key_spoken_at(port):
    """The mark of the key under which gossip comes there, as logs name it; see gossip/seal.h."""
    with socket.socket(type=socket.SOCK_DGRAM) as gossip:
        gossip.settimeout(20.0)
        gossip.bind(("127.0.0.1", port))
        return f"{int.from_bytes(gossip.recv(2048)[1:5], 'little'):08x}"


def meet(cluster, other):
    """A node of another cluster gets a member's address; the mark of the key it hears there."""
    lost, stranger = cluster.followers()[0], other.nodes[0]
    lost_id = id_of(lost)
    lost.kill()
    key = key_spoken_at(lost.port)
    other.start()  # elsewhere, since an empty node that is called as a member does not bootstrap
    stranger.kill()
    stranger.port = lost.port
    other.restart(stranger)
    wait_state(cluster.up(), lost_id, "down")

    count = metric(stranger, "gossip_foreign_total")
    wait_until(lambda: metric(stranger, "gossip_foreign_total") > count,
               "packets for the one who was there")
    return key


def expect_apart(cluster, other):
    stranger = other.nodes[0]
    ids = set(states(cluster.leader()))
    check(len(ids) == VOTERS and id_of(stranger) not in ids, f"the stranger is in {ids}")
    check(set(states(stranger)) == {id_of(stranger)}, f"the stranger knows {states(stranger)}")


@pytest.mark.timeout(180)
def case_two_clusters():
    """G6: two clusters meet, with keys and in clear; nobody moves over. G7: the key is named."""
    with contextlib.ExitStack() as stack:
        met = []
        for tls in (True, False):
            cluster = stack.enter_context(Cluster(VOTERS, tls=tls))
            other = stack.enter_context(Cluster(1, ready=False, tls=tls))
            met.append((cluster, other, meet(cluster, other)))
            expect_apart(cluster, other)
        for cluster, other, key in met:
            stranger = other.nodes[0]
            said = wait_until(lambda node=stranger: lines_of(node, "gossip_key_unknown"),
                              "the log names it")[0]
            check(f" key={key} " in said and f" ours={key} " not in said, f"{key}: {said}")
            expect_apart(cluster, other)
    return "told apart by their keys, which the logs name"


def case_old_key():
    """G7: a node comes back with a key that was changed without it. The key is refused by its name
    and nothing is saved; the node gets the new one with its first link, and nobody is restarted."""
    with Network(VOTERS) as network, Cluster(VOTERS, network=network) as cluster:
        away = cluster.followers()[0]
        others = [node for node in cluster.nodes if node is not away]
        away_id, credentials = id_of(away), os.path.join(away.data, "credentials")
        old = away.status()["gossip_key"]
        away.kill()
        code, out, err = cluster.cli(others[0], "cluster", "rotate-keys")
        check(code == 0, f"rotate-keys: exit {code}: {out}{err}")
        new, same = (node.status()["gossip_key"] for node in others)
        check(new == same != old, f"the others have {new} and {same}, where {old} was")

        network.ways(away.number - 1, [node.number - 1 for node in others], lost_per_mille=CUT,
                     protocol=TCP)
        before = read(credentials)
        away.start()
        for node, key, ours in [(node, old, new) for node in others] + [(away, new, old)]:
            said = wait_until(lambda node=node: lines_of(node, "gossip_key_unknown"),
                              f"node {node.number} refuses {key}")[0]
            check(f" key={key} ours={ours} " in said, f"{key} at {ours}: {said}")
        check(away.status()["gossip_key"] == old, "it still has the old key")
        check(read(credentials) == before, "nothing is saved")

        network.heal()
        wait_until(lambda: away.status()["gossip_key"] == new, "it gets the new key")
        wait_state(others, away_id, "up")
        check(read(credentials) != before, "the new key is saved")
    return "refused by name, then let in with the new key"


def read(path):
    with open(path, "rb") as file:
        return file.read()


@pytest.mark.rounds(3, long=20)
def case_uncounted_starts(rounds):
    """A node that can't write down that it has started is heard all the same at its next start."""
    with Cluster(VOTERS) as cluster:
        node = cluster.followers()[0]
        others = [other for other in cluster.nodes if other is not node]
        os.mkdir(os.path.join(node.data, "peers.tmp"))  # in the way of the new file
        for _ in range(rounds):
            node.kill()
            cluster.restart(node)
            check(lines_of(node, "peers_file_unwritten"), f"it can't: {node.tail()}")
            heard = metric(node, "gossip_received_total") + 5
            wait_until(lambda heard=heard: metric(node, "gossip_received_total") >= heard,
                       "they speak with it")
        refused = [metric(other, "gossip_replayed_total") for other in others]
        check(refused == [0, 0], f"taken for copies: {refused}")
    return f"{rounds} starts"


def come_back_empty(cluster, node):
    """It lost its disk, and is there again at once: a new node, whose name its ghost still has."""
    before = id_of(node)
    node.kill()
    shutil.rmtree(node.data)
    os.makedirs(node.data)
    node.port = free_port()
    node.start(join=cluster.entrance(cluster.nodes[0]))
    wait_until(lambda: node.process.poll() is not None or node.is_ready(), "it joins")
    check(node.process.poll() is None, f"it ended: {node.tail()}")
    check(id_of(node) != before, "it is a new node")


def name_taken_while_away(cluster, voter, late):
    """A voter comes back to its name, which somebody without a vote has by now, who goes."""
    own = late.options
    for node in (voter, late):
        node.kill()
    late.options = voter.options
    cluster.restart(late)
    cluster.restart(voter)
    check(late.process.wait(20) == 3, f"who has no vote goes: {late.tail()}")
    late.process, late.options = None, own
    cluster.restart(late)
    check(voter.is_ready() and voter.status()["role"] == "voter", f"it stays: {voter.tail()}")
    wait_until(lambda: voter.status()["name_shared"] == "", "it has its name alone")


def case_names():
    """G8: one name is one node's; a node that moves keeps its own."""
    with Cluster(VOTERS + 1, ready=False) as cluster:
        for node in cluster.nodes:
            node.options = ["--name", f"gateway-{node.number}"]
        first, second, _, late = cluster.nodes
        cluster.start(cluster.nodes[:VOTERS])
        late.options = ["--name", "gateway-2"]
        late.start(join=cluster.entrance(first))
        code = late.process.wait(20)
        late.process = None
        check(code == 3, f"exit {code}: {late.tail()}")
        check(second.address in lines_of(late, "name_taken")[0], f"by whom: {late.tail()}")
        late.options = ["--name", "gateway-4"]
        late.start(join=first.address)
        cluster.wait_ready()
        told = [len(lines_of(node, "name_shared")) for node in cluster.nodes]
        for node in (second, late):
            node.kill()
            node.port = free_port()
            node.start()
        cluster.wait_ready()
        for node, count in zip(cluster.nodes, told):
            check(len(lines_of(node, "name_shared")) == count, f"a move: {node.tail()}")
        check(sum(told) <= 1, f"{told} lines of one conflict")
        name_taken_while_away(cluster, second, late)
        with first.api() as api:
            names = sorted(member["name"] for member in api.members())
        check(names == [f"gateway-{number}" for number in range(1, VOTERS + 2)], f"{names}")
        come_back_empty(cluster, late)
    return "the second of one name ends with 3"
