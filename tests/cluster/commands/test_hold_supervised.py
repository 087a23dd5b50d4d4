"""`hold` under a supervisor: how it is started, what it is sent, a node that is not up yet."""
import contextlib
import os
import select
import signal
import subprocess
import sys
import time

import pytest

from harness import Cluster, Skip, check, wait_until
from held_commands import PASSED, REPORTING, Held, inherited


@pytest.mark.quick
@pytest.mark.slow
def case_hold_signals():
    """Each signal reaches the command alone, however `hold` was started."""
    with Cluster(1) as cluster:
        check_passed_on(cluster, PASSED)
        check_passed_on(cluster, PASSED, blocked=signal.valid_signals())
        check_passed_on(cluster, (signal.SIGUSR1, signal.SIGHUP),
                        ignored=(signal.SIGUSR1, signal.SIGHUP, signal.SIGCHLD))
        check_while_waiting(cluster)
        check_closed_descriptors(cluster)
    return f"{len(PASSED)} signals"


def check_passed_on(cluster, numbers, **how):
    with inherited(**how):
        held = Held(cluster, cluster.nodes[0], "k", "--", sys.executable, "-c", REPORTING,
                    *(str(int(number)) for number in numbers))
    with held:
        check(held.line() == "ready 0", f"{list(how)}: it runs with no signal blocked")
        for number in numbers:
            held.process.send_signal(number)
            wait_until(lambda: held.process.poll() is not None or has_output(held),
                       f"{list(how)}: signal {number} arrives", 10.0)
            check(held.process.poll() in (None, 0), f"signal {number} has killed `hold`")
            said = held.line()
            check(said == str(int(number)), f"{list(how)}: signal {number}: {said!r}")
        check(held.line() == "child None", "the command's child got none of them")
        check(held.process.wait() == 0, f"exit {held.process.returncode}")


def has_output(held):
    return bool(select.select([held.process.stdout], [], [], 0)[0])


def check_while_waiting(cluster):
    """A signal that asks the command for something ends neither the wait nor the command."""
    node = cluster.nodes[0]
    with node.api() as api:
        api.claim("busy", owner="peer", ttl_ms=60000)
        with Held(cluster, node, "busy", "--", "sleep", "0.1") as held:
            check("HELD" in held.process.stderr.readline(), "it waits")
            held.process.send_signal(signal.SIGUSR1)
            api.one("release", "busy", owner="peer")
            check(held.process.wait() == 0, f"SIGUSR1 in the wait: exit {held.process.returncode}")


def check_closed_descriptors(cluster):
    for verb in ("hold", "teardown"):
        code = subprocess.run(
            ["sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh", cluster.program("tenure"), verb, "k",
             "--socket", cluster.nodes[0].socket_path, "--", "sh", "-c", "echo x && exit 7"],
            timeout=30, start_new_session=True, check=False).returncode
        check(code == 7, f"{verb} with closed descriptors and no terminal: exit {code}")


def case_hold_as_init():
    """As PID 1 of a container, `hold` passes signals on, and other commands end by them."""
    unshare = ["unshare", "--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if subprocess.run([*unshare, "true"], capture_output=True, check=False).returncode != 0:
        raise Skip("no PID namespace can be made here")
    with Cluster(1) as cluster:
        tenure = [*unshare, cluster.program("tenure"), "--socket", cluster.nodes[0].socket_path]
        script = "trap 'exit 7' USR1; echo ready; while :; do sleep 0.05; done"
        for words, number, code in ((["hold", "k", "--", "sh", "-c", script], signal.SIGUSR1, 7),
                                    (["hold", "k", "--", "sh", "-c", script], signal.SIGTERM, 143),
                                    (["watch", "--json"], signal.SIGTERM, 143)):
            with subprocess.Popen([*tenure, *words], stdout=subprocess.PIPE,
                                  stderr=subprocess.DEVNULL) as parent:
                try:
                    check(parent.stdout.readline(), f"{words[0]} runs")
                    with open(f"/proc/{parent.pid}/task/{parent.pid}/children",
                              encoding="ascii") as children:
                        os.kill(int(children.read()), number)
                    wait_until(lambda: parent.poll() is not None, f"{words[0]} ends", 10.0)
                    check(parent.returncode == code, f"{words[0]}: exit {parent.returncode}")
                finally:
                    parent.kill()


def case_hold_early():
    """--wait covers a node that has no socket yet, and then one that is in no cluster yet."""
    with Cluster(1, ready=False) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        hurried = ("--wait", "30s", "--deadline", "1s", "--", "true")
        early = {verb: stack.enter_context(Held(cluster, node, verb, *options, verb=verb))
                 for verb, options in (("hold", hurried), ("teardown", hurried),
                                       ("take", ("--wait", "30s")), ("claim", ("--wait", "30s")))}
        early["named"] = stack.enter_context(Held(cluster, node, "named", "--owner", "o", *hurried))
        expect_unavailable(cluster, 1500)
        node.start()
        wait_until(node.status, "the node answers")
        expect_unavailable(cluster, 700)
        ended = {name: held.process.poll() for name, held in early.items()}
        check(set(ended.values()) == {None}, f"they gave up: {ended}")
        check(cluster.cli(node, "cluster", "init")[0] == 0, "cluster init")
        ended = {name: held.process.wait(timeout=30) for name, held in early.items()}
        check(set(ended.values()) == {0}, f"once the node serves: {ended}")


def expect_unavailable(cluster, wait_ms):
    """The wait lasts as long as it should, and has an end."""
    began_s = time.monotonic()
    with Held(cluster, cluster.nodes[0], "k", "--wait", f"{wait_ms}ms", "--deadline", "500ms", "--",
              "true") as held:
        code = held.process.wait(timeout=20)
        waited_ms = (time.monotonic() - began_s) * 1000
        check(waited_ms >= wait_ms, f"it gave up after {waited_ms:.0f} of {wait_ms} ms")
        check(code in (123, 124), f"exit {code}: {held.process.stderr.read()}")


@pytest.mark.quick
@pytest.mark.slow
def case_hold_environment():
    """A `tenure` inside the command sees the same lease, also from another directory."""
    with Cluster(1) as cluster:
        node, tenure = cluster.nodes[0], os.path.abspath(cluster.program("tenure"))
        # If the socket were not handed on, the command would ask this one, where nobody listens.
        environment = {**os.environ, "TENURE_SOCKET": os.path.join(cluster.folder, "nobody")}
        for verb, state in (("hold", "own"), ("teardown", "del")):
            done = subprocess.run(
                [tenure, verb, "k", "--namespace", "jobs", "--socket", "api.sock", "--", "sh", "-c",
                 'cd / && "$0" owner "$TENURE_KEY"', tenure], cwd=node.folder, env=environment,
                capture_output=True, text=True, timeout=30, check=False)
            check(done.stdout.startswith(f"k {state} "), f"{verb}: {done.stdout!r} {done.stderr!r}")
