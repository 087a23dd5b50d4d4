"""Holders keep their leases while nodes pause, sync slowly or are far apart."""
import contextlib
import pathlib
import re
import subprocess
import time

import pytest

import sick_node
from cpu_limit import cpu_limit
from disk_faults import prepare_disks, slow_disks
from harness import Cluster, check, wait_until
from hosts import Network
from mixed_holders import MixedHolders
from snapshot_files import expect_warning
from takers import Takers

TTL_S = 10
TROUBLE_S = 1.5 * TTL_S  # no lease outlasts this without a renewal


def term_of(nodes):
    return max(wait_until(node.status, "a status")["term"] for node in nodes)


@contextlib.contextmanager
def holders_at(nodes, crowd=0, ttl_s=TTL_S):
    """Holds locks during the block, as MixedHolders does, and fails if one is lost."""
    with MixedHolders() as holders:
        holders.start(nodes, crowd, ttl_s)
        before = term_of(nodes)
        yield
        lost = holders.lost()
        result = (f"{len(lost)} of {len(holders.holds)} holders lost, "
                  f"in {term_of(nodes) - before} elections")
        print(f"    {result}")
        check(not lost, "\n".join([result, *lost[:20]]))


@contextlib.contextmanager
def holds_at(nodes, ttl_s):
    """Runs `tenure hold` at each of these nodes during the block, and fails if one loses its lock.
    They start 0.3 s apart, so that they renew at different moments."""
    with contextlib.ExitStack() as stack:
        holds = []
        for number, node in enumerate(nodes):
            holds.append(stack.enter_context(subprocess.Popen(
                [node.cluster.program("tenure"), "hold", f"job{number}-{ttl_s}", "--ttl",
                 f"{ttl_s}s", "--socket", node.socket_path, "--", "sh", "-c", "echo in; cat"],
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)))
            check(holds[-1].stdout.readline() == "in\n", "the lock is taken")
            time.sleep(0.3)
        yield
        errors = [hold.communicate(timeout=60)[1] for hold in holds]
        check(not any(hold.returncode for hold in holds), f"a lock was lost: {errors}")


def pause_repeatedly(nodes, pause_s, run_s):
    end_s = time.monotonic() + TROUBLE_S
    while time.monotonic() < end_s:
        for node in nodes:
            node.pause()
        time.sleep(pause_s)
        for node in nodes:
            node.resume()
        time.sleep(run_s)


@pytest.mark.silence
@pytest.mark.parametrize("name", [
    pytest.param(name, marks=[pytest.mark.time_bound] if name == "stale_candidate" else [])
    for name in sick_node.SCENARIOS])
def case_sick_node(name):
    """One node's trouble costs no lock of 5 s at a healthy node."""
    gap_s = sick_node.play(name, holders=lambda node: holds_at([node] * 6, ttl_s=5))
    return f"longest time without a grant {gap_s:.2f} s"


@pytest.mark.silence
@pytest.mark.own_core
@pytest.mark.parametrize("pause_ms", [500, 750, 1500])
def case_throttled_quorum(pause_ms):
    """One voter is down, and the others run for only 50 ms at a time, as under a CPU limit."""
    with Cluster(with_api=True) as cluster:
        cluster.followers()[0].kill()
        with holders_at(cluster.up()):
            pause_repeatedly(cluster.up(), pause_ms / 1000, 0.05)
        expect_warning(cluster, cluster.up()[0], "starved", "repeatedly stood still")


@pytest.mark.silence
@pytest.mark.own_core
def case_throttled_forwards():
    """The same with pauses of 4 s, which is longer than a forwarded renewal may still wait. The
    nodes run for 50 ms, or for five commits if a busy machine needs longer for those."""
    with Cluster() as cluster:
        leader, (follower, third) = cluster.leader(), cluster.followers()
        third.kill()
        with holders_at([follower]), leader.api() as api:
            for _ in range(4):
                for node in (leader, follower):
                    node.pause()
                time.sleep(4)
                for node in (leader, follower):
                    node.resume()
                end_s = time.monotonic() + 0.05
                for _ in range(5):
                    api.take("pace", owner="a", ttl_ms=60_000)
                time.sleep(max(0, end_s - time.monotonic()))


@pytest.mark.silence
@pytest.mark.own_core
def case_throttled_in_turns():
    """The two voters never run at the same time."""
    with Cluster(with_api=True) as cluster:
        cluster.followers()[0].kill()
        nodes = cluster.up()
        with holders_at(nodes):
            for node in nodes:
                node.pause()
            for node in nodes * round(TROUBLE_S / 0.8):
                node.resume()
                time.sleep(0.05)
                node.pause()
                time.sleep(0.35)
            for node in nodes:
                node.resume()


@pytest.mark.silence
@pytest.mark.engine  # It makes cgroups, and its clients need a processor to themselves.
@pytest.mark.timeout(300)
def case_crowd_after_pause():
    """Each node has a tenth of a core, which is enough for the renewals of 1,600 clients, but
    not for their handshakes. All nodes pause for longer than a client waits for a probe.

    With a twentieth, the renewals alone take most of a node's time. The pause and its backlog can
    then outlast the 4.9 s after which `hold` stops its command."""
    with Cluster(with_api=True) as cluster, holders_at(cluster.nodes, crowd=1600), \
            contextlib.ExitStack() as limits:
        for node in cluster.nodes:
            limits.enter_context(cpu_limit(node.process.pid, cores=0.1))
        time.sleep(TTL_S / 2)
        for node in cluster.nodes:
            node.pause()
        time.sleep(3)
        for node in cluster.nodes:
            node.resume()
        time.sleep(TROUBLE_S)


@pytest.mark.silence
@pytest.mark.own_core
def case_long_election_option():
    """With an `election` of 3 s, a leader that pauses for 0.7 s stays the leader."""
    with Cluster(options=["--election", "3s"], with_api=True) as cluster, holders_at(cluster.nodes):
        before = term_of(cluster.nodes)
        pause_repeatedly([cluster.leader()], 0.7, 2.0)
        check(term_of(cluster.nodes) == before, "the leader was deposed")


def case_first_vote_creates_no_file():
    """Creating a file takes a second sync, which a slow disk cannot afford in an election."""
    with Cluster() as cluster:
        for node in cluster.nodes:
            files = list(pathlib.Path(node.data, "raft").glob("metadata?"))
            check(len(files) == 2, f"node {node.number} has only {files}")


@pytest.mark.silence
@pytest.mark.own_core
def case_all_syncs_slow():
    """Every sync suddenly takes 2.5 s. One such disk would count as paused, but all three serve."""
    with Cluster() as cluster:
        prepare_disks(cluster, sync_ms=2500)
        with holds_at(cluster.nodes, ttl_s=30), Takers([cluster.leader()]):
            end_s = time.monotonic() + 30
            slow_disks(*cluster.nodes)
            time.sleep(max(0, end_s - time.monotonic()))
            for node in cluster.nodes:
                pathlib.Path(node.folder, "slow").unlink()


@pytest.mark.silence
@pytest.mark.own_core
def case_slow_syncs_failover():
    """The leader dies, and its successor needs the vote of a node with a slow disk."""
    with Cluster(with_api=True) as cluster:
        prepare_disks(cluster)
        leader, followers = cluster.leader(), cluster.followers()
        with holders_at(followers):
            slow_disks(followers[0])
            leader.kill()
            time.sleep(TROUBLE_S)


@pytest.mark.silence
@pytest.mark.own_core
def case_slow_syncs_handover():
    """The leader and one follower have slow disks, so a handover needs a slow vote."""
    with Cluster(with_api=True) as cluster:
        prepare_disks(cluster)
        with holders_at(cluster.nodes):
            slow_disks(cluster.leader(), cluster.followers()[0])
            time.sleep(TROUBLE_S + 5)  # the leader first has to notice that its disk is slow


@pytest.mark.silence
@pytest.mark.parametrize("options", [[], ["--tick", "300ms", "--election", "3s"]],
                         ids=["default", "tuned"])
@pytest.mark.own_core
def case_distant_failover(options):
    """The leader dies, with round trips of 300 ms between the nodes. The first vote succeeds."""
    with Network(4) as network, Cluster(options=options, network=network, with_api=True) as cluster:
        for host in range(3):
            network.ways(host, range(host), delay_ms=150)
        time.sleep(2)  # the sudden distance may cause an election
        leader, followers = cluster.leader(), cluster.followers()
        with holders_at(followers):
            check(cluster.leader() is leader, "the leader changed without a fault")
            before = term_of(followers)
            leader.kill()
            time.sleep(TROUBLE_S)
        check(term_of(followers) == before + 1, "the first vote failed")


class Elected(Exception):
    """Leaves a block of holders without checking them."""


@pytest.mark.own_core
def case_sudden_distance():
    """Round trips jump to 1.2 s, far above `election`. Locks last with docs/sizing.md's TTLs.

    For some seconds TCP sends in bursts, and a follower may take a gap for a silent leader. A
    client at that follower's port may then start its renewal again at another node. So a renewal
    can take six round trips, and a lock of 22 s must last if the leader stays. If both followers
    lose the leader, elections follow, and a lock of 40 s must last even then.
    `tests/bench/run sudden_distance` counts the elections."""
    with (Network(4) as network, Cluster(network=network, with_api=True) as cluster,
          holds_at(cluster.nodes, ttl_s=40)):
        with contextlib.suppress(Elected), holders_at(cluster.nodes, ttl_s=22):
            before = term_of(cluster.nodes)
            for host in range(3):
                network.ways(host, range(host), delay_ms=600)
            end_s = time.monotonic() + 40
            time.sleep(1.5 * 22)
            if elections := term_of(cluster.nodes) - before:
                raise Elected
        time.sleep(max(0, end_s - time.monotonic()))
        network.heal()
    return f"{elections} elections"


@pytest.mark.own_core
def case_sudden_distance_short_ttl():
    """The same with locks of 10 s, which sometimes last."""
    with (Network(4) as network, Cluster(network=network, with_api=True) as cluster,
          MixedHolders() as holders):
        holders.start(cluster.nodes, crowd=0, ttl_s=TTL_S)
        for host in range(3):
            network.ways(host, range(host), delay_ms=600)
        time.sleep(TROUBLE_S)
        lost = holders.lost()
        network.heal()
    if lost:
        pytest.xfail("TCP's bursts, and the moves and elections that they cause, can delay a "
                     f"renewal too long for a TTL of 10 s; {len(lost)} lost: {lost[:3]}")


def case_sudden_distance_failover():
    """Round trips jump to 800 ms, above `election`, and the leader dies. The next one stays."""
    with Network(4) as network, Cluster(network=network, with_api=True) as cluster:
        before, leader = term_of(cluster.nodes), cluster.leader()
        for host in range(3):
            network.ways(host, range(host), delay_ms=400)
        leader.kill()
        time.sleep(TTL_S)
        cluster.leader()
        logs = "".join(pathlib.Path(node.log_path).read_text("utf-8") for node in cluster.nodes)
        won = sum(int(term) > before for term in set(re.findall(r"term=(\d+) .*leads=yes", logs)))
        check(won == 1, f"{won} leaders were elected")
