"""After a rotation with --new-root, nobody with new files accepts an old disk."""
import concurrent.futures
import signal
import time

import pytest

from ephemeral_nodes import Sidecar, invite
from forming import expect_held, take
from harness import Cluster, check, wait_until
from hosts import CUT, Network
from node_reports import findings, id_of, lines_of
from old_disks import (claims, is_trusted, recover, remove, rotate, rotation_step,
                       with_removed_voter)
from rolling_restarts import await_redundant, with_role

UNKNOWN = 4


def await_one_root(cluster, old_file):
    """Returns when no rotation is under way, and every voter has a root other than that file's."""
    wait_until(lambda: not any(map(rotation_step, cluster.up())), "the rotation has ended", 40)
    new_file = cluster.token_file()
    for node in with_role(cluster, "voter"):
        check(is_trusted(node, new_file) and not is_trusted(node, old_file), f"node {node.number}")


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.slow
@pytest.mark.parametrize("state", ["as_it_is", "recovered"])
def case_old_disk_is_shut_out(state):
    with with_removed_voter(with_api=True) as (cluster, old):
        old_file, old_invitation = cluster.token_file(), invite(cluster, cluster.leader())
        running = Sidecar(cluster, old_invitation)
        running.api_port = None
        running.join()
        token = take(running, "box")
        rotate(cluster, next(node for node in with_role(cluster, "voter")
                             if node is not cluster.leader()), "--new-root")
        new_file, invitation = cluster.token_file(), invite(cluster, cluster.leader())
        check(is_trusted(cluster.leader(), new_file), "the new file fits the cluster")
        check(not is_trusted(cluster.leader(), old_file), "the old one does not")
        if state == "recovered":
            recover(old)
        old.start()
        wait_until(lambda: is_trusted(old, old_file), "the old disk serves its port")
        check(not is_trusted(old, new_file), "a client with the new file trusts the old disk")
        check(state == "as_it_is" or claims(old, "box"), "a recovered disk would grant the key")

        misled = Sidecar(cluster, invitation, name="misled")
        misled.api_port = None
        for node in cluster.nodes[:4]:
            if node is not old:
                node.pause()
        misled.start(join=old.address)
        wait_until(lambda: lines_of(misled, "link_refused"), "a new sidecar refuses the old disk")
        check(not lines_of(misled, "link_up"), misled.tail())
        for node in cluster.nodes:
            if node.is_paused:
                node.resume()
        misled.wait_seated()
        wait_until(lambda: lines_of(old, "link_refused"), "the members refuse it")
        for node in cluster.up():
            if node is not old:
                check(not lines_of(node, "recovery_ignored"), "it has got past a handshake")
                expect_held(node, "box", token)


def case_routine_rotation_keeps_the_root():
    with Cluster(3, with_api=True) as cluster:
        token_file = cluster.token_file()
        rotate(cluster, cluster.followers()[0])
        check(all(is_trusted(node, token_file) for node in cluster.nodes), "the file still fits")


def case_sidecar_refuses_a_new_root():
    with Cluster(6, with_api=True) as cluster:
        token_file = cluster.token_file()
        sidecar, = wait_until(lambda: with_role(cluster, "spare"), "a sidecar")
        code, _, err = cluster.cli(sidecar, "cluster", "rotate-authority", "--new-root")
        check(code == 3 and "on a voter or a standby" in err, f"exit {code}: {err}")
        check(is_trusted(cluster.leader(), token_file), "nothing has changed")


@pytest.mark.silence
def case_routine_rotation_at_the_same_time():
    """Whichever request wins the first step, the root is new when --new-root has succeeded."""
    with Cluster(3, with_api=True) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        old_file = cluster.token_file()
        leader, (one, other) = cluster.leader(), cluster.followers()
        leader.pause()
        routine = pool.submit(cluster.cli, one, "cluster", "rotate-authority")
        time.sleep(0.05)
        with_root = pool.submit(rotate, cluster, other, "--new-root")
        time.sleep(0.05)
        leader.resume()
        with_root.result()
        routine.result()
        await_one_root(cluster, old_file)


@pytest.mark.silence
@pytest.mark.parametrize("asked_at", ["leader", "follower"])
@pytest.mark.parametrize("step", [1, 2, 3])
def case_leader_killed(step, asked_at):
    """A follower's request outlasts the leader. After the leader's own, the operator repeats it."""
    with Cluster(3, with_api=True) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        old_file, leader = cluster.token_file(), cluster.leader()
        token = take(leader, "box")
        asked = leader if asked_at == "leader" else cluster.followers()[0]
        leader.pause()
        call = pool.submit(cluster.cli, asked, "cluster", "rotate-authority", "--new-root",
                           "--deadline", "40s", deadline_s=60)
        while len(lines_of(leader, "authority_rotating")) < step:
            check(not call.done(), "the rotation has ended before that step")
            leader.process.send_signal(signal.SIGCONT)
            time.sleep(0.0005)
            leader.process.send_signal(signal.SIGSTOP)
            time.sleep(0.002)
        leader.kill()
        cluster.leader()
        cluster.restart(leader)
        code, _, err = call.result()
        check(code == 0 or (asked is leader and code == UNKNOWN), f"exit {code}: {err}")
        if code != 0:
            wait_until(lambda: cluster.cli(asked, "cluster", "rotate-authority",
                                           "--new-root")[0] == 0, "the repeated command succeeds")
        await_one_root(cluster, old_file)
        expect_held(leader, "box", token)


def case_tokens_while_a_member_is_down():
    """The root is new from the first step on, so its files must not wait for the last."""
    with Cluster(3, with_api=True) as cluster:
        old_file, away = cluster.token_file(), cluster.followers()[0]
        away.kill()
        code, _, err = cluster.cli(cluster.leader(), "cluster", "rotate-authority", "--new-root",
                                   "--deadline", "500ms")
        check(code == UNKNOWN and "new token files" in err, f"exit {code}: {err}")
        early_file, invitation = cluster.token_file(), invite(cluster, cluster.leader())
        check(all(is_trusted(node, early_file) for node in cluster.up()), "it fits at once")
        cluster.restart(away)
        await_one_root(cluster, old_file)
        check(all(is_trusted(node, early_file) for node in cluster.nodes), "and afterwards")
        sidecar = Sidecar(cluster, invitation)
        sidecar.api_port = None
        sidecar.join()


def case_link_of_a_removed_node_ends():
    """It reaches only a standby, so no leader tells it of its removal."""
    with Network(5) as network, Cluster(5, network=network) as cluster:
        await_redundant(cluster.leader())
        standby, old = wait_until(lambda: len(found := with_role(cluster, "standby")) == 2
                                  and found, "two standbys")
        old_id = id_of(old)
        remove(cluster, old)
        network.ways(old.number - 1, [node.number - 1 for node in with_role(cluster, "voter")],
                     lost_per_mille=CUT)

        def count(event):
            return sum(old_id in line for line in lines_of(standby, event))
        ups, downs = count("link_up"), count("link_down")
        old.start()
        wait_until(lambda: count("link_up") > ups, "it links to the standby")
        rotate(cluster, cluster.leader(), "--deadline", "20s")
        wait_until(lambda: count("link_down") - downs == count("link_up") - ups, "its link ends")
        wait_until(lambda: lines_of(old, "link_refused"), "it gets no other")


@pytest.mark.parametrize("restarts", [False, True])
def case_closed_port_is_reported(restarts):
    """A former standby serves its port until a rotation takes the CA's key from it."""
    with Cluster(4, with_api=True) as cluster:
        token_file = cluster.token_file()
        await_redundant(cluster.leader())
        sidecar, = wait_until(lambda: with_role(cluster, "standby"), "a standby")
        wait_until(lambda: is_trusted(sidecar, token_file), "it serves its port")
        check(cluster.cli(cluster.leader(), "cluster", "set", "standbys", "0")[0] == 0, "set")
        wait_until(lambda: sidecar.status()["role"] == "spare", "it is a sidecar")
        check("port_closed" not in findings(cluster, sidecar), "its port is still open")
        code, _, err = cluster.cli(sidecar, "cluster", "rotate-authority", "--new-root")
        check(code == 3 and "is a sidecar" in err, f"exit {code}: {err}")
        rotate(cluster, cluster.leader())
        if restarts:
            sidecar.kill()
            cluster.restart(sidecar)
        check(findings(cluster, sidecar).get("port_closed", {}).get("problem"), "doctor is silent")
        check(not is_trusted(sidecar, token_file), "its port is closed")
        check("port_closed" not in findings(cluster, cluster.leader()), "the leader's is not")
