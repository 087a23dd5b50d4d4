"""`tenure run`: a command with its own node, from the checks before its start to a joint stop."""
import contextlib
import os
import re
import select
import shlex
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

from disk_faults import slow_disks
from ephemeral_nodes import Sidecar, invite
from harness import Cluster, Skip, check_time, free_port, wait_until
from held_commands import PASSED, REPORTING, inherited
from run_command import Run, run_line, shell
from terminal import Typist

# After SIGTERM it needs $1 seconds, and then a quorum to tear its sandbox down.
GATEWAY = """
trap 'echo stopping; sleep $1; exec tenure teardown box-$$ --wait 5s -- echo torn down' TERM
cd / && tenure status --ready >/dev/null || exit 99
sleep 1000 &
echo started $$ $!
wait
"""
# Shuts down when its standard input ends.
PATIENT = "trap 'echo stopping; cat; exit 7' TERM; sleep 1000 & echo started $$ $!; wait"
DEAF_WORKER = "(trap '' TERM; echo started; exec sleep 1000) & wait"
# Holds a lease. After SIGTERM it needs argv[1] seconds, and then that lease and a quorum.
HOLDER = """
import os, signal, subprocess, sys, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
key = f"box-{os.getpid()}"
subprocess.run(["tenure", "take", key, "--owner", key, "--ttl", "1m"], check=True)
print("started", os.getpid(), flush=True)
signal.sigwait([signal.SIGTERM])
time.sleep(float(sys.argv[1]))
for words in (["renew", key], ["teardown", key, "--", "echo", "torn down"]):
    subprocess.run(["tenure", "--owner", key, "--deadline", "10s", *words], check=True)
"""
# Like gunicorn, it handles the signals of job control, and its worker uses the terminal.
DEBUGGED = """
import os, signal
for number in (signal.SIGTTIN, signal.SIGTTOU):
    signal.signal(number, lambda *_: os.write(2, b"job " b"control\\n"))
signal.signal(signal.SIGINT, lambda *_: os.write(2, b"inter" b"rupted\\n"))
if os.fork() == 0:
    for number in (signal.SIGTTIN, signal.SIGTTOU):
        signal.signal(number, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    breakpoint()
    os._exit(0)
os.wait()
"""


@contextlib.contextmanager
def stopped_node():
    """The only member of a cluster."""
    with Cluster(1) as cluster:
        cluster.nodes[0].stop()
        yield cluster.nodes[0]


@contextlib.contextmanager
def fleet(*commands, start=Run, **how):
    """Three gateways that form a cluster by their options alone."""
    with Cluster(3, ready=False) as cluster:
        secret = f"{cluster.folder}/secret"
        assert tenure(cluster, "cluster", "secret", secret).returncode == 0
        cluster.options += ["--bootstrap-expect", "3", "--bootstrap-secret-file", secret,
                            "--join", ",".join(node.address for node in cluster.nodes)]
        runs = [start(node, command, **how) for node, command in zip(cluster.nodes, commands)]
        for run in runs:
            run.prints("started")
            wait_until(lambda: run.node.status()["ready_voter"], "the node votes")
        yield runs


def tenure(cluster, *words, **how):
    return subprocess.run([cluster.program("tenure"), *words], cwd=cluster.folder, text=True,
                          capture_output=True, timeout=60, check=False, **how)


def proc_status(pid, name):
    with contextlib.suppress(OSError):
        return re.search(f"^{name}:\\s+(\\S+)", Path(f"/proc/{pid}/status").read_text(), re.M)[1]
    return None


def is_gone(pid):
    return proc_status(pid, "State") in (None, "Z")


def children(pid):
    return [int(word) for word in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def await_announcement(node):
    wait_until(lambda: node.cluster.cli(node, "list", "--namespace", "tenure.run")[1],
               "the shutdown is announced")


@pytest.mark.quick
@pytest.mark.slow
def case_run_checks_first():
    """Bad usage, and options that only print, write nothing and run no command."""
    touch = ["--", "touch", "ran"]
    with Cluster(1, ready=False) as cluster:
        options = ["--data", "data", "--socket", "api.sock", "--listen", cluster.nodes[0].address]
        for words, code, text in (
                ([], 122, "then -- and a command"), (["--"], 122, "then -- and a command"),
                (["true"], 122, "then -- and a command"), (["--ttl", "1s", *touch], 122, "ttl"),
                (["--voters", "2", *touch], 122, "voters"),
                *((["--stop-grace", value, *touch], 122, "--stop-grace must be")
                  for value in ("0s", "999ms", "25h", "-1s", "30", "soon", "")),
                (["--stop-grace", *touch], 122, "--stop-grace must be"),
                (["--stop-grace"], 122, "needs a value"),
                (["--stop-grace=9s", "--stop-grace=9s", *touch], 122, "given twice"),
                (["--stop-grace=9s", "--check-config"], 0, 'socket = "api.sock"'),
                (["--config", "absent", *touch], 122, "absent"),
                (["--restore", *touch], 122, "not an option of a running node"),
                (["--", "no-such-program"], 127, "cannot run no-such-program"),
                (["--", ""], 127, "cannot run"), (["--", "./1"], 126, "Permission denied"),
                (["--help", *touch], 0, "Usage: tenure run"), (["--version"], 0, "tenured "),
                (["--check-config", *touch], 0, 'socket = "api.sock"')):
            done = tenure(cluster, "run", *options, *words)
            assert done.returncode == code and text in done.stdout + done.stderr, done
            assert os.listdir(cluster.folder) == ["1"], words


@pytest.mark.quick
@pytest.mark.slow
def case_run_waits():
    """It makes no cluster by itself. It says so, and only a stop signal ends the wait."""
    with Cluster(1, ready=False) as cluster:
        node = cluster.nodes[0]
        run = Run(node, shell(GATEWAY, 0))
        run.says("tenure: waiting for the node: " + wait_until(node.status, "a status")["reason"])
        run.says("it needs --bootstrap-expect")
        pid = run.node_pid()
        run.process.terminate()
        assert run.code() == 143 and is_gone(pid) and not run.out.read_text()

        run = Run(node, shell(GATEWAY, 0))
        run.node_pid()
        run.process.send_signal(signal.SIGHUP)
        assert cluster.cli(node, "cluster", "init")[0] == 0
        run.prints("started")
        run.process.terminate()
        assert run.code() == 0


@pytest.mark.quick
def case_run_command():
    """The command has the standard files, the exit code, and the configuration file's socket."""
    with stopped_node() as node:
        cluster = node.cluster
        Path(cluster.folder, "conf").write_text(
            f'data = "1/data"; socket = "a \\"b\\".sock"; listen = "{node.address}";\n')
        script = 'cd /; "$1" take k >&2 && cat; echo "$TENURE_SOCKET"; exit 42'
        done = tenure(cluster, "run", "--config", "conf", "--",
                      *shell(script, cluster.program("tenure")), input="typed\n")
        assert (done.returncode, done.stdout) == (42, f'typed\n{cluster.folder}/a "b".sock\n'), done
        assert Run(node, shell("kill -KILL $$")).code() == 137
        assert node.status() is None


def case_run_twice():
    """A command is not started against another node that has the directory or the socket."""
    with Cluster(2, ready=False) as cluster:
        first, second = cluster.nodes
        cluster.start([first])
        second.socket_path = first.socket_path
        for node, code in ((first, 123), (second, 122)):
            done = tenure(cluster, *run_line(node, ["echo", "ran"])[1:])
            assert (done.returncode, done.stdout) == (code, ""), done
        assert first.is_ready()


@pytest.mark.quick
@pytest.mark.slow
def case_run_restarts_node():
    """A crashed node comes back after a growing delay, also during the command's shutdown."""
    with stopped_node() as node:
        run = Run(node, shell(PATIENT))
        run.prints("started")
        for delay_ms in (100, 200, 400):
            if delay_ms == 400:
                run.process.terminate()
                run.prints("stopping")
            os.kill(run.node_pid(), signal.SIGKILL)
            run.says(f"the node crashed (signal 9); restarting it in {delay_ms}ms")
        node.cluster.wait_ready()
        assert run.code() == 7


def case_run_node_removed():
    """A node that ends permanently is not restarted, and its command is stopped."""
    with Cluster(3) as cluster:
        node, other = cluster.followers()
        node.stop()
        run = Run(node, shell(PATIENT))
        run.prints("started")
        assert cluster.cli(other, "cluster", "remove", node.status()["node_id"], "--force")[0] == 0
        run.prints("stopping")
        assert run.code() == 123
        assert "permanently (exit code 3): it was removed" in run.log()
        assert "restarting it" not in run.log()


@pytest.mark.quick
def case_run_signals():
    """Each signal reaches the command and not its worker, whatever `run` has inherited."""
    numbers = [int(number) for number in (*PASSED, signal.SIGHUP, signal.SIGTERM, signal.SIGINT)]
    with stopped_node() as node:
        with inherited(ignored=[signal.SIGCHLD], blocked=signal.valid_signals()):
            run = Run(node, [sys.executable, "-c", REPORTING, *map(str, numbers)])
        assert run.prints("ready") == [0]
        for number in numbers:
            if number == signal.SIGTERM:
                assert node.cluster.cli(node, "list", "--namespace", "tenure.run")[:2] == (0, "")
            assert node.is_ready()
            os.killpg(run.process.pid, number)
            run.prints(number)
        run.prints("child None")
        assert run.code() == 0


def case_run_terminal():
    """^C reaches the command once and never the node. The command can read, and ^Z stops it."""
    counting = ("import signal as s; s.pthread_sigmask(s.SIG_BLOCK, [2]); print('re' 'ady'); "
                "s.sigwait([2]); print('again:', s.sigtimedwait([2], 0.5)); print(input().upper())")
    with stopped_node() as node, Typist({}) as typist:
        typist.type(shlex.join(run_line(node, [sys.executable, "-c", counting])) + "\n")
        typist.expect("\nready")
        typist.type("\x1a")
        typist.expect("Stopped")
        assert node.is_ready()
        typist.type("fg\n")
        typist.expect("upper")
        wait_until(lambda: os.tcgetpgrp(typist.terminal) != typist.pid, "it is in the foreground")
        typist.type("\x03")
        typist.expect("again: None")
        await_announcement(node)
        typist.type("typed\n")
        typist.expect("TYPED")
        typist.expect("% ")
        assert node.status() is None


@pytest.mark.parametrize("tail", ["", " | cat"], ids=["alone", "pipeline"])
def case_run_debugger(tail):
    """A worker's debugger answers, although the command never stops to ask for the terminal. ^C
    then reaches the command once, and announces a shutdown."""
    with stopped_node() as node, Typist({"PYTHONUNBUFFERED": "1"}) as typist:
        script = Path(node.folder, "debugged.py")
        script.write_text(DEBUGGED)
        line = shlex.join(run_line(node, [sys.executable, str(script)]))
        typist.type(line + tail.replace("cat", "(trap '' INT; cat)") + "\n")
        typist.expect("(Pdb) ")
        assert tail or "job control" not in typist.seen
        typist.type("p 6 * 7000\n")
        typist.expect("42000")
        typist.type("\x03")
        typist.expect("interrupted")
        await_announcement(node)
        later = typist.seen
        typist.type("continue\n")
        wait_until(lambda: node.status() is None, "the node stops")
        later += os.read(typist.terminal, 65536).decode()
        assert "interrupted" not in later and "that it left" not in later


def case_run_in_script():
    """^C also reaches the script that calls `run`, while the command has the terminal."""
    with stopped_node() as node, Typist({}) as typist:
        line = run_line(node, shell("echo re''ady; read _; echo go''t; exec sleep 1000"))
        typist.type(shlex.join(shell('trap "echo sc""ript" INT; "$@"; echo code=$?', *line)) + "\n")
        typist.expect("\nready")
        typist.type("\n")
        typist.expect("got")
        typist.type("\x03")
        typist.expect("script")
        typist.expect("code=130")


def case_run_beside_launcher():
    """A program that starts `run` and goes on keeps its terminal."""
    launcher = ("import subprocess, sys; run = subprocess.Popen(sys.argv[1:]); "
                "open('started').read(); print(input('pro' 'mpt').upper()); "
                "run.terminate(); print(f'code={run.wait()}')")
    with stopped_node() as node, Typist({}) as typist:
        os.mkfifo(f"{node.folder}/started")
        line = run_line(node, shell(": >started; exec sleep 1000"))
        words = shlex.join([sys.executable, "-c", launcher, *line])
        typist.type(f"cd {node.folder}; {words}\n")
        typist.expect("prompt")
        typist.type("typed\n")
        typist.expect("TYPED")
        typist.expect("code=143")


@pytest.mark.parametrize("ignored", [[], [signal.SIGPIPE, signal.SIGCHLD, signal.SIGHUP]],
                         ids=["none", "some"])
def case_run_ignored_signals(ignored):
    """The command ignores the signals that it would ignore without `run`."""
    prefix = ["env", *(f"--ignore-signal={int(number)}" for number in ignored)]
    command = ["grep", "SigIgn", "/proc/self/status"]
    with stopped_node() as node:
        run = Run(node, command, prefix=prefix)
        assert run.code() == 0
        assert run.out.read_text() == subprocess.check_output([*prefix, *command], text=True)


@pytest.mark.quick
def case_run_closed_files():
    """A listening socket, a pipe and standard output end when the command closes them."""
    with stopped_node() as node, socket.create_server(("127.0.0.1", 0)) as server:
        address = server.getsockname()
        reader, writer = os.pipe()
        fds = [server.fileno(), writer]
        script = "import os, sys; [os.close(int(fd)) for fd in sys.argv[1:]]; os.read(0, 1)"
        run = Run(node, [sys.executable, "-c", script, *map(str, fds), "1"], pass_fds=fds,
                  stdout=subprocess.PIPE)
        server.close()
        os.close(writer)
        with open(reader, "rb") as pipe, run.process.stdout as out:
            for file in (out, pipe):
                assert select.select([file], [], [], 20)[0] and file.read() == b""
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address).close()
        assert run.code() == 0


@pytest.mark.parametrize("script", [
    '"$@" --bootstrap-secret-file <(cat secret) -- CMD',
    '"$@" --bootstrap-secret-file=/dev/stdin -- CMD < <(cat secret)',
    '"$@" --bootstrap-secret-file /proc/self/fd/3 -- CMD 3<secret',
    '"$@" --bootstrap-secret-file /dev/fd/7/secret -- CMD 7<.',
    '"$@" --bootstrap-secret-file fifo -- CMD',
    '"$@" --config /dev/stdin -- CMD <conf 9< <(cat secret) 3<password',
    '"$@" --config utf16 -- CMD 9< <(cat secret)',
], ids=["substitution", "stdin", "file", "directory", "fifo", "config", "utf16_config"])
def case_run_files_by_descriptor(script):
    """The node gets a file that is a pipe or an inherited descriptor, also after a crash."""
    with Cluster(3, ready=False) as cluster:
        node, *others = cluster.nodes
        assert tenure(cluster, "cluster", "secret", "secret").returncode == 0
        Path(cluster.folder, "password").write_text("a long enough password\n")
        Path(cluster.folder, "conf").write_text(
            '# bootstrap_secret_file = "old"\n/* " */ bootstrap_secret_file =\n "/dev/fd/9";\n'
            f'http = "127.0.0.1:{free_port()}"; http_password_file: "/dev/fd/3"\n')
        Path(cluster.folder, "utf16").write_text('bootstrap_secret_file = "/dev/fd" "/9"', "utf-16")
        cluster.options += ["--bootstrap-expect", "3",
                            "--join", ",".join(node.address for node in cluster.nodes)]
        feed = "mkfifo fifo; cat secret >fifo & " if "fifo" in script else ""
        script = 'set -- "${@:1:$#-1}"; ' + feed + "exec " + script.replace("CMD", "echo ran")
        run = Run(node, [], prefix=["bash", "-c", script, "bash"], cwd=cluster.folder)
        os.kill(run.node_pid(), signal.SIGKILL)
        run.says("restarting it")
        for other in others:
            other.options = ["--bootstrap-secret-file", f"{cluster.folder}/secret"]
            other.start()
        run.prints("ran")


def case_run_token_from_pipe():
    """An ephemeral node needs its join token again after a crash."""
    with Cluster(1) as cluster:
        token = invite(cluster, cluster.nodes[0])
        node = Sidecar(cluster, token)
        reader, writer = os.pipe()
        os.write(writer, token.encode())
        os.close(writer)
        node.options = ["--ephemeral", "--join-file", f"/dev/fd/{reader}"]
        run = Run(node, shell(PATIENT), pass_fds=[reader])
        os.close(reader)
        run.prints("started")
        os.kill(run.node_pid(), signal.SIGKILL)
        run.says("restarting it")
        wait_until(node.is_ready, "the next node has joined")
        run.process.terminate()
        assert run.code() == 7


def case_run_hung_log():
    """While nobody reads the log, the node is restarted and signals are passed on."""
    reader, writer = os.pipe()
    with stopped_node() as node, open(reader, "rb"), open(writer, "wb", buffering=0) as log:
        run = Run(node, shell(PATIENT), stderr=log)
        run.prints("started")
        with open(f"/proc/self/fd/{writer}", "wb", buffering=0) as filler:
            os.set_blocking(filler.fileno(), False)
            while filler.write(b"x"):
                pass
        for _ in range(2):
            pid = run.node_pid()
            os.kill(pid, signal.SIGKILL)
            wait_until(lambda: is_gone(pid) and node.is_ready(), "another node is ready")
        run.process.terminate()
        run.prints("stopping")
        assert run.code() == 7 and os.get_blocking(writer)


def case_run_node_stopped():
    """A node that is stopped outside a shutdown has ended permanently."""
    with stopped_node() as node:
        run = Run(node, shell(PATIENT))
        run.prints("started")
        os.kill(run.node_pid(), signal.SIGTERM)
        run.prints("stopping")
        assert run.code() == 123 and "permanently (exit code 0)" in run.log()


def case_run_leave_during_shutdown():
    """A node that has left the cluster is not started again."""
    with Cluster(1) as cluster:
        node = Sidecar(cluster, invite(cluster, cluster.nodes[0]))
        run = Run(node, shell(PATIENT))
        run.prints("started")
        run.process.terminate()
        run.prints("stopping")
        assert cluster.cli(node, "cluster", "leave", "--yes")[0] == 0
        wait_until(lambda: re.search("restarting it|permanently", run.log()), "`run` decides")
        assert run.code() == 7 and "restarting it" not in run.log()


@pytest.mark.slow
@pytest.mark.parametrize("order", ["run node command", "node command run", "command node run"])
def case_run_all_signalled(order):
    """Every process of three gateways gets SIGTERM. Each command keeps its lease and a quorum."""
    with fleet(*([sys.executable, "-c", HOLDER, seconds] for seconds in "017")) as runs:
        pids = [{"run": run.process.pid, "node": run.node_pid(),
                 "command": run.prints("started")[0]} for run in runs]
        for name in order.split():
            for each in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(each[name], signal.SIGTERM)
            time.sleep(0.3)
        assert [run.code() for run in runs] == [0, 0, 0]
        assert all("torn down" in run.out.read_text() for run in runs)


def case_run_workers():
    """A worker that outlives the command is asked to stop, and has the node until it has."""
    with stopped_node() as node:
        run = Run(node, shell('"$@"; exit 1', *shell(GATEWAY, 0.5)))
        pids = run.prints("started")
        run.process.terminate()
        assert run.code() == 143
        assert "torn down" in run.out.read_text() and all(map(is_gone, pids))
        assert "that it left" not in run.log()


def case_run_background_job():
    """If nobody has asked for a stop, `run` says that it ends a job, and how to keep it."""
    with stopped_node() as node:
        run = Run(node, shell("sleep 1000 & echo started $!"))
        pids = run.prints("started")
        assert run.code() == 0
        assert "setsid" in run.log() and all(map(is_gone, pids))


@pytest.mark.quick
@pytest.mark.slow
def case_run_killed():
    """It sleeps while the command runs. Killed, it leaves no node, command or worker."""
    with stopped_node() as node:
        run = Run(node, shell(PATIENT))
        pids = [*run.prints("started"), run.node_pid()]

        def sleeps():
            before = proc_status(run.process.pid, "voluntary_ctxt_switches")
            time.sleep(1)
            return proc_status(run.process.pid, "voluntary_ctxt_switches") == before
        wait_until(sleeps, "a second without a wake-up")
        node.kill()
        wait_until(lambda: all(map(is_gone, pids)), "all its processes end")


def case_run_as_init():
    """As PID 1 it reaps orphans, and passes SIGTERM on."""
    unshare = ["unshare", "--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if subprocess.run([*unshare, "true"], capture_output=True, check=False).returncode != 0:
        raise Skip("no PID namespace can be made here")
    with stopped_node() as node:
        run = Run(node, shell("(setsid sleep 0.1 &);" + GATEWAY, 0), prefix=unshare)
        run.prints("started")
        init, = children(run.process.pid)
        wait_until(lambda: len(children(init)) == 2, "only the node and the command are left")
        os.kill(init, signal.SIGTERM)
        assert run.code() == 0


def case_run_as_service():
    """What a service manager passes is for the command, and not for the node."""
    with stopped_node() as node, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"{node.folder}/notify")
        fd = manager.fileno()
        script = f'[ $LISTEN_PID = $$ -a -S "$NOTIFY_SOCKET" -a -S /dev/fd/{fd} ] || exit;'
        run = Run(node, shell(script + PATIENT), pass_fds=[fd],
                  prefix=shell(f'LISTEN_PID=$$ NOTIFY_SOCKET={node.folder}/notify exec "$@"'))
        run.prints("started")
        with contextlib.suppress(FileNotFoundError):
            assert os.stat(f"/proc/{run.node_pid()}/fd/{fd}").st_ino != os.stat(fd).st_ino
        with pytest.raises(BlockingIOError):
            manager.recv(64, socket.MSG_DONTWAIT)


@pytest.mark.time_bound
def case_run_hung_node():
    """A node that hangs keeps no signal from the command, and is killed in the end."""
    with stopped_node() as node:
        numbers = [int(signal.SIGTERM), int(signal.SIGUSR1), int(signal.SIGINT)]
        run = Run(node, [sys.executable, "-c", REPORTING, *map(str, numbers)])
        run.prints("ready")
        pid = run.node_pid()
        os.kill(pid, signal.SIGSTOP)
        began_s = time.monotonic()
        for number in numbers:
            run.process.send_signal(number)
            run.prints(number)
        check_time(time.monotonic() - began_s < 0.5, "the signals arrive at once")
        assert run.code() == 0 and is_gone(pid) and "did not stop in time" in run.log()


@pytest.mark.quick
@pytest.mark.slow
def case_run_joint_stop():
    """Three gateways get SIGTERM together, and need 0, 1 and 6 s. Each has a quorum to the end."""
    with fleet(*(shell(GATEWAY, seconds) for seconds in (0, 1, 6))) as runs:
        for run in runs:
            run.process.terminate()
        assert [run.code() for run in runs] == [0, 0, 0]
        assert all("torn down" in run.out.read_text() for run in runs)
        alone = Run(runs[0].node, ["echo", "started"])
        alone.says("waiting for the node")
        assert not alone.out.read_text()


def run_on_slow_disk(node, command):
    """The node's syncs take 0.6 s once slow_disks() is called."""
    return Run(node, ["env", "-u", "LD_PRELOAD", *command], env={
        "LD_PRELOAD": node.cluster.preload("disk_trap.so"), "TRAP_FOLDER": node.data,
        "ASAN_OPTIONS": f"{os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0",
        "TRAP_FAULT": "stall/log,sync@1+", "TRAP_STALL_MS": "600",
        "TRAP_SWITCH": f"{node.folder}/slow", "TRAP_COUNT": f"{node.folder}/syncs"})


@pytest.mark.silence
@pytest.mark.slow
def case_run_joint_stop_slow_disks():
    """Voters wait for an announcement that takes longer to commit than their commands to end."""
    quick = shell("echo started; exec sleep 1000")
    with fleet(quick, quick, shell(GATEWAY, 7), start=run_on_slow_disk) as runs:
        nodes = [run.node for run in runs]
        for node in nodes:
            Path(node.folder, "slow").touch()
        nodes[0].cluster.cli(nodes[0], "take", "k")
        slow_disks(*nodes)
        for run in runs:
            run.process.terminate()
            time.sleep(0.25)
        assert [run.code() for run in runs] == [143, 143, 0]
        assert "torn down" in runs[2].out.read_text()


@pytest.mark.slow
def case_run_long_grace():
    """With a longer grace, voters stay for a teardown that comes after the default's 20 s."""
    commands = (shell(GATEWAY, seconds) for seconds in (0, 0, 24))
    with fleet(*commands, options=["--stop-grace", "60s"]) as runs:
        for run in runs:
            run.process.terminate()
        assert [run.code() for run in runs] == [0, 0, 0]
        assert all("torn down" in run.out.read_text() for run in runs)


@pytest.mark.time_bound
def case_run_short_grace():
    """A short grace shortens the times for a deaf worker and for a node that hangs."""
    with stopped_node() as node:
        run = Run(node, shell(DEAF_WORKER), options=["--stop-grace", "3s"])
        run.prints("started")
        os.kill(run.node_pid(), signal.SIGSTOP)
        began_s = time.monotonic()
        run.process.terminate()
        assert run.process.wait(20) == 143  # with the default grace it takes 30 s
        assert "so they are killed" in run.log() and "so it is killed" in run.log()
        assert time.monotonic() - began_s >= 3
        check_time(time.monotonic() - began_s < 8, "it ends with the grace")


@pytest.mark.slow
@pytest.mark.time_bound
@pytest.mark.parametrize("command_s", [5, 9])
def case_run_grace_is_one_budget(command_s):
    """A worker gets only what a slow command has left of its share, which may be nothing."""
    script = f"trap 'sleep {command_s}; exit 7' TERM; {DEAF_WORKER}"
    with stopped_node() as node:
        run = Run(node, shell(script), options=["--stop-grace", "12s"])
        run.prints("started")
        began_s = time.monotonic()
        run.process.terminate()
        assert run.code() == 7 and "so they are killed" in run.log()
        assert time.monotonic() - began_s >= 8
        check_time(time.monotonic() - began_s < 12, "it ends within the grace")


@pytest.mark.slow
@pytest.mark.time_bound
def case_run_grace_with_hung_node():
    """The calls that a node does not answer count towards its share."""
    with stopped_node() as node:
        run = Run(node, shell(PATIENT), options=["--stop-grace", "6s"])
        run.prints("started")
        os.kill(run.node_pid(), signal.SIGSTOP)
        began_s = time.monotonic()
        run.process.terminate()
        time.sleep(3.8)
        assert run.code() == 7 and "so it is killed" in run.log()
        check_time(time.monotonic() - began_s < 6.5, "it ends with the grace")


def case_run_bounded_stay():
    """A voter that stops alone waits for nobody, and none outwaits a command that never ends.
    A worker that ignores SIGTERM is killed."""
    with fleet(shell(PATIENT), shell(PATIENT), shell(DEAF_WORKER)) as (run, stuck, deaf):
        run.process.terminate()
        assert run.code() == 7 and "the node stays" not in run.log()
        run = Run(run.node, shell(PATIENT))
        run.prints("started")
        stuck.process.terminate()
        deaf.process.terminate()
        await_announcement(run.node)
        run.process.terminate()
        assert run.code() == 7 and "the node stays" in run.log()
        assert deaf.code() == 143 and "so they are killed" in deaf.log()
        assert stuck.process.poll() is None


def case_run_refused_lease():
    """An ephemeral node serves a command too. Neither a quota nor a rule prevents its stop."""
    with Cluster(1) as cluster:
        voter = cluster.nodes[0]
        node = Sidecar(cluster, invite(cluster, voter))
        assert cluster.cli(voter, "take", "k", "--namespace", "tenure.run", "--ttl", "1h")[0] == 0
        for words in (["quota", "tenure.run", "--leases", "1"], ["mode", "enforce"]):
            wait_until(lambda: cluster.cli(voter, "access", *words)[0] == 0, "the policy changes")
            run = Run(node, shell(PATIENT))
            run.prints("started")
            run.process.terminate()
            run.prints("stopping")
            if "enforce" in words:
                run.says("the voters will not wait for this shutdown")
            assert run.code() == 7 and "the node stays" not in run.log()
