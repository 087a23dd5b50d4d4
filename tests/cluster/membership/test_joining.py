"""Who belongs to a cluster: joining, certificates that end, keys that change, and strangers."""
import contextlib
import os
import random
import shutil
import socket
import struct
import threading
import time

import pytest

from certificates import expect_refused, forged
from clocks import give_clocks
from credentials_file import credentials_of, replace_credential
from harness import Cluster, check, check_time, equal_digests, free_port, wait_until
from node_process import SEED, judge_memory, noise, rests, rss_kib, serves
from node_reports import metric
from peer import connect, frame, hello, tls_context

DAY_S = 24 * 3600
SMALL = ("--reserve", "1MiB")
POINTS = 20  # writes from its identity on, after which a newcomer has not been let in yet
JOIN, FORWARD, GOSSIP, TRUST_ASK, TRUST = 5, 17, 28, 29, 30  # types of frames


def log_of(node):
    with open(node.log_path, encoding="utf-8") as log:
        return log.read()


def bad_tokens(cluster, member, newcomer):
    """Each is refused for what it is, and leaves a node that a good one lets in."""
    token = cluster.entrance(member)
    middle = len(token) // 2
    changed = token[:middle] + ("a" if token[middle] != "a" else "b") + token[middle + 1:]
    expect_refused(newcomer, changed, 2, "incomplete")
    expect_refused(newcomer, member.address, 2, "join token")
    code, listed = cluster.cli_json(member, "cluster", "invites")
    check(code == 0 and listed["invites"], f"invitations: {listed}")
    for invite in listed["invites"]:
        code, out, err = cluster.cli(member, "cluster", "revoke", invite["invite_id"])
        check(code == 0, f"revoke: exit {code}: {out}{err}")
    expect_refused(newcomer, token, 3, "revoked")


def case_join():
    """M4: tokens that are changed, revoked, expired, used up, another cluster's; and good ones."""
    with Cluster(3, options=SMALL, ready=False) as cluster:
        clocks = give_clocks(cluster)
        first, second, third = cluster.nodes
        cluster.found()
        bad_tokens(cluster, first, second)
        token = cluster.entrance(first, ttl="1m")
        clocks[0].set(3600)
        expect_refused(second, token, 3, "expired")
        clocks[0].set(0)

        token = cluster.entrance(first)
        clocks[1].set(-int(time.time()))  # nobody has ever set it
        second.start(join=token)
        wait_until(lambda: "event=invited" in log_of(first), "it is let in")
        second.kill()  # whether it has heard or not: it is the same node when it comes again
        second.start(join=token)
        cluster.wait_ready([second])
        clocks[1].set(0)
        invited = log_of(first).count("event=invited")
        expect_refused(third, token, 3, "used up")
        check(log_of(first).count("event=invited") == invited, "it cost the log nothing")
        second.stop()
        second.start(join=token)  # a member already
        cluster.wait_ready([second])
        check("member_already" in log_of(second), f"says so: {second.tail()}")

        path = os.path.join(cluster.folder, "token")
        third.start(join=None)  # its file comes later
        third.kill()
        cluster.options += ["--join-file", path]
        third.start()
        wait_until(lambda: "join_file_awaited" in log_of(third), "it waits for its file")
        with open(f"{path}.new", "w", encoding="ascii") as file:
            file.write(cluster.entrance(first) + "\n")
        os.symlink(f"{path}.new", path)  # as Kubernetes mounts secrets
        cluster.wait_ready()
        wait_until(lambda: cluster.count_voters() == 3, "three voters")
        os.unlink(path)
        invited_by_wrong_clock(cluster, clocks[2], third)
        foreign_directory(cluster)
        cluster.digests()
    return "three members, nobody else"


def case_one_birth():
    """M4: nodes that can't reach the one that invited them never become a cluster of their own."""
    with Cluster(3, options=SMALL, ready=False) as cluster:
        founder, *half = cluster.nodes
        cluster.found()
        entrance = cluster.entrance(founder, uses=len(half))
        founder.kill()
        for node in half:
            node.start(join=entrance)
        for node in half:
            wait_until(node.status, f"node {node.number} answers")
            code, out, err = cluster.cli(node, "cluster", "init")
            check(code == 3 and "told to join" in err and "version" not in err,
                  f"init: exit {code}: {out}{err}")
            check(node.status()["role"] == "none", f"in no cluster: {node.status()}")
            wait_until(lambda node=node: "join_unanswered" in log_of(node), "it says where it asks")
            check(founder.address in log_of(node), f"there: {node.tail()}")
            code, out, err = cluster.cli(node, "doctor")
            check(code == 1 and "no cluster member answers" in out, f"{code}: {out}{err}")
            check("problem certificate" not in out, f"doctor: {out}")
        cluster.restart(founder)
        cluster.wait_ready()
        wait_until(lambda: cluster.count_voters() == 3, "three voters")
        check(len({node.status()["cluster_id"] for node in cluster.nodes}) == 1, "one cluster")
    return "refused twice, then one cluster of three"


def invited_by_wrong_clock(cluster, clock, node):
    """Its tokens are good for as long as it says, and those of others stay."""
    def ends():
        code, listed = cluster.cli_json(node, "cluster", "invites")
        check(code == 0, f"invitations: {listed}")
        return {invite["invite_id"]: invite["until_s"] for invite in listed["invites"]}
    for days in (365, -365):
        clock.set(days * DAY_S)
        before = ends()
        cluster.entrance(node, ttl="30m")
        after = ends()
        new = [until_s - time.time() for name, until_s in after.items() if name not in before]
        check(before and before.keys() < after.keys(), f"forgotten: {before}, then {after}")
        check(len(new) == 1 and 1500 < new[0] < 1900, f"ends in {new} s")
    clock.set(0)


def killed_joining(cluster, newcomer, point):
    """One joining that is killed there. True when the node was ready before."""
    entrance = cluster.entrance(cluster.nodes[0])
    newcomer.port = free_port()  # where nobody looks for one that was there before
    newcomer.start(join=entrance, traps={"TRAP_FROM": "identity.new",
                                         "TRAP_FAULT": f"kill@{point}"})
    wait_until(lambda: newcomer.process.poll() is not None or newcomer.is_ready(), "it ends")
    lived = newcomer.process.poll() is None
    newcomer.kill()
    newcomer.start()  # a member needs no token, and who is none has to be given it again
    if not wait_until(newcomer.status, "it answers")["cluster_id"]:
        newcomer.kill()
        newcomer.start(join=entrance)
    wait_until(newcomer.is_ready, f"it is let in after point {point}")
    newcomer.kill()
    shutil.rmtree(newcomer.data)
    return lived


def case_join_killed():
    """Killed at each write from its identity on, a newcomer is a member or can ask again."""
    with Cluster(2, options=SMALL, ready=False) as cluster:
        founder, newcomer = cluster.nodes
        cluster.found()
        for words in (("voters", "1"), ("standbys", "0")):  # so that no newcomer is missed
            code, out, err = cluster.cli(founder, "cluster", "set", *words)
            check(code == 0, f"cluster set: exit {code}: {out}{err}")
        for point in range(1, POINTS + 1):
            check(not killed_joining(cluster, newcomer, point), f"it outlived point {point}")
    return f"killed at each of {POINTS} points"


def foreign_directory(cluster):
    """A member of one cluster is told to join another one: neither changes."""
    with Cluster(1, options=SMALL) as other:
        stranger = other.nodes[0]
        stranger.stop()
        expect_refused(stranger, cluster.entrance(cluster.nodes[0]), 3, "belongs to cluster")
        stranger.start()
        other.wait_ready()


class Load:
    """Takes one lease after the other, by a node that is not touched."""

    def __init__(self, node):
        self.node = node
        self.count = 0
        self.failed = []
        self.is_over = threading.Event()
        self.thread = threading.Thread(target=self._run)

    def _run(self):
        with self.node.api() as api:
            while not self.is_over.is_set():
                outcome = api.take(f"box-{self.count}", owner="a", ttl_ms=60000)
                if outcome.get("outcome") != "GRANTED":
                    self.failed.append(outcome)
                self.count += 1

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.is_over.set()
        self.thread.join()


def expect_new_certificates(cluster):
    """The metric that says when they end: in a month, give or take an hour."""
    for node in cluster.nodes:
        left_s = metric(node, "certificate_left_seconds")
        check(abs(left_s - 30 * DAY_S) < 3600, f"node {node.number}: {left_s} s left")


@pytest.mark.timeout(180)
def case_certificates():
    """X6: certificates renew under load without a broken link; who was away too long comes back."""
    with Cluster(4, options=SMALL, ready=False) as cluster:
        clocks = give_clocks(cluster)
        *voters, fourth = cluster.nodes
        cluster.start(voters)
        code, out, err = cluster.cli(voters[0], "cluster", "set", "standbys", "0")
        check(code == 0, f"cluster set: exit {code}: {out}{err}")
        fourth.start(join=cluster.entrance(voters[0]))
        cluster.wait_ready()
        wait_until(lambda: fourth.status()["role"] == "spare", "the fourth is a spare")
        check("authority-key" not in credentials_of(fourth), "which can't sign, but asks")
        expect_new_certificates(cluster)
        with Load(cluster.leader()) as load:
            for clock in clocks:
                clock.set(21 * DAY_S)
            for node in cluster.nodes:  # once it has heard that it is later for most others, too
                wait_until(lambda node=node: "event=certificate_renewed" in log_of(node),
                           f"node {node.number} has another certificate", deadline_s=90)
        expect_new_certificates(cluster)
        check(load.count > 0 and not load.failed, f"{load.count} taken: {load.failed[:3]}")
        for node in cluster.nodes:
            check("event=link_down" not in log_of(node), f"a link broke: {node.tail()}")
        for clock in clocks:  # the first certificates ended days ago
            clock.set(35 * DAY_S)
        for node in (fourth, cluster.followers()[0]):
            check(node.stop() == 0, "stops")
            cluster.restart(node)
        away = next(node for node in cluster.followers() if node is not fourth)
        check(away.stop() == 0, "stops")
        for clock in clocks:
            clock.set(90 * DAY_S)
        cluster.restart(away)
        equal_digests([node for node in cluster.nodes if node.status()["role"] == "voter"])
    return f"{load.count} leases taken meanwhile, no link lost"


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=10)
def case_wrong_clock(rounds):
    """T3: a node whose wall clock is wrong by years finds the others again, and they it."""
    took_s = []
    with Cluster(3, options=SMALL, ready=False) as cluster:
        clocks = give_clocks(cluster)
        cluster.start()
        for _ in range(rounds):
            for days in (365, -365, 0):
                node = random.choice(cluster.nodes)
                clock = clocks[node.number - 1]
                clock.set(days * DAY_S)
                for _ in range(2):  # it was right when the last life began, then wrong from there
                    node.kill()
                    began_s = time.monotonic()
                    cluster.restart(node)
                    took_s.append(time.monotonic() - began_s)
                clock.set(0)
                check("event=certificate_renewed" not in log_of(node), f"no reason: {node.tail()}")
                node.kill()
                cluster.restart(node)
    check_time(max(took_s) < 10.0, f"ready after {max(took_s):.1f} s")
    return f"{len(took_s)} starts with a wrong clock, ready after {max(took_s):.1f} s"


ALONE_S = 4  # longer than a node that has just started looks at no times


@pytest.mark.rounds(1, long=5)
def case_unset_clock(rounds):
    """T3: neither a newcomer nor a member whose clock was never set minds to be the first."""
    for _ in range(rounds):
        with Cluster(2, options=SMALL, ready=False) as cluster:
            clocks = give_clocks(cluster)
            first, second = cluster.nodes
            cluster.found()
            token = cluster.entrance(first)
            clocks[1].set(-int(time.time()))
            for options in ({"join": token}, {}):
                first.kill()
                second.start(**options)
                time.sleep(ALONE_S)
                cluster.restart(first)
                cluster.wait_ready([second])
                check("event=certificate_renewed" not in log_of(second), f"why: {second.tail()}")
                second.kill()
    return f"{2 * rounds} starts"


@pytest.mark.time_bound
def case_four_commands():
    """From nothing to three voters: start, init, invite, join; under 10 s."""
    with Cluster(3, ready=False) as cluster:
        began_s = time.monotonic()
        cluster.start()
        code, out, err = cluster.cli(cluster.nodes[1], "cluster", "members")
        check(code == 0 and out.count(" voter ") == 3, f"members: exit {code}: {out}{err}")
        for node in cluster.nodes:  # two that joined may still be greeting each other
            wait_until(lambda node=node: [member["tls"] for member in members_of(node)] ==
                       [True] * 3, f"node {node.number} has mutual TLS with all")
            check(node.status()["tls"], "and says so")
        took_s = time.monotonic() - began_s
        leader = cluster.leader()
        for node in cluster.nodes:  # only who leads knows
            lags = {type(member["lag_entries"]) for member in members_of(node)}
            check(lags == {int if node is leader else str}, f"node {node.number}: {lags}")
    check_time(took_s < 10.0, f"took {took_s:.1f} s")
    return f"three voters after {took_s:.1f} s"


@pytest.mark.quick
@pytest.mark.slow
def case_key_like_text():
    """A gossip key that looks like lines of its file is read, handed on and saved as it is."""
    key = b"\n\r\n\0\xff\nkey 1\ncrc 00000000".ljust(32, b"\n")
    with Cluster(2, options=SMALL, ready=False) as cluster:
        founder, newcomer = cluster.nodes
        cluster.start([founder])
        check(founder.stop() == 0, "stops")
        replace_credential(founder, "gossip-key", key)
        cluster.restart(founder)
        newcomer.start(join=cluster.entrance(founder))
        cluster.wait_ready()
        check("authority-key" in credentials_of(founder), "what stands behind the key is found")
        check(credentials_of(newcomer)["gossip-key"] == key, "the newcomer has that very key")
    return "read, handed on, saved"


def case_leader_without_authority():
    """A leader that can't sign lets nobody in until it hears of a voter that can."""
    with Cluster(4, options=SMALL, ready=False) as cluster:
        founder, *others, newcomer = cluster.nodes
        cluster.start([founder, *others])
        entrance = cluster.entrance(founder)
        for node in cluster.up():
            check(node.stop() == 0, "stops")
        for node in others:
            replace_credential(node, "authority-key", None)
            node.start()
        cluster.wait_ready(others)
        newcomer.start(join=entrance)
        wait_until(lambda: "does not have the CA key" in log_of(newcomer), "it waits")
        cluster.restart(founder)
        cluster.wait_ready()
        check(credentials_of(cluster.leader())["authority-key"], "whoever leads can sign")
    return "in once the founder was back"


@pytest.mark.quick
@pytest.mark.slow
def case_own_authority():
    """A cluster may be founded by an authority that there is; not by one whose key is another's."""
    with Cluster(1, options=SMALL) as other:
        there = credentials_of(other.nodes[0])
    with Cluster(2, options=SMALL, ready=False) as cluster:
        paths = {}
        for name in ("key", "certificate", "authorities", "authority-key"):
            paths[name] = os.path.join(cluster.folder, name)
            with open(paths[name], "wb") as file:
                file.write(there[name])
        first, second = cluster.nodes
        first.start()
        wait_until(first.status, "node 1 answers")
        for cert, key, words in (("authorities", "key", "does not match the CA"),
                                 ("certificate", "key", "is not allowed to sign"),
                                 ("key", "authorities", "can't be read")):
            code, out, err = cluster.cli(first, "cluster", "init", "--ca-cert", paths[cert],
                                         "--ca-key", paths[key])
            check(code == 2 and "ca_cert" in err and words in err, f"exit {code}: {out}{err}")
        code, out, err = cluster.cli(first, "cluster", "init", "--ca-cert", paths["authorities"],
                                     "--ca-key", paths["authority-key"])
        check(code == 0, f"cluster init: exit {code}: {out}{err}")
        check(credentials_of(first)["authorities"] == there["authorities"], "that very one")
        second.start(join=cluster.entrance(first))
        cluster.wait_ready()
    return "refused three times, then two members"


@pytest.mark.quick
@pytest.mark.rounds(1, long=10)
@pytest.mark.slow
def case_rotated_keys(rounds):
    """G7: gossip gets another key, asked for anywhere; nobody is lost, nor who was away."""
    with Cluster(3) as cluster:
        for _ in range(rounds):
            away, *asked = cluster.followers()
            ids = {node.number: node.status()["node_id"] for node in cluster.nodes}
            version = cluster.leader().status()["trust_version"]
            away.kill()
            for node in [*asked, cluster.leader()]:
                code, out, err = cluster.cli(node, "cluster", "rotate-keys")
                check(code == 0, f"rotate-keys: exit {code}: {out}{err}")
                check(node.status()["old_keys"], "it says who was not there")
            cluster.restart(away)

            def agreed():
                seen = {node.status()["trust_version"] for node in cluster.nodes}
                return len(seen) == 1 and seen.pop() > version
            wait_until(agreed, "all have the same keys")
            for node in cluster.nodes:  # by packets, so by the new key
                wait_until(lambda node=node: {member["state"] for member in members_of(node)} ==
                           {"up"}, f"node {node.number} sees everybody up")
                downs = [line for line in log_of(node).splitlines() if "event=member_down" in line]
                check(all(ids[away.number] in line for line in downs), f"missed: {downs}")
    return f"{2 * rounds} times, one member away each time"


def members_of(node):
    with node.api() as api:
        return api.members()


def speak(node):
    """TLS with the node, of somebody who has no certificate."""
    return tls_context().wrap_socket(connect(node))


def hear(connection):
    """All that the node says until it hangs up."""
    heard = b""
    with contextlib.suppress(OSError):
        while part := connection.recv(65536):
            heard += part
    return heard


def say_all(node, cluster_id, rng):
    """Each thing that only members say, and questions with secrets that are none."""
    for phrase in (hello(cluster_id, 7), hello(bytes(16), 0), frame(TRUST_ASK, bytes(10)),
                   frame(TRUST, noise(rng, 100)), frame(FORWARD, noise(rng, 100)),
                   frame(GOSSIP, noise(rng, 100)), frame(JOIN, b""), frame(JOIN, noise(rng, 900)),
                   frame(JOIN, struct.pack("<H", 1) + noise(rng, 500)), noise(rng, 3000)):
        with speak(node) as connection:
            with contextlib.suppress(OSError):
                connection.sendall(phrase)
            heard = hear(connection)
        check(len(heard) < 500 and b"PRIVATE" not in heard and b"CERTIFICATE" not in heard,
              f"told to a stranger after {phrase[:20]}: {heard}")


def send_packets(node, rng, count):
    """Gossip of somebody without the key; returns how many answers came."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as gossip:
        for _ in range(count):
            gossip.sendto(noise(rng, rng.choice((1, 20, 60, 300, 1400))), ("127.0.0.1", node.port))
        serves(node)
        gossip.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            return len(gossip.recv(65536))
    return 0


@pytest.mark.quick
@pytest.mark.slow
def case_stranger():
    """X7: without certificate, token or key one reads and changes nothing, and costs little."""
    rng = random.Random(SEED)
    with Cluster(2, ready=False) as cluster:
        node, newcomer = cluster.nodes
        cluster.found()
        token = cluster.entrance(node)
        expect_refused(newcomer, forged(token), 3, "no such join token")
        before = members_of(node)
        cluster_id = bytes.fromhex(node.status()["cluster_id"])
        say_all(node, cluster_id, rng)
        kib = rss_kib(node.process.pid)
        idle = []
        for _ in range(300):  # through with the handshake, and silent
            with contextlib.suppress(OSError):
                idle.append(speak(node))
        check(send_packets(node, rng, 500) == 0, "a packet without the key was answered")
        judge_memory(node, rss_kib(node.process.pid) - kib, 300 * 64, "300 strangers")
        for connection in idle:
            connection.close()
        serves(node)
        rests(node)
        after = members_of(node)
        check([member["id"] for member in after] == [member["id"] for member in before],
              f"members changed: {after}")
        newcomer.start(join=token)  # nobody has used it up
        cluster.wait_ready()
    return f"{len(idle)} strangers at once, nobody came in"
