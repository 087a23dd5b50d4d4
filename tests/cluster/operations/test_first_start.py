"""A first start: a fresh host, a refusal that touches nothing, files as editors save them."""
import os
import pathlib
import socket
import subprocess
import sys

import pytest

from harness import Cluster, check, free_port, wait_until
from node_start import SMALL, log_of, mode_of, unshare, wait_answers

SAMPLE = pathlib.Path(__file__).resolve().parents[3] / "docs" / "tenured.conf"
SECRET_AT = len("tenure-join-1-") + 64

# Run in namespaces of its own, it gives a command an empty /run and /var/lib, and a loopback.
FRESH_HOST = """
import fcntl, os, socket, struct, subprocess, sys
for folder in ("/run", "/var/lib"):
    subprocess.run(["mount", "-n", "-t", "tmpfs", "-o", "mode=755", "none", folder], check=True)
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
fcntl.ioctl(socket.socket(), SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
os.umask(0o077)
os.execv(sys.argv[1], sys.argv[1:])
"""


def run(command):
    """(exit code, all output) of a command that ends by itself."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=20,
                          check=False)
    return done.returncode, done.stdout.decode(errors="replace")


@pytest.mark.quick
@pytest.mark.slow
def case_fresh_host():
    """With every default path, and with the sample configuration, a node starts and serves."""
    fresh = [*unshare("--map-root-user", "--mount", "--net"), sys.executable, "-c", FRESH_HOST]
    for options in (["--advertise", "127.0.0.1:7420"], ["--config", str(SAMPLE)]):
        with Cluster(1, ready=False) as cluster:
            node = cluster.nodes[0]
            command = [*fresh, cluster.program("tenured"), *options]
            code, text = run([*command, "--check-config"])
            check(code == 0, f"{options} --check-config: exit {code}: {text}")
            node.command = lambda _join, command=command: command
            node.start()
            folder = os.path.join("/proc", str(node.process.pid), "root", "run/tenure")
            wait_until(lambda node=node: log_of(node), "a line in the log")  # /run is its own now
            node.socket_path = f"{folder}/api.sock"
            wait_answers(node)
            check(mode_of(folder) == 0o755, f"the folder has mode {mode_of(folder):o}")
            code, out, err = cluster.cli(node, "cluster", "init")
            check(code == 0, f"cluster init: exit {code}: {out}{err}")
    return "started twice"


def tree(folder):
    """Each file below the folder, with the time of its last change."""
    return {path: path.lstat().st_ctime_ns for path in [folder, *folder.rglob("*")]}


def refusals(folder, running, token):
    """(options, exit code, words of the one line) of what can't start."""
    (folder / "plain").write_text("mine")
    (folder / "cut").write_text(token[:-9])
    (folder / "token").write_text(token)
    (folder / "open").mkdir()
    (folder / "open").chmod(0o777)
    return [
        ({"--listen": running.address}, 2, "already in use"),
        ({"--socket": running.socket_path}, 2, "another process listens"),
        ({"--socket": folder / "plain"}, 2, "not a socket"),
        ({"--socket": folder / "plain" / "api.sock"}, 2, "Not a directory"),
        ({"--socket": folder / "open" / "api.sock"}, 2, "any user"),
        ({"--socket": folder / "no" / "parent" / "api.sock"}, 2, "create this folder"),
        ({"--socket-group": "no-such-group"}, 2, "no such group"),
        ({"--join-file": folder / "cut"}, 2, "incomplete"),
        ({"--join-file": folder / "plain"}, 2, "begins with"),
        ({"--join-file": folder / "open"}, 2, "Is a directory"),
        ({"--join-file": folder / "token", "--no-tls": None}, 2, "needs TLS"),
        ({"--join": running.address}, 2, "takes a join token"),
        ({"--data": folder / "no" / "parent"}, 3, "No such file"),
        ({"--data": folder / "plain"}, 3, "Not a directory"),
    ]


def case_refused_start():
    """--check-config refuses what a start does, in the same words, and neither changes a file."""
    with Cluster(2, options=SMALL, ready=False) as cluster, socket.socket(
            type=socket.SOCK_DGRAM) as udp:
        running, idle = cluster.nodes
        cluster.found()
        idle.start()  # leaves a directory that has files, and is in no cluster
        wait_answers(idle)
        idle.stop()
        folder = pathlib.Path(idle.folder)
        udp.bind(("127.0.0.1", free_port()))
        rows = refusals(folder, running, cluster.entrance(running))
        rows.append(({"--listen": f"127.0.0.1:{udp.getsockname()[1]}"}, 2, "UDP"))
        for changed, code, words in rows:
            used = [idle.data] if changed.keys() & {"--listen", "--join"} else []
            for data in (folder / "new", *used):
                options = {"--data": data, "--socket": folder / "run" / "api.sock",
                           "--listen": idle.address, **changed}
                command = [cluster.program("tenured"),
                           *(str(word) for pair in options.items() for word in pair if word)]
                before = tree(folder)
                for mode in ([], ["--check-config"]):
                    ended, text = run(command + mode)
                    what = f"{changed} {mode}: exit {ended}: {text}"
                    check(ended == code and words in text and text.count("\n") == 1, what)
                    check(tree(folder) == before, f"files were changed by {what}")
        code, text = run([*running.command(None), "--check-config"])
        check(code == 0, f"the port and socket of the node itself are no obstacle: {text}")
        code, text = run(running.command(None))
        check(code == 3 and "in use by pid" in text, f"a second start: exit {code}: {text}")
    return f"{len(rows)} refusals"


def saved(text):
    """The text as editors and shells write it."""
    crlf = text.replace("\n", "\r\n")
    return [
        text.encode("utf-8-sig"), crlf.encode("utf-8-sig"), text.replace("\n", "\r").encode(),
        f"\ufeff{crlf}".encode("utf-16-le"), f"\ufeff{text}".encode("utf-16-be"),
        text.encode("utf-16-le"), text.rstrip().encode(), (crlf + "\x1a").encode(),
        ("\n  " + text.replace("\n", " \t\n") + "\n" * 2000).encode(),
    ]


def check_no_secret(token, text):
    pieces = (token[at:at + 6] for at in range(SECRET_AT - 2, SECRET_AT + 20))
    check(not any(piece in text for piece in pieces), f"the secret of {token} is in: {text}")


def misplaced(token, folder):
    """Command lines with a token that is damaged, or is where none belongs."""
    (folder / "quoted.conf").write_text(f'join = "{token}!"\n')
    (folder / "bare.conf").write_text(f"{token[14:]}\n")
    return [
        ["--join", f'"{token}'], ["--join", token[1:]], ["--join", token[14:]],
        ["--join", f"{token},127.0.0.1:1"], ["--join", token[:80], token[80:]],
        ["--join", f"{token[:70]}\n{token[70:]}"], [token], [f"--joinn={token}"],
        [f"--join {token}"], ["--join", token, "--join", token], ["--join-file", token],
        ["--config", token], ["--name", token], ["--advertise", token],
        ["--config", str(folder / "quoted.conf")], ["--config", str(folder / "bare.conf")],
        ["--inspect", str(folder), f"--join={token}"],
    ]


def case_saved_text():
    """Token and configuration files work however they were saved; no error shows a secret."""
    with Cluster(3, options=SMALL, ready=False) as cluster:
        first, second, third = cluster.nodes
        cluster.found()
        token = cluster.entrance(first, uses=2)
        folder = pathlib.Path(second.folder)
        path = folder / "file"
        checks = [cluster.program("tenured"), "--check-config", "--socket", second.socket_path,
                  "--listen", second.address]
        data = folder / "d\u00e4ta \u20ac\U0001f512"
        for content in saved(f'# a comment\ndata = "{data}"\nvoters = 5 # the last line\n'):
            path.write_bytes(content)
            code, text = run([*checks, "--config", str(path)])
            check(code == 0 and f'data = "{data}"' in text and "voters = 5" in text,
                  f"{content[:60]}: exit {code}: {text}")
        checks += ["--data", second.data]
        for content in saved(f"{token}\n"):
            path.write_bytes(content)
            code, text = run([*checks, "--join-file", str(path)])
            check(code == 0, f"{content[:30]}: exit {code}: {text}")
        for options in misplaced(token, folder):
            code, text = run([*checks, *options] if options[0] != "--inspect"
                             else [checks[0], *options])
            check_no_secret(token, text)
            check(code == 2, f"{options}: exit {code}: {text}")

        second.start(join=f"\u00a0{token} \r\n")
        path.write_bytes(b"\xef\xbb\xbf\r\n")  # an empty file
        third.options = ["--join-file", str(path)]
        third.start()
        wait_until(lambda: "join_file_awaited" in log_of(third), "it waits for its token")
        path.write_text(token[:-9])
        wait_until(lambda: "incomplete" in log_of(third), "it says what is wrong with the file")
        path.write_text(f"{token}\r\n", encoding="utf-16")
        for node in (second, third):
            wait_until(node.is_member, f"node {node.number} is a member")
        for node in cluster.nodes:
            check_no_secret(token, log_of(node))
        check(not os.path.exists(data), "--check-config makes no directory")
    return "all read, no secret shown"
