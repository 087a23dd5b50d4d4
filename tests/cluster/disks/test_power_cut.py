"""Power cuts at every moment of a run: K1, K2, K5, K9, K11, S5, and K8 with three nodes.

A run is played once, with everything that the node does to its files put down. From that, the files
are made as a power cut at some moment would have left them (power_cut.py), and a node is started on
them: it must start, and have whatever it had acknowledged before that moment.
"""
import os
import pathlib
import random
import shutil

import pytest

from harness import Cluster, check, wait_until
from parallel import play_each
from power_cut import (OUTCOMES, Disk, damage_one, last_said, read_journal, watermark_of,
                       write_image)

TTL_MS = 600000
SEGMENT_LEN = 8 << 20
OPTIONS = ["--reserve", "1MiB", "--snapshot-entries", "32"]
LONG_OPTIONS = ["--reserve", "1MiB", "--snapshot-bytes", "1GiB"]


class Run:
    """The records of a run, and which of them had been played when a key was acknowledged."""

    def __init__(self, cluster, node):
        self.node = node
        self.journal = os.path.join(cluster.folder, f"journal-{node.number}")
        self.told = []  # (key, token, length of the journal when the answer was here)
        self.records = []
        self.acknowledged = []  # (number of the record, key, token)
        self.reached = {}  # key: the last index that was committed when it was acknowledged
        self.around = None  # the records that matter, if not all do
        self.disk = Disk()  # before the first of them

    def start(self, join=None, **traps):
        self.node.start(join=join, traps={"TRAP_JOURNAL": self.journal, **traps})

    def note(self, key, outcome):
        check(outcome["outcome"] == "GRANTED", f"{key}: {outcome}")
        self.told.append((key, outcome["token"], os.path.getsize(self.journal)))

    def read(self):
        """When the node has ended."""
        self.records = read_journal(self.journal)
        self.acknowledged = [(last_said(self.records, length), key, token)
                             for key, token, length in self.told]


def found(cluster, **traps):
    """The run of a node that has just founded its cluster."""
    run = Run(cluster, cluster.nodes[0])
    run.start(**traps)
    wait_until(run.node.status, "the node answers")
    code, out, err = cluster.cli(run.node, "cluster", "init")
    check(code == 0, f"cluster init: exit {code}: {out}{err}")
    return run


def play_takes(cluster, takes):
    """One node from its founding on."""
    run = found(cluster)
    with run.node.api() as api:
        for number in range(takes):
            key = f"box-{number}"
            run.note(key, api.take(key, owner="a", ttl_ms=TTL_MS))
            run.reached[key] = api.status()["commit_index"]
    run.node.kill()
    run.read()
    return run


def play_run(cluster, takes):
    """The same with more entries than are kept behind a snapshot."""
    run = play_takes(cluster, takes)
    kinds = {record.kind for record in run.records}
    check(set("crumwbesd") <= kinds, f"only {kinds}: the trap does not see everything")
    return run


def play_long_entries(cluster):
    """A segment gets full while entries wait for the next one; no snapshot closes it.

    The log is written as where the kernel has no io_uring for the node.
    """
    run = found(cluster, TRAP_RING="refused")
    keys = [f"{number:04}".ljust(500, "x") for number in range(1000)]
    with run.node.api() as api:
        for number in range(9 * SEGMENT_LEN // 8 // sum(map(len, keys)) + 1):
            api.many("claim", keys, owner="a", ttl_ms=TTL_MS)
            run.note(f"box-{number}", api.take(f"box-{number}", owner="a", ttl_ms=TTL_MS))
    run.node.kill()
    run.read()
    closings = [number for number, record in enumerate(run.records)
                if record.kind == "r" and "open-" in record.path]
    check(len(closings) == 1, f"{len(closings)} segments were closed")
    run.around = range(closings[0] - 30, closings[0] + 30)
    return run


def images_of(run, rng, count):
    """(what it is, image, keys and tokens) of `count` cuts, or of every moment for count 0.

    A moment is the last one before more gets certain: then most has been said with the least on
    disk. The outcomes take turns; of every moment "lost" is one.
    """
    disk, moments = run.disk, []
    for number, record in enumerate(run.records):
        if record.kind in "esd" and (run.around is None or number in run.around):
            moments.append(number)
    chosen = set(moments if count == 0 else rng.sample(moments, min(count, len(moments))))
    for number, record in enumerate(run.records):
        if number in chosen:
            chosen.remove(number)
            keys = {key: token for said, key, token in run.acknowledged if said < number}
            for outcome in {OUTCOMES[len(chosen) % len(OUTCOMES)], *OUTCOMES[:count == 0]}:
                what = f"power cut before record {number} ({record.kind} {record.path}), {outcome}"
                yield what, disk.image(outcome, rng), keys
        disk.play(record)


def try_to_start(cluster, what, image):
    """The first node, started on these files, and its first status; True when it has ended."""
    node = cluster.nodes[0]
    shutil.rmtree(node.data)
    os.mkdir(node.data)
    write_image(image, node.data)
    node.start()
    return node, wait_until(lambda: node.process.poll() is not None or node.status(), what)


def start_on(cluster, what, image):
    """The same of a node that must start."""
    node, status = try_to_start(cluster, what, image)
    check(status is not True, f"{what}: exit {node.process.returncode}: {node.tail(3)}")
    return node, status


def check_image(cluster, what, image, keys):
    """A node starts on these files, and has those keys with those tokens."""
    node, status = start_on(cluster, what, image)
    if status["cluster_id"] == "":
        check(not keys, f"{what}: it belongs to no cluster any more")
        node.kill()
        return
    wait_until(node.is_ready, f"{what}: ready")
    with node.api() as api:
        for key, lease in zip(keys, api.owners_of(list(keys))):
            check(lease and lease["token"] == keys[key],
                  f"{what}: {key} was granted {keys[key]}, now {lease}")
        token = api.take("another", owner="b", ttl_ms=TTL_MS)["token"]
        check(token > max(keys.values(), default=0), f"{what}: token {token} again")
    node.kill()


@pytest.mark.rounds(1, long=2)
@pytest.mark.timeout(300)
def case_power_cut(rounds):
    """K1, K2, K5, S5: a node starts after a power cut at any moment, with all it acknowledged.

    The short form looks at some moments, the long one at every one of a longer run.
    """
    seed = random.randrange(1 << 32)
    print(f"    seed {seed}")
    with Cluster(1, options=OPTIONS, ready=False) as cluster:
        run = play_run(cluster, 400 if rounds == 1 else 1000)
        images = images_of(run, random.Random(seed), 40 if rounds == 1 else 0)
        checked = play_each(check_image, images, OPTIONS)
    with Cluster(1, options=LONG_OPTIONS, ready=False) as cluster:
        run = play_long_entries(cluster)
        images = images_of(run, random.Random(seed), 10 if rounds == 1 else 0)
        checked += play_each(check_image, images, LONG_OPTIONS)
    return f"{checked} power cuts, none cost a grant that was acknowledged before"


def damaged(run, images, rng):
    """These images with one more damage each, and how many of the keys were certainly safe."""
    for what, image, keys in images:
        if not any(image.values()):
            continue  # there is no file yet
        safe_index, _ = watermark_of(image)
        safe = sum(run.reached[key] <= safe_index for key in keys)
        damage, image = damage_one(image, rng)
        yield f"{what}; {damage}", image, keys, safe


def check_damaged(cluster, ends, what, image, keys, safe):
    """A node refuses these files and says why, or has lost nothing but what may be a torn tail."""
    node, status = try_to_start(cluster, what, image)
    if status is True:
        code, node.process = node.process.returncode, None
        check(code == 3 and "why=" in node.tail(1), f"{what}: exit {code}: {node.tail(3)}")
        ends.append("refused")
        return
    held = []
    if keys:
        wait_until(node.is_ready, f"{what}: ready")
        with node.api() as api:
            held = [key for key, lease in zip(keys, api.owners_of(list(keys)))
                    if lease and lease["token"] == keys[key]]
    check(held == list(keys)[:len(held)], f"{what}: a gap: {held} of {keys}")
    check(len(held) >= safe, f"{what}: {len(held)} of {len(keys)} keys, and {safe} were safe")
    ends.append("whole" if len(held) == len(keys) else "cut")
    node.kill()


@pytest.mark.rounds(1, long=2)
@pytest.mark.timeout(180)
def case_damaged_cut(rounds):
    """K5: after a power cut a file is missing too, or has a flipped bit.

    The short form looks at some moments of two runs, the long one at each. One run has many
    snapshots, the other none: then most of the log is in the segment that may have a torn tail.
    """
    seed = random.randrange(1 << 32)
    print(f"    seed {seed}")
    rng, ends = random.Random(seed), []
    for options in (OPTIONS, LONG_OPTIONS):
        with Cluster(1, options=options, ready=False) as cluster:
            run = play_takes(cluster, 400)
            images = images_of(run, rng, 40 if rounds == 1 else 0)
            play_each(lambda cluster, *item: check_damaged(cluster, ends, *item),
                      damaged(run, images, rng), options)
    words = ", ".join(f"{ends.count(end)} {end}" for end in ("refused", "cut", "whole"))
    return f"{len(ends)} damages: {words}"


def play_growth(cluster):
    """A founder with a log that begins behind a snapshot; two nodes join, and it hands over."""
    founder, joiner, last = cluster.nodes
    runs = [found(cluster), Run(cluster, joiner), Run(cluster, last)]
    take_boxes(founder, 350)
    for run in runs[1:]:
        run.start(join=cluster.entrance(founder))
    cluster.wait_ready()
    wait_until(lambda: cluster.count_voters() == 3, "three voters")
    check(joiner.status()["applied_index"] > 350, "the joiner has it all")
    take_boxes(joiner, 50)
    check(founder.stop() == 0, "the founder hands over")
    take_boxes(joiner, 50)
    for run in runs[1:]:
        run.node.kill()
    for run in runs:
        run.read()
    return runs


def take_boxes(node, count):
    with node.api() as api:
        for number in range(count):
            api.retry(lambda number=number: api.take(f"box-{number}", owner="a", ttl_ms=TTL_MS))


def check_start(cluster, what, image, _keys):
    """A node of three starts on these files; alone it can do no more."""
    node, _status = start_on(cluster, what, image)
    node.kill()


@pytest.mark.rounds(1, long=2)
@pytest.mark.timeout(180)
def case_compaction(rounds):
    """S5: log and snapshot meet after a power cut, also while members come and get snapshots."""
    seed = random.randrange(1 << 32)
    print(f"    seed {seed}")
    with Cluster(3, options=OPTIONS, ready=False) as cluster:
        images = [image for run in play_growth(cluster)
                  for image in images_of(run, random.Random(seed), 15 if rounds == 1 else 0)]
        checked = play_each(check_start, images, OPTIONS)
    return f"started after {checked} power cuts"


def restart_in_journal(cluster, node):
    """Puts down what a node does from now on that does not run."""
    run = Run(cluster, node)
    run.disk.load(node.data)
    run.start()
    cluster.wait_ready()
    return run


def cut_power(run, rng):
    """The node is gone, and so is whatever it had not synced."""
    run.node.kill()
    for record in read_journal(run.journal):
        run.disk.play(record)
    os.unlink(run.journal)
    shutil.rmtree(run.node.data)
    os.mkdir(run.node.data)
    write_image(run.disk.image("lost", rng), run.node.data)


def play_truncation(cluster):
    """A leader has entries that nobody else has, and comes back to another one's log."""
    leader, others = cluster.leader(), cluster.followers()
    take_boxes(leader, 50)
    with leader.api() as api:
        for node in others:
            node.kill()
        api.send("take", key="lost-entry", owner="a", ttl_ms=TTL_MS)
        # The status counts an entry before it is written, and a kill cancels a pending write.
        wait_until(lambda: any(b"lost-entry" in segment.read_bytes() for segment in
                               pathlib.Path(leader.data).glob("raft/open-*")), "it is written")
        leader.kill()
    for node in others:
        node.start()
    cluster.wait_ready(others)
    take_boxes(others[0], 50)
    run = restart_in_journal(cluster, leader)
    take_boxes(others[0], 50)
    cluster.digests()
    leader.kill()
    run.read()
    removed = [record.path for record in run.records if record.kind == "u"
               and record.path.startswith("raft/0")]
    check(removed, "no segment was cut")
    return run


@pytest.mark.silence
@pytest.mark.rounds(1, long=5)
@pytest.mark.timeout(180)
def case_truncation(rounds):
    """S5, K11: a power cut while a log is cut back leaves the log as it was, or the shorter one."""
    rng, checked = random.Random(0), 0
    for _ in range(rounds):
        with Cluster(3, options=["--election", "2s"]) as cluster:
            run = play_truncation(cluster)
            images = images_of(run, rng, 30 if rounds == 1 else 0)
            checked += play_each(check_start, images, OPTIONS)
    return f"started after {checked} power cuts"


@pytest.mark.silence
@pytest.mark.rounds(1, long=20)
def case_witness(rounds):
    """K8: the only other node that has a grant loses its power, and still has it afterwards."""
    rng, grants = random.Random(0), 0
    with Cluster(3, options=OPTIONS) as cluster:
        for number in range(rounds):
            follower = cluster.followers()[0]
            check(follower.stop() == 0, "a follower stops")
            run = restart_in_journal(cluster, follower)
            leader = cluster.leader()
            witness, = [node for node in cluster.followers() if node is not run.node]
            witness.pause()
            tokens = {}
            with leader.api() as api:
                for key in (f"r{number}-{index}" for index in range(50)):
                    tokens[key] = api.take(key, owner="a", ttl_ms=TTL_MS)["token"]
            granted_index = leader.status()["commit_index"]
            leader.pause()
            cut_power(run, rng)
            witness.resume()
            run.node.start()
            status = wait_until(run.node.status, "the node starts")
            check(status["last_index"] >= granted_index, f"round {number}: its log: {status}")
            # A segment that was being closed looks like a truncated one: it waits for all voters.
            if "log_incomplete" in status["warnings"]:
                leader.resume()
            cluster.wait_ready([run.node])
            with witness.api() as api:
                leases = api.retry(lambda: api.owners_of(list(tokens)))
            for key, lease in zip(tokens, leases):
                check(lease and lease["token"] == tokens[key],
                      f"round {number}: {key} was granted {tokens[key]}, now {lease}")
            leader.resume()
            grants += len(tokens)
            cluster.wait_ready()
            cluster.digests()
    return f"{grants} grants that only a node without power had besides the leader, none missing"
