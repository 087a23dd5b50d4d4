"""Upgrades and downgrades of directories that a kill has left."""
import glob
import itertools
import os
import pathlib
import uuid

import pytest

import release
from harness import Cluster, check, wait_until
from log_damage import expect_all, grant
from python_holders import holding
from takers import Takers

OPTIONS = ["--snapshot-entries", "200"]
SEGMENT_LEN = 8 << 20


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
    old, new = release.build(release.LAST), os.environ["TENURE_BUILD"]
    with Cluster(options=OPTIONS, program=f"{old}/tenured") as cluster:
        for binaries, node in itertools.product((new, old), cluster.nodes):
            others = [other for other in cluster.nodes if other is not node]
            sockets = [other.socket_path for other in others]
            with holding(sockets, uuid.uuid4().hex) as check_holders, Takers(others) as takers:
                kill_while_closing(cluster, node)
                check(glob.glob(f"{node.data}/raft/tmp-open-*"), "the node has left no note")
                node.program = f"{binaries}/tenured"
                cluster.restart(node)
                wait_until(lambda node=node: "log_incomplete" not in node.status()["warnings"],
                           "its log counts as complete")
                takers.await_grants()
                check_holders()
            takers.check_tokens(node)
        cluster.digests()
