"""A command under `tenure run`."""
import os
import re
import subprocess
from pathlib import Path

from harness import wait_until


def shell(script, *arguments):
    return ["sh", "-c", script, "sh", *map(str, arguments)]


def run_line(node, command, options=()):
    words = [*options, *node.command(None)[1:]]
    return [node.cluster.program("tenure"), "run", *words, "--", *command]


class Run:
    """`tenure run` in the place of a node of the harness, which also ends it."""

    def __init__(self, node, command, prefix=(), options=(), env=None, **popen):
        self.node, self.out = node, Path(node.folder, "out")
        environment = {**os.environ, "PATH": f"{node.cluster.build}:{os.environ['PATH']}",
                       "TENURE_SOCKET": f"{node.folder}/elsewhere", **(env or {})}
        with self.out.open("w") as out, open(node.log_path, "w") as log:
            self.process = node.process = subprocess.Popen(
                [*prefix, *run_line(node, command, options)], env=environment,
                **{"stdin": subprocess.PIPE, "stdout": out, "stderr": log,
                   "start_new_session": True, **popen})

    def log(self):
        return Path(self.node.log_path).read_text()

    def says(self, text):
        wait_until(lambda: text in self.log(), f"`run` says {text!r}")

    def prints(self, word):
        """Waits for the command's line that begins with the word; returns the numbers in it."""
        line = wait_until(lambda: re.search(f"^{word}\\b(.*)\n", self.out.read_text(), re.M),
                          f"the command prints {word!r}")
        return [int(number) for number in line[1].split()]

    def node_pid(self):
        return wait_until(self.node.status, "the node answers")["pid"]

    def code(self):
        self.process.stdin.close()
        return self.process.wait(60)
