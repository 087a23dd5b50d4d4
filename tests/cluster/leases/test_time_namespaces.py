"""Callers and nodes whose boot clocks differ, since they are in different time namespaces."""
import os
import subprocess
import sys
import time

import pytest

from harness import Cluster, Skip, check, wait_until

# A client that knows nothing of time namespaces. It stays until it is answered, and prints how.
PLAIN_CLIENT = """
import sys
from api import Api
with Api(sys.argv[1], timeout_s=30) as api:
    api.send("take", key=sys.argv[2], owner="plain", ttl_ms=60000, deadline_ms=int(sys.argv[3]))
    print("sent", flush=True)
    reply = api.receive()[1]
    print(reply.error.code if reply.error else reply.result["outcomes"][0]["outcome"])
"""


def shifted(seconds):
    """What begins a command whose boot clock is ahead of the host's by so much."""
    return ["unshare", "--time", f"--boottime={seconds}", "--fork", "--kill-child"]


def start_plain_client(prefix, node, key, deadline_ms):
    process = subprocess.Popen(
        [*prefix, sys.executable, "-B", "-c", PLAIN_CLIENT, node.socket_path, key,
         str(deadline_ms)], cwd=os.path.join(os.path.dirname(__file__), "../support"),
        stdout=subprocess.PIPE, text=True)
    check(process.stdout.readline() == "sent\n", f"{prefix}: the client has sent nothing")
    return process


def cli_take(cluster, prefix, key, deadline):
    node = cluster.nodes[0]
    return subprocess.run(
        [*prefix, cluster.program("tenure"), "take", key, "--owner", "cli", "--deadline", deadline,
         "--socket", node.socket_path], capture_output=True, text=True, timeout=30, check=False)


def check_calls(cluster, offsets, plain_offsets):
    """Calls work, and a request that reaches a stalled node after its deadline is not done."""
    node = cluster.nodes[0]
    for offset in offsets:
        done = cli_take(cluster, shifted(offset), f"cli{offset}", "20s")
        check(done.returncode == 0, f"tenure take at {offset:+} s: {done.stdout}{done.stderr}")
    for offset in plain_offsets:
        said = start_plain_client(shifted(offset), node, f"plain{offset}", 20000).communicate()[0]
        check(said == "GRANTED\n", f"a plain client at {offset:+} s: {said}")

    with node.api() as api:
        api.result("take", key="box", owner="holder", ttl_ms=600000)
        pid = api.peer_pid()
    subprocess.run(["kill", "-STOP", str(pid)], check=True)  # not `unshare`, its parent
    try:
        late = [start_plain_client(shifted(offset), node, "box", 50) for offset in plain_offsets]
        for offset in offsets:
            cli_take(cluster, shifted(offset), "box", "50ms")
        time.sleep(0.1)
    finally:
        subprocess.run(["kill", "-CONT", str(pid)], check=True)
    said = [process.communicate()[0] for process in late]
    check(set(said) <= {"UNAVAILABLE\n"}, f"requests after their deadline: {said}")
    with node.api() as api:
        wait_until(lambda: api.result("metrics")["fields"]["tenure_api_connections"] == 1,
                   "the node has read what the callers left")
        lease = api.result("owner", key="box")["leases"][0]
    check(lease and lease["owner"] == "holder", f"a take was done after its deadline: {lease}")


@pytest.mark.silence
def case_time_namespaces():
    """Boot clocks 100 s behind and ahead, and 30 s ahead, where a deadline still looks valid."""
    behind = -int(min(100, time.clock_gettime(time.CLOCK_BOOTTIME)))
    if subprocess.run([*shifted(behind), "true"], capture_output=True, check=False).returncode:
        raise Skip("this user or kernel cannot make a time namespace")
    offsets = [behind, 0, 30, 100]
    with Cluster(count=1) as cluster:
        check_calls(cluster, offsets, offsets)
    # As in a container: the node has a clock of its own, and sees no process of its callers.
    with Cluster(count=1, ready=False) as cluster:
        cluster.nodes[0].prefix = [*shifted(200), "--pid", "--mount-proc"]
        cluster.start()
        check_calls(cluster, offsets, [0])
    return f"callers at {offsets} s work, and their deadlines hold"
