"""The key is held until every process of the job has ended."""
import os
import signal
import subprocess

import pytest

from harness import Cluster, check, wait_until
from held_commands import SLEEPER, Held, check_next_holder_is_alone, hold, name_of, process_of, run
from terminal import Typist

# Outlasts the sixth of a TTL of 2 s that a stopped job gets.
UPLOAD = "sh -c 'sleep 0.7; \"$0\" owner k --json' \"$0\""
LEFT = {"group": f"{SLEEPER} &", "stray": f"timeout 100 {SLEEPER} &"}


def await_script(held: Held) -> None:
    wait_until(lambda: "bash" not in map(name_of, held.children()), "the script ends")


@pytest.mark.parametrize("verb, form", [
    ("hold", "echo dump | tee >({} >&2) >/dev/null"), ("hold", "{} >&2 &"),
    ("hold", "set -m; {} >&2 &"), ("hold", "env -i $(env | grep ^TENURE_S) timeout 9 {} >&2 &"),
    ("teardown", "timeout 9 {} >&2 &")])
def case_job_finishes_under_the_key(verb: str, form: str) -> None:
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        code, _, err = run(cluster, cluster.nodes[0], "k", "--ttl", "2s", "--owner", "job", "--",
                           "bash", "-c", form.format(UPLOAD), cluster.program("tenure"), verb=verb)
        check(code == 0 and '"job"' in err, f"exit {code}: {err}")
        check(api.owner_of("k") is None, "the key was not released")


def case_job_finishes_beside_an_earlier_child() -> None:
    """`hold` inherits the process that reads its log, and must not wait for that one."""
    script = 'exec "$0" hold --socket "$1" k --owner job -- bash -c "$2" "$0" 2> >(cat)'
    with Cluster(1) as cluster:
        done = subprocess.run(["bash", "-c", script, cluster.program("tenure"),
                               cluster.nodes[0].socket_path, f"timeout 9 {UPLOAD} & sleep 0.1"],
                              capture_output=True, text=True, timeout=30, check=False)
        check(done.returncode == 0 and '"job"' in done.stdout, f"{done}")


def case_job_is_named() -> None:
    with Cluster(1) as cluster, hold(cluster, LEFT["group"]) as held, \
            process_of(held.line()) as pid:
        held.process.stderr.readline()
        said = held.process.stderr.readline()
        check(f"sleep (pid {pid})" in said and "`setsid`" in said, said)
        os.kill(pid, signal.SIGTERM)
        check(held.process.wait(20) == 0, "the exit code is not the command's")


def case_job_ends_with_a_failed_script() -> None:
    with Cluster(1) as cluster, hold(cluster, f"set -e; {LEFT['stray']} read -r _") as held, \
            process_of(held.line()) as pid:
        held.process.stdin.close()
        check_next_holder_is_alone(cluster, pid)
        check(held.process.wait(20) == 1, "the exit code is not the command's")


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGQUIT])
def case_job_outlasts_a_handled_signal(number: int) -> None:
    script = ("trap 'got=1' HUP QUIT; echo ready; until [ $got ]; do sleep 0.05; done; "
              "(sleep 0.7; echo uploaded) &")
    with Cluster(1) as cluster, hold(cluster, f"ulimit -c 0; {script}") as held:
        check(held.line() == "ready", "it does not run")
        held.process.send_signal(number)
        check(held.line() == "uploaded" and held.process.wait(20) == 0, "the upload was killed")


@pytest.mark.parametrize("rest, code",
                         [("true", 0), ("sleep 9 &", 143), ("timeout 9 sleep 9 &", 143)])
def case_job_is_cut_short_after_a_handled_stop(rest: str, code: int) -> None:
    script = f"trap 'got=1' TERM; echo ready; until [ $got ]; do sleep 0.05; done; {rest}"
    with Cluster(1) as cluster, hold(cluster, script) as held:
        check(held.line() == "ready", "it does not run")
        held.process.terminate()
        check(held.process.wait(20) == code, f"exit {held.process.returncode}")


@pytest.mark.silence
@pytest.mark.parametrize("left, cause, code", [
    ("group", "SIGTERM", 143), ("stray", "SIGTERM", 143), ("group", "SIGINT", -2),
    ("group", "SIGHUP", 129), ("stray", "SIGKILL", -9), ("stray", "take", 125),
    ("group", "outage", 125)])
def case_job_is_cut_short_after_success(left: str, cause: str, code: int) -> None:
    with Cluster(1) as cluster, hold(cluster, LEFT[left]) as held, process_of(held.line()) as pid:
        node = cluster.nodes[0]
        await_script(held)
        if cause == "take":
            cluster.cli(node, "take", "k", "--owner", "peer", "--ttl", "1s")
        elif cause == "outage":
            node.pause()
            wait_until(lambda: not name_of(pid), "the job ends")
            node.resume()
        else:
            held.process.send_signal(signal.Signals[cause])
        check(held.process.wait(20) == code, f"exit {held.process.returncode}")
        check_next_holder_is_alone(cluster, pid)


@pytest.mark.parametrize("form", ["{} &", "{} & false", "set -m; {} & false"])
def case_job_excludes_a_new_session(form: str) -> None:
    """The script ends before its last process has called setsid()."""
    with Cluster(1) as cluster, hold(cluster, form.format(f"setsid {SLEEPER}"), "30s") as held, \
            process_of(held.line()) as pid:
        check(held.process.wait(20) == int("false" in form) and name_of(pid), "it was ended")


def case_job_obeys_the_terminal_after_success() -> None:
    job = "(while kill -0 $$ 2>/dev/null; do sleep 0.02; done; echo alone; exec sleep 100) &"
    with Cluster(1) as cluster, Typist({"TENURE_SOCKET": cluster.nodes[0].socket_path,
                                        "JOB": job}) as typist:
        typist.type(f'{cluster.program("tenure")} hold k --ttl 6s -- sh -c "$JOB"\n')
        typist.expect("alone")
        typist.type("\x1a")
        typist.expect("Stopped")
        typist.type("fg\n")
        typist.expect("hold k")
        typist.type("\x03")
        typist.expect("% ")
        typist.type("echo code=$?\n")
        typist.expect("code=130")
