"""One call of libraft on a snapshot gets EIO. Libraft would go on with a log that has wrong
indexes, so the node stops; its next start is whole, and no key has two holders. An obsolete
snapshot is skipped instead."""
import itertools
import os
import pathlib

import pytest

from harness import Cluster, Skip, check, wait_until
from snapshot_files import snapshots_of, write_entries

OPTIONS = ["--reserve", "1MiB"]
FREQUENT_SNAPSHOTS = [*OPTIONS, "--snapshot-entries", "16"]
TTL_MS = 600000
DISK_FAILED = 4


def take(node, key, owner):
    with node.api() as api:
        return api.retry(lambda: api.claim(key, owner=owner, ttl_ms=TTL_MS))


def expect_only_alice(node, token):
    outcome = take(node, "key", "bob")
    check(outcome["outcome"] != "GRANTED", f"Alice has the key, and Bob gets {outcome}")
    with node.api() as api:
        lease = api.retry(lambda: api.owner_of("key"))
    check(lease and lease["token"] == token, f"Alice was granted {token}, now {lease}")


def switch_of(node):
    return pathlib.Path(node.folder, "fails")


def reap(node):
    """Returns the exit code and the last line of a node that has ended."""
    code, node.process = node.process.returncode, None
    return code, node.tail(1)


def expect_failed_disk(code, line):
    names_error = "Input/output error" in line or "i/o error" in line  # libc's words, or libuv's
    check(code == DISK_FAILED and "snapshot-" in line and names_error,
          f"exit {code}: {line}")


def install_snapshot(cluster, leader, behind):
    """Leaves `behind` with an old snapshot of its own and a new one of the leader's."""
    write_entries(leader, 20)
    wait_until(lambda: snapshots_of(behind), "a snapshot of its own")
    check(behind.stop() == 0, "stops")
    write_entries(leader, 300)  # more than are kept behind a snapshot
    cluster.options = OPTIONS
    own = snapshots_of(behind)[-1]
    cluster.restart(behind)
    cluster.digests()
    check(snapshots_of(behind)[-1] != own and own in snapshots_of(behind),
          f"no snapshot was installed beside {own}: {snapshots_of(behind)}")


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize("fails", [True, False], ids=["eio", "control"])
def case_snapshot_unreadable_at_start(fails):
    """Each read of the installed snapshot fails in turn, on the only running voter with a grant."""
    with Cluster(3, options=FREQUENT_SNAPSHOTS) as cluster:
        leader = cluster.leader()
        victim, other = cluster.followers()
        install_snapshot(cluster, leader, victim)
        other.kill()
        token = take(leader, "key", "alice")["token"]
        for node in cluster.up():
            node.kill()
        hits, ends = pathlib.Path(victim.folder, "hits"), []
        switch_of(victim).touch()
        for number in itertools.count(1):
            victim.start(traps={"TRAP_FAULT": f"fail/read@{number if fails else 0}",
                                "TRAP_ONLY": os.path.relpath(snapshots_of(victim)[-1], victim.data),
                                "TRAP_SWITCH": str(switch_of(victim)), "TRAP_HITS": str(hits)})
            wait_until(lambda: victim.process.poll() is not None or victim.status(),
                       "it starts or ends")
            if victim.process.poll() is None:
                break
            ends.append(reap(victim))
        switch_of(victim).unlink()
        failed = len(hits.read_text().splitlines())
        check(len(ends) == failed, f"{failed} reads failed, and {len(ends)} starts: {ends}")
        check(failed >= 2 if fails else failed == 0, f"{failed} reads of the check and of libraft")
        other.start()
        cluster.wait_ready([victim, other])
        expect_only_alice(victim, token)
        cluster.restart(leader)
        cluster.digests()
        for end in ends:
            expect_failed_disk(*end)


def depose_with_an_entry(cluster, leader, others):
    """Pauses the leader with an entry that only it has. Returns the token that Alice gets then."""
    write_entries(leader, 1)  # a node's first write begins with an entry of its own
    cluster.digests()
    with leader.api() as api:
        for node in others:
            node.pause()
        before = api.status()["last_index"]  # an entry from before the pause may be replicated
        api.send("take", key="lost", owner="carol", ttl_ms=TTL_MS)
        wait_until(lambda: (now := leader.status())["last_index"] > before or
                   now["state"] != "leader", "the leader appends an entry")
        if leader.status()["last_index"] == before:
            raise Skip("the machine is too busy: the leader stepped down before the write")
        leader.pause()
    for node in others:
        node.kill()  # with the entry still in its socket
    for node in others:
        node.start()
    return take(cluster.leader(), "key", "alice")["token"]


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.slow
@pytest.mark.parametrize("fails", [True, False], ids=["eio", "control"])
def case_snapshot_unreadable_in_truncation(fails):
    """A deposed leader must drop its last entry, and libraft's stat of a snapshot fails."""
    with Cluster(3, options=FREQUENT_SNAPSHOTS) as cluster:
        write_entries(cluster.leader(), 20)
        wait_until(lambda: all(map(snapshots_of, cluster.nodes)), "each node has a snapshot")
        cluster.options = OPTIONS  # from now on only a truncation lists the snapshots
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.start(traps={"TRAP_FAULT": f"fail/statx@{1 if fails else 0}",
                              "TRAP_ONLY": os.path.relpath(snapshots_of(node)[-1], node.data),
                              "TRAP_SWITCH": str(switch_of(node)),
                              "TRAP_COUNT": f"{node.folder}/stats"})
        cluster.wait_ready()
        victim = cluster.leader()
        token = depose_with_an_entry(cluster, victim, cluster.followers())
        committed = cluster.leader().status()["last_index"]
        switch_of(victim).touch()
        victim.resume()
        wait_until(lambda: victim.process.poll() is not None or
                   (victim.status() or {}).get("digest_index", 0) >= committed,
                   "it catches up or ends")
        wait_until(lambda: os.path.getsize(f"{victim.folder}/stats"), "libraft lists snapshots")
        if fails:
            wait_until(lambda: victim.process.poll() is not None, "it stops", 10)
            expect_failed_disk(*reap(victim))
        else:
            check(victim.stop() == 0, f"stops: {victim.tail(3)}")
        cluster.restart(victim)
        cluster.digests()
        expect_only_alice(victim, token)


@pytest.mark.quick
@pytest.mark.parametrize("call", ["statx", "open", "read"])
def case_obsolete_snapshot_unreadable(call):
    """Each such call on the older snapshot fails, at a start and while the node takes new ones."""
    with Cluster(1, options=FREQUENT_SNAPSHOTS) as cluster:
        node = cluster.leader()
        token = take(node, "key", "alice")["token"]
        write_entries(node, 60)
        wait_until(lambda: len(snapshots_of(node)) >= 2, "two snapshots")
        check(node.stop() == 0, "stops")
        obsolete, hits = snapshots_of(node)[-2], pathlib.Path(node.folder, "hits")
        switch_of(node).touch()
        node.start(traps={"TRAP_FAULT": f"fail/{call}@1+",
                          "TRAP_ONLY": os.path.relpath(obsolete, node.data),
                          "TRAP_SWITCH": str(switch_of(node)), "TRAP_HITS": str(hits)})
        wait_until(lambda: node.process.poll() is not None or node.is_ready(), "it starts or ends")
        check(node.process.poll() is None, f"it has ended: {node.tail(1)}")
        write_entries(node, 60)
        wait_until(lambda: obsolete not in snapshots_of(node), "the snapshot is removed")
        check(hits.read_text(), "no call has failed")
        expect_only_alice(node, token)
