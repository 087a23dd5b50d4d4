"""Each observer of an election reports a leader once, however often it has to connect.
The Go client's test is in client/go/lock_test.go."""
import os
import sys
import time

import pytest

from harness import check, wait_until
from http_examples import EXAMPLES, Example, build_go_example, needs
from http_failover import cluster_with_http_ports
from rolling_restarts import restart_in_turn

NODE_LOCK = os.path.join(os.path.dirname(os.path.abspath(__file__)), "node_lock.mjs")
PYTHON_OBSERVER = """
import tenure
for leader in tenure.Client().election("boss").observe():
    print("leader", leader and leader.meta.decode(), flush=True)
"""
RECONNECT_S = 4  # the longest pause of an observer between two attempts


def command_of(name, cluster):
    if name == "node":
        needs("node")
        return ["node", NODE_LOCK, "observe", "boss"]
    if name == "lock.sh":
        needs("curl", "jq")
        return [os.path.join(EXAMPLES, name), "observe", "boss"]
    if name == "lock.go":
        build_go_example(program := os.path.join(cluster.folder, "lock"))
        return [program, "observe", "boss"]
    if name == "python":
        return [sys.executable, "-c", PYTHON_OBSERVER]
    return [os.path.join(cluster.build, "tenure"), "leader", "boss", "--follow"]


@pytest.mark.timeout(180)
@pytest.mark.parametrize("name", ["node", "python", "cli", "lock.go", "lock.sh"])
def case_observer_in_rolling_restart(name):
    with cluster_with_http_ports() as (cluster, urls):
        environment = {
            "PATH": os.environ["PATH"], "PYTHONPATH": os.path.join(EXAMPLES, "../../python"),
            "TENURE_SOCKET": cluster.nodes[0].socket_path, "TENURE_TTL_MS": "10000",
            "TENURE_HTTP": ",".join(urls) if name == "node" else urls[0]}
        if name not in ("python", "cli"):
            variables = "TENURE_TOKEN_FILE", "SSL_CERT_FILE", "CURL_CA_BUNDLE"
            environment |= dict.fromkeys(variables, cluster.token_file())

        def reported():
            lines = observer.lines("boss" if name == "cli" else "leader")
            return [line[-1].removeprefix("meta=") for line in lines]

        def elect(leader):
            with cluster.leader().api() as api:
                api.take("boss", owner=leader, ttl_ms=600_000, meta=leader.encode())

        elect("first")
        with Example(cluster, command_of(name, cluster), environment) as observer:
            wait_until(reported, "the first leader is reported", 30)
            restart_in_turn(cluster.nodes)
            time.sleep(RECONNECT_S)
            elect("second")
            wait_until(lambda: "second" in reported(), "the second leader is reported", 30)
            check(reported() == ["first", "second"], f"the observer has reported {reported()}")
