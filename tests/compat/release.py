"""A released commit: its build, and the record of what it exports and stores."""
import contextlib
import fcntl
import http.client
import json
import os
import pathlib
import re
import runpy
import shutil
import socket
import subprocess
import sys
import tarfile
import time

from go_toolchain import Unusable, find_go
from harness import Cluster, Skip, check, wait_until
from http_api import HTTP, port_of

HERE = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.join(HERE, "..", "..")
BUILDS = os.path.realpath(os.path.join(ROOT, "build", "releases"))  # shared by all presets
NODE_MODULES = os.path.realpath(os.path.join(ROOT, "build", "nodejs", "node_modules"))
LAST = "31bca104"  # the previous release, and the only one whose programs the tests run
LAST_VERSION = "0.15.0"
LAST_NODE_CLIENT = os.path.join(HERE, LAST, f"tenure-client-{LAST_VERSION}.tgz")
LIBRARIES = ("tenure-shared", "tenure-node")
FORMAT = 7  # the newest that LAST writes
GO_PACKAGES = ("client/go", "client/go/kubelock", "client/go/tenuretest")
NAMESPACES = ("default", "jobs")
REDIS_NAMESPACE = "redis:0"
DAY_MS = 24 * 3600 * 1000
SHARED_KEYS = ("seats", "gate", "readers", "early-file", "late-file")  # with permits or tickets


@contextlib.contextmanager
def locked(name):
    """Cases that run at the same time share the sources and builds, so one at a time makes them."""
    os.makedirs(BUILDS, exist_ok=True)
    with open(os.path.join(BUILDS, f"{name}.lock"), "wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@locked("source")
def unpack(commit):
    """Returns a folder with the commit's source."""
    source = os.path.join(BUILDS, commit, "source")
    if not os.path.exists(source):
        archive = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True,
                                 check=False)
        if archive.returncode != 0:
            raise Skip(f"this clone does not have the commit {commit}")
        os.makedirs(source + ".new", exist_ok=True)
        subprocess.run(["tar", "-x", "-C", source + ".new"], input=archive.stdout, check=True)
        os.rename(source + ".new", source)
    return source


@locked("build")
def build(commit, *targets):
    """Builds the commit's programs and these targets, once; returns the directory with them."""
    source = unpack(commit)
    binaries = os.path.join(source, "build", "dev")
    commands = [["--build", binaries, "--target", "tenured", "tenure", *targets]]
    if not os.path.exists(os.path.join(binaries, "build.ninja")):
        commands.insert(0, ["--preset", "dev", "-DTENURE_TESTS=OFF", "-S", source])
    for command in commands:
        done = subprocess.run(["cmake", *command], capture_output=True, text=True, check=False)
        check(done.returncode == 0, f"{commit} does not build: {done.stdout[-2000:]}{done.stderr}")
    return binaries


def unpack_archive(archive: pathlib.Path, cluster: Cluster) -> None:
    subprocess.run(["tar", "-x", "--no-same-owner", "-f", archive, "-C", cluster.folder],
                   check=True)


def exported(binaries, source):
    """One line for each name that users can link to or import."""
    names = []
    for library in ("libtenure.so.0.1", "libtenure-node.so.0.1"):
        table = subprocess.run(["nm", "-D", "--defined-only", "--with-symbol-versions",
                                os.path.join(binaries, library)],
                               capture_output=True, text=True, check=True).stdout
        names += [f"{library} {line.split()[-1]}" for line in table.splitlines()]
    for module in ("tenure", "tenure.testing"):
        listed = subprocess.run(
            [sys.executable, "-B", "-c", f"import {module}; print(*{module}.__all__)"],
            cwd=os.path.join(source, "client", "python"), capture_output=True, text=True,
            check=True).stdout
        names += [f"{module} {name}" for name in listed.split()]
    return sorted(names)


def python_api(source, *arguments):
    """What python_api.py prints for the Python package of that source."""
    done = subprocess.run([sys.executable, "-B", os.path.join(HERE, "python_api.py"), *arguments],
                          env={**os.environ, "PYTHONPATH": os.path.join(source, "client/python")},
                          capture_output=True, text=True, check=False)
    check(done.returncode == 0, done.stderr)
    return done.stdout


def go_api(source):
    """One line for each declaration that the Go packages of that source export."""
    program = os.path.join(HERE, "go_api")
    try:
        command = [find_go(program), "run", "-buildvcs=false", "."]
    except Unusable as reason:
        raise Skip(str(reason)) from reason
    done = subprocess.run([*command, *(os.path.join(source, path) for path in GO_PACKAGES)],
                          cwd=program, capture_output=True, text=True, check=False)
    check(done.returncode == 0, done.stderr)
    return sorted(set(done.stdout.splitlines()))


def pack_node_client(source, folder):
    """Packs the Node.js package as a release of that source does; returns the file's path."""
    if source != ROOT:
        subprocess.run(["npm", "ci", "--include=dev", "--ignore-scripts"],
                       cwd=os.path.join(source, "client/node"), check=True)
    elif not os.path.exists(NODE_MODULES):
        raise Skip("no build/nodejs; `scripts/setup --node` installs it")
    folder = pathlib.Path(folder)
    runpy.run_path(os.path.join(source, "scripts", "release.py"))["pack_node_client"](folder)
    return next(folder.glob("tenure-client-*.tgz"))


def declared(source):
    """The structures, enumerators and prototypes of the installed headers, without white space."""
    text = subprocess.run(["cc", "-E", "-P", "-I", "client", "-I", "node", "-"], cwd=source,
                          input="#include <tenure_admin.h>\n#include <tenure_node.h>\n",
                          capture_output=True, text=True, check=True).stdout
    found = re.findall(r"struct tenure_\w+ \{.*?\n\};|\btenure_\w+\([^;{]*;", text, re.DOTALL)
    for body in re.findall(r"enum tenure_\w+ \{(.*?)\}", text, re.DOTALL):
        found += [f"{place}:{name}" for place, name in enumerate(body.split(",")) if name.strip()]
    return {"".join(declaration.split()) for declaration in found}


def state_of(cluster, node):
    """What a restart must keep, as `tenure --json` shows it through that node."""
    def ask(*words):
        code, answer = cluster.cli_json(node, *words)
        check(code == 0, f"tenure {' '.join(words)}: {answer}")
        return answer
    leases = [lease for namespace in (*NAMESPACES, REDIS_NAMESPACE)
              for lease in ask("list", "--namespace", namespace)["leases"]]
    for lease in leases:
        del lease["ms_left"]
    status = node.status()
    state = {"leases": leases, "settings": ask("cluster", "settings"),
             "invites": ask("cluster", "invites")["invites"],
             "members": sorted([member["id"], member["role"]]
                               for member in ask("cluster", "members")["members"]),
             "cluster_id": status["cluster_id"], "format": status["format"]}
    if status["format"] >= 4:
        state["policy"] = ask("access", "show")["policy"]
        for row in state["policy"]:
            row.pop("last_used", None)  # the nodes do not store it
        state["permits"] = [{**holder, "on": key} for key in SHARED_KEYS
                            for holder in ask("describe", key)["holders"]]
        for permit in state["permits"]:
            del permit["ms_left"]
    return state


def tickets_of(node):
    """The cluster's clock, and the tickets with the clock at which each expires."""
    tickets = []
    with node.api(30.0) as api:
        for key in SHARED_KEYS:
            page = api.retry(lambda: api.result("describe", key=key))
            tickets += [{"on": key, "end_ms": page["clock_ms"] + waiter.pop("ms_left"), **waiter}
                        for waiter in page["waiters"]]
    return page["clock_ms"], tickets


def inspect(binaries, path):
    done = subprocess.run([os.path.join(binaries, "tenure"), "snapshot", "inspect", path, "--json"],
                          capture_output=True, text=True, timeout=30, check=False)
    check(done.returncode == 0, f"snapshot inspect {path}: {done}")
    return json.loads(done.stdout)


def write_leases(api, prefix):
    """Leases in each state, with and without their optional parts, and some that have ended."""
    for namespace in NAMESPACES:
        common = {"namespace": namespace, "ttl_ms": DAY_MS}
        api.take(f"{prefix}-plain", owner="gateway-a", **common)
        api.take(f"{prefix}-ünïcode box", owner="host:1", meta=b"\xff\x00", identity=b"user",
                 **common)
        api.take(f"{prefix}-moved", owner="gateway-a", meta=b"http://sandbox", **common)
        api.take(f"{prefix}-moved", owner="gateway-b", **common)
        api.claim(f"{prefix}-marker", owner="gateway-b", destroy=True, **common)
        api.take(f"{prefix}-released", owner="gateway-a", **common)
        api.one("release", f"{prefix}-released", owner="gateway-a", namespace=namespace)


def ask_redis(node, *words):
    with socket.socket(socket.AF_UNIX) as port:
        port.connect(os.path.join(node.folder, "redis.sock"))
        port.sendall(f"*{len(words)}\r\n".encode() +
                     "".join(f"${len(word)}\r\n{word}\r\n" for word in words).encode())
        return port.recv(64)


def write_format_3(cluster, node, prefix):
    """A lock of the Redis port and an invitation for ephemeral nodes."""
    words = ["SET", f"{prefix}-lock", "worker", "NX", "PX", str(DAY_MS)]
    wait_until(lambda: ask_redis(node, *words) in (b"+OK\r\n", b"$-1\r\n"),  # after a lost reply
               "a lock of the Redis port")
    check(cluster.cli(node, "cluster", "invite", "--ephemeral")[0] == 0, "an ephemeral invitation")


def write_format_4(cluster, node, prefix):
    """Access rules, permits, tickets, a script's write and a remote client's. Returns the path of
    a token file."""
    token_file = cluster.token_file(prefix, "take", "*")
    number = str(1000 + len(prefix))
    with node.api(30.0) as api:
        revoked = api.result("access_token", principal=prefix)["fields"]["token_id"]
        api.result("access_change", action="revoke_token", value=revoked)
        api.result("access_change", action="grant", principal=prefix, ns="jobs", value="lock",
                   owner=f"{prefix}/")
        api.result("access_change", action="bind_uid", principal=prefix, value=number)
        api.result("access_change", action="bind_gid", principal=prefix, value=number)
        api.result("access_change", action="quota", ns=f"{prefix}-quota", value=number)
        api.result("access_change", action="mode", value="audit")

        def ask(method, key, *permits, **parameters):
            return api.one(method, f"{prefix}-{key}", owner=prefix, ttl_ms=DAY_MS,
                           **{"!permits": list(permits)}, **parameters)["outcome"]

        seats = {"key": "seats", "limit": 10}
        outcomes = [
            ask("acquire", "seat", {**seats, "weight": 2}, {"key": "readers"}),
            ask("claim", "stopping", seats),
            api.claim(f"{prefix}-stopping", owner=prefix, ttl_ms=DAY_MS, destroy=True)["outcome"],
            ask("acquire", "writer", {"key": f"{prefix}-file", "exclusive": True}),
            ask("acquire", "waiter", {"key": "gate", "limit": 5}, {"key": f"{prefix}-file"},
                wait_ms=10, stay=True)]
        check(outcomes == 4 * ["GRANTED"] + ["FULL"], outcomes)
    script = "return redis.call('SET', KEYS[1], 'by a script', 'PX', ARGV[1])"
    said = ask_redis(node, "EVAL", script, "1", f"{prefix}-script", str(DAY_MS))
    check(said == b"+OK\r\n", said)
    subprocess.run([cluster.program("tenure"), "take", f"{prefix}-remote", "--ttl", "1d",
                    "--socket", cluster.url([node], token_file)], check=True, capture_output=True)
    return token_file


def use_http(node, token_file, key="web", index=None):
    """Calls on one's own lease, which need format 5.
    Given a first `index`, each later call sends that of the reply before it,
    and the calls begin with a wait, whose second attempt may share a ticket in format 7."""
    with open(token_file, encoding="ascii") as file:
        headers = {"Authorization": f"Bearer {file.readline().strip()}",
                   "Content-Type": "application/json"}
    lease, one = {"key": key, "owner": "a"}, {"key": "readers"}
    wait = [("take", {"owner": "b", "ttl_ms": 200}),
            ("acquire", {"ttl_ms": DAY_MS, "wait_ms": 10_000})] if index else []
    said = b""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port_of(node))) as port:
        for method, more in (*wait, ("acquire", {"ttl_ms": DAY_MS}), ("release", {}),
                             ("acquire", {"ttl_ms": DAY_MS}), ("claim", {"ttl_ms": 300_000}),
                             ("acquire", {"ttl_ms": 200_000, "permits": [one]}),
                             ("renew", {"ttl_ms": 100_000})):
            order = {"index": index} if index else {}
            if method == "release" and not index:
                order = {"index": json.loads(said)["index"]}
            port.request("POST", f"/v1/{method}", json.dumps({**lease, **more, **order}), headers)
            reply = port.getresponse()
            said = reply.read()
            check(reply.status == 200, f"{method} on {node.program}: {said}")
            if index:
                index = json.loads(said)["index"]


def start_with_bootstrap_expect(cluster):
    """Such voters store an identity of a newer version, which names all of them. Each has a
    Redis port."""
    secret = os.path.join(cluster.folder, "secret")
    subprocess.run([cluster.program("tenure"), "cluster", "secret", secret], capture_output=True,
                   check=True)
    for node in cluster.nodes:
        node.options += ["--bootstrap-expect", "3", "--bootstrap-secret-file", secret,
                         "--join", ",".join(each.address for each in cluster.nodes),
                         "--redis", os.path.join(node.folder, "redis.sock")]
        node.start()
    cluster.wait_ready()


def record_format(folder):
    with Cluster(3, options=["--snapshot-entries", "64", *HTTP], ready=False,
                 with_api=True) as cluster:
        first = cluster.nodes[0]
        start_with_bootstrap_expect(cluster)
        write_format_3(cluster, first, "early")
        token_file = write_format_4(cluster, first, "early")
        use_http(first, token_file, "early-web")
        use_http(first, token_file, "early-ordered", index="0")
        with first.api() as api:
            write_leases(api, "early")
            api.result("cluster_set", settings={"standbys_wanted": 1})
            cluster.entrance(first, uses=5)
            for _ in range(70):
                api.take("busy", owner="gateway-c", ttl_ms=DAY_MS)
            for node in cluster.nodes:
                wait_until(lambda: any(name.endswith(".meta")
                                       for name in os.listdir(os.path.join(node.data, "raft"))),
                           f"a snapshot on node {node.number}")
            write_leases(api, "late")
        write_format_3(cluster, first, "late")
        use_http(first, token_file, "late-web")
        use_http(first, token_file, "late-ordered", index="0")
        shutil.copy(write_format_4(cluster, first, "late"), f"{cluster.folder}/token")
        expected = {"tickets": tickets_of(first)[1]}
        snapshot = os.path.join(cluster.folder, "snapshot")
        check(cluster.cli(first, "snapshot", "save", snapshot)[0] == 0, "snapshot save")
        expected.update(state=state_of(cluster, first), snapshot=inspect(cluster.build, snapshot))
        check(expected["state"]["format"] == FORMAT, f"the format of {expected}")
        time.sleep(1.5)  # for the files that are written lazily
        first.kill()
        for node in cluster.up():
            node.stop()
        record = pathlib.Path(cluster.folder, "expected.json")
        record.write_text(json.dumps(expected, indent=1), "ascii")
        with tarfile.open(os.path.join(folder, f"format-{FORMAT}.tar.xz"), "w:xz") as archive:
            archive.add(record, record.name)
            archive.add(snapshot, "snapshot")
            archive.add(f"{cluster.folder}/token", "token")
            for node in cluster.nodes:
                archive.add(node.data, f"{node.number}/data")


def record(commit):
    """Makes the commit's folder, with the commit's own programs."""
    binaries, source = build(commit, *LIBRARIES), unpack(commit)
    folder = os.path.join(HERE, commit)
    os.mkdir(folder)
    lists = {"symbols.txt": "\n".join([*exported(binaries, source), ""]),
             "python.txt": python_api(source, "record", os.path.join(source, "docs")),
             "go.txt": "\n".join([*go_api(source), ""])}
    for name, text in lists.items():
        pathlib.Path(folder, name).write_text(text, "ascii")
    pack_node_client(source, folder)
    os.environ["TENURE_BUILD"] = binaries
    record_format(folder)
