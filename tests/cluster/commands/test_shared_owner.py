"""Commands that wait for one key under one owner name take turns, and spare each other's lease."""
import contextlib
import os
import select
import signal
import socket
import subprocess
import threading
import types
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import Cluster, check, wait_until
from held_commands import WAITS, Held, Queues, leave, run
from node_reports import metric

SAME = ("--owner", "same")


@contextlib.contextmanager
def one_node(**options):
    with Cluster(1, **options) as cluster, contextlib.ExitStack() as stack:
        yield Queues(cluster, cluster.nodes[0], stack)


def await_waiters(queues, count):
    wait_until(lambda: metric(queues.node, "waiting") == count, f"{count} calls wait at the node")


def let_ask(held, seconds=0.5):
    """Gives a process the time for several attempts. It must go on waiting."""
    with contextlib.suppress(subprocess.TimeoutExpired):
        check(False, f"it has exited with {held.process.wait(seconds)}")
    check(not select.select([held.process.stdout], [], [], 0)[0], "it has got the key")


def expect_lease(queues, token):
    lease = queues.describe("k")["lease"]
    check(lease and lease["token"] == token, f"the lease {token} has become {lease}")


def finish_hold(queues, held):
    said = held.line().split()
    check(said[:1] == ["in"], "the command did not run")
    expect_lease(queues, int(said[1]))
    leave(held)


def in_turn(*commands):
    """Yields each command when it has printed something."""
    left = {command.process.stdout: command for command in commands}
    while left:
        ready = select.select(list(left), [], [], 20)[0]
        check(ready, "nobody got the key")
        yield left.pop(ready[0])


def start_step(queues, verb, *arguments):
    """Starts a command as a step of a script under a `hold` that has generated the owner `same`."""
    inherited = {"TENURE_OWNER": "same", "TENURE_OWNER_GENERATED": "same"}
    return queues.stack.enter_context(
        Held(queues.cluster, queues.node, *arguments, verb=verb, environment=inherited))


def finish_claim(queues, claim):
    said = claim.line()
    check(claim.process.wait(20) == 0 and "held_before" not in said, said)
    expect_lease(queues, int(said.split("token=")[1].split()[0]))
    queues.cli("release", "k", *SAME)


@pytest.mark.quick
@pytest.mark.slow
def case_teardown_beside_namesake():
    """A waiting hold and a teardown or elect of its owner run in turn, whichever came first."""
    with one_node() as queues:
        same = ("k", *SAME, "--wait", "20s", *WAITS)
        for verbs in (("hold", "teardown"), ("teardown", "hold"), ("hold", "elect"),
                      ("elect", "hold")):
            holder = queues.enter("k")
            first = queues.start(*same, verb=verbs[0])
            await_waiters(queues, 1)
            second = queues.start(*same, verb=verbs[1])
            check(second.process.stderr.readline(), "no refusal")
            leave(holder)
            for held in in_turn(first, second):
                finish_hold(queues, held)
            queues.check_empty("k")


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize("verb", ["claim", "acquire"])
def case_steps_claim_and_hold(verb):
    """Two steps of one script wait for a key, and neither replaces the other's lease."""
    with one_node() as queues:
        sibling, rival = queues.enter("k", *SAME), queues.queue("k")
        claim = start_step(queues, verb, "k", "--ttl", "1h", "--wait", "50s")
        let_ask(claim)
        leave(sibling)
        check(rival.line().startswith("in "), "the rival did not run")
        await_waiters(queues, 1)
        held = start_step(queues, "hold", "k", *WAITS)
        let_ask(held)
        leave(rival)
        for step in in_turn(claim, held):
            (finish_hold if step is held else finish_claim)(queues, step)


@pytest.mark.quick
@pytest.mark.slow
def case_namesakes_in_order():
    """Commands that wait for their own owner's lease get the key in order of arrival."""
    with one_node() as queues:
        line = [queues.enter("k", *SAME)]
        for verb, *options in ("hold",), ("hold", "--fair"), ("elect",), ("hold",):
            line.append(queues.start("k", *SAME, *options, *WAITS, verb=verb))
            await_waiters(queues, len(line) - 1)
        leave(line[0])
        for held, first in zip(line[1:], in_turn(*line[1:])):
            check(held is first, f"number {line.index(held)} was overtaken")
            finish_hold(queues, held)
        queues.check_empty("k")


@pytest.mark.quick
@pytest.mark.slow
def case_interrupt_spares_namesakes_place():
    with one_node() as queues:
        holder, first, rival = queues.enter("k"), queues.queue("k", *SAME), queues.queue("k")
        second = queues.start("k", *SAME, *WAITS)
        await_waiters(queues, 3)
        second.process.terminate()
        second.process.wait(20)
        leave(holder)
        check(next(in_turn(first, rival)) is first, "it has lost its place")


def case_steps_acquire_in_turn():
    """Four steps of one script wait for a key, and each gets it."""
    with one_node() as queues:
        holder = queues.enter("k")
        steps = [start_step(queues, "acquire", "k", "--wait", "50s") for _ in range(4)]
        await_waiters(queues, 4)
        leave(holder)
        for step in in_turn(*steps):
            finish_claim(queues, step)


@pytest.mark.silence
@pytest.mark.parametrize("verb", ["claim", "acquire"])
def case_step_outwaits_paused_node(verb):
    """The pause is longer than the default deadline of a call."""
    with one_node() as queues:
        queues.node.pause()
        claim = start_step(queues, verb, "k", "--wait", "30s")
        let_ask(claim, 7)
        queues.node.resume()
        finish_claim(queues, claim)


def case_hold_beside_library_namesake():
    """A library is granted the key first, for longer than the hold's TTL."""
    with one_node() as queues, queues.node.api() as api, ThreadPoolExecutor(1) as thread:
        holder = queues.enter("k")
        claim = thread.submit(api.claim, "k", owner="same", ttl_ms=60_000, wait_ms=4000)
        await_waiters(queues, 1)
        held = queues.queue("k", *SAME, "--ttl", "1s")
        leave(holder)
        check(claim.result()["outcome"] == "GRANTED", claim.result())
        let_ask(held, 1.5)
        expect_lease(queues, claim.result()["token"])
        queues.cli("release", "k", *SAME)
        finish_hold(queues, held)


def case_try_beside_paused_namesake():
    """A try leaves a free key alone if a namesake is in its queue."""
    with one_node() as queues:
        holder, _ = queues.enter("k"), queues.enter("a")
        queues.queue("k", "--permit", "a=exclusive")
        queues.queue("k", *SAME).process.send_signal(signal.SIGSTOP)
        leave(holder)
        ended = run(queues.cluster, queues.node, "k", *SAME, "--wait", "0s", "--", "echo", "ran")
        check(ended[:2] == (121, "") and "same owner name" in ended[2], f"the try gave {ended}")


def case_paused_namesake():
    """The node grants a paused waiter the key, and its namesake waits until that lease expires."""
    with one_node() as queues:
        same = (*SAME, "--ttl", "2s")
        holder = queues.enter("k")
        queues.queue("k", *same).process.send_signal(signal.SIGSTOP)
        second = queues.start("k", *same, *WAITS)
        let_ask(second)
        leave(holder)
        finish_hold(queues, second)


def case_remote_namesake_returns_from_pause():
    with one_node(with_api=True) as local:
        remote = types.SimpleNamespace(socket_path=local.cluster.url())
        queues = Queues(local.cluster, remote, local.stack)
        holder, paused = queues.enter("k"), queues.queue("k", *SAME, "--ttl", "3s")
        paused.process.send_signal(signal.SIGSTOP)
        wait_until(lambda: queues.describe("k")["waiting"] == 0, "its ticket expires")
        leave(holder)
        namesake = queues.enter("k", *SAME)
        token = queues.describe("k")["lease"]["token"]
        paused.process.send_signal(signal.SIGCONT)
        let_ask(paused, 1)
        expect_lease(queues, token)
        leave(namesake)
        finish_hold(queues, paused)


def relay(listener, path, drops_grant):
    """Relays connections to the socket `path`. If `drops_grant` is set, the next grant clears it,
    and closes its connection instead of arriving. Ends when the listener is shut down."""
    others = {}
    with contextlib.ExitStack() as stack, contextlib.suppress(OSError):
        while True:
            ready = select.select([listener, *others], [], [])[0][0]
            if ready is listener:
                near = stack.enter_context(listener.accept()[0])
                far = stack.enter_context(socket.socket(socket.AF_UNIX))
                far.connect(path)
                others |= {near: far, far: near}
                continue
            data = ready.recv(1 << 16)
            if b"GRANTED" in data and drops_grant.is_set():
                drops_grant.clear()
            elif data:
                others[ready].sendall(data)
                continue
            other = others.pop(ready)
            del others[other]
            ready.close()
            other.close()


def case_named_hold_loses_its_grant():
    """The lost grant looks like a namesake's lease, so the hold waits until it has expired."""
    with one_node() as queues:
        path, drops_grant = os.path.join(queues.cluster.folder, "relay.sock"), threading.Event()
        listener = queues.stack.enter_context(socket.create_server(path, family=socket.AF_UNIX))
        queues.stack.callback(listener.shutdown, socket.SHUT_RDWR)
        threading.Thread(target=relay, args=(listener, queues.node.socket_path, drops_grant),
                         daemon=True).start()
        holder = queues.enter("k")
        held = queues.stack.enter_context(Held(
            queues.cluster, types.SimpleNamespace(socket_path=path), "k", *SAME, "--ttl", "2s",
            *WAITS))
        await_waiters(queues, 1)
        drops_grant.set()
        leave(holder)
        finish_hold(queues, held)
        check(not drops_grant.is_set(), "no grant was lost")
