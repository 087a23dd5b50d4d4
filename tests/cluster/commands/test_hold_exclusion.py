"""Commands under `hold` and `teardown` never run beside another holder, whatever their owner is."""
import contextlib
import os
import select
import signal
import subprocess

import pytest

from harness import Cluster, check, wait_until
from held_commands import Held, name_of

JOBS = 6
LONG_TTL = "10m"  # neither a renewal nor the deadline comes during a test
ENDED_S = 10.0
WAITING = "echo ready; read -r _"
# Fails if another job is inside, too.
EXCLUSIVE = 'mkdir "$0/inside" && sleep 0.05 && rmdir "$0/inside"'


def expect_end(held, what):
    """All processes of the command end, which closes its output."""
    readable = select.select([held.process.stdout], [], [], ENDED_S)[0]
    check(readable and held.line() == "", f"{what}: the command still runs")


def send_line(held):
    held.process.stdin.write("\n")
    held.process.stdin.flush()


@pytest.mark.silence
@pytest.mark.rounds(1, long=20)
def case_hold_turns(rounds):
    """Holds that share an owner and start together take turns."""
    with Cluster(1) as cluster:
        node, tenure = cluster.nodes[0], cluster.program("tenure")
        for _ in range(rounds):
            script = (f'for i in $(seq {JOBS}); do ("$0" hold inner -- sh -c "$1" "$2"; echo $?) & '
                      'done; wait; "$0" renew outer >&2; echo $?')
            done = subprocess.run(
                [tenure, "hold", "outer", "--", "sh", "-c", script, tenure, EXCLUSIVE,
                 cluster.folder], env={**os.environ, "TENURE_SOCKET": node.socket_path},
                capture_output=True, text=True, timeout=60, check=False)
            check(done.returncode == 0 and done.stdout.split() == ["0"] * (JOBS + 1),
                  f"nested: exit {done.returncode}, jobs {done.stdout.split()}: {done.stderr}")
            check_released_together(cluster)
        check_ordinary_lease(cluster)
    return f"{JOBS} jobs, twice"


def has_socket(held):
    """Has it begun to talk to the node?"""
    with contextlib.suppress(OSError), os.scandir(f"/proc/{held.process.pid}/fd") as files:
        return any(os.readlink(file.path).startswith("socket:") for file in files)
    return False


def check_released_together(cluster):
    """A paused node answers all of them at once that the key is free."""
    node = cluster.nodes[0]
    with contextlib.ExitStack() as stack:
        node.pause()
        jobs = [stack.enter_context(Held(cluster, node, "k", "--owner", "ci", "--identity", "i",
                                         "--deadline", "30s", "--", "sh", "-c", EXCLUSIVE,
                                         cluster.folder)) for _ in range(JOBS)]
        wait_until(lambda: all(has_socket(job) or job.process.poll() for job in jobs),
                   "all have connected")
        node.resume()
        codes = [job.process.wait(timeout=60) for job in jobs]
        check(codes == [0] * JOBS, f"under one --owner: exit codes {codes}")


def check_ordinary_lease(cluster):
    """A named hold leaves no identity on the key."""
    node = cluster.nodes[0]
    with node.api() as api, Held(cluster, node, "plain", "--owner", "ci", "--", "sh", "-c",
                                 WAITING) as held:
        check(held.line() == "ready", "it runs")
        taken = api.take("plain", owner="peer", ttl_ms=1000, identity=b"any")
        check(taken["outcome"] == "GRANTED", f"a take with an identity: {taken}")


def case_teardown_turns():
    """A second teardown under one owner is refused or waits, and frees nothing."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        node = cluster.nodes[0]

        def teardown(*options):
            return Held(cluster, node, "k", "--owner", "A", *options, "--", "sh", "-c", WAITING,
                        verb="teardown")
        for options in ((), ("--identity", "i")):
            if options:
                api.take("k", owner="A", ttl_ms=60000, identity=b"i")
            with teardown(*options) as first:
                check(first.line() == "ready", "the first one runs")
                with teardown(*options) as second:
                    check(second.line() == "" and second.process.wait() == 121,
                          "the second one is refused")
                with teardown("--wait", "30s", *options) as third:
                    check(" TEARDOWN " in third.process.stderr.readline(), "the third one waits")
                    check(api.owner_of("k")["state"] == "del", "the marker stays")
                    send_line(first)
                    check(first.process.wait() == 0, f"exit {first.process.returncode}")
                    check(third.line() == "ready", "then it is the third one's turn")
                    taken = api.take("k", owner="peer", ttl_ms=1000)["outcome"]
                    check(taken == "TEARDOWN", f"beside the third one: {taken}")
                    send_line(third)
                    check(third.process.wait() == 0, f"exit {third.process.returncode}")


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.slow
def case_hold_revoked():
    """The command ends when the cluster shows the loss, also if `tenure` is stopped or killed."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        def purge():
            api.result("purge")

        def take(owner):
            return lambda: api.take("k", owner=owner, ttl_ms=60000)

        def purge_and_claim():
            purge()
            api.claim("k", owner="peer", ttl_ms=60000)

        def restart_and_take():
            cluster.nodes[0].kill()
            cluster.restart(cluster.nodes[0])
            with cluster.nodes[0].api() as again:
                again.take("k", owner="peer", ttl_ms=60000)
        check_not_a_loss(cluster, api)
        for verb, number, revoke in (("teardown", None, purge), ("teardown", signal.SIGKILL, purge),
                                     ("hold", signal.SIGKILL, take("peer")),
                                     ("hold", signal.SIGKILL, take("A")),
                                     ("hold", signal.SIGSTOP, take("peer")),
                                     ("hold", signal.SIGKILL, purge_and_claim),
                                     ("hold", signal.SIGKILL, restart_and_take)):
            purge()
            check_revoked(cluster, verb, number, revoke)


def command_of(pid):
    with open(f"/proc/{pid}/cmdline", encoding="utf-8") as line:
        return line.read()


def check_revoked(cluster, verb, number, revoke):
    what = f"{verb}, signal {number}, {revoke.__name__}"
    with Held(cluster, cluster.nodes[0], "k", "--owner", "A", "--ttl", LONG_TTL, "--", "sh", "-c",
              WAITING, verb=verb) as held:
        check(held.line() == "ready", f"{what}: it runs")
        guard = held.guard()
        with open(f"/proc/{guard}/task/{guard}/children", encoding="ascii") as children:
            helpers = [guard, *children.read().split()]
        # A process that is forked beside threads may hang on a lock of theirs, unless it execs.
        check([command_of(pid) for pid in helpers[1:] if name_of(pid)] == ["lease-watch\0"],
              f"{what}: the watch is no new program image")
        if number:
            held.process.send_signal(number)
        revoke()
        expect_end(held, what)
        held.process.send_signal(signal.SIGCONT)
        code = held.process.wait()
        check(code == (-number if number == signal.SIGKILL else 125), f"{what}: exit {code}")
        wait_until(lambda: not any(map(name_of, helpers)), f"{what}: its helpers end")


def check_not_a_loss(cluster, api):
    """A hold re-establishes what was purged, and a command may release its own marker."""
    node = cluster.nodes[0]
    with Held(cluster, node, "k", "--", "sh", "-c", WAITING) as held:
        check(held.line() == "ready", "it runs")
        api.result("purge")
        wait_until(lambda: api.owner_of("k"), "it is re-established")
        send_line(held)
        check(held.process.wait() == 0, f"after a purge: exit {held.process.returncode}")
    with Held(cluster, node, "k", "--", "sh", "-c", '"$0" release k && sleep 0.2',
              cluster.program("tenure"), verb="teardown",
              environment={"TENURE_SOCKET": node.socket_path}) as held:
        check(held.process.wait() == 0, f"after its own release: exit {held.process.returncode}")


@pytest.mark.quick
def case_renew_default():
    """Without --ttl a renewal gives a lease 30 s, or its own TTL if that is longer."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        node = cluster.nodes[0]
        ttls = {"long": 600000, "short": 20000, "longer": 3600000, "also": 600000}
        wanted = {key: max(ttl_ms, 30000) for key, ttl_ms in ttls.items()}

        def expect(what, expected):
            found = {key: api.owner_of(key)["ttl_ms"] for key in expected}
            check(found == expected, f"{what}: {found}")

        def grant():
            for key, ttl_ms in ttls.items():
                api.take(key, owner="a", ttl_ms=ttl_ms)
        grant()
        api.take("peer's", owner="b", ttl_ms=50000)
        keys = [*ttls, "absent", "peer's", "long"]
        code, reply = cluster.cli_json(node, "renew", *keys, "--owner", "a")
        said = [(outcome["key"], outcome["outcome"]) for outcome in reply["outcomes"]]
        outcomes = ["RENEWED"] * len(ttls) + ["LAPSED", "LOST", "RENEWED"]
        check(code == 1 and said == list(zip(keys, outcomes)), f"renew: exit {code}, {said}")
        expect("renew", {**wanted, "peer's": 50000})
        grant()
        many = [f"many-{number}" for number in range(1500)]  # more than a page and a request
        api.many("claim", many, owner="a", ttl_ms=90000)
        code, reply = cluster.cli_json(node, "renew-all", "--owner", "a")
        check(code == 0 and reply["count"] == len(ttls) + len(many), f"renew-all: {reply}")
        expect("renew-all", wanted)
        check({lease["ttl_ms"] for lease in api.owners_of(many)} == {90000}, "renew-all of many")
        api.claim("marker", owner="a", ttl_ms=600000, destroy=True)
        check(cluster.cli(node, "heartbeat", "marker", "--owner", "a")[0] == 0, "heartbeat")
        expect("heartbeat", {"marker": 600000})
        check(cluster.cli(node, "renew", "peer's", "new", "--reestablish", "--owner", "a")[0] == 1,
              "renew --reestablish")
        expect("renew --reestablish", {"new": 30000})
        check(cluster.cli(node, "renew", "long", "--owner", "a", "--ttl", "9s")[0] == 0, "--ttl")
        expect("with --ttl", {"long": 9000})


@pytest.mark.silence
@pytest.mark.parametrize("releases, code", [(False, 125), (True, 0)])
def case_hold_taken_unnoticed(releases, code):
    """The command ends before a watch reports a take. That is a loss, unless it had released."""
    script = f'"$0" release k >&2; {WAITING}' if releases else WAITING
    with Cluster(1) as cluster, cluster.nodes[0].api() as api, \
            Held(cluster, cluster.nodes[0], "k", "--ttl", LONG_TTL, "--", "sh", "-c",
                 f"echo $$; read -r _; {script}", cluster.program("tenure")) as held:
        command, guard = int(held.line()), held.guard()
        with open(f"/proc/{guard}/task/{guard}/children", encoding="ascii") as children:
            for pid in (held.process.pid, *map(int, children.read().split())):
                os.kill(pid, signal.SIGSTOP)
        print(file=held.process.stdin, flush=True)
        check(held.line() == "ready", "the command runs")
        api.take("k", owner="peer", ttl_ms=60000)
        print(file=held.process.stdin, flush=True)
        wait_until(lambda: name_of(command) is None, "the command ends")
        held.process.send_signal(signal.SIGCONT)
        check(held.process.wait(30) == code, f"exit {held.process.returncode}")
