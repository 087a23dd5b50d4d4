"""What measurements share: the release build, clusters of processes, programs that print JSON."""
import json
import os
import pathlib
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Sequence

import release
from api import Api
from node_process import cpu_s

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
READY_DEADLINE_S = 30.0
LOAD_DEADLINE_S = 60.0
RETENTION_MS = 600_000  # of tombstones, by default
# All that measures; linking every test as well would take minutes.
TOOLS = ("bench_load", "bench_keeper", "bench_queue", "bench_sync", "virtual_hosts",
         "bench_clients", "bench_threads", "bench_slow_syncs")


def build(targets, setup=()):
    """Builds those targets of the release preset, and returns its folder. What a debug build costs
    says nothing."""
    if "TENURE_BENCH_BUILD" in os.environ:
        return os.path.abspath(os.environ["TENURE_BENCH_BUILD"])
    run_steps(["scripts/setup", *setup], ["cmake", "--preset", "release"],
              ["cmake", "--build", "--preset", "release", "--target", *targets])
    return os.path.join(ROOT, "build", "release")


def build_static(source: str, built: str, tools: Iterable[str]) -> str:
    """Returns a folder beside `built`, with its tools and the programs that the source's
    scripts/release makes for this machine."""
    arch = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    run_steps([os.path.join(source, "scripts/release"), "--arch", arch])
    folder = pathlib.Path(built).with_name("static")
    folder.mkdir(exist_ok=True)
    stage = pathlib.Path(source, f"build/portable-{arch}/stage")
    # Copies, since each program looks for the others beside its own file.
    for path in (*stage.glob("bin/*"), *stage.glob("libexec/tenure/*"),
                 *(pathlib.Path(built, tool) for tool in tools)):
        (folder / path.name).unlink(missing_ok=True)
        shutil.copy(path, folder)
    return str(folder)


def build_programs(tools: Sequence[str], is_static: bool, setup: Sequence[str] = ()) -> str:
    """The folder of this tree's programs and those tools. Only programs that are not static can
    load the traps for their disks."""
    if not is_static or "TENURE_BENCH_BUILD" in os.environ:
        return build([*tools, "tenured", "tenure", "disk_trap"], setup)
    return build_static(ROOT, build(tools, setup), tools)


def build_release(commit, is_static):
    """The same of that commit, with the tools that link its libraries. A folder that has a node
    stands for itself."""
    if os.path.isfile(os.path.join(commit, "tenured")):
        return os.path.abspath(commit)
    source = release.unpack(commit)
    folder = os.path.join(os.path.dirname(source), "optimised")
    linked = ["bench_keeper", "bench_threads"]
    run_steps(["cmake", "--preset", "release", "-S", source, "-B", folder],
              ["cmake", "--build", folder, "--target", *linked,
               *([] if is_static else ["tenured", "tenure"])])
    return build_static(source, folder, linked) if is_static else folder


def run_steps(*commands):
    for command in commands:
        done = subprocess.run(command, cwd=ROOT, check=False, stdout=subprocess.PIPE, text=True)
        if done.returncode != 0:
            raise SystemExit(f"{done.stdout[-4000:]}bench: {' '.join(command)} failed")


def load_command(workload, connections, seconds, addresses, *options):
    """The generator is always that of this tree, whichever release it calls."""
    return [os.path.join(os.environ["TENURE_BUILD"], "bench_load"), *options, workload,
            str(connections), str(seconds), ",".join(addresses)]


def python_command(folder, system, address, way, callers, seconds=1):
    """A run of python_load.py, which keeps its byte code in that folder."""
    return [sys.executable, "-X", f"pycache_prefix={folder}/pycache",
            os.path.join(ROOT, "tests/bench/python_load.py"),
            system, address, way, str(callers), str(seconds)]


def run_json(*command):
    """What a program prints as one JSON object."""
    done = subprocess.run(command, stdout=subprocess.PIPE, check=False, timeout=120, text=True)
    if not done.stdout.strip():
        raise SystemExit(f"bench: {' '.join(command)} said nothing (exit {done.returncode})")
    return json.loads(done.stdout.strip().splitlines()[-1])


def proc_number(path, name):
    """The number behind `name:` in that file below /proc."""
    with open(f"/proc/{path}", encoding="ascii") as rows:
        return next(int(line.split()[1]) for line in rows if line.startswith(f"{name}:"))


def memory_mb(pid, name="VmRSS"):
    return proc_number(f"{pid}/status", name) / 1024


def measure(command, pids, deadline_s=LOAD_DEADLINE_S):
    """The figures of a load generator, with what an operation has cost those processes. The
    generator prints an empty line when its clock starts."""
    def used():
        return (sum(map(cpu_s, pids)),
                sum(proc_number(f"{pid}/io", "write_bytes") for pid in pids))

    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as load:
        watchdog = threading.Timer(deadline_s, load.kill)
        watchdog.start()
        try:
            load.stdout.readline()
            before = used()
            line = load.stdout.readline()
            after = used()
            load.wait(READY_DEADLINE_S)
        finally:
            watchdog.cancel()
            load.kill()
    if not line:
        raise SystemExit(f"bench: {' '.join(command)[:200]} said nothing")
    figures = json.loads(line)
    return {**figures, "tail": figures["p99_ms"] / figures["p50_ms"],
            "cpu_us": (after[0] - before[0]) * 1e6 / figures["ops"],
            "written": (after[1] - before[1]) / figures["ops"]}


class Nodes:
    """Nodes of one cluster that somebody has started."""

    BULK_LOAD = ("renew", 1)  # the workload and connections that write the most

    def __init__(self, programs, sockets):
        self.programs, self.paths = programs, sockets
        self.tenure = os.path.join(programs, "tenure")

    def sockets(self):
        return list(self.paths)

    def status(self, path):
        with Api(path) as api:
            return api.status()

    def pids(self):
        return [self.status(path)["pid"] for path in self.paths]

    def clean(self):
        """Ends and forgets every lease, so that no workload meets what another one left."""
        command = (self.tenure, "--socket", self.leader_socket(), "--json")
        run_json(*command, "cluster", "set", "tombstone_retention_ms", "1")
        run_json(*command, "--namespace", "bench", "purge")
        end_s = time.monotonic() + READY_DEADLINE_S
        while any(status.get("leases_own") or status.get("tombstones")
                  for status in map(self.status, self.paths)):
            if time.monotonic() > end_s:
                raise SystemExit("bench: the table does not become empty")
            time.sleep(0.02)
        run_json(*command, "cluster", "set", "tombstone_retention_ms", str(RETENTION_MS))

    def leader_socket(self):
        end_s = time.monotonic() + READY_DEADLINE_S
        while time.monotonic() < end_s:
            for path in self.paths:
                if self.status(path).get("state") == "leader":
                    return path
            time.sleep(0.02)
        raise SystemExit("bench: no leader")

    def followers(self):
        leader = self.leader_socket()
        return [path for path in self.paths if path != leader]

    def load(self, workload, connections, seconds, addresses=None, depth=1):
        """One connection goes to the leader, more are spread over all nodes."""
        addresses = addresses or (self.paths if connections > 1 else [self.leader_socket()])
        return measure(load_command(workload, connections, seconds, addresses, f"-p{depth}"),
                       self.pids())

    def play(self, *arguments, **keywords):
        """A load on an empty table."""
        self.clean()
        return self.load(*arguments, **keywords)

    def play_at_leader(self, *arguments):
        return self.play(*arguments, [self.leader_socket()])

    def play_at_follower(self, *arguments):
        return self.play(*arguments, self.followers()[:1])


class Cluster(Nodes):
    """`count` nodes by `tenure cluster dev`, with its further options."""

    def __init__(self, folder, programs, count, *options):
        super().__init__(programs, [os.path.join(folder, str(i + 1), "api.sock")
                                    for i in range(count)])
        self.folder = folder
        done = subprocess.run([self.tenure, "cluster", "dev", str(count), "--dir", folder,
                               *options], check=False, capture_output=True, text=True, timeout=60)
        if done.returncode != 0:
            self.stop()
            raise SystemExit(f"bench: the cluster does not start: {done.stderr}")
        self.password = pathlib.Path(folder, "1", "password").read_text("ascii").strip()

    def redis_url(self, path):
        """That of the node with this socket, as the load generator takes it."""
        return f"redis://{self.password}@{self.status(path)['redis_address']}"

    def stop(self):
        subprocess.run([self.tenure, "cluster", "dev", "--stop", "--dir", self.folder], check=False,
                       stdout=subprocess.DEVNULL, timeout=60)
