"""Nodes and clients with each release of OpenSSL, beside those of the previous release of Tenure.

The cases are `engine`, so that the builds happen once, and while no other test runs.
"""
import os
import pathlib
import re
import subprocess
import time

import msgpack
import pytest

import release
from certificates import make_certificate, rotate, signs
from credentials_file import credentials_of, replace_credential
from forming import expect_held, take
from harness import Cluster, Node, Skip, check, free_port, wait_until
from node_reports import id_of, lines_of
from release_files import build_release, unpack_packages, unpacked_command
from test_debian import run
from test_unit import ROOT

pytestmark = [pytest.mark.engine, pytest.mark.timeout(1800)]
KINDS = ("earlier", "system", "3.5", "4.0")  # the first two have the machine's OpenSSL
OPENSSL_4 = ROOT / "build/conda/openssl-4/bin/openssl"
DAY_S = 24 * 3600
HANG_S = 90
ML_KEM_SHARE_LEN = 1184  # which a ClientHello has from OpenSSL 3.5 on


@pytest.fixture(scope="session")
def programs(build: pathlib.Path,
             tmp_path_factory: pytest.TempPathFactory) -> dict[str, pathlib.Path]:
    """The folder with `tenured` and `tenure`, by kind."""
    if not OPENSSL_4.exists():
        raise Skip("no OpenSSL 4; `scripts/setup --all` installs it")
    run("cmake", "--preset", "openssl-4", "-S", ROOT)
    run("cmake", "--build", ROOT / "build/openssl-4", "--target", "tenured", "tenure")
    check("libssl.so.4" in run("ldd", ROOT / "build/openssl-4/tenured"), "it has another OpenSSL")
    static = build_release(run("dpkg", "--print-architecture"), tmp_path_factory.mktemp("static"))
    return dict(zip(KINDS, (pathlib.Path(release.build(release.LAST)), build, static.prefix / "bin",
                            ROOT / "build/openssl-4")))


@pytest.fixture(scope="session")
def tls_clients(programs: dict[str, pathlib.Path]) -> dict[str, list[pathlib.Path | str]]:
    """The command `openssl` of the releases whose handshake is larger than that of 3.0."""
    arch = run("dpkg", "--print-architecture")
    root = ROOT / f"build/sysroot/{arch}-openssl"
    unpack_packages(arch, root, "openssl")
    return {"3.5": unpacked_command(root, "openssl"), "4.0": [OPENSSL_4]}


def age_certificate(node: Node, signer: Node) -> None:
    """Gives a stopped node its certificate with the dates of three weeks ago, so that a renewal is
    due. A static program cannot be given another clock."""
    files = {name: pathlib.Path(node.folder, name) for name in ("certificate", "authority", "key")}
    files["certificate"].write_bytes(credentials_of(node)["certificate"])
    files["authority"].write_bytes(credentials_of(signer)["authorities"])
    files["key"].write_bytes(credentials_of(signer)["authority-key"])
    begin, end = (time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + days * DAY_S))
                  for days in (-21, 9))
    run(OPENSSL_4, "x509", "-in", files["certificate"], "-out", files["certificate"], "-CA",
        files["authority"], "-CAkey", files["key"], "-not_before", begin, "-not_after", end)
    replace_credential(node, "certificate", files["certificate"].read_bytes())


def check_clients(cluster: Cluster, programs: dict[str, pathlib.Path], token_file: str) -> None:
    for node in cluster.nodes:
        for folder in programs.values():
            run(folder / "tenure", "--socket", cluster.url([node], token_file), "--deadline=60s",
                "take", "remote")


@pytest.mark.parametrize("founder", KINDS)
def case_openssl_mixed(programs: dict[str, pathlib.Path], founder: str) -> None:
    """The founder signs for a node of each other kind, at its join and at its renewal. Then all
    rotate the CA and the keys, and each node gets the program of the next."""
    kinds = sorted(KINDS, key=lambda kind: kind != founder)
    with Cluster(len(kinds), ready=False, with_api=True, build=str(programs[founder])) as cluster:
        for node, kind in zip(cluster.nodes, kinds):
            node.program = str(programs[kind] / "tenured")
        first, *others = cluster.nodes
        cluster.found("--voters", "1")
        check(cluster.cli(first, "cluster", "set", "standbys", "0")[0] == 0, "standbys stay")
        for node in others:
            node.start(join=cluster.entrance(first))
            wait_until(node.is_member, f"node {node.number} is a member", HANG_S)
        ids, token = list(map(id_of, cluster.nodes)), take(first, "box")

        for node in others:
            check(node.stop() == 0 and not signs(node), f"node {node.number} could sign for itself")
            age_certificate(node, first)
            node.start()
        for node in others:
            wait_until(lambda: lines_of(node, "certificate_renewed"),
                       f"node {node.number} has a new certificate", HANG_S)

        for name, count in (("voters", "3"), ("standbys", "1")):
            check(cluster.cli(first, "cluster", "set", name, count)[0] == 0, f"{name} stay")
        wait_until(lambda: all(map(signs, others)), "all have the CA's key", HANG_S)
        token_file, old_ca = cluster.token_file(), credentials_of(first)["authorities"]
        check_clients(cluster, programs, token_file)
        rotate(cluster, first, "rotate-authority")
        rotate(cluster, first, "rotate-keys")
        wait_until(lambda: all(old_ca not in credentials_of(node)["authorities"]
                               for node in cluster.nodes), "all have dropped the old CA", HANG_S)

        for node, kind in zip(cluster.nodes, [*kinds[1:], kinds[0]]):
            check(node.stop() == 0, f"node {node.number} fails at its stop")
            node.program = str(programs[kind] / "tenured")
            cluster.restart(node)
            expect_held(node, "box", token)
        check_clients(cluster, programs, token_file)
        check(list(map(id_of, cluster.nodes)) == ids, "a node's id has changed")


def ask(client: list[pathlib.Path | str], port: int, request: bytes, reply: bytes) -> int:
    """Sends a request after which the node hangs up, or none. Returns the bytes that the client,
    with its defaults, has sent in the handshake."""
    done = subprocess.run([*client, "s_client", "-connect", f"127.0.0.1:{port}",
                           *(["-ign_eof"] if request else [])], input=request, capture_output=True,
                          timeout=HANG_S, check=False,
                          env={**os.environ, "OPENSSL_CONF": os.devnull})
    found = re.search(rb"written (\d+) bytes.*New, TLSv1.3, Cipher is TLS_", done.stdout, re.DOTALL)
    check(found and reply in done.stdout, f"port {port} refuses {client[-1]}: {done}")
    return int(found[1])


@pytest.mark.parametrize("kind", KINDS)
def case_openssl_handshakes(programs: dict[str, pathlib.Path],
                            tls_clients: dict[str, list[pathlib.Path | str]], kind: str) -> str:
    """A handshake with a post-quantum key share passes each port's limits for strangers."""
    with Cluster(1, ready=False, with_api=True, build=str(programs[kind])) as cluster:
        node, http, redis = cluster.nodes[0], free_port(), free_port()
        certificate, key = make_certificate(cluster, "redis")
        node.options = ["--http", f"127.0.0.1:{http}", "--redis", f"127.0.0.1:{redis}",
                        "--redis-tls-cert", certificate, "--redis-tls-key", key]
        cluster.start()
        cluster.token_file()  # The ports have no certificate until the cluster has its root.
        talks = ((node.port, b"", b""),
                 (node.api_port, msgpack.packb([0, 1, "count", {}]), b"DENIED"),
                 (http, b"GET /readyz HTTP/1.0\r\n\r\n", b" 200 OK"),
                 (redis, b"*1\r\n$4\r\nQUIT\r\n", b"+OK"))
        sent = [ask(client, *talk) for client in tls_clients.values() for talk in talks]
        check(min(sent) > ML_KEM_SHARE_LEN, f"a handshake had no such share: {sent}")
    return f"{min(sent)} to {max(sent)} bytes"
