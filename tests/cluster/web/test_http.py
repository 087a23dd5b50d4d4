"""The HTTP port of real nodes: probes, metrics, refusals at start, the JSON log, slow clients."""
import base64
import contextlib
import json
import os
import re
import resource
import socket
import subprocess
import sys
import time

import pytest

from harness import Cluster, check, check_time, free_port, wait_until
from http_pages import ALL_PORTS, DEPLOY, HTTP, address_of, expect_page, get, samples_of, scrape

CONFIG = 2
SUPPORT = os.path.join(os.path.dirname(__file__), "../support")
SLOW_CONNECTIONS = 1000
SLOWER_MS_MAX = 10


@pytest.mark.quick
@pytest.mark.slow
def case_probes():
    """/readyz follows `status --ready` and says why not; /livez holds without a quorum."""
    with Cluster(4, options=HTTP) as cluster:
        for node in cluster.nodes:
            wait_until(lambda n=node: get(address_of(n), "/readyz?write")[0] == 200, "ready")
        voters = [node for node in cluster.nodes if node.status()["role"] == "voter"]
        other = next(node for node in cluster.nodes if node not in voters)
        expect_page(voters[0], "/readyz?voter", 200, "ready\nrole=voter read=yes write=yes\n")
        expect_page(other, "/readyz?voter", 503, "not ready: this node is not a voter")
        for node in voters[1:]:
            node.kill()
        wait_until(lambda: "no leader" in voters[0].status()["reason"], "the leader is gone")
        expect_page(voters[0], "/readyz", 503, "not ready: no leader is known")
        check(cluster.cli(voters[0], "status", "--ready")[0] == 1, "--ready says the same")
        expect_page(voters[0], "/livez", 200, "live")
        with socket.create_connection(address_of(voters[0])) as unfinished:
            unfinished.sendall(b"GET /")
            check(voters[0].stop() == 0, "a node stops with a request under way")


def expect_shipped_names(samples):
    known = {name.split("{")[0] for name in samples}
    for path in "prometheus/alerts.yml", "grafana/tenure.json":
        with open(os.path.join(DEPLOY, path), encoding="utf-8") as file:
            named = set(re.findall(r"\btenure_\w+", file.read()))
        check(len(named) > 10, f"{path} names metrics")
        for name in named:
            found = any(k.startswith(name) for k in known) if name[-1] == "_" else name in known
            check(found, f"{path} names {name}, which no node has")


@pytest.mark.quick
def case_metrics():
    """/metrics counts what happened, describes each metric, and shows no name of a client."""
    with Cluster(1, options=ALL_PORTS) as cluster:
        node = cluster.nodes[0]
        with node.api() as api:
            for number in range(5):
                api.take(f"payroll{number}", owner="payroll", ns="payroll", ttl_ms=600000)
            api.claim("payroll0", owner="payroll", ns="payroll", ttl_ms=600000, destroy=True)
            api.call("take", key="payroll0", owner="b", ns="payroll", ttl_ms=1000, wait_ms=20)
        host, port = node.status()["redis_address"].split(":")
        with socket.create_connection((host, int(port)), 30) as redis:
            redis.sendall(b"GET payroll\r\n")
            redis.recv(256)
        pages = [get(address_of(node), path)[1] for path in ("/metrics", "/readyz", "/livez")]
        check("payroll" not in "".join(pages), "a key, owner or namespace is shown")
        samples = samples_of(pages[0])
        wanted = {'tenure_leases{state="own"}': 4, 'tenure_leases{state="del"}': 1,
                  "tenure_request_duration_seconds_count": 6, "tenure_is_leader": 1,
                  "tenure_redis_command_duration_seconds_count": 1,
                  "tenure_certificate_expired": 0}
        check(wanted.items() <= samples.items(), f"{wanted}: {[samples.get(n) for n in wanted]}")
        for kind in "request", "commit", "disk_sync":
            count, total_s = (samples[f"tenure_{kind}_duration_seconds_{part}"]
                              for part in ("count", "sum"))
            check(count >= 6 and 0 < total_s / count < 2, f"{kind}: {total_s} s in {count}")
        described = set(re.findall(r"^# HELP (\w+)", pages[0], re.M))
        lacking = set(re.findall(r"^# TYPE (\w+)", pages[0], re.M)) - described
        check(not lacking, f"no row in node/api/http/metric_help.c: {sorted(lacking)}")
        for name in cluster.cli_json(node, "metrics")[1]:
            shown = re.sub(r"_(own|del)$", "", re.sub(r"_[mu]s$", "_seconds", name))
            check(shown in described, f"/metrics lacks {name}")
        expect_shipped_names(samples)
        return f"{len(described)} metrics"


def expect_refused(node, options, words):
    for more in [], ["--check-config"]:
        done = subprocess.run([*node.command(None), *options, *more], text=True,
                              capture_output=True, timeout=20, check=False)
        check(done.returncode == CONFIG and words in done.stderr,
              f"{options}: exit {CONFIG} with {words!r}, not {done.returncode}: {done.stderr}")
        check(not os.listdir(node.data), "nothing was touched")


@pytest.mark.quick
@pytest.mark.slow
def case_http_start():
    """A bad port or password file stops the start before any write; the log can be JSON."""
    with Cluster(1, ready=False) as cluster:
        node = cluster.nodes[0]
        address = ("127.0.0.1", free_port())
        fixed = ["--http", f"127.0.0.1:{address[1]}"]
        with socket.create_server(address):
            expect_refused(node, fixed, f"{fixed[1]}: Address already in use")
        expect_refused(node, [*fixed, "--http-password-file", node.log_path], "No such file")
        expect_refused(node, ["--http", "7421"], "must be IPv4:PORT")
        expect_refused(node, ["--http-hosts", "a.example,b.example:80"], "without ports")
        expect_refused(node, ["--log-format", "info"], "must be text or json")
        node.options = [*fixed, "--log-format", "json"]
        node.start()
        expect_page(node, "/readyz", 503, "belongs to no cluster yet")
        expect_page(node, "/metrics", 200, "\ntenure_ready 0\n")
        again = subprocess.run([*node.command(None), "--check-config"], capture_output=True,
                               timeout=20, check=False)
        check(again.returncode == 0, f"the port of the running node counts as free: {again}")
        check(node.stop() == 0, "it stops")
        events = [json.loads(line)["event"] for line in node.tail(100).splitlines()]
        check({"http_listening", "started", "stopped"} <= set(events), f"logged: {events}")
        node.options = []
        node.start()
        check("http_address" not in wait_until(node.status, "an answer"), "HTTP is off by default")


@pytest.mark.quick
def case_http_password():
    """The dashboard wants the password of the file and a known host; probes and metrics don't."""
    with Cluster(1, options=HTTP, ready=False) as cluster:
        node = cluster.nodes[0]
        path = os.path.join(node.folder, "password")
        with open(path, "w", encoding="utf-16", newline="\r\n") as file:
            file.write("s\u00e9same\n")
        node.options = ["--http-password-file", path, "--http-hosts", "a.example,b.example"]
        node.start()
        address = address_of(node)
        for host, password, code in (("b.example:80", "s\u00e9same", 200), ("localhost", "", 401),
                                     ("b.example", "sesame", 401),
                                     ("c.example", "s\u00e9same", 403)):
            pair = base64.b64encode(f"anyone:{password}".encode()).decode()
            reply = get(address, "/", {"Host": host, "Authorization": f"Basic {pair}"})
            check(reply[0] == code, f"{host} with {password!r}: {code}, not {reply[0]}")
        for public in "/livez", "/metrics":
            check(get(address, public, {"Host": "c.example"})[0] == 200, f"{public} is public")
        check(scrape(node)["tenure_http_requests_denied_total"] == 3, "refusals are counted")


def case_http_descriptors():
    """With 128 descriptors, 300 slow connections lock out neither probes nor lease holders."""
    with Cluster(1, options=HTTP, ready=False) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        node.prefix = ["prlimit", "--nofile=128:128"]
        cluster.start()
        address = address_of(node)
        for _ in range(300):
            stack.enter_context(socket.create_connection(address)).sendall(b"GET /")
        expect_page(node, "/readyz", 200, "ready")
        for number in range(20):
            stack.enter_context(node.api()).take(f"k{number}", owner="a", ttl_ms=60000)
        samples = scrape(node)
        check(samples["tenure_http_connections_dropped_total"] >= 280, "most were dropped")
        return f"{samples['tenure_http_connections']:.0f} connections stayed"


def trickle(port):
    """The slow clients: each sends one more byte of a header five times a second, all at once."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 4096), hard))
    clients = [socket.create_connection(("127.0.0.1", port)) for _ in range(SLOW_CONNECTIONS)]
    text = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nSlow: "
    for _ in range(45):
        for client in clients:
            client.sendall(text)
        text = b"a"
        time.sleep(0.2)


def renew_for(api, seconds):
    """The latencies in ms of one renewal after the other."""
    latencies_ms = []
    end_s = time.monotonic() + seconds
    while (began_s := time.monotonic()) < end_s:
        check(api.call("renew", key="box", owner="a", ttl_ms=60000).error is None, "a renewal")
        latencies_ms.append((time.monotonic() - began_s) * 1000)
    return latencies_ms


def p99(values):
    return sorted(values)[len(values) * 99 // 100]


@pytest.mark.time_bound
@pytest.mark.rounds(4, long=12)
@pytest.mark.timeout(180)
def case_http_slow_clients(rounds):
    """1,000 slow connections to the leader raise the p99 of its renewals by at most 10 ms."""
    with Cluster(3, options=HTTP) as cluster, cluster.leader().api() as api:
        leader = cluster.leader()
        api.take("box", owner="a", ttl_ms=60000)
        control_ms, loaded_ms = [], []
        for _ in range(rounds):
            wait_until(lambda: scrape(leader)["tenure_http_connections"] <= 2, "no slow client")
            control_ms += renew_for(api, 0.6)
            with subprocess.Popen([sys.executable, "-B", __file__, str(address_of(leader)[1])],
                                  env={**os.environ, "PYTHONPATH": SUPPORT}) as clients:
                try:
                    wait_until(lambda: scrape(leader)["tenure_http_connections"] > SLOW_CONNECTIONS,
                               "all slow clients are connected")
                    loaded_ms += renew_for(api, 0.6)
                    expect_page(leader, "/readyz", 200, "ready")
                    check(clients.poll() is None, "the slow clients stayed connected")
                finally:
                    clients.kill()
        figure = (f"p99 {p99(control_ms):.2f} ms of {len(control_ms)} renewals without, "
                  f"{p99(loaded_ms):.2f} ms of {len(loaded_ms)} with slow clients; "
                  f"longest {max(control_ms):.1f} and {max(loaded_ms):.1f} ms")
        check_time(p99(loaded_ms) - p99(control_ms) <= SLOWER_MS_MAX, figure)
        return figure


if __name__ == "__main__":
    trickle(int(sys.argv[1]))
