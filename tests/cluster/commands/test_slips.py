"""A slip gets its cause and its remedy, also where no terminal is watching."""
import grp
import os
import re
import socket
import ssl
import subprocess

import pytest

from harness import Cluster, Skip, check, wait_until
from node_reports import id_of, lines_of
from terminal import at_terminal, expect

pytestmark = pytest.mark.quick

NOBODY = 65534


def run(program, *words, **keywords):
    done = subprocess.run([os.path.join(os.environ["TENURE_BUILD"], program), *words],
                          capture_output=True, text=True, timeout=30, check=False, **keywords)
    return done.returncode, done.stdout, done.stderr


def expect_missing_dashes(*words):
    code, out, err = run("tenure", *words)
    check((code, out) == (122, "") and "then -- and a command" in err, f"{words}: {code} {err}")


@pytest.mark.parametrize("command", ["hold", "elect", "teardown", "run"])
def case_a_command_without_dashes_is_a_usage_error(command):
    own = ["--data", "unused"] if command == "run" else ["job"]
    for words in (["df", "-h"], ["df", "--help"], ["cat", "-v", "file"], ["df"],
                  ["git", "log", "-h", "--", "file"]):
        expect_missing_dashes(command, *own, *words)
    for words in ([*own, "-h"], ["--help"], ["-h", *own, "--", "true"]):
        code, out, _ = run("tenure", command, *words)
        check(code == 0 and f"tenure {command}" in out, f"{words} does not help: exit {code}")


def case_run_knows_every_switch_of_the_node():
    """The word after a switch is no value, so it begins the command."""
    switches = re.findall(r"--[a-z-]+", " ".join(
        re.findall(r"^  (--[a-z, -]+)$", run("tenured", "--help")[1], re.MULTILINE)))
    check("--ephemeral" in switches and "--no-tls" in switches, f"the switches are {switches}")
    for switch in {*switches} - {"--version", "--keep-access-tokens", "--json"}:
        expect_missing_dashes("run", switch, "df", "-h")


def case_fixed_words_have_any_letter_case(tmp_path):
    (tmp_path / "conf").write_text('log_format = "JSON"; log_level = "Warn"; log_leases = "OFF";')
    code, out, err = run("tenured", "--config", tmp_path / "conf", "--data", tmp_path / "data",
                         "--socket", tmp_path / "api.sock", "--check-config")
    check(code == 0 and 'log_format = "json"' in out, f"exit {code}: {out}{err}")


def ask_over_http(_, node):
    with socket.create_connection((node.host, node.port), timeout=10) as connection:
        connection.sendall(b"GET / HTTP/1.1\r\nHost: node\r\n\r\n")
        connection.recv(1000)


def ask_over_https(_, node):
    """With a curve that nodes do not use, the handshake ends before the certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_ecdh_curve("prime256v1")
    with socket.create_connection((node.host, node.port), timeout=10) as connection, \
            pytest.raises(OSError):
        context.wrap_socket(connection, server_hostname="node")


def ask_by_url(cluster, node):
    """With OpenSSL's defaults, the client gets the certificate for peers, and refuses it."""
    url = f"tenure://{node.address}?token_file={cluster.token_file()}"
    expect(run("tenure", "status", "--socket", url, env={**os.environ, "OPENSSL_CONF": os.devnull}),
           6, "not the one of --listen")


@pytest.mark.parametrize("ask, tls", [(ask_over_http, False), (ask_over_http, True),
                                      (ask_over_https, True), (ask_by_url, True)])
@pytest.mark.slow
def case_a_client_at_the_port_for_peers_is_logged_once(ask, tls):
    with Cluster(1, with_api=tls, options=[] if tls else ["--no-tls"]) as cluster:
        node, = cluster.nodes
        socket.create_connection((node.host, node.port)).close()
        node.status()
        check(not lines_of(node, "wrong_protocol"), "a probe that only connects is logged")
        for _ in range(3):
            ask(cluster, node)
        line, = wait_until(lambda: lines_of(node, "wrong_protocol"), "the line", 10)
        check(f"api={node.api_address if tls else 'off'} " in line, line)
        check(not lines_of(node, "link_refused"), "the client is taken for a node")


@pytest.mark.slow
def case_refusals_name_the_remedy():
    with Cluster(3) as cluster, Cluster(1) as other:
        leader, node = cluster.leader(), other.nodes[0]
        expect(cluster.cli(leader, "cluster", "remove", id_of(leader)), 2,
               "`tenure cluster transfer`")
        expect(cluster.cli(leader, "cluster", "set", "voter", "5"), 2,
               r"Did you mean voters\?\n`tenure cluster settings`")
        node.kill()
        node.start(join=cluster.entrance(leader))
        check(node.process.wait(30) == 3, node.tail())
        line, = lines_of(node, "join_refused")
        check("empty data directory" in line and "without the token\"" in line, line)


@pytest.mark.parametrize("folder_mode, socket_mode, remedy", [
    (0o755, 0o660, "api.sock is open to the group GROUP"),
    (0o750, 0o666, " is open to the group GROUP"),
    (0o700, 0o666, " is open only to its owner"),
    (0o755, 0o600, "socket_mode and socket_group"),
])
def case_denied_at_the_socket_names_the_group(folder_mode, socket_mode, remedy, tmp_path):
    if os.geteuid() != 0:
        raise Skip("it needs root to become another user")
    with socket.socket(socket.AF_UNIX) as server, \
            open(os.path.join(os.environ["TENURE_BUILD"], "tenure"), "rb") as program:
        (folder := tmp_path / "run").mkdir()
        server.bind(str(folder / "api.sock"))
        os.chmod(folder / "api.sock", socket_mode)
        folder.chmod(folder_mode)
        tmp_path.chmod(0o755)
        # By descriptor and relative path, since that user may not enter the directories above.
        done = subprocess.run([f"/proc/self/fd/{program.fileno()}", "status", "--socket",
                               "run/api.sock"], cwd=tmp_path, pass_fds=[program.fileno()],
                              user=NOBODY, group=NOBODY, extra_groups=[], capture_output=True,
                              text=True, timeout=30, check=False)
    expect((done.returncode, done.stdout, done.stderr), 6,
           remedy.replace("GROUP", grp.getgrgid(os.getegid()).gr_name))


@pytest.mark.slow
def case_one_node_is_singular_at_a_terminal():
    with Cluster(1, ready=False) as cluster:
        place = ["--dir", f"{cluster.folder}/dev"]
        expect(run("tenure", "cluster", "dev", "1", *place), 0, "")
        expect(at_terminal(cluster, cluster.nodes[0], "cluster", "dev", "--stop", *place), 0,
               r"stopped 1 node$")
