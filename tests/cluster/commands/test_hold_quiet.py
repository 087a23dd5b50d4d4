"""`tenure hold --quiet` prints nothing while all goes well, and still reports every failure."""
import os
import pty
import subprocess

import pytest

from harness import Cluster, check, wait_until
from held_commands import WAITS, Held, leave, run
from terminal import expect

# The ways to wait: at the node, in the fair queue, and under an owner name that others may share.
KINDS = [(), ("--fair",), ("--limit", "1"), ("--owner", "me"), ("--owner", "me", "--fair")]


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: "".join(kind) or "plain")
def case_quiet_hold(kind):
    """A grant, a wait and a skip are silent. A wait that runs out is not."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        words = ("k", "--quiet", *kind)
        said = run(cluster, node, *words, "--", "sh", "-c", "echo out; echo err >&2; exit 7")
        check(said == (7, "out\n", "err\n"), f"it adds to the command's output: {said}")
        with Held(cluster, node, "k", *kind, *WAITS) as holder:
            check(holder.line().startswith("in "), "the holder does not run")
            said = run(cluster, node, *words, "--wait", "0s", "--", "echo", "ran")
            check(said == (121, "", ""), f"a skip gives {said}")
            expect(run(cluster, node, *words, "--wait", "1s", "--", "echo", "ran"), 121,
                   r"\Atenure: REFUSED: the key was not free within --wait.*: k\n\Z")
            with Held(cluster, node, *words, "--", "echo", "ran") as waiter:
                wait_until(lambda: "echo" in cluster.cli(node, "describe", "k", "--why")[1],
                           "the second command waits")
                said = run(cluster, node, *words, "--wait", "0s", "--", "echo", "ran")
                check(said == (121, "", ""), f"a skip behind a waiter gives {said}")
                leave(holder)
                said = waiter.process.communicate(timeout=30)
                check(said == ("ran\n", ""), f"a grant after a wait gives {said}")


def case_quiet_hold_at_a_terminal():
    """The wait and the command each outlast the second after which a terminal gets a notice."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        cluster.cli(node, "claim", "k", "--ttl", "2s")
        ours, theirs = pty.openpty()
        code = subprocess.call(
            [cluster.program("tenure"), "hold", "k", "--quiet", "--socket", node.socket_path, "--",
             "sh", "-c", "sleep 1.2; printf ran"], stdin=theirs, stdout=theirs, stderr=theirs,
            timeout=30)
        shown = os.read(ours, 4096)
        os.close(ours)
        os.close(theirs)
        check((code, shown) == (0, b"ran"), f"exit {code}, and the terminal shows {shown}")


@pytest.mark.slow
def case_quiet_hold_with_a_background_job():
    """The upload outlasts the 5 s after which `hold` otherwise names what it waits for."""
    with Cluster(1) as cluster:
        said = run(cluster, cluster.nodes[0], "k", "--quiet", "--",
                   "sh", "-c", "(sleep 7; echo uploaded) &")
        check(said == (0, "uploaded\n", ""), f"a successful upload gives {said}")


def case_quiet_hold_reports_failures():
    with Cluster(1) as cluster:
        node = cluster.nodes[0]

        def hold(*words):
            return run(cluster, node, "--quiet", *words)

        expect(hold("k", "--", "/no/such/program"), 127, r"\Atenure: cannot run")
        expect(hold("k", "--json", "--", "true"), 122, "--json is not possible")
        expect(hold("k", "--ttl", "6s", "--", "sh", "-c", "sleep 1000 >/dev/null 2>&1 & false"), 1,
               r"\Atenure: the command has failed or was stopped, so the processes that it left")
        expect(cluster.cli(node, "access", "quota", "small", "--leases", "1"), 0, "")
        cluster.cli(node, "claim", "other", "--namespace", "small")
        expect(hold("k", "--namespace", "small", "--wait", "0s", "--", "true"), 123,
               r"\Atenure: UNAVAILABLE: .*leases_per_namespace")
        with Held(cluster, node, "k", "--quiet", *WAITS) as held:
            check(held.line().startswith("in "), "the command does not run")
            cluster.cli(node, "take", "k", "--owner", "operator")
            expect((held.process.wait(30), held.process.stderr.read()), 125,
                   r"\Atenure: LOST: .*\ntenure: cause: taken by operator\n\Z")
        node.stop()
        expect(hold("k", "--wait", "0s", "--deadline", "1s", "--", "true"), 123, "UNAVAILABLE")
