"""The socket file of a node: its folder, its removal, and who counts as an administrator on it."""
import os
import shutil
import socket
import subprocess
import time

import pytest

from api import Api, ApiError
from harness import Cluster, Skip, check, wait_until
from node_start import SMALL, log_of, mode_of, unshare, wait_answers

NOBODY = 65534


@pytest.mark.silence
def case_socket_removed():
    """The file or its folder is removed: a new socket, unless another node has taken the path."""
    with Cluster(2, options=[*SMALL, "--socket-mode", "0640"], ready=False) as cluster:
        node, other = cluster.nodes
        folder = os.path.join(node.folder, "run")
        os.mkdir(folder)
        os.chmod(folder, 0o750)
        node.socket_path = other.socket_path = os.path.join(folder, "api.sock")
        cluster.found()
        with node.api() as before:
            for remove in (lambda: os.unlink(node.socket_path), lambda: shutil.rmtree(folder)):
                remove()
                wait_until(node.status, "a new socket", deadline_s=6.0)
                modes = (mode_of(folder), mode_of(node.socket_path))
                check(modes == (0o750, 0o640), f"the modes are as before: {modes}")
            check("event=socket_restored" in log_of(node), f"it is logged: {node.tail()}")

            node.pause()
            os.unlink(node.socket_path)
            other.start()
            wait_answers(other)
            node.resume()
            wait_until(lambda: "socket_lost" in before.status()["warnings"], "a warning", 6.0)
            time.sleep(1.2)  # it looks once more
            with node.api() as api:
                check(api.peer_pid() == other.process.pid, "the other node keeps the path")
            check(log_of(node).count("event=socket_lost") == 1, f"one line: {node.tail()}")
            other.kill()  # which leaves a dead socket
            wait_until(node.is_ready, "the path is taken back", deadline_s=6.0)
            check("socket_lost" not in before.status()["warnings"], "the warning is over")
        check(node.stop() == 0 and not os.listdir(folder), "it removes the new socket at its end")
    return "three new sockets, none stolen"


@pytest.mark.quick
def case_socket_folder():
    """A folder that everybody may write to serves if it is allowed, or is a mount point."""
    with Cluster(1, options=SMALL, ready=False) as cluster:
        node = cluster.nodes[0]
        folder = os.path.join(node.folder, "shared")
        os.mkdir(folder)
        node.socket_path = os.path.join(folder, "api.sock")

        def serves_and_warns():
            node.start()
            wait_answers(node)
            check(node.stop() == 0 and not os.listdir(folder), "it removes its socket at its end")
            check("level=warn event=insecure_socket_folder" in log_of(node), node.tail())
            os.unlink(node.log_path)

        for mode in (0o777, 0o2777):
            os.chmod(folder, mode)
            node.options = []
            done = subprocess.run(node.command(None), capture_output=True, text=True, timeout=20,
                                  check=False)
            check(done.returncode == 2 and "--insecure-socket-folder" in done.stderr, f"{done}")
            node.options = ["--insecure-socket-folder"]
            serves_and_warns()
        node.options = []
        node.prefix = [*unshare("--map-root-user", "--mount"),
                       "sh", "-c", 'mount --bind "$0" "$0" && exec "$@"', folder]
        serves_and_warns()
    return "served with a warning"


def is_administrator(api):
    try:
        api.result("cluster_init")
    except ApiError as error:
        check(error.code == "DENIED", f"cluster_init: {error}")
        return False
    return True


def is_administrator_as(uid, path):
    """Asks from a process that is wholly that user's."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        pid = os.fork()
        if pid == 0:
            try:
                os.setuid(uid)
                with Api(path) as api:
                    api.status()  # which everybody may ask for
                    theirs.sendall(b"yes" if is_administrator(api) else b"no")
            finally:
                os._exit(0)
        theirs.close()
        answer = ours.recv(3)
        os.waitpid(pid, 0)
    check(answer, f"user {uid} got no answer")
    return answer == b"yes"


def case_unmapped_callers():
    """A node runs as 65534 in a user namespace, where all unmapped users have that number too."""
    if os.geteuid() != 0:
        raise Skip("only root can call as other users")
    as_nobody = [f"--map-user={NOBODY}", f"--map-group={NOBODY}"]
    with Cluster(1, options=SMALL, ready=False) as cluster:
        node = cluster.nodes[0]
        for folder in (cluster.folder, node.folder):
            os.chmod(folder, 0o755)
        # In a PID namespace of its own the node can't see its callers.
        hidden = ["--pid", "--fork", "--kill-child"]
        rows = (([], "0666", True), (hidden, "0666", False), (hidden, "0600", True))
        for more, mode, own in rows:
            node.prefix = unshare(*as_nobody, *more)
            node.options = ["--socket-mode", mode]
            node.start()
            wait_answers(node)
            for uid in (1234, NOBODY) if mode == "0666" else ():
                check(not is_administrator_as(uid, node.socket_path), f"{uid} is DENIED: {more}")
            check(is_administrator_as(0, node.socket_path) == own, f"own user: {more} {mode}")
            node.kill()
            wait_until(lambda: not node.status(), "the node is gone")
    return "only its own user administers"
