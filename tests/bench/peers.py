"""etcd and Redis as they are measured: the programs that were given, or else those of Debian 13.

Linux may share the cores among sessions first, and then among their processes. So a server gets a
session of its own where Tenure's nodes have one: everywhere but on the hosts of a test's network.
"""
import contextlib
import functools
import glob
import os
import subprocess
import tempfile

import golang
from bed import ROOT, load_command, measure
from harness import Skip, check, free_port, wait_until

given: dict[str, str] = {}  # the path of each program that the command line has named


def choose(etcd: str | None, redis: str | None) -> None:
    """Takes the programs at these paths, and prepares Debian's in place of a missing one."""
    if etcd:
        given["etcd"] = os.path.abspath(etcd)
    if redis:
        given["redis-server"] = os.path.abspath(redis)
        given["redis-cli"] = os.path.join(os.path.dirname(given["redis-server"]), "redis-cli")
    for name, path in given.items():
        if not (os.path.isfile(path) and os.access(path, os.X_OK)):
            raise SystemExit(f"bench: there is no program {name} at {path}")
    if not (etcd and redis):
        peers_root()  # Making it must not count against a case.


@functools.cache
def peers_root():
    made = subprocess.run([os.path.join(ROOT, "tests", "bench", "peers-root")], check=False,
                          stdout=subprocess.PIPE, text=True)
    return made.stdout.strip() if made.returncode == 0 else None


def server(name):
    """The command that runs the program on this machine, with the libraries of its root if any."""
    if name in given:
        return [given[name]]
    if (root := peers_root()) is None:
        raise Skip(f"{name} is missing, since tests/bench/peers-root has failed")
    loader = glob.glob(f"{root}/usr/lib/*-linux-*/ld-linux*")[0]
    return [loader, "--library-path", os.path.dirname(loader), f"{root}/usr/bin/{name}"]


@functools.cache
def holders_program(programs):
    """Builds holders/, which has etcd's client. In `programs`, tests/holders has that name."""
    return golang.program(os.path.join(programs, "peers"),
                          source=os.path.join(ROOT, "tests", "bench", "holders"))


class Etcd:
    """Three members on loopback, or on hosts 0 to 2 of a network with the clients on host 3.
    When `tuned`, the backend's write buffer, which each transaction copies, stays short, and Go
    keeps the pages that it frees. Neither changes what is durable."""

    BULK_LOAD = ("take", 64)

    def __init__(self, folder, programs, *options, network=None, tuned=True, prefix=()):
        self.folder, self.network, self.prefix = folder, network, prefix
        self.options = [*options, *(["--backend-batch-limit", "100"] if tuned else [])]
        self.environment = ["GODEBUG=madvdontneed=0"] if tuned else []
        self.programs = programs
        hosts = [network.address(number) if network else "127.0.0.1" for number in range(3)]
        self.urls, self.peers = ([f"http://{host}:{free_port()}" for host in hosts] for _ in "cp")
        self.processes = [self.start(number) for number in range(3)]

    def on(self, host):
        return [*(self.network.on(host) if self.network else []), "env", *self.environment]

    def start(self, number):
        url, peer = self.urls[number], self.peers[number]
        command = [*self.on(number), *self.prefix, *server("etcd"), "--name", f"n{number}",
                   "--data-dir", os.path.join(self.folder, str(number)), "--initial-cluster",
                   ",".join(f"n{i}={each}" for i, each in enumerate(self.peers)),
                   "--initial-advertise-peer-urls", peer, "--listen-peer-urls", peer,
                   "--listen-client-urls", url, "--advertise-client-urls", url, *self.options]
        with open(os.path.join(self.folder, f"{number}.log"), "ab") as log:
            return subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL,
                                    start_new_session=not self.network)

    def client(self, *arguments, urls=None, host=3):
        return [*self.on(host), holders_program(self.programs), *map(str, arguments),
                ",".join(urls or self.urls)]

    def leader(self):
        number = int(subprocess.check_output(self.client("etcd-leader")))
        check(number >= 0, "etcd has no leader")
        return number

    def pids(self):
        return [process.pid for process in self.processes]

    def play(self, workload, connections, seconds):
        leader = self.leader()
        urls = self.urls if connections > 1 else [self.urls[leader]]
        return measure(self.client(workload, connections, seconds, urls=urls), self.pids())

    def play_at_leader(self, *arguments):
        leader = self.leader()
        return measure(self.client(*arguments, urls=[self.urls[leader]], host=leader), self.pids())

    def stop(self):
        for process in self.processes:
            process.kill()
            process.wait()


class Redis:
    """One copy that syncs each write before it answers, and never stops to rewrite its log."""

    BULK_LOAD = ("renew", 1)

    def __init__(self, folder, _programs, options=("--port", "0"), prefix=()):
        self.folder, self.options, self.prefix = folder, options, prefix
        self.path = os.path.join(folder, "redis.sock")
        self.start()

    def start(self):
        self.process = subprocess.Popen(
            [*self.prefix, *server("redis-server"), "--unixsocket", self.path, "--dir", self.folder,
             "--appendonly", "yes", "--appendfsync", "always", "--save", "",
             "--locale-collate", "C",  # The root has no locales.
             "--auto-aof-rewrite-percentage", "0", "--maxclients", "10100", *self.options],
            stdout=subprocess.DEVNULL, start_new_session=not self.prefix)
        wait_until(lambda: self.ask("PING") == "PONG", "Redis answers")

    def ask(self, *words):
        return subprocess.run([*server("redis-cli"), "-s", self.path, *map(str, words)], text=True,
                              capture_output=True, check=False).stdout.strip()

    def pids(self):
        return [self.process.pid]

    def leader_socket(self):
        return self.path

    def clean(self):
        self.ask("FLUSHALL")

    def play(self, workload, connections, seconds, depth=1):
        self.clean()
        return measure(load_command(workload, connections, seconds, [f"redis://{self.path}"],
                                    f"-p{depth}"), self.pids())

    def stop(self):
        self.process.kill()
        self.process.wait()


class ReplicatedRedis:
    """A primary and two replicas, each set up as `Redis` is, on loopback or on hosts 0 to 2 of a
    network. Clients use the primary's unix socket, and WAIT for one replica: a majority."""

    BULK_LOAD = Redis.BULK_LOAD

    def __init__(self, folder, programs, network=None):
        hosts = [network.address(number) if network else "127.0.0.1" for number in range(3)]
        ports = [str(free_port()) for _ in hosts]
        with contextlib.ExitStack() as stack:
            self.copies = []
            for number, (host, port) in enumerate(zip(hosts, ports)):
                # Protected mode would refuse the replicas on the other hosts of the network.
                options = ["--bind", host, "--port", port, "--repl-diskless-sync-delay", "0",
                           *(["--protected-mode", "no"] if network else []),
                           *(["--replicaof", hosts[0], ports[0]] if number else [])]
                self.copies.append(Redis(tempfile.mkdtemp(dir=folder), programs, options,
                                         network.on(number) if network else ()))
                stack.callback(self.copies[-1].stop)
            self.primary = self.copies[0]
            wait_until(self.has_replicas, "Redis has two replicas", pause_s=0.1)
            self.stop = stack.pop_all().close

    def has_replicas(self):
        return self.primary.ask("INFO", "replication").count("state=online") == 2

    def pids(self):
        return [copy.process.pid for copy in self.copies]

    def leader_socket(self):
        return self.primary.path

    def clean(self):
        self.primary.clean()

    def play(self, workload, connections, seconds, depth=1, is_synced=False):
        """`is_synced`: by WAITAOF, until the replica has synced the write too."""
        self.clean()
        figures = measure(load_command(workload, connections, seconds,
                                       [f"redis://{self.primary.path}"], f"-p{depth}",
                                       "-a" if is_synced else "-w"), self.pids())
        check(self.has_replicas(), "Redis has lost a replica")
        return figures

    play_at_leader = play
