"""The Node.js client against real nodes. TENURE_NODE_CLIENT names another file for scenarios.mjs to
import. tests/holders has the network faults, and test_json_examples.py whole programs."""
import contextlib
import http.client
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import time

import pytest

import release
from harness import check, free_port, wait_until
from http_api import port_of
from http_examples import Example, needs, slow_replies
from http_failover import await_renewals, cluster_with_http_ports, lose_each_node

ROOT = pathlib.Path(__file__).resolve().parents[2]
CLIENT = os.environ.get("TENURE_NODE_CLIENT", f"{ROOT}/client/node/tenure.mjs")
TOOLS = ROOT / "client/node/node_modules"
TEST_TOOLS = pathlib.Path(release.NODE_MODULES)  # those of the package.json beside this file


class Scenario(Example):
    def __init__(self, cluster, urls, name, **variables):
        needs("node")
        command = ["node", "--expose-gc", ROOT / "tests/nodejs/scenarios.mjs", CLIENT, name,
                   cluster.token_file()]
        super().__init__(cluster, [*command, *urls], {"PATH": os.environ["PATH"], **variables})

    @contextlib.contextmanager
    def waiting(self):
        """The block runs while the scenario is in handOver."""
        self.token()
        yield
        self.process.send_signal(signal.SIGUSR2)

    def finish(self):
        check(self.process.wait(60) == 0, "the scenario failed")
        return f"{self.lines('dials')[0][1]} connections"


def count_leases(cluster, namespace="default"):
    with cluster.leader().api() as api:
        return api.result("count", ns=namespace)["count"]


@pytest.mark.parametrize("name", ["namespace", "unknown_options", "variable", "wait_limit"])
def case_nodejs_options(name):
    with cluster_with_http_ports() as (cluster, urls), cluster.leader().api() as api:
        api.result("take", ns="billing", key="report", owner="other", ttl_ms=600_000)
        with Scenario(cluster, urls, name) as scenario:
            scenario.finish()


@pytest.mark.parametrize(
    "name", ["observer_throws", "denied", "who", "gateway", "late_grant", "stale_grant", "distant",
             "corrected_token", "damaged_root"])
def case_nodejs_failures(name):
    with cluster_with_http_ports(1) as (cluster, urls), Scenario(cluster, urls, name) as scenario:
        scenario.finish()


@pytest.mark.parametrize("name", [
    "taken_late", "repeated_release", "key_types", "token_file", "default_root", "memory",
    "stale_observer", "crowd", "abort_in_outage", "bad_handlers", "rare_yields", "fake_timers",
    "only_v1", "handle", "own_ttl", "semaphore", "released_by_operator", "error_details",
    "partial_token", "partial_root", "signal_listeners", "expired_tickets", "late_ticket",
    "lone_waiter", "mixed_line", "leaving_line", "roomy_semaphore", "max_hold",
    "max_hold_blocked", "max_hold_taken", "max_hold_renewals", "max_hold_in_outage",
    "release_in_listener"])
def case_nodejs_programs(name):
    with cluster_with_http_ports(1) as (cluster, urls), Scenario(cluster, urls, name) as scenario:
        scenario.finish()


@pytest.mark.parametrize("file", ["units.mjs", "suspend.mjs"])
def case_nodejs_units(file):
    needs("node")
    done = subprocess.run(["node", "--test-reporter=tap", ROOT / "tests/nodejs" / file],
                          stdout=subprocess.PIPE, text=True, check=False, timeout=60)
    check(done.returncode == 0 and "\n# skipped 0\n" in done.stdout
          and "\n# pass 0\n" not in done.stdout, f"not all have passed:\n{done.stdout}")


def case_nodejs_burst():
    """500 holds begin at once, in a process that runs for a third of the time."""
    with cluster_with_http_ports() as (cluster, urls), Scenario(cluster, urls, "burst") as scenario:
        until_s = time.monotonic() + 45
        while scenario.process.poll() is None:
            check(time.monotonic() < until_s, "the holds have not all run")
            for number, seconds in ((signal.SIGSTOP, 0.066), (signal.SIGCONT, 0.033)):
                scenario.process.send_signal(number)
                time.sleep(seconds)
        return scenario.finish()


def case_nodejs_waiters():
    """The first of 300 waiters keep their tickets. None holds up a renewal or a free key."""
    with cluster_with_http_ports() as (cluster, urls), cluster.leader().api() as api, \
            Scenario(cluster, urls, "waiters") as scenario:
        def tickets():
            return [each["ticket"] for each in api.result("describe", key="hot")["waiters"]]

        with scenario.waiting():
            wait_until(lambda: len(tickets()) == 17, "the front has tickets", 30, 0.2)
            before = tickets()
            time.sleep(11)
            check(tickets() == before, "a waiter has lost its place")
        return scenario.finish()


def case_nodejs_batch():
    with cluster_with_http_ports() as (cluster, urls), Scenario(cluster, urls, "batch") as scenario:
        with scenario.waiting(), cluster.leader().api() as api:
            wait_until(lambda: api.owner_of("lost"), "the key is held")
            api.take("lost", owner="other", ttl_ms=600_000)
        scenario.finish()
        check(count_leases(cluster) == 1, "leases were not released")


@pytest.mark.parametrize("fault", ["kill", "pause"])
def case_nodejs_outage(fault):
    with cluster_with_http_ports() as (cluster, urls), \
            Scenario(cluster, urls, "outage") as scenario:
        with scenario.waiting():
            for node in cluster.nodes:
                getattr(node, fault)()
        return scenario.finish()


def case_nodejs_queued():
    with cluster_with_http_ports(1) as (cluster, _), \
            slow_replies(port_of(cluster.leader()), 0.4) as port, \
            Scenario(cluster, [f"http://127.0.0.1:{port}"], "queued") as scenario:
        scenario.finish()
        check(count_leases(cluster) == 0, "leases were not released")


@pytest.mark.parametrize("name", ["slow", "slow_owners"])
def case_nodejs_slow_commits(name):
    """Leases of 10 s outlast 22 s of slow writes. A commit waits for up to three of them,
    which is 3.3 s, and the node is not ready. With one node no election adds to that."""
    with cluster_with_http_ports(1) as (cluster, urls):
        switch = pathlib.Path(cluster.folder, "slow")
        cluster.nodes[0].stop()
        cluster.nodes[0].start(traps={"TRAP_FAULT": "stall/log@1+", "TRAP_SWITCH": str(switch),
                                      "TRAP_STALL_MS": "1100"})
        cluster.wait_ready()
        with Scenario(cluster, urls, name) as scenario:
            with scenario.waiting():
                switch.touch()
                time.sleep(22)
                switch.unlink()
            return scenario.finish()


def build_server(cluster, urls, port):
    """Follows the manual outside the checkout. An export lasts until the server gets SIGUSR2."""
    project = pathlib.Path(cluster.folder, "project")
    project.mkdir()
    (project / "package.json").write_text("{}")
    (project.parent / "node_modules/@types").mkdir(parents=True)
    (project.parent / "node_modules/@types/node").symlink_to(TOOLS / "@types/node")
    release.pack_node_client(release.ROOT, project)
    page = "".join((ROOT / name).read_text("utf-8")
                   for name in ("docs/node.md", "client/node/README.md"))
    source = re.search(r"```ts\n(.*?)```", page, re.DOTALL)[1].replace("8000", str(port))
    source = re.sub(r"https://node(\d):7421", lambda found: urls[int(found[1]) - 1], source)
    (project / "server.ts").write_text(source.replace("sleep(4000, null, { signal })", "done") + """
        const done = new Promise((resolve) => process.on("SIGUSR2", resolve));
        // @ts-expect-error the option is misspelled
        () => tenure.hold("job", () => 1, { wait: 0 });
        // @ts-expect-error the result is that of the work
        (): Promise<number> => tenure.hold("job", ({ token }) => token);""")
    cluster.token_file()  # waits until the cluster accepts access rules
    subprocess.run(["bash", "-ec", "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL))],
                   cwd=project, check=True, env={
                       "PATH": f"{TOOLS}/.bin:{cluster.build}:{os.environ['PATH']}",
                       "HOME": str(project), "npm_config_offline": "true",
                       "npm_config_audit": "false", "TENURE_SOCKET": cluster.leader().socket_path})
    shutil.rmtree(project / "node_modules")
    return project


@pytest.mark.timeout(240)
def case_nodejs_packed():
    """The manual's server answers 429, and keeps 500 locks while each node dies and then hangs."""
    port = free_port()

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    def ask(user):
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        connection.request("POST", f"/user{user}")
        return connection

    with cluster_with_http_ports() as (cluster, urls):
        command = ["env", "-C", build_server(cluster, urls, port), "node", "server.cjs"]
        with Example(cluster, command, {"PATH": os.environ["PATH"]}) as server:
            wait_until(is_listening, "the server listens")
            exports = [ask(number // 2) for number in range(500)]
            wait_until(lambda: count_leases(cluster, "billing") == 500, "all exports run", 30, 0.2)

            def check_exports(node):
                await_renewals(node, 500, "billing")
                check(ask(7).getresponse().status == 429, "a third export was not refused")

            for fault in ("kill", "pause"):
                lose_each_node(cluster, fault, check_exports)
            server.process.send_signal(signal.SIGUSR2)
            statuses = {export.getresponse().status for export in exports}
            check(statuses == {200}, f"the exports ended with {statuses}")
            check(ask(7).getresponse().status == 200, "a place was not given back")
            for node in cluster.nodes[1:]:
                node.kill()
            check(ask(7).getresponse().status == 503, "an outage looks like something else")
