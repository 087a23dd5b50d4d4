"""Replicas that differ, and replicas that must not: P10, K3."""
import os
import random
import threading
import time

import pytest

from api import ApiError
from harness import Cluster, check, wait_until
from log_file import change_entries
from write_load import TTL_MS, Load

STEP = 256  # entries between two comparisons


@pytest.mark.rounds(2, long=10)
@pytest.mark.timeout(180)
def case_tampered(rounds):
    """One entry of a stopped node's log says something else, under checksums that are right."""
    found = []
    for number in range(rounds):
        with Cluster(3) as cluster:
            found.append(play_tampered(cluster, leads=number % 2 == 1))
    return f"found after {', '.join(str(entries) for entries in found)} entries"


def play_tampered(cluster, leads):
    """Returns how many entries it took to find the node whose log was changed."""
    with cluster.leader().api() as api:
        api.take("box-tampered", owner="a", ttl_ms=TTL_MS)
        # What a majority has on disk a follower applies, before its own disk has it.
        wait_until(lambda: all(member["lag_entries"] == 0 for member in api.members()),
                   "all have written it")
    cluster.digests()
    wrong = cluster.followers()[0]
    check(wrong.stop() == 0, "the follower stops in order")
    changed = change_entries(os.path.join(wrong.data, "raft"), b"box-tampered", b"box-tempered")
    check(changed == 1, f"{changed} entries were changed, not 1")
    cluster.restart(wrong)
    if leads:
        lead(cluster, wrong)
    sound = [node for node in cluster.nodes if node is not wrong]
    began = wrong.status()["applied_index"]
    with sound[0].api() as api:
        for count in range(3 * STEP):
            outcome = api.take(f"box-{count % 50}", owner="b", ttl_ms=TTL_MS)
            check(outcome["outcome"] == "GRANTED", f"the cluster does not serve: {outcome}")
            status = wrong.status()
            if not status["digest_equal"]:
                break
        check(not status["digest_equal"], "nobody has noticed")
        check(status["digest_compared_index"] <= began + STEP,
              f"wrong since {began}, found at {status['digest_compared_index']}")
        check_quarantined(wrong)
        leader = wait_until(lambda: next((node for node in sound
                                          if node.status()["state"] == "leader"), None),
                            "a leader that is right")
        check(api.take("box", owner="b", ttl_ms=TTL_MS)["outcome"] == "GRANTED", "it serves")
    check_goes_on(leader, wrong, [node for node in sound if node is not leader][0])
    return status["digest_compared_index"] - began


def lead(cluster, node):
    """Makes it the leader while nobody knows better."""
    with cluster.leader().api() as api:
        api.result("cluster_transfer", node_id=int(node.status()["node_id"], 16))
    wait_until(lambda: node.status()["state"] == "leader", "the wrong one leads")
    cluster.wait_ready()


def check_quarantined(node):
    """It says so in status, metrics and log, and serves nobody."""
    status = node.status()
    expected = {"state": "quarantined", "ready": False, "read": False, "write": False}
    said = {name: status[name] for name in expected}
    check(said == expected and "differs" in status["reason"], f"status: {status}")
    with node.api() as api:
        check(api.result("metrics")["fields"]["tenure_digest_differs"] == 1, "metrics say so")
        for ask in (lambda: api.take("box", owner="c", ttl_ms=TTL_MS),
                    lambda: api.owner_of("box-tampered"),
                    lambda: api.owner_of("box-tampered", stale=True)):
            try:
                check(False, f"it serves: {ask()}")
            except ApiError as error:
                check(error.names.get("status") == "QUARANTINED", f"it refuses with {error}")
    with open(node.log_path, encoding="utf-8") as log:
        check(log.read().count("event=quarantined") == 1, "one line of the log says so")


def check_goes_on(leader, wrong, last):
    """The leader dies too: of the two that are left the one that is right serves."""
    leader.kill()
    with last.api() as api:
        outcome = api.retry(lambda: api.take("box", owner="b", ttl_ms=TTL_MS))
        check(outcome["outcome"] == "GRANTED", f"{outcome}")
        check(api.owner_of("box-tampered")["owner"] == "a", "the right state is served")
    check(wrong.status()["state"] == "quarantined", "it stays out")
    check(last.status()["state"] == "leader", "the one that is right leads")


class Watch(threading.Thread):
    """Asks the nodes for their digests and remembers them by index; two for one index is a find."""

    def __init__(self, nodes):
        super().__init__(daemon=True)
        self.nodes = nodes
        self.digests = {}
        self.common = 0
        self.differing = []
        self.should_stop = False

    def run(self):
        while not self.should_stop:
            for node in self.nodes:
                self.look(node, node.status())
            time.sleep(0.001)

    def look(self, node, status):
        if not status or "digest" not in status:
            return
        index, digest = status["digest_index"], status["digest"]
        seen = self.digests.setdefault(index, {})
        self.common += 1 if seen and node.number not in seen else 0
        seen[node.number] = digest
        if len(set(seen.values())) > 1 or not status["digest_equal"]:
            self.differing.append((index, dict(seen), status["digest_equal"]))

    def end(self):
        self.should_stop = True
        self.join(20)
        check(not self.is_alive(), "the watch ends")


@pytest.mark.rounds(15, long=600)
@pytest.mark.timeout(180)
def case_kills(rounds):
    """K3: kill -9 each 50..500 ms under load for so many seconds, snapshots every 200 entries."""
    kills = 0
    with Cluster(3, options=["--snapshot-entries", "200"]) as cluster:
        loads = [Load(node, f"n{node.number}") for node in cluster.nodes]
        watch = Watch(cluster.nodes)
        for thread in [*loads, watch]:
            thread.start()
        end_s = time.monotonic() + rounds
        while time.monotonic() < end_s and not watch.differing:
            time.sleep(random.uniform(0.05, 0.5))
            victim = random.choice(cluster.nodes)
            code = victim.process.poll()
            check(code is None, f"node {victim.number} ended by itself with {code}")
            victim.kill()
            victim.start()
            kills += 1
        for load in loads:
            load.end()
        cluster.wait_ready()
        watch.end()
        check(not watch.differing, f"states differ: {watch.differing[:3]}")
        index = cluster.digests()[0][0]
        check_compared(cluster, index)
    return (f"{kills} kills, {index} entries, digests equal at the end and at {watch.common} "
            "common indexes on the way")


def check_compared(cluster, index):
    """The nodes have compared by themselves as well, and found nothing."""
    for node in cluster.nodes:
        status = node.status()
        check(status["digest_equal"], f"node {node.number}: {status}")
        with open(node.log_path, encoding="utf-8", errors="replace") as log:
            text = log.read()
        check("event=quarantined" not in text and "event=digest_differs" not in text,
              f"node {node.number} has seen a difference")
    # Who was killed last has forgotten what it compared; some entries more, and it does so again.
    compared = 0
    with cluster.leader().api() as api:
        for _ in range(3 * STEP):
            compared = max(node.status()["digest_compared_index"] for node in cluster.nodes)
            if compared > index - 2 * STEP:
                break
            api.retry(lambda: api.take("box", owner="a", ttl_ms=TTL_MS))
    check(compared > index - 2 * STEP, f"at {index}, compared up to {compared} only")
