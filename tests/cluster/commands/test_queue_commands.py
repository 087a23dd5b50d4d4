"""The command line with permits and queues: acquire, describe, hold in a queue, elect, leader."""
import contextlib
import json
import re
import select
import signal
import time
import types

import pytest

from harness import Cluster, check, check_time, wait_until
from held_commands import WAITS, Queues, leave, run


def check_reestablish(queues):
    """A lapsed lease comes back within its limits if the renewal names them."""
    permit, renew = ("--permit", "user/bob=1"), ("renew", "job-1", "--owner", "job-1")
    check(queues.cli("acquire", "job-2", "--owner", "job-2", "--ttl", "5m", *permit)[0] == 0, "in")
    for ttl in (), ("--ttl", "5m"):
        said = queues.cli(*renew, "--reestablish", *permit, *ttl)
        check(said[:2] == (1, "job-1 FULL blocked=user/bob used=1 limit=1 waiting=0\n"), said)
    for wrong in permit, ("job-3", "--reestablish", *permit):
        said = queues.cli(*renew, *wrong)
        check(said[0] == 2 and "--reestablish and one key" in said[2], said)
    queues.cli("release", "job-2", "--owner", "job-2")
    for word in "REESTABLISHED", "RENEWED":
        said = queues.cli(*renew, "--reestablish", *permit)
        check(said[0] == 0 and word in said[1] and queues.describe("user/bob")["used"] == 1, said)
    queues.cli("release", "job-1", "--owner", "job-1")


def check_acquire(queues):
    quota = ("--permit", "user=alice=2", "--permit", "all=2/5", "--ttl", "5m")
    codes = [queues.cli("acquire", f"box-{n}", "--owner", "a", *quota)[0] for n in range(2)]
    check(codes == [0, 0], f"within the limits: {codes}")
    said = queues.cli("acquire", "box-2", *quota, "--wait", "50ms")
    check(said[:2] == (1, "box-2 FULL blocked=user=alice used=2 limit=2 waiting=0\n"), said)
    code, reply = queues.cluster.cli_json(queues.node, "claim", "box-2", "--permit", "all=2/5")
    check((code, reply["outcomes"][0]["blocked"]) ==
          (1, {"key": "all", "used": 4, "limit": 5, "waiting": 0}), reply)
    check(queues.cli("take", "box-2", "--permit", "all=exclusive")[0] == 1, "exclusive")
    check(queues.cli("take", "box-2", "--permit", "all=7/none")[0] == 0, "without a limit")
    waiter = queues.queue("box-0", "--owner", "w", "--wait", "10m", verb="acquire", command=())
    said = queues.cli("describe", "box-0")[1]
    check(re.fullmatch(r"box-0 own token=.* owner=a held_ms=\d+ used=all holding=0 waiting=1\n"
                       r"user=alice permit weight=1\nall permit weight=2\n"
                       r"box-0 waits ticket=\d+ weight=all waited_ms=\d+ ms_left=\d+ owner=w "
                       r"blocked=box-0\n", said), said)
    queues.queue("box-9", *quota, "--wait", "10m", verb="acquire", command=())
    said = queues.cli("describe")[1]
    check(said == "all used=11 limit=5 holders=3 waiting=0\n"
                  "box-0 used=all limit=none holders=0 waiting=1\n"
                  "user=alice used=2 limit=2 holders=2 waiting=1\n", said)
    check(queues.cli("withdraw", "box-0", "--owner", "w")[:2] == (0, "1\n"), "withdraw")
    check(queues.cli("withdraw", "box-0", "--owner", "nobody")[:2] == (0, "0\n"), "no ticket")
    waiter.process.kill()
    holders = queues.describe("user=alice")["holders"]
    check([(each["key"], each["owner"], each["limit"]) for each in holders]
          == [("box-0", "a", 2), ("box-1", "a", 2)], holders)


def check_refusals(queues):
    for permit, rule in (("a", "KEY=LIMIT"), ("a=0", "1..4294967295"), ("a=-1", "1..4294967295"),
                         ("a=4294967296", "1..4294967295"), ("a=0/3", "1..4294967295"),
                         ("a=", "KEY=LIMIT"), ("a=4/3", "WEIGHT above its LIMIT, got: a=4/3"),
                         ("=3", "KEY=LIMIT"), ("k" * 600 + "=3", "1..512"),
                         ("own=3", "`tenure hold KEY --limit N`")):
        code, _, err = queues.cli("acquire", "own", "--permit", permit)
        check(code == 2 and "INVALID" in err and rule in err, f"{permit[:20]}: {code} {err}")
    nine = [f"--permit={n}=1" for n in range(9)]
    for options, rule in ((["--limit", "0"], "1..4294967295"), (["--weight", "2"], "needs --limit"),
                          (["--limit", "2", "--weight", "3"], "--weight must not be above --limit"),
                          (["--permit", "k=2"], "`tenure hold KEY --limit N`"),
                          (["--limit", "2", "--shared"], "excludes"), (nine, "at most 8"),
                          (["--shared", *nine[1:]], "at most 8"),
                          (["--shared", "--identity", "x"], "excludes")):
        ended = run(queues.cluster, queues.node, "k", *options, "--", "echo", "ran")
        check(ended[:2] == (122, "") and rule in ended[2], f"{options}: {ended}")


def check_limit(queues):
    """All have one owner name, and are counted one by one all the same."""
    limit = ("--limit", "3", "--owner", "same")
    first, second = queues.enter("jobs", *limit, "--weight", "2"), queues.enter("jobs", *limit)
    ended = run(queues.cluster, queues.node, "jobs", *limit, "--wait", "0s", "--", "echo", "ran")
    check(ended[:2] == (121, "") and "jobs FULL blocked=jobs used=3 limit=3" in ended[2], ended)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGKILL):
        waiter = queues.queue("jobs", *limit)
        waiter.process.send_signal(number)
        check(waiter.process.wait(20) in (128 + number, -number), f"exit after signal {number}")
        # A ticket that was left to expire would stay for 10 s.
        wait_until(lambda: queues.describe("jobs")["waiting"] == 0, "the ticket is withdrawn", 6)
    heavy, light = queues.queue("jobs", *limit, "--weight", "3"), queues.queue("jobs", *limit)
    leave(second)
    check(queues.describe("jobs")["waiting"] == 2, "the light one overtook the heavy one")
    leave(first)
    check(heavy.line().startswith("in "), "the heavy one")
    leave(heavy)
    check(light.line().startswith("in "), "the light one")
    check(queues.cli("purge", "--yes")[0] == 0, "purge")
    check(light.process.wait(20) == 125, "a permit outlived a purge")
    queues.check_empty("jobs")


def check_readers(queues):
    readers = [queues.enter("index", "--shared") for _ in range(2)]
    writer, late = queues.queue("index", "--fair"), queues.queue("index", "--shared")
    for reader in readers:
        check(queues.describe("index")["waiting"] == 2, "somebody came in beside the readers")
        leave(reader)
    for held in (writer, late):
        check(held.line().startswith("in "), "the next in line")
        leave(held)
    queues.check_empty("index")


def check_namesakes(queues):
    """Fair holds under one owner name exclude each other, and other names do not wait for them."""
    same = ("--fair", "--owner", "same")
    first = queues.enter("k", "--fair", "--owner", "first")
    second, other = queues.queue("k", *same), queues.queue("k", "--fair", "--owner", "other")
    third = queues.start("k", *same, *WAITS)
    check("HELD holder=first" in third.process.stderr.readline(), "the third one's refusal")
    check([each["owner"] for each in queues.describe("k")["waiters"]] == ["same", "other"], "queue")
    for held, successor in ((first, second), (second, other), (other, third)):
        leave(held)
        token = int(successor.line().split()[1])
        check(queues.describe("k")["lease"]["token"] == token, "two were granted the key")
    leave(third)
    queues.check_empty("k")


def check_election(queues):
    check(queues.cli("leader", "boss")[:2] == (1, "boss none\n"), "no leader")
    for code, command in ((0, "true"), (1, "false"), (127, "/no/such"), (126, "/etc/passwd")):
        ended = run(queues.cluster, queues.node, "boss", "--", command, verb="elect")
        check(ended[0] == code and ended[2].count("GRANTED") == 1, f"elect {command}: {ended}")
        queues.check_empty("boss")
    follower = queues.start("boss", "--follow", "--json", verb="leader")

    def await_leader(meta):
        while (json.loads(follower.line())["leader"] or {}).get("meta") != meta:
            pass

    await_leader(None)
    first = queues.enter("boss", "--meta", "one", "--owner", "n1", verb="elect")
    await_leader("one")
    lingers = ("--", "sh", "-c", "trap 'echo asked; read -r _; exit 9' TERM; echo in; "
                                 "while :; do sleep 0.05; done")
    second = queues.queue("boss", "--meta", "two", verb="elect", command=lingers)
    queues.cli("take", "boss", "--owner", "preferred", "--meta", "taken")
    wait_until(lambda: queues.describe("boss")["waiting"] == 2, "the deposed one campaigns again")
    queues.cli("release", "boss", "--owner", "preferred")
    check(second.line() == "in", "the second candidate")
    await_leader("two")
    second.process.terminate()
    check(second.line() == "asked", "SIGTERM reaches the command")
    check(queues.cli("leader", "boss")[1].endswith(" meta=two\n"), "released before the end")
    began_s = time.monotonic()
    second.process.stdin.close()
    check(second.process.wait(20) == 9, "the command's exit code")
    check(first.line().startswith("in "), "the first one's second term")
    check_time(time.monotonic() - began_s < 0.5, "a slow succession")
    leave(first)
    await_leader(None)
    queues.check_empty("boss")


def check_outage(queues):
    """A candidate whose node has died says so once, and campaigns on when the node is back."""
    queues.cli("claim", "chief", "--owner", "other", "--ttl", "10m")
    candidate = queues.queue("chief", verb="elect")
    errors = candidate.process.stderr
    check("HELD holder=other" in errors.readline(), "the refusal")
    queues.node.kill()
    check(select.select([errors], [], [], 20)[0], "the candidate is silent")
    check("still waiting for the key after an error: " in errors.readline(), "the warning")
    queues.cluster.restart(queues.node)
    queues.cli("release", "chief", "--owner", "other")
    check(candidate.line().startswith("in "), "the candidate did not lead")
    leave(candidate)


def play_checks(cluster, node):
    for play in (check_acquire, check_refusals, check_limit, check_readers, check_namesakes,
                 check_election, check_reestablish):
        with contextlib.ExitStack() as stack:
            play(Queues(cluster, node, stack))


@pytest.mark.quick
@pytest.mark.time_bound
@pytest.mark.slow
def case_queue_commands():
    with Cluster(1) as cluster:
        play_checks(cluster, cluster.nodes[0])
        with contextlib.ExitStack() as stack:
            check_outage(Queues(cluster, cluster.nodes[0], stack))


@pytest.mark.time_bound
def case_queue_remote():
    """The same through the network port."""
    with Cluster(1, with_api=True) as cluster:
        play_checks(cluster, types.SimpleNamespace(socket_path=cluster.url()))
