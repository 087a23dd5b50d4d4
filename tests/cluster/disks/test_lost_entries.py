"""A log that is damaged, or put back to an older copy, costs no more than its own node (P11)."""
import glob
import os
import shutil
import time

import pytest

from harness import Cluster, check, leader_of, wait_until
from log_damage import expect_all, grant, open_segment, read_file, write_at

NO_LEADER_S = 2.2  # two of the longest election time-outs


def said(node):
    with open(node.log_path, encoding="utf-8") as log:
        return log.read()


def warnings_of(node):
    return wait_until(node.status, f"node {node.number} answers").get("warnings", "")


def flip(path, offset, bit=0):
    write_at(path, offset, bytes([read_file(path)[offset] ^ 1 << bit]))


def copy_data(node):
    """A copy of the directory of a node that is stopped or paused."""
    copy = os.path.join(node.folder, "copy")
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(node.data, copy, ignore=shutil.ignore_patterns("reserve*"))
    return copy


def copy_running(node):
    node.pause()
    copy = copy_data(node)
    node.resume()
    return copy


def put_back(node, copy):
    shutil.rmtree(node.data)
    shutil.copytree(copy, node.data)


def grant_on_two(cluster):
    """Grants that only the leader and one follower have; both are killed before the follower's
    watermark covers them. Returns (leader, that follower, the other one, tokens)."""
    leader = cluster.leader()
    victim, behind = cluster.followers()
    tokens = grant(leader, "early", 3)
    cluster.digests()
    behind.kill()
    watermark = os.path.join(victim.data, "watermark")
    earlier = read_file(watermark)
    tokens |= grant(leader, "late", 45)
    leader.kill()
    victim.kill()
    write_at(watermark, 0, earlier)  # as on a machine that is fast enough
    return leader, victim, behind, tokens


def play_damaged_log(cluster):
    leader, victim, behind, tokens = grant_on_two(cluster)
    path, offsets = open_segment(victim)
    flip(path, offsets[-11] + 40)
    victim.start()
    wait_until(victim.status, "the damaged node answers")
    victim.kill()  # the cut is made, and the next start finds a sound log
    victim.start()
    behind.start()
    time.sleep(NO_LEADER_S)
    elected = leader_of([victim, behind])
    if elected:
        expect_all(elected, tokens)
    check(not elected, "a node that had cut its log helped to elect a leader")
    check("event=log_incomplete" in said(victim), f"not in the log: {victim.tail()}")
    code, out, _ = cluster.cli(victim, "doctor")
    check(code == 1 and "log_incomplete" in out, f"doctor: exit {code}: {out}")

    leader.start()
    expect_all(cluster.leader(), tokens)
    wait_until(lambda: "log_incomplete" not in warnings_of(victim), "the log is refilled")
    cluster.digests()
    victim.kill()
    leader.kill()
    victim.start()
    expect_all(cluster.leader(), tokens)  # it votes again


@pytest.mark.quick
@pytest.mark.rounds(1, long=5)
@pytest.mark.slow
def case_damaged_log(rounds):
    """A bit flips before good entries: the node waits for the third voter, also after a crash."""
    for _ in range(rounds):
        with Cluster(3) as cluster:
            play_damaged_log(cluster)
    return "nothing lost"


def remove_with_watermark(node, path):
    os.unlink(path)
    os.unlink(os.path.join(node.data, "watermark"))


DAMAGE = {
    "the last entry": lambda node, path, at: flip(path, at[-1] - 9),
    "the header of a batch": lambda node, path, at: flip(path, at[-20] + 8, 1),
    "zeros before good entries": lambda node, path, at: write_at(path, at[-20], bytes(512)),
    "zeros to the end": lambda node, path, at: write_at(path, at[-20] + 24, bytes(1 << 16)),
    "truncated in a batch": lambda node, path, at: os.truncate(path, at[-20] + 24),
    "truncated between batches": lambda node, path, at: os.truncate(path, at[-20]),
    "segment and watermark missing": lambda node, path, at: remove_with_watermark(node, path),
}


@pytest.mark.rounds(1, long=5)
def case_damaged_log_forms(rounds):
    """Each form of loss is remembered, also where an offline tool cuts; a sound log is not."""
    for _ in range(rounds):
        with Cluster(3) as cluster:
            _, victim, _, _ = grant_on_two(cluster)
            copy = copy_data(victim)
            victim.start()
            check("log_incomplete" not in warnings_of(victim), "a sound log counts as incomplete")
            for number, (form, damage) in enumerate(DAMAGE.items()):
                victim.kill()
                put_back(victim, copy)
                damage(victim, *open_segment(victim))
                if number % 2 == 1:
                    _, found = cluster.cli_json(victim, "cluster", "recover", "--dry-run",
                                                "--data", victim.data)
                    check(found.get("log_incomplete"), f"{form}: {found}")
                victim.start()
                check("log_incomplete" in warnings_of(victim), f"{form}: not noticed")
    return f"{len(DAMAGE)} forms"


def tear_last_write(node):
    path, offsets = open_segment(node)
    write_at(path, offsets[-1], b"\x5a" * 100)


def play_torn_everywhere(cluster):
    _, _, _, tokens = grant_on_two(cluster)
    for node in cluster.nodes:
        tear_last_write(node)
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        wait_until(node.status, f"node {node.number} answers")
    began_s = time.monotonic()
    leader = cluster.leader(deadline_s=5.0)
    took_s = time.monotonic() - began_s
    expect_all(leader, tokens)
    for node in cluster.nodes:
        wait_until(lambda n=node: "log_incomplete" not in warnings_of(n), "all vote again")
    return took_s


@pytest.mark.rounds(1, long=20)
def case_torn_everywhere(rounds):
    """A power cut tears the last write of all three: the most complete log wins within 5 s."""
    longest_s = 0.0
    for _ in range(rounds):
        with Cluster(3) as cluster:
            longest_s = max(longest_s, play_torn_everywhere(cluster))
    return f"a leader after {longest_s:.1f} s"


def play_rollback_of_one(cluster, grants):
    leader = cluster.leader()
    victim, other = cluster.followers()
    copy = copy_running(victim)
    tokens = grant(leader, "key", grants)
    cluster.digests()
    term = leader.status()["term"]
    victim.kill()
    put_back(victim, copy)
    victim.start()
    wanted = leader.status()["commit_index"]
    wait_until(lambda: (victim.status() or {}).get("applied_index", 0) >= wanted,
               "the older copy is refilled", 8.0)
    # A new leader knows nothing of what was acknowledged to the last one.
    check(leader.status()["term"] != term or "event=log_went_back" in said(leader),
          f"the leader does not say so: {leader.tail()}")
    other.kill()
    expect_all(victim, tokens | grant(leader, "later", 3))


@pytest.mark.silence
@pytest.mark.rounds(1, long=10)
def case_rollback_of_one(rounds):
    """The leader notices a voter's older copy and refills it, by entries or by a snapshot."""
    for _ in range(rounds):
        with Cluster(3) as cluster:
            play_rollback_of_one(cluster, 30)
        with Cluster(3, options=["--snapshot-entries", "100"]) as cluster:
            play_rollback_of_one(cluster, 450)
    return "refilled"


@pytest.mark.silence
@pytest.mark.rounds(1, long=5)
@pytest.mark.parametrize("starts_alone", [0, 1, 5])
def case_rollback_of_founder(rounds, starts_alone):
    """A copy from when the founder was alone elects itself. It stops, and claims no good copy.
    Each start alone raises its term, so after five it is ahead of the cluster's."""
    for _ in range(rounds):
        with Cluster(3, ready=False, with_proxies=True) as cluster:
            founder, *others = cluster.nodes
            cluster.found()
            entrance = cluster.entrance(founder, uses=2)
            copy = copy_running(founder)
            for node in others:
                node.start(join=entrance)
            wait_until(lambda: cluster.count_voters() == 3, "3 voters")
            tokens = grant(founder, "key", 10)
            founder.kill()
            cluster.leader()
            put_back(founder, copy)
            if starts_alone:
                start_cut_off(founder, others, starts_alone)
            else:
                founder.start()
            wait_until(lambda: founder.process.poll() is not None, "the older copy stops", 30)
            code, founder.process = founder.process.returncode, None
            check(code == 3 and "only good copy" not in said(founder),
                  f"exit {code}: {founder.tail(3)}")
            cluster.wait_ready(others)
            expect_all(cluster.leader(), tokens)
            check(all(node.process.poll() is None for node in others), "a good node has stopped")
    return "the others go on"


def start_cut_off(founder, others, starts):
    """Starts the founder, which serves before the others hear of it."""
    founder.proxy.cut_from([node.number for node in others])
    for node in others:
        node.proxy.cut_from([founder.number])
    for start in range(starts):
        if start > 0:
            founder.kill()
        founder.start()
        wait_until(founder.is_ready, "it serves alone", 30)
    for node in (founder, *others):
        node.proxy.heal()


def log_files(node):
    paths = glob.glob(os.path.join(node.data, "raft", "[0s]*"))
    return {os.path.basename(path): read_file(path) for path in paths}


def expect_refusal(sound, before):
    sound.start()
    wait_until(lambda: sound.process.poll() is not None, "the sound node refuses to follow", 8.0)
    code, sound.process = sound.process.returncode, None
    check(code == 3 and "only good copy" in sound.tail(1) and "recover --" not in sound.tail(1),
          f"exit {code}: {sound.tail(3)}")
    check(log_files(sound) == before, "its log or its snapshots have changed")


def play_rollback_of_two(cluster, restarts, later_grants, again=False):
    """The cluster is restarted so often after the copies were made. After one restart the old
    copies elect a leader in the very term of the entries that they lack; after two, in an older."""
    sound, *others = [cluster.leader(), *cluster.followers()]
    copies = [copy_running(node) for node in others]
    for _ in range(restarts):
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
    tokens = grant(sound, "key", 20)
    cluster.digests()
    for node in others:  # else the second could help the sound node into a later term
        node.pause()
    for node in others:
        node.kill()
    check(sound.stop() == 0, "the sound node stops in order")
    before = log_files(sound)
    for node, copy in zip(others, copies):
        put_back(node, copy)
        node.start()
    cluster.wait_ready(others)
    grant(others[0], "other", later_grants)
    expect_refusal(sound, before)
    if again:
        for node in others:
            node.stop()
        for node in others:
            node.start()
        cluster.wait_ready(others)
        expect_refusal(sound, before)

    for node in others:
        node.kill()
    code, out, err = cluster.cli(sound, "cluster", "recover", "--yes-i-know",
                                 "--wait-for-holders=0s", "--data", sound.data)
    check(code == 0, f"recover: exit {code}: {out}{err}")
    cluster.restart(sound)
    expect_all(sound, tokens)


@pytest.mark.silence
@pytest.mark.rounds(1, long=5)
def case_rollback_of_two(rounds):
    """The sound third stops with its entries, and the recovery that it names brings them back."""
    for _ in range(rounds):
        for restarts, later_grants in ((0, 0), (2, 3)):
            with Cluster(3) as cluster:
                play_rollback_of_two(cluster, restarts, later_grants)
    return "the committed entries stay"


@pytest.mark.silence
@pytest.mark.rounds(1, long=5)
def case_rollback_same_term(rounds):
    """The same where terms and indexes of the two histories are alike."""
    for _ in range(rounds):
        for later_grants in (0, 40):
            with Cluster(3) as cluster:
                play_rollback_of_two(cluster, 1, later_grants)
    return "the committed entries stay"


@pytest.mark.silence
@pytest.mark.rounds(1, long=5)
def case_rollback_by_snapshot(rounds):
    """The same where the leader has compacted its log, and would send a snapshot; and again
    after a restart of all, when no leader knows its log that far back."""
    for _ in range(rounds):
        with Cluster(3, options=["--snapshot-entries", "100"]) as cluster:
            play_rollback_of_two(cluster, 0, 500, again=True)
    return "the committed entries stay"


def case_damaged_term(rounds):
    """A high bit of the term flips in either metadata file: the start is refused."""
    for _ in range(rounds):
        with Cluster(1) as cluster:
            node = cluster.nodes[0]
            node.stop()
            for name in ("metadata1", "metadata2"):
                path = os.path.join(node.data, "raft", name)
                for bit in (63, 62, 47, 31, 20):
                    flip(path, 16 + bit // 8, bit % 8)
                    node.start()
                    wait_until(lambda: node.process.poll() is not None or node.status(),
                               "it starts or ends")
                    code = node.process.poll()
                    check(code == 3 and "offset 16" in node.tail(1),
                          f"bit {bit} of {name}: exit {code}: {node.tail(1)}")
                    node.process = None
                    flip(path, 16 + bit // 8, bit % 8)
            cluster.restart(node)
    return "refused"
