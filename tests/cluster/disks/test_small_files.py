"""Each call on the files beside raft/ fails once, from a node's start to its stop.

The node goes on correctly, or stops with the exit code of a failed disk and a line that names the
file and the error. It never takes an unreadable file for an absent one. Its next start is whole.
"""
import errno
import itertools
import os
import pathlib
import shutil
import subprocess

import pytest

from api import ApiError
from forming import OPTIONS, configure, expect_held, make_secret, take
from harness import Cluster, check, wait_until
from node_start import log_of

REFUSED, DISK_FAILED = 3, 4
# The directory itself, and the files that node/ keeps in it.
OWN_FILES = "?(@(charter|credentials|joining|member|peers|seniority|superseded|twin)?(.tmp))"
RAFT_FILES = "@(identity|lock|owner-*|watermark)"
MARKS = "@(contradicted|incomplete|raft/disputed|raft/quarantined)"


class Stopped(Exception):
    """The node has ended by itself."""


def wait_for(node, condition, what):
    def holds():
        if node.process.poll() is not None:
            raise Stopped
        return condition()
    return wait_until(holds, what, pause_s=0.003)


def read(node, name):
    return pathlib.Path(node.data, name).read_bytes()


class Member:
    """A sole voter restarts and grants a lease. The other lives change its steps."""

    files = OWN_FILES
    must_fail = ("read peers", "read seniority", "read credentials")
    short_form = "fail/open,read,look"
    join = None

    def __init__(self, cluster):
        self.cluster, self.node = cluster, cluster.nodes[0]
        self.tokens, self.numbers = {}, itertools.count()

    def prepare(self):
        """Leaves the data directory with which each run begins."""
        self.cluster.found()
        self.tokens["old"] = take(self.node, "old")
        wait_until(lambda: "seniority" in os.listdir(self.node.data), "its files")
        check(self.node.stop() == 0, "stops")

    def live(self, tokens):
        """Runs on the started node, and adds to `tokens` what the node acknowledges."""
        wait_for(self.node, self.node.is_ready, "it is ready")
        for key, token in tokens.items():
            expect_held(self.node, key, token)
        key = f"new-{next(self.numbers)}"
        tokens[key] = take(self.node, key)

    def expect_stop(self, call):
        """True if the node cannot go on correctly after that call has failed."""
        return call.split()[0] in ("open", "read") and call != "open "


class Identity(Member):
    """The same, for the files that raft/disk opens at the start."""

    files = RAFT_FILES
    must_fail = ("read identity", "read watermark")


class Marks(Member):
    files = MARKS
    must_fail = ("look contradicted", "look raft/quarantined")

    def expect_stop(self, call):
        return True


class Founder(Member):
    """A node on an empty directory gets `cluster init`, until that succeeds."""

    must_fail = ("name credentials", "name seniority")
    short_form = "fail"

    def prepare(self):
        pass

    def live(self, tokens):
        wait_for(self.node, self.node.status, "it answers")
        wait_for(self.node, lambda: self.node.is_member() or
                 self.cluster.cli(self.node, "cluster", "init")[0] == 0, "cluster init")
        super().live(tokens)


class Forming(Member):
    """A node on an empty directory bootstraps by itself."""

    files = "charter?(.tmp)"
    must_fail = ("open charter", "name charter", "remove charter")
    short_form = "fail"

    def prepare(self):
        configure(self.node, [self.node], make_secret(self.cluster))


class Asking(Member):
    """A new node with a join token makes its key, and asks a cluster that is down."""

    files = "@(credentials|joining)?(.tmp)"
    must_fail = ("name credentials", "name joining")
    short_form = "fail"

    def prepare(self):
        self.cluster.found()
        self.join = self.cluster.entrance(self.node)
        self.node.kill()
        self.node = self.cluster.nodes[1]

    def live(self, tokens):
        wait_for(self.node, self.node.status, "it answers")
        check(read(self.node, "joining") and read(self.node, "credentials"), "it has no key")


class AskingAgain(Asking):
    """That node restarts. It keeps its id, for which the cluster may have used up the token."""

    must_fail = ("read joining",)

    def prepare(self):
        super().prepare()
        self.node.start(join=self.join)
        super().live({})
        self.node.kill()
        self.node_id = read(self.node, "joining")

    def live(self, tokens):
        super().live(tokens)
        check(read(self.node, "joining") == self.node_id, "it has taken a new id")


class Joiner(Member):
    """A new node joins a running cluster, and records that it was admitted."""

    files = "member?(.tmp)"
    must_fail = ("name member",)
    short_form = "fail"

    def prepare(self):
        self.cluster.found()
        self.tokens["old"] = take(self.node, "old")
        self.join = self.cluster.entrance(self.node, uses=50)
        self.node = self.cluster.nodes[1]
        self.node.options = ["--no-vote"]

    def live(self, tokens):
        super().live(tokens)
        wait_for(self.node, lambda: "member" in os.listdir(self.node.data) or
                 "member_file_unwritten" in log_of(self.node), "it is admitted")


class Joined(Joiner):
    """That node restarts. Without its record it would not notice that it has been removed."""

    must_fail = ("read member",)

    def prepare(self):
        super().prepare()
        check(run(self, self.tokens) == 0, f"it joins: {self.node.tail(3)}")


class Twin(Member):
    """A node that has stopped as a copy waits for its original, at the address in its mark."""

    files = "twin"
    must_fail = ("read twin",)

    def prepare(self):
        super().prepare()
        self.original = self.cluster.nodes[1].address
        pathlib.Path(self.node.data, "twin").write_text(self.original)

    def live(self, tokens):
        wait_for(self.node, lambda: "twin_awaited" in log_of(self.node), "it waits")
        check(f"twin_awaited address={self.original}" in log_of(self.node), "for another address")
        self.node.kill()


class Superseded(Member):
    """A node that a recovery has stopped never serves again."""

    files = "superseded"
    must_fail = ("look superseded", "read superseded")

    def prepare(self):
        super().prepare()
        pathlib.Path(self.node.data, "superseded").write_text("2 twice\n")

    def live(self, tokens):
        wait_until(lambda: self.node.process.poll() is not None or self.node.status(), "it ends")
        check(self.node.process.poll() is not None, "a superseded node runs")
        if self.node.process.returncode != REFUSED or "recovered twice" not in self.node.tail(1):
            raise Stopped
        self.node.end()


def run(life, tokens, traps=None):
    """Starts the node, lets it live, and stops it. Returns the exit code of a failure, or 0."""
    node = life.node
    pathlib.Path(node.log_path).unlink(missing_ok=True)
    node.start(join=life.join, traps=traps)
    try:
        life.live(tokens)
    except (Stopped, ApiError):
        code = node.process.wait(10)
        node.end()
        check(code != 0, f"it ends without a reason: {node.tail(3)}")
        return code
    return node.stop() if node.process else 0


def play_fault(life, sample, kind, number):
    """Returns the call that has failed, or None if the run had fewer calls."""
    node, tokens = life.node, dict(life.tokens)
    hits = pathlib.Path(node.folder, "hits")
    hits.unlink(missing_ok=True)
    shutil.rmtree(node.data)
    shutil.copytree(sample, node.data)
    code = run(life, tokens, {"TRAP_FAULT": f"{kind}@{number}", "TRAP_ONLY": life.files,
                              "TRAP_HITS": str(hits)})
    call = hits.read_text().removesuffix("\n")
    what = f"{kind}@{number} ({call}): exit {code}: {node.tail(3)}"
    if code == 0:
        check(not call or not life.expect_stop(call), f"it goes on after {what}")
    else:
        check(call and code == DISK_FAILED, what)
        name = call.split(" ")[1].removesuffix(".tmp")
        error = os.strerror(errno.ENOSPC if kind == "enospc" else errno.EIO)
        check(any(name in line and error in line for line in log_of(node).splitlines()),
              f"no line has the file and the error after {what}")
    check(run(life, tokens) == 0, f"the next start: {node.tail(3)} after {what}")
    return call or None


IN_CI = [pytest.mark.quick, pytest.mark.slow]
LIVES = [
    *(pytest.param(life, marks=IN_CI)
      for life in (Member, Identity, Marks, Asking, AskingAgain, Joined, Twin, Superseded)),
    Founder, Forming, Joiner,
]


@pytest.mark.rounds(1, long=2)
@pytest.mark.timeout(300)
@pytest.mark.parametrize("life_class", LIVES, ids=lambda life: life.__name__.lower())
def case_small_files(life_class, rounds):
    """The n-th call fails, until a run has no such call, which is the control. The long form has
    EIO and ENOSPC for every sort of call."""
    calls = []
    with Cluster(2, options=OPTIONS, ready=False) as cluster:
        life = life_class(cluster)
        life.prepare()
        sample = shutil.copytree(life.node.data, os.path.join(cluster.folder, "sample"))
        for kind in [life.short_form] if rounds == 1 else ["fail", "enospc"]:
            for number in itertools.count(1):
                if (call := play_fault(life, sample, kind, number)) is None:
                    break
                calls.append(call)
    check(set(life.must_fail) <= set(calls), f"{life.must_fail} are not all in {calls}")
    return f"{len(calls)} calls failed: {', '.join(sorted(set(calls)))}"


@pytest.mark.quick
def case_unread_file_skips_no_refusal():
    """A recovery must not take a look that has failed for one that has found nothing."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        node.stop()
        mark = pathlib.Path(node.data, "raft", "quarantined")
        mark.touch()
        traps = {"LD_PRELOAD": cluster.preload("disk_trap.so"), "TRAP_FOLDER": node.data,
                 "TRAP_FAULT": "fail/read@1", "TRAP_ONLY": "identity",
                 "ASAN_OPTIONS": "verify_asan_link_order=0"}
        done = subprocess.run([node.command(None)[0], "--recover", node.data, "--yes-i-know",
                               "--wait-for-holders=0s"],
                              env=os.environ | traps, capture_output=True, text=True, check=False)
        check(done.returncode != 0 and "identity: Input/output error" in done.stderr, str(done))
        check(mark.exists(), "the node was recovered")


@pytest.mark.quick
@pytest.mark.slow
def case_unreadable_hint_is_deleted():
    """The node can do without `peers` and `seniority`, and says so if it cannot read them."""
    with Cluster(3, options=OPTIONS) as cluster:
        first, node, _ = cluster.nodes
        token = take(first, "old")
        wait_until(lambda: "seniority" in os.listdir(first.data), "its files")
        for member, name, join in (node, "peers", first.address), (first, "seniority", None):
            member.stop()
            member.start(traps={"TRAP_FAULT": "fail/read@1+", "TRAP_ONLY": name})
            check(member.process.wait(10) == DISK_FAILED, member.tail(3))
            member.end()
            check("delete the file" in member.tail(3), f"no advice: {member.tail(3)}")
            pathlib.Path(member.data, name).unlink()
            member.start(join=join)
            cluster.wait_ready()
            expect_held(member, "old", token)
