"""`cluster recover` asks every member that it knows, and is refused beside a cluster that grants.

The voters in the log of the node that is recovered are all down, so only the others can tell.
"""
import contextlib
import os
import shutil
import subprocess

import pytest

from harness import Cluster, check, wait_until

REFUSED = 3
TTL_MS = 600000


def files_of(node):
    """The contents by path, except of the two files that are written whenever the log is read."""
    found = {}
    for folder, _, names in os.walk(node.data):
        for path in (os.path.join(folder, name) for name in names):
            if os.path.isfile(path) and os.path.basename(path) not in ("lock", "watermark"):
                with open(path, "rb") as file:
                    found[path] = file.read()
    return found


def log_of(node):
    with open(node.log_path, encoding="utf-8") as log:
        return log.read()


def recover(cluster, node, *options):
    return cluster.cli_json(node, "cluster", "recover", "--data", node.data, *options)


def expect_refused(cluster, node, words):
    cluster.cli(node, "snapshot", "inspect", node.data)  # closes the open segments of the log
    before = files_of(node)
    code, found = recover(cluster, node, "--yes-i-know", "--wait-for-holders=0s")
    check(code == REFUSED and words in found["error"]["message"], f"exit {code}: {found}")
    code, found = recover(cluster, node, "--dry-run")
    check(code == 0 and words in found["would_refuse"], f"dry run: exit {code}: {found}")
    changed = {path for path, _ in files_of(node).items() ^ before.items()}
    check(not changed, f"files have changed: {changed}")


def expect_accepted(cluster, node, *options):
    code, found = recover(cluster, node, "--yes-i-know", "--wait-for-holders=0s", *options)
    check(code == 0 and found["recovered"], f"exit {code}: {found}")


def wait_known(node, others):
    def known():
        with open(os.path.join(node.data, "peers"), encoding="utf-8") as file:
            text = file.read()
        return all(other.address in text for other in others)
    wait_until(known, f"node {node.number} has stored the addresses")


@contextlib.contextmanager
def outdated(tls=True):
    """Yields (cluster, old, leader, other). The log of `old` says that it is the only voter."""
    with Cluster(3, options=["--voters", "1"], tls=tls, ready=False) as cluster:
        old, *others = cluster.nodes
        cluster.found()
        for node in others:
            node.start(join=cluster.entrance(old))
        cluster.wait_ready()
        wait_until(lambda: all(node.status()["role"] == "standby" for node in others), "standbys")
        wait_known(old, others)
        old.pause()
        kept = shutil.copytree(old.data, old.data + ".kept",
                               ignore=shutil.ignore_patterns("*.sock"))
        old.resume()
        for node in others:  # A slow copy ends the links, without which `old` would keep its vote.
            with node.api() as api:
                api.retry(lambda: api.result("count"))
        check(old.stop() == 0, "the voter stops")
        shutil.rmtree(old.data)
        os.rename(kept, old.data)
        leader = cluster.leader()
        yield cluster, old, leader, next(node for node in cluster.up() if node is not leader)


@pytest.mark.parametrize("tls", [True, False])
@pytest.mark.silence
def case_servers_stopped(tls):
    """The servers stop in turn, and their votes move to the sidecars, which go on granting."""
    with Cluster(5, tls=tls) as cluster:
        wait_until(lambda: cluster.count_voters() == 3, "three voters")
        first, *servers = [node for node in cluster.nodes if node.status()["role"] == "voter"]
        sidecars = [node for node in cluster.nodes if node is not first and node not in servers]
        wait_until(lambda: all(node.status()["role"] == "standby" for node in sidecars), "standbys")
        wait_known(first, sidecars)
        for node in (first, *servers):
            check(node.stop(30) == 0, f"node {node.number} stops")
        with sidecars[0].api() as api:
            token = api.retry(lambda: api.take("box", owner="a", ttl_ms=TTL_MS))["token"]
            term = cluster.leader().status()["term"]
            expect_refused(cluster, first, "has a leader")
            check(api.owner_of("box")["token"] == token, "the grant is lost")
        check(cluster.leader().status()["term"] == term, "the question caused an election")
        for node in sidecars:
            check("twin" not in log_of(node), f"node {node.number}: {node.tail()}")
        cluster.restart(first)


@pytest.mark.silence
def case_leader_unknown():
    """The leader joined after the node had stopped; a member that it knows follows that leader."""
    with outdated() as (cluster, old, leader, _):
        path = os.path.join(old.data, "peers")
        with open(path, encoding="utf-8") as file:
            text = file.read()
        with open(path, "w", encoding="utf-8") as file:
            file.writelines(line for line in text.splitlines(True) if leader.address not in line)
        expect_refused(cluster, old, f"has a leader, node {leader.status()['node_id']}")
        expect_accepted(cluster, old, "--force")


@pytest.mark.silence
def case_leader_comes():
    """A member that has no leader at first is asked again."""
    with outdated() as (cluster, old, leader, other):
        leader.kill()
        wait_until(lambda: not other.is_ready(), "no leader")
        asked = log_of(other).count("event=link_up")
        with subprocess.Popen([cluster.program("tenured"), "--recover", old.data, "--yes-i-know",
                               "--wait-for-holders=0s"],
                              stderr=subprocess.PIPE, text=True) as process:
            wait_until(lambda: log_of(other).count("event=link_up") > asked, "the first question")
            leader.start()
            said = process.communicate(timeout=30)[1]
        check(process.returncode == REFUSED and "has a leader" in said, said)


@pytest.mark.silence
@pytest.mark.parametrize("tls", [True, False])
def case_leaderless_and_hung(tls):
    """Neither a member without a leader nor one that hangs prevents a recovery."""
    with outdated(tls) as (cluster, old, leader, other):
        leader.pause()
        other.kill()
        other.start()
        wait_until(other.status, "the standby runs")
        code, _, said = cluster.cli(old, "cluster", "recover", "--data", old.data, "--yes-i-know",
                                    "--wait-for-holders=0s")
        check(code == 0 and "did not answer in time: 1." in said, f"exit {code}: {said}")


@pytest.mark.silence
def case_rotation_missed():
    """A member that no longer accepts the node's certificate may well have a leader."""
    with outdated() as (cluster, old, leader, _):
        for command in (["remove", recover(cluster, old, "--dry-run")[1]["node_id"]],
                        ["rotate-authority"]):
            code, _, said = cluster.cli(leader, "cluster", *command)
            check(code == 0, f"{command}: {said}")
        expect_refused(cluster, old, "does not tell this node")


@pytest.mark.silence
def case_copy_of_running_node():
    """The question of a copy takes no link from its original, and raises no alarm of a twin."""
    with outdated() as (cluster, old, leader, other):
        wait_known(other, [leader])
        other.pause()
        shutil.rmtree(old.data)
        shutil.copytree(other.data, old.data, ignore=shutil.ignore_patterns("*.sock"))
        other.resume()
        seen = len(log_of(leader))
        code, found = recover(cluster, old, "--yes-i-know", "--wait-for-holders=0s")
        check(code == REFUSED, f"exit {code}: {found}")
        since = log_of(leader)[seen:]
        check(other.is_ready() and "twin" not in since and "link_down" not in since, since)


@pytest.mark.silence
def case_other_generations():
    """A later generation forbids a recovery. The question tells no generation of another."""
    with outdated() as (cluster, old, leader, other):
        other.kill()
        expect_accepted(cluster, other, "--force")
        expect_accepted(cluster, other)  # a repetition, beside the generation that it left behind
        check(leader.is_ready() and "superseded" not in log_of(leader), leader.tail())
        leader.kill()
        cluster.restart(other)
        expect_refused(cluster, old, "runs as generation 3")
        check("older_generation_met" not in log_of(other), other.tail())


@pytest.mark.silence
@pytest.mark.parametrize("tls", [True, False])
def case_address_reused(tls):
    """The leader of another cluster, at a member's address, does not count."""
    with outdated(tls) as (cluster, old, leader, other):
        leader.kill()
        other.kill()
        if not tls:  # the first node has a certificate even so, and would ask over TLS
            os.remove(os.path.join(old.data, "credentials"))
        shutil.rmtree(other.data)
        os.mkdir(other.data)
        other.start()
        wait_until(other.status, "the empty node runs")
        check("would_refuse" not in recover(cluster, old, "--dry-run")[1], "an empty node counts")
        code, _, said = cluster.cli(other, "cluster", "init")
        check(code == 0, f"init: {said}")
        cluster.wait_ready([other])
        expect_accepted(cluster, old)
