"""Waiting until a voter may stop: `status --ready --redundant --wait`, and the pods' hook."""
import contextlib
import signal
import time

import pytest

from forming import voters, wait_formed
from harness import check, wait_until
from stop_hook import await_waiting, beside, hook_of


@contextlib.contextmanager
def without_third_voter():
    with voters() as cluster:
        for node in cluster.nodes:
            node.start()
        wait_formed(cluster.nodes)
        cluster.nodes[2].kill()
        wait_until(lambda: all(node.status()["voters_up"] == 2 and node.is_ready()
                               for node in cluster.up()), "the loss is noticed")
        yield cluster


@pytest.mark.silence
def case_wait_for_redundancy():
    """The wait ends when the third voter is back, also at that voter's own socket."""
    with without_third_voter() as cluster:
        first, _, third = cluster.nodes
        for option in "--redundant", "--wait=1s":
            code, _, err = cluster.cli(first, "status", option)
            check(code == 2 and "needs --ready" in err, err)
        command = ["status", "--ready", "--redundant", "--deadline=200ms"]
        with beside(first, "tenure", *command, "--wait=2m") as running, \
                beside(third, "tenure", *command, "--wait=2m") as starting:
            check(cluster.cli(first, "status", "--ready", "--wait=20s")[0] == 0, "it is ready")
            check(cluster.cli(third, *command, "--wait=300ms")[0] == 3, "no node answers")
            began = time.monotonic()
            code, status = cluster.cli_json(first, "status", "--ready", "--redundant", "--wait=1s")
            check(code == 1 and status["redundancy_left"] == 0, f"{code}: {status}")
            check(time.monotonic() - began >= 1, "it gave up early")
            first.process.send_signal(signal.SIGSTOP)
            time.sleep(2)  # A call stays without an answer.
            first.process.send_signal(signal.SIGCONT)
            check(running.poll() is None and starting.poll() is None, "a wait has ended")
            third.start()
            for process in running, starting:
                out = process.communicate(timeout=60)[0]
                check(process.returncode == 0 and out.count("redundancy_left") == 1, out)


@pytest.mark.timeout(240)
def case_hooks_take_turns():
    """A hook waits for the missing voter. Of two hooks that see redundancy, only one ends."""
    with without_third_voter() as cluster:
        first, second, third = cluster.nodes
        with hook_of(second) as earlier:
            await_waiting(earlier)
            third.start()
            earlier.wait(60)
        code, _, err = cluster.cli(first, "renew", "turn", "--owner=n2", "--ttl=1h",
                                   "--namespace=tenure.stop")
        check(code == 0, f"the hook has left no lease: {err}")
        with hook_of(first) as later:
            await_waiting(later)
            cluster.cli(first, "release", "turn", "--owner=n2", "--namespace=tenure.stop")
            later.wait(60)


def case_hook_ends_without_quorum():
    """A voter does not wait for a quorum that is lost already."""
    with without_third_voter() as cluster:
        first, second, _ = cluster.nodes
        with hook_of(second) as hook:
            await_waiting(hook)
            first.kill()
            hook.wait(90)
