"""A node says only what it knows, and `doctor` reports each cause once, by name, with a way out."""
import os
import re
import shlex
import shutil
import socket
import subprocess
import time

import pytest

from certificates import rotate, signs
from clocks import give_clocks
from credentials_file import credentials_of, replace_credential
from ephemeral_nodes import Sidecar, invite
from forming import voters as forming_voters, wait_formed
from harness import Cluster, check, free_port, wait_until
from log_damage import expect_all, grant, open_segment, write_at
from node_reports import metric, states, wait_for_problems


def named_cluster(count=3):
    cluster = Cluster(count, options=["--reserve", "1MiB"])
    for node in cluster.nodes:
        node.options = ["--name", name_of(node)]
    return cluster


def name_of(node):
    return f"node{node.number}"


@pytest.mark.timeout(180)
def case_sidecar_figures():
    """A sidecar repeats the cluster's figures, whatever its own settings, and counts no leases."""
    for count in (3, 1):
        with named_cluster(count) as cluster:
            first = cluster.nodes[0]
            check(cluster.cli(first, "cluster", "set", "voters", str(count))[0] == 0, "set voters")
            grant(first, "box", 1)
            sidecar = Sidecar(cluster, invite(cluster, first))
            sidecar.join()
            true = {"voters": count, "voters_up": count, "voters_designed": count,
                    "redundancy_left": count // 2, "degraded": False}
            wait_until(lambda: true.items() <= sidecar.status().items(), f"the status has {true}")
            check(not {"leases_own", "token", "owners"} & set(sidecar.status()), "it counts leases")
            wait_until(lambda: cluster.cli_json(sidecar, "metrics")[1]["tenure_redundancy_left"]
                       == count // 2, "the metric agrees")
            wait_for_problems(cluster, sidecar)


@pytest.mark.timeout(180)
def case_finding_per_cause():
    """One dead voter is one finding, and so are two, on a voter and on a sidecar."""
    with named_cluster() as cluster:
        survivor, (first, second) = cluster.leader(), cluster.followers()
        sidecar = Sidecar(cluster, invite(cluster, survivor))
        sidecar.join()
        # A node that never reached a voter cannot tell that it has stopped, and says so.
        wait_until(lambda: list(states(sidecar).values()) == ["up"] * 4, "the sidecar is linked")
        first.kill()
        for node in (survivor, second, sidecar):
            wait_for_problems(cluster, node, ("degraded", name_of(first), "2 of 3 voters"))
        second.kill()
        for node in (survivor, sidecar):
            advice = wait_for_problems(cluster, node,
                                       ("no_writes", "no quorum", name_of(first), name_of(second)))
            check("invite" not in advice["no_writes"], f"an invitation needs a quorum: {advice}")


@pytest.mark.timeout(180)
def case_voter_replaced_at_its_address():
    """What the members report of a dead voter whose successor has its name and address."""
    with named_cluster() as cluster:
        leader, (lost, other) = cluster.leader(), cluster.followers()
        lost_id = lost.status()["node_id"]
        wait_until(lambda: list(states(other).values()) == ["up"] * 3, "the followers are linked")
        lost.kill()
        shutil.rmtree(lost.data)
        os.mkdir(lost.data)
        lost.start(join=cluster.entrance(leader))
        wait_until(lambda: (lost.status() or {}).get("role") == "standby", "it is a standby")
        for node in (leader, other):
            with node.api() as api:
                tls = {member["id"]: member["tls"] for member in api.members()}
            check(tls[lost_id] == cluster.tls, f"TLS of {lost_id}: {tls}")
        new_id = lost.status()["node_id"]
        for node in (leader, other):
            wait_until(lambda node=node: states(node).get(new_id) == "up" and
                       node.status()["standbys"] == 1, "the standby is known")
            advice = wait_for_problems(cluster, node, ("degraded",))["degraded"]
            check(f"`tenure cluster remove ID` for {lost_id}." in advice and
                  not re.search("Start|add a node|refuses", advice), advice)
        check(cluster.cli(leader, "cluster", "remove", lost_id)[0] == 0, "the advice works")
        wait_for_problems(cluster, leader)


@pytest.mark.timeout(180)
def case_wrong_advertise():
    """A sidecar that advertises an address where it is not blames that address, and not UDP."""
    with named_cluster() as cluster:
        sidecar = Sidecar(cluster, invite(cluster, cluster.leader()), name="lost")
        sidecar.advertised = f"127.0.0.1:{free_port()}"
        sidecar.join()
        for node in (sidecar, cluster.nodes[0]):
            advice = wait_for_problems(cluster, node, ("one_way", "lost"))
            check("--advertise" in advice["one_way"], f"{advice}")


@pytest.mark.timeout(180)
def case_wrong_date_named():
    """The finding about wall clocks names the member whose clock differs."""
    cluster = named_cluster()
    clocks = give_clocks(cluster)
    clocks[2].set(600)
    with cluster:
        wait_for_problems(cluster, cluster.nodes[0], ("wall_clocks", "concerns: node3."))


@pytest.mark.silence
@pytest.mark.timeout(180)
def case_slow_leader():
    """A leader whose log writes take 0.7 s hands over, and every node's doctor names its disk."""
    with named_cluster() as cluster:
        slow, *others = cluster.nodes
        switch = os.path.join(slow.folder, "slow")
        check(slow.stop() == 0, "it stops")
        slow.start(traps={"TRAP_FAULT": "stall/log@1+", "TRAP_SWITCH": switch,
                          "TRAP_STALL_MS": "700"})
        cluster.wait_ready()
        grant(slow, "box", 1)  # a live lease makes four entries a second
        wait_until(lambda: cluster.leader() is slow or
                   cluster.cli(slow, "cluster", "transfer", name_of(slow))[0] == 0, "it leads")
        with open(switch, "wb"):
            wait_until(lambda: "this node's disk is slow" in slow.tail(100), "it hands over", 60)
            wait_until(lambda: cluster.leader() is not slow, "another voter leads")
            wait_for_problems(cluster, slow, ("disk_slow", name_of(slow), slow.data))
            for node in others:
                wait_for_problems(cluster, node, ("disk_slow", name_of(slow)))
            for _ in range(30):  # between two writes the slow follower has caught up
                status = cluster.leader().status()
                check("names_disk_slow" not in status or status["redundancy_left"] == 0,
                      f"a slow follower counts as redundancy: {status}")
                time.sleep(0.05)
        os.unlink(switch)
        for node in cluster.nodes:
            wait_for_problems(cluster, node)


@pytest.mark.timeout(180)
def case_hanging_snapshot():
    """A snapshot whose write never returns is reported, though the log is written as usual."""
    with Cluster(1, options=["--reserve", "1MiB", "--snapshot-entries", "300"]) as cluster:
        node = cluster.nodes[0]
        fifo = os.path.join(node.data, "raft", "tmp-snapshot")
        os.mkfifo(fifo)  # opening it for writing waits for a reader
        grant(node, "box", 400)
        wait_until(lambda: "storing a snapshot" in node.status().get("warning_disk_slow", ""),
                   "the warning", 120, pause_s=0.2)
        check("the disk is slow: storing a snapshot" in node.tail(), node.tail())


@pytest.mark.timeout(180)
def case_refused_certificate():
    """A voter has a certificate of the old CA: doctor quotes the refusal on both sides."""
    with named_cluster() as cluster:
        refused = cluster.followers()[0]
        wait_until(lambda: signs(refused), "it has the CA's key")
        old = credentials_of(refused)
        rotate(cluster, refused, "rotate-authority")
        check(refused.stop() == 0, "it stops")
        for part in ("authorities", "authority-key", "certificate"):
            replace_credential(refused, part, old[part])
        refused.start()
        for node, name in ((cluster.leader(), "no_connections"), (refused, "no_writes")):
            advice = wait_for_problems(cluster, node, (name, "is refused: ", "TCP connection"))
            check("do not change the firewall" in advice[name], f"{advice}")


@pytest.mark.timeout(180)
def case_old_gossip():
    """Packets of a sidecar that arrive after its death, at a restarted voter, do not revive it."""
    with named_cluster() as cluster:
        voter = cluster.followers()[0]
        sidecar = Sidecar(cluster, invite(cluster, cluster.leader()))
        sidecar_id = sidecar.join()
        voter.kill()
        delayed = []
        with socket.socket(type=socket.SOCK_DGRAM) as port:
            port.bind((voter.host, voter.port))
            port.settimeout(30)
            while len(delayed) < 6:
                packet, (_, from_port) = port.recvfrom(2048)
                delayed += [packet] if from_port == sidecar.port else []
        sidecar.kill()
        leader = cluster.leader()
        wait_until(lambda: cluster.cli(leader, "cluster", "remove", sidecar_id)[0] == 0, "removal")

        def is_listed(node):
            with node.api() as api:
                return sidecar_id in [row["id"] for row in api.members()]
        wait_until(lambda: not any(map(is_listed, cluster.up())), "the sidecar is gone")
        cluster.restart(voter)
        wait_until(lambda: not is_listed(voter), "the restarted voter has caught up")
        with socket.socket(type=socket.SOCK_DGRAM) as network:
            for packet in delayed:
                received = metric(voter, "gossip_received_total")
                network.sendto(packet, (voter.host, voter.port))
                wait_until(lambda count=received: metric(voter, "gossip_received_total") > count,
                           "a packet arrives")
                check(not any(map(is_listed, cluster.up())), "the dead sidecar is listed again")


def run_printed(cluster, node, command):
    """Runs a command of doctor's advice on that node's host, and returns its output."""
    program, *arguments = shlex.split(command.replace("TTL", "0s").replace("DIR", node.data))
    done = subprocess.run([cluster.program(program), *arguments], capture_output=True, text=True,
                          env={**os.environ, "TENURE_SOCKET": node.socket_path}, check=False)
    check(done.returncode == 0, f"{command}: exit {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def cut_power_and_tear(cluster):
    """Leaves one voter down and tears the log of another. Returns doctor's advice."""
    down, torn, sound = cluster.nodes
    for node in cluster.nodes:
        if node.is_up():
            node.kill()
    path, offsets = open_segment(torn)
    write_at(path, offsets[-1], b"\xa5" * 24)
    torn.start()
    sound.start()
    advice = [wait_for_problems(cluster, node, ("no_writes", name_of(down)),
                                ("log_incomplete", name_of(torn))) for node in (torn, sound)]
    check(advice[0] == advice[1], f"the survivors disagree: {advice}")
    return advice[0]


@pytest.mark.timeout(180)
def case_torn_survivor():
    """After a power cut both survivors name the torn log, and both ways out work as printed."""
    with named_cluster() as cluster:
        down, *survivors = cluster.nodes
        tokens = grant(cluster.leader(), "first", 3)
        cluster.digests()
        advice = cut_power_and_tear(cluster)
        check(f"Start {name_of(down)} " in advice["no_writes"], f"{advice}")
        down.start()
        cluster.wait_ready()
        wait_until(lambda: not survivors[0].status()["warnings"], "the torn log is refilled")
        tokens |= grant(cluster.leader(), "second", 3)
        cluster.digests()

        recover_as_printed(cluster, tokens, by_token=True)
    with forming_voters() as cluster:
        for node in cluster.nodes:
            node.options[node.options.index("--name") + 1] = name_of(node)
            node.start()
        wait_formed(cluster.nodes)
        tokens = grant(cluster.leader(), "first", 3)
        cluster.digests()
        recover_as_printed(cluster, tokens, by_token=False)


@pytest.mark.timeout(180)
@pytest.mark.parametrize("is_demoted", [True, False])
def case_standstill_after_a_demotion(is_demoted):
    """Only one node has the last grants, since one voter lags and the log of another is torn.
    Older copies of their directories stand for that. In the control, the node still votes."""
    with named_cluster() as cluster:
        grant(cluster.leader(), "first", 3)
        cluster.digests()
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            shutil.copytree(node.data, f"{node.data}.old")
            node.start()
        cluster.wait_ready()
        torn, (lagging, ahead) = cluster.leader(), cluster.followers()
        tokens = grant(torn, "second", 3)
        cluster.digests()
        if is_demoted:
            check(cluster.cli(torn, "cluster", "set", "voters", "1")[0] == 0, "set voters")
            wait_until(lambda: {ahead.status()["role"], lagging.status()["role"]} == {"standby"},
                       "the followers are demoted")
        for node in cluster.nodes:
            node.kill()
        for node in (torn, lagging):
            shutil.rmtree(node.data)
            os.rename(f"{node.data}.old", node.data)
        path, offsets = open_segment(torn)
        write_at(path, offsets[-1], b"\xa5" * 24)
        for node in cluster.nodes:
            node.start()
        if is_demoted:
            for node in cluster.nodes:
                advice = wait_for_problems(cluster, node, ("no_writes", "no longer votes"))
            inspect, recover = re.findall("`(.*?)`", advice["no_writes"])
            for node in cluster.nodes:
                check(node.stop() == 0, f"node {node.number} stops")
            best = max(cluster.nodes, key=lambda node: position(cluster, node, inspect))
            run_printed(cluster, best, recover)
            cluster.restart(best)
        else:
            for node in cluster.nodes:
                wait_for_problems(cluster, node)
        expect_all(ahead, tokens)


def position(cluster, node, inspect):
    said = dict(line.split(": ", 1) for line in run_printed(cluster, node, inspect).splitlines())
    return [int(said[name]) for name in ("generation", "term", "index")]


def recover_as_printed(cluster, tokens, by_token):
    """Without `by_token` the nodes have --bootstrap-expect, and return on their usual line."""
    steps = cut_power_and_tear(cluster)["log_incomplete"]
    check("may lose" in steps and "(1) Stop tenured on every node" in steps, steps)
    inspect, recover, admit, listing, join = re.findall("`(.*?)`", steps)
    survivors = cluster.up()
    for node in survivors:
        check(node.stop() == 0, f"node {node.number} stops")
    best = max(survivors, key=lambda node: position(cluster, node, inspect))
    run_printed(cluster, best, recover)
    best.start()
    wait_until(best.status, "the recovered node answers")
    token = run_printed(cluster, best, admit).strip()
    listed = run_printed(cluster, best, listing)
    check(all(key in listed for key in tokens), f"{listing}: {listed}")
    for node in cluster.nodes:
        if node is not best:
            shutil.rmtree(node.data)
            node.options += join.replace("TOKEN", token).split() if by_token else []
            node.start()
    wait_for_problems(cluster, best)
    expect_all(best, tokens)
