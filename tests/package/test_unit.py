"""What the systemd unit expects of tenured, checked without systemd running."""
import glob
import os
import pathlib
import re
import shutil
import socket
import stat
import subprocess
import urllib.request

import pytest

from harness import Cluster, Skip, check, free_port, wait_until
from redis_port import Wire

ROOT = pathlib.Path(__file__).resolve().parents[2]
DEBIAN = ROOT / "deploy" / "debian"
PACKAGED = ["--config", str(DEBIAN / "tenured.conf"), "--reserve", "1MiB"]


def values_of(name, text=None):
    """Each value that the unit gives to that setting, in order."""
    text = text or (DEBIAN / "tenure.tenured.service").read_text(encoding="ascii")
    return re.findall(rf"^{name}=(.*)$", text, re.MULTILINE)


def start_notified(node, name, join=None):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as supervisor:
        supervisor.bind(re.sub("^@", "\0", name))
        supervisor.settimeout(20)
        node.environment = {**os.environ, "NOTIFY_SOCKET": name}
        node.start(join=join)
        check(supervisor.recv(100) == b"READY=1", "the message is READY=1")
    node.environment = None
    status = node.status()
    check(status and not status["ready"], f"it answers at once, and has no leader: {status}")


@pytest.mark.quick
@pytest.mark.slow
def case_notify():
    check(values_of("Type") == ["notify"], "the unit waits for the message")
    with Cluster(3, options=PACKAGED, ready=False) as cluster:
        node = cluster.nodes[0]
        start_notified(node, f"{node.folder}/notify")
        check(stat.S_IMODE(os.stat(node.socket_path).st_mode) == 0o660, "the group may connect")
        node.stop()

        node.environment = {**os.environ, "NOTIFY_SOCKET": f"{node.folder}/nobody"}
        cluster.start()
        check("notify_failed" in node.tail(1000), "a message that was lost is logged")
        for other in cluster.nodes:
            other.kill()
        start_notified(node, f"@{node.folder}/notify")
    return "started without a cluster and without a quorum"


def calls_in(name):
    if not name.startswith("@"):
        return {name}
    lines = subprocess.run(["systemd-analyze", "syscall-filter", name], capture_output=True,
                           text=True, check=True).stdout.splitlines()[1:]
    return set().union(*(calls_in(line.strip()) for line in lines
                         if line.strip() and "#" not in line))


def allowed_calls():
    allowed = calls_in("@default")
    for value in values_of("SystemCallFilter"):
        calls = set().union(*map(calls_in, value.removeprefix("~").split()))
        allowed = allowed - calls if value.startswith("~") else allowed | calls
    return allowed


def use_everything(cluster):
    """Joins, names, HTTP, scripts, snapshots, a change of leader and of keys, a restart."""
    first = cluster.nodes[0]
    http = f"127.0.0.1:{free_port()}"
    redis_port = free_port()
    first.options = ["--http", http, "--redis", f"127.0.0.1:{redis_port}"]
    cluster.start()
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{http}/livez", timeout=20) as page:
        check(page.status == 200, "the probe")
    with Wire(redis_port) as wire:  # the script is long enough to need both Lua processes
        wait_until(lambda: wire.ask("EVAL", "for _ = 1, 1e5 do end return 1", 0) == 1, "a script")
    with first.api() as api:
        for number in range(40):
            api.retry(lambda key=f"k{number}": api.take(key, owner="a", ttl_ms=600000))
    wait_until(lambda: glob.glob(f"{first.data}/raft/*.meta"), "a snapshot")
    for words in (["snapshot", "save", f"{cluster.folder}/snapshot"], ["cluster", "rotate-keys"],
                  ["cluster", "transfer"]):
        wait_until(lambda: cluster.cli(first, *words)[0] == 0, " ".join(words))
    first.stop()
    cluster.restart(first)
    for node in cluster.nodes:
        node.stop()


def case_filter():
    for program in ("strace", "systemd-analyze"):
        if not shutil.which(program):
            raise Skip(f"{program} is not installed")
    options = [*PACKAGED, "--snapshot-entries", "16", "--socket-group", str(os.getgid())]
    with Cluster(3, options=options, ready=False) as cluster:
        trace = pathlib.Path(cluster.folder, "trace")
        # One node is traced: with -D it stays our child. LeakSanitizer cannot run under a tracer.
        first = cluster.nodes[0]
        first.prefix = ["strace", "-D", "-f", "-qq", "-A", "-o", str(trace)]
        first.environment = {**os.environ, "ASAN_OPTIONS": "detect_leaks=0"}
        first.name = "localhost"
        use_everything(cluster)
        text = trace.read_text(errors="replace")
    calls = set(re.findall(r"^\d+ +(\w+)\(", text, re.MULTILINE))
    families = set(re.findall(r"^\d+ +socket\((\w+)", text, re.MULTILINE))
    check(calls & {"io_submit", "io_uring_enter"}, f"no write of the log among {sorted(calls)}")
    refused = (calls - allowed_calls()) | (
        families - set(values_of("RestrictAddressFamilies")[0].split()))
    check(not refused, f"the unit refuses {sorted(refused)}")
    return f"{len(calls)} system calls and {len(families)} address families, all allowed"
