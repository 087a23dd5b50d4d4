"""A disk that fails, fills up, writes half or hangs, once, at each call of a run: L6, L7, L9, K9.

The run begins on a log of some length, so that it has a snapshot, new segments and the removal of
old ones. Whatever happens, the node goes on, or stops and says why; started again on the sound disk
it has all that it acknowledged.
"""
import contextlib
import os
import random
import re
import shutil
import tempfile

import pytest

from api import ApiError
from harness import Cluster, check, wait_until
from log_damage import flip
from parallel import play_each

TTL_MS = 600000
OPTIONS = ["--reserve", "1MiB", "--snapshot-entries", "16"]
TAKES_BEFORE = 300  # more than are kept behind a snapshot
TAKES = 40
NEVER = 1 << 30  # a call that no run gets to
STALL_MS = 2600  # the watchdog finds the disk stalled
KINDS = ("eio", "enospc", "short", "stall")

FULL_AT_START = "enospc/room@1"

# What once left a node that did not start again, or called its disk full for ever.
DIRECTED = (
    "eio/name@2",  # the first segment is not closed, and a snapshot comes next
    "eio/room@2",  # no segment can be prepared at the start
    "eio/sync@1",  # one can, and stays in the way of the next try
    "enospc/name@2",
    FULL_AT_START,
    "stall/sync@1",
)


class Sample:
    """A data directory as a node left it in order, and what it had acknowledged."""

    def __init__(self, folder):
        self.data = os.path.join(folder, "sample")
        self.tokens = {}
        with Cluster(1, options=OPTIONS) as cluster:
            node = cluster.nodes[0]
            with node.api() as api:
                for number in range(TAKES_BEFORE):
                    key = f"old-{number}"
                    self.tokens[key] = api.take(key, owner="a", ttl_ms=TTL_MS)["token"]
            check(node.stop() == 0, "stops")
            shutil.copytree(node.data, self.data)

    def give(self, node):
        shutil.rmtree(node.data)
        shutil.copytree(self.data, node.data)


def take_some(node, tokens):
    """Until all is done, or something went wrong."""
    try:
        with node.api(8.0) as api:
            for number in range(TAKES):
                key = f"new-{number}"
                tokens[key] = api.retry(lambda: api.take(key, owner="a", ttl_ms=TTL_MS))["token"]
    except ApiError as error:
        return error
    return None


def count_points(sample):
    """The calls of such a run to which something can happen, on a sound disk."""
    with Cluster(1, options=OPTIONS, ready=False) as cluster:
        node, counted = cluster.nodes[0], os.path.join(cluster.folder, "counted")
        sample.give(node)
        node.start(traps={"TRAP_FAULT": f"eio@{NEVER}", "TRAP_COUNT": counted})
        wait_until(node.status, "it answers")
        error = take_some(node, {})
        check(error is None, f"on a sound disk: {error}")
        check(node.stop() == 0, "stops")
        points = os.path.getsize(counted)
    check(points > TAKES, f"{points} calls for {TAKES} writes: the trap does not see the disk")
    return points


def expect_all(node, tokens, what):
    """Started on a sound disk it has them all."""
    node.start()
    wait_until(lambda: node.process.poll() is not None or node.is_ready(), f"{what}: starts again")
    check(node.process.poll() is None,
          f"{what}: restart ends with exit {node.process.returncode}: {node.tail(3)}")
    with node.api() as api:
        for key, lease in zip(tokens, api.owners_of(list(tokens))):
            check(lease and lease["token"] == tokens[key],
                  f"{what}: {key} was granted {tokens[key]}, now {lease}")
    node.kill()


def play_fault(cluster, sample, fault, ends):
    """One run with that fault; `ends` gets how it went."""
    node, tokens = cluster.nodes[0], dict(sample.tokens)
    sample.give(node)
    aim = {"TRAP_FROM": "open-1"} if "/sync" in fault else {}  # past the syncs of the start
    node.start(traps={"TRAP_FAULT": fault, "TRAP_STALL_MS": str(STALL_MS), **aim})
    wait_until(lambda: node.process.poll() is not None or node.status(), f"{fault}: starts or ends")
    error = take_some(node, tokens) if node.process.poll() is None else None
    if error is not None and error.code == "CONNECTION":
        node.process.wait(10.0)
    ended = node.process.poll()
    if ended is None:
        check(error is None, f"{fault}: {error}: {node.tail(3)}")
        ended = node.stop()
    node.process = None
    check(ended in (0, 3, 4), f"{fault}: exit {ended}: {node.tail(3)}")
    if ended != 0:
        check("why=" in node.tail(1), f"{fault}: exit {ended} without a reason: {node.tail(3)}")
    ends.append((fault, ended, node.tail(1)))
    os.unlink(node.log_path)
    expect_all(node, tokens, fault)


@pytest.mark.silence
@pytest.mark.rounds(1, long=2)
@pytest.mark.timeout(300)
def case_faulty_disk(rounds):
    """EIO, ENOSPC, half a write, a stall: at some calls of a run, and in the long form at each."""
    seed = random.randrange(1 << 32)
    print(f"    seed {seed}")
    rng, ends = random.Random(seed), []
    with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")) as folder:
        sample = Sample(folder)
        points = range(1, count_points(sample) + 1)
        chosen = rng.sample(points, 5) if rounds == 1 else points
        faults = [*DIRECTED, *(f"{kind}@{point}" for point in chosen for kind in KINDS)]
        play_each(lambda cluster, fault: play_fault(cluster, sample, fault, ends),
                  [(fault,) for fault in faults], OPTIONS)
    codes = {fault: code for fault, code, _ in ends}
    check(codes[FULL_AT_START] == 4, f"a start without room is to be tried again: {codes}")
    check(all(code == 0 for fault, code in codes.items() if fault.startswith("stall")),
          f"a stall has ended the node: {codes}")
    stopped = sum(code != 0 for _, code, _ in ends)
    return (f"{len(ends)} faults in {len(points)} calls, {stopped} ended the node with a reason; "
            "nothing was lost")


def expect_sound_or_refused(cluster, sample, what, damage):
    """A node on damaged files refuses them, and leaves them alone, or has everything."""
    node = cluster.nodes[0]
    sample.give(node)
    damage(node.data)
    node.start()
    wait_until(lambda: node.process.poll() is not None or node.is_ready(), f"{what}: starts or not")
    if node.process.poll() is None:
        with node.api() as api:
            for key, lease in zip(sample.tokens, api.owners_of(list(sample.tokens))):
                check(lease and lease["token"] == sample.tokens[key], f"{what}: {key} is {lease}")
        node.kill()
        return
    code, node.process = node.process.returncode, None
    check(code == 3 and "why=" in node.tail(1), f"{what}: exit {code}: {node.tail(3)}")
    os.unlink(node.log_path)


def damages(data, rng, flips):
    """(what, function of a data directory): each file missing, and so many flipped bits in each."""
    for at, _, names in os.walk(data):
        for name in sorted(names):
            path = os.path.relpath(os.path.join(at, name), data)
            size = os.path.getsize(os.path.join(at, name))
            yield f"{path} missing", lambda folder, path=path: os.unlink(os.path.join(folder, path))
            for _ in range(min(flips, size)):
                offset, bit = rng.randrange(size), rng.randrange(8)
                yield (f"{path}: bit {bit} of byte {offset}",
                       lambda folder, path=path, offset=offset, bit=bit:
                       flip(os.path.join(folder, path), offset, bit))


@pytest.mark.rounds(1, long=2)
@pytest.mark.timeout(180)
def case_damaged_files(rounds):
    """A missing file, or one with a flipped bit, is refused with exit 3, or did not matter."""
    seed = random.randrange(1 << 32)
    print(f"    seed {seed}")
    with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")) as folder:
        sample = Sample(folder)
        found = damages(sample.data, random.Random(seed), 1 if rounds == 1 else 50)
        count = play_each(lambda cluster, what, damage:
                          expect_sound_or_refused(cluster, sample, what, damage), found, OPTIONS)
    return f"{count} damages, each refused or harmless"


SEGMENT_LEN = 8 << 20


def used_and_allowed(node):
    """Bytes that the data directory takes, and may take (K13)."""
    used = snapshots = 0
    for at, _, names in os.walk(node.data):
        for name in names:
            with contextlib.suppress(FileNotFoundError):  # it may be removed meanwhile
                size = os.stat(os.path.join(at, name)).st_blocks * 512
                used += size
                snapshots = max(snapshots, size if name.startswith("snapshot-") else 0)
    return used, 4 * SEGMENT_LEN + 2 * snapshots + (1 << 20) + (1 << 16)  # reserve, small files


def files_of_raft(node):
    return os.listdir(os.path.join(node.data, "raft"))


def oldest(node, prefix):
    return min((name for name in files_of_raft(node) if name.startswith(prefix)),
               key=lambda name: [int(number) for number in re.findall(r"\d+", name)])


def take_entries(node, count):
    """So many entries, each with one command; the most that the directory took of what it may."""
    worst = 0.0
    with node.api() as api:
        for number in range(count):
            api.take(f"box-{number % 100}", owner="a", ttl_ms=TTL_MS)
            if number % 50 == 0:
                # Segments that are being closed are as long as new ones, for a moment.
                used, allowed = wait_until(lambda: within_bounds(node), "the log stays small", 5)
                worst = max(worst, used / allowed)
    return worst


def within_bounds(node):
    used, allowed = used_and_allowed(node)
    return (used, allowed) if used <= allowed else None


def expect_installation(entries):
    """A snapshot replaces a log with a segment that stays: the node ends, until that is gone."""
    with Cluster(3, options=OPTIONS) as cluster:
        leader, behind = cluster.leader(), cluster.followers()[0]
        take_entries(leader, 50)
        check(behind.stop() == 0, "stops")
        kept = oldest(behind, "0")
        take_entries(leader, entries)
        behind.start(traps={"TRAP_KEEP": kept})
        code = behind.process.wait(20.0)
        behind.process = None
        check(code == 4 and "snapshot" in behind.tail(1), f"exit {code}: {behind.tail(3)}")
        for _ in range(2):  # what comes behind that segment would be counted from its end
            behind.start(traps={"TRAP_KEEP": kept})
            code = behind.process.wait(20.0)
            behind.process = None
            check(code == 3 and f"{kept} must be removed" in behind.tail(1),
                  f"exit {code}: {behind.tail(3)}")
        behind.start()
        cluster.wait_ready()
        take_entries(leader, 50)
        cluster.digests()


@pytest.mark.rounds(1, long=2)
@pytest.mark.timeout(180)
def case_old_files(rounds):
    """K13: the log stays small, and an old file that can't be removed is reported, not fatal.

    What a low write rate makes in days is many snapshots behind few entries each.
    """
    entries = 400 if rounds == 1 else 20000
    expect_installation(400)
    with Cluster(1, options=OPTIONS) as cluster:
        node = cluster.nodes[0]
        worst = take_entries(node, entries)
        for prefix in ("snapshot-", "0"):
            check(node.stop() == 0, "stops")
            kept = oldest(node, prefix).removesuffix(".meta")
            node.start(traps={"TRAP_KEEP": kept})
            cluster.wait_ready()
            worst = max(worst, take_entries(node, entries))
            check(kept in files_of_raft(node), f"{kept} is gone: the trap does not work")
            wait_until(lambda kept=kept: sum(name.startswith("snapshot-") and kept not in name
                                             for name in files_of_raft(node)) == 4,
                       "two snapshots of two files beside the one that stays")
            with open(node.log_path, encoding="utf-8") as log:
                said = [line for line in log if "old files could not" in line and kept in line]
            check(len(said) == 1, f"{kept} is reported once: {said}")
        check(node.stop() == 0, "stops")
        node.start()
        cluster.wait_ready()
        take_entries(node, entries)
        wait_until(lambda: kept not in files_of_raft(node), f"{kept} is removed at last")
    return f"{100 * worst:.0f} % of what is allowed at most; files that stay are reported once"
