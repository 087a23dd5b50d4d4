"""Today's nodes on the data directories that a fault of an old release has left.

README.md says how each archive was made."""
import contextlib
import pathlib
import shutil
from collections.abc import Iterator

import pytest

import release
from forming import LEASE
from harness import Cluster, Node, check, wait_until
from log_damage import grant
from lost_cut import OPTIONS, owner_at
from node_reports import lines_of

DIGEST_STEP = 256
THIRD_VOTER_INDEX = 14  # the entry of outdated-voters.tar.xz that adds the third voter
FIRST_OTHER_TOKEN = 1842365822984194  # that of the key other-0 in aborted.tar.xz


@contextlib.contextmanager
def stopped_cluster(archive: str, count: int = 3) -> Iterator[Cluster]:
    with Cluster(count, OPTIONS, ready=False, tls=False) as cluster:
        release.unpack_archive(pathlib.Path(release.HERE, f"{archive}.tar.xz"), cluster)
        yield cluster


def start(*nodes: Node) -> None:
    """The nodes have new addresses, so they need one at which to meet."""
    for node in nodes:
        node.start(join=node.cluster.nodes[1].address)


def expect_refusal(node: Node, words: str) -> None:
    code, node.process = node.process.wait(20), None
    check(code == 3 and words in node.tail(1), f"exit {code}: {node.tail(3)}")
    check("recover --" not in node.tail(1), "it advises a recovery from a log that may be bad")


def expect_quarantine(stale: Node, sound: Node) -> None:
    """The node exits instead if it has committed the stale entry, and a later message of the
    leader then names that index."""
    def has_exited() -> bool:
        return stale.process.poll() is not None

    answer = wait_until(lambda: has_exited() or owner_at(stale), "it answers")
    check(answer != "bob", "its table is right")
    grant(sound, "more", DIGEST_STEP)
    wait_until(lambda: has_exited() or lines_of(stale, "quarantined"), "the digests differ")
    if has_exited():
        expect_refusal(stale, "only good copy")


@pytest.mark.parametrize("ending", ["stop", "late_kill", "kill"])
def case_stale_segment(ending: str) -> None:
    """protocol.md is right about what catches a node of 0.11.0 that has forgotten a truncation."""
    state = "stopped" if ending == "stop" else "killed"
    with stopped_cluster(f"ee431b02/stale-segment-{state}") as cluster:
        *healthy, stale = cluster.nodes
        if ending == "kill":  # as if it had come before the watermark passed the replaced entry
            shutil.copy(f"{cluster.folder}/early-watermark", f"{stale.data}/watermark")
        start(*healthy)
        cluster.wait_ready(healthy)
        start(stale)
        if ending == "stop":
            expect_refusal(stale, "overlaps the segment before it")
        elif ending == "late_kill":
            expect_refusal(stale, "only good copy")
        else:
            expect_quarantine(stale, healthy[0])
        for node in healthy:
            check(wait_until(lambda n=node: owner_at(n), "it answers") == "bob", "Bob's lease")


def case_stale_leader() -> None:
    """Such a node wins an election by its longer log. It is then a healthy node that exits."""
    with stopped_cluster("ee431b02/stale-segment-killed") as cluster:
        _, healthy, stale = cluster.nodes
        start(stale, healthy)
        expect_refusal(healthy, "only good copy")
        check(stale.process.poll() is None, "the stale node has exited too")


def roles_at(node: Node) -> dict[str, str]:
    with node.api() as api:
        return {member["id"]: member["role"] for member in api.members()}


def snapshot_configuration_index(node: Node) -> int:
    """Returns the index of the newest list of members that the node has stored with a snapshot."""
    found = [0]
    for path in pathlib.Path(node.data).glob("raft/snapshot-*.meta"):
        with contextlib.suppress(FileNotFoundError):  # the node removes older snapshots
            found.append(int.from_bytes(path.read_bytes()[16:24], "little"))
    return max(found)


def case_outdated_voters() -> None:
    """A snapshot of 0.10.0 lacks one of three voters. The node takes the voters from its log, and
    stores them with its next snapshot."""
    with stopped_cluster("1ee6b66b/outdated-voters", 4) as cluster:
        *others, outdated = cluster.nodes
        check(0 < snapshot_configuration_index(outdated) < THIRD_VOTER_INDEX, "it is up to date")
        start(outdated)
        count = wait_until(outdated.status, "it answers")["voters"]
        check(count == 3, f"alone, it counts {count} voters")
        start(*others)
        cluster.wait_ready()
        roles = [roles_at(node) for node in cluster.nodes]
        check(all(each == roles[0] for each in roles), f"the nodes differ: {roles}")
        with outdated.api() as api:
            claim = api.retry(lambda: api.claim("box", **{**LEASE, "owner": "rival"}))
        check(claim["outcome"] == "HELD", f"a rival's claim: {claim}")
        grant(outdated, "more", DIGEST_STEP)
        wait_until(lambda: snapshot_configuration_index(outdated) == THIRD_VOTER_INDEX,
                   "a snapshot with the third voter")
        cluster.digests()


@pytest.mark.own_core
@pytest.mark.timeout(600)
def case_aborted_by_a_large_owner() -> None:
    """The node starts on a directory at which 0.13.0 aborted at each start."""
    with stopped_cluster("c0eb1dcc/aborted", 1) as cluster:
        node = cluster.nodes[0]
        node.start()
        cluster.wait_ready(deadline_s=120)
        with node.api(120) as api:
            leases = api.owners_of([f"other-{number}" for number in range(100)])
            tokens = [lease and lease["token"] - FIRST_OTHER_TOKEN for lease in leases]
            check(tokens == list(range(100)), "another owner's lease is lost")
            check(api.result("count", ns="n" * 64)["count"] == 0, "a released lease is back")
