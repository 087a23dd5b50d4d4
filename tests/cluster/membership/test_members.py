"""Who votes, and what is done to members: F12, G5, M1, M2, M6, M7."""
import os
import random
import re
import shutil
import time

import pytest

from api import ApiError
from harness import Cluster, check, check_time, wait_until
from hosts import CUT, TCP, Network
from node_reports import metric, states, wait_state
from peer import is_admitted
from renewal_load import Keeper

REPLACE_AFTER = "1s"

TTL_MS = 10_000  # outlasts a stall of a busy machine; RENEWAL_S_MAX is what shows an outage

# An election by time-out is over within a second, and who asked meanwhile asks again 0.4 s later.
RENEWAL_S_MAX = 1.5

REQUESTS = 5  # for votes
UNLINKED_S = 5  # enough for the standby to be promoted several times
NOWHERE = "127.0.0.1:1"
MEMBERS_MAX = 64


def id_of(node):
    return node.status()["node_id"]


def roles(node):
    """What that node says each member is, by id; who is only remembered is none. Nothing while it
    does not answer."""
    if not node.status():
        return {}
    with node.api() as api:
        return {member["id"]: member["role"] for member in api.members()
                if member["role"] != "none"}


def voters(node):
    return {member for member, role in roles(node).items() if role == "voter"}


def order(cluster, node, *words, code=0, deadline_s=60.0):
    """A command about members with its expected exit code; returns what it says."""
    found, out, err = cluster.cli(node, "cluster", *words, deadline_s=deadline_s)
    check(found == code, f"cluster {' '.join(words)}: exit {found}, not {code}: {out}{err}")
    return out + err


def wait_shape(cluster, voter_count, standby_count, what):
    """Until the leader has so many of both; returns the ids of the voters."""
    def shaped():
        found = list(roles(cluster.leader()).values())
        return found.count("voter") == voter_count and found.count("standby") == standby_count
    wait_until(shaped, what, 40)
    return voters(cluster.leader())


def hold(cluster, nodes):
    """A third of the leases at each of these nodes, renewed from now on."""
    keepers = [Keeper(cluster, node, TTL_MS) for node in nodes]
    for keeper in keepers:
        keeper.claim()
        keeper.start()
    return keepers


def check_held(keepers, when):
    """No renewal was refused, so no lease lapsed; and none waited for longer than an election.

    Without a leader no lease ends, so that the first alone would not show an outage.
    """
    refused = [word for keeper in keepers for word in keeper.refused]
    check(not refused, f"{when}: {len(refused)} renewals were {set(refused)}")
    longest_s = max(keeper.longest_s for keeper in keepers)
    check_time(longest_s < RENEWAL_S_MAX, f"{when}: a renewal took {longest_s:.1f} s")
    return longest_s


def let_go(keepers):
    """Ends the renewals; how long the slowest one took."""
    for keeper in keepers:
        keeper.end()
    return check_held(keepers, "at the end")


@pytest.mark.time_bound
@pytest.mark.rounds(2, long=20)
@pytest.mark.timeout(180)
def case_disk_lost(rounds):
    """F12: a voter's disk is destroyed. A standby takes its place by itself, no lease lapses, and
    the machine comes back empty, at the same address, as a new member."""
    took_s = []
    with Cluster(5) as cluster:
        order(cluster, cluster.nodes[0], "set", "replace_after", REPLACE_AFTER)
        wait_shape(cluster, 3, 2, "three voters, two standbys")
        keepers = hold(cluster, cluster.nodes[:3])
        for number in range(rounds):
            leads = number % 2 == 0
            lost = cluster.leader() if leads else random.choice(
                [node for node in cluster.followers() if node.status()["role"] == "voter"])
            lost_id = id_of(lost)
            lost.kill()
            began_s = time.monotonic()
            shutil.rmtree(lost.data)
            wait_until(lambda gone=lost_id: len(now := voters(cluster.leader())) == 3 and
                       gone not in now, f"round {number}: a standby votes for {lost_id}", 40)
            took_s.append(time.monotonic() - began_s)
            check_held(keepers, f"round {number}, replaced")
            lost.start(join=cluster.entrance(cluster.leader()))
            wait_until(lost.is_ready, f"round {number}: the machine is back", 40)
            check(id_of(lost) != lost_id, "an empty directory gives a new id")
            order(cluster, lost, "remove", lost_id)
            wait_shape(cluster, 3, 2, f"round {number}: three voters, two standbys again")
            check(lost_id not in roles(cluster.leader()), "the old id is gone")
        longest_s = let_go(keepers)
        cluster.digests()
    return (f"{rounds} disks lost: replaced within {max(took_s):.1f} s, no lease lapsed, renewals "
            f"took {longest_s * 1000:.0f} ms at most")


def case_former_voter():
    """A voter that was replaced comes back as a spare. Its log ends where it voted: what it says of
    members and health must not."""
    with Cluster(6) as cluster:
        order(cluster, cluster.nodes[0], "set", "replace_after", REPLACE_AFTER)
        wait_shape(cluster, 3, 2, "three voters, two standbys")
        former, gone = [node for node in cluster.followers() if node.status()["role"] == "voter"]
        former_id, gone_id = id_of(former), id_of(gone)
        former.kill()
        wait_until(lambda: roles(cluster.leader()).get(former_id) == "spare", "it is replaced", 40)
        wait_shape(cluster, 3, 2, "the spare has become a standby")
        former.options = ["--no-vote"]  # so that it stays a spare when the next one is missing
        cluster.restart(former)
        wait_until(lambda: roles(former) == roles(cluster.leader()), "it knows the roles of today")
        check(former.status()["role"] == "spare", f"it is a spare: {former.status()}")
        order(cluster, gone, "leave")
        wait_until(lambda: gone_id not in roles(former), "it hears who has left")
        status = former.status()
        check(status["role"] == "spare" and not status["degraded"], f"it misses nobody: {status}")
    return "a spare with a voter's log knew the roles, and missed nobody"


@pytest.mark.quick
@pytest.mark.time_bound
@pytest.mark.rounds(1, long=20)
@pytest.mark.timeout(180)
@pytest.mark.slow
def case_leave(rounds):
    """Voters that leave, the leader first: the others go on, and whoever left can't come back."""
    with Cluster(5) as cluster:
        wait_shape(cluster, 3, 2, "three voters, two standbys")
        keepers = hold(cluster, cluster.nodes[:3])
        for number in range(rounds):
            leaver = cluster.leader()
            leaver_id = id_of(leaver)
            said = order(cluster, leaver, "leave", "--dry-run")
            check("it can be done" in said, said)
            check(leaver_id in voters(cluster.leader()), "a dry run changes nothing")
            order(cluster, leaver, "leave")
            check(leaver.process.wait(10) == 0, "who left stops with 0")
            leaver.process = None
            check_held(keepers, f"round {number}, left")
            check(leaver_id not in roles(cluster.leader()), "who left is no member")
            leaver.start()  # M6: the same data
            check(leaver.process.wait(20) == 3, "who comes back is told, and stops with 3")
            leaver.process = None
            check("removed" in leaver.tail(), leaver.tail())
            shutil.rmtree(leaver.data)
            leaver.start(join=cluster.entrance(cluster.leader()))
            wait_shape(cluster, 3, 2, f"round {number}: three voters, two standbys again")
        longest_s = let_go(keepers)
        cluster.digests()
    return (f"{rounds} leaders left, no lease lapsed, renewals took {longest_s * 1000:.0f} ms at "
            "most")


def ask_in_vain(cluster, removed):
    """Out of reach of the leader, which would tell it, it stands for election again and again. Who
    is asked takes no notice."""
    leader = cluster.leader()
    asked = [node for node in cluster.nodes if node not in (leader, removed)]

    def ignored():
        return sum(metric(node, "raft_guard_cures_total") for node in asked)

    before = ignored()
    leader.proxy.cut_from([removed.number])
    removed.proxy.cut_from([leader.number])
    removed.start()

    wait_until(lambda: ignored() >= before + REQUESTS, "it asks for votes")
    check(metric(removed, "raft_messages_received_total") == 0, "nobody answers")
    check(metric(removed, "raft_elections_won_total") == 0, "it got no vote")
    check(cluster.leader() is leader, "the others keep their leader")
    removed.kill()
    leader.proxy.heal()
    removed.proxy.heal()


@pytest.mark.rounds(1, long=10)
@pytest.mark.timeout(180)
def case_removed_returns(rounds):
    """M6: who was removed stays so, after two restarts of everybody else from older snapshots."""
    with Cluster(4, options=["--snapshot-entries", "200"], with_proxies=True) as cluster:
        wait_shape(cluster, 3, 1, "three voters and a standby")
        removed = next(node for node in cluster.followers() if node.status()["role"] == "voter")
        removed_id = id_of(removed)
        others = [node for node in cluster.nodes if node is not removed]
        with cluster.leader().api() as api:
            for number in range(300):
                api.take(f"box-{number}", owner="a", ttl_ms=3_600_000)
        said = order(cluster, others[0], "remove", removed_id, code=2)
        check("--force" in said, f"one that runs is not removed by mistake: {said}")
        removed.kill()
        wait_state(others, removed_id, "down")
        order(cluster, others[0], "remove", removed_id)
        for _ in range(2):
            for node in others:
                node.kill()
            for node in others:
                node.start()
            cluster.wait_ready(others)
        term = cluster.leader().status()["term"]
        ask_in_vain(cluster, removed)
        for _ in range(rounds):
            removed.start()
            check(removed.process.wait(20) == 3, "it is told, and stops with 3")
            removed.process = None
        check(removed_id not in roles(cluster.leader()), "it is no member")
        check(cluster.leader().status()["term"] == term, "it raised no term")
        check(len(voters(cluster.leader())) == 3, "three voters")
        equal = cluster.digests()
    return (f"asked for votes {REQUESTS} times in vain, told {rounds} times, no new term, "
            f"{len(equal)} others agree")


@pytest.mark.rounds(1, long=20)
def case_stillborn(rounds):
    """M7: with two of three up a node joins and never runs again: it counts for nothing."""
    with Cluster(4, ready=False) as cluster:
        *members, newcomer = cluster.nodes
        cluster.start(members)
        down = cluster.followers()[0]
        down.kill()
        up = [node for node in members if node is not down]
        for number in range(rounds):
            newcomer.start(join=cluster.entrance(up[0]))
            joined = wait_until(lambda: newcomer.status() and id_of(newcomer), "it has an id")
            wait_until(lambda wanted=joined: wanted in roles(cluster.leader()), "it is a member")
            newcomer.kill()
            shutil.rmtree(newcomer.data)
            with cluster.leader().api() as api:
                api.take(f"box-{number}", owner="a", ttl_ms=60000)
            check(len(voters(cluster.leader())) == 3, "two of three are a majority")
            order(cluster, up[0], "remove", joined)
            check(joined not in roles(cluster.leader()), "it is gone")
        cluster.restart(down)
        cluster.digests()
    return f"{rounds} newcomers that never ran: no vote, and taken out by two of three"


@pytest.mark.rounds(1, long=10)
@pytest.mark.timeout(180)
def case_wrong_address(rounds):
    """M7: with two of three up a node joins that says it is where nobody is. It gets no vote, costs
    none, and can be taken out; one that is where it says takes the place of the dead voter."""
    with Cluster(5, ready=False) as cluster:
        *members, astray, newcomer = cluster.nodes
        cluster.start(members)
        order(cluster, members[0], "set", "replace_after", REPLACE_AFTER)
        before = voters(cluster.leader())
        down = cluster.followers()[0]
        down_id = id_of(down)
        down.kill()
        up = [node for node in members if node is not down]
        astray.advertised = NOWHERE
        for number in range(rounds):
            astray.start(join=cluster.entrance(up[0]))
            joined = wait_until(lambda: astray.status() and id_of(astray), "it has an id")
            wait_until(lambda wanted=joined: roles(cluster.leader()).get(wanted) == "standby",
                       "it has the log")
            wait_state([cluster.leader()], joined, "one-way")
            end_s = time.monotonic() + UNLINKED_S
            while time.monotonic() < end_s:
                check(voters(cluster.leader()) == before, "who is elsewhere is made a voter")
                time.sleep(0.1)
            check(cluster.leader().status()["members_one_way"] == 1, "status counts it")
            with cluster.leader().api() as api:
                api.take(f"box-{number}", owner="a", ttl_ms=60000)
            order(cluster, up[0], "remove", joined, "--force")
            check(astray.process.wait(20) == 3, "it is told, and stops with 3")
            astray.process = None
            shutil.rmtree(astray.data)
        newcomer.start(join=cluster.entrance(up[0]))
        began_s = time.monotonic()
        wait_until(lambda: len(now := voters(cluster.leader())) == 3 and down_id not in now,
                   "one that is where it says votes")
        took_s = time.monotonic() - began_s
        cluster.restart(down)
        cluster.digests()
    return f"no vote in {UNLINKED_S} s, {rounds} times; at its address in {took_s:.1f} s"


@pytest.mark.silence
@pytest.mark.timeout(180)
def case_quorum_kept():
    """M1: five voters are lost one at a time: whoever is left over never becomes a majority."""
    with Cluster(5) as cluster:
        order(cluster, cluster.nodes[0], "set", "voters", "5", "replace_after", REPLACE_AFTER)
        wait_shape(cluster, 5, 0, "five voters")
        for left in (4, 3):
            cluster.followers()[0].kill()
            time.sleep(2.5)  # more than replace_after: whoever cleans up would do it now
            check(len(voters(cluster.leader())) == 5, f"{left} left: nobody is cleaned up")
            with cluster.leader().api() as api:
                api.take("box", owner="a", ttl_ms=60000)
        gone = next(node for node in cluster.nodes if not node.is_up())
        ids = {node: id_of(node) for node in cluster.up()}
        victim = cluster.followers()[0]
        said = order(cluster, cluster.leader(), "remove", ids[victim], "--force", code=3)
        check("are needed" in said, f"the third is not given away: {said}")
        victim.kill()
        time.sleep(2.5)
        for node in cluster.up():
            with node.api() as api:
                try:
                    api.take("box", owner="b", ttl_ms=60000, deadline_ms=1000)
                except ApiError as error:
                    check(error.code in ("UNAVAILABLE", "UNKNOWN"), str(error))
                else:
                    check(False, "two of five granted a lease")
        cluster.restart(gone)
        with cluster.leader().api() as api:
            api.take("box", owner="b", ttl_ms=60000)
        check(len(voters(cluster.leader())) == 5, "five by design")
    return "two of five grant nothing, the third makes them whole"


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=10)
@pytest.mark.timeout(300)
def case_rolling(rounds):
    """M2: each node is restarted, 3 s apart, twice around: three voters all the time, and nobody
    waits for longer than an election."""
    with Cluster(4) as cluster:
        wait_shape(cluster, 3, 1, "three voters and a standby")
        keepers = hold(cluster, cluster.nodes[:3])
        for number in range(2 * rounds):
            for node in cluster.nodes:
                began_s = time.monotonic()
                check(node.stop() == 0, "stops in order")
                cluster.restart(node)
                check_held(keepers, f"round {number}, node {node.number}")
                check(len(voters(cluster.leader())) == 3, "three vote")
                time.sleep(max(0.0, 3.0 - (time.monotonic() - began_s)))
        longest_s = let_go(keepers)
        cluster.digests()
    return (f"{2 * rounds} times around: always three voters, no lease lapsed, renewals took "
            f"{longest_s * 1000:.0f} ms at most")


@pytest.mark.timeout(180)
def case_unlinked_standby():
    """G5: a standby that only packets reach takes no voter's place; with a link it does."""
    with Network(4) as network, Cluster(4, network=network) as cluster:
        order(cluster, cluster.nodes[0], "set", "replace_after", REPLACE_AFTER)
        before = wait_shape(cluster, 3, 1, "three voters and a standby")
        standby = next(node for node in cluster.nodes if id_of(node) not in before)
        standby_id = id_of(standby)
        network.ways(standby.number - 1, [node.number - 1 for node in cluster.nodes
                                          if node is not standby],
                     lost_per_mille=CUT, protocol=TCP)
        wait_until(lambda: states(cluster.leader()).get(standby_id) == "udp-only", "packets alone")
        next(node for node in cluster.followers() if node is not standby).kill()
        end_s = time.monotonic() + UNLINKED_S
        while time.monotonic() < end_s:
            check(voters(cluster.leader()) == before, "who has no link is made a voter")
            time.sleep(0.1)
        check(states(cluster.leader()).get(standby_id) == "udp-only", "packets alone, all the time")
        network.heal()
        began_s = time.monotonic()
        wait_until(lambda: standby_id in voters(cluster.leader()), "with a link it votes")
    return f"none in {UNLINKED_S} s, then a vote {time.monotonic() - began_s:.1f} s after the heal"


def case_wishes():
    """Who was told never to vote does not, the founder neither; and voters stand in all zones."""
    with Cluster(6, ready=False) as cluster:
        for node, zone in zip(cluster.nodes, "aaabbc"):
            node.options = ["--zone", zone]
        unwilling = [cluster.nodes[0], cluster.nodes[3]]
        for node in unwilling:
            node.options.append("--no-vote")
        cluster.found()
        first, *others = cluster.nodes
        entrance = cluster.entrance(first, uses=len(others))
        for node in others:
            node.start(join=entrance)
        cluster.wait_ready()
        ids = {id_of(node): node for node in cluster.nodes}

        def as_wished():
            found = [ids[member] for member in voters(cluster.leader())]
            return (len(found) == 3 and not set(found) & set(unwilling) and
                    {node.options[1] for node in found} == set("abc"))
        wait_until(as_wished, "three voters in three zones, none of them unwilling", 40)
        # One change at a time: the founder may still stand by, the other not be let in yet.
        wait_until(lambda: all(roles(cluster.leader()).get(id_of(node)) == "spare"
                               for node in unwilling), "the unwilling are spares")
    return "three voters in three zones; the founder gave up its vote"


def case_full_cluster():
    """M4: a cluster of 64 lets nobody else in and says so, on both sides. An invitation stays good;
    whoever waits comes in when somebody is taken out."""
    with Cluster(3, tls=False, ready=False) as cluster:
        founder, newcomer, guest = cluster.nodes
        cluster.found()
        for number in range(1, MEMBERS_MAX):
            wait_until(lambda number=number: is_admitted(founder, number), f"{number} is admitted")
        newcomer.start(join=founder.address)
        code, token, err = cluster.cli(founder, "cluster", "invite")
        check(code == 0, f"cluster invite: exit {code}: {err}")
        cluster.options = []
        guest.start(join=token.strip())
        for node in (newcomer, guest):
            wait_until(lambda node=node: "64 members" in (node.status() or {}).get("reason", ""),
                       f"node {node.number} says why it waits")
        check(newcomer.status()["write"], "it serves through the others")
        with newcomer.api() as api:
            api.take("box", owner="a", ttl_ms=60000)
        for node in cluster.nodes:
            code, out, err = cluster.cli(node, "doctor")
            check(code == 1 and ("members_full" in out), f"doctor: exit {code}: {out}{err}")
            check("64 members" in node.tail(30), f"node {node.number} logs it: {node.tail()}")
        code, invites = cluster.cli_json(founder, "cluster", "invites")
        check(code == 0 and invites["invites"][0]["used"] == 0, f"not used: {invites}")
        for number in (1, 2):
            order(cluster, founder, "remove", f"{number:016x}", "--force")
        wait_until(lambda: newcomer.is_member() and guest.is_member(), "both are let in")
        check(newcomer.status()["reason"] == "", f"{newcomer.status()}")
    return "64 members, nobody else until two were taken out"


def case_long_dead():
    """In a full cluster who has been dead for hours makes room for a newcomer, with a token as in
    clear; the others stay."""
    with Cluster(3, tls=False, ready=False) as cluster:
        founder, newcomer, guest = cluster.nodes
        cluster.found()
        for number in range(1, MEMBERS_MAX):
            wait_until(lambda number=number: is_admitted(founder, number), f"{number} is admitted")
        code, token, err = cluster.cli(founder, "cluster", "invite")
        check(code == 0, f"cluster invite: exit {code}: {err}")
        founder.stop()
        path = os.path.join(founder.data, "peers")
        with open(path, encoding="ascii") as file:
            peers = file.read()
        for number, hours in ((5, 2), (6, 3), (7, 4)):
            peers, count = re.subn(rf"(peer {number:016x} \S+) gone=\d+",
                                   rf"\1 gone={hours * 3600}", peers)
            check(count == 1, f"{number} is a peer: {peers}")
        with open(path, "w", encoding="ascii") as file:
            file.write(peers)
        cluster.restart(founder)
        wait_until(lambda: founder.status()["members_down"] == MEMBERS_MAX - 1, "all are dead",
                   60)
        newcomer.start(join=founder.address)
        wait_until(newcomer.is_member, "one makes room")
        cluster.options = []
        guest.start(join=token.strip())
        wait_until(guest.is_member, "and another one")
        gone = {f"{number:016x}" for number in range(1, MEMBERS_MAX)} - set(roles(founder))
        check(gone == {f"{6:016x}", f"{7:016x}"}, f"the longest dead: {gone}")
    return "two of 64 made room, those that had been dead the longest"
