"""Real nodes as processes on loopback: start, kill, pause, cut, restart, ask.

A `Cluster` owns one folder with a data directory, a socket and a log per node, and every process
that it started; leaving its `with` block ends them by their ids. When a test fails the folder
stays and its name is printed, otherwise it is removed. No port is fixed: free ones are
drawn.

Deadlines in here are for hangs only; what a test measures it asserts itself.
"""
import collections
import contextlib
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest

from api import Api, ApiError, RemoteApi
from proxy import Proxy

READY_DEADLINE_S = 20.0
TIME_BOUNDS = bool(os.environ.get("TENURE_TIME_BOUNDS"))  # set by `tests/bench/run bounds`

# A busy machine pauses a node for longer than the default `election`, and the failover that follows
# fails a case about something else. suite.py fills this list for the cases without `silence`.
LONG_ELECTION = []

# Sockets that stand for the ports drawn last; far more than a case uses at a time.
PORT_CLAIMS = collections.deque(maxlen=128)
# Apart from the seeded generator, so that a port in use does not change a case's faults.
PORT_DICE = random.Random()
os.register_at_fork(after_in_child=PORT_DICE.seed)


class TestFailure(Exception):
    """An expectation that did not hold."""


class Skip(unittest.SkipTest):
    """The case cannot run here, and why."""


def leave_out(part: str, reason: object) -> None:
    """For a case that goes on without one of its clients. scripts/check counts that as a skip."""
    print(f"    without {part}: {reason}")
    if path := os.environ.get("TENURE_STEPS"):
        case = "".join(os.environ.get("PYTEST_CURRENT_TEST", "case").split()[:-1])
        with open(path, "a", encoding="utf-8") as steps:
            print("skipped", case or "case", f"without {part}:", *str(reason).split(), file=steps)


def leave_on_sigterm():
    """Ends the program in order when SIGTERM comes, as it does to a test that hangs: the nodes must
    not outlive it. `timeout` sends two, and the second must not end what the first has begun."""
    def leave(*_):
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        sys.exit(1)
    signal.signal(signal.SIGTERM, leave)


def check(condition, text):
    """Fails the test with that text unless the condition holds."""
    if not condition:
        raise TestFailure(text)


def check_time(condition, text):
    """As `check`, for an upper bound on a time or on a share of a core. A busy machine misses such
    a bound, so only `tests/bench/run bounds` fails for it."""
    if TIME_BOUNDS:
        check(condition, text)
    elif not condition:
        print(f"    slow: {text}")


def wait_until(condition, what, deadline_s=READY_DEADLINE_S, pause_s=0.01):
    """Polls until the condition gives something true and returns it; a hang fails the test."""
    end_s = time.monotonic() + deadline_s
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > end_s:
            raise TestFailure(f"not within {deadline_s:.0f} s: {what}")
        time.sleep(pause_s)


def free_port():
    """A port of loopback, free for TCP and UDP, below those that the kernel gives to connections.

    One of the kernel's own choice could be taken by a connection before the node listens, or
    while it is down. So could one that is drawn again, here or by a case beside this one: each is
    claimed by an abstract socket named after it, which ends with this process.
    """
    with open("/proc/sys/net/ipv4/ip_local_port_range", encoding="ascii") as limits:
        first_of_kernel = int(limits.read().split()[0])
    while True:
        port = PORT_DICE.randrange(10000, max(first_of_kernel, 10001))
        with (contextlib.suppress(OSError), socket.socket() as links,
              socket.socket(type=socket.SOCK_DGRAM) as gossip):
            links.bind(("127.0.0.1", port))
            gossip.bind(("127.0.0.1", port))
            claim = socket.socket(socket.AF_UNIX)
            claim.bind(f"\0tenure-test-port-{port}")
            PORT_CLAIMS.append(claim)
            return port


class Endpoint:
    """A node as its callers see it: a socket."""

    socket_path = ""

    def api(self, timeout_s=10.0):
        return Api(self.socket_path, timeout_s)

    def status(self):
        """The status map, or None while nobody answers."""
        try:
            with self.api(2.0) as api:
                return api.status()
        except ApiError:
            return None

    def is_ready(self):
        status = self.status()
        return bool(status and status.get("ready"))

    def is_member(self):
        """Is it in the cluster's log? A newcomer serves through the others before that."""
        status = self.status()
        return bool(status and status["role"] != "none")


class Node(Endpoint):
    """One `tenured`: its folder, its process, its command line."""

    def __init__(self, cluster, number):
        self.cluster = cluster
        self.number = number
        self.folder = os.path.join(cluster.folder, str(number))
        self.data = os.path.join(self.folder, "data")
        self.socket_path = os.path.join(self.folder, "api.sock")
        self.log_path = os.path.join(self.folder, "log")
        self.port = free_port()
        self.api_port = free_port() if cluster.with_api else None
        self.host = "127.0.0.1"
        self.name = None  # of its host, which then is all that its command says of its address
        self.prefix = []  # what begins its command
        self.options = []  # of this node alone
        # Its dashboard and Redis port need no password on loopback, as its socket admits all users.
        self.opens_ports = True
        self.advertised = None  # None: its address
        self.program = cluster.tenured
        if cluster.network:
            self.host = cluster.network.address(number - 1)
            self.prefix = cluster.network.on(number - 1)
        self.environment = None  # None: that of the test
        self.proxy = Proxy(self.port, cluster.source_of) if cluster.with_proxies else None
        self.process = None
        self.is_paused = False
        os.makedirs(self.data)

    @property
    def address(self):
        """Where the other nodes are told to find it."""
        return f"{self.host}:{self.proxy.port if self.proxy else self.port}"

    @property
    def api_address(self):
        return f"{self.host}:{self.api_port}"

    def remote(self, token_file, **keywords):
        """A connection to its network port, which has logged in."""
        return RemoteApi((self.host, self.api_port), token_file, **keywords)

    def command(self, join):
        listen = f"{'0.0.0.0' if self.name else self.host}:{self.port}"
        named = f"{self.name}:{self.port}" if self.name else self.address
        advertise = self.advertised or named
        arguments = [*self.prefix, self.cluster.program(self.program), "--data", self.data,
                     "--socket", self.socket_path, "--listen", listen, "--advertise", advertise]
        if self.api_port:
            arguments += ["--api", self.api_address]
        if join:
            arguments += ["--join", join]
        options = self.cluster.options + self.options
        names = {str(word).partition("=")[0] for word in options}
        if self.opens_ports and names & {"--http", "--redis"} and "--socket-mode" not in names:
            arguments += ["--socket-mode", "0666"]
        return arguments + options + ([] if "--election" in options else self.cluster.election)

    def start(self, join=None, traps=None):
        """With traps something stands between the node and its disk: disk_trap.c knows them."""
        check(self.process is None, f"node {self.number} runs already")
        environment = dict(os.environ if self.environment is None else self.environment)
        if traps is not None:
            environment.update(
                LD_PRELOAD=self.cluster.preload("disk_trap.so"), TRAP_FOLDER=self.data,
                ASAN_OPTIONS=f"{environment.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0")
            environment.update(traps)
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(self.command(join), stdout=log, stderr=log,
                                            stdin=subprocess.DEVNULL, env=environment)

    def kill(self):
        """kill -9; the kernel has closed its sockets when this returns."""
        self.process.send_signal(signal.SIGKILL)
        self._reap()

    def pause(self):
        check(not self.cluster.election, "a case that pauses a node needs the marker `silence`")
        self.process.send_signal(signal.SIGSTOP)
        self.is_paused = True

    def resume(self):
        self.process.send_signal(signal.SIGCONT)
        self.is_paused = False

    def stop(self, deadline_s=10.0):
        """SIGTERM; returns the exit code."""
        self.process.send_signal(signal.SIGTERM)
        try:
            code = self.process.wait(deadline_s)
        except subprocess.TimeoutExpired as error:
            raise TestFailure(f"node {self.number} ignores SIGTERM") from error
        self.process = None
        return code

    def _reap(self):
        self.process.wait()
        self.process = None
        self.is_paused = False

    def end(self):
        if self.process:
            self.process.kill()
            self._reap()
        if self.proxy:
            self.proxy.close()

    def is_up(self):
        return self.process is not None and not self.is_paused

    def longest_delays(self):
        """What tells a busy machine from a fault, as text. Only a node that runs knows it."""
        if self.is_paused:
            return "the case has paused it"
        try:
            with self.api(2.0) as api:
                fields = api.result("metrics")["fields"]
            return (f"longest pause {fields['tenure_pause_max_ms']} ms, "
                    f"longest log write {fields['tenure_disk_write_max_us'] // 1000} ms")
        except (ApiError, KeyError):
            return "it does not tell its longest pause"

    def tail(self, lines=15):
        """The end of its log, or the beginning of what a sanitizer has found."""
        with contextlib.suppress(OSError), open(self.log_path, encoding="utf-8",
                                                errors="replace") as log:
            said = log.readlines()
            for number, line in enumerate(said):
                if "runtime error:" in line or "Sanitizer:" in line:
                    return "".join(said[number:number + 4 * lines])
            return "".join(said[-lines:])
        return ""


def write_token(node, folder, principal="tests", role="manage", namespace="*"):
    """Cluster.token_file for any node; the file is made in `folder`."""
    with node.api() as api:
        def granted():
            return not api.call("access_change", action="grant", principal=principal,
                                ns=namespace, value=role).error
        wait_until(granted, f"a rule for {principal}")
        fields = api.result("access_token", principal=principal)["fields"]
    descriptor, path = tempfile.mkstemp(".token", f"{principal}-", folder)
    with open(descriptor, "w") as file:
        file.write(fields["token_file"])
    return path


class Cluster:
    """`count` nodes that are ready when the `with` block is entered.

    With a network of hosts.py each node has a host of its own, node 1 the host 0. Nodes prove to
    each other who they are, as everywhere; `tls=False` is for tests that speak with them as one.
    With `with_api` each has a network port: see `url`. `build` is a folder of other programs than
    those of TENURE_BUILD.
    """

    def __init__(self, count=3, options=(), with_proxies=False, ready=True, network=None,
                 program="tenured", tls=True, with_api=False, build=None):
        self.build = build or os.environ["TENURE_BUILD"]
        self.tls = tls
        self.options = [*options, *([] if tls else
                                    ["--insecure-network"] if network else ["--no-tls"])]
        self.election = [] if with_proxies or network else list(LONG_ELECTION)
        self.with_proxies = with_proxies
        self.with_api = with_api
        self.network = network
        self.tenured = program
        self.wants_ready = ready
        self.folder = tempfile.mkdtemp(prefix="tenure-", dir=os.environ.get("TMPDIR", "/var/tmp"))
        self.nodes = [Node(self, number) for number in range(1, count + 1)]

    def __enter__(self):
        try:
            if self.wants_ready:
                self.start()
        except BaseException:
            self.__exit__(*sys.exc_info())
            raise
        return self

    def __exit__(self, kind, *_):
        has_failed = kind is not None and not issubclass(kind, Skip)
        try:
            delays = [node.longest_delays() for node in self.nodes if has_failed]
        finally:
            for node in self.nodes:
                with contextlib.suppress(OSError):
                    node.end()
        if not has_failed:
            shutil.rmtree(self.folder, ignore_errors=True)
            return
        print(f"    everything is kept in {self.folder}")
        for node in self.nodes:
            print(f"    --- last lines of node {node.number}\n{node.tail()}", end="")
        for node, text in zip(self.nodes, delays):
            print(f"    node {node.number}: {text}")

    def program(self, name):
        return os.path.join(self.build, name)

    def preload(self, name):
        """The path of a library for LD_PRELOAD, which a static program would ignore."""
        if os.environ.get("TENURE_STATIC"):
            raise Skip(f"a static node cannot load {name}")
        return os.path.join(os.environ["TENURE_BUILD"], name)  # a release's build has none

    def source_of(self, port):
        """The number of the node whose process holds that local port, or None; for proxies."""
        inode = _inode_of_port(port)
        for node in self.nodes:
            if node.process and inode in _socket_inodes(node.process.pid):
                return node.number
        return None

    def cli(self, node, *arguments, deadline_s=30.0, text=None):
        """Runs `tenure` on that node's socket; returns (exit code, standard output, error)."""
        done = subprocess.run(
            [self.program("tenure"), *arguments, "--socket", node.socket_path],
            capture_output=True, text=True, timeout=deadline_s, input=text, check=False)
        return done.returncode, done.stdout, done.stderr

    def cli_json(self, node, *arguments, **keywords):
        """(exit code, parsed standard output) of a command with --json."""
        code, out, err = self.cli(node, *arguments, "--json", **keywords)
        try:
            return code, json.loads(out)
        except ValueError as error:
            raise TestFailure(f"tenure {' '.join(arguments)[:200]}: exit {code}, no JSON: "
                              f"{out[:300]!r} {err[:300]!r}") from error

    def token_file(self, principal="tests", role="manage", namespace="*"):
        """Gives the principal that role and a new token. Returns the path of the token's file."""
        return write_token(self.leader(), self.folder, principal, role, namespace)

    def url(self, nodes=None, token_file=None):
        """The URL of these nodes' network ports, by default of all and with a new token."""
        addresses = ",".join(node.api_address for node in nodes or self.nodes)
        return f"tenure://{addresses}?token_file={token_file or self.token_file()}"

    def found(self, *arguments):
        """Starts the first node and makes it a cluster of its own."""
        first = self.nodes[0]
        first.start()
        wait_until(first.status, f"node {first.number} answers")
        code, out, err = self.cli(first, "cluster", "init", *arguments)
        check(code == 0, f"cluster init: exit {code}: {out}{err}")

    def entrance(self, member, uses=1, ttl="60m"):
        """What so many new nodes are given to join: a token or, in clear, an address."""
        if not self.tls:
            return member.address
        code, out, err = self.cli(member, "cluster", "invite", "--uses", str(uses), "--ttl", ttl)
        check(code == 0, f"cluster invite: exit {code}: {out}{err}")
        return next(word for word in out.split() if word.startswith("tenure-join-"))

    def start(self, nodes=None):
        """First start: the first one makes the cluster, the others join, all become voters."""
        first, *others = nodes or self.nodes
        self.found()
        entrance = self.entrance(first, uses=len(others)) if others else None
        for node in others:
            node.start(join=entrance)
        self.wait_ready([first, *others])
        for node in others:
            wait_until(node.is_member, f"node {node.number} is a member")
        voters = min(1 + len(others), 3)
        wait_until(lambda: self.count_voters() == voters, f"{voters} voters")

    def wait_ready(self, nodes=None, deadline_s=READY_DEADLINE_S):
        for node in nodes or self.nodes:
            wait_until(node.is_ready, f"node {node.number} is ready", deadline_s)

    def restart(self, node):
        """Starts a node that was there before, and waits until it serves."""
        node.start()
        self.wait_ready([node])

    def up(self):
        return [node for node in self.nodes if node.is_up()]

    def count_voters(self):
        status = self.up()[0].status()
        return status["voters"] if status else 0

    def leader(self, deadline_s=READY_DEADLINE_S):
        return wait_until(lambda: leader_of(self.up()), "a leader", deadline_s)

    def followers(self):
        leader = self.leader()
        return [node for node in self.up() if node is not leader]

    def digests(self):
        """(index, digest) of every node that is up, at one index; they must be equal (P10)."""
        return equal_digests(self.up())


def leader_of(nodes):
    """The node that says that it leads, if exactly one says so in the highest term."""
    leading = {}
    for node in nodes:
        status = node.status()
        if status and status["state"] == "leader":
            leading[status["term"]] = node
    return leading[max(leading)] if leading else None


def equal_digests(nodes):
    """(index, digest) of each node, once they are at one index; they must be equal (P10)."""
    def same():
        seen = [node.status() for node in nodes]
        if not all(seen) or len({status["digest_index"] for status in seen}) != 1:
            return None
        return [(status["digest_index"], status["digest"]) for status in seen]
    digests = wait_until(same, "all nodes at one index")
    check(len({digest for _, digest in digests}) == 1, f"digests differ: {digests}")
    return digests


def _inode_of_port(port):
    """The inode of the TCP socket with that local port of loopback."""
    wanted = f"0100007F:{port:04X}"
    with open("/proc/net/tcp", encoding="ascii") as table:
        for line in table:
            columns = line.split()
            if columns[1] == wanted and columns[3] == "01":
                return columns[9]
    return None


def _socket_inodes(pid):
    """The inodes of all sockets that a process holds."""
    inodes = set()
    folder = f"/proc/{pid}/fd"
    with contextlib.suppress(OSError):
        for name in os.listdir(folder):
            with contextlib.suppress(OSError):
                target = os.readlink(f"{folder}/{name}")
                if target.startswith("socket:["):
                    inodes.add(target[8:-1])
    return inodes
