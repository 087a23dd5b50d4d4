"""Runs the `console` blocks of a Markdown page as a reader would type them, at a terminal.

A line `$ COMMAND`, `HOST$ COMMAND` or `HOST# COMMAND` is a command for that prompt's shell, and the
lines below it are its output. The command must exit with 0, or with N if its comment says `exit
code N`. Its output must be what the page shows, apart from numbers, ids, spacing and the order of
lines. The word TOKEN stands for the join token that was printed last, and a wait for holders is cut
to a second. A block whose first line is `# NAME.py` or `# NAME.sh` is saved as that file first.

With TENURE_GOLDEN_WRITE set, the page gets the real output instead.
"""
import dataclasses
import os
import pathlib
import pty
import re
import select
import signal
import socket
import subprocess
import termios
import time
import tty

from harness import READY_DEADLINE_S, check
from node_reports import skip_if_starved

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../..")
COMMAND_DEADLINE_S = 60
SETTLE_S = 4  # before a report is recorded: roles are assigned, and dead members noticed, by then
# Reports that a reader repeats until the cluster has settled.
REPORT = re.compile(r"tenure (cluster members|status|doctor|leader|owner)\b")
# The page says to repeat it while it exits with 3, which means that nothing was done.
REMOVAL = "tenure cluster remove "
BACKGROUND_HOLD = re.compile(r"tenure hold .* 2>(\S+) &$")  # a reader is slower than its start
WAIT_NOTICE = "tenure: waiting for "  # whether it appears depends on the machine's speed
JOIN_TOKEN = re.compile(r"tenure-join-1-[\w-]{12,}")
SAVED_FILE = re.compile(r"^```\w+\n(# (\w+\.(?:py|sh))\n.*?)^```", re.MULTILINE | re.DOTALL)
VARYING = re.compile(r"tenure-join-1-\S+|\b[0-9a-f-]{16,}\b|(\d[\d.,]*(ms|[smhd])?)+\b")


@dataclasses.dataclass
class Step:
    """One command of a page."""
    heading: str
    prompt: str
    command: str
    line: int  # from 0
    indent: str
    output: list

    def exit_code(self):
        stated = re.search(r"# .*exit code (\d+)$", self.command)
        return int(stated[1]) if stated else 0


def steps_of(lines):
    steps, heading, indent = [], "", None
    for number, line in enumerate(lines):
        if indent is None:
            if line.startswith("## "):
                heading = line[3:]
            elif line.strip() == "```console":
                indent = line[:line.index("`")]
        elif line.strip() == "```":
            indent = None
        elif typed := re.match(r" *(\w*\$|\w+#) (.*)", line):
            steps.append(Step(heading, typed[1], typed[2], number, indent, []))
        else:
            steps[-1].output.append(line)
    return steps


def essence(lines):
    """What stays the same from run to run. Digits inside a name, as in node3, count."""
    def mask(found):
        return found[0] if found.string[found.start() - 1:found.start()].isalpha() else ""
    return sorted(VARYING.sub(mask, line).split() for line in lines if line.strip())


class Shell:
    """A bash that writes to a terminal, in a process group of its own with its background jobs."""

    def __init__(self, prefix, folder, path):
        environment = {name: value for name, value in os.environ.items()
                       if not name.startswith("TENURE_")}
        environment.update(PATH=path, NO_COLOR="1", PWD=folder)
        self.folder = folder
        self.terminal, inner = pty.openpty()
        tty.setraw(inner)
        termios.tcsetwinsize(inner, (50, 120))
        self.process = subprocess.Popen([*prefix, "bash", "--norc"], stdin=subprocess.PIPE,
                                        stdout=inner, stderr=inner, cwd=folder, env=environment,
                                        start_new_session=True)
        os.close(inner)

    def run(self, command):
        """Returns the exit code and the lines that a terminal would show."""
        self.process.stdin.write(f"{command}\nprintf '\\0%d\\0' $?\n".encode())
        self.process.stdin.flush()
        data = b""
        while data.count(b"\0") < 2:
            check(select.select([self.terminal], [], [], COMMAND_DEADLINE_S)[0],
                  f"`{command}` hangs after {data!r}")
            data += os.read(self.terminal, 65536)
        text, code, _ = data.decode().split("\0")
        text = text.replace(self.folder, "/src/tenure")
        text = re.sub(rf"(?<=[= ]){re.escape(socket.gethostname())}:(?=\w{{8}}-)", "myhost:", text)
        return int(code), [line.rstrip() for line in text.splitlines()
                           if not line.startswith(WAIT_NOTICE)]

    def close(self):
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.communicate()
        os.close(self.terminal)


class Reader:
    """Types pages into shells, which are given by their prompts."""

    def __init__(self, shells):
        self.shells = shells
        self.token = ""

    def follow(self, page, before=None, wanted=lambda heading: True):
        """Runs the `wanted` sections of a page.

        `before` maps a heading to what happens before its first command.
        """
        path = os.path.join(ROOT, page)
        with open(path, encoding="utf-8") as file:
            text = file.read()
        for content, name in SAVED_FILE.findall(text):
            for shell in self.shells.values():
                pathlib.Path(shell.folder, name).write_text(content, encoding="utf-8")
        lines, before = text.splitlines(), dict(before or {})
        steps = [step for step in steps_of(lines) if wanted(step.heading)]
        check(steps, f"{page} has no commands")
        recording = "TENURE_GOLDEN_WRITE" in os.environ
        outputs = []
        for step in steps:
            before.pop(step.heading, lambda: None)()
            outputs.append(self._type(page, step, recording))
        check(not before, f"{page} has no commands under {list(before)}")
        if recording:
            for step, output in reversed(list(zip(steps, outputs))):
                lines[step.line + 1:step.line + 1 + len(step.output)] = [
                    (step.indent + JOIN_TOKEN.sub(lambda token: token[0][:26] + "...", line))
                    .rstrip() for line in output]
            with open(path, "w", encoding="utf-8") as file:
                file.write("\n".join(lines) + "\n")
        return len(steps)

    def _type(self, page, step, recording):
        is_report = REPORT.match(step.command)
        if is_report and recording:
            time.sleep(SETTLE_S)
        end_s = time.monotonic() + READY_DEADLINE_S
        command = re.sub(r"(?<![\w.])TOKEN\b", self.token, step.command)
        command = command.replace("--wait-for-holders 30s", "--wait-for-holders 1s")
        while True:
            code, output = self.shells[step.prompt].run(command)
            if code == step.exit_code() and (recording or essence(output) == essence(step.output)):
                break
            skip_if_starved(" ".join(output))
            repeats = is_report or (code == 3 and step.command.startswith(REMOVAL))
            check(repeats and time.monotonic() < end_s, "\n".join(
                [f"{page}:{step.line + 1}: `{step.command}` exits with {code} and prints", *output,
                 f"The page has exit code {step.exit_code()} and", *step.output]))
            if step.prompt.endswith("#") and any(" leader" in line for line in step.output):
                # The pages ask the leader, and a busy machine may have elected another.
                self.shells[step.prompt].run(f"tenure cluster transfer {step.prompt[:-1]}")
            time.sleep(0.1)
        if hold := BACKGROUND_HOLD.match(command):
            self.shells[step.prompt].run(f"until grep -qs GRANTED {hold[1]}; do sleep 0.05; done")
        if token := JOIN_TOKEN.search("\n".join(output)):
            self.token = token[0]
        return output
