"""Starts a node by hand, and looks at its socket, its log or its refusal."""
import os
import pathlib
import stat
import subprocess

from harness import Skip, check, wait_until

SMALL = ["--reserve", "1MiB"]


def unshare(*options):
    """The beginning of a command that runs in such namespaces; skips where they are forbidden."""
    command = ["unshare", *options]
    done = subprocess.run([*command, "true"], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Skip(f"{' '.join(command)}: {done.stderr.strip()}")
    return command


def log_of(node):
    return pathlib.Path(node.log_path).read_text(encoding="utf-8")


def wait_answers(node):
    def answers():
        check(node.process.poll() is None, f"exit {node.process.returncode}: {node.tail(3)}")
        return node.status()
    return wait_until(answers, f"node {node.number} answers")


def mode_of(path):
    return stat.S_IMODE(os.stat(path).st_mode)


def run_node(cluster, options, **keywords):
    """(exit code, lines) of a `tenured` that is expected to end by itself."""
    done = subprocess.run([cluster.program("tenured"), *options], stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, timeout=20, check=False, **keywords)
    return done.returncode, done.stdout.splitlines()


def expect_refusal(cluster, options, code, words, **keywords):
    """It ends with that code and exactly one line, which has all the words."""
    ended, lines = run_node(cluster, options, **keywords)
    what = f"{' '.join(options)[:300]}: exit {ended}: {lines}"
    check(ended == code, f"exit {code} expected of {what}")
    check(len(lines) == 1, f"one line expected of {what}")
    for word in words:
        check(word in lines[0], f"{word!r} expected of {what}")


class Place:
    """A folder for nodes that shall not start, and the options that would start one."""

    def __init__(self, cluster):
        self.folder = os.path.join(cluster.folder, "refused")
        os.mkdir(self.folder)

    def path(self, name):
        return os.path.join(self.folder, name)

    def options(self, **changed):
        values = {"data": self.path("data"), "socket": self.path("api.sock"),
                  "listen": "127.0.0.1:0", "reserve": "1MiB", **changed}
        return [word for name, value in values.items() for word in (f"--{name}", value)]
