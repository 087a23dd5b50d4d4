"""The Docker backend on a real engine, one behaviour after the other."""
import asyncio
import contextlib
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from unittest import mock

import pytest
import uvloop

from engines import DockerEngine, docker, environment
from harness import Skip, TestFailure, check, wait_until
from tenure import derive_id
from tenure.sandbox import (
    BackendError, Config, DockerBackend, IdentityError, Layout, Mount, NotReadyError, Pool, Spec,
)
from tenure.testing import ManualClock, MemoryNode

FOREIGN = "--label=tenure.fleet=another"


class Bed(contextlib.ExitStack):
    def __enter__(self):
        self.engine = self.enter_context(DockerEngine())
        self.clock = ManualClock()
        self.node = self.enter_context(MemoryNode(clock=self.clock))
        self.folder = self.enter_context(tempfile.TemporaryDirectory())
        return self

    def backend(self, **options):
        return DockerBackend(**{**self.engine.options, **options})

    def pool(self, config=None, spec=None, **options):
        return self.enter_context(Pool(self.backend(**options), config, spec=spec,
                                       socket_path=self.node.socket_path))

    def make_by_hand(self, verb, user):
        """A container with the name and the labels that version 0.2 gave it."""
        name, derived = self.engine.name, derive_id(user, "chat")
        labels = {"pool": name, "id": derived.id, "identity": derived.identity.hex()}
        return docker(*verb, f"--name={name}-{derived.id}", "--publish=127.0.0.1::8080",
                      *(f"--label=tenure.{key}={value}" for key, value in labels.items()),
                      name, *self.engine.command).strip()


def perl(sandbox, program, *options):
    return docker("exec", *options, sandbox.instance.incarnation, "/perl", "-e", program)


def state_of(container, field="Status"):
    return docker("inspect", f"--format={{{{.State.{field}}}}}", container).strip()


def error_of(kind, work):
    try:
        work()
    except kind as error:
        return str(error)
    raise TestFailure(f"no {kind.__name__}")


def failing_checks_remove_nothing(bed):
    image = f"{bed.engine.name}:checked"
    base = docker("create", bed.engine.name, "/perl").strip()
    docker("commit", "--change", 'HEALTHCHECK --interval=300ms --retries=1 CMD '
           '["/perl", "-e", "exit(-e q(/dev/shm/failing))"]', base, image)
    docker("rm", base)
    bed.callback(docker, "rmi", "--force", image)
    first, second = bed.pool(image=image), bed.pool(image=image)
    with first.turn("alice", "chat") as turn:
        perl(turn, 'open(F, ">/dev/shm/failing")')
        wait_until(lambda: state_of(turn.instance.incarnation, "Health.Status") == "unhealthy",
                   "the HEALTHCHECK fails", 60, 0.2)
        for pool in (first, second):
            with pool.turn("alice", "chat") as again:
                check(again.instance == turn.instance, "a failing check has replaced the sandbox")
    second.shutdown(stop=True)


def a_turn_waits_for_the_first_health_check(bed):
    pool = bed.pool(Config(ready_timeout_ms=2000), run_args=["--health-cmd=false"])
    message = error_of(NotReadyError, lambda: pool.acquire("alice", "chat"))
    check("it is running and starting" in message, message)


def labels_of_an_image_prove_nothing(bed):
    with bed.pool().turn("bob", "chat") as turn:
        image = docker("commit", turn.instance.incarnation).strip()
        bed.callback(docker, "rmi", "--force", image)
        for name in ((), (f"--name={bed.engine.name}-debug",)):
            bed.callback(docker, "rm", "--force", docker("create", *name, image).strip())
        backend = bed.backend()
        seen = [asyncio.run(backend.find(turn.id)), *asyncio.run(backend.list())]
        check(seen == [turn.instance] * 2, f"the pool sees an operator's container: {seen}")


def a_container_that_was_never_started_is_started(bed):
    container = bed.make_by_hand(["create"], "carol")
    with bed.pool(Config(ready_timeout_ms=20_000)).turn("carol", "chat") as turn:
        check(turn.instance.incarnation == container, "another container")


def the_error_has_the_exit_code_and_the_log(bed):
    pool = bed.pool(command=["/perl", "-e", 'print "to stdout\\n"; warn "no config\\n"; exit 7'])
    message = error_of(NotReadyError, lambda: pool.acquire("dave", "chat"))
    check(all(part in message for part in ("exit code 7", "to stdout", "no config")), message)


def read(sandbox, path):
    return perl(sandbox, f'open(F, "<", q({path})) and print <F>')


def write(sandbox, path):
    return perl(sandbox, f'print open(F, ">", q({path})) && print(F "text") ? "done" : $!')


def files_outlive_the_container_and_stay_with_their_user(bed):
    layout = Layout(os.path.join(bed.folder, 'a,b:c "d"'), read_only=["uploads"])
    alice, other = "../alice,readonly:/etc", "alice"
    first = bed.pool(Config(idle_timeout_ms=0),
                     lambda *pair: layout(*pair).extend(options={"user": "1234:1234"}))
    second = bed.pool(spec=lambda *pair: layout(*pair).extend(options={"user": 4321}))
    paths = ("/mnt/user-data/workspace/note", "/mnt/shared/note")
    with first.turn(alice, "chat") as turn:
        check(turn.has_mounts and [write(turn, path) for path in paths] == ["done"] * 2, "no write")
        check("Read-only" in write(turn, "/mnt/user-data/uploads/note"), "uploads is writable")
    wait_until(lambda: not bed.engine.containers(), "the container is reaped", 60, 0.2)
    for pair, expected in (((alice, "chat"), ["text", "text"]), ((alice, "mail"), ["", "text"]),
                           ((other, "chat"), ["", ""])):
        with second.turn(*pair) as again:
            check(again.instance != turn.instance, "the same container")
            check([read(again, path) for path in paths] == expected, f"{pair} sees other files")
    check((layout.path(alice, "chat", "workspace") / "note").read_text() == "text", "wrong path")
    if os.geteuid() == 0:
        os.chmod(bed.folder, 0o755)
        reader = subprocess.run(["cat", layout.path(alice, None, "shared") / "note"], user=1234,
                                capture_output=True, env={**os.environ, "LC_ALL": "C"})
        check(b"Permission denied" in reader.stderr, "another user of the host can read it")


def environment_and_limits_reach_the_container(bed):
    env = {"PLAIN": ' a=b,c #"d" $HOME ', "LINES": "one\ntwo\r", "EMPTY": "", "DOCKER_HOST": "x"}
    spec = Spec(env=env, options={"memory": "64m", "cpus": 0.5, "pids_limit": 20})
    with bed.pool(spec=lambda *_: spec).turn("erin") as turn:
        seen = perl(turn, f'print join("|", @ENV{{qw({" ".join(env)})}})')
        check(seen == "|".join(env.values()), f"the environment is {seen!r}")
        limits = docker("inspect", "--format={{.HostConfig.Memory}} {{.HostConfig.NanoCpus}} "
                        "{{.HostConfig.PidsLimit}}", turn.instance.incarnation).split()
        check(limits == [str(64 << 20), "500000000", "20"], f"the limits are {limits}")


def configure_proxies(bed, proxies):
    with open(os.path.join(bed.folder, "config.json"), "w") as file:
        json.dump({"proxies": proxies}, file)


def a_specs_proxy_wins_over_the_hosts(bed):
    """Docker reads the host's proxy from config.json, and Podman from its environment. The first
    and third rows also fail if an --env without a value unsets the value from --env-file."""
    host, own = "http://host:secret@127.0.0.1:1", "http://own:secret@127.0.0.1:2"
    bare = "" if "podman" in docker("--version") else "http://127.0.0.1:1"
    configure_proxies(bed, {"default": {"httpsProxy": host, "ftpProxy": host}})
    engine = {"DOCKER_CONFIG": bed.folder, "FTP_PROXY": host}
    for number, (gateway, env, expected) in enumerate((
        ({}, {"HTTPS_PROXY": own}, [own, own, bare]),
        ({"HTTPS_PROXY": host, "https_proxy": host}, {"https_proxy": own}, [own, own, bare]),
        ({}, {"HTTPS_PROXY": own, "https_proxy": "", "ftp_proxy": ""}, [own, "", ""]),
    )):
        with mock.patch.dict(os.environ, {**engine, **gateway}):
            for name in {"HTTPS_PROXY", "https_proxy"} - gateway.keys():
                os.environ.pop(name, None)
            created = asyncio.run(bed.backend().create(str(number), "0" * 64, spec=Spec(env=env)))
        seen = docker("exec", created.incarnation, "/perl", "-e",
                      'print join("|", @ENV{qw(HTTPS_PROXY https_proxy FTP_PROXY)})')
        check(seen.split("|") == expected, f"with {env}, the proxies are {seen}")
    spec = Spec(env={"HTTPS_PROXY": own}, options={"run_args": ["--env=HTTPS_PROXY=operator"]})
    created = asyncio.run(bed.backend().create("operator", "0" * 64, spec=spec))
    seen = docker("exec", created.incarnation, "/perl", "-e", "print $ENV{HTTPS_PROXY}")
    check(seen == "operator", f"a Spec overrides the proxy of run_args: {seen}")


def a_stop_kills_at_once(bed):
    """The server is process 1, so it ignores SIGTERM."""
    pool = bed.pool()
    instance, began = pool.acquire("erin").instance, time.monotonic()
    check(pool.destroy(instance) and time.monotonic() - began < 10, "the engine has waited 10 s")


def a_create_that_fails_leaves_nothing(bed):
    missing = os.path.join(bed.folder, "missing")
    for spec in (Spec(mounts=[Mount(missing, "/data")]), Spec(options={"command": ["/missing"]})):
        pool = bed.pool(spec=lambda *_: spec)
        check("missing" in error_of(BackendError, lambda: pool.acquire("frank", "chat")), "why?")
    check(not bed.engine.containers() and not os.path.exists(missing), "something was left")


def containers_of_version_0_2_are_reused_replaced_and_reaped(bed):
    old = {user: bed.make_by_hand(["run", "--detach"], user) for user in ("kept", "new", "idle")}
    with bed.pool().turn("kept", "chat") as turn:
        check(turn.instance.incarnation == old["kept"], "it was not reused")
    with bed.pool(spec=Layout(bed.folder)).turn("new", "chat") as turn:
        check(turn.instance.incarnation != old["new"] and turn.has_mounts, "it has no mounts")
    bed.clock.advance(30_001)
    bed.pool(Config(idle_timeout_ms=0, version=2))
    wait_until(lambda: old["idle"][:12] not in bed.engine.containers(), "it is reaped", 60, 0.2)


def the_environment_reaches_the_container_on_uvloop(bed):
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        created = runner.run(bed.backend().create("id", "0" * 64, spec=Spec(env={"A": "b"})))
    check(docker("exec", created.incarnation, "/perl", "-e", "print $ENV{A}") == "b", "no A")


def the_error_has_the_path_and_the_status(bed):
    server = bed.engine.command[-1].replace("? 500 : 200", "? 500 : 404")
    pool = bed.pool(Config(ready_timeout_ms=2000), ready_path="/up",
                    command=["/perl", "-e", server])
    message = error_of(NotReadyError, lambda: pool.acquire("dave", "chat"))
    check("it is running, and GET /up returns status 404" in message, message)


def the_error_names_a_network_in_run_args(bed):
    pool = bed.pool(Config(ready_timeout_ms=2000), network=None, run_args=["--network=none"])
    message = error_of(NotReadyError, lambda: pool.acquire("dave", "chat"))
    check("--network in run_args" in message, message)


def the_error_names_a_slow_pull(bed):
    need_the_hosts_network()
    with socket.create_server(("127.0.0.1", 0)) as registry:  # it never answers
        image = f"127.0.0.1:{registry.getsockname()[1]}/slow"
        pool = bed.pool(Config(backend_timeout_ms=3000), image=image)
        message = error_of(BackendError, lambda: pool.acquire("dave", "chat"))
    check("pull it first" in message, message)


def answers(url):
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30):
            return True
    except OSError:
        return False


def make_network(bed, *options):
    docker("network", "create", *options, bed.engine.name)
    bed.callback(docker, "network", "rm", bed.engine.name)
    return bed.engine.name


def need_root():
    if os.geteuid() != 0:
        raise Skip("needs root")


def need_the_hosts_network():
    if re.search("(?m)^ *rootless(: true)?$", docker("info")):
        raise Skip("a rootless engine has its own loopback and bridges")


def an_internal_network_needs_no_port_and_a_stop_can_be_graceful(bed):
    need_the_hosts_network()
    network = make_network(bed, "--internal", "--opt=com.docker.network.bridge.enable_icc=false")
    handler = '$SIG{TERM} = sub { open(F, ">/mnt/shared/bye"); exit };'
    layout = Layout(bed.folder)
    pool = bed.pool(spec=layout, network=network, stop_timeout_ms=60_000,
                    command=["/perl", "-e", handler + bed.engine.command[-1] + "sleep"])
    with pool.turn("gina", "chat") as turn:
        check(turn.url.endswith(":8080") and not docker("port", turn.instance.incarnation), "port")
    check(pool.destroy(turn.instance) and not bed.engine.containers(), "it was not stopped")
    check((layout.path("gina", None, "shared") / "bye").exists(), "it got no SIGTERM")


def play(*steps):
    for step in steps:
        with Bed() as bed:
            step(bed)
    return f"{len(steps)} behaviours"


@pytest.mark.engine
@pytest.mark.timeout(300)
def case_health():
    return play(failing_checks_remove_nothing, labels_of_an_image_prove_nothing,
                a_turn_waits_for_the_first_health_check,
                a_container_that_was_never_started_is_started,
                the_error_has_the_exit_code_and_the_log, the_error_has_the_path_and_the_status,
                the_error_names_a_network_in_run_args)


@pytest.mark.engine
@pytest.mark.timeout(300)
def case_specs():
    return play(files_outlive_the_container_and_stay_with_their_user,
                environment_and_limits_reach_the_container, a_create_that_fails_leaves_nothing,
                containers_of_version_0_2_are_reused_replaced_and_reaped,
                the_environment_reaches_the_container_on_uvloop, a_specs_proxy_wins_over_the_hosts,
                a_stop_kills_at_once)


@pytest.mark.engine
@pytest.mark.parametrize("is_for_one_engine", [False, True])
def case_a_sandbox_gets_the_hosts_proxies_without_their_login(is_for_one_engine):
    with Bed() as bed:
        host = docker("context", "inspect", "--format={{.Endpoints.docker.Host}}").strip()
        configure_proxies(bed, {host if is_for_one_engine else "default": {
            "httpProxy": "http://127.0.0.1:1", "httpsProxy": "http://host:secret@127.0.0.1:2",
            "ftpProxy": "host:secret@127.0.0.1:3"}})
        pool = bed.pool(docker=["docker", "--config", bed.folder, "--host", host],
                        run_args=["--env=FTP_PROXY=operator"])
        with pool.turn("alice", "chat") as turn:
            seen = perl(turn, 'print map "$_=$ENV{$_}\\n", keys %ENV')
            seen += read(turn, "/proc/1/environ")
        check("secret" not in seen, f"the sandbox has the password: {seen}")
        expected = {"http_proxy=http://127.0.0.1:1", "HTTPS_PROXY=http://127.0.0.1:2",
                    "FTP_PROXY=operator"}
        check(expected <= set(seen.split()), f"a proxy is missing: {seen}")


@pytest.mark.engine
def case_a_spec_can_choose_the_network():
    with Bed() as bed:
        spec = Spec(options={"run_args": [f"--network={make_network(bed)}"]})
        with bed.pool(spec=lambda *_: spec).turn("alice", "chat") as turn:
            networks = json.loads(docker("inspect", "--format={{json .NetworkSettings.Networks}}",
                                         turn.instance.incarnation))
            check(answers(turn.url) and [*networks] == [bed.engine.name], f"it is on {networks}")


@pytest.mark.engine
def case_the_hosts_network():
    return play(an_internal_network_needs_no_port_and_a_stop_can_be_graceful,
                the_error_names_a_slow_pull)


@pytest.mark.engine
def case_a_file_system_below_a_read_only_mount_is_not_writable():
    need_root()
    with Bed() as bed:
        os.mkdir(below := os.path.join(bed.folder, "below"))
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", below], check=True)
        bed.callback(subprocess.run, ["umount", below], check=True)
        spec = Spec(mounts=[Mount(bed.folder, "/data", read_only=True)], read_only=["/data"])
        with bed.pool(spec=lambda *_: spec).turn("alice", "chat") as turn:
            check("Read-only" in write(turn, "/data/below/note"), "it is writable")


@pytest.mark.engine
@pytest.mark.parametrize("has_network", [False, True])
def case_the_url_of_a_dead_container_leads_nowhere(has_network):
    with Bed() as bed:
        options = {"network": make_network(bed)} if has_network else {"host": "127.0.0.1"}
        alice = bed.pool(**options).acquire("alice", "chat")
        docker("kill", alice.instance.incarnation)
        bob = bed.pool(**options).acquire("bob", "chat")
        check(answers(bob.url) and not answers(alice.url), f"{alice.url} leads to {bob.url}")


@pytest.mark.engine
def case_a_gateway_on_the_network_gets_names_that_are_never_reused():
    """The gateway has the network namespace and the resolver of a container."""
    program = """if True:
        import json, subprocess, sys, tenure.sandbox as sandbox
        backend = sandbox.DockerBackend(**json.loads(sys.argv[1]))
        with sandbox.Pool(backend, socket_path=sys.argv[2]) as pool:
            alice = pool.acquire("alice", "chat")
            subprocess.run(["docker", "kill", alice.instance.incarnation], check=True)
            bob = pool.acquire("bob", "chat")
            assert bob.url != alice.url and bob.url.startswith("http://tenure-sandbox-"), bob.url
            assert not subprocess.check_output(["docker", "port", bob.instance.incarnation])
    """
    need_root()
    with Bed() as bed:
        network = make_network(bed, "--internal")
        gateway = docker("run", "--detach", f"--network={network}", bed.engine.name,
                         "/perl", "-e", "sleep").strip()
        bed.callback(docker, "rm", "--force", gateway)
        resolver = docker("inspect", "--format={{.ResolvConfPath}}", gateway).strip()
        subprocess.run(
            ["nsenter", f"--net=/proc/{state_of(gateway, 'Pid')}/ns/net", "unshare", "--mount",
             "sh", "-c", 'mount --bind "$0" /etc/resolv.conf && exec "$@"', resolver,
             sys.executable, "-B", "-c", program,
             json.dumps({**bed.engine.options, "network": network}), bed.node.socket_path],
            env=environment(), check=True)


@pytest.mark.engine
def case_two_fleets_share_an_engine():
    with Bed() as bed, MemoryNode(clock=bed.clock) as staging_node:
        production = bed.pool()
        with production.turn("alice", "chat") as turn, Pool(
                bed.backend(), Config(idle_timeout_ms=0),
                socket_path=staging_node.socket_path) as staging:
            by_hand = bed.make_by_hand(["run", "--detach"], "bob")
            for _ in range(4):  # the grace passes, and no lease expires
                bed.clock.advance(10_000)
                production.acquire("alice", "chat")
            staging.reconcile()
            staging.reap()
            message = error_of(IdentityError, lambda: staging.acquire("alice", "chat"))
            check("another fleet" in message, message)
            staging.shutdown(stop="last")
            check(state_of(turn.instance.incarnation) == "running", "staging has stopped it")
            check(by_hand[:12] not in bed.engine.containers(), "an unmarked orphan was not stopped")


@pytest.mark.engine
def case_an_exited_container_of_another_fleet_is_replaced():
    with Bed() as bed:
        docker("kill", exited := bed.make_by_hand(["run", "--detach", FOREIGN], "alice"))
        with bed.pool().turn("alice", "chat") as turn:
            check(answers(turn.url) and turn.instance.incarnation != exited, "it was not replaced")


@pytest.mark.engine
def case_only_its_own_fleet_starts_a_container():
    with Bed() as bed:
        pool = bed.pool()
        created = bed.make_by_hand(["create", FOREIGN], "alice")
        docker("pause", paused := bed.make_by_hand(["run", "--detach", FOREIGN], "bob"))
        for user, container, state in (("alice", created, "created"), ("bob", paused, "paused")):
            error_of(IdentityError, lambda: pool.acquire(user, "chat"))
            check(state_of(container) == state, f"the container is no longer {state}")
        mark = pool.acquire("carol", "chat").instance.fleet
        own = bed.make_by_hand(["create", f"--label=tenure.fleet={mark}"], "dave")
        check(pool.acquire("dave", "chat").instance.incarnation == own, "it was not started")


@pytest.mark.engine
def case_another_fleets_container_that_starts_just_before_its_removal_stays():
    with Bed() as bed:
        docker("kill", container := bed.make_by_hand(["run", "--detach", FOREIGN], "alice"))
        script = f'case $1 in stop | rm) docker start {container};; esac; exec docker "$@"'
        pool = bed.pool(docker=["sh", "-c", script, "docker"], stop_timeout_ms=1000)
        error_of(BackendError, lambda: pool.acquire("alice", "chat"))
        check(state_of(container) == "running", "the pool has stopped it")


@pytest.mark.engine
def case_a_turn_waits_for_an_engine_that_is_away():
    """The docker command finds no socket for 6 s, which is longer than other errors are retried."""
    with Bed() as bed:
        host = docker("context", "inspect", "--format={{.Endpoints.docker.Host}}").strip()
        link = os.path.join(bed.folder, "docker.sock")
        with bed.pool().turn("alice", "chat") as first:
            comes_back = threading.Timer(6, os.symlink, (host.removeprefix("unix://"), link))
            comes_back.start()
            with bed.pool(docker=["docker", f"--host=unix://{link}"]).turn("alice", "chat") as turn:
                check(turn.instance == first.instance, "another sandbox")
