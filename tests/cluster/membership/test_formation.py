"""--bootstrap-expect: the same command line on every voter makes one cluster, and only one."""
import contextlib
import os
import random
import re
import stat
import subprocess
import time

import pytest

from api import ApiError
from forming import (LEASE, configure, empty, expect_held, expect_waiting, make_secret, take,
                     voters, wait_formed)
from harness import TestFailure, check, wait_until
from hosts import with_file


@pytest.mark.quick
@pytest.mark.slow
def case_formation():
    """Three voters form when the last one comes; an emptied one takes its seat again."""
    with voters() as cluster:
        first, second, third = cluster.nodes
        first.start()
        second.start()
        expect_waiting(cluster, first, f"{third.address} (no answer)")
        check(cluster.cli(first, "cluster", "init")[0] != 0, "cluster init made a cluster")
        third.start()
        cluster_id = wait_formed(cluster.nodes)
        token = take(first, "box")
        for node in cluster.nodes:
            check("charter" not in os.listdir(node.data), "a copy of the CA's key is left")
        code, out, err = cluster.cli(first, "cluster", "rotate-authority")
        check(code == 0, f"rotate-authority: exit {code}: {out}{err}")
        for node in cluster.nodes:  # until no founder is left
            old_id = node.status()["node_id"]
            empty(node)
            node.start()
            check(wait_formed(cluster.nodes) == cluster_id, "another cluster")
            check(node.status()["node_id"] != old_id, "an emptied node has its old id")
            expect_held(node, "box", token)
        for node in cluster.nodes:
            node.kill()
        empty(first)
        empty(second)
        for node in cluster.nodes:
            node.start()
        expect_waiting(cluster, first, third.address, "no leader")
        check(third.stop() == 0, "the survivor stops")
        code, out, err = cluster.cli(third, "cluster", "recover", "--data", third.data,
                                     "--yes-i-know", "--wait-for-holders=0s", "--force")
        check(code == 0, f"cluster recover: exit {code}: {out}{err}")
        third.start()
        check(wait_formed(cluster.nodes) == cluster_id, "another cluster")
        expect_held(first, "box", token)


def case_formation_sizes():
    """One voter; three without names; five under late DNS, of which two are emptied at once."""
    with voters(1) as cluster:
        cluster.nodes[0].start()
        wait_formed(cluster.nodes)
    with voters() as cluster:
        for node in cluster.nodes:
            del node.options[:2]
            node.start()
        wait_formed(cluster.nodes)
        empty(cluster.nodes[0])
        cluster.nodes[0].start()
        wait_formed(cluster.nodes)
    with voters(5) as cluster:
        hosts = os.path.join(cluster.folder, "hosts")
        open(hosts, "w", encoding="ascii").close()
        if subprocess.run(["unshare", "--mount", "true"], check=False,
                          capture_output=True).returncode == 0:
            name_late(cluster, hosts)
        else:
            for node in cluster.nodes:
                node.start()
        cluster_id = wait_formed(cluster.nodes)
        token = take(cluster.nodes[0], "box")
        for node in cluster.nodes[:2]:
            empty(node)
        for node in cluster.nodes[:2]:
            node.start()
        check(wait_formed(cluster.nodes) == cluster_id, "another cluster")
        expect_held(cluster.nodes[0], "box", token)


def name_late(cluster, hosts):
    """Starts the nodes with names that only their own /etc/hosts will have."""
    lookup = os.path.join(cluster.folder, "nsswitch.conf")
    with open(lookup, "w", encoding="ascii") as file:
        file.write("hosts: files\n")
    for node in cluster.nodes:
        node.advertised = f"voter-{node.number}:{node.port}"
        node.prefix = with_file("/etc/hosts", hosts) + with_file("/etc/nsswitch.conf", lookup)
    for node in cluster.nodes:
        configure(node, cluster.nodes, os.path.join(cluster.folder, "secret"))
        node.start()
    expect_waiting(cluster, cluster.nodes[0], "voter-5", "does not resolve")
    with open(hosts, "a", encoding="ascii") as file:
        file.writelines(f"127.0.0.1 voter-{node.number}\n" for node in cluster.nodes)


def case_formation_mistakes():
    """Each is named, founds nothing, and is over once it is corrected."""
    with voters(3, others=1) as cluster:
        first, second, third, fourth = cluster.nodes
        right = third.options
        refuse_bad_lines(cluster, third)
        first.start()
        second.start()

        configure(third, cluster.nodes[:3], make_secret(cluster, "other"))
        third.start()
        expect_waiting(cluster, first, f"{third.address} (it has another bootstrap secret")
        expect_waiting(cluster, third, f"{first.address} (it has another bootstrap secret")
        third.kill()

        configure(third, [first, third, fourth], right[-1])
        third.start()
        expect_waiting(cluster, first, f"{third.address} (it has another --join list)")
        third.kill()

        third.options = ["--name", "n1", *right[2:]]
        third.start()
        expect_waiting(cluster, second, "the same --name")
        third.kill()

        configure(third, [third], right[-1])  # a cluster of its own, under the same secret
        third.start()
        other_id = wait_formed([third])
        expect_waiting(cluster, second, f"{third.address} (it has another --join list)")
        third.kill()
        third.options = []
        third.start()
        expect_waiting(cluster, second, f"{third.address} (it has another bootstrap secret")

        empty(third)
        third.options = right
        third.start()
        check(wait_formed(cluster.nodes[:3]) != other_id, "they joined the other cluster")

        configure(fourth, cluster.nodes[:3], os.path.join(cluster.folder, "other"))
        fourth.start()
        expect_waiting(cluster, fourth, f"{first.address} (it has another bootstrap secret")
        wait_formed(cluster.nodes[:3])


def refuse_bad_lines(cluster, node):
    secret = node.options[-1]
    with open(secret, encoding="ascii") as file:
        text = file.read()
    check(re.fullmatch("[0-9a-f]{64}\n", text), "the secret is 64 digits")
    check(stat.S_IMODE(os.stat(secret).st_mode) == 0o600, "only its owner may read it")
    with open(make_secret(cluster), encoding="ascii") as file:
        check(file.read() == text, "a second `cluster secret` replaced it")
    short = os.path.join(cluster.folder, "short")
    with open(short, "w", encoding="ascii") as file:
        file.write(text[:31] + "\n")
    line = node.options
    listed = line[5]
    for options, words in (
            (line[:-1] + [short], "at least 32"), (line[:-1] + [short + "-not"], "No such file"),
            (line[:-2], "needs bootstrap_secret_file"), (line[4:], "needs bootstrap_expect"),
            (["2" if word == "3" else word for word in line], "1, 3 or 5"),
            (line[:5] + [listed.rsplit(",", 1)[0]] + line[6:], "3 addresses"),
            (line[:5] + [",".join([node.address] * 3)] + line[6:], "twice"),
            (line + ["--no-tls"], "TLS"), (line + ["--no-vote"], "no_vote"),
            (line + ["--join-file", secret], "join_file"), (line + ["--voters", "5"], "voters")):
        node.options = options
        done = subprocess.run(node.command(None), capture_output=True, text=True, timeout=20,
                              check=False)
        check(done.returncode == 2 and words in done.stderr, f"{options}: {done}")
        check(not os.listdir(node.data), f"{options}: it has written something")


class Disorder:
    """One seeded formation. Most kills come from disk_trap.c, at a chosen write or message: the
    whole bootstrap lasts too short for a timer to hit its steps."""

    def __init__(self, cluster, seed):
        self.cluster = cluster
        self.rng = random.Random(seed)
        self.grants = []  # (cluster's id, key, token)
        self.kills = 0
        self.grants_first = seed % 2 == 0  # the traps would let hardly any cluster get that far
        self.trapped = {}  # each node's number: the file that wakes its trap
        self.sprung = set()  # the files whose trap has killed a node

    def start(self, node):
        traps = begin = None
        if self.rng.random() < 0.7:
            begin = self.rng.choice(["charter.tmp", "charter.tmp", "identity.new"])
            traps = {"TRAP_FROM": begin, "TRAP_FAULT": f"kill@{self.rng.randint(1, 30)}"}
        self.trapped[node.number] = begin
        node.start(traps=traps)

    def restart_without_traps(self):
        for node in self.cluster.nodes:
            node.end()
        for node in self.cluster.nodes:
            node.start()

    def await_grant(self):
        self.restart_without_traps()
        wait_until(lambda: self.run_for(0.1) or self.grants, "a grant")

    def run_for(self, seconds):
        """Asks each node for a lease meanwhile; ends early when one dies."""
        end_s = time.monotonic() + seconds
        while time.monotonic() < end_s:
            for node in self.cluster.up():
                if node.process.poll() is not None:
                    check(node.process.returncode == -9, f"exit {node.process.returncode}")
                    node.end()
                    self.kills += 1
                    self.sprung.add(self.trapped[node.number])
                    return
                self.ask(node)
            if self.is_listening():
                end_s = time.monotonic() + seconds
            time.sleep(0.01)

    def is_listening(self):
        """An empty node listens for 2 s before its first step; the kills are for the steps."""
        return any("listening" in (node.status() or {}).get("reason", "")
                   for node in self.cluster.up())

    def ask(self, node):
        with contextlib.suppress(ApiError), node.api(2.0) as api:
            status = api.status()
            if status["ready"]:
                key = f"k{len(self.grants)}"
                token = api.take(key, deadline_ms=200, **LEASE)["token"]
                self.grants.append((status["cluster_id"], key, token))

    def play(self):
        """Returns how far the node was whose disk is lost."""
        nodes, stage = self.cluster.nodes, None
        for step in range(self.rng.randint(6, 10), 0, -1):
            down = [node for node in nodes if not node.is_up()]
            victim = self.rng.choice(down or nodes)
            has = set(os.listdir(victim.data))
            begun = has & {"charter", "identity"} and self.rng.random() < 0.6
            if stage is None and (step == 1 or begun):
                if self.grants_first:
                    self.await_grant()
                stage = ("after a grant" if self.grants else "started" if "identity" in has else
                         "pledged" if "charter" in has else "empty")
                empty(victim)
            elif down and self.rng.random() < 0.9:
                self.start(victim)
            elif self.cluster.up():
                self.rng.choice(self.cluster.up()).kill()
                self.kills += 1
            self.run_for(self.rng.uniform(0, 0.8 if len(self.cluster.up()) > 1 else 0.05))
        return stage

    def settle(self):
        self.restart_without_traps()
        cluster_id = wait_formed(self.cluster.nodes)
        check(all(grant[0] == cluster_id for grant in self.grants),
              f"two clusters: {cluster_id} and {self.grants}")
        for _, key, token in self.grants:
            expect_held(self.cluster.nodes[0], key, token)


@pytest.mark.rounds(2, long=50)
def case_formation_orders(rounds):
    """Seeded starts, kills and one emptied disk end in one cluster, with all that was granted."""
    first_seed = int(os.environ.get("TENURE_SEED", random.randrange(1 << 30)))
    stages, kills, grants, sprung = {}, 0, 0, set()
    for seed in range(first_seed, first_seed + rounds):
        with voters() as cluster:
            disorder = Disorder(cluster, seed)
            try:
                stage = disorder.play()
                disorder.settle()
            except TestFailure as failure:
                raise TestFailure(f"TENURE_SEED={seed}: {failure}") from failure
        stages[stage] = stages.get(stage, 0) + 1
        kills += disorder.kills
        grants += len(disorder.grants)
        sprung |= disorder.sprung
    check(grants or rounds < 2, "nothing was granted, so nothing could be lost")
    check(len(sprung) == 2 or rounds < 20, f"only the traps at {sprung} have killed a node")
    return f"seeds from {first_seed}: {kills} kills, {grants} grants kept, disks lost {stages}"
