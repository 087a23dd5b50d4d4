"""A node finds its memory, shows the share of its budget, and warns with a way out."""
import contextlib
import http.client
import os
import pathlib
import socket
import subprocess
import sys
import threading

import pytest

import tenure
from access_bed import basic
from harness import Cluster, Skip, check, free_port, wait_until
from leaks import HOUR_MS, LEAK, SMALL, leak_to, leak_until_refused
from memory_limits import Cgroup, is_sanitized
from node_reports import lines_of, metric, wait_for_problems
from run_command import Run, shell

MIB = 1 << 20
V1 = "memory.limit_in_bytes"
# /proc/self/cgroup, the file with the lowest limit, and other files under /sys/fs/cgroup.
LAYOUTS = {
    "v2_container": ("0::/", "memory.max", {}),
    "v2_nested": ("0::/a/b/c", "a/memory.max",
                  {"a/b/memory.max": 4000 * MIB, "a/b/c/memory.max": "max", "c/memory.max": MIB}),
    "v2_high": ("0::/a/b", "a/memory.high",
                {"a/memory.max": 4000 * MIB, "a/b/memory.high": "max"}),
    "v1_container": ("4:memory:/docker/id\n0::/", f"memory/{V1}", {}),
    "v1_nested": ("5:cpu:/\n4:memory:/docker/id/a/b\n0::/", f"memory/a/{V1}",
                  {f"memory/{V1}": 4000 * MIB, f"memory/a/b/{V1}": 2 ** 63 - 4096}),
    "v1_joint": ("4:cpu,memory:/\n0::/", f"memory/{V1}", {}),
    "v1_joint_mount": ("5:name=memory:/b\n4:cpu,memory,pids:/a\n0::/", f"memory,pids,cpu/a/{V1}",
                       {f"memory,pids,cpu/{V1}": 4000 * MIB, f"memory,pids,cpu/b/{V1}": MIB}),
    "v1_one_mount": ("1:memory,cpu:/a", f"a/{V1}", {V1: 4000 * MIB}),
}


def show_limit(node, layout):
    """Shows the node a limit of 128 MiB, in a mount namespace. Returns the file with that limit."""
    groups, lowest, others = LAYOUTS[layout]
    tree = pathlib.Path(node.folder, "cgroup")
    for name, text in {"self": groups, lowest: 128 * MIB, **others}.items():
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        (tree / name).write_text(f"{text}\n")
    script = ('mount --bind "$0" /sys/fs/cgroup && mount --bind "$0/self" /proc/$$/cgroup && '
              'exec "$@"')
    node.prefix = ["unshare", "--mount", "--", "sh", "-c", script, str(tree)]
    if subprocess.run([*node.prefix, "true"], capture_output=True, check=False).returncode:
        raise Skip("needs root, to mount")
    return tree / lowest


def wait_for_no_warning(node):
    wait_until(lambda: metric(node, "warning_memory_limit") == 0, "no warning", pause_s=0.1)


@pytest.mark.parametrize("layout", LAYOUTS)
def case_memory_limit_raised(layout):
    """The lowest limit counts, and a new limit needs no restart."""
    with Cluster(1, ready=False) as cluster:
        [node] = cluster.nodes
        limit = show_limit(node, layout)
        cluster.start()
        status = node.status()
        check((status["memory_bytes"], status["memory_budget_bytes"]) == (128 * MIB, 64 * MIB),
              status)
        check("memory_mib=128" in lines_of(node, "started")[0], "the log names the memory")
        limit.write_text(str(400 * MIB))
        wait_until(lambda: metric(node, "memory_budget_bytes") == 336 * MIB, "the new budget",
                   pause_s=0.1)


def case_memory_limit_of_a_hidden_parent():
    with Cluster(1, ready=False) as cluster:
        [node] = cluster.nodes
        limit = show_limit(node, "v1_container")
        limit.write_text(str(2 ** 63 - 4096))
        limit.with_name("memory.stat").write_text(
            f"rss {MIB}\nhierarchical_memory_limit {200 * MIB}\nhierarchical_memsw_limit {MIB}\n")
        cluster.start()
        check(node.status()["memory_bytes"] == 200 * MIB, node.status())


@pytest.mark.parametrize(("program", "quarters"), [("tenured", 3), ("embedded_node", 1)])
def case_memory_of_a_machine_without_a_limit(program, quarters):
    machine = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE")
    with Cluster(1, ready=False, program=program) as cluster:
        [node] = cluster.nodes
        show_limit(node, "v2_container").write_text("max")
        cluster.start()
        check(node.status()["memory_bytes"] == machine // 4 * quarters, node.status())


@pytest.mark.parametrize(("limit_mib", "option", "memory_mib"),
                         [(512, "0B", 128), (32, "0B", 16), (512, "400MiB", 400)])
def case_memory_under_run(limit_mib, option, memory_mib):
    """The node leaves three quarters to the command, unless the option says otherwise."""
    with Cluster(1, ready=False) as cluster:
        [node] = cluster.nodes
        limit = show_limit(node, "v2_container")
        for name in limit.name, V1:  # tenured is a child, and learns of this machine's version
            limit.with_name(name).write_text(str(limit_mib * MIB))
        prefix, node.prefix = node.prefix, []
        options = [] if option == "0B" else ["--memory", option]
        Run(node, shell("cat"), prefix=prefix, options=options)
        status = wait_until(node.status, "the node answers")
        check(status["memory_bytes"] == memory_mib * MIB, status)


def case_memory_leak_spares_the_command_of_run():
    """A program of 300 MiB shares a real control group of 512 MiB with a node."""
    program = "import sys; kept = b'x' * (300 << 20); print('filled', flush=True); sys.stdin.read()"
    with contextlib.ExitStack() as undo:
        try:
            cgroup = Cgroup(f"tenure-test-{os.getpid()}-run", 512)
        except OSError:
            raise Skip("needs root, to make a control group") from None
        undo.callback(cgroup.remove)
        cluster = undo.enter_context(Cluster(1, ["--voters=1"], ready=False))
        [node] = cluster.nodes
        if is_sanitized(cluster.program("tenured")):
            raise Skip("a sanitizer keeps freed memory")
        run = Run(node, [sys.executable, "-c", program], prefix=cgroup.command_prefix())
        undo.callback(run.code)  # the group can be removed only once the program has ended
        run.node_pid()
        check(cluster.cli(node, "cluster", "init")[0] == 0, "no cluster")
        run.prints("filled")
        leak_until_refused(node)
        check(cgroup.count_kills() == 0 and run.code() == 0, "the program was killed")


def case_memory_default_below_a_stored_table():
    """A table that has outgrown the quarter opens whole, and the option ends the refusals."""
    with Cluster(1, ["--voters=1"], ready=False, program="embedded_node") as cluster:
        [node] = cluster.nodes
        show_limit(node, "v2_container").write_text(str(64 * MIB))
        node.options = ["--memory", "64MiB"]
        cluster.start()
        leak_to(node, 40)
        count = node.status()["leases_own"]
        claim = ("claim", "new", "--owner", "me", "--ttl", "1m")

        def restart_with(*options):
            node.stop(20)
            node.options = list(options)
            cluster.restart(node)
            cluster.wait_ready([node])
            check(node.status()["leases_own"] == count, node.status())

        restart_with()
        code, _, error = cluster.cli(node, *claim)
        check(code == 3 and "memory is full" in error, f"{code}: {error}")
        advice = wait_for_problems(cluster, node, ("memory_limit", "budget of 8 MiB"))
        check("takes a quarter" in advice["memory_limit"], advice)
        with node.api(30) as api:
            check(api.result("renew_all", ns=LEAK, owner="leak", ttl_ms=HOUR_MS)["count"] == count,
                  "the holder keeps its leases")
        restart_with("--memory", "64MiB")
        check(cluster.cli(node, *claim)[0] == 0, "the option makes room")


def case_memory_option_too_small():
    with Cluster(1, ready=False) as cluster:
        [node] = cluster.nodes
        for size, is_valid in ("16383KiB", False), ("1B", False), ("16MiB", True), ("0B", True):
            done = subprocess.run([*node.command(None), "--memory", size, "--check-config"],
                                  capture_output=True, text=True, timeout=30, check=False)
            check((done.returncode == 0) == is_valid, f"{size}: {done.stderr}")
            check(is_valid or "must be at least 16MiB" in done.stderr, done.stderr)


def case_memory_warning_and_its_way_out():
    """The log, doctor and the metrics tell, the nodes stay ready, and the advice ends it."""
    with Cluster(options=SMALL) as cluster:
        leader = cluster.leader()
        leak_to(leader, 3, ns="neighbour")
        leak_to(leader, 72)
        check(metric(leader, "warning_memory_limit") == 0, "a warning below three quarters")
        leak_to(leader, 75)
        for node in cluster.nodes:
            advice = wait_for_problems(cluster, node, ("memory_limit", "budget of 8 MiB", LEAK))
            check(node.status()["memory_largest_namespace"] == LEAK, node.status())
            held = metric(node, "memory_held_bytes")
            check(5 * MIB < metric(node, "memory_largest_bytes") < held < 7 * MIB, "the metrics")
            code, _, error = cluster.cli(node, "status", "--ready", "--redundant", "--wait", "20s")
            check(code == 0, f"probes and the preStop hook would fail: {error}")
            wait_until(lambda n=node: len(lines_of(n, "memory_limit")) == 1, "one line in the log")
        for command in "access quota NAME --leases N", "purge --namespace NAME":
            check(f"`tenure {command}`" in advice["memory_limit"], advice)
            words = [{"NAME": LEAK, "N": "100"}.get(word, word) for word in command.split()]
            code, _, error = cluster.cli(leader, *words)
            check(code == 0, error)
        for node in cluster.nodes:
            wait_for_no_warning(node)


def end_leases_until(node, used_len):
    """Locks and releases new keys until their tombstones cost so much."""
    with node.api(30) as api:
        for batch in range(1000):
            if api.status()["memory_used_bytes"] > used_len:
                return
            keys = [f"{batch}-{number}-{'k' * 200}" for number in range(200)]
            outcomes = api.many("claim", keys, owner=f"owner-{batch}", ttl_ms=60_000)
            check(all("token" in outcome for outcome in outcomes), outcomes[-1])
            api.many("release", keys, owner=f"owner-{batch}")
    check(False, "the tombstones do not grow")


@pytest.mark.parametrize(("memory", "warns"), [("18MiB", False), ("64MiB", True)])
def case_memory_tombstones_warn_only_a_far_smaller_voter(memory, warns):
    """Tombstones give way by the majority's budget, which may be too late."""
    with Cluster(ready=False) as cluster:
        small, *others = cluster.nodes
        small.options = list(SMALL)
        for node in others:
            node.options = ["--memory", memory]
        cluster.start()
        leak_to(others[0], 62 * 18 // int(memory.removesuffix("MiB")))  # about 5.6 MiB
        end_leases_until(others[0], 6.2 * MIB)
        wait_until(lambda: metric(small, "memory_used_bytes") > 6.1 * MIB, "the voter catches up")
        check(metric(small, "memory_budget_bytes") == 8 * MIB, "its own budget counts")
        warning = small.status().get("warning_memory_limit", "")
        check("does not protect this node" in warning if warns else not warning, warning)
        for node in others:
            wait_for_no_warning(node)


def case_memory_larger_voter_shows_the_majoritys_budget():
    with Cluster(ready=False) as cluster:
        large, *others = cluster.nodes
        for node in others:
            node.options = list(SMALL)
        cluster.start()
        wait_until(lambda: metric(large, "memory_budget_bytes") == 8 * MIB, "the smaller budget")


def case_memory_refusal_names_the_namespace():
    """The longest name arrives uncut through a follower, at the command line and the Redis port."""
    with Cluster(ready=False, options=SMALL) as cluster:
        for node in cluster.nodes:
            node.redis_port = free_port()
            node.options = ["--redis", f"127.0.0.1:{node.redis_port}"]
        cluster.start()
        leak_until_refused(cluster.leader())
        node = cluster.followers()[0]
        key = "k" * 250
        for keys in [key], [key, key + "2"]:
            code, out, error = cluster.cli(node, "claim", *keys, "--namespace", LEAK,
                                           "--owner", "o" * 120, "--ttl", "1m")
            check(code == 3 and f"Largest namespaces: {LEAK}" in error, f"{code}: {out}{error}")
            check("cluster set" not in error, error)
        for ns in "abcd":  # each leaves a tenth of the room that it has found
            leak_until_refused(node, ns)
        with socket.create_connection(("127.0.0.1", node.redis_port), 20) as link:
            link.sendall(f"SET {key} {'v' * 100} NX PX 60000\r\n".encode())
            line = link.makefile().readline()
        check(line.startswith("-TRYAGAIN") and LEAK in line and line.endswith(")\n"), line)


@pytest.mark.timeout(60)
@pytest.mark.parametrize("waiter", ["command", "python"])
def case_memory_refusal_is_not_taken_for_a_full_queue(waiter):
    """A waiter sits out the limit `tickets`, which a namespace may be named like."""
    with Cluster(1, ["--voters=1", *SMALL]) as cluster:
        [node] = cluster.nodes
        names = ("key", "--namespace", LEAK, "--owner")
        check(cluster.cli(node, "claim", *names, "holder", "--ttl", "1h")[0] == 0, "no holder")
        leak_to(node, 15, "tickets")
        leak_until_refused(node)
        if waiter == "command":
            code, _, error = cluster.cli(node, "acquire", *names, "me", "--ttl", "1m", "--wait=1h",
                                         "--meta", "m" * 1000)  # a smaller ticket might still fit
            check(code == 3 and ",tickets" in error, f"{code}: {error}")
            return
        release = threading.Timer(1, cluster.cli, (node, "release", *names, "holder"))
        with (tenure.Client(node.socket_path, namespace=LEAK) as client,
              pytest.raises(tenure.UnavailableError, match=",tickets")):
            release.start()
            client.lock("key", ttl_ms=60_000, meta=b"m" * 1000).acquire()
        release.join()


def case_memory_status_names_only_a_readable_namespace():
    port = free_port()
    options = [*SMALL, "--http", f"127.0.0.1:{port}"]
    with Cluster(1, options=options, with_api=True) as cluster:
        [node] = cluster.nodes
        leak_to(node, 75)
        for command in "cluster set leases_max 10", "access mode enforce":
            code, _, error = cluster.cli(node, *command.split())
            check(code == 0, error)
        for principal, ns in ("inside", LEAK), ("outside", "other"):
            token_file = cluster.token_file(principal, "read", ns)
            with node.remote(token_file) as api:
                status = str(api.status())
            token = pathlib.Path(token_file).read_text("ascii").split()[0]
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, 20)) as link:
                link.request("GET", "/api/overview", headers=basic("", token))
                overview = link.getresponse().read().decode()
            for shown in status, overview:
                check("of the memory budget of 8 MiB." in shown, shown)
                check("`leases_max` is 10" in shown, shown)
                check((LEAK in shown) == (ns == LEAK), f"{principal} sees {shown}")
