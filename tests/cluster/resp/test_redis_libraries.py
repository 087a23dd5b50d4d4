"""The current lock libraries of Python, Node.js, Java and Go, as the manual sets them up."""
import collections
import concurrent.futures
import contextlib
import os
import pathlib
import random
import re
import subprocess
import threading
import time

import pytest

from console import ROOT
from cuts import set_cut
from harness import Skip, TestFailure, check, free_port, wait_until
from lock_clients import (FOLDER, LIBRARIES, LockClient, command_of, go, java_with_libraries,
                          node_folder, python_with)
from proxy import Proxy
from redis_options import metric, write
from redis_port import (BUILD, Error, Wire, current_server, redis_cluster, redis_server,
                        version_of)

# The first case of a language installs its libraries, and compiles them for minutes.
pytestmark = [pytest.mark.own_core, pytest.mark.timeout(900)]
# A Java case starts ten JVMs. Several such cases at once would starve each other.
each_language = pytest.mark.parametrize("language", [
    pytest.param(name, marks=[pytest.mark.xdist_group(name)] if name == "java" else [])
    for name in LIBRARIES])

PASSWORD = "a-password-for-these-locks"
MINUTE_MS = 60_000
TTL_S = 4
HANG_S = 60
CANNOT_EXTEND = ("redlock-py", "celery-once", "celery-singleton", "rueidislock")
PLAIN_DEL = ("celery-once", "celery-singleton", "ShedLock")
NO_SENTINEL = ("aioredlock", "celery-once", "celery-singleton", "valkey-glide")
NEED_BALANCER = ("coredis", "Lettuce", "Spring Integration", "ShedLock", "ShedLock safeUpdate")


def blocks_of(page, kind):
    text = pathlib.Path(ROOT, "docs", page).read_text("utf-8")
    return re.findall(rf"```{kind}\n(.*?)```", text, re.DOTALL)


def logged_in(port, database=1):
    wire = Wire(port)
    check((wire.ask("AUTH", PASSWORD), wire.ask("SELECT", database)) == ("OK", "OK"), "login")
    return wire


def serves(port):
    with contextlib.suppress(OSError), logged_in(port) as wire:
        return wire.ask("EXISTS", "nothing") == 0 and b"role:master" in wire.ask("INFO")
    return False


def await_ports(*ports):
    wait_until(lambda: all(map(serves, ports)), f"the ports {ports} serve")


@contextlib.contextmanager
def guarded_cluster(**keywords):
    """Three nodes with a password. `cluster.ports` are their Redis ports."""
    cluster = redis_cluster(3, **keywords)
    cluster.options += ["--redis-password-file", write(cluster, "password", PASSWORD.encode())]
    cluster.ports = [node.redis_port for node in cluster.nodes]
    with cluster:
        await_ports(*cluster.ports)
        yield cluster


def expect(client, wanted, *order):
    result = client.ask(*order)
    check(result is wanted, f"{client.name}: {order}: {result!r}")


def minutes_of_locks(wire):
    """Libraries add prefixes to a key or hash it, so this looks at all keys."""
    keys = wire.ask("SCAN", 0, "COUNT", 1000)[1]
    return [round(left / MINUTE_MS) for key in keys if (left := wire.ask("PTTL", key)) != -2]


def play_life(first, second, wire):
    """A lock excludes, is extended, is released and expires. A late release then changes
    nothing."""
    def step(client, wanted, verb, minutes, *after):
        expect(client, wanted, verb, "life", "a" if client is first else "b", minutes * MINUTE_MS)
        seen = minutes_of_locks(wire)
        check(seen == list(after), f"{client.name}: {verb} leaves locks of {seen} minutes")

    name = first.name
    step(first, True, "acquire", 10, 10)
    step(second, False, "acquire", 20, 10)
    if name not in CANNOT_EXTEND:
        step(first, True, "extend", 30, 40 if name == "coredis" else 30)  # coredis adds
    step(first, True, "release", 10)
    expect(first, True, "acquire", "life", "a", 2000)
    if name == "rueidislock":  # which extends a lock for as long as its process lives
        first.process.kill()
    wait_until(lambda: not minutes_of_locks(wire), f"{name}: the lock expires")
    step(second, True, "acquire", 20, 20)
    if name not in (*PLAIN_DEL, "rueidislock"):
        first.ask("release", "life", "a")
        check(minutes_of_locks(wire) == [20], f"{name}: a late release ends another's lock")
    step(second, True, "release", 20)
    if "django" in name:  # whose cache's `add` is a lock too
        step(first, True, "cache_add", 10, 10)
        step(second, False, "cache_add", 20, 10)
        step(first, True, "cache_touch", 30, 30)
        wire.ask("DEL", "life")


class Counters:
    """A counter for each library, which its clients read and write back while they have the lock.
    A thread does that for each client."""

    def __init__(self, clients):
        self.clients = clients
        self.values = collections.Counter()
        self.steps = dict.fromkeys(clients, 0)
        self.last_errors = {}
        self.attempts = {client: threading.Lock() for client in clients}
        self.is_over = threading.Event()
        self.pool = concurrent.futures.ThreadPoolExecutor(len(clients))
        self.runs = [self.pool.submit(self.run, client) for client in clients]

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.is_over.set()
        if kind:
            for client in self.clients:
                client.process.kill()
            return
        for run in self.runs:
            run.result(HANG_S)
        made = collections.Counter()
        for client, steps in self.steps.items():
            made[client.name] += steps
        check(made == self.values, f"steps are lost: {made - self.values}")

    def run(self, client):
        while not self.is_over.wait(random.uniform(0.02, 0.2)):
            with self.attempts[client]:
                self.attempt(client, re.sub(r"\W", "-", client.name), client.process.pid)

    def attempt(self, client, key, value):
        asked_s = time.monotonic()
        if (result := client.ask("acquire", key, value, TTL_S * 1000)) is not True:
            self.last_errors[client] = result
            return
        count = self.values[client.name]
        time.sleep(0.05)
        is_in_time = time.monotonic() - asked_s < 0.9 * TTL_S
        if is_in_time:
            self.values[client.name] = count + 1
            self.steps[client] += 1
        if is_in_time or client.name not in PLAIN_DEL:
            client.ask("release", key, value)

    @contextlib.contextmanager
    def without_plain_del(self):
        """A plain DEL that is late or sent again ends the next holder's lock, as the manual says.
        So a fault begins only between the attempts of such clients."""
        with contextlib.ExitStack() as stack:
            for client in self.clients:
                if client.name in PLAIN_DEL:
                    stack.enter_context(self.attempts[client])
            yield

    def await_steps(self, when, clients=None, count=3):
        """Returns the name of the slowest client, and its time."""
        wanted = {client: self.steps[client] + count for client in clients or self.clients}
        began_s = time.monotonic()
        while late := [client for client in wanted if self.steps[client] < wanted[client]]:
            for run in filter(concurrent.futures.Future.done, self.runs):
                run.result()
            check(time.monotonic() < began_s + HANG_S, f"no steps {when}: "
                  f"{[(client.name, self.last_errors.get(client)) for client in late]}")
            slowest = late[0].name
            time.sleep(0.05)
        return f"{slowest}, {time.monotonic() - began_s:.1f} s"

    def __str__(self):
        return f"{sum(self.values.values())} steps, at least {min(self.values.values())} a library"


def start(stack, names, port, sentinels=()):
    return [stack.enter_context(LockClient(name, port, PASSWORD, sentinels=sentinels))
            for name in names]


@each_language
@pytest.mark.parametrize("server", ["control", "tenure"])
def case_redis_library_life(language, server):
    """Two processes of each library contend, and then go through a lock's life."""
    with contextlib.ExitStack() as stack:
        if server == "control":
            program = current_server()
            ports = [stack.enter_context(redis_server("--requirepass", PASSWORD, program=program))]
            ports, server = ports * 2, f"{os.path.basename(program)} {version_of(program)}"
        else:
            ports = [node.redis_port for node in stack.enter_context(guarded_cluster()).followers()]
        firsts, seconds = (start(stack, LIBRARIES[language], port) for port in ports)
        with Counters(firsts + seconds) as counters:
            counters.await_steps("without a fault", count=10)
        with logged_in(ports[0]) as wire:
            wait_until(lambda: not minutes_of_locks(wire), "the counters' locks end")
            for pair in zip(firsts, seconds):
                play_life(*pair, wire)
    return f"{server}: {counters}"


@each_language
@pytest.mark.parametrize("way", ["direct", "sentinel"])
def case_redis_library_kills(language, way):
    """Each node is killed in turn. A direct client waits out the failover or its node's restart,
    and a client of Sentinel moves on. A lock that is held throughout stays its holder's."""
    names = [name for name in LIBRARIES[language] if way == "direct" or name not in NO_SENTINEL]
    with guarded_cluster() as cluster, contextlib.ExitStack() as stack:
        sentinels = cluster.ports if way == "sentinel" else ()
        groups = {node: start(stack, names, node.redis_port, sentinels)
                  for node in cluster.nodes[:2]}
        pairs = {f"kept-{number}": pair for number, pair in enumerate(zip(*groups.values()))}
        for key, (holder, _) in pairs.items():
            expect(holder, True, "acquire", key, "a")
        with Counters(sum(groups.values(), [])) as counters:
            counters.await_steps("at first")
            slowest = []
            for victim in cluster.nodes:
                with counters.without_plain_del():
                    victim.kill()
                served = [group for node, group in groups.items() if sentinels or node != victim]
                slowest.append(counters.await_steps(f"without {victim.number}", sum(served, [])))
                cluster.restart(victim)
                await_ports(*cluster.ports)
                counters.await_steps(f"after the restart of {victim.number}")
        for key, (holder, rival) in pairs.items():
            expect(rival, False, "acquire", key, "b")
            expect(holder, True, "release", key, "a")
            expect(rival, True, "acquire", key, "b")
    return f"{counters}; slowest after each kill: {'; '.join(slowest)}"


def start_balancer(stack, cluster):
    """Returns the port of the manual's HAProxy."""
    program, port = BUILD / "servers/usr/sbin/haproxy", free_port()
    if not program.exists():
        raise Skip("no haproxy in build/servers; `scripts/setup --all` unpacks it")
    text = at_nodes(blocks_of("deerflow.md", "haproxy")[0], cluster)
    text = text.replace("bind :6379", f"bind 127.0.0.1:{port}")
    text = text.replace('"INFO', f'"AUTH {PASSWORD}\\r\\nINFO')
    path = write(cluster, "haproxy.cfg", f"global\n    maxconn 1000\n{text}".encode())
    stack.callback(stack.enter_context(subprocess.Popen([program, "-f", path])).kill)
    await_ports(port)
    return port


def at_nodes(text, cluster):
    """Puts the cluster's addresses in the place of a page's."""
    return re.sub(r"node(\d)(\W+|', port: )6379",
                  lambda found: f"127.0.0.1{found[2]}{cluster.ports[int(found[1]) - 1]}", text)


def cut_off_first(cluster):
    """Returns once that node has given up, and the others serve."""
    set_cut(cluster, cluster.nodes[0], True)

    def has_given_up():
        with contextlib.suppress(OSError), Wire(cluster.ports[0]) as wire:
            return isinstance(wire.ask("SENTINEL", "MASTER", "mymaster"), Error)
        return False
    wait_until(has_given_up, "the first node answers IDONTKNOW to SENTINEL MASTER")
    await_ports(*cluster.ports[1:])


@each_language
def case_redis_library_cut(language):
    """The first sentinel is cut off from its peers. Running clients move on, and new ones start.
    coredis and Lettuce have the manual's balancer instead."""
    names = [name for name in LIBRARIES[language] if name not in (*NO_SENTINEL, *NEED_BALANCER)]
    balanced = [name for name in LIBRARIES[language] if name in NEED_BALANCER]
    with guarded_cluster(with_proxies=True) as cluster, contextlib.ExitStack() as stack:
        port = balanced and start_balancer(stack, cluster)

        def start_all():
            return start(stack, names, 1, cluster.ports) + start(stack, balanced, port)

        with Counters(start_all() + start_all()) as counters:
            counters.await_steps("at first")
            with counters.without_plain_del():
                cut_off_first(cluster)
            slowest = counters.await_steps("after the cut")
        for number, client in enumerate(start_all()):
            expect(client, True, "acquire", f"new-{number}", "a")
    return f"{counters}; slowest once the node has given up: {slowest}"


def run_example(language, cluster, change=lambda text: text):
    kind = {"node": "js"}.get(language, language)
    (text,) = blocks_of("redis-reference.md", kind)
    suffix = {"python": "py", "node": "mjs"}.get(language, language)
    path = write(cluster, f"example.{suffix}", change(at_nodes(text, cluster)).encode())
    if language == "go":
        command_of("newer redislock")  # skips the case where Go cannot get the modules
        command = [path.removesuffix(".go")]
        built = go("build", "-modfile=newer.mod", "-o", *command, path)
        check(built.returncode == 0, built.stderr)
    elif language == "node":
        os.symlink(node_folder() / "node_modules", f"{cluster.folder}/node_modules")
        command = ["node", path]
    else:
        command = [*(java_with_libraries() if language == "java" else [python_with("newer")]), path]
    return subprocess.run(command, env={**os.environ, "REDIS_PASSWORD": PASSWORD}, text=True,
                          capture_output=True, timeout=HANG_S, check=False)


@each_language
def case_manual_redis_sentinel(language):
    """The page's example locks and releases, although its first sentinel is cut off."""
    with guarded_cluster(with_proxies=True) as cluster:
        cut_off_first(cluster)
        done = run_example(language, cluster)
        check((done.returncode, done.stdout) == (0, "locked\n"), f"{done}")
        with logged_in(cluster.ports[1], database=0) as wire:
            check(not minutes_of_locks(wire), "the example leaves its lock")


@pytest.mark.silence
def case_manual_redis_frozen():
    """The example for Node.js leaves a node that freezes while it holds its lock."""
    with guarded_cluster() as cluster:
        freeze = f"""process.kill({cluster.nodes[0].process.pid}, 'SIGSTOP');
            for (let tries = 0; tries < 8; tries++) {{
              if (await client.get('mutex:report').catch(() => null)) break;
            }}
            console.log(await client.exists('mutex:report'));"""
        done = run_example("node", cluster,
                           lambda text: text.replace("console.log('locked');", freeze))
        check((done.returncode, done.stdout) == (0, "1\n"), f"it stays at the frozen node: {done}")


def expect_error(name, port, pattern, ttl_ms=MINUTE_MS, sentinels=()):
    """A client may also fail at its start."""
    with LockClient(name, port, PASSWORD, sentinels=sentinels) as client:
        try:
            said = client.ask("acquire", "refused", "a", ttl_ms)
        except TestFailure as failure:
            said = failure
    check(re.search(pattern, str(said)), f"{name}: {said!r}")


def case_redis_python_settings():
    """What the manual asks of redis-py and celery-singleton is needed. A probe is no error."""
    with guarded_cluster() as cluster:
        node = cluster.nodes[0]
        with LockClient("newer redis-py", node.redis_port, PASSWORD) as client:
            expect(client, True, "acquire", "probed", "a")
        check(metric(node, "errors_total") == 0, "redis-py's handshake counts as an error")
        expect_error("celery-singleton", node.redis_port, "INVALID.*TTL", ttl_ms=0)
        done = run_example("python", cluster,
                           lambda text: text.replace('"password": password, ', ""))
        check("MasterNotFoundError" in done.stderr, f"without sentinel_kwargs: {done}")


def case_redis_java_limits():
    """Redisson is refused by name, and Lettuce does not pass a sentinel that is cut off."""
    with guarded_cluster(with_proxies=True) as cluster:
        expect_error("Redisson", cluster.ports[0], "INVALID(?=.*hincrby).*Tenure")
        cut_off_first(cluster)
        expect_error("Lettuce", 1, "IDONTKNOW", sentinels=cluster.ports)


def case_redis_coredis_cut():
    """coredis should pass a first sentinel that is cut off."""
    with guarded_cluster(with_proxies=True) as cluster, contextlib.ExitStack() as stack:
        cut_off_first(cluster)
        result = start(stack, ["coredis"], 1, cluster.ports)[0].ask("acquire", "free", "a")
    if "IDONTKNOW" in str(result):
        pytest.xfail("coredis raises a sentinel's error, and does not ask the next")
    check(result is True, f"{result!r}")


class SlowProxy(Proxy):
    def _send(self, end, data):
        time.sleep(0.015)
        super()._send(end, data)


def case_redis_rueidis_timeout():
    """If a write takes 30 ms, rueidislock gets a free lock only with the manual's TryNextAfter."""
    with (guarded_cluster() as cluster,
          contextlib.closing(SlowProxy(cluster.followers()[0].redis_port, lambda _: 0)) as link):
        for name, locks in (("rueidislock with defaults", False), ("rueidislock", True)):
            with LockClient(name, link.port, PASSWORD) as client:
                result = client.ask("acquire", f"free-{locks}", "a")
                check((result is True) == locks, f"{name}: {result!r}")


@pytest.mark.pure
def test_the_manual_names_the_pinned_versions():
    pins = "".join((FOLDER / name).read_text("utf-8") for name in (
        "older.txt", "newer.txt", "package.json", "pom.xml", "go.mod", "newer.mod"))
    page = pathlib.Path(ROOT, "docs/redis.md").read_text("utf-8")
    table = re.search(r"^\| Python \|.*(?=^\| PHP)", page, re.DOTALL | re.MULTILINE)[0]
    packages = {"redis-py": "redis=", "valkey-py": "valkey=", "node-redis": '"redis"',
                "Integration": "spring-integration-redis", "Lettuce": "lettuce-core",
                "ShedLock": "shedlock-provider-redis-spring"}
    named = re.findall(r"([\w@/-]+) (\d+\.\d+)(?: and (\d+\.\d+))?", table)
    assert len(named) > 20
    for name, version in {(name, one) for name, *all_ in named for one in all_ if one}:
        between = r"(/v\d+)?(\W+(artifactId|version))*\W+v?"
        pin = f"{packages.get(name, name)}{between}{re.escape(version)}\\."
        assert re.search(pin, pins, re.IGNORECASE), (name, version)
