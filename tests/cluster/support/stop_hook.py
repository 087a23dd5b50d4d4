"""Runs the pods' pre-stop hook beside a node."""
import contextlib
import os
import pathlib
import signal
import subprocess

from harness import check

HOOK = pathlib.Path(__file__).resolve().parents[3] / "deploy/helm/tenure/pre-stop.sh"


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


def hook_of(node):
    """The node's preStop hook, which traces its commands to standard output."""
    return beside(node, "bash", "-c", 'exec bash -x "$0" 2>&1', HOOK)


def await_waiting(hook):
    """Returns when the hook has decided twice more to go on waiting."""
    for _ in range(2):
        check(any(line == "+ sleep 1\n" for line in hook.stdout), "the hook has ended")
