"""When `hold` stops its job, the job's processes in other groups end too, and no other process."""
import os
import shlex
import signal
import subprocess
import sys

import pytest

from harness import Cluster, Skip, check, wait_until
from held_commands import SLEEPER, check_next_holder_is_alone, hold, name_of, process_of
from terminal import Typist

# Each of these commands prints its pid when it is ready.
DEAF = "sh -c 'trap \"\" TERM INT HUP; echo $$; exec sleep 100'"
# Counts its SIGTERMs until none has come for half a second.
COUNTER = shlex.join([sys.executable, "-c", """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
os.setpgid(0, 0)
print(os.getpid(), flush=True)
signal.sigwait([signal.SIGTERM])
count = 1
while signal.sigtimedwait([signal.SIGTERM], 0.5):
    count += 1
print("signals:", count, flush=True)
"""])
SCRIPTS = {
    "timeout": f"timeout 100 {DEAF}; true",
    "trap": f"trap 'exit 1' TERM; timeout 100 {DEAF} & wait",
    "orphan": f"(timeout 100 {DEAF} &); sleep 100",
    "job_control": f"set -m; {DEAF} & wait",
    "thread": shlex.join([sys.executable, "-c", "import subprocess, sys, threading; threading."
                          "Thread(target=subprocess.run, args=[sys.argv[1:]]).start()"])
    + f" timeout 100 {DEAF}",
}


@pytest.mark.parametrize("ending", ["exit", "quit", "quit_alone"])
def case_elect_ends_with_its_command(ending: str) -> None:
    """A process that the service leaves behind does not keep the lead, nor change the exit code."""
    left = "echo $$" if ending == "quit_alone" else "sleep 100 & echo $!"
    script = f"trap 'exit 0' QUIT; {left}; read -r _"
    with Cluster(1) as cluster, hold(cluster, script, verb="elect") as held, \
            process_of(held.line()) as pid:
        if ending == "exit":
            held.process.stdin.write("\n")
            held.process.stdin.flush()
        else:
            held.process.send_signal(signal.SIGQUIT)
        check(held.process.wait(20) == 0, f"exit {held.process.returncode}")
        check_next_holder_is_alone(cluster, pid)


@pytest.mark.parametrize("script", SCRIPTS)
def case_strays_end_after_signal(script: str) -> None:
    with Cluster(1) as cluster, hold(cluster, SCRIPTS[script]) as held, \
            process_of(held.line()) as pid:
        held.process.terminate()
        check_next_holder_is_alone(cluster, pid)


@pytest.mark.parametrize("code", [1, 124, 143])
def case_strays_end_after_failure(code: int) -> None:
    """The signal has bypassed `hold`, as from a `timeout` around the script."""
    with Cluster(1) as cluster, \
            hold(cluster, f"trap 'exit {code}' TERM; timeout 100 {SLEEPER} & wait") as held, \
            process_of(held.line()) as pid:
        os.kill(next(one for one in held.children() if name_of(one) == "bash"), signal.SIGTERM)
        check_next_holder_is_alone(cluster, pid)


@pytest.mark.silence
@pytest.mark.parametrize("fault", ["killed", "stopped", "asked_then_killed", "watchdog", "crash"])
def case_strays_end_after_fault(fault: str) -> None:
    with Cluster(1) as cluster, hold(cluster, SCRIPTS["timeout"]) as held, \
            process_of(held.line()) as pid:
        script = next(child for child in held.children() if name_of(child) == "bash")
        if fault == "asked_then_killed":
            held.process.terminate()
            wait_until(lambda: not name_of(script), "the script ends")
        victim = {"watchdog": held.guard(), "crash": script}.get(fault, held.process.pid)
        os.kill(victim, signal.SIGSTOP if fault == "stopped" else signal.SIGKILL)
        check_next_holder_is_alone(cluster, pid)


@pytest.mark.parametrize("verb", ["hold", "elect"])
def case_strays_end_after_take(verb: str) -> None:
    with Cluster(1) as cluster, cluster.nodes[0].api() as api, \
            hold(cluster, SCRIPTS["orphan"], "60s", verb) as held, process_of(held.line()) as pid:
        api.take("k", owner="peer", ttl_ms=60000)
        wait_until(lambda: not name_of(pid), "the job ends", 10.0)


@pytest.mark.silence
@pytest.mark.parametrize("cause", ["signal", "outage"])
def case_stray_may_clean_up(cause: str) -> None:
    """It gets one SIGTERM and some time, also if the script hides the signal from its exit code."""
    script = f"trap 'exit 1' TERM; {COUNTER} & wait"
    with Cluster(1) as cluster, hold(cluster, script, "6s") as held, process_of(held.line()):
        if cause == "signal":
            held.process.terminate()
        else:
            cluster.nodes[0].pause()
        wait_until(lambda: "bash" not in map(name_of, held.children()), "the script ends")
        cluster.nodes[0].resume()
        check(held.process.wait(20) == (1 if cause == "signal" else 125), "wrong exit code")
        os.set_blocking(held.process.stdout.fileno(), False)
        check(held.line() == "signals: 1", "`hold` did not wait for the stray's one SIGTERM")


@pytest.mark.parametrize("form", ["exec {}", "{}; true"])
def case_nested_hold_gets_one_signal(form: str) -> None:
    with Cluster(1) as cluster:
        inner = form.format(f"{cluster.program('tenure')} hold inner -- {COUNTER}")
        with hold(cluster, inner, "30s") as held, process_of(held.line()):
            held.process.terminate()
            check((said := held.line()) == "signals: 1", said)


def case_own_session_survives_stop() -> None:
    with Cluster(1) as cluster, hold(cluster, f"setsid {SLEEPER} & wait") as held, \
            process_of(held.line()) as pid:
        held.process.terminate()
        check(held.process.wait(20) == 143 and name_of(pid), "a process under setsid was ended")


def case_earlier_child_survives_stop() -> None:
    """`hold` adopts an orphan of a child that it had before the command. That is not the job's."""
    script = (f'exec 3<&0; (read -r _ <&3; timeout 100 {SLEEPER} &) & '
              'exec "$0" hold --socket "$1" k --ttl 2s -- bash -c "$2"')
    with Cluster(1) as cluster, subprocess.Popen(
            ["bash", "-c", script, cluster.program("tenure"), cluster.nodes[0].socket_path,
             SCRIPTS["timeout"]], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            text=True) as process:
        assert process.stdin and process.stdout
        with process_of(process.stdout.readline()) as job:
            process.stdin.close()
            with process_of(process.stdout.readline()) as other:
                process.terminate()
                check_next_holder_is_alone(cluster, job)
                check(name_of(other), "a process outside the job was ended")


def case_reused_pid_survives_stop() -> None:
    """A stray ends after `hold` has found it, and another process of the session gets its pid."""
    unshare = ["unshare", "--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc"]
    probe = [*unshare, "sh", "-c", "echo 9 >/proc/sys/kernel/ns_last_pid"]
    if subprocess.run(probe, capture_output=True, check=False).returncode != 0:
        raise Skip("no pid can be chosen here")
    job = f"trap 'echo asked' TERM; set -m; {SLEEPER} & while :; do sleep 100 & wait $!; done"
    script = """
        coproc { exec "$0" hold --socket "$1" k -- bash -c "$2"; }
        hold=$COPROC_PID
        read -r stray <&"${COPROC[0]}"; kill $hold; read -r _ <&"${COPROC[0]}"
        kill $stray; while [ -e /proc/$stray ]; do sleep 0.02; done
        sleep 0.05; echo $((stray - 1)) >/proc/sys/kernel/ns_last_pid
        sleep 100 & other=$!
        "$0" take --socket "$1" k --owner peer >&2; wait $hold
        echo $? $((other - stray)) $(cut -d' ' -f3 /proc/$other/stat)"""
    with Cluster(1) as cluster:
        done = subprocess.run([*unshare, "bash", "-c", script, cluster.program("tenure"),
                               cluster.nodes[0].socket_path, job],
                              capture_output=True, text=True, timeout=30, check=False)
        check(done.stdout.split() in (["125", "0", "S"], ["125", "0", "R"]), f"{done}")


def case_strays_end_after_ctrl_c() -> None:
    """The terminal signals the command's group, and neither `hold` nor the strays."""
    job = f"timeout 100 {DEAF} | (read -r pid; echo pid=$pid) & wait"
    with Cluster(1) as cluster, Typist({"TENURE_SOCKET": cluster.nodes[0].socket_path,
                                        "JOB": job}) as typist:
        typist.type(f'{cluster.program("tenure")} hold k --ttl 2s -- sh -c "$JOB"\n')
        typist.expect("pid=")
        with process_of(typist.seen.split()[0]) as pid:
            typist.type("\x03")
            check_next_holder_is_alone(cluster, pid)
            typist.type("echo code=$?\n")
            typist.expect("code=130")
