"""Runs the programs of client/examples/http."""
import contextlib
import os
import shutil
import signal
import socket
import subprocess
import threading
import time

from go_toolchain import Unusable, find_go
from harness import Skip, wait_until

EXAMPLES = os.path.join(os.path.dirname(__file__), "../../../client/examples/http")


class Example:
    """One running example, in a process group of its own."""

    def __init__(self, cluster, command, environment):
        self.path = os.path.join(cluster.folder, f"example-{time.monotonic_ns()}")
        with open(self.path, "wb") as out:
            self.process = subprocess.Popen(command, stdout=out, stderr=out, env=environment,
                                            stdin=subprocess.DEVNULL, start_new_session=True)

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(10)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        if kind:
            print(f"    {self.process.args} said: {self.lines('')}")

    def lines(self, start):
        with open(self.path, encoding="utf-8") as out:
            return [line.split() for line in out if line.startswith(start) and line[-1] == "\n"]

    def token(self, number=1):
        """The fencing token of its first work, or of a later one, once that has started."""
        wait_until(lambda: len(self.lines("started")) >= number, "the work starts", 30)
        return int(self.lines("started")[number - 1][1])

    def works(self):
        last = self.lines("st")[-1]  # the shell's work is a process, and says its id
        return os.path.exists(f"/proc/{last[2]}") if len(last) > 2 else last[0] == "started"


def needs(*programs):
    for program in programs:
        if not shutil.which(program):
            cure = "; the case needs Java 25 and Maven 3.10" if program in ("javac", "mvn") else ""
            raise Skip(f"{program} is not installed{cure}")


def go_for(package):
    """Returns a `go` that can build the package, or skips the case."""
    try:
        return find_go(package)
    except Unusable as reason:
        raise Skip(str(reason)) from None


def build_go_example(program):
    subprocess.run([go_for(EXAMPLES), "build", "-o", program, "lock.go"], cwd=EXAMPLES, check=True)


@contextlib.contextmanager
def slow_replies(port, delay_s):
    """Yields the port of a proxy that delays all that the node sends."""
    def relay(source, target, wait_s):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                time.sleep(wait_s)
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)

    def accept():
        with contextlib.suppress(OSError):
            while True:
                near = sockets.enter_context(listener.accept()[0])
                far = sockets.enter_context(socket.create_connection(("127.0.0.1", port)))
                for way in ((near, far, 0), (far, near, delay_s)):
                    threading.Thread(target=relay, args=way, daemon=True).start()

    with contextlib.ExitStack() as sockets, socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield listener.getsockname()[1]
