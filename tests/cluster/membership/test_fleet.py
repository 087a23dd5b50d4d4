"""The quorum follows a fleet whose nodes stop gracefully, and are replaced one by one."""
import time

import pytest

from forming import OPTIONS, configure, empty, expect_held, take, voters
from harness import Cluster, check, wait_until

PROGRAMS = ["tenured", "embedded_node"]


def with_role(cluster, role):
    return [node for node in cluster.up() if node.status()["role"] == role]


def settle(cluster, standbys):
    wait_until(lambda: len(with_role(cluster, "voter")) == 3 and
               len(with_role(cluster, "standby")) == standbys, f"3 voters and {standbys} standbys")
    cluster.wait_ready(cluster.up())


def stop_together(nodes):
    for node in nodes:
        node.process.terminate()
    for node in nodes:
        check(node.process.wait(timeout=20) == 0, f"node {node.number} stops in order")
        node.end()


@pytest.mark.parametrize("program", PROGRAMS)
def case_voters_stop_one_by_one(program):
    """Of five nodes the leader stops, and then another voter. The rest can still lose one."""
    with Cluster(5, options=OPTIONS, program=program) as cluster:
        settle(cluster, 2)
        token = take(cluster.nodes[0], "box")
        leader = cluster.leader()
        follower = next(node for node in with_role(cluster, "voter") if node is not leader)
        for node in (leader, follower):
            check(node.stop() == 0, f"node {node.number} stops in order")
        expect_held(cluster.up()[0], "box", token)
        cluster.up()[0].kill()
        expect_held(cluster.up()[0], "box", token)


def case_all_voters_stop_together():
    """Three new nodes, of which one has no log yet, take over from the three old ones."""
    with Cluster(6, options=OPTIONS) as cluster:
        settle(cluster, 2)
        token = take(cluster.nodes[0], "box")
        stop_together(with_role(cluster, "voter"))
        expect_held(cluster.up()[0], "box", token)
        settle(cluster, 0)


def case_voter_stops_with_its_successor():
    """Four voters of which two are gone would have no quorum."""
    with Cluster(4, options=OPTIONS) as cluster:
        token = take(cluster.nodes[0], "box")
        for turn in range(6):
            settle(cluster, 1)
            pair = [with_role(cluster, "voter")[turn % 3], *with_role(cluster, "standby")]
            stop_together(pair)
            expect_held(cluster.up()[0], "box", token)
            for node in pair:
                cluster.restart(node)


@pytest.mark.silence
def case_hung_standby_gets_no_vote():
    """No lease keeps the log moving, so the standby does not fall behind by itself."""
    with Cluster(2, options=OPTIONS, ready=False) as cluster:
        voter, standby = cluster.nodes
        cluster.found()
        standby.start(join=cluster.entrance(voter))
        wait_until(lambda: standby.is_ready() and with_role(cluster, "standby"), "a standby")
        time.sleep(1)  # until the leader has dialled it
        standby.pause()
        stop_together([voter])
        cluster.restart(voter)
        take(voter, "box")


@pytest.mark.parametrize("starts_first", [True, False])
def case_rollout_of_new_nodes(starts_first):
    """Six times a new node joins and the oldest stops for good, without an operator."""
    with Cluster(9, options=OPTIONS, ready=False) as cluster:
        cluster.start(cluster.nodes[:3])
        token = take(cluster.nodes[0], "box")
        for old, new in zip(cluster.nodes, cluster.nodes[3:]):
            entrance = cluster.entrance(cluster.up()[-1])
            if not starts_first:
                stop_together([old])
            new.start(join=entrance)
            cluster.wait_ready([new])
            if starts_first:
                stop_together([old])
        for node in cluster.up():
            expect_held(node, "box", token)


def case_fleet_stops_together():
    with Cluster(5, options=OPTIONS) as cluster:
        settle(cluster, 2)
        token = take(cluster.nodes[0], "box")
        stop_together(cluster.nodes)
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
        settle(cluster, 2)
        expect_held(cluster.nodes[0], "box", token)


@pytest.mark.parametrize("others", [0, 2])
def case_rollout_without_disks(others):
    """Each listed voter is emptied as soon as the one before it is ready."""
    with voters(others=others) as cluster:
        listed = start_fleet(cluster)
        token = take(listed[0], "box")
        for node in listed:
            stop_together([node])
            empty(node)
            node.start()
            status = wait_until(lambda node=node: ready_status(node), "it is ready", pause_s=0.001)
            check(status["role"] == "voter" and status["voters"] == 3, f"ready too early: {status}")
        expect_held(listed[0], "box", token)


def case_listed_node_without_a_vote_is_ready():
    """With fewer voters than listed nodes, an emptied one has no vote to wait for."""
    with voters() as cluster:
        start_fleet(cluster)
        check(cluster.cli(cluster.leader(), "cluster", "set", "voters", "1")[0] == 0, "set voters")
        wait_until(lambda: len(with_role(cluster, "standby")) == 2, "one voter")
        node = with_role(cluster, "standby")[0]
        empty(node)
        cluster.restart(node)


def case_listed_voters_keep_their_votes():
    """After five have stopped one by one, the listed three are enough to start again."""
    with voters(others=2) as cluster:
        listed = start_fleet(cluster)
        token = take(listed[0], "box")
        for node in cluster.nodes:
            stop_together([node])
        for node in listed:
            node.start()
        cluster.wait_ready(listed)
        expect_held(listed[0], "box", token)


def start_fleet(cluster):
    """Starts all nodes with the options of the first three, last to first. Returns those three."""
    listed = cluster.nodes[:3]
    for node in reversed(cluster.nodes):
        configure(node, listed, listed[0].options[-1])
        node.start()
    cluster.wait_ready()
    settle(cluster, len(cluster.nodes) - 3)
    return listed


def ready_status(node):
    status = node.status()
    return status if status and status["ready"] else None
