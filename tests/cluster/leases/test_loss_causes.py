"""C, Python and `hold` name their process to the node, and tell a holder why it lost its lease."""
import asyncio
import contextlib
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import time

import pytest

import tenure
import tenure.aio
from access_bed import metric
from harness import Cluster, Skip, check, check_time, wait_until

HERE = pathlib.Path(__file__).resolve().parent
SHORT_MS, LONG_MS = 4000, 300_000
LOCKS = ("lock", "semaphore", "election")
ALL = ("c", "keeper", "hold", "hold-limit", *LOCKS)
WORDS_OF_HOLD = {"paused": "this process was paused", "unreachable": "no node was reached"}


@contextlib.contextmanager
def running(*command):
    environment = {**os.environ, "PYTHONPATH": str(HERE.parents[2] / "client" / "python")}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
                          stderr=subprocess.STDOUT, env=environment) as process:
        try:
            yield process
        finally:
            process.kill()


def hold(cluster, address, *words):
    return running(cluster.program("tenure"), "hold", "--socket", address, *words, "--",
                   "/bin/sh", "-c", "echo holds; while read secret; do :; done")


def line_with(process, text):
    lines = []
    for line in process.stdout:
        if re.search(text, line):
            return line
        lines.append(line)
    return check(False, f"{process.args} ended without {text!r}: {lines}")


@contextlib.contextmanager
def holding(cluster, kinds, ttl_ms, address=None):
    """One process of each kind, which holds the key of that name."""
    node = cluster.nodes[0]
    address = address or node.socket_path

    def start(kind):
        if kind.startswith("hold"):
            return hold(cluster, address, kind, f"--ttl={ttl_ms}ms",
                        *["--limit=2"] * (kind == "hold-limit"))
        program = [sys.executable, "-u", HERE.parent / "support/cause_holder.py", kind]
        return running(*([cluster.program("cause_holder")] if kind == "c" else program),
                       address, kind, str(ttl_ms))

    with contextlib.ExitStack() as stack:
        holders = {kind: stack.enter_context(start(kind)) for kind in kinds}
        for process in holders.values():
            line_with(process, "holds")
        watches = sum(1 + kind.startswith("hold") for kind in kinds if kind not in LOCKS)
        wait_until(lambda: metric(node, "tenure_watching") >= watches, "the keepers' watches")
        yield holders


def expect(holders, cause):
    for kind in set(LOCKS) & set(holders):
        print(file=holders[kind].stdin, flush=True)
    for kind, process in holders.items():
        words = WORDS_OF_HOLD.get(cause, cause) if kind.startswith("hold") else cause
        line = line_with(process, "^(tenure: )?cause: ")
        check(re.search(f"cause: {words}", line), f"{kind}, after {cause}: {line}")
        check(not kind.startswith("hold") or process.wait(30) == 125, f"{kind}'s exit code")


def keys_of(api):
    return [lease["key"] for lease in api.result("list")["leases"]]


@pytest.mark.silence
def case_cause_taken():
    with Cluster(1) as cluster, holding(cluster, ALL, LONG_MS) as holders, \
            cluster.nodes[0].api() as api:
        for key in keys_of(api):
            api.result("take", key=key, owner="thief", ttl_ms=LONG_MS)
        expect(holders, "taken by thief")


@pytest.mark.silence
def case_cause_purged():
    """The next holder is no taker. It also keeps the keepers from re-establishing their leases."""
    with Cluster(1) as cluster, holding(cluster, ALL, LONG_MS) as holders, \
            cluster.nodes[0].api() as api:
        keys = keys_of(api)
        time.sleep(1)  # A keeper renews when its watch begins, and that answer has no cause.
        with stopped(holders):
            api.result("purge")
            api.result("claim", keys=keys, owner="next", ttl_ms=LONG_MS)
        expect(holders, "purged")


@pytest.mark.silence
def case_cause_expired():
    """Somebody shortens the TTL in the holder's name."""
    kinds = ("c", "hold-limit", *LOCKS)
    with Cluster(1) as cluster, holding(cluster, kinds, LONG_MS) as holders, \
            cluster.nodes[0].api() as api:
        def shorten():
            leases = api.result("list")["leases"]
            for lease in leases:
                api.result("renew", key=lease["key"], owner=lease["owner"], ttl_ms=100)
            return not leases

        wait_until(shorten, "the expiry", pause_s=0.5)
        expect(holders, "expired")


@contextlib.contextmanager
def stopped(holders):
    for process in holders.values():
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
    yield
    for process in holders.values():
        process.send_signal(signal.SIGCONT)


@pytest.mark.silence
def case_cause_paused():
    with Cluster(1) as cluster, holding(cluster, ALL, SHORT_MS) as holders, \
            cluster.nodes[0].api() as api:
        keys = keys_of(api)
        with stopped(holders):
            time.sleep(SHORT_MS / 1000)
            wait_until(lambda: not keys_of(api), "the expiry")
            api.result("claim", keys=keys, owner="next", ttl_ms=LONG_MS)
        expect(holders, "paused")


@pytest.mark.silence
def case_cause_blocked_loop():
    """The block ends before the renewer gets a turn, so the release has to find the cause."""
    async def block_loop(node):
        async with tenure.aio.Client(node.socket_path).lock("k", ttl_ms=1000):
            with node.api() as api:
                time.sleep(1)
                wait_until(lambda: not keys_of(api), "the expiry")

    with Cluster(1) as cluster, pytest.raises(tenure.LockLostError) as lost:
        asyncio.run(block_loop(cluster.nodes[0]))
    check(lost.value.cause == "paused", str(lost.value))


@pytest.mark.time_bound
def case_cause_late_renewal():
    """The watchdog ends the command before the lease ends. A busy machine may miss that window."""
    with Cluster(1) as cluster, running(
            cluster.program("tenure"), "hold", "--socket", cluster.nodes[0].socket_path, "k",
            "--ttl=6s", "--", "sh", "-c",
            "trap 'echo ends; exit' TERM; echo holds; read x") as held:
        line_with(held, "holds")
        with stopped({"hold": held}):
            line_with(held, "ends")
        line = line_with(held, "cause: (a renewal came too late|this process was paused|expired)")
    if "a renewal came too late" not in line:
        check_time(False, f"another cause: {line}")
        raise Skip(f"the lease ended before `hold` ran again: {line}")


@pytest.mark.silence
@pytest.mark.parametrize("fault", ["kill", "pause"])
def case_cause_unreachable(fault):
    with Cluster(1) as cluster, holding(cluster, ALL, SHORT_MS) as holders:
        getattr(cluster.nodes[0], fault)()
        for kind in LOCKS:
            check("(cause: unreachable)" in line_with(holders[kind], "lost the lock"), "the log")
        expect(holders, "unreachable")


@pytest.mark.silence
def case_cause_restored():
    with Cluster(1) as cluster:
        node, saved = cluster.nodes[0], f"{cluster.folder}/saved"
        # In its first half second, a cluster takes a restore for its bootstrap.
        wait_until(lambda: cluster.cli(node, "take", "tick", "--owner=a", "--ttl=1s")[0] == 0 and
                   node.status()["clock_ms"] > 500, "the cluster's clock runs")
        check(cluster.cli(node, "snapshot", "save", saved)[0] == 0, "cannot save")
        with holding(cluster, ("hold-limit", *LOCKS), LONG_MS) as holders:
            node.kill()
            shutil.rmtree(node.data)
            check(cluster.cli(node, "snapshot", "restore", saved, "--wait-for-holders=0s",
                              "--data", node.data)[0] == 0, "cannot restore")
            cluster.restart(node)
            expect(holders, "restored")


def case_cause_lookups_are_limited():
    with Cluster(1) as cluster, tenure.Client(cluster.nodes[0].socket_path) as client:
        leases = [client.lock(f"k{i}", ttl_ms=LONG_MS).acquire() for i in range(100)]
        client.purge(namespace="default")
        began, known = time.monotonic(), 0
        for lease in leases:
            with pytest.raises(tenure.LockLostError) as lost:
                lease.release()
            known += lost.value.cause == "purged"
        check(0 < known <= 20 * (time.monotonic() - began + 1), f"{known} lookups")


@pytest.mark.parametrize("is_remote", [False, True])
def case_clients_name_their_process(is_remote):
    with Cluster(1, with_api=True) as cluster, cluster.nodes[0].api() as api, \
            holding(cluster, ALL, LONG_MS, is_remote and cluster.url()) as holders:
        for kind, process in holders.items():
            row = api.result("describe", key=kind, why=True)["callers"][0]
            program = {"c": "cause_holder", "hold": "sh"}.get(kind[:4], "cause_holder.py")
            check([row.get(name) for name in ("host", "pid", "program")]
                  == [socket.gethostname(), process.pid, program], f"{kind}: {row}")


@pytest.mark.parametrize("options", [("--owner=other",), ("--owner=same", "--fair")], ids=str)
def case_named_hold_shows_as_waiter(options):
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        address = cluster.nodes[0].socket_path
        with hold(cluster, address, "k", "--owner=same", "--fair") as holder:
            line_with(holder, "holds")
            with hold(cluster, address, "k", *options) as waiter:
                def waiters():
                    rows = api.result("describe", key="k", why=True).get("contenders", [])
                    return [row.get("pid") for row in rows]

                wait_until(lambda: waiters() == [waiter.pid], "the waiter")
                holder.stdin.close()
                line_with(waiter, "holds")
