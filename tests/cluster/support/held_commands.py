"""Commands under `tenure hold`: alone, in a queue, and reporting their signals."""
import contextlib
import ctypes
import os
import re
import select
import signal
import subprocess
from collections.abc import Iterator

from harness import Cluster, check, wait_until
from node_process import open_pidfd

# Prints the number of each signal that it gets. Its child dies of any that is sent to the group.
REPORTING = """
import signal, subprocess, sys
child = subprocess.Popen(["sleep", "1000"])
numbers = {int(word) for word in sys.argv[1:]}
blocked = signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
print("ready", len(blocked), flush=True)
for _ in numbers:
    print(int(signal.sigwait(numbers)), flush=True)
print("child", child.poll(), flush=True)
child.kill()
"""
PASSED = (signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM, signal.SIGABRT, signal.SIGPWR,
          signal.SIGPIPE, signal.SIGWINCH, signal.SIGTTIN, signal.SIGTTOU, signal.SIGRTMIN + 3)
# Prints its pid when it is ready.
SLEEPER = "sh -c 'echo $$; exec sleep 100'"
# Says that it runs, and ends with its input.
WAITS = ("--", "sh", "-c", 'echo "in $TENURE_TOKEN"; read -r _')


class Held:
    """A `tenure hold` or `teardown` in the background, its command's input and output in hand."""

    def __init__(self, cluster, node, *arguments, verb="hold", environment=None):
        # A thread whose node hangs is left to the end of the process, which does not wait for it.
        sanitizer = f"{os.environ.get('TSAN_OPTIONS', '')}:report_thread_leaks=0"
        self.process = subprocess.Popen(
            [cluster.program("tenure"), verb, "--socket", node.socket_path, *arguments],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
            env={**os.environ, "TSAN_OPTIONS": sanitizer, **(environment or {})})

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for child in self.children():  # each leads a group
            with contextlib.suppress(OSError):
                os.killpg(child, signal.SIGKILL)
        with self.process:
            self.process.kill()

    def line(self):
        return self.process.stdout.readline().strip()

    def children(self):
        pid = self.process.pid
        with contextlib.suppress(OSError), open(f"/proc/{pid}/task/{pid}/children",
                                                encoding="ascii") as children:
            return [int(child) for child in children.read().split()]
        return []

    def guard(self):
        """The pid of its second process."""
        return next(child for child in self.children() if name_of(child) == "lease-guard")

    def has_ended(self):
        """Are all processes of the command gone? Nothing of what they wrote may be left to read."""
        return bool(select.select([self.process.stdout], [], [], 0)[0]) and not self.line()


def name_of(pid):
    """Of a process that lives, or None."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/stat", encoding="utf-8") as file:
        name, state = re.match(r"\d+ \((.*)\) (\w)", file.read()).groups()
        return name if state != "Z" else None
    return None


def run(cluster, node, *arguments, verb="hold"):
    """(exit code, output, what it said) of one that ends by itself."""
    done = subprocess.run([cluster.program("tenure"), verb, "--socket", node.socket_path,
                           *arguments], capture_output=True, text=True, timeout=30, check=False)
    return done.returncode, done.stdout, done.stderr


@contextlib.contextmanager
def process_of(line: str) -> Iterator[int]:
    """The pid that a command has printed. The process is killed afterwards, if it still runs."""
    pidfd = open_pidfd(int(line))
    try:
        yield int(line)
    finally:
        ctypes.CDLL(None).pidfd_send_signal(pidfd, signal.SIGKILL, None, 0)
        os.close(pidfd)


def hold(cluster: Cluster, script: str, ttl: str = "2s", verb: str = "hold") -> Held:
    return Held(cluster, cluster.nodes[0], "k", "--ttl", ttl, "--", "bash", "-c", script, verb=verb)


def check_next_holder_is_alone(cluster: Cluster, pid: int) -> None:
    code, state, _ = run(cluster, cluster.nodes[0], "k", "--", "sh", "-c",
                         f"cut -d' ' -f3 /proc/{pid}/stat; true")
    check(code == 0 and state.strip() in ("", "Z"), f"the job runs beside the next holder: {state}")


@contextlib.contextmanager
def inherited(ignored=(), blocked=()):
    """What is started in here inherits these signals as ignored or blocked."""
    handlers = {number: signal.signal(number, signal.SIG_IGN) for number in ignored}
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, blocked)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        for number, handler in handlers.items():
            signal.signal(number, handler)


class Queues:
    """One node, and the commands that a check has started in the background."""

    def __init__(self, cluster, node, stack):
        self.cluster, self.node, self.stack = cluster, node, stack

    def cli(self, *arguments):
        return self.cluster.cli(self.node, *arguments)

    def describe(self, key):
        return self.cluster.cli_json(self.node, "describe", key)[1]

    def start(self, *arguments, verb="hold"):
        return self.stack.enter_context(Held(self.cluster, self.node, *arguments, verb=verb))

    def enter(self, *arguments, verb="hold"):
        held = self.start(*arguments, *WAITS, verb=verb)
        check(held.line().startswith("in "), f"{arguments} did not run")
        return held

    def queue(self, key, *arguments, verb="hold", command=WAITS):
        """Returns once it has its ticket."""
        before = self.describe(key)["waiting"]
        held = self.start(key, *arguments, *command, verb=verb)
        wait_until(lambda: self.describe(key)["waiting"] > before, f"{arguments} waits")
        return held

    def check_empty(self, key):
        seen = self.describe(key)
        check([seen["lease"], seen["holders"], seen["waiters"]] == [None, [], []], f"left: {seen}")


def leave(held):
    held.process.stdin.write("\n")
    held.process.stdin.flush()
    check(held.process.wait(20) == 0, f"exit {held.process.returncode}")
