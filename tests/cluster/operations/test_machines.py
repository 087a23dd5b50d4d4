"""Machines as they come: their openssl.cnf, their limit of open files, their address families."""
import contextlib
import glob
import os
import platform
import resource
import socket
import subprocess
import sys
import time

import pytest

from harness import Cluster, Skip, check, free_port, wait_until
from hosts import Names
from node_start import unshare

CONFIG = 2
TLS_POLICY = ("openssl_conf = init\n[init]\nssl_conf = ssl\n"
              "[ssl]\nsystem_default = policy\n[policy]\n")
LIBRARY = "openssl_conf = init\n[init]\n"

# A node without TLS is not concerned by the first kind.
NO_TLS = {
    TLS_POLICY + "CipherString = DEFAULT:@SECLEVEL=4\n": "SECLEVEL",
    TLS_POLICY + "CipherString = DEFAULT:@SECLEVEL=5\n": "SECLEVEL",
    TLS_POLICY + "Protocol = -TLSv1.3\n": "no protocols available",
    TLS_POLICY + "SignatureAlgorithms = RSA-PSS+SHA256\n": "ECDSA",
}
NO_KEYS = {
    LIBRARY + "providers = all\n[all]\nbase = base\n[base]\nactivate = 1\n": "no provider",
    LIBRARY + "alg_section = all\n[all]\ndefault_properties = fips=yes\n": "no provider",
    LIBRARY + "random = random\n[random]\nrandom = NO-SUCH-DRBG\n": "no random bytes",
    "config_diagnostics = 1\n" + LIBRARY + "no_such_module = all\n[all]\n": "refuses the file",
}
HARMLESS = TLS_POLICY + ("CipherString = DEFAULT:@SECLEVEL=3\nMinProtocol = TLSv1\n"
                         "MaxProtocol = TLSv1.2\nGroups = P-384\nRecordPadding = 16384\n"
                         "Ciphersuites = TLS_AES_256_GCM_SHA384\n")


def with_openssl_conf(cluster, text):
    path = os.path.join(cluster.folder, "openssl.cnf")
    with open(path, "w", encoding="ascii") as file:
        file.write(text)
    for node in cluster.nodes:
        node.environment = dict(os.environ, OPENSSL_CONF=path)
    return path


def expect_refusal(node, words, more=(), instead=None):
    command = [node.cluster.program(node.program), *instead] if instead else node.command(None)
    done = subprocess.run([*command, *more], env=node.environment, text=True,
                          capture_output=True, timeout=20, check=False)
    check(done.returncode == CONFIG and all(word in done.stderr for word in words),
          f"exit {CONFIG} with {words}, not {done.returncode}: {done.stderr}")
    check(not os.listdir(node.data), "nothing was touched")


def expect_grant(cluster, node, key):
    code, out, err = cluster.cli(node, "take", key, "--owner", "a")
    check(code == 0, f"take {key}: exit {code}: {out}{err}")


def metrics(api):
    return api.result("metrics")["fields"]


def case_openssl_conf():
    """What OpenSSL's configuration forbids is an error with its reason, and touches nothing."""
    with Cluster(1, ready=False) as cluster:
        node = cluster.nodes[0]
        for text, reason in (NO_TLS | NO_KEYS).items():
            path = with_openssl_conf(cluster, text)
            expect_refusal(node, [reason, path])
            expect_refusal(node, [reason, path], ["--check-config"])
            if text in NO_KEYS:
                expect_refusal(node, [reason, path], ["--no-tls"])
                expect_refusal(node, [reason, path], ["--restore", path], ["--data", node.data])
    for tls, text in ((False, next(iter(NO_TLS))), (True, HARMLESS)):
        with Cluster(2, ready=False, tls=tls) as cluster:
            with_openssl_conf(cluster, text)
            cluster.found()
            cluster.nodes[1].start(join=cluster.entrance(cluster.nodes[0]))
            cluster.wait_ready()
            expect_grant(cluster, cluster.nodes[1], "key")
    return f"{len(NO_TLS | NO_KEYS)} configurations refused, 2 served"


def with_open_files(soft, hard):
    return ["sh", "-c", f'ulimit -Sn {soft} && ulimit -Hn {hard} && exec "$@"', "sh"]


def case_open_files():
    """Callers at their limit and idle sockets at the peer port leave the disk and the links their
    descriptors: snapshots are written, and a peer that restarts is linked again."""
    with Cluster(2, ready=False, options=["--snapshot-entries", "64"]) as cluster:
        node, peer = cluster.nodes
        node.prefix = with_open_files(32, 32)
        expect_refusal(node, ["limit of open files is 32", "ulimit -n"])
        node.prefix = with_open_files(32, 256)
        cluster.found()
        soft, _ = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
        check(soft == 256, f"the soft limit is raised to the hard one, not {soft}")
        peer.start(join=cluster.entrance(node))
        cluster.wait_ready()
        wait_until(peer.is_member, "the peer is a member")
        with contextlib.ExitStack() as stack:
            api = stack.enter_context(node.api())
            api.status()
            for _ in range(256):
                stack.enter_context(socket.socket(socket.AF_UNIX)).connect(node.socket_path)
            wait_until(lambda: metrics(api)["tenure_api_connections_refused_total"] > 0,
                       "the callers are at their limit")
            for _ in range(100):
                stack.enter_context(socket.create_connection((node.host, node.port)))
            time.sleep(0.2)  # until they are accepted
            free = 256 - len(os.listdir(f"/proc/{node.process.pid}/fd"))
            for number in range(200):
                api.take(f"key-{number}", owner="a", ttl_ms=60000)
            check(free >= 10, f"descriptors are left for the disk, not {free}")
            wait_until(lambda: glob.glob(f"{node.data}/raft/snapshot-*"), "a snapshot")
            peer.kill()
            cluster.restart(peer)
        check(node.stop() == 0, "the node stops gracefully")


@contextlib.contextmanager
def own_network(*commands):
    """The beginning of a command that runs in a network namespace with these addresses."""
    script = " && ".join(["ip link set lo up", *commands, "echo up", "read end"])
    with subprocess.Popen([*unshare("--net"), "sh", "-c", script], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, text=True) as keeper:
        if keeper.stdout.readline() != "up\n":
            raise Skip("no network of its own can be made on this machine")
        yield ["nsenter", f"--net=/proc/{keeper.pid}/ns/net", "--"]


def advertise_only(node, prefix, host):
    """Its command names where it is reached, and leaves it to the node where to listen."""
    command = [*prefix, node.cluster.program(node.program), "--data", node.data, "--socket",
               node.socket_path, "--advertise", f"{host}:{node.port}", *node.cluster.options]
    node.command = lambda join: command + (["--join", join] if join else [])


def gossip_received(node):
    with node.api() as api:
        return metrics(api)["tenure_gossip_received_total"]


def case_address_families():
    """Names with IPv6 alone, with IPv4 alone and with both, and a literal IPv6 address, make one
    cluster with TCP and UDP, also where sockets are IPv6-only by default."""
    with (own_network("ip address add fd77::1/128 dev lo", "ip address add 10.77.0.1/32 dev lo",
                      "echo 1 > /proc/sys/net/ipv6/bindv6only") as network,
          Cluster(4, ready=False) as cluster):
        names = Names(os.path.join(cluster.folder, "hosts"))
        names.set({"six both": "fd77::1", "four both": "10.77.0.1"})
        hosts = {"six": "[fd77::1]", "four": "10.77.0.1", "both": "10.77.0.1",
                 "[fd77::1]": "[fd77::1]"}
        for node, host in zip(cluster.nodes, hosts):
            advertise_only(node, network + names.prefix, host)
        cluster.start()
        for node, address in zip(cluster.nodes, hosts.values()):
            told = node.status()["address"]
            check(told == f"{address}:{node.port}", f"node {node.number} is at {told}")
            wait_until(lambda node=node: gossip_received(node) > 0, "gossip arrives over UDP")
            expect_grant(cluster, node, f"key-{node.number}")


@pytest.mark.quick
def case_ipv6_loopback():
    """Nodes are found, and joined, by a name that stands for ::1 alone."""
    with own_network() as network, Cluster(2, ready=False, options=["--insecure-network"]) as pair:
        names = Names(os.path.join(pair.folder, "hosts"))
        names.set({"six": "::1"})
        first, second = pair.nodes
        for node in pair.nodes:
            advertise_only(node, network + names.prefix, "six")
        pair.found()
        second.start(join=f"six:{first.port}")
        pair.wait_ready()


# Becomes its arguments under a seccomp filter: socket(AF_INET6, ...) fails with EAFNOSUPPORT, as
# on a kernel that was started with ipv6.disable=1.
WITHOUT_IPV6 = """
import ctypes, errno, os, socket, struct, sys
LOAD, JUMP_IF, RETURN, ERRNO, ALLOW = 0x20, 0x15, 0x06, 0x50000, 0x7fff0000
rules = [(LOAD, 0, 0, 0), (JUMP_IF, 0, 3, int(sys.argv[1])), (LOAD, 0, 0, 16),
         (JUMP_IF, 0, 1, socket.AF_INET6), (RETURN, 0, 0, ERRNO | errno.EAFNOSUPPORT),
         (RETURN, 0, 0, ALLOW)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in rules))
program = struct.pack("HP", len(rules), ctypes.addressof(code))
SET_SECCOMP, FILTER = 22, 2
if ctypes.CDLL(None).prctl(SET_SECCOMP, ctypes.c_ulong(FILTER), program) != 0:
    sys.exit("no seccomp")
os.execvp(sys.argv[2], sys.argv[2:])
"""
SOCKET_CALLS = {"x86_64": 41, "aarch64": 198}


def case_no_ipv6():
    """On a kernel without IPv6 a node with a name listens on IPv4, and so does a port at [::]."""
    if platform.machine() not in SOCKET_CALLS:
        raise Skip("the number of socket(2) is not known for this machine")
    without = [sys.executable, "-c", WITHOUT_IPV6, str(SOCKET_CALLS[platform.machine()])]
    with (own_network("ip address add 10.77.0.1/32 dev lo") as network,
          Cluster(2, ready=False) as cluster):
        names = Names(os.path.join(cluster.folder, "hosts"))
        names.set({"both": "fd77::1", "four both": "10.77.0.1"})
        for node, host in zip(cluster.nodes, ("both", "four")):
            cluster.options = [f"--{port}=[::]:{free_port()}" for port in ("http", "api")]
            advertise_only(node, network + names.prefix + without, host)
        cluster.found()
        cluster.nodes[1].start(join=cluster.entrance(cluster.nodes[0]))
        cluster.wait_ready()
