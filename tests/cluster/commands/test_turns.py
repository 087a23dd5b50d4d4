"""Every kind of waiter on the command line gets its turn, and nested holds do not deadlock."""
import collections
import contextlib
import signal
import subprocess
import time
import types
from concurrent.futures import ThreadPoolExecutor

import pytest

from distant_clusters import DelayingProxy
from harness import Cluster, check, check_time, wait_until
from held_commands import WAITS, Queues, leave, run


@contextlib.contextmanager
def one_node():
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        yield Queues(cluster, cluster.nodes[0], stack)


def holder_of(queues, key):
    return (queues.describe(key)["lease"] or {}).get("owner")


def start_claim(queues, key, owner):
    """Returns once the claim waits at the node."""
    claim = queues.start(key, "--owner", owner, "--wait", "50s", verb="claim")
    wait_until(lambda: owner in queues.cli("describe", key, "--why")[1], f"{owner} waits")
    return claim


@pytest.mark.quick
def case_claims_and_tickets_in_order():
    """A ticket keeps its rank among the claims, though each of its requests is newer than they."""
    with one_node() as queues, queues.node.api() as api:
        queues.cli("claim", "k", "--owner", "first")
        start_claim(queues, "k", "early")
        api.result("acquire", key="k", owner="ticket", ttl_ms=8000, wait_ms=1, stay=True)
        start_claim(queues, "k", "late")
        queues.start("k", "--owner", "ticket", "--wait", "50s", verb="acquire")
        wait_until(lambda: queues.describe("k")["waiters"][0]["ms_left"] > 8000, "it continues")
        for holder, successor in ("first", "early"), ("early", "ticket"), ("ticket", "late"):
            queues.cli("release", "k", "--owner", holder)
            wait_until(lambda: holder_of(queues, "k"), "the key is granted")
            check(holder_of(queues, "k") == successor, f"{successor} was overtaken")


def count_turns(queues, kinds, total):
    """Lets a contender of each kind take the key in a loop. Returns the turns of each."""
    tenure, turns = queues.cluster.program("tenure"), [0] * len(kinds)
    work = ("--", "sleep", "0.03")

    def take_turn(kind, name):
        if kind == "claim":
            code = queues.cli("claim", "k", "--owner", name, "--wait", "20s")[0]
            subprocess.run(work[1:], check=True)
            return code or queues.cli("release", "k", "--owner", name)[0]
        arguments = {"hold": ("k",), "named": ("k", "--owner", name),
                     "namesake": ("k", "--owner", "same"),
                     "fair namesake": ("k", "--owner", "same", "--fair"),
                     "nested": (name, "--", tenure, "hold", "k")}[kind]
        return run(queues.cluster, queues.node, *arguments, *work)[0]

    def contend(number):
        while sum(turns) < total:
            code = take_turn(kinds[number], f"contender-{number}")
            check(code == 0, f"{kinds[number]} exited with {code}")
            turns[number] += 1

    with ThreadPoolExecutor(len(kinds)) as threads:
        list(threads.map(contend, range(len(kinds))))
    return turns


@pytest.mark.rounds(40, long=400)
def case_command_shares(rounds):
    """Four contenders each get at least half of their share."""
    shares = {}
    with one_node() as queues:
        for kinds in (("hold", "claim", "named", "nested"), ("hold", "hold", "named", "nested"),
                      ("claim", "claim", "hold", "named")):
            turns = shares[kinds] = count_turns(queues, kinds, rounds)
            check(min(turns) >= sum(turns) / 8, f"{kinds} got {turns}")
    return shares


@pytest.mark.rounds(40, long=400)
@pytest.mark.parametrize("remote", [False, True])
def case_namesake_shares(rounds, remote):
    """Four contenders with one owner each get at least three quarters of their share."""
    with Cluster(1, with_api=True) as cluster, contextlib.ExitStack() as stack:
        node = types.SimpleNamespace(socket_path=cluster.url()) if remote else cluster.nodes[0]
        kinds = ("namesake", "namesake", "namesake", "fair namesake")
        turns = count_turns(Queues(cluster, node, stack), kinds, rounds)
    check(min(turns) >= sum(turns) * 3 // 16, f"they got {turns}")
    return turns


@pytest.mark.rounds(60, long=400)
@pytest.mark.parametrize(("rivals", "round_trip_ms", "share"),
                         [(0, 0, 0.1), (1, 0, 0.1), (0, 30, 0.01)])
def case_namesakes_at_two_nodes(rounds, rivals, round_trip_ms, share):
    """Two loops at the leader do not keep out a loop of their owner at a follower. With a rival
    between their turns, they wait with a ticket."""
    turns = []

    def contend(node, owner):
        while len(turns) < rounds:
            ended = run(cluster, node, "k", "--owner", owner, "--", "sleep", "0.05")
            check(ended[0] == 0, ended)
            if owner == "same":
                turns.append(node)

    with Cluster(3, ready=False) as cluster, ThreadPoolExecutor(4) as threads:
        for node in cluster.nodes:
            node.proxy = DelayingProxy(node.port, cluster.source_of)
        cluster.start()
        cluster.wait_ready()
        for node in cluster.nodes:
            node.proxy.delay_s = round_trip_ms / 2000
        leader, follower = cluster.leader(), cluster.followers()[0]
        list(threads.map(contend, (follower, leader, leader, leader),
                         ["same"] * 3 + ["rival"] * rivals))
    won = turns[2:rounds].count(follower)  # the loops neither begin nor end together
    check(won >= rounds * share, f"the follower got {won} turns")
    return won


def enter_outer(queues, outer, inner):
    """Returns a hold whose command starts the `inner` hold when it has read a line."""
    held = queues.start(*outer, "--", "sh", "-c", 'echo in; read -r _; exec "$@"', "sh",
                        queues.cluster.program("tenure"), "hold", *inner, "--", "true")
    check(held.line() == "in", f"{outer} did not run")
    return held


def start_inner(outer):
    outer.process.stdin.write("\n")
    outer.process.stdin.flush()


@pytest.mark.quick
@pytest.mark.slow
def case_nested_holds_pass():
    """An inner hold that has a ticket still passes a rival that waits for the outer one."""
    with one_node() as queues:
        for outer, permit in (("a",), "a=exclusive"), (("disk", "--limit", "1"), "disk=1"):
            third, held = queues.enter("k"), enter_outer(queues, outer, ("k",))
            rival = queues.queue("k", "--permit", permit)
            start_inner(held)
            wait_until(lambda: queues.describe("k")["waiting"] == 2, "the inner hold queues")
            leave(third)
            check(held.process.wait(20) == 0, f"the hold under {outer} failed")
            check(rival.line().startswith("in "), "the rival did not run")
            leave(rival)
            queues.check_empty("k")


@pytest.mark.quick
@pytest.mark.slow
def case_nested_readers_pass():
    """A named writer gives up its ticket when readers come in, since they may read again."""
    with one_node() as queues:
        third = queues.enter("k")
        reads_again = ("--", "sh", "-c", 'read -r _; exec "$@"', "sh",
                       queues.cluster.program("tenure"), "hold", "k", "--shared", "--", "true")
        reader = queues.queue("k", "--shared", command=reads_again)
        writer = queues.queue("k", "--owner", "writer")
        leave(third)
        leave(reader)
        check(writer.line().startswith("in "), "the writer did not run")
        leave(writer)


@pytest.mark.quick
@pytest.mark.slow
def case_try_after_killed_namesake():
    with one_node() as queues:
        same = ("--owner", "same", "--ttl", "2s")
        holder, waiter = queues.enter("k"), queues.queue("k", *same)
        waiter.process.kill()
        wait_until(lambda: queues.describe("k")["waiting"] == 0, "the ticket is withdrawn")
        leave(holder)
        ended = run(queues.cluster, queues.node, "k", *same, "--wait", "0s", "--", "echo", "ran")
        check(ended[:2] == (0, "ran\n"), f"a free key was skipped: {ended}")


@pytest.mark.quick
@pytest.mark.slow
def case_wait_after_killed_namesake():
    with one_node() as queues:
        holder = queues.enter("k")
        queues.queue("k", "--owner", "same").process.kill()
        second = queues.start("k", "--owner", "same", "--wait", "2s", *WAITS)
        check("HELD" in second.process.stderr.readline(), "no refusal")
        leave(holder)
        check(second.line().startswith("in "), "a free key was skipped")
        leave(second)


@pytest.mark.quick
@pytest.mark.slow
def case_silent_remote_waiter():
    """The node does not keep the ticket of a host that has gone silent, as in a power cut."""
    with Cluster(1, with_api=True) as cluster, contextlib.ExitStack() as stack:
        queues = Queues(cluster, types.SimpleNamespace(socket_path=cluster.url()), stack)
        queues.cli("claim", "k", "--owner", "holder", "--ttl", "5m")
        queues.queue("k", "--ttl", "2s").process.send_signal(signal.SIGSTOP)
        wait_until(lambda: queues.describe("k")["waiting"] == 0, "the ticket expires", 15)


@pytest.mark.quick
@pytest.mark.slow
def case_full_queue_waits():
    with one_node() as queues:
        said = queues.cli("cluster", "set", "tickets_per_key_max", "1")
        check(said[0] == 0, said)
        holder, first = queues.enter("k"), queues.queue("k")
        second = queues.start("k", *WAITS)
        check("HELD" in second.process.stderr.readline(), "no refusal")
        third = queues.start("k", "--wait", "1m", verb="acquire")
        with contextlib.suppress(subprocess.TimeoutExpired):
            check(False, f"acquire exited with {third.process.wait(1.5)}")
        third.process.kill()
        for held, successor in (holder, first), (first, second):
            leave(held)
            check(successor.line().startswith("in "), "a waiter gave up")
        leave(second)


def start_crowd(queues, address, count):
    """Starts a C program in which `count` threads wait for `k`. Returns once the first queue."""
    crowd = queues.stack.enter_context(subprocess.Popen(
        [queues.cluster.program("crowd_driver"), address],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    queues.stack.callback(crowd.kill)
    crowd.stdin.writelines(f"call thread-{number} k\n" for number in range(count))
    crowd.stdin.flush()
    wait_until(lambda: queues.describe("k")["waiting"] >= 16, "the first threads queue")
    return crowd


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.rounds(200, long=2000)
def case_crowd_of_threads(rounds):
    """Only the first of a C client's waiting threads have tickets, and all get the key."""
    with one_node() as queues:
        queues.cli("claim", "k", "--owner", "holder", "--ttl", "5m")
        began = queues.node.status()["applied_index"]
        crowd = start_crowd(queues, queues.node.socket_path, rounds)
        with contextlib.suppress(subprocess.TimeoutExpired):
            crowd.wait(0.5)
        tickets = queues.describe("k")["waiting"]
        check(tickets == 16, f"{tickets} threads have tickets")
        queues.cli("release", "k", "--owner", "holder")
        said = collections.Counter()
        while said["out"] < rounds:
            said[crowd.stdout.readline().split()[0]] += 1
        check(said["in"] == rounds and not said["error"], f"the threads said {said}")
        entries = queues.node.status()["applied_index"] - began
        check(entries <= 5 * rounds, f"{entries} log entries for {rounds} holds")
        queues.check_empty("k")
        return entries


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.time_bound
def case_killed_crowd_of_threads():
    """A process that a signal ends leaves no ticket, at the socket or at the network port."""
    took_s = []
    with Cluster(1, with_api=True) as cluster, contextlib.ExitStack() as stack:
        queues = Queues(cluster, cluster.nodes[0], stack)
        queues.cli("claim", "k", "--owner", "holder", "--ttl", "5m")
        for address in queues.node.socket_path, cluster.url():
            for number in signal.SIGTERM, signal.SIGKILL:
                crowd = start_crowd(queues, address, 100)
                crowd.send_signal(number)
                began_s = time.monotonic()
                # A ticket that was left to expire would stay for 5 s or more.
                wait_until(lambda: queues.describe("k")["waiting"] == 0, "the tickets go", 4)
                took_s.append(round(time.monotonic() - began_s, 2))
    check_time(max(took_s) < 1, f"the tickets stayed for {took_s} s")
    return took_s
