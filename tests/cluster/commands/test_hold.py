"""`tenure hold` and `tenure teardown`: a command that runs while a key is ours, and never longer.

What a command does is seen at its standard output: a pipe that ends when the last process of its
group has ended, and not before.
"""
import contextlib
import os
import signal
import sys
import time

import pytest

from cuts import cut_off
from harness import Cluster, check, check_time, wait_until
from held_commands import Held, name_of, run
from terminal import Typist
from waiting_claims import waiting

TTL_S = 4.0  # a hundredth of it is what the kernel has to kill them
SIGNALLED_S = 0.5  # from a signal to the end of one that waits
TTL = f"{TTL_S * 1000:.0f}ms"
# Says when it is asked to end, and leaves a process that does not even hear that.
STUBBORN = ("trap 'echo asked' TERM; (trap '' TERM; exec sleep 1000) & echo ready; "
            "while :; do wait; done")
# Ends with 50 more than the signal that it gets.
LISTENING = """
import signal, sys, time
for number in (1, 2, 3, 15):
    signal.signal(number, lambda number, _: sys.exit(50 + number))
print("ready", flush=True)
while True:  # pause() would miss a signal that comes just before it
    time.sleep(0.05)
"""


@pytest.mark.silence
def case_hold():
    """Exit codes, environment, signals, the end of its output; and the key is free afterwards."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        with node.api() as api:
            for verb in ("hold", "teardown"):
                check_codes(cluster, api, verb)
                check_environment(cluster, api, verb)
            check_signals(cluster, api)
            check_left_behind(cluster, api)
            check_guard(cluster, api)
            check_before_exec(cluster)
            check_nested(cluster, api)
            check_namesake(cluster)
        check_end_of_output(cluster)
    return "as a command alone"


def check_codes(cluster, api, verb):
    for code, command in ((0, "true"), (7, "exit 7"), (137, "kill -9 $$"), (143, "kill $$")):
        ended = run(cluster, cluster.nodes[0], "k", "--", "sh", "-c", command, verb=verb)
        check(ended[0] == code, f"{verb} {command}: {ended}")
        check(api.owner_of("k") is None, f"{verb}: released after {command}")
    for code, command in ((127, "/no/such"), (127, "no-such-command"), (126, "/etc/passwd")):
        ended = run(cluster, cluster.nodes[0], "k", "--", command, verb=verb)
        check(ended[0] == code and f"cannot run {command}: " in ended[2], f"{verb}: {ended}")
        check(api.owner_of("k") is None, f"{verb}: released after {command}")
    ended = run(cluster, cluster.nodes[0], "k", "--", "echo a command", verb=verb)
    check(ended[0] == 127 and "sh -c" in ended[2], f"{verb} gives a pipe no hint: {ended}")
    api.claim("taken", owner="peer", ttl_ms=60000)
    ended = run(cluster, cluster.nodes[0], "taken", "--wait", "0s", "--", "echo", "x", verb=verb)
    check(ended[:2] == (121, "") and "HELD holder=peer" in ended[2], f"{verb}: {ended}")


def check_environment(cluster, api, verb):
    """The command knows what it has, and so does whoever reads standard error."""
    script = 'echo "$TENURE_KEY $TENURE_TOKEN $TENURE_OWNER"; read -r _'
    with Held(cluster, cluster.nodes[0], "a b", "--meta", "m", "--", "sh", "-c", script,
              verb=verb) as held:
        said, lease = held.line(), api.owner_of("a b")
        check(said == f"a b {lease['token']} {lease['owner']}", f"{verb}: {said}, {lease}")
        check(lease["state"] == ("own" if verb == "hold" else "del"), f"{verb}: {lease}")
        held.process.stdin.write("\n")
        held.process.stdin.flush()
        told = held.process.stderr.read().splitlines()
        check(len(told) == 1 and f" token={lease['token']} " in told[0]
              and told[0].endswith(f" owner={lease['owner']}"), f"{verb} said {told}")
        check(held.process.wait() == 0, f"{verb}: exit {held.process.returncode}")


def check_signals(cluster, api):
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT):
        with Held(cluster, cluster.nodes[0], "k", "--", sys.executable, "-c", LISTENING) as held:
            check(held.line() == "ready", "it runs")
            guard = held.guard()
            held.process.send_signal(number)
            code = held.process.wait()
            check(code == 50 + number, f"{number.name} is passed on: exit {code}")
            check(api.owner_of("k") is None, f"released after {number.name}")
            check(not name_of(guard), f"its second process {guard} ends with it")
    with Held(cluster, cluster.nodes[0], "taken", "--", "true") as held:
        check("HELD" in held.process.stderr.readline(), "it says for whom it waits")
        held.process.send_signal(signal.SIGINT)
        check(held.process.wait() == -signal.SIGINT, f"while it waits: {held.process.returncode}")


def check_left_behind(cluster, api):
    """What a failed command leaves in its group may finish, but not outlive the lease."""
    for ttl, command, said in (("30s", "(sleep 0.3; echo late) & echo early", "early\nlate\n"),
                               ("600ms", "sleep 1000 & echo $!", None)):
        code, out, _ = run(cluster, cluster.nodes[0], "k", "--ttl", ttl, "--", "sh", "-c",
                           f"{command}; exit 3")
        check(code == 3 and said in (out, None), f"{command}: exit {code}, {out!r}")
        check(said or not name_of(out.strip()), f"{command}: {out.strip()} lives on")
        check(api.owner_of("k") is None, f"released after {command}")


def check_guard(cluster, api):
    """Without its second process neither a command nor what it leaves behind is let go on."""
    for script, stays in ((STUBBORN, True), ("sleep 1000 & echo ready", False)):
        with Held(cluster, cluster.nodes[0], "k", "--", "sh", "-c", script) as held:
            check(held.line() == "ready", "it runs")
            wait_until(lambda: stays or "sh" not in map(name_of, held.children()), "it has ended")
            guard = held.guard()
            with open(f"/proc/{guard}/cmdline", "rb") as line:
                check(b"hold" not in line.read(), "who kills `hold` by its arguments spares it")
            os.kill(guard, signal.SIGKILL)
            check(held.process.wait(timeout=20) == 128 and held.line() == "",
                  f"guard killed: exit {held.process.returncode}")
            check(api.owner_of("k") is None, "released after the guard was killed")


def check_before_exec(cluster):
    """One that is stopped before it has become the command does not hold up anything."""
    path = {"PATH": ":" * 100000 + os.environ["PATH"]}  # which takes a while to search
    with Held(cluster, cluster.nodes[0], "k", "--ttl", TTL, "--", "sleep", "1000",
              environment=path) as held:
        os.kill(wait_until(held.children, "it is forked", pause_s=0)[0], signal.SIGSTOP)
        held.process.terminate()
        check(held.process.wait() == 143, f"ended at once: exit {held.process.returncode}")


def check_nested(cluster, api):
    """A command under two leases ends with either."""
    node = cluster.nodes[0]
    with Held(cluster, node, "outer", "--ttl", TTL, "--", cluster.program("tenure"), "hold",
              "--socket", node.socket_path, "inner", "--", "sh", "-c", STUBBORN) as held:
        check(held.line() == "ready", "it runs")
        check(api.take("outer", owner="peer", ttl_ms=60000)["outcome"] == "GRANTED", "take")
        check(held.line() == "", "killed with the outer lease")
        check(held.process.wait() == 125, f"exit {held.process.returncode}")


def check_namesake(cluster):
    """A second one with the same owner's name waits like a stranger."""
    node, named = cluster.nodes[0], {"TENURE_OWNER": "ci"}
    script = "echo ready; read -r _"
    with Held(cluster, node, "k", "--", "sh", "-c", script, environment=named) as a:
        check(a.line() == "ready", "the first one runs")
        with Held(cluster, node, "k", "--", "echo", "second", environment=named) as b:
            check("HELD holder=ci" in b.process.stderr.readline(), "the second one waits")
            a.process.stdin.write("\n")
            a.process.stdin.flush()
            check(a.process.wait() == 0, f"the first one keeps it: exit {a.process.returncode}")
            check(b.line() == "second" and b.process.wait() == 0, "then it is the second one's")


def check_end_of_output(cluster):
    """Who reads the output sees its end with the command's, however long the release takes."""
    node = cluster.nodes[0]
    with Held(cluster, node, "k", "--", "sh", "-c", "echo ready; read -r _; exit 3") as held:
        check(held.line() == "ready", "it runs")
        node.pause()
        held.process.stdin.write("\n")
        held.process.stdin.flush()
        check(held.line() == "", "the output has ended")
        check(held.process.poll() is None, "the release is not answered yet")
        node.resume()
        check(held.process.wait() == 3, f"exit {held.process.returncode}")


@pytest.mark.quick
@pytest.mark.time_bound
@pytest.mark.slow
def case_hold_queue():
    """They wait at the node, in the order of arrival, until a signal comes; not until it ends."""
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        node, queue = cluster.nodes[0], []
        with node.api() as api:
            api.claim("k", owner="peer", ttl_ms=60000)
            for number in range(1, 4):
                queue.append(stack.enter_context(Held(cluster, node, "k", "--", "sh", "-c",
                                                      "echo ready; read -r _")))
                wait_until(lambda wanted=number: waiting(node) == wanted, f"{number} wait")
            first, second, third = queue
            began_s = time.monotonic()
            second.process.terminate()
            check(second.process.wait() == 143, f"in the queue: exit {second.process.returncode}")
            ended_s = time.monotonic() - began_s
            check_time(ended_s < SIGNALLED_S, f"ended {ended_s:.2f} s after the signal")
            api.one("release", "k", owner="peer")
            check(first.line() == "ready", "the first one is served")
        for end in (node.stop, node.kill):
            end()
            cluster.restart(node)
            wait_until(lambda: waiting(node) == 1, "the third one has come back")
        first.process.stdin.close()
        check(third.line() == "ready", "and is served")
    return f"ended {ended_s * 1000:.0f} ms after a signal"


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=20)
@pytest.mark.timeout(180)
def case_hold_lost(rounds):
    """D14: whatever befalls a holder, its command has ended before a peer is granted the key."""
    slack_s = {}
    with Cluster(3, with_proxies=True) as cluster:
        node, peer = cluster.followers()
        stop = {"stopped": lambda held: held.process.send_signal(signal.SIGSTOP),
                "killed": lambda held: held.process.kill(),
                "node paused": lambda _: node.pause()}
        cut = {"node cut off": lambda _: cut_off(cluster, node)}
        for _ in range(rounds):
            with peer.api() as api:
                check_taken(cluster, node, api)
                check_befallen(cluster, node, api, stop, slack_s)
                node.resume()
                cluster.wait_ready([node])
                check_befallen(cluster, node, api, cut, slack_s)
                for one in cluster.nodes:
                    one.proxy.heal()
                cluster.wait_ready([node])
                check_befallen(cluster, node, api, {"node killed": lambda _: node.kill()}, slack_s)
            cluster.restart(node)
    return "ended before the grant by " + ", ".join(
        f"{seconds * 1000:.0f} ms ({way})" for way, seconds in slack_s.items())


def check_taken(cluster, node, api):
    """A verdict kills at once: nobody is asked to end, and the deadline is not waited for."""
    with Held(cluster, node, "taken", "--ttl", TTL, "--", "sh", "-c", STUBBORN) as held:
        check(held.line() == "ready", "it runs")
        began_s = time.monotonic()
        check(api.take("taken", owner="peer", ttl_ms=60000)["outcome"] == "GRANTED", "take")
        check(held.line() == "", "killed without a word")
        lasted_s = time.monotonic() - began_s
        check_time(lasted_s < TTL_S / 2, f"told by the next renewal, not after {lasted_s:.2f} s")
        check(held.process.wait() == 125, f"exit {held.process.returncode}")
        check("LOST" in held.process.stderr.read(), "it says why")
    api.one("release", "taken", owner="peer")


def check_befallen(cluster, node, api, ways, slack_s):
    """Notes for each way how long before the grant the last process of the command was gone."""
    with contextlib.ExitStack() as stack:
        helds = {way: stack.enter_context(Held(cluster, node, way, "--ttl", TTL, "--", "sh", "-c",
                                               STUBBORN)) for way in ways}
        for way, held in helds.items():
            check(held.line() == "ready", f"{way}: it runs")
        guards = {way: held.guard() for way, held in helds.items()}
        for way, befall in ways.items():
            befall(helds[way])
        for way, held in helds.items():
            check(held.line() == "asked", f"{way}: asked to end before")
        waiting, ended_s = set(ways), {}
        while waiting:
            for way in sorted(waiting):
                outcome = api.claim(way, owner="peer", ttl_ms=60000)["outcome"]
                # Look after the reply: a slow claim can begin before the kill and be granted after.
                if way not in ended_s and helds[way].has_ended():
                    ended_s[way] = time.monotonic()
                if outcome == "GRANTED":
                    check(way in ended_s, f"{way}: granted while the command runs")
                    slack_s[way] = min(time.monotonic() - ended_s[way], slack_s.get(way, TTL_S))
                    api.one("release", way, owner="peer")
                    waiting.remove(way)
            time.sleep(0.001)
        for way, held in helds.items():
            held.process.send_signal(signal.SIGCONT)
            code = held.process.wait()
            check(code == (-signal.SIGKILL if way == "killed" else 125), f"{way}: exit {code}")
            wait_until(lambda way=way: not name_of(guards[way]), f"{way}: its second process ends")


@pytest.mark.quick
@pytest.mark.slow
def case_hold_teardown():
    """D3: nobody gets the key while its command runs, which takes longer than the TTL."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        for code in (0, 3):
            with Held(cluster, cluster.nodes[0], "box", "--ttl", "1s", "--", "sh", "-c",
                      f"echo ready; read -r _; exit {code}", verb="teardown") as held:
                check(held.line() == "ready", "it runs")
                end_s, asked = time.monotonic() + 2.5, 0
                while time.monotonic() < end_s:
                    said = [api.claim("box", owner="peer", ttl_ms=1000)["outcome"],
                            api.take("box", owner="peer", ttl_ms=1000)["outcome"]]
                    check(said == ["HELD", "TEARDOWN"], f"while it is torn down: {said}")
                    asked += 1
                held.process.stdin.write("\n")
                held.process.stdin.flush()
                check(held.process.wait() == code, f"exit {held.process.returncode}")
                check(api.claim("box", owner="peer", ttl_ms=1000)["outcome"] == "GRANTED",
                      f"free at once after exit {code}")
                api.one("release", "box", owner="peer")
        check_without_heartbeat(api)
    return f"refused {asked} times"


def check_without_heartbeat(api):
    """D3: a marker that nobody keeps alive ends with its TTL, and whoever set it is told."""
    began_s = time.monotonic()
    marker = api.claim("box", owner="reaper", ttl_ms=1000, destroy=True)
    said = []
    while "GRANTED" not in said:
        said.append(api.take("box", owner="peer", ttl_ms=1000)["outcome"])
    lasted_s = time.monotonic() - began_s
    check(set(said[:-1]) == {"TEARDOWN"} and 1.0 <= lasted_s, f"granted after {lasted_s:.2f} s")
    told = api.one("heartbeat", "box", owner="reaper", ttl_ms=1000, if_token=marker["token"])
    check(told["outcome"] == "LOST", f"the reaper's heartbeat: {told}")


@pytest.mark.silence
def case_hold_terminal():
    """At a terminal the command is in the foreground: it reads, ^C is its, ^Z stops the job."""
    with Cluster(1) as cluster:
        tenure = cluster.program("tenure")
        with Typist({"TENURE_SOCKET": cluster.nodes[0].socket_path}) as typist:
            typist.type(f"{tenure} hold k -- sh -c 'echo re''ady; exec cat'\n")
            typist.expect("ready")
            typist.type("\x1a")
            typist.expect("Stopped")
            typist.type("fg\n")
            typist.expect("hold k")
            typist.type("one\n")
            typist.expect("one\r\none\r\n")
            typist.type("\x03")
            typist.expect("% ")
            typist.type("echo code=$?\n")
            typist.expect("code=130")
            # Editors stop themselves by a signal that is not that of ^Z.
            typist.type(f"{tenure} hold k -- sh -c 'kill -STOP 0; echo go''es-on'\n")
            typist.expect("Stopped")
            typist.type("fg\n")
            typist.expect("goes-on")
            typist.expect("% ")
            # ^C ends a script, not only the command that it waits for.
            typist.type(f"sh -c '{tenure} hold k -- sh -c \"echo th\"\"ere; exec sleep 1000\"; "
                        "exit 7'\n")
            typist.expect("there")
            typist.type("\x03")
            typist.expect("% ")
            typist.type("echo script=$?\n")
            typist.expect("script=130")
            typist.expect("% ")
            typist.type(f"sh -c '{tenure} hold k -- sh -c \"kill -INT \\$PPID; exec sleep 1000\"; "
                        "exit 7'\n")
            typist.expect("GRANTED")
            typist.expect("% ")
            typist.type("echo one=$?\n")
            typist.expect("one=7")
            typist.expect("% ")
            # Nobody could give it to one in the background that no shell knows of.
            typist.type(f"({tenure} hold k -- sh -c 'cat </dev/tty; echo en''ded' &)\n")
            typist.expect("GRANTED")
            typist.type(f"{tenure} hold k -- echo ne''xt\n")
            typist.expect("next")
            typist.expect("% ")
            # Behind a pipe the terminal is the reader's.
            typist.type(f"{tenure} hold k -- sh -c 'echo tw''o; exec sleep 1000' | "
                        "sh -c 'head -1; read -r x </dev/tty; echo got-$x'\n")
            typist.expect("two")
            typist.type("three\n")
            typist.expect("got-three")
            typist.type("\x03")
            typist.expect("% ")
            typist.type("echo codes=${PIPESTATUS[*]}\n")
            typist.expect("codes=130")
    return "in the foreground and back"
