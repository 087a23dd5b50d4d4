"""A voter that stops lends its vote to a member that can carry it, and takes it back later."""
import os
import time

import pytest

from disk_faults import fill, small_disks
from forming import LEASE, OPTIONS, expect_held, take
from harness import Cluster, check, check_time, free_port, wait_until
from hosts import Network
from node_reports import id_of, wait_for_problems
from rolling_restarts import (await_redundant, await_voters, expect_voters, fleet, restart_in_turn,
                              start_fleet, stop, with_role)
from stop_hook import await_waiting, hook_of

RETURN_S = 3  # a lender is healthy for this long before its vote returns
HANDOVER_S = 5  # a stop waits this long for a successor
DISK_LEN = 120 << 20
LEFT_LEN = 20 << 20  # a node that starts with so little room reports a full disk, and still writes


def lend(cluster, lender):
    """Stops a voter. Returns the node that has got its vote."""
    before = with_role(cluster, "voter")
    stop(lender)
    after = with_role(cluster, "voter")
    check(lender not in after and len(after) == len(before), f"node {lender.number} still votes")
    return next(node for node in after if node not in before)


def restart_on_full_disk(cluster, node):
    wait_until(lambda: os.path.exists(os.path.join(node.data, "reserve")), "a reserve")
    stop(node)
    ballast = os.path.join(node.data, "ballast")
    fill(ballast)
    os.truncate(ballast, os.path.getsize(ballast) - LEFT_LEN)
    name = f"n{node.number}"  # as the hook expects it
    node.options = ["--name", name]
    cluster.restart(node)
    wait_until(lambda: all(name in other.status().get("names_disk_full", "")
                           for other in cluster.up()), f"{name} reports a full disk")


def case_servers_outlive_application_hosts():
    """The servers restart in turn, and then both application hosts die."""
    with fleet() as (cluster, servers, sidecars):
        token = take(sidecars[0], "box")
        restart_in_turn(servers)
        expect_voters(cluster, servers)
        for node in sidecars:
            node.kill()
        for node in servers:
            expect_held(node, "box", token)


@pytest.mark.parametrize("voters", ["1", "3"])
def case_sole_voter_votes_again(voters):
    """Two nodes have one voter, also if three are wanted."""
    with Cluster(2, OPTIONS, ready=False) as cluster:
        server, sidecar = cluster.nodes
        cluster.found("--voters", voters)
        sidecar.start(join=cluster.entrance(server))
        wait_until(lambda: sidecar.is_ready() and with_role(cluster, "standby"), "a standby")
        token = take(sidecar, "box")
        check(lend(cluster, server) is sidecar, "the sidecar votes meanwhile")
        server.start()
        await_voters(cluster, [server])
        sidecar.kill()
        expect_held(server, "box", token)


@pytest.mark.silence
def case_lender_with_hung_disk_stays_standby():
    """The log is idle when the disk begins to hang, so the lender looks as healthy as ever."""
    with Cluster(2, OPTIONS, ready=False) as cluster:
        server, sidecar = cluster.nodes
        cluster.found("--voters", "1")
        sidecar.start(join=cluster.entrance(server))
        wait_until(lambda: sidecar.is_ready() and with_role(cluster, "standby"), "a standby")
        token = take(sidecar, "box")
        lend(cluster, server)
        switch = os.path.join(server.folder, "hang")
        server.start(traps={"TRAP_FAULT": "stall/log,sync@1+", "TRAP_SWITCH": switch})
        cluster.wait_ready([server])
        time.sleep(RETURN_S / 2)
        open(switch, "w").close()
        time.sleep(2 * RETURN_S)
        expect_held(sidecar, "box", token)
        take(sidecar, "other")
        os.remove(switch)
        await_voters(cluster, [server])


@pytest.mark.parametrize("how", ["stop", "kill"])
def case_borrower_restarts_first(how):
    """The borrower restarts while the lender is away, and again after the lender has returned."""
    with fleet() as (cluster, servers, _):
        lender = servers[1]
        borrower = lend(cluster, lender)
        getattr(borrower, how)()
        borrower.start()
        await_redundant(borrower)
        lender.start()
        await_voters(cluster, servers)
        restart_in_turn([borrower])
        time.sleep(2 * RETURN_S)
        expect_voters(cluster, servers)


def case_borrower_returns_last():
    """The borrower lends the vote on. Its own claim is void once the first lender is back."""
    with fleet() as (cluster, servers, _):
        borrower = lend(cluster, servers[1])
        lend(cluster, borrower)
        servers[1].start()
        await_voters(cluster, servers)
        cluster.restart(borrower)
        time.sleep(2 * RETURN_S)
        expect_voters(cluster, servers)


def case_lender_returns_late():
    """The lender is away for longer than replace_after, and loses its place as a standby too."""
    with fleet(sidecar_count=3) as (cluster, servers, _):
        lender = servers[1]
        code, _, err = cluster.cli(lender, "cluster", "set", "replace_after", "3s")
        check(code == 0, f"cluster set: {err}")
        lend(cluster, lender)
        time.sleep(4)
        wait_until(lambda: lender in with_role(cluster, "spare"), "the lender is a sidecar")
        lender.start()
        await_voters(cluster, servers)


@pytest.mark.silence
def case_crashed_voter_has_no_claim():
    """Its vote was not lent, so its return moves no vote."""
    with fleet() as (cluster, servers, _):
        crashed = next(node for node in servers if node is not cluster.leader())
        crashed_id = id_of(crashed)
        crashed.kill()
        wait_until(lambda: cluster.cli(cluster.leader(), "cluster", "replace", crashed_id)[0] == 0
                   and crashed not in with_role(cluster, "voter"), "it is replaced", pause_s=0.2)
        voters = with_role(cluster, "voter")
        crashed.start()
        await_redundant(crashed)
        time.sleep(2 * RETURN_S)
        expect_voters(cluster, voters)


@pytest.mark.parametrize("asked", ["lender", "leader", "borrower"])
def case_redundant_awaits_the_vote(asked):
    """--redundant passes while the lender stays away, but not between its return and its vote's."""
    with fleet() as (cluster, servers, _):
        lender = next(node for node in servers if node is not cluster.leader())
        borrower = lend(cluster, lender)
        node = {"lender": lender, "leader": cluster.leader(), "borrower": borrower}[asked]
        await_redundant(borrower if node is lender else node)
        lender.start()
        if node is not lender:
            wait_until(lambda: node.status().get("redundant") is False, "the return is noticed")
        await_redundant(node)
        check(node.status().get("redundant") is True, f"the flag: {node.status()}")
        expect_voters(cluster, servers)


def case_full_sidecars_get_no_vote():
    """The servers keep their votes, and their stops do not wait for the sidecars."""
    with Cluster(5, OPTIONS, ready=False) as cluster, \
            small_disks(cluster, cluster.nodes[3:], DISK_LEN):
        servers, sidecars = start_fleet(cluster)
        for node in sidecars:
            restart_on_full_disk(cluster, node)
        token = take(servers[0], "box")
        for node in servers:
            began_s = time.monotonic()
            stop(node)
            took_s = time.monotonic() - began_s
            expect_voters(cluster, servers)
            check(took_s < HANDOVER_S, f"the stop has waited for a successor: {took_s:.1f} s")
            node.start()
            await_redundant(node)
        expect_held(servers[0], "box", token)


def case_full_voter_is_no_redundancy():
    """Beside a voter with a full disk no other voter may stop, but that one may."""
    with Cluster(3, OPTIONS, ready=False) as cluster, \
            small_disks(cluster, cluster.nodes[2:], DISK_LEN):
        first, _, full = cluster.nodes
        cluster.start()
        restart_on_full_disk(cluster, full)
        for node in cluster.nodes:
            code, out, _ = cluster.cli(node, "status", "--ready", "--redundant", "--wait=2s")
            check(code == 1, f"node {node.number}: --redundant exits with {code}: {out}")
        with hook_of(first) as hook:
            await_waiting(hook)
        with hook_of(full) as hook:
            hook.wait(10)  # without a ready voter it would end too, but only after 15 s


@pytest.mark.time_bound
def case_stop_beside_sidecar_behind_nat():
    """The sidecar dials the others, and nobody can dial it. So it cannot get the vote."""
    with Cluster(4, OPTIONS, ready=False) as cluster:
        *servers, sidecar = cluster.nodes
        cluster.start(servers)
        sidecar.options = ["--name", "hidden"]
        sidecar.advertised = f"127.0.0.1:{free_port()}"
        sidecar.start(join=cluster.entrance(servers[0]))
        cluster.wait_ready()
        wait_for_problems(cluster, cluster.leader(), ("one_way", "hidden"))
        for node in servers:
            began_s = time.monotonic()
            stop(node)
            took_s = time.monotonic() - began_s
            check(took_s < HANDOVER_S, f"the stop has waited for a successor: {took_s:.1f} s")
            check_time(took_s < 1, f"node {node.number} took {took_s:.2f} s to stop")
            node.start()
            await_redundant(node)
        expect_voters(cluster, servers)


@pytest.mark.timeout(300)
def case_rollout_with_slow_table():
    """Each old node stops as soon as a new one is ready. The table takes 15 s to reach that one."""
    keys = [f"{number:0400}" for number in range(16_000)]
    with Network(6) as network, Cluster(6, [*OPTIONS, "--snapshot-entries", "300"], ready=False,
                                        network=network) as cluster:
        old_nodes, new_nodes = cluster.nodes[:3], cluster.nodes[3:]
        cluster.start(old_nodes)
        with cluster.leader().api(60.0) as api:
            for first in range(0, len(keys), 25):
                api.many("claim", keys[first:first + 25], **LEASE)
        token = take(old_nodes[0], "box")
        table_index = cluster.leader().status()["commit_index"]
        for host in range(6):
            network.limit_rate(host, range(3, 6), "4mbit")
        for old, new in zip(old_nodes, new_nodes):
            new.start(join=cluster.entrance(cluster.leader()))
            status = wait_until(lambda: (seen := new.status()) and seen["ready"] and seen,
                                f"node {new.number} is ready", 90, pause_s=0.002)
            check(status["last_index"] >= table_index, f"ready without the table: {status}")
            stop(old)
        expect_voters(cluster, new_nodes)
        for node in new_nodes:
            expect_held(node, "box", token)
