"""The network port itself: its certificates, its options and its limits."""
import contextlib
import resource
import shutil
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

import msgpack

from access_bed import Token
from api import ApiError
from harness import Cluster, Skip, check, leave_out, wait_until
from node_process import has_address_sanitizer
from node_reports import metric
from remote_callers import PATIENT_MS, TTL_MS, Client, tenure

NODE_SCRIPT = """
const [host, port, ca] = process.argv.slice(1);
const c = require("tls").connect({host, port, ca: require("fs").readFileSync(ca)}, () => c.end());
"""
GO_PROGRAM = """package main
import ("crypto/tls"; "crypto/x509"; "os")
func main() {
    pem, _ := os.ReadFile(os.Args[2])
    roots := x509.NewCertPool()
    roots.AppendCertsFromPEM(pem)
    if _, err := tls.Dial("tcp", os.Args[1], &tls.Config{RootCAs: roots}); err != nil { panic(err) }
}
"""


def error_of(action):
    try:
        action()
    except ApiError as error:
        return error.text
    return "no error"


def own_certificate(folder, name="DNS:localhost"):
    """Makes a certificate for the name. Returns its path, and the options that use it."""
    if not shutil.which("openssl"):
        raise Skip("no openssl")
    certificate, key = f"{folder}/own.pem", f"{folder}/own.key"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                    "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=own", "-addext",
                    f"subjectAltName={name}", "-keyout", key, "-out", certificate],
                   check=True, capture_output=True)
    return certificate, ["--api-tls-cert", certificate, "--api-tls-key", key]


def other_clients(node, token_file):
    """Has each TLS client that is installed verify the node. Returns their names."""
    with open(f"{node.folder}/verify.go", "w") as file:
        file.write(GO_PROGRAM)
    commands = {
        "openssl": ["s_client", "-x509_strict", "-verify_return_error", "-tls1_2", "-verify_ip",
                    node.host, "-CAfile", token_file, "-connect", node.api_address],
        "node": ["-e", NODE_SCRIPT, node.host, str(node.api_port), token_file],
        "go": ["run", f"{node.folder}/verify.go", node.api_address, token_file],
        "curl": ["-v", "--cacert", token_file, f"https://localhost:{node.api_port}/"],
    }
    installed = [name for name in commands if shutil.which(name)]
    for name in commands.keys() - installed:
        leave_out(name, "it is not installed")
    for name in installed:
        done = subprocess.run([name, *commands[name]], capture_output=True, timeout=120,
                              stdin=subprocess.DEVNULL, check=False)
        verified = b"verify ok" in done.stderr if name == "curl" else done.returncode == 0
        check(verified, f"{name} refuses the certificate: {done.stderr[-400:]}")
    return installed


@pytest.mark.timeout(180)
def case_port_certificates():
    """Other clients accept the root, it outlasts CA rotations, and a spare needs its own."""
    with Cluster(4, with_api=True, options=["--api-names", "balancer.example"]) as cluster:
        token_file = cluster.token_file()
        node = cluster.leader()
        accepted = other_clients(node, token_file)
        node.remote(token_file, name="balancer.example").close()
        check("mismatch" in error_of(lambda: node.remote(token_file, name="other.example")),
              "the certificate fits any name")
        with node.remote(token_file) as before, \
                Client(cluster, cluster.url(token_file=token_file)) as client:
            client.expect("GRANTED", "keep", "kept", TTL_MS, PATIENT_MS)
            for _ in range(2):
                code, _, err = cluster.cli(node, "cluster", "rotate-authority", deadline_s=90)
                check(code == 0, f"rotation: {err}")
            before.result("count")
            check(client.ask("holds", "kept") == "1 0", "the keeper lost its lease")
        for each in cluster.nodes:
            each.kill()
            cluster.restart(each)
            wait_until(lambda: error_of(lambda: each.remote(token_file).close()) == "no error",
                       f"node {each.number} accepts the old file")
        check_spare(cluster, token_file)
    return f"accepted by python, {', '.join(accepted)}"


def check_spare(cluster, token_file):
    spare = type(cluster.nodes[0])(cluster, 5)
    cluster.nodes.append(spare)
    voter = cluster.leader()
    check(cluster.cli(voter, "cluster", "set", "standbys", "1")[0] == 0, "cannot set standbys")
    spare.start(join=cluster.entrance(voter))
    cluster.wait_ready([spare])
    code, out = tenure(cluster, cluster.url([spare], token_file), "count", "--deadline", "2s")
    check(code != 0 and "it is a sidecar" in out, f"a spare without a certificate: {out}")
    check(spare.status()["api_certificate"] == "none" and "--api-tls-cert" in spare.tail(50),
          "the spare does not say what it lacks")
    certificate, options = own_certificate(cluster.folder)
    for node in (spare, voter):
        node.stop()
        node.options = options
        cluster.restart(node)
        for host, works in (("localhost", True), ("127.0.0.1", False)):
            code, out = tenure(cluster, f"tenure://{host}:{node.api_port}?token_file={token_file}"
                                        f"&ca_file={certificate}", "count")
            check(code == 0 if works else "mismatch" in out, f"own certificate at {host}: {out}")
    check(tenure(cluster, cluster.url([voter], token_file), "count")[0] == 0,
          "a voter with a certificate of its own no longer has the cluster's")


def relay(listener, api):
    """Passes one connection's requests on. Returns each method's last parameters and result."""
    seen, requests = {}, msgpack.Unpacker()
    with listener.accept()[0] as connection:
        while data := connection.recv(65536):
            requests.feed(data)
            for request in requests:
                api.socket.sendall(msgpack.packb(request))
                reply = api.message()
                seen[request[2]] = request[3], reply[3]
                connection.sendall(msgpack.packb(reply))
    return seen


def case_channel_date():
    """A read's clock is not committed, so it dates no channel. The next leader may be behind it,
    and a channel that is closed before its date opens again once the cluster forgets the close."""
    with Cluster(1, with_api=True) as cluster, contextlib.ExitStack() as stack:
        token_file = cluster.token_file()
        certificate, options = own_certificate(cluster.folder, "IP:127.0.0.1")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, options[-1])
        listener = stack.enter_context(
            context.wrap_socket(socket.create_server(("127.0.0.1", 0)), server_side=True))
        listener.settimeout(30)
        api = stack.enter_context(cluster.nodes[0].remote(token_file, login=False))
        relayed = stack.enter_context(ThreadPoolExecutor()).submit(relay, listener, api)
        with Client(cluster, f"tenure://127.0.0.1:{listener.getsockname()[1]}"
                             f"?token_file={token_file}&ca_file={certificate}") as client:
            first_ms = int(client.ask("owner", "k", 0, PATIENT_MS))

            def reads_later_clock():
                with cluster.nodes[0].api() as other:  # an idle cluster's clock stops
                    other.take("other", owner="other", ttl_ms=TTL_MS)
                return int(client.ask("owner", "k", 0, PATIENT_MS)) > first_ms
            wait_until(reads_later_clock, "time")
            client.expect("GRANTED", "claim", "k", TTL_MS, PATIENT_MS)
        date_ms = relayed.result()["claim"][0]["channel_ms"]
        check(0 < date_ms <= first_ms, f"the channel has the date {date_ms}, after {first_ms}")


@pytest.mark.quick
@pytest.mark.slow
def case_port_other_cluster():
    """A client refuses a restored cluster that has its token and certificate, until its token file
    changes. Plaintext between the nodes does not matter with a certificate of one's own."""
    with Cluster(1, with_api=True, tls=False, ready=False) as cluster:
        node = cluster.nodes[0]
        # `localhost` may have a second address, and a client retries unless all of them refuse it.
        certificate, node.options = own_certificate(cluster.folder, "IP:127.0.0.1")
        cluster.start()
        token_file, saved = cluster.token_file(), f"{cluster.folder}/saved"
        url = f"tenure://127.0.0.1:{node.api_port}?token_file={token_file}&ca_file={certificate}"
        with Client(cluster, url) as client:
            client.expect("GRANTED", "take", "k", TTL_MS, PATIENT_MS)
            check(cluster.cli(node, "snapshot", "save", saved)[0] == 0, "cannot save")
            node.kill()
            shutil.rmtree(node.data)
            code, _, err = cluster.cli(node, "snapshot", "restore", saved, "--wait-for-holders=0s",
                                       "--data", node.data,
                                       "--keep-access-tokens")
            check(code == 0, f"restore: {err}")
            cluster.restart(node)
            answer = client.expect("INCOMPATIBLE", "take", "k", TTL_MS, PATIENT_MS)
            check("another cluster" in answer, answer)
            shutil.copy(cluster.token_file(), token_file)
            client.expect("GRANTED", "take", "k", TTL_MS, PATIENT_MS)
    return "refused, then accepted"


def check_options(cluster):
    node = cluster.nodes[0]
    base = [cluster.program("tenured"), "--check-config", "--data", f"{cluster.folder}/new",
            "--socket", f"{cluster.folder}/new.sock", "--listen", "127.0.0.1:0", "--api"]
    for options, text in (
            (["127.0.0.1:0", "--no-tls"], "a cluster with --no-tls issues no certificate"),
            (["127.0.0.1:0", "--api-tls-cert", "x"], "needs both"),
            (["127.0.0.1:0", "--api-tls-cert", "x", "--api-tls-key", "x"], "No such file"),
            ([node.api_address], "already in use"),
            ([node.api_address, "--http", node.api_address], "needs a port of its own")):
        done = subprocess.run(base + options, capture_output=True, text=True, check=False)
        check(done.returncode == 2 and text in done.stderr, f"{options}: {done.stderr}")


def check_before_login(node, token_file):
    with socket.create_connection((node.host, node.api_port), 10) as plain:
        plain.sendall(msgpack.packb([0, 1, "hello", {}]))
        check(b"needs TLS" in plain.recv(1000), "a plaintext client gets no hint")
    with node.remote(token_file, login=False) as api:
        api.socket.sendall(b"".join(
            msgpack.packb([0, number, "take", {"key": "k", "owner": "a", "ttl_ms": 60_000}])
            for number in (1, 2)))
        check(api.receive()[1].error.code == "DENIED", "a take without a token is not DENIED")
        check("closed" in error_of(api.receive), "the connection stays open")
    with node.remote(token_file, login=False) as api:
        api.send("hello", padding="x" * 5000)
        number, reply = api.receive()
        check(number == 0 and "too large" in reply.error.text, f"a long first message: {reply}")


def check_after_login(node, token_file):
    with node.remote(token_file) as api:
        check(api.hello["fields"]["has_leader"] and api.hello["clock_ms"], f"hello: {api.hello}")
        check(api.result("count")["count"] == 0, "a request before the login was executed")
        check("timeout_ms" in api.call("count", deadline_ns=1).error.text, "deadline_ns is taken")
        count = 3000  # beyond what a connection may have in flight, so the node holds some back
        api.socket.sendall(b"".join(
            msgpack.packb([0, 100 + number, "take", {"key": f"k{number}", "owner": "a",
                                                     "ttl_ms": 60_000, "timeout_ms": PATIENT_MS}])
            for number in range(count)))
        check(len({api.receive()[0] for _ in range(count)}) == count, "replies are missing")
        check(api.result("count")["count"] == count, "takes are missing")
        reply = api.result("claim", key="k0", owner="b", ttl_ms=1000, wait_ms=50, timeout_ms=10_000)
        check(reply["outcomes"][0]["outcome"] == "HELD", f"a wait: {reply}")


def case_port_limits():
    """What the port refuses before and after a login, and when it is full."""
    with Cluster(1, with_api=True, options=["--connections-max", "8"]) as cluster, \
            contextlib.ExitStack() as stack:
        node, token_file = cluster.nodes[0], cluster.token_file()
        check_options(cluster)
        check_before_login(node, token_file)
        check_after_login(node, token_file)
        silent = [stack.enter_context(socket.create_connection((node.host, node.api_port), 30))
                  for _ in range(600)]
        apis = [stack.enter_context(node.remote(token_file)) for _ in range(8)]
        for number, api in enumerate(apis):  # a full port would close idle clients
            api.take(f"held-{number}", owner="holder", ttl_ms=600_000)
        check(silent[0].recv(1) == b"", "the oldest silent connection was not closed")
        check(metric(node, "network_connections") <= 512 + 8, "too many silent connections")
        with node.remote(token_file, login=False) as api:
            api.send("hello")
            number, reply = api.receive()
            check(number == 0 and "too many connections" in reply.error.text, "no refusal")
        out = tenure(cluster, cluster.url(token_file=token_file), "count", "--deadline", "2s")[1]
        check("too many connections" in out, f"the command line on a full port: {out}")
        apis[0].close()
        check(tenure(cluster, cluster.url(token_file=token_file), "count")[0] == 0, "no room")
        check_revoked_make_room(node, apis[1:])
    return "all refusals as documented"


def check_revoked_make_room(node, apis):
    """`apis` are connections that fill all places but one, with the only token."""
    with node.api() as root, contextlib.ExitStack() as stack:
        row = next(row for row in root.result("access_show")["policy"] if row["kind"] == "token")
        fresh = Token(node, row["principal"])
        root.result("access_change", action="revoke_token", value=row["value"])
        check(apis[0].call("status").error.code == "DENIED", "a revoked token is not told so")
        for _ in range(8):
            stack.enter_context(node.remote(fresh.path))
        apis[1].socket.settimeout(60)
        check(apis[1].socket.recv(1) == b"", "a revoked token's connection was not closed")


@pytest.mark.rounds(200, long=5000)
def case_port_memory(rounds):
    """A connected client that has made a call costs the node at most 100 kB."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    if most < 2 * rounds + 1000:
        raise Skip(f"only {most} open files")
    with Cluster(1, with_api=True) as cluster, contextlib.ExitStack() as stack:
        node, token_file = cluster.nodes[0], cluster.token_file()
        if has_address_sanitizer(node):
            raise Skip("a sanitizer keeps freed memory")

        def resident():
            with open(f"/proc/{node.process.pid}/statm") as file:
                return int(file.read().split()[1]) * resource.getpagesize()

        node.remote(token_file).close()
        before = resident()
        for number in range(rounds):
            api = stack.enter_context(node.remote(token_file))
            api.result("claim", keys=[f"k{number}/{key}" for key in range(10)], owner=f"o{number}",
                       ttl_ms=600_000)
        each = (resident() - before) / rounds
        check(each <= 100_000, f"{each:.0f} bytes a client")
    return f"{each / 1000:.0f} kB for each of {rounds} clients with 10 leases"
