"""A node does not depend on the state in which a supervisor starts it, or on what it sends."""
import os
import pathlib
import signal
import stat
import subprocess

import pytest

from harness import Cluster, check, wait_until
from node_start import SMALL, unshare, wait_answers

HARMLESS = [signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGPIPE, signal.SIGALRM,
            signal.SIGIO, signal.SIGPWR, signal.SIGWINCH, signal.SIGRTMIN + 3]


def block_signals():
    signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())


def ignore_signals():
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGCHLD):
        signal.signal(number, signal.SIG_IGN)


def close_standard_files():
    os.closerange(0, 3)


def close_log_pipe():
    reader, writer = os.pipe()
    os.dup2(writer, 2)
    os.close(reader)


def mask_everything():
    os.umask(0o777)


def mask_nothing():
    os.umask(0)


@pytest.mark.quick
@pytest.mark.slow
def case_supervisors():
    """However it was started, it serves, survives signals, stops on SIGTERM and keeps its data."""
    states = (mask_everything, mask_nothing, block_signals, ignore_signals, close_standard_files,
              close_log_pipe)
    with Cluster(1, options=SMALL, ready=False) as cluster:
        node = cluster.nodes[0]
        os.rmdir(node.data)
        for number, prepare in enumerate(states):
            with open(node.log_path, "ab") as log:
                node.process = subprocess.Popen(node.command(None), stderr=log, preexec_fn=prepare)
            wait_answers(node)
            for sent in HARMLESS:
                node.process.send_signal(sent)
            wait_answers(node)
            with node.api() as api:
                api.result("cluster_init")
                api.retry(lambda api=api, key=f"k{number}": api.take(key, owner="a", ttl_ms=600000))
                leases = api.owners_of([f"k{earlier}" for earlier in range(number + 1)])
            check(all(leases), f"{prepare.__name__}: {leases}")
            code = node.stop()
            check(code == 0, f"{prepare.__name__}: exit {code}")
            for path in [pathlib.Path(node.data), *pathlib.Path(node.data).rglob("*")]:
                mode = stat.S_IMODE(path.stat().st_mode)
                check(mode & 0o622 == 0o600, f"{prepare.__name__}: {path} has mode {mode:o}")
    return f"{len(states)} ways to start"


def children_of(pid):
    listed = pathlib.Path(f"/proc/{pid}/task/{pid}/children")
    return [int(word) for word in listed.read_text(encoding="ascii").split()]


def is_caught(pid, number):
    lines = pathlib.Path(f"/proc/{pid}/status").read_text(encoding="ascii").splitlines()
    fields = dict(line.split(":", 1) for line in lines)
    return fields["Name"].strip() == "tenured" and int(fields["SigCgt"], 16) >> (number - 1) & 1


def case_pid_1():
    """As the first process of a container it stops while it still starts, and reaps orphans."""
    as_init = unshare("--map-root-user", "--pid", "--fork", "--kill-child")
    with Cluster(1, options=SMALL, ready=False) as cluster:
        node = cluster.nodes[0]

        def start():
            node.start()
            return wait_until(lambda: children_of(node.process.pid), "the node's process")[0]

        def stop(pid):
            os.kill(pid, signal.SIGTERM)
            wait_until(lambda: node.process.poll() is not None, "it ends", deadline_s=10.0)
            check(node.process.returncode == 0, f"exit {node.process.returncode}")
            node.process = None

        silent = os.path.join(node.folder, "pipe")  # the start waits for a token from there
        os.mkfifo(silent)
        node.prefix, node.options = as_init, ["--join-file", silent]
        pid = start()
        wait_until(lambda: is_caught(pid, signal.SIGTERM), "SIGTERM is caught", deadline_s=10.0)
        stop(pid)

        node.prefix, node.options = [*as_init, "sh", "-c", 'sleep 60 & exec "$@"', "sh"], []
        pid = start()
        wait_answers(node)
        os.kill(children_of(pid)[0], signal.SIGKILL)
        wait_until(lambda: not children_of(pid), "no zombie stays", deadline_s=5.0)
        stop(pid)
    return "stopped twice"
