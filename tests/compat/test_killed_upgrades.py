"""Upgrades and downgrades of directories that a kill or a forgotten truncation has left."""
import glob
import itertools
import os
import pathlib
import time
import uuid

import pytest

import release
from harness import Cluster, Skip, check, wait_until
from log_damage import expect_all, grant
from lost_cut import OPTIONS, owner_at, replace_entry_during_snapshot
from node_reports import lines_of
from python_holders import holding
from takers import Takers

LAST_THAT_FORGETS = "ee431b02"  # 0.11.0
SEGMENT_LEN = 8 << 20
DIGEST_STEP = 256


def leave_stale_segment(cluster):
    """Returns a node of 0.11.0 whose log still has Alice's replaced claim. A starved node may
    truncate only after its snapshot is stored, and then even 0.11.0 removes the claim."""
    stale = replace_entry_during_snapshot(cluster)
    time.sleep(1.5)  # the watermark passes the replaced entry
    if not any(b"alice" in path.read_bytes() for path in pathlib.Path(stale.data).glob("raft/*")):
        raise Skip("the machine is too busy to stage a stale segment")
    return stale


def expect_refusal(node, words):
    code, node.process = node.process.wait(20), None
    check(code == 3 and words in node.tail(1), f"exit {code}: {node.tail(3)}")
    check("recover --" not in node.tail(1), "it advises a recovery from a log that may be bad")


def expect_quarantine(stale, sound):
    """The node exits instead if it has committed the stale entry, and a later message of the
    leader then names that index."""
    def has_exited():
        return stale.process.poll() is not None

    answer = wait_until(lambda: has_exited() or owner_at(stale), "it answers")
    check(answer != "bob", "its table is right")
    grant(sound, "more", DIGEST_STEP)
    wait_until(lambda: has_exited() or lines_of(stale, "quarantined"), "the digests differ")
    if has_exited():
        expect_refusal(stale, "only good copy")


@pytest.mark.timeout(600)
@pytest.mark.parametrize("ending", ["stop", "late_kill", "kill"])
def case_stale_segment(ending):
    """upgrading.md is right about what catches a node of 0.11.0 that has forgotten a truncation."""
    with Cluster(options=OPTIONS, with_proxies=True,
                 program=f"{release.build(LAST_THAT_FORGETS)}/tenured") as cluster:
        watermarks = {node: pathlib.Path(node.data, "watermark") for node in cluster.nodes}
        early = {node: path.read_bytes() for node, path in watermarks.items()}
        stale = leave_stale_segment(cluster)
        if ending == "stop":
            stale.stop()
        else:
            stale.kill()
        if ending == "kill":  # as if it had come before that
            watermarks[stale].write_bytes(early[stale])
        stale.program = "tenured"
        stale.start()
        if ending == "stop":
            wait_until(lambda: stale.process.poll() is not None or stale.status(), "it starts")
            # If both segments begin at one index, the watermark shows which is the stale one.
            if "left over from an interrupted log truncation" in stale.tail(20):
                check(wait_until(lambda: owner_at(stale), "it answers") == "bob", "a wrong table")
                cluster.digests()
            else:
                expect_refusal(stale, "overlaps the segment before it")
        elif ending == "late_kill":
            expect_refusal(stale, "only good copy")
        else:
            expect_quarantine(stale, next(node for node in cluster.nodes if node is not stale))
        for node in cluster.up():
            if node is not stale:
                check(wait_until(lambda n=node: owner_at(n), "it answers") == "bob", "Bob's lease")


@pytest.mark.timeout(600)
def case_stale_leader():
    """Such a node wins an election by its longer log. It is then a sound node that exits."""
    with Cluster(options=OPTIONS, with_proxies=True,
                 program=f"{release.build(LAST_THAT_FORGETS)}/tenured") as cluster:
        stale = leave_stale_segment(cluster)
        sound = next(node for node in cluster.followers() if node is not stale)
        cluster.leader().kill()
        for node in sound, stale:
            node.kill()
        for node in stale, sound:
            node.program = "tenured"
            node.start()
        expect_refusal(sound, "only good copy")
        check(stale.process.poll() is None, "the stale node has exited too")


def kill_while_closing(cluster, node):
    """Kills the node between the two steps that close a segment: it is short, and still open."""
    switch = pathlib.Path(node.folder, "switch")
    for rename in (1, 2, 3) * 10:  # a stop renames other files too, in no fixed order
        node.kill()
        node.start(traps={"TRAP_FAULT": f"kill/name@{rename}", "TRAP_SWITCH": str(switch)})
        cluster.wait_ready()
        expect_all(node, grant(node, "closing", 3))
        switch.touch()
        node.stop()
        switch.unlink()
        if any(0 < os.path.getsize(path) < SEGMENT_LEN
               for path in glob.glob(f"{node.data}/raft/open-*")):
            return
        node.start()
    check(False, "no kill has met the closing of a segment")


@pytest.mark.timeout(600)
def case_killed_while_closing():
    """Each node is killed while it closes a segment, and goes on with the other release. No lease
    is lost on either way."""
    old, new = release.build(LAST_THAT_FORGETS), os.environ["TENURE_BUILD"]
    with Cluster(options=OPTIONS, program=f"{old}/tenured") as cluster:
        for binaries, node in itertools.product((new, old), cluster.nodes):
            others = [other for other in cluster.nodes if other is not node]
            sockets = [other.socket_path for other in others]
            with holding(sockets, uuid.uuid4().hex) as check_holders, Takers(others) as takers:
                kill_while_closing(cluster, node)
                notes = f"{node.data}/raft/tmp-open-*"
                check(bool(glob.glob(notes)) == (binaries == old), "only today's leaves a note")
                node.program = f"{binaries}/tenured"
                cluster.restart(node)
                wait_until(lambda node=node: "log_incomplete" not in node.status()["warnings"],
                           "its log counts as complete")
                takers.await_grants()
                check_holders()
            takers.check_tokens(node)
        cluster.digests()
