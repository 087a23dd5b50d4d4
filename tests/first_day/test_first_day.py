"""The mistakes of a first day with Tenure. Each client's error must name the cause and the cure.

MISTAKES has a row for each mistake, and CLIENTS a column for each client. A row applies to every
client, unless it says why it cannot. The cells run side by side, with the clients' own deadlines.
"""
import concurrent.futures
import contextlib
import dataclasses
import os
import pathlib
import re
import socketserver
import ssl
import subprocess
import sys
import threading
import time
import types

import pytest

from certificates import make_certificate, openssl
from go_toolchain import Unusable, find_go
from harness import Cluster, Skip, TestFailure, check, free_port, wait_until
from http_examples import needs
from manual_pages import temporary_folder
from proxy import Proxy

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
HANG_S = 60
# With many more, Node.js can spend its whole deadline waiting for a processor, and learn no cause.
CELLS_AT_ONCE = 4 * len(os.sched_getaffinity(0))

# Without these capabilities, a file's mode binds root too.
UNPRIVILEGED = ["setpriv", "--bounding-set=-dac_override,-dac_read_search",
                "--inh-caps=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []

# The command of each client. All but Node.js find their node in TENURE_SOCKET.
CLIENTS = {
    "shell": ["{build}/tenure", "hold", "shell", "--namespace", "{namespace}", "--ttl", "{ttl}",
              "--", "true"],
    "python": [sys.executable, f"{HERE}/first_day_caller.py", "{namespace}", "{ttl_ms}"],
    "go": ["{folder}/go_caller", "{namespace}", "{ttl}"],
    "node": ["node", f"{HERE}/caller.mjs", "{namespace}", "{ttl_ms}", "{url}", "{token}", "{ca}"],
    "c": ["{build}/first_day_caller", "{namespace}", "{ttl_ms}"],
}

# Settings that work. A mistake replaces some. The names in braces are those of `stage`.
# With "fill_files", a caller lowers its limit of descriptors to the three standard ones, "at once"
# or "after a try". Opening all that are left would not do: a dial that is under way frees its own.
RIGHT = {"socket": "tenure://{api}?token_file={token}", "url": "https://{http}", "ca": "",
         "token": "{folder}/app.token", "namespace": "jobs", "ttl": "30s", "ttl_ms": "30000",
         "fill_files": ""}


@dataclasses.dataclass
class Mistake:
    """`cause` and `cure` are patterns. `own` has other patterns for a client, as a pair, or else
    the reason why that client cannot make the mistake. No error may match `misleading`."""

    settings: dict
    cause: str
    cure: str
    own: dict = dataclasses.field(default_factory=dict)
    misleading: str = "(?!)"


NATIVE = ("shell", "python", "go", "c")
NO_SOCKET = {"node": "it uses only HTTP"}
WRITES_TOKEN = "`tenure access token"
# A client cannot tell which other port it has reached, so it reports what that port did. The peers'
# port also drops strangers that dial often.
WRONG_PORT = (r"does not speak|Expected HTTP|certificate|no answer|not answered|closed|"
              r"lost the connection|disconnected|hang up|(?i:reset)|EOF")
NAMES_SOCKET = r"(?i)(start|check that) tenured.*(TENURE_SOCKET|path)"
OTHER_CAUSES = (r"another cluster|lacks the root|its token file|access token|--listen|stale|"
                r"start tenured")
NO_FILES = r"(?i)open files|EMFILE"
NO_FILLING = {"shell": "it opens few files"}

MISTAKES = {
    "no scheme": Mistake(
        {"socket": "{api}", "url": "{http}"}, r"(?i)no such (socket|file)", "tenure://HOST:PORT",
        {"node": (r"URL", r"https://")}),
    "no scheme, with a name": Mistake(
        {"socket": "localhost:{api_port}", "url": "localhost:{http_port}"},
        r"(?i)no such (socket|file)", "tenure://HOST:PORT", {"node": (r"URL", r"https://")}),
    "no scheme, with a token file": Mistake(
        {"socket": "{api}?token_file=/etc/app.token"}, r"(?i)no such (socket|file)",
        "tenure://HOST:PORT", {"node": "its URLs have no token file"}),
    "the HTTP port for the network port": Mistake(
        {"socket": "tenure://{http}?token_file={token}"},
        WRONG_PORT, "--api",
        {"node": "it needs the HTTP port"}),
    "the network port for the HTTP port": Mistake(
        {"url": "https://{api}"}, WRONG_PORT, "--http",
        dict.fromkeys(NATIVE, "it needs the network port")),
    "the peers' port": Mistake(
        {"socket": "tenure://{peers}?token_file={token}", "url": "https://{peers}"},
        WRONG_PORT, r"--api.*--listen", {"node": (WRONG_PORT, r"--http.*--listen")}),
    "a closed port": Mistake(
        {"socket": "tenure://{closed}?token_file={token}", "url": "https://{closed}"},
        r"(?i)refused", "--api", {"node": ("ECONNREFUSED", "--http")}),
    "http for https": Mistake(
        {"socket": "http://{http}", "url": "http://{public_http}"}, r"must", "tenure://",
        {"node": (r"TLS", "https://")}),
    "a missing socket": Mistake(
        {"socket": "{folder}/none.sock"}, r"(?i)none\.sock.*no such", NAMES_SOCKET, NO_SOCKET),
    "a missing socket in a URL": Mistake(
        {"socket": "tenure://{folder}/none.sock?token_file={token}"}, r"(?i)none\.sock.*no such",
        NAMES_SOCKET, NO_SOCKET),
    "a forbidden socket": Mistake(
        {"socket": "{forbidden}"}, r"(?i)permission", "socket_group", NO_SOCKET),
    "a stale socket": Mistake(
        {"socket": "{folder}/mounted.sock"}, r"mounted\.sock.*stale", r"mount.* directory",
        NO_SOCKET),
    "a stale socket in a URL": Mistake(
        {"socket": "tenure://{folder}/mounted.sock?token_file={token}"}, r"mounted\.sock.*stale",
        r"mount.* directory", NO_SOCKET),
    "a missing token file": Mistake(
        {"token": "{folder}/none.token"}, r"(?i)(?=.*none\.token).*no such file", WRITES_TOKEN),
    "a token in place of its file": Mistake(
        {"token": "{secret}"}, r"(?i)token", r"(?i)file|path"),
    "an empty token file": Mistake(
        {"token": "{folder}/empty.token"}, r"(?=.*empty\.token).*(is empty|begin with)",
        WRITES_TOKEN),
    "a join token": Mistake(
        {"token": "{folder}/join.token"}, r"(?=.*join\.token).*begin with", WRITES_TOKEN),
    "an empty token file, with the right CA": Mistake(
        {"token": "{folder}/empty.token", "ca": "{folder}/app.token"}, r"empty\.token.*begin with",
        WRITES_TOKEN, dict.fromkeys(NATIVE, "it checks the token before it reads a CA")),
    "a revoked token": Mistake(
        {"token": "{folder}/revoked.token"}, r"revoked", WRITES_TOKEN),
    "a wrong CA": Mistake(
        {"socket": "tenure://{api}?token_file={token}&ca_file={other_ca}", "ca": "{other_ca}"},
        r"certificate", "ca_file", {"node": ("certificate", "option ca")}),
    "an expired certificate": Mistake(
        {"socket": "tenure://{expired}?token_file={token}&ca_file={folder}/expired.crt",
         "url": "https://{expired}", "ca": "{folder}/expired.crt"},
        r"certificate has expired", "", misleading=OTHER_CAUSES),
    "a certificate of another name": Mistake(
        {"socket": "tenure://{misnamed}?token_file={token}&ca_file={other_ca}",
         "url": "https://{misnamed}", "ca": "{other_ca}"},
        r"mismatch|does not match|IP SANs", "", misleading=OTHER_CAUSES),
    "no descriptor for the token file": Mistake(
        {"fill_files": "at once"}, NO_FILES, "", NO_FILLING, OTHER_CAUSES),
    "no descriptor for the socket": Mistake(
        {"socket": "{folder}/mounted.sock", "fill_files": "at once"}, NO_FILES, "",
        {**NO_FILLING, **NO_SOCKET}, OTHER_CAUSES),
    "no descriptor for the port": Mistake(
        {"socket": "tenure://{closed}?token_file={token}", "url": "https://{closed}",
         "fill_files": "after a try"}, NO_FILES, "", NO_FILLING, OTHER_CAUSES),
    "a namespace without rights": Mistake(
        {"namespace": "billing"}, "lacks the role lock in namespace billing",
        "tenure access grant"),
    "5 for five seconds": Mistake(
        {"ttl": "5", "ttl_ms": "5"}, r"(?i)ttl", r"milliseconds",
        {"shell": ("--ttl", r"\ds\b"), "go": ("TTL.*5ns", r"time\.Second")}),
    "30 for thirty seconds": Mistake(
        {"ttl": "30", "ttl_ms": "30"}, r"(?i)ttl", r"milliseconds",
        {"shell": ("--ttl", r"\ds\b"), "go": ("TTL.*30ns", r"time\.Second"),
         "c": "30 ms is valid, and a keeper reports a loss without a message"}),
    "no cluster yet, at the socket": Mistake(
        {"socket": "{new_socket}"}, r"no cluster|not .*cluster",
        "`tenure doctor`.*`tenure cluster init`", NO_SOCKET),
    "no cluster yet, at a port": Mistake(
        {"socket": "tenure://{new_api}?token_file={token}", "url": "https://{new_http}"},
        r"no cluster", "`tenure doctor`.*`tenure cluster init`"),
    "no cluster yet, at a distant port": Mistake(
        {"socket": "tenure://{distant_api}?token_file={token}", "url": "https://{distant_http}"},
        r"no cluster", "`tenure doctor`.*`tenure cluster init`"),
}


class DistantPort(Proxy):
    """Delays each chunk, so that a call's deadline cuts its last dial short."""

    def __init__(self, target_port):
        super().__init__(target_port, lambda _: None)

    def _send(self, end, data):
        time.sleep(0.01)
        super()._send(end, data)


@contextlib.contextmanager
def tls_port(certificate: str, key: str):
    """Yields a port that makes handshakes, and nothing else."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)

    def shake_hands(connection, *_):
        with contextlib.suppress(OSError), context.wrap_socket(connection, True) as secured:
            secured.recv(1)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), shake_hands) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def make_expired_certificate(cluster: Cluster) -> tuple[str, str]:
    """It is valid only in the second in which it is made."""
    valid, key = make_certificate(cluster, "valid")
    expired = f"{cluster.folder}/expired.crt"
    openssl("x509", "-in", valid, "-signkey", key, "-days", "0", "-out", expired)
    time.sleep(1)
    return expired, key


def build_go(source, program, target="."):
    try:
        go = find_go(source)
    except Unusable as reason:
        raise Skip(str(reason)) from None
    subprocess.run([go, "build", "-buildvcs=false", "-o", program, target], cwd=source, check=True)


def environment(socket):
    return {**os.environ, "TENURE_SOCKET": socket, "PYTHONPATH": f"{ROOT}/client/python",
            "PATH": f"{os.environ['TENURE_BUILD']}:{os.environ['PATH']}"}


@contextlib.contextmanager
def stage():
    """Starts a cluster of one node, and three nodes without a cluster. Yields their addresses."""
    cluster = Cluster(4, with_api=True, ready=False)
    node, new, forbidden, public = cluster.nodes
    folder = pathlib.Path(cluster.folder)
    http_port, new_http_port = free_port(), free_port()
    node.options += ["--http", f"127.0.0.1:{http_port}"]
    new.options += ["--http", f"127.0.0.1:{new_http_port}"]
    # Only a port beyond loopback refuses plaintext, so this node gets a network of its own.
    public.options += ["--http", f"0.0.0.0:{http_port}", "--http-password-file", f"{folder}/secret"]
    public.prefix = ["unshare", "-rn", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    (folder / "secret").touch(0o600)
    (folder / "secret").write_text(os.urandom(16).hex())
    other_ca, other_key = make_certificate(cluster, "other")
    with (cluster,
          tls_port(*make_expired_certificate(cluster)) as expired_port,
          tls_port(other_ca, other_key) as misnamed_port,
          contextlib.closing(DistantPort(new.api_port)) as distant_api,
          contextlib.closing(DistantPort(new_http_port)) as distant_http):
        cluster.start([node])
        os.rename(cluster.token_file("app", "lock", "jobs"), folder / "app.token")
        (folder / "empty.token").touch()
        (folder / "join.token").write_text(cluster.entrance(node) + "\n")
        made = cluster.cli(node, "access", "token", "app", f"{folder}/revoked.token")
        token_id = re.search(r"\b[0-9a-f]{16}\b", made[1] + made[2])[0]
        check(cluster.cli(node, "access", "token", "--revoke", token_id)[0] == 0, "not revoked")
        for other in (new, forbidden, public):
            other.start()
            wait_until(other.status, f"node {other.number} answers")
        os.chmod(forbidden.socket_path, 0)
        # Like a mount of the file, a hard link keeps the old socket when the node makes a new one.
        os.link(node.socket_path, folder / "mounted.sock")
        node.stop()
        cluster.restart(node)
        yield {"secret": (folder / "app.token").read_text().split()[0],
               "build": cluster.build, "folder": folder, "api": node.api_address,
               "api_port": node.api_port, "http": f"127.0.0.1:{http_port}", "http_port": http_port,
               "peers": node.address, "closed": f"127.0.0.1:{free_port()}",
               "forbidden": forbidden.socket_path, "new_socket": new.socket_path,
               "new_api": new.api_address, "new_http": f"127.0.0.1:{new_http_port}",
               "distant_api": f"127.0.0.1:{distant_api.port}",
               "distant_http": f"127.0.0.1:{distant_http.port}",
               "public_http": f"127.0.0.2:{http_port}", "public_pid": public.process.pid,
               "other_ca": other_ca, "expired": f"localhost:{expired_port}",
               "misnamed": f"127.0.0.1:{misnamed_port}"}


def play(client, settings, places):
    """Returns the client's exit code, and what it has printed."""
    settings = {**RIGHT, **settings}
    places = {**places, "token": settings["token"].format(**places)}
    values = {**places, **{name: text.format(**places) for name, text in settings.items()}}
    prefix = UNPRIVILEGED if values["socket"] == places["forbidden"] else []
    if client == "node" and places["public_http"] in values["url"]:
        prefix = ["nsenter", f"--target={places['public_pid']}", "--user", "--net",
                  "--preserve-credentials"]
    done = subprocess.run([*prefix, *(word.format(**values) for word in CLIENTS[client])],
                          env={**environment(values["socket"]), "FILL_FILES": values["fill_files"]},
                          cwd=places["folder"], text=True, capture_output=True, timeout=HANG_S,
                          check=False)
    return done.returncode, " ".join(done.stderr.split())


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.own_core
@pytest.mark.timeout(300)  # Without a cache, Go compiles its standard library.
def case_first_day_mistakes():
    needs("node", "ip", "nsenter", "prlimit", "setpriv", "unshare")
    cells = {}
    for name, mistake in MISTAKES.items():
        check(mistake.own.keys() <= CLIENTS.keys(), f"{name} names an unknown client")
        for client in CLIENTS:
            patterns = mistake.own.get(client, (mistake.cause, mistake.cure))
            if isinstance(patterns, tuple):
                cells[name, client] = patterns
    with stage() as places, concurrent.futures.ThreadPoolExecutor(CELLS_AT_ONCE) as pool:
        build_go(HERE / "go_caller", places["folder"] / "go_caller")
        for client in CLIENTS:
            code, said = play(client, {}, places)
            check(code == 0, f"{client} fails without a mistake: {said}")
        results = pool.map(lambda cell: play(cell[1], MISTAKES[cell[0]].settings, places), cells)
        secrets = [(places["folder"] / f"{name}.token").read_text().split()[0]
                   for name in ("app", "join", "revoked")]
        failures = []
        for ((name, client), (cause, cure)), (code, said) in zip(cells.items(), results):
            print(f"{name}, {client}: exit {code}: {said}")
            faults = [fault for fault, is_right in (
                ("no failure", code > 0), ("no cause", re.search(cause, said)),
                ("no cure", re.search(cure, said)),
                ("misleads", not re.search(MISTAKES[name].misleading, said)),
                ("shows a secret", not any(secret in said for secret in secrets))) if not is_right]
            if faults:
                failures.append(f"{name}, {client}: {', '.join(faults)}")
        check(not failures, "\n".join([f"{len(failures)} of {len(cells)} cells fail:", *failures]))
    return f"{len(cells)} cells"


def first_block(page, language):
    text = (ROOT / page).read_text("utf-8")
    return re.search(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)[1]


def first_command(page, language, command):
    """The first line of the page's first such block that runs the command."""
    return re.search(rf"(?m)^(?:\$ )?({command} .*)", first_block(page, language))[1]


def first_examples(folder):
    """Yields the name and the shell command of each example. Hosts become a closed local port."""
    closed = f"127.0.0.1:{free_port()}"
    for page in ("README.md", "docs/python.md", "docs/sandbox-pool.md"):
        program = folder / f"first-{os.path.basename(page)}.py"
        program.write_text(first_block(page, "python"))
        yield page, f"{sys.executable} {program}"
    yield "docs/getting-started.md", first_command(
        "docs/getting-started.md", r"console(?=\n\$ tenure hold)", "tenure hold")
    yield "docs/hold.md", first_command("docs/hold.md", "console", "tenure hold")
    yield "docs/concepts.md", first_command("docs/concepts.md", r"console(?=\n\$ tenure)", "tenure")
    yield "docs/remote.md", (f"TENURE_SOCKET=tenure://{closed}?token_file=app.token "
                             + first_command("docs/remote.md", "console", "tenure claim"))
    script = first_block("docs/http.md", "sh").replace("localhost:7421", closed)
    yield "docs/http.md", "set -eo pipefail\n" + script[script.index("api()"):]

    for page in ("docs/node.md", "client/node/README.md"):
        text = re.sub(r"\w+:7421", closed, first_block(page, "js"))
        program = folder / f"first-{os.path.basename(page)}.mjs"
        program.write_text(text.replace("tenure-client", f"{ROOT}/client/node/tenure.mjs"))
        yield page, f"node {program}"

    (folder / "main.go").write_text(first_block("docs/go.md", "go"))
    build_go(HERE / "go_caller", folder / "first-go", folder / "main.go")
    yield "docs/go.md", "./first-go"

    # The build compiles these two, with the flags that its library needs.
    yield "docs/c.md", "first_day_lock"
    yield "client/examples/elect.c", "first_day_elect scheduler 10.0.0.7:80"


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.timeout(300)
def case_first_examples_without_a_node():
    """Each first example of the manual soon says that it reaches no node."""
    needs("node", "curl")
    with temporary_folder() as name, contextlib.ExitStack() as stack:
        folder = pathlib.Path(name)
        root = pathlib.Path(make_certificate(types.SimpleNamespace(folder=name), "root")[0])
        (folder / "app.token").write_text(f"tenure_{64 * '0'}\n{root.read_text()}")
        started = {}
        for page, command in list(first_examples(folder)):
            with open(folder / f"{len(started)}.log", "wb") as log:
                process = stack.enter_context(subprocess.Popen(
                    ["bash", "-c", command], cwd=folder, stdout=log, stderr=log,
                    env={**environment(f"{folder}/none.sock"), "no_proxy": "*"}))
            stack.callback(process.kill)
            started[page] = pathlib.Path(log.name)

        def silent():
            said = {page: log.read_text() for page, log in started.items()}
            return {page: text for page, text in said.items()
                    if not re.search(r"none\.sock|(?i:refused)|Failed to connect", text)}
        with contextlib.suppress(TestFailure):
            wait_until(lambda: not silent(), "all have spoken", 25, pause_s=0.1)
        check(not silent(), f"these do not say that they reach no node: {silent()}")
    return f"{len(started)} examples"
