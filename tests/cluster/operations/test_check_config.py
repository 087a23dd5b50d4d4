"""--check-config beside a running node predicts what the restart will do."""
import contextlib
import os
import pathlib
import re
import shutil
import socket
import subprocess

import pytest

from harness import Cluster, Skip, check, free_port, wait_until
from node_start import SMALL, log_of, unshare, wait_answers

NOBODY = 65534
CLIENTS = 54321  # a group
ANY = "127.0.0.1:0"
CHECK, START = ["--check-config"], []


def command_with(node, options):
    """The node's command without its prefix, in which `options` replace those of the same name."""
    words = node.command(None)[len(node.prefix):]
    for name in set(options) & {word for word in words if word.startswith("--")}:
        del words[words.index(name):words.index(name) + 2]
    return [*words, *options]


def run_with(node, options, prefix=None):
    """(exit code, log) of the node's command with other options; it must end by itself."""
    command = [*(node.prefix if prefix is None else prefix), *command_with(node, options)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
    return done.returncode, done.stderr


def expect_refused(cluster, node, rows):
    """Each row fails the check while the node runs, and both check and start once it is stopped."""
    for modes in ([CHECK], [CHECK, START]):
        for options, code, words in rows:
            for mode in modes:
                ended, text = run_with(node, [*options, *mode])
                check(ended == code and all(word in text for word in words),
                      f"{options} {mode}, running={node.process is not None}: {ended}: {text}")
        if node.process is not None:
            check(node.stop() == 0, "it stops gracefully")
    cluster.restart(node)


def expect_accepted(node, options):
    """The check passes without a warning, and the restart with those options succeeds."""
    code, text = run_with(node, [*options, *CHECK])
    check(code == 0 and "not_checked" not in text, f"{options}: exit {code}: {text}")
    node.stop()
    command = command_with(node, options)
    node.command = lambda _join: list(command)
    node.start()
    wait_answers(node)


def occupy(stack, address, kind=socket.SOCK_STREAM):
    family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET
    other = stack.enter_context(socket.socket(family, kind))
    other.bind(address)
    if kind == socket.SOCK_STREAM:
        other.listen(64)


def drop_privileges(cluster, node):
    """Has the node run as an ordinary user, from a copy of the program that this user can reach."""
    if os.geteuid() == 0:
        copy = shutil.copy(cluster.program("tenured"), cluster.folder)
        node.command = lambda join, command=node.command: [
            copy if word.endswith("/tenured") else word for word in command(join)]
        node.prefix = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]
        os.chmod(cluster.folder, 0o755)
        for path in (node.folder, node.data):
            os.chown(path, NOBODY, NOBODY)


@pytest.mark.quick
@pytest.mark.slow
def case_foreign_addresses():
    """An address of another program is refused, although the node has some of its own in use."""
    with Cluster(1, options=SMALL, ready=False) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        http, taken, udp = free_port(), free_port(), free_port()
        node.options = ["--http", f"127.0.0.1:{http}", "--api", f"127.0.0.1:{udp}"]
        cluster.found()
        path = os.path.join(node.folder, "other.sock")
        for address in (("127.0.0.1", taken), ("127.0.0.2", http), path):
            occupy(stack, address)
        occupy(stack, ("127.0.0.1", udp), socket.SOCK_DGRAM)
        rows = [([f"--{name}", f"127.0.0.1:{taken}"], 2, [f"option={name}", "in use"])
                for name in ("listen", "api", "http", "redis")]
        rows += [([f"--{name}", path], 2, [f"option={name}", "another process listens"])
                 for name in ("socket", "redis")]
        rows += [(["--listen", f"0.0.0.0:{http}", "--http", ANY], 2, ["option=listen", "in use"]),
                 (["--listen", f"127.0.0.1:{udp}", "--api", ANY], 2, ["option=listen", "in use"])]
        expect_refused(cluster, node, rows)
    return f"{len(rows)} refused"


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.silence
def case_own_addresses():
    """What the node has open is no obstacle, for whichever option it is named next."""
    with Cluster(1, options=SMALL) as cluster:
        node = cluster.nodes[0]
        first, second = (f"127.0.0.1:{free_port()}" for _ in range(2))
        path = os.path.join(node.folder, "redis.sock")
        expect_accepted(node, ["--http", first, "--api", second, "--redis", path])
        expect_accepted(node, ["--http", second, "--api", first, "--redis", path])
        expect_accepted(node, ["--redis", first, "--socket-mode", "0666", "--api", ANY,
                               "--listen", f"0.0.0.0:{node.port}"])
        expect_accepted(node, ["--listen", f"[::]:{node.port}"] if has_ipv6() else [])
        node.pause()
        code, text = run_with(node, CHECK)
        node.resume()
        check(code == 0 and "not_checked" not in text, f"beside a stuck node: exit {code}: {text}")


def has_ipv6():
    return socket.has_ipv6 and os.path.exists("/proc/net/if_inet6")


def case_ordinary_user():
    """Errors of the socket and of file access are found, although the socket is the node's own."""
    with Cluster(1, options=SMALL, ready=False) as cluster:
        node = cluster.nodes[0]
        drop_privileges(cluster, node)
        cluster.found()
        expect_refused(cluster, node, [
            (["--socket-group", "nobodies"], 2, ["socket_group", "no such group"]),
            (["--socket-group", "root"], 2, ["socket_group", "member"])])
        if os.geteuid() == 0:
            code, text = run_with(node, CHECK, prefix=[])
            check(code == 0 and text.count("not_checked") == 1 and "as that user" in text,
                  f"checked by root: exit {code}: {text}")
            with contextlib.ExitStack() as stack:
                path = os.path.join(node.folder, "root.sock")
                occupy(stack, path)
                os.chmod(path, 0o600)
                code, text = run_with(node, ["--socket", path, *CHECK])
            check(code == 2 and "another user" in text, f"root's socket: exit {code}: {text}")
        for name, event in (("watermark", "data_refused"), ("credentials", "credentials_refused")):
            path = os.path.join(node.data, name)
            os.chmod(path, 0)
            code, text = run_with(node, CHECK)
            os.chmod(path, 0o600)
            check(code == 3 and event in text and name in text, f"{name}: exit {code}: {text}")
        node.stop()
        node.options = ["--socket-mode", "0060"]  # its own user cannot connect
        node.start()
        wait_until(lambda: log_of(node).count("=started ") == 3, "the third start")
        code, text = run_with(node, CHECK)
        check(code == 0 and "not_checked option=socket" in text, f"mode 0060: {code}: {text}")


@pytest.mark.parametrize("is_first", [False, True], ids=["later_start", "first_start"])
def case_started_once_as_root(is_first):
    """The next start names one of root's files, both users and a cure, and that cure works."""
    if os.geteuid() != 0:
        raise Skip("needs root, to start the node as two users")
    with Cluster(1, options=SMALL, ready=False) as cluster:
        node = cluster.nodes[0]
        drop_privileges(cluster, node)
        service = node.prefix
        node.prefix = [] if is_first else service
        cluster.found()
        node.stop()
        node.prefix = []
        cluster.restart(node)
        cluster.cli(node, "claim", "k", "--owner", "alice", "--ttl", "1h", "--wait", "30s")
        node.stop()
        node.prefix = service
        text = run_with(node, CHECK)[1]
        check("chown -R nobody" in text, f"the check does not warn: {text}")
        code, text = run_with(node, START)
        said = re.search(r'event=data_refused .* advice="(\S+) belongs to user root, but the node '
                         r"runs as nobody\..*`(chown .*)`", text)
        check(code == 3 and said, f"exit {code}: {text}")
        check(os.stat(os.path.join(node.data, said[1])).st_uid == 0, f"{said[1]} is not root's")
        subprocess.run([*said[2].split(), node.data], check=True)
        cluster.restart(node)
        wait_until(lambda: "alice" in cluster.cli(node, "owner", "k")[1], "the lease is back")


def case_groups_of_the_service():
    """The node has a group that its user lacks in a shell, as under SupplementaryGroups=."""
    if os.geteuid() != 0:
        raise Skip("needs root, to give the node a group")
    with Cluster(1, options=SMALL, ready=False) as cluster:
        node = cluster.nodes[0]
        drop_privileges(cluster, node)
        shell, node.prefix = node.prefix, [*node.prefix[:-1], f"--groups=7,{CLIENTS}"]
        shared = os.path.join(cluster.folder, "shared")
        os.mkdir(shared)
        os.chown(shared, 0, CLIENTS)
        os.chmod(shared, 0o775)
        os.mkdir(roots := os.path.join(cluster.folder, "roots"), 0o755)
        node.options = ["--socket-group", str(CLIENTS), "--redis", f"{shared}/redis.sock"]
        cluster.found()
        code, text = run_with(node, CHECK, prefix=shell)
        check(code == 0 and "not_checked option=socket" in text and
              "not_checked option=redis" in text, f"without the group: exit {code}: {text}")
        code, text = run_with(node, CHECK)
        check(code == 0 and "not_checked" not in text, f"with the group: exit {code}: {text}")
        for options, prefix in ((["--socket-group", "root"], None),
                                (["--socket", f"{roots}/api.sock"], shell),
                                (["--socket", f"{shared}/no/such/api.sock"], shell)):
            code, text = run_with(node, [*options, *CHECK], prefix=prefix)
            check(code == 2, f"{options} is no matter of the node's groups: exit {code}: {text}")
        node.stop()
        code, text = run_with(node, CHECK, prefix=shell)
        check(code == 2 and "socket_refused status=IO" in text and "socket_group" in text,
              f"beside no node: exit {code}: {text}")


def case_node_out_of_sight():
    """Beside a node in another PID namespace, the check says what it could not check."""
    with Cluster(1, options=SMALL, ready=False) as cluster:
        node = cluster.nodes[0]
        cluster.found()
        if os.geteuid() != 0:
            raise Skip("needs root, to make a PID namespace")
        hidden = unshare("--pid", "--fork", "--mount-proc")
        code, text = run_with(node, [*CHECK, "--log-level", "error"], prefix=hidden)
        warnings = [line for line in text.splitlines() if "not_checked" in line]
        check(code == 0 and len(warnings) == 2, f"exit {code}: {text}")
        check("option=listen" in warnings[0] and "option=socket" in warnings[1], warnings)


@pytest.mark.quick
@pytest.mark.slow
def case_options_against_stored_state():
    """Options that do not suit the node's cluster or credentials are refused as a start does."""
    with Cluster(1, options=SMALL) as cluster, Cluster(3, options=SMALL, tls=False) as plain, \
            Cluster(1, options=SMALL) as other:
        node = cluster.nodes[0]
        expect_refused(cluster, node, [(["--join", other.entrance(other.nodes[0])], 3,
                                        ["join_refused", "belongs to cluster"])])
        expect_accepted(node, ["--join", cluster.entrance(node)])

        plain.options.remove("--no-tls")
        code, text = run_with(plain.nodes[1], CHECK)
        check(code == 3 and "no certificate" in text, f"TLS in a plaintext cluster: {code}: {text}")

        foreign = pathlib.Path(other.nodes[0].data, "credentials").read_bytes()
        node.stop()
        for name, content, word in (("credentials", b"x", "is damaged"),
                                    ("credentials", foreign, "another node's"),
                                    ("identity", b"x", "not an identity file")):
            path = pathlib.Path(node.data, name)
            before = path.read_bytes()
            path.write_bytes(content)
            for mode in (CHECK, START):
                code, text = run_with(node, mode)
                check(code == 3 and word in text, f"{name} {mode}: exit {code}: {text}")
            path.write_bytes(before)
