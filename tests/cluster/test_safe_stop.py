"""Waiting until a voter may stop: `status --ready --redundant --wait`, and the pods' hook."""
import contextlib
import os
import pathlib
import signal
import subprocess
import time

import pytest

from harness import check, wait_until
from test_formation import voters, wait_formed

HOOK = pathlib.Path(__file__).resolve().parents[2] / "deploy/helm/tenure/pre-stop.sh"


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


@contextlib.contextmanager
def beside(node, *command):
    """A process with the environment that it would have in the node's pod."""
    environment = {**os.environ, "PATH": f"{node.cluster.build}:{os.environ['PATH']}",
                   "TENURE_SOCKET": node.socket_path, "POD_NAME": f"n{node.number}"}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True,
                          start_new_session=True) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)


def await_waiting(node):
    """Returns when the node's hook has decided twice more to go on waiting."""
    for _ in range(2):
        wait_until(lambda: "RELEASED" in node.cluster.cli(
            node, "release", f"waiting/n{node.number}", "--owner", f"n{node.number}",
            "--namespace", "tenure.stop")[1], f"the hook of node {node.number} waits", 30)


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
        with beside(second, "bash", HOOK) as earlier:
            await_waiting(second)
            third.start()
            earlier.wait(60)
        code, _, err = cluster.cli(first, "renew", "turn", "--owner=n2", "--ttl=1h",
                                   "--namespace=tenure.stop")
        check(code == 0, f"the hook has left no lease: {err}")
        with beside(first, "bash", HOOK) as later:
            await_waiting(first)
            cluster.cli(first, "release", "turn", "--owner=n2", "--namespace=tenure.stop")
            later.wait(60)


@pytest.mark.timeout(240)
def case_hooks_allow_shutdown():
    """The last two voters can be removed while an upgrade waits for the third."""
    with without_third_voter() as cluster:
        first, second, _ = cluster.nodes
        with beside(second, "bash", HOOK) as upgrade:
            await_waiting(second)
            with beside(first, "bash", HOOK) as removal:
                removal.wait(60)
            check(upgrade.poll() is None, "both have ended while there was a quorum")
            first.kill()
            upgrade.wait(90)
