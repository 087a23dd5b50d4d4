"""Runs the tests of the Go client under the race detector, and the programs of its manual."""
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

import pytest

from go_toolchain import Unusable, find_go
from harness import Cluster, Skip, check, check_time, leave_out, wait_until

ROOT = pathlib.Path(__file__).resolve().parents[2]
CLIENT = ROOT / "client" / "go"
ELECTORS = ROOT / "tests" / "go" / "kubelock"
HOLDERS = ROOT / "tests" / "holders"


def use_go(package):
    """Puts a toolchain for the package, and the build's programs, first in PATH."""
    try:
        go = find_go(package)
    except Unusable as reason:
        raise Skip(str(reason)) from None
    os.environ["PATH"] = f"{os.environ['TENURE_BUILD']}:{os.path.dirname(go)}:{os.environ['PATH']}"


def run(directory, *command):
    done = subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, check=False)
    # A report keeps only the end of the output, where passed tests would crowd the failure out.
    said = re.sub(r"(?m)^ *(=== (RUN|PAUSE|CONT)|--- PASS).*\n", "", done.stdout)
    check(done.returncode == 0, f"`{' '.join(command)}` failed:\n{said[-8000:]}")
    return done.stdout


def go_test(package, *options):
    """A test logs `TIME SECONDS BOUND WHAT` for each time that has a bound."""
    use_go(package)
    with tempfile.TemporaryDirectory() as os.environ["TMPDIR"]:
        try:
            output = run(package, "go", "test", "-vet=off", "-count=1", "-v",
                         "-parallel=16", "-timeout=6m", *options, ".")
        finally:  # The nodes of a test that has crashed or hung still run.
            for left in pathlib.Path(os.environ["TMPDIR"]).glob("tenure*"):
                subprocess.run(["tenure", "cluster", "dev", "--stop", "--dir", left], check=False)
    for took, bound, what in re.findall(r"TIME (\S+) (\S+) (.*)", output):
        check_time(float(took) <= float(bound), f"{what}: {took} s, above {bound} s")
    for name in re.findall(r"--- SKIP: (\S+)", output):  # The outages have a case of their own.
        if not ("-short" in options and name.startswith("TestOutage")):
            leave_out(name, "it has skipped itself")
    passed = output.count("--- PASS")
    check(passed > 0, f"no test has run:\n{output}")
    return "; ".join([f"{passed} passed", *re.findall(r"\d+ holders in .*", output)])


@pytest.fixture
def race(pytestconfig):
    """A quick run has no race detector, for which Go compiles its standard library once more."""
    return "-race=false" if pytestconfig.getoption("rounds") == "quick" else "-race"


@pytest.mark.pure
@pytest.mark.timeout(1500)  # Without a cache, Kubernetes' packages compile for minutes.
@pytest.mark.parametrize("package", [pytest.param(CLIENT, marks=pytest.mark.quick, id="client"),
                                     pytest.param(ELECTORS, id="kubelock")])
def case_go_compiles(package, race):
    """Also fills Go's cache, so that the compiler has little to do beside the real tests."""
    use_go(package)
    run(package, "go", "test", race, "-vet=off", "-c", "-o", os.devnull, ".")


@pytest.mark.quick
@pytest.mark.time_bound
@pytest.mark.timeout(600)
def case_go_client(race):
    return go_test(CLIENT, race, "-short")


@pytest.mark.time_bound
@pytest.mark.timeout(600)
def case_go_client_in_outages(race: str) -> str:
    return go_test(CLIENT, race, "-run=TestOutage", "-parallel=4")


@pytest.mark.own_core
@pytest.mark.timeout(600)
def case_go_crowd(race):
    return go_test(CLIENT, race, "-run=TestCrowd")


@pytest.mark.time_bound
@pytest.mark.timeout(1500)  # Without a cache, Kubernetes' packages compile for minutes.
def case_go_kubelock(race):
    return go_test(ELECTORS, race)


@pytest.mark.timeout(300)
def case_go_shares_a_semaphore(tmp_path):
    use_go(HOLDERS / "go_driver")
    run(HOLDERS / "go_driver", "go", "build", "-buildvcs=false", "-o", str(tmp_path / "go"))
    os.environ["PYTHONPATH"] = str(ROOT / "client" / "python")
    with Cluster(1) as cluster:
        node = cluster.nodes[0]

        def start(*command, order=""):
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                       text=True, bufsize=1)
            process.stdin.write(order)
            return process

        def await_counts(holding, waiting):
            def counts():
                found = cluster.cli_json(node, "describe", "s")[1]
                return (found["holding"], found["waiting"]) == (holding, waiting)
            wait_until(counts, f"{holding} hold and {waiting} wait")

        order = "hold a semaphore s 2 60000\n"
        cli = start(cluster.program("tenure"), "hold", "s", "--limit", "2", "--socket",
                    node.socket_path, "--", "cat")
        python = start(sys.executable, HOLDERS / "driver.py", "blocking", node.socket_path,
                       order=order)
        await_counts(2, 0)
        go = start(tmp_path / "go", node.socket_path, order=order)
        await_counts(2, 1)
        cli.terminate()
        check(go.stdout.readline().startswith("in a "), "Go did not get the command line's place")
        refused = cluster.cli(node, "acquire", "third", "--permit", "s=2")
        check("FULL" in refused[1], f"a third holder entered: {refused}")
        python.stdin.write("hold b semaphore s 2 60000\n")
        await_counts(2, 1)
        go.stdin.write("end a\n")
        await_counts(2, 0)
        for process in (cli, python, go):
            process.communicate()


def blocks(language):
    page = "".join((ROOT / name).read_text("utf-8")
                   for name in ("docs/go.md", "client/go/kubelock/README.md"))
    found = re.findall(rf"^```{language}\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    check(len(found) == 2, "the pages have a block that no test runs")
    return found


@pytest.mark.timeout(300)
def case_go_first_program(tmp_path):
    use_go(CLIENT)
    module = tmp_path / "module"
    module.mkdir()
    (module / "main.go").write_text(blocks("go")[0])
    with Cluster(1) as cluster:
        os.environ.update(CHECKOUT=str(ROOT), TENURE_SOCKET=cluster.nodes[0].socket_path)
        output = run(module, "sh", "-ec", blocks("sh")[0])
    check(re.search(r"writing with fencing token \d+", output), output)


def build_operator(directory: pathlib.Path) -> pathlib.Path:
    """Builds the page's operator by the page's commands, with slow_stop.go.in as its controller."""
    (directory / "main.go").write_text(blocks("go")[1])
    # -race shares the tests' cache.
    os.environ.update(CHECKOUT=str(ROOT), GOFLAGS="-race -buildvcs=false")
    run(directory, "sh", "-ec", blocks("sh")[1])
    shutil.copy(pathlib.Path(__file__).parent / "slow_stop.go.in", directory / "slow_stop.go")
    (directory / "main.go").write_text(
        blocks("go")[1].replace("// Add your controllers to mgr here.", "mgr.Add(slowStop{})"))
    run(directory, "go", "build")
    return directory / "example"


@pytest.mark.own_core
@pytest.mark.timeout(1500)
def case_go_manager_recipe(tmp_path: pathlib.Path) -> None:
    use_go(ELECTORS)
    program = build_operator(tmp_path)
    with Cluster(1) as cluster, socket.socket() as api_server:
        api_server.bind(("127.0.0.1", 0))  # A manager without real controllers never calls it.
        (tmp_path / "kubeconfig").write_text(json.dumps({
            "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c"}}],
            "clusters": [{"name": "c", "cluster": {
                "server": f"http://127.0.0.1:{api_server.getsockname()[1]}"}}]}))
        node = cluster.nodes[0]
        os.environ.update(TENURE_SOCKET=node.socket_path, KUBECONFIG=str(tmp_path / "kubeconfig"),
                          HOSTNAME="pod")
        for steps in (["signal"], ["take"], ["signal", "take"], ["signal", "cut"]):
            with subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                  stderr=subprocess.STDOUT, text=True) as manager:
                assert manager.stdin and manager.stdout
                check("working\n" in manager.stdout, f"{steps}: the manager has never led")
                if "signal" in steps:
                    manager.terminate()
                    check("stopping\n" in manager.stdout, f"{steps}: no graceful stop")
                if "take" in steps:
                    cluster.cli(node, "take", "my-operator", "--ttl", "2s")
                elif "cut" in steps:
                    node.pause()
                else:
                    manager.stdin.close()
                said = manager.stdout.read()
            check(manager.returncode == (steps != ["signal"]) == ("lease lost" in said)
                  and "outlasted" not in said, f"{steps}: {said}")
        node.resume()


@pytest.mark.timeout(600)
def case_go_gocron_recipe(tmp_path):
    example, program = ROOT / "client/examples/gocron", tmp_path / "gocron"
    use_go(example)
    # -race shares the tests' cache.
    run(example, "go", "build", "-race", "-buildvcs=false", "-o", str(program))
    ticks = tmp_path / "ticks"

    def runners():
        return [int(line) for line in ticks.read_text().split()]

    with Cluster(1) as cluster, open(ticks, "a", encoding="utf-8") as out:
        os.environ["TENURE_SOCKET"] = cluster.nodes[0].socket_path
        hosts = {host.pid: host for host in (subprocess.Popen([program], stdout=out) for _ in "ab")}
        wait_until(lambda: len(runners()) >= 3, "the job runs", 60)
        leader = hosts.pop(runners()[0])
        leader.send_signal(signal.SIGTERM)
        leader.wait()
        began_s, before = time.monotonic(), runners()
        (heir,) = hosts.values()
        wait_until(lambda: runners().count(heir.pid) >= 2, "the other host runs the job")
        heir.terminate()
        heir.wait()
    check(runners() == sorted(runners(), key=heir.pid.__eq__), f"both hosts ran: {runners()}")
    return f"{len(before)} runs, then two on the other host in {time.monotonic() - began_s:.1f} s"
