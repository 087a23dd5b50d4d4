"""Users' names and files on the command line: what is printed, and where a snapshot goes."""
import json
import os
import stat
import subprocess

import pytest

from harness import Cluster, check
from held_commands import Held

# A name, and how it is printed behind `field=`.
NAMES = {
    "box GRANTED token=1": '"box GRANTED token=1"',
    '"box"': r'"\"box\""',
    "'box'": "\"'box'\"",
    "a\\ b": r'"a\\ b"',
    "box ": '"box "',
    "box\u00a0GRANTED": r'"box\xc2\xa0GRANTED"',
    "box\u200b": r'"box\xe2\x80\x8b"',
    "box\u3000": r'"box\xe3\x80\x80"',
    "a\\x20b": r"a\\x20b",
    "user=7": "user=7",
    "none": "none",
    "bo\u00eete": "bo\u00eete",
}


def case_cli_names():
    """No name passes for a field or for another name, in any command."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]

        def say(*words):
            return cluster.cli(node, *words)[1]
        with Held(cluster, node, "--json", verb="watch") as watch:
            watch.line()
            say("take", "first")
            resume = json.loads(watch.line())["resume"]
        for name, shown in NAMES.items():
            said = say("take", name, "--owner", name, "--meta", name, "--identity", name)
            check(said.startswith(f"{shown} GRANTED ") and said.endswith(f" owner={shown}\n"), said)
            said = say("claim", name)
            check(said.startswith(f"{shown} HELD holder={shown} state=own "), said)
            for said in (say("owner", name), say("list", "--owner", name)):
                check(said.startswith(f"{shown} own ")
                      and said.endswith(f" owner={shown} meta={shown} identity={shown}\n"), said)
        name, shown = next(iter(NAMES.items()))
        version = cluster.cli_json(node, "renew-all", "--owner", name)[1]["set_version"]
        said = say("take", name, "--owner", "b c")
        check(f' owner="b c" taken_from={shown} ' in said, said)
        said = say("renew-all", "--owner", name, "--set-version", str(version))
        check(f"\nleft {shown} token=" in said, said)
        with Held(cluster, node, name, "--from", resume, verb="watch") as watch:
            said = [watch.line(), watch.line()][1]
            check(said.startswith(f"{shown} transferred ")
                  and said.endswith(f' owner="b c" taken_from={shown}'), said)
        check(say("owner", "token=1") == '"token=1" none\n', "a key that reads as a field")
        check_secrets(cluster)
    return f"{len(NAMES)} names"


def check_secrets(cluster):
    """An error does not repeat a secret that was given in the wrong place."""
    node = cluster.nodes[0]
    token = cluster.entrance(node)
    secret = token.removeprefix("tenure-join-")[:12]
    key = f"-----BEGIN PRIVATE KEY-----\n{secret}\n-----END PRIVATE KEY-----"
    for words in (("cluster", "revoke", token), ("cluster", "remove", token), (token,),
                  ("cluster", "init", f"--join={token}"), ("take", token + "\n"),
                  ("snapshot", "inspect", token),
                  ("cluster", "init", "--ca-cert", key, "--ca-key", key)):
        code, out, err = cluster.cli(node, *words, "--json")
        check(code != 0 and err and secret not in out + err, f"exit {code}: {out}{err}")


def case_cli_large_tokens():
    """A reader that holds numbers as doubles tells any two tokens apart."""
    def exactly(text):
        return json.loads(text, parse_int=float)
    with Cluster(1, ready=False) as cluster:
        node = cluster.nodes[0]
        cluster.found("--token-floor", str(2 ** 53 - 8))
        cluster.wait_ready()
        replies = [exactly(cluster.cli(node, "take", f"k{number}", "--json")[1])["outcomes"][0]
                   for number in range(12)]
        tokens = [reply["token"] for reply in replies]
        with node.api() as api:
            true = [api.owner_of(f"k{number}")["token"] for number in range(12)]
        check(true[0] < 2 ** 53 < true[-1], f"the tokens cross 2^53: {true}")
        check(tokens == [token if token <= 2 ** 53 else str(token) for token in true], f"{tokens}")
        lease = exactly(cluster.cli(node, "owner", "k11", "--json")[1])["leases"][0]
        check(lease["token"] == str(true[-1]), f"owner: {lease}")
        path = os.path.join(cluster.folder, "snapshot")
        cluster.cli(node, "snapshot", "save", path)
        found = exactly(cluster.cli(node, "snapshot", "inspect", path, "--json")[1])
        check(found["token"] == str(true[-1]), f"snapshot inspect: {found}")
        found = exactly(cluster.cli(node, "snapshot", "restore", path, "--wait-for-holders=0s",
                                    "--data", path + ".data",
                                    "--token-floor", str(2 ** 62), "--json")[1])
        check(isinstance(found["token"], str) and int(found["token"]) >= 2 ** 62, f"{found}")


class Snapshots:
    """Runs `tenure snapshot` in a folder of its own."""

    def __init__(self, cluster):
        self.folder = os.path.join(cluster.folder, "files")
        self.command = [os.path.abspath(cluster.program("tenure")), "--socket",
                        cluster.nodes[0].socket_path, "snapshot"]
        os.mkdir(self.folder)

    def path(self, name):
        return os.path.join(self.folder, name)

    def run(self, *words, code=0, **how):
        done = subprocess.run([*self.command, *words], cwd=self.folder, timeout=30, check=False,
                              **{"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **how})
        check(done.returncode == code, f"{words}: exit {done.returncode}: {done.stderr}")
        return done

    def expect_whole(self, content, what):
        found = json.loads(self.run("inspect", "-", "--json", input=content).stdout)
        check(found["leases_own"] == 200 and found["bytes"] == len(content), f"{what}: {found}")

    def expect_file(self, name):
        with open(self.path(name), "rb") as file:
            self.expect_whole(file.read(), name)


@pytest.mark.quick
@pytest.mark.slow
def case_snapshot_targets():
    """A snapshot is written through whatever is not a regular file, which stays what it is."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        # More than a pipe holds.
        api.many("claim", [{"key": f"k{number}", "meta": b"m" * 1000} for number in range(200)],
                 owner="o", ttl_ms=600000)
        files = Snapshots(cluster)
        check_fifo(files)
        check_links(files)
        check_standard_output(files)
        with_devices = check_devices(files)
        content = files.run("save", "-").stdout
        found = json.loads(files.run("restore", "-", "--wait-for-holders=0s", "--data", "new",
                                     "--json",
                                     input=content).stdout)
        check(os.path.exists(files.path("new/identity")), f"restored from a pipe: {found}")
        files.run("restore", "-", "--wait-for-holders=0s", "--data", "cut", input=content[:-1],
                  code=3)
        left = [name for name in os.listdir(files.folder) if name in ("-", "cut") or "." in name]
        check(not left, f"left behind: {left}")
    return None if with_devices else "without devices, which only root can make"


def check_fifo(files):
    os.mkfifo(files.path("fifo"))
    with open(files.path("read"), "wb") as read, subprocess.Popen(["cat", files.path("fifo")],
                                                                  stdout=read) as reader:
        try:
            files.run("save", "fifo")
            check(stat.S_ISFIFO(os.lstat(files.path("fifo")).st_mode), "the FIFO was replaced")
            reader.wait(timeout=30)
        finally:
            reader.kill()
    files.expect_file("read")


def check_links(files):
    os.mkdir(files.path("sub"))
    os.symlink("sub/second", files.path("first"))
    os.symlink("target", files.path("sub/second"))
    for _ in ("the target is new", "the target is replaced"):
        files.run("save", "first")
        check(os.path.islink(files.path("first")) and os.path.islink(files.path("sub/second")),
              "a link was replaced")
        check(os.stat(files.path("sub/target")).st_mode & 0o777 == 0o600, "only its owner reads it")
        files.expect_file("sub/target")
    os.symlink("loop", files.path("loop"))
    for name, code in (("loop", 8), ("sub", 8), ("missing/file", 2)):
        check(name.encode() in files.run("save", name, code=code).stderr, f"{name} is named")
    files.run("save", "n" * 255)
    with open(files.path("open"), "w+b") as file:
        file.write(b"x" * 1000000)
        file.flush()
        os.symlink(f"/proc/self/fd/{file.fileno()}", files.path("descriptor"))
        files.run("save", "descriptor", pass_fds=[file.fileno()])
        file.seek(0)
        files.expect_whole(file.read(), "an open descriptor")


def check_standard_output(files):
    """It gets the snapshot and nothing else."""
    os.symlink("/proc/self/fd/1", files.path("stdout"))
    for name in ("-", "stdout"):
        done = files.run("save", name, "--json")
        files.expect_whole(done.stdout, name)
        check(json.loads(done.stderr)["bytes"] == len(done.stdout), f"{name}: {done.stderr}")
        with open(files.path("redirected"), "wb") as file:
            files.run("save", name, stdout=file)
        files.expect_file("redirected")
    reading, writing = os.pipe()
    os.close(reading)
    files.run("save", "-", stdout=writing, code=8)
    os.close(writing)
    terminal = os.openpty()
    files.run("save", "-", stdout=terminal[1], code=2)
    for end in terminal:
        os.close(end)


def check_devices(files):
    """With device nodes of its own, like /dev/null and /dev/full."""
    for name, minor, code in (("null", 3, 0), ("full", 7, 8)):
        try:
            os.mknod(files.path(name), stat.S_IFCHR | 0o600, os.makedev(1, minor))
            os.close(os.open(files.path(name), os.O_WRONLY))
        except PermissionError:
            return False
        files.run("save", name, code=code)
        check(stat.S_ISCHR(os.lstat(files.path(name)).st_mode), f"the device {name} was replaced")
    return True
