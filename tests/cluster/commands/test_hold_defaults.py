"""`tenure hold` without options: its order, its command's claims, and a lost first answer."""
import contextlib
import os
import socket
import subprocess
import time
from collections.abc import Iterator

import pytest

from harness import Cluster, check, wait_until
from held_commands import Queues, leave, run
from node_reports import findings


@contextlib.contextmanager
def one_node() -> Iterator[Queues]:
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        yield Queues(cluster, cluster.nodes[0], stack)


def case_hold_waits_in_order() -> None:
    """Waiters get the key in order of arrival, although the leader's hear of a release first."""
    with Cluster(3) as cluster, contextlib.ExitStack() as stack:
        near, far = (Queues(cluster, node, stack)
                     for node in (cluster.leader(), cluster.followers()[0]))
        holder = near.enter("k")
        for waiter in [far.queue("k"), near.queue("k", "--wait", "1m"), far.queue("k")]:
            leave(holder)
            check(waiter.line().startswith("in "), "the oldest waiter did not run")
            holder = waiter
        leave(holder)
        near.check_empty("k")


def case_hold_tries_ignore_the_queue() -> None:
    """A try and a named owner get a free key for which a ticket waits. A wait does not."""
    with one_node() as queues, queues.node.api() as api:
        api.claim("k", owner="peer", ttl_ms=60_000)
        api.result("acquire", key="k", owner="away", ttl_ms=60_000, wait_ms=10, stay=True)
        api.one("release", "k", owner="peer")
        for words, code in ((("--wait", "0s"), 0), (("--owner", "me", "--wait", "1s"), 0),
                            (("--wait", "100ms"), 121)):
            ended = run(queues.cluster, queues.node, "k", *words, "--", "true")
            check(ended[0] == code, f"{words}: {ended}")


def case_hold_uncontended_writes() -> None:
    with one_node() as queues, queues.node.api() as api:
        def entries() -> int:
            """Leaves out the entries that only advance the clock, since a slow run has more."""
            fields = api.result("metrics")["fields"]
            return int(fields["tenure_raft_entries_applied_total"] -
                       fields["tenure_raft_stamps_total"])

        def writes(*words: str) -> int:
            before = entries()
            check(run(queues.cluster, queues.node, "k", *words, "--", "true")[0] == 0, words)
            return entries() - before

        # The node's other entries can only add to a count.
        counts = [min(writes(*words) for _ in range(3)) for words in ((), ("--wait", "0s"))]
        check(counts[0] == counts[1] <= 3, f"a wait and a try write {counts} entries")


def script_under(queues: Queues, script: str, *words: str, verb: str = "hold") -> list[str]:
    """Returns the lines that `script` prints under the key `outer`. It calls `tenure` as `t`."""
    ended = run(queues.cluster, queues.node, "outer", *words, "--", "sh", "-c",
                f't() {{ "$0" "$@"; }}; {script}', queues.cluster.program("tenure"), verb=verb)
    return str(ended[1]).splitlines()


@pytest.mark.parametrize("verb", ["hold", "elect"])
def case_second_claim_under_hold(verb: str) -> None:
    """The cron recipe runs its job once, and the refused claims leave the lease as it was."""
    with one_node() as queues, queues.node.api() as api:
        lines = script_under(queues, """
            t claim k --ttl 1m && echo job
            t claim k --ttl 1h && echo job
            t acquire k --ttl 1h && echo job
            t hold inner -- "$0" claim k --ttl 1h && echo job
            t claim a k --namespace default --ttl 1h --json >/dev/null || t claim b k c
            """, verb=verb)
        said = [" ".join(line.split()[:2]) for line in lines]
        check(said == ["k GRANTED", "job", *["k HELD"] * 3, "b GRANTED", "k HELD", "c GRANTED"],
              lines)
        lease = api.owner_of("k")
        check(f" token={lease['token']} " in lines[0] and lease["ms_left"] <= 60_000, lease)
        lines = script_under(queues, "for i in 1 2 3 4 5 6 7 8; do "
                             "t claim race >/dev/null && echo job & done; wait", verb=verb)
        check(lines == ["job"], f"simultaneous claims ran {lines}")


def case_refused_claim_under_hold_changes_nothing() -> None:
    """Both claims find the key held by another owner, and wait."""
    with one_node() as queues, queues.node.api() as api:
        lines = script_under(queues, """
            t claim k --owner other --ttl 1500ms >/dev/null
            t claim k --ttl 1h --wait 20s & sleep 0.5
            t claim k --ttl 1m --wait 2s; wait
            """)
        lease = api.owner_of("k")
        granted = [line for line in lines if "GRANTED" in line]
        check(len(granted) == 1 and f" token={lease['token']} " in granted[0], (lines, lease))


@pytest.mark.parametrize("verb", ["claim", "acquire"])
def case_refused_claim_under_hold_shortens_nothing(verb: str) -> None:
    """A claim of two keys gets one of them between a sibling's read and its write."""
    with one_node() as queues, queues.node.api() as api:
        api.result("claim", key="a", owner="other", ttl_ms=60_000)
        script = (f'"$0" {verb} a --ttl 200ms --wait 2s & read -r _; '
                  '"$0" claim a b --ttl 1h >/dev/null; echo claimed; wait')
        held = queues.start("outer", "--", "sh", "-c", script, queues.cluster.program("tenure"))
        wait_until(lambda: "waits " in queues.cli("describe", "a", "--why")[1], "the first waits")
        held.process.stdin.write("\n")
        held.process.stdin.flush()
        check(held.line() == "claimed", "the second claim did not end")
        # `a` passes to the second claim in one step, as if that had won a race for it.
        winner = api.owner_of("b")
        identity = {"identity": winner["identity"]} if "identity" in winner else {}
        won = api.take("a", owner=winner["owner"], ttl_ms=3_600_000, **identity)
        said = held.line()
        check(said.startswith("a HELD "), f"the loser said {said}")
        lease = api.owner_of("a")
        check(lease and lease["token"] == won["token"], f"the loser has changed {won} to {lease}")


def case_nested_holds_are_no_shared_owner() -> None:
    with one_node() as queues:
        lines = script_under(queues, "for key in a a b; do "
                             "t hold $key -- sh -c 'sleep 0.2; echo ran' & done; wait")
        check(lines == ["ran"] * 3, lines)
        check("owner_shared" not in findings(queues.cluster, queues.node), "doctor has a note")


def case_claim_under_hold_beside_a_sibling_without_identity() -> None:
    """A `take` gets the key between the claim's read and its write."""
    with one_node() as queues:
        lines = script_under(queues, """
            t claim k --owner other --ttl 1h >/dev/null
            t claim k --ttl 1h --wait 20s &
            sleep 1
            t take k --ttl 1h >/dev/null; wait
            """)
        check([line.split()[1] for line in lines] == ["HELD"], lines)


def case_claims_under_hold_keep_their_owner() -> None:
    with one_node() as queues:
        for script, words, outcomes in (
                ("t claim x; t renew x; t release x; t claim x", (),
                 "GRANTED RENEWED RELEASED GRANTED"),
                ("t claim d; t claim d --destroy; t claim d", (), "GRANTED GRANTED TEARDOWN"),
                ("t claim w --ttl 300ms; t claim w --wait 20s; t claim w --wait 300ms", (),
                 "GRANTED GRANTED HELD"),
                ('t claim o; t claim o --owner "$TENURE_OWNER"', (), "GRANTED GRANTED"),
                ("t claim n; t claim n", ("--owner", "me"), "GRANTED GRANTED"),
                ("t claim outer; t claim outer --namespace b", (), "HELD GRANTED")):
            lines = script_under(queues, script, *words)
            check([line.split()[1] for line in lines] == outcomes.split(), f"{script}: {lines}")


def lose_first_answer(queues: Queues, *words: str) -> "subprocess.Popen[str]":
    """Starts a `hold`, and kills the node once it has granted the key, but before `hold` knows.
    The command's socket is a relay until then, and afterwards a link to the node's."""
    path = os.path.join(queues.cluster.folder, "relay.sock")
    with socket.create_server(path, family=socket.AF_UNIX) as listener:
        listener.settimeout(30)
        command = queues.stack.enter_context(subprocess.Popen(
            [queues.cluster.program("tenure"), "hold", "k", "--socket", path, "--ttl", "10m",
             *words, "--", "echo", "ran"], stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            text=True))
        queues.stack.callback(command.kill)
        with listener.accept()[0] as near, socket.socket(socket.AF_UNIX) as far:
            far.connect(queues.node.socket_path)
            far.sendall(near.recv(1 << 16))
            check(b"GRANTED" in far.recv(1 << 16), "the first request was not granted")
            queues.node.kill()
            os.unlink(path)
            os.symlink(queues.node.socket_path, path)
    return command


@pytest.mark.parametrize("words", [(), ("--wait", "0s"), ("--wait", "10ms")], ids=str)
def case_hold_first_answer_lost(words: tuple[str, ...]) -> None:
    with one_node() as queues:
        command = lose_first_answer(queues, "--deadline", "30s", *words)
        queues.cluster.restart(queues.node)
        said = command.communicate(timeout=60)
        check((command.returncode, said[0]) == (0, "ran\n"), f"exit {command.returncode}: {said}")
        queues.check_empty("k")


def case_hold_first_answer_lost_and_no_node() -> None:
    """The command gives up after one more deadline, and reports that the outcome is unknown."""
    with one_node() as queues:
        command = lose_first_answer(queues, "--deadline", "1s")
        said = command.communicate(timeout=30)
        check((command.returncode, said[0]) == (124, ""), f"exit {command.returncode}: {said}")


@pytest.mark.silence
def case_hold_first_claim_fails_over() -> None:
    """The leader dies with the claim in its log, and another node of the URL answers."""
    with Cluster(3, with_api=True) as cluster, contextlib.ExitStack() as stack:
        leader, followers = cluster.leader(), cluster.followers()
        url = cluster.url([leader, *followers])
        for node in followers:
            node.pause()
        command = stack.enter_context(subprocess.Popen(
            [cluster.program("tenure"), "hold", "k", "--socket", url, "--wait", "0s", "--ttl",
             "10m", "--deadline", "30s", "--", "echo", "ran"], stdout=subprocess.PIPE, text=True))
        stack.callback(command.kill)
        time.sleep(0.5)  # An earlier death only makes the case easier.
        leader.kill()
        for node in followers:
            node.resume()
        check(command.communicate(timeout=60)[0] == "ran\n", f"exit {command.returncode}")
        Queues(cluster, followers[0], stack).check_empty("k")
