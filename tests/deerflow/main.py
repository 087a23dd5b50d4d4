"""Runs DeerFlow's ownership suites, unchanged, with Tenure in the place of Redis: see README.md."""

from __future__ import annotations

import argparse
import contextlib
import os
import pathlib
import re
import shutil
import subprocess
import sys
import threading
import time
import xml.etree.ElementTree
from dataclasses import dataclass, field

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
CLIENT = ROOT / "client" / "python"
LEAVE_OUT = HERE / "leases_under_a_second.txt"
sys.path.append(str(ROOT / "tests" / "cluster/support"))

import harness  # noqa: E402
import redis_port  # noqa: E402

NEEDED = ("deerflow", "pytest", "redis", "asyncpg", "msgpack")
# DeerFlow's defaults reach out to the internet, so its gateways get a network with only loopback.
OFFLINE = ("unshare", "--net", *(("--map-current-user", "--keep-caps") if os.geteuid() else ()),
           "sh", "-c", 'PATH=$PATH:/usr/sbin ip link set lo up && exec "$@"', "sh")
SUITES = ("store", "provider", "ledger", "extra", "gateways", "sequences")
SUITES_OVER_REDIS = ("store", "sequences")
SUITES_UNDER_KILLS = ("store", "provider", "sequences")


class Unusable(Exception):
    """What was given cannot be used, and why."""


@dataclass
class Counts:
    """Of one suite. `notes`: what else is to be said of it."""

    name: str
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    notes: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        text = f"{self.passed} passed, {self.failed} failed, {self.skipped} skipped"
        return "; ".join([f"{self.name:<10} {text}", *self.notes])


# --- What is given --------------------------------------------------------------------------------


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tests/deerflow/run", description=__doc__,
        epilog="Arguments after -- go to pytest, except in the suite `extra`.")
    parser.add_argument("checkout", nargs="?", metavar="CHECKOUT", help="a DeerFlow work tree")
    parser.add_argument("--suite", action="append", choices=SUITES, help="only these; repeatable")
    parser.add_argument("--kill-leader", type=float, metavar="SECONDS",
                        help="kill -9 and restart the leader that often; leaves out, by name, the "
                        f"tests in {LEAVE_OUT.name}, and the suite `extra`")
    parser.add_argument("--at-any-node", action="store_true",
                        help="with --kill-leader: gateways beside the leader as well, of whom some "
                        "get the error of a call in flight when their own node dies")
    parser.add_argument("--port", action="store_true",
                        help="gateways reach the cluster by a tenure:// URL of all nodes; "
                        "--kill-leader then kills the nodes in turn, whichever leads")
    parser.add_argument("--redis", choices=("port", "server"),
                        help="DeerFlow's own Redis store and no plugin, with only its URL set: to "
                        "the Redis port of a follower, or to a real Redis for comparison")
    parser.add_argument("--repeat", type=int, default=1, help="run the suites that often (1)")
    parser.add_argument("--sequences", type=int, default=40, help="how many random sequences (40)")
    parser.add_argument("--seed", type=int, default=1, help="of the random sequences (1)")
    parser.add_argument("--python", help="of DeerFlow's environment (backend/.venv/bin/python)")
    parser.add_argument("--work", type=pathlib.Path, default=ROOT / "build" / "deerflow",
                        help="scratch folder (build/deerflow)")
    arguments = sys.argv[1:]
    for_pytest = []
    if "--" in arguments:
        at = arguments.index("--")
        arguments, for_pytest = arguments[:at], arguments[at + 1:]
    options = parser.parse_args(arguments)
    options.for_pytest = for_pytest
    if options.checkout is None:
        raise Unusable("needs a DeerFlow work tree as argument; nothing of DeerFlow is kept here")
    if options.redis and (options.kill_leader or set(options.suite or ()) - {*SUITES_OVER_REDIS}):
        raise Unusable("--redis goes with the suites store and sequences, without --kill-leader")
    if options.port and (options.redis or "extra" in (options.suite or ())):
        raise Unusable("--port goes with neither --redis nor the suite extra")
    if "gateways" in (options.suite or ()) and (options.port or options.kill_leader):
        raise Unusable("the suite gateways runs its own nodes: drop --port and --kill-leader")
    if not options.suite:
        options.suite = (SUITES_OVER_REDIS if options.redis else
                         SUITES_UNDER_KILLS if options.kill_leader or options.port else SUITES)
    return options


def commit_of(checkout: pathlib.Path) -> str:
    return subprocess.run(["git", "-C", checkout, "rev-parse", "--short", "HEAD"], text=True,
                          capture_output=True, check=False).stdout.strip() or "not in git"


def find_python(checkout: pathlib.Path, given: str | None) -> str:
    """The Python of DeerFlow's own environment."""
    if not (checkout / "backend" / "tests").is_dir():
        raise Unusable(f"{checkout} is no work tree of DeerFlow")
    python = os.path.abspath(given or checkout / "backend/.venv/bin/python")
    lacks = f"there is no {python}"
    if os.access(python, os.X_OK):
        program = f"import importlib.util as u; print(*[m for m in {NEEDED} if not u.find_spec(m)])"
        missing = subprocess.check_output([python, "-I", "-c", program], text=True).split()
        if not missing:
            return python
        lacks = f"{python} lacks {', '.join(missing)}"
    raise Unusable(f"{lacks}. Make DeerFlow's environment, and add the plugin's one dependency:\n"
                   f"    cd {checkout}/backend\n"
                   "    uv sync --locked --extra redis --extra postgres && uv pip install msgpack")


def check_python_for_gateways(python: str) -> None:
    program = "import sys; sys.exit(sys.version_info < (3, 12, 3))"
    if subprocess.call([python, "-I", "-c", program]):
        raise Unusable(f"the suite gateways needs Python 3.12.3 or later, and {python} is older. "
                       "There DeerFlow cannot start its teardown thread at exit, and leaves its "
                       "sandboxes running")


# --- Running --------------------------------------------------------------------------------------


class LeaderKiller(threading.Thread):
    """kill -9 for whoever leads, or for each node in turn, and a new start at once."""

    def __init__(self, cluster: harness.Cluster, period_s: float, in_turn: bool) -> None:
        super().__init__(daemon=True)
        self.in_turn = in_turn
        self.cluster = cluster
        self.period_s = period_s
        self.kills = 0
        self.failure: Exception | None = None
        self._end = threading.Event()

    def run(self) -> None:
        next_s = time.monotonic() + self.period_s
        while not self._end.wait(max(0.0, next_s - time.monotonic())):
            next_s += self.period_s
            try:
                nodes = self.cluster.nodes
                victim = nodes[self.kills % len(nodes)] if self.in_turn else self.cluster.leader()
                victim.kill()
                self.kills += 1
                self.cluster.restart(victim)
            except Exception as failure:
                self.failure = failure
                return

    def end(self) -> None:
        self._end.set()
        self.join()


class Runner:
    """Starts suites in a Python of DeerFlow's kind, with everything on its path."""

    def __init__(self, options: argparse.Namespace, tree: pathlib.Path, python: str,
                 cluster: harness.Cluster) -> None:
        self.options = options
        self.tree = tree
        self.python = python
        self.tests = tree / "backend" / "tests"
        path = [HERE / "plugin", CLIENT, tree / "backend"]
        self.environment = {
            **os.environ,
            "PYTHONPATH": os.pathsep.join(map(str, path)),
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONPYCACHEPREFIX": str(options.work / "bytecode"),
            "UV_PROJECT_ENVIRONMENT": str(pathlib.Path(python).parents[1]),
            "TENURE_TEST_DEERFLOW": str(tree),
            "TENURE_TEST_SOCKETS": ",".join(node.socket_path for node in cluster.nodes),
            # Nobody listens there: whether a Redis runs on this machine makes no difference.
            "DEER_FLOW_TEST_REDIS_URL": "redis://127.0.0.1:1/15",
        }
        if options.port:
            self.environment["TENURE_TEST_URL"] = cluster.url()
        if options.kill_leader:
            self.environment["TENURE_TEST_LEAVE_OUT"] = str(LEAVE_OUT)
            if not options.at_any_node and not options.port:
                self.environment["TENURE_TEST_AVOID_LEADER"] = "yes"

    def use_redis(self, ports: list[int]) -> None:
        """DeerFlow's suite goes to the first port, the sequences to all of them."""
        urls = [f"redis://127.0.0.1:{port}/15" for port in ports]
        del self.environment["TENURE_TEST_SOCKETS"]
        self.environment["DEER_FLOW_TEST_REDIS_URL"] = urls[0]
        self.environment["TENURE_TEST_REDIS_URLS"] = ",".join(urls)

    def run(self, suite: str) -> Counts:
        print(f"== {suite}")
        if suite == "sequences":
            return self._sequences()
        if suite == "extra":
            files = [str(CLIENT / "tests" / f"test_{name}.py")
                     for name in ("store_contract", "deerflow", "deerflow_changes")]
            return self._pytest(suite, HERE, str(HERE / "test_injection.py"), *files,
                                prefix=OFFLINE)
        if suite == "gateways":
            if not shutil.which("uv"):
                raise Unusable("the suite gateways starts them with uv, which is not in PATH")
            return self._pytest(suite, HERE, str(HERE / "gateways"), *self.options.for_pytest,
                                prefix=OFFLINE)
        if suite == "ledger":
            return self._pytest(suite, self.tree / "backend", "-p", "tenure_for_ledger",
                                str(self.tests / "test_e2b_capacity_store_redis.py"),
                                *self.options.for_pytest)
        names = ["test_sandbox_ownership_store"] if suite == "store" else [
            "test_sandbox_orphan_reconciliation", "test_aio_sandbox_provider",
            "test_warm_pool_lifecycle"]
        files = [str(self.tests / f"{name}.py") for name in names]
        plugin = [] if self.options.redis else ["-p", "tenure_for_deerflow"]
        counts = self._pytest(suite, self.tree / "backend", *plugin, *files,
                              *self.options.for_pytest)
        if self.options.redis and counts.skipped:
            counts.failed, counts.skipped = counts.failed + counts.skipped, 0
            counts.notes.append("skipped counts as failed: DeerFlow skips what finds no Redis")
        return counts

    def _start(self, folder: pathlib.Path, *arguments: str,
               prefix: tuple[str, ...] = ()) -> tuple[int, str]:
        """Runs it, shows what it prints, and returns (exit status, that)."""
        with subprocess.Popen([*prefix, self.python, "-W", "ignore", *arguments], cwd=folder,
                              text=True, env=self.environment, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, errors="replace") as process:
            lines = []
            for line in process.stdout or ():
                print(line, end="")
                lines.append(line)
        return process.returncode, "".join(lines)

    def _pytest(self, suite: str, folder: pathlib.Path, *arguments: str,
                prefix: tuple[str, ...] = ()) -> Counts:
        report = self.options.work / f"{suite}.xml"
        report.unlink(missing_ok=True)
        status, said = self._start(
            folder, "-m", "pytest", "-q", "-p", "no:cacheprovider", f"--junitxml={report}",
            *arguments, prefix=prefix)
        counts = Counts(suite)
        if not report.exists():
            counts.failed = 1
            counts.notes.append(f"pytest ended with {status} and no report")
            return counts
        for case in xml.etree.ElementTree.parse(report).getroot().iter("testcase"):
            kinds = {child.tag for child in case}
            counts.failed += bool(kinds & {"failure", "error"})
            counts.skipped += "skipped" in kinds
            counts.passed += not kinds & {"failure", "error", "skipped"}
        left_out = re.search(r"(\d+) deselected", said)
        if left_out:
            counts.notes.append(f"{left_out[1]} left out by name")
        if status not in (0, 1):
            counts.failed += 1
            counts.notes.append(f"pytest ended with {status}")
        elif not counts.passed and not counts.failed:
            counts.failed = 1
            counts.notes.append("no test has run")
        return counts

    def _sequences(self) -> Counts:
        options = self.options
        arguments = ["--count", str(options.sequences), "--seed", str(options.seed)]
        if options.kill_leader:
            arguments.append("--long-only")
        status, said = self._start(HERE, str(HERE / "sequences.py"), *arguments)
        found = re.search(r"sequences: (\d+) same, (\d+) undecided, (\d+) different", said)
        if not found:
            return Counts("sequences", failed=1, notes=[f"ended with {status} and no verdict"])
        same, undecided, different = map(int, found.groups())
        return Counts("sequences", same, different or int(status != 0), undecided,
                      [f"random: {found[0].partition(': ')[2]}"])


def run_suites(options: argparse.Namespace, runner: Runner,
               killer: LeaderKiller | None) -> list[Counts]:
    results = []
    for _ in range(options.repeat):
        for suite in options.suite:
            before = killer.kills if killer else 0
            counts = runner.run(suite)
            if killer:
                victim = "a node" if killer.in_turn else "leader"
                counts.notes.append(f"{victim} killed {killer.kills - before} times")
            results.append(counts)
    return results


def print_summary(results: list[Counts], title: str, killer: LeaderKiller | None) -> bool:
    """Prints what came of it; True if nothing failed."""
    print(f"== {title}")
    for counts in results:
        print(counts)
    if killer and killer.failure:
        print(f"the leader could not be killed and restarted any more: {killer.failure}")
    failed = sum(counts.failed for counts in results)
    print(f"{sum(counts.passed for counts in results)} passed, {failed} failed, "
          f"{sum(counts.skipped for counts in results)} skipped")
    return failed == 0 and not (killer and killer.failure)


def main() -> int:
    options = parse_arguments()
    tree, options.work = pathlib.Path(options.checkout).resolve(), options.work.resolve()
    python, commit = find_python(tree, options.python), commit_of(tree)
    if "gateways" in options.suite:
        check_python_for_gateways(python)
    options.work.mkdir(parents=True, exist_ok=True)
    os.environ["TENURE_BUILD"] = subprocess.run(
        [str(ROOT / "tests" / "ensure-built")], stdout=subprocess.PIPE, text=True,
        check=True).stdout.strip()
    store = f"three nodes of {os.environ['TENURE_BUILD']}"
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(
            redis_port.redis_cluster(3) if options.redis == "port" else
            harness.Cluster(3, with_api=options.port))
        runner = Runner(options, tree, python, cluster)
        if options.redis == "port":
            ports = [node.redis_port for node in (*cluster.followers(), cluster.leader())]
            for port in ports:
                redis_port.await_port(port)
            runner.use_redis(ports)
        elif options.redis:
            store = "a real Redis"
            runner.use_redis([stack.enter_context(redis_port.redis_server())])
        killer = None
        if options.kill_leader:
            killer = LeaderKiller(cluster, options.kill_leader, options.port)
            killer.start()
        try:
            results = run_suites(options, runner, killer)
        finally:
            if killer:
                killer.end()
    return 0 if print_summary(results, f"DeerFlow {commit}, {store}", killer) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (Unusable, harness.Skip) as reason:
        print(f"tests/deerflow/run: {reason}", file=sys.stderr)
        sys.exit(2)
