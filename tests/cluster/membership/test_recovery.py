"""A cluster that lost its quorum or its disks goes on, once and under one name: S, D13, P5."""
import os
import random
import shutil
import subprocess
import time

import pytest

from clocks import WallClock
from harness import Cluster, check, wait_until
from hosts import CUT, Network
from node_reports import findings, lines_of, states

TTL_MS = 600000
GRACE_MS = 2000
SUPERSEDED = 3


class Ledger:
    """What was granted to somebody, by key; tokens only grow (P5)."""

    def __init__(self):
        self.tokens = {}
        self.highest = 0

    def grant(self, node, keys, **parameters):
        with node.api() as api:
            for key in keys:
                outcome = api.retry(lambda key=key: api.take(key, owner="a", ttl_ms=TTL_MS,
                                                             **parameters))
                check(outcome["outcome"] == "GRANTED", f"{key}: {outcome}")
                self.note(key, outcome["token"])

    def note(self, key, token):
        check(token > self.highest, f"{key}: token {token} after {self.highest}")
        self.tokens[key] = self.highest = token

    def expect(self, node):
        """All leases are there, with their tokens and a full TTL."""
        with node.api() as api:
            leases = api.retry(lambda: api.owners_of(list(self.tokens)))
        for (key, token), lease in zip(self.tokens.items(), leases):
            check(lease and lease["token"] == token and lease["owner"] == "a", f"{key}: {lease}")
            check(lease["ms_left"] > TTL_MS - 60000, f"{key} has no full TTL: {lease}")


def look(cluster, node):
    """(generation, term, index) by which survivors are compared."""
    code, found = cluster.cli_json(node, "cluster", "recover", "--data", node.data, "--dry-run")
    check(code == 0 and not found["recovered"], f"dry run: exit {code}: {found}")
    return found["generation"], found["term"], found["index"]


def recover(cluster, node, *options):
    code, found = cluster.cli_json(node, "cluster", "recover", "--data", node.data, "--yes-i-know",
                                   "--wait-for-holders=0s",
                                   *options)
    check(code == 0 and found["recovered"], f"recover: exit {code}: {found}")
    return found


def kill_all(cluster):
    for node in cluster.up():
        node.kill()


def empty(node):
    shutil.rmtree(node.data)
    os.mkdir(node.data)


def join_anew(cluster, survivor, others):
    """Those start with empty directories; in the end there are three voters and one table."""
    for node in others:
        empty(node)
        node.start(join=cluster.entrance(survivor))
    cluster.wait_ready()
    wait_until(lambda: cluster.count_voters() == 3, "three voters")
    cluster.digests()


def expect_grace(node, key, since_s=None):
    """D13: nobody adopts what is unowned here before a live owner had a whole grace to speak.

    It could do so here at `since_s` at the earliest; without, only what the node says is judged.
    """
    ask = {"owner": "collector", "ttl_ms": TTL_MS, "adopt": True, "grace_ms": GRACE_MS}
    with node.api() as api:
        asked_s, first = api.retry(lambda: (time.monotonic(), api.claim(key, **ask)))
        check(first["outcome"] == "GRACE" and 0 < first["grace_ms_left"] <= GRACE_MS,
              f"adopted at once: {first}")
        outcome = wait_until(lambda: _granted(api.claim(key, **ask)), f"{key} is adopted")
    waited_ms = (time.monotonic() - asked_s) * 1000
    check(waited_ms >= first["grace_ms_left"] - 1, f"adopted after {waited_ms:.0f} ms: {first}")
    had_ms = GRACE_MS if since_s is None else (time.monotonic() - since_s) * 1000
    check(had_ms >= GRACE_MS, f"{key}: its owner had {had_ms:.0f} ms to speak: {first}")
    return outcome["token"]


def _granted(outcome):
    return outcome if outcome["outcome"] == "GRANTED" else None


def expect_superseded(node):
    """It ends by itself with exit code 3, and has said why."""
    code = wait_until(lambda: [] if node.process.poll() is None else [node.process.returncode],
                      f"node {node.number} stops")[0]
    check(code == SUPERSEDED and "event=superseded" in node.tail(),
          f"node {node.number}: exit {code}: {node.tail()}")
    node.process = None


def refuse_early(cluster, node, running="2 of 3"):
    """Who is merely down is not recovered while the others go on: it would end their table."""
    node.kill()
    code, _, said = cluster.cli(node, "cluster", "recover", "--data", node.data, "--yes-i-know",
                                "--wait-for-holders=0s")
    check(code == SUPERSEDED and f"{running} voters are running" in said, f"exit {code}: {said}")
    cluster.restart(node)


def case_merely_down():
    """Whoever has a quorum with those that run is to be started, also one that only stands by."""
    with Cluster(2, ready=False) as cluster:
        voter, standby = cluster.nodes
        cluster.found()
        standby.start(join=cluster.entrance(voter))
        wait_until(lambda: (standby.status() or {}).get("role") == "standby", "a standby")
        refuse_early(cluster, standby, "1 of 1")
    with Cluster(3) as cluster:
        down, lost = cluster.followers()
        lost.kill()
        refuse_early(cluster, down, "1 of 3")
    return "a standby and one of two survivors were not recovered, and went on"


@pytest.mark.quick
@pytest.mark.rounds(1, long=10)
@pytest.mark.slow
def case_quorum_lost(rounds):
    """Two of three disks are gone: the most advanced survivor goes on with every lease."""
    with Cluster(3) as cluster:
        for number in range(rounds):
            ledger = Ledger()
            slow = cluster.followers()[0]
            refuse_early(cluster, slow)
            ledger.grant(cluster.leader(), [f"early-{number}-{key}" for key in range(20)])
            slow.kill()
            ledger.grant(cluster.leader(), [f"late-{number}-{key}" for key in range(20)])
            kill_all(cluster)
            best = max(cluster.nodes, key=lambda node: look(cluster, node))
            check(best is not slow, "the one that was down passes for the most advanced")
            found = recover(cluster, best)
            check(len(found["left_behind"]) == 2, f"two are left behind: {found}")
            check(found["generation"] == number + 2, f"generation: {found}")
            best.start()
            cluster.wait_ready([best])
            ledger.expect(best)
            code, said = cluster.cli_json(best, "doctor")
            names = {finding["name"] for finding in said["findings"]}
            check(code == 1 and {"degraded", "state_lost"} <= names, f"doctor: {code}: {said}")
            ledger.note("found", expect_grace(best, f"found-{number}"))
            ledger.tokens.pop("found")
            join_anew(cluster, best, [node for node in cluster.nodes if node is not best])
            ledger.expect(cluster.nodes[0])
            ledger.grant(cluster.nodes[1], [f"new-{number}"])
    return f"{40 * rounds} leases went on, tokens grew, nothing was adopted before its grace"


def serve_apart(cluster, node, ledger, name):
    """A recovered node runs alone for a whole grace, gives a sandbox to somebody, and is killed."""
    found = recover(cluster, node)
    cluster.restart(node)
    ledger.note("adopted", expect_grace(node, f"old-{name}"))
    ledger.grant(node, [name])
    node.kill()
    return found["generation"]


def expect_served_elsewhere(node, ledger, name, since_s):
    """What another table gave to somebody is not adopted at once, and its token is passed (P5).

    That table ended after `since_s`.
    """
    ledger.note("adopted", expect_grace(node, name, since_s))


@pytest.mark.rounds(1, long=10)
def case_left_behind(rounds):
    """A pair that was left behind serves until it meets the recovered cluster, and no longer."""
    with Cluster(3) as cluster:
        for number in range(rounds):
            ledger = Ledger()
            ledger.grant(cluster.leader(), [f"box-{number}"])
            kill_all(cluster)
            survivor, *pair = random.sample(cluster.nodes, 3)
            serve_apart(cluster, survivor, ledger, f"new-{number}")
            for node in pair:
                node.start()
            cluster.wait_ready(pair)  # they are two of three, and know of nothing
            theirs = Ledger()
            theirs.grant(pair[0], [f"served-{number}"])
            ledger.highest = max(ledger.highest, theirs.highest)
            met_s = time.monotonic()
            survivor.start()
            for node in pair:
                expect_superseded(node)
            expect_served_elsewhere(survivor, ledger, f"served-{number}", met_s)
            survivor.kill()
            for node in pair:  # a supervisor starts them again, and there is nobody to be met
                node.start()
            for node in pair:
                expect_superseded(node)
            cluster.restart(survivor)
            join_anew(cluster, survivor, pair)
    return f"{2 * rounds} nodes stopped when they met the new generation, and stayed so"


@pytest.mark.rounds(1, long=10)
def case_recovered_twice(rounds):
    """Both survivors are recovered apart: when they meet, neither goes on before one is chosen."""
    with Cluster(3) as cluster:
        for number in range(rounds):
            ledger = Ledger()
            ledger.grant(cluster.leader(), [f"box-{number}"])
            kill_all(cluster)
            one, two, lost = random.sample(cluster.nodes, 3)
            generations = {serve_apart(cluster, node, ledger, f"served-{node.number}-{number}")
                           for node in (one, two)}
            check(len(generations) == 1, f"one number: {generations}")
            one.start()
            two.start()
            expect_superseded(one)
            expect_superseded(two)
            one.start()  # a supervisor does that, no person
            expect_superseded(one)
            chosen_s = time.monotonic()
            recover(cluster, one)  # a person has chosen it
            cluster.restart(one)
            expect_served_elsewhere(one, ledger, f"served-{two.number}-{number}", chosen_s)
            join_anew(cluster, one, [two, lost])
    return f"{rounds} pairs of tables under one name: both stopped, one was chosen"


@pytest.mark.rounds(1, long=10)
def case_recovered_unevenly(rounds):
    """One survivor is recovered twice, the other once and later: the higher generation goes on."""
    with Cluster(3) as cluster:
        for number in range(rounds):
            ledger = Ledger()
            ledger.grant(cluster.leader(), [f"box-{number}"])
            kill_all(cluster)
            one, two, lost = random.sample(cluster.nodes, 3)
            recover(cluster, one)
            newer = serve_apart(cluster, one, ledger, f"newer-{number}")
            older = serve_apart(cluster, two, ledger, f"older-{number}")
            check(newer == older + 1, f"generations {newer}, {older}")
            two.start()
            cluster.wait_ready([two])
            met_s = time.monotonic()
            one.start()
            expect_superseded(two)
            expect_served_elsewhere(one, ledger, f"older-{number}", met_s)
            join_anew(cluster, one, [two, lost])
    return f"{rounds} older tables ended, and their tokens were passed"


@pytest.mark.rounds(1, long=10)
def case_recovered_among_others(rounds):
    """Who never met the other of two recovered clusters goes on, and has heard what ended there."""
    with Network(3) as network, Cluster(3, network=network) as cluster:
        for number in range(rounds):
            ledger = Ledger()
            ledger.grant(cluster.leader(), [f"box-{number}"])
            kill_all(cluster)
            one, between, two = cluster.nodes
            # Asked from outside their network, where anybody may answer at their addresses.
            recover(cluster, one, "--force")
            recover(cluster, two, "--force")
            cluster.restart(one)
            empty(between)
            between.start(join=cluster.entrance(one))
            cluster.wait_ready([between])
            ended = between.status()
            ledger.note("adopted", expect_grace(one, f"old-{number}"))
            network.ways(2, (0, 1), lost_per_mille=CUT)
            cluster.restart(two)
            ledger.grant(two, [f"served-{number}"])
            met_s = time.monotonic()
            network.ways(2, (1,))
            expect_superseded(between)
            expect_superseded(two)
            expect_served_elsewhere(one, ledger, f"served-{number}", met_s)
            network.heal()
            with one.api() as api:  # else its seat is free after a minute only
                api.result("cluster_remove", node_id=int(ended["node_id"], 16))
            join_anew(cluster, one, [between, two])
    return f"{rounds} clusters heard through one member that the other one ended"


def state_at(cluster, node, member_id):
    """How `node` reaches that member: over its link, by packets, or both."""
    code, found = cluster.cli_json(node, "cluster", "members")
    check(code == 0, f"members: exit {code}: {found}")
    return next((member["state"] for member in found["members"] if member["id"] == member_id), None)


@pytest.mark.rounds(1, long=10)
def case_spare_follows(rounds):
    """A node without a log runs on through the recovery of its cluster, and belongs to it."""
    with Cluster(6) as cluster:  # three voters, two standbys
        for number in range(rounds):
            ledger = Ledger()
            ledger.grant(cluster.leader(), [f"box-{number}"])
            spare = wait_until(lambda: next((node for node in cluster.nodes
                                             if node.status()["role"] == "spare"), None), "a spare")
            others = [node for node in cluster.nodes if node is not spare]
            for node in others:
                node.kill()
            survivor, *lost = others
            recover(cluster, survivor)
            survivor.start()
            cluster.wait_ready([survivor, spare])
            status = spare.status()
            check(status["generation"] == number + 2, f"the spare follows: {status}")
            ledger.expect(spare)
            wait_until(lambda: state_at(cluster, survivor, status["node_id"]) == "up",
                       "packets of the spare are understood")
            for node in lost:
                empty(node)
                node.start(join=cluster.entrance(survivor))
            cluster.wait_ready()
            wait_until(lambda: cluster.count_voters() == 3, "three voters")
    return f"{rounds} spares went on without a restart"


def case_late_sidecar_blames_nobody():
    """A sidecar is refused for 10 s before it follows a recovery. The note that doctor shows for
    a while afterwards must not advise stopping the healthy member at that address."""
    with Cluster(4, ready=False) as cluster:
        survivor, *lost, sidecar = cluster.nodes
        sidecar.options = ["--no-vote"]
        cluster.start([survivor, *lost])
        sidecar.start(join=cluster.entrance(survivor))
        cluster.wait_ready()
        kill_all(cluster)
        recover(cluster, survivor)
        survivor.start()
        cluster.wait_ready([survivor])
        for node in lost:
            empty(node)
            node.start(join=cluster.entrance(survivor))
        cluster.wait_ready([survivor, *lost])
        sidecar.start()
        cluster.wait_ready()
        check(lines_of(sidecar, "link_refused"), "the sidecar was never refused")
        notes = []
        for node in cluster.nodes:
            wait_until(lambda node=node: list(states(node).values()).count("up") == 4, "all are up")
            notes += filter(None, [findings(cluster, node).get("link_refused")])
        check(notes, "no node has the note")
        check(all("Leave its node running" in str(note) for note in notes), notes)


def save(cluster, node, path):
    code, saved = cluster.cli_json(node, "snapshot", "save", path)
    check(code == 0 and os.path.getsize(path) == saved["bytes"], f"save: exit {code}: {saved}")
    return saved


def inspect(cluster, path):
    code, found = cluster.cli_json(cluster.nodes[0], "snapshot", "inspect", path)
    check(code == 0, f"inspect: exit {code}: {found}")
    return found


def save_together(cluster, node, path):
    """Several at one node, behind one that was killed in the middle: each gets a whole one."""
    command = [cluster.program("tenure"), "snapshot", "save", "--socket", node.socket_path]
    saving = [subprocess.Popen([*command, f"{path}-{number}"], stdout=subprocess.DEVNULL)
              for number in range(3)]
    for number, process in enumerate(saving):
        check(process.wait(30) == 0, f"the save {number} of three at once")
        inspect(cluster, f"{path}-{number}")


@pytest.mark.rounds(5, long=100)
def case_snapshot_saved(rounds):
    """Saved anywhere, it has all that was answered before; kill -9 leaves no half of one."""
    keys = [{"key": f"large-{key}", "meta": bytes(1000)} for key in range(4000)]
    with Cluster(3) as cluster:
        path = os.path.join(cluster.folder, "snapshot")
        with cluster.nodes[0].api() as api:
            for start in range(0, len(keys), 500):
                api.many("claim", keys[start:start + 500], owner="a", ttl_ms=TTL_MS)
            for number in range(rounds):
                node = random.choice(cluster.nodes)
                done = api.result("take", key=f"box-{number}", owner="a", ttl_ms=TTL_MS)
                saved = save(cluster, node, path)
                found = inspect(cluster, path)
                check(saved["bytes"] > 4 * 1000 * 1000, f"of several parts: {saved}")
                check(saved["index"] >= done["index"] and found["index"] == saved["index"] and
                      found["leases_own"] == len(keys) + number + 1, f"{done}, {saved}, {found}")
                command = [cluster.program("tenure"), "snapshot", "save", path, "--socket",
                           node.socket_path]
                with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
                    time.sleep(random.uniform(0, 0.03))
                    process.kill()
                check(inspect(cluster, path)["leases_own"] == len(keys) + number + 1, "half a file")
                save_together(cluster, node, path)
    return f"{rounds} snapshots of 4 MB, whole after as many kills"


@pytest.mark.rounds(1, long=10)
def case_restored_twice(rounds):
    """One old snapshot becomes two clusters that don't mix, and no token is drawn twice (P5)."""
    with Cluster(3) as cluster:
        path = os.path.join(cluster.folder, "snapshot")
        ledger = Ledger()
        for number in range(rounds):
            old_id = cluster.leader().status()["cluster_id"]
            ledger.grant(cluster.leader(), [f"own-{number}"])
            with cluster.leader().api() as api:
                marker = api.claim(f"del-{number}", owner="a", ttl_ms=TTL_MS, destroy=True)
            ledger.note("marker", marker["token"])
            save(cluster, cluster.nodes[0], path)
            ledger.grant(cluster.leader(), [f"later-{number}"])  # tokens that it knows nothing of
            kill_all(cluster)
            one, two, other = cluster.nodes
            ids = {old_id, restore(cluster, one, path), restore(cluster, two, path)}
            check(len(ids) == 3, f"two new clusters: {ids}")
            one.start()
            two.start(join=one.address)
            cluster.wait_ready([one, two])
            wait_until(lambda: "is for another cluster" in two.tail(), "they refuse each other")
            check(one.status()["voters"] == two.status()["voters"] == 1, "clusters of one")
            highest = [expect_restored(node, number, ledger.highest) for node in (one, two)]
            ledger.highest = highest[0]  # the other one's table ends here
            two.kill()
            join_anew(cluster, one, [two, other])
    return f"{2 * rounds} clusters of {rounds} snapshots: tokens grew in each"


def restore(cluster, node, path):
    """Into an empty directory; the new cluster's id."""
    empty(node)
    code, found = cluster.cli_json(node, "snapshot", "restore", path, "--wait-for-holders=0s",
                                   "--data", node.data)
    check(code == 0 and found["generation"] == 1, f"restore: exit {code}: {found}")
    return found["cluster_id"]


def expect_restored(node, number, highest):
    """Leases and markers are there, and nothing is adopted; the last token."""
    with node.api() as api:
        kept = api.retry(lambda: api.renew(f"own-{number}", owner="a", ttl_ms=TTL_MS))
        check(kept["outcome"] == "RENEWED", f"a restored lease: {kept}")
        adopted = api.claim("unsaved", owner="b", ttl_ms=TTL_MS, adopt=True, grace_ms=60000)
        check(adopted["outcome"] == "GRACE", f"adopted from its live owner: {adopted}")
        again = api.claim(f"own-{number}", owner="a", ttl_ms=TTL_MS)
        check(again["outcome"] == "GRANTED" and again["token"] > highest,
              f"a token after {highest}: {again}")
        marker = api.owner_of(f"del-{number}")
        check(marker and marker["state"] == "del" and marker["ms_left"] > TTL_MS - 60000,
              f"a restored marker: {marker}")
    return again["token"]


@pytest.mark.quick
@pytest.mark.slow
def case_recovery_floor():
    """A wall clock that would let tokens go back is refused; a floor by hand is taken (P5)."""
    with Cluster(1, ready=False) as cluster:
        node = cluster.nodes[0]
        clock = WallClock(cluster, "node")
        node.environment = clock.environment
        clock.set(365 * 24 * 3600)
        cluster.start()
        ledger = Ledger()
        ledger.grant(node, ["box"])
        node.kill()
        command = [cluster.program("tenured"), "--recover", node.data, "--yes-i-know",
                   "--wait-for-holders=0s"]
        for shift_s, words in ((0, "is not above the last token"),
                               (-30 * 365 * 24 * 3600, "earlier than this build's date")):
            clock.set(shift_s)
            done = subprocess.run(command, env=clock.environment, capture_output=True, text=True,
                                  timeout=30, check=False)
            check(done.returncode == 2 and words in done.stderr, f"{shift_s}: {done}")
        floor = ledger.highest + 1000
        done = subprocess.run([*command, "--token-floor", str(floor)], env=clock.environment,
                              capture_output=True, text=True, timeout=30, check=False)
        check(done.returncode == 0, f"by hand: {done}")
        cluster.restart(node)
        ledger.expect(node)
        ledger.highest = floor
        ledger.grant(node, ["new"])
    return "refused twice, then by hand"


@pytest.mark.rounds(8, long=200)
@pytest.mark.timeout(180)
def case_recovery_killed(rounds):
    """kill -9 in the middle of a recovery, at any time: it is repeated, and nothing is lost."""
    interrupted = 0
    with Cluster(3) as cluster:
        ledger = Ledger()
        ledger.grant(cluster.leader(), [f"box-{key}" for key in range(100)])
        kill_all(cluster)
        survivor = cluster.nodes[0]
        kept = survivor.data + ".kept"
        shutil.copytree(survivor.data, kept)
        began_s = time.monotonic()
        recover(cluster, survivor)
        whole_s = time.monotonic() - began_s
        for number in range(rounds):
            shutil.rmtree(survivor.data)
            shutil.copytree(kept, survivor.data)
            command = [cluster.program("tenured"), "--recover", survivor.data, "--yes-i-know",
                       "--wait-for-holders=0s"]
            with subprocess.Popen(command, stdout=subprocess.DEVNULL,
                                  stderr=subprocess.DEVNULL) as process:
                try:
                    process.wait(whole_s * number / rounds)
                except subprocess.TimeoutExpired:
                    process.kill()
                    interrupted += 1
            recover(cluster, survivor)
            survivor.start()
            cluster.wait_ready([survivor])
            ledger.expect(survivor)
            survivor.kill()
    return f"{interrupted} recoveries killed and repeated"
