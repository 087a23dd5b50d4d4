"""node/examples/gateway keeps the promises of docs/gateways.md.

ctest runs the cases `c_gateway_*` under the thread sanitizer too.
"""
import contextlib
import os
import pathlib
import re
import select
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator

import pytest

from c_gateways import HANG_S, Fleet, answer, children, finish, send, workplace
from console import ROOT
from harness import Skip, check, wait_until
from node_start import unshare

pytestmark = [pytest.mark.quick, pytest.mark.slow, pytest.mark.timeout(180)]

IDLE_MS = 1000
NEVER_MS = 3_600_000
GRACE_S = 5
BAD_REQUESTS = (b"\n", b"alice\n", b"alice \n", b"alice soon\n", b"alice 1 2\n", b"alice -1\n",
                b"alice 30001\n", b"alice " + 30 * b"9" + b"\n", b" 1\n", b"Alice 1\n",
                b"../alice 1\n", b"a/b 1\n", 33 * b"a" + b" 1\n", b"\0\xff 1\n", 4096 * b"a", b"")


def is_running(turn: socket.socket) -> bool:
    return not select.select([turn], [], [], 0)[0]


@contextlib.contextmanager
def slow_stop(sandbox: pathlib.Path, delay_s: float) -> Iterator[None]:
    """Relays the requests to a sandbox that runs, and holds each stop back for that long."""
    def relay_requests() -> None:
        with contextlib.suppress(OSError):  # the relay or the sandbox has ended
            while True:
                with relay.accept()[0] as caller:
                    request = caller.recv(256)
                    time.sleep(delay_s if request.startswith(b"stop") else 0)
                    caller.sendall(answer(send(hidden, request)).encode())

    hidden = (sandbox / "socket").rename(sandbox / "hidden")
    with socket.socket(socket.AF_UNIX) as relay:
        relay.bind(str(sandbox / "socket"))
        relay.listen()
        thread = threading.Thread(target=relay_requests)
        thread.start()
        try:
            yield
        finally:
            relay.shutdown(socket.SHUT_RDWR)
            thread.join()


def case_c_gateway_requests() -> None:
    """Bad requests start nothing. Simultaneous first turns on all gateways get one sandbox."""
    with workplace() as directory:
        fleet = Fleet(directory, NEVER_MS, NEVER_MS, NEVER_MS)
        first = fleet.gateways[0]
        for request in BAD_REQUESTS:
            said = answer(send(first.turns, request))
            check(said.startswith("error: send a name"), f"{request!r} is answered with {said!r}")
        check(not os.listdir(fleet.sandboxes), "a bad request has started a sandbox")

        (fleet.sandboxes / "notes").touch()  # no sandbox, so the full stop must pass it by
        said = answer(first.begin("notes"))
        check(said == "error: cannot start the sandbox: cannot lock sandboxes/notes: "
              "Not a directory\n", f"a start that fails is answered with {said!r}")
        first.begin("impatient", 100).close()
        fleet.wait_for("impatient", "end")
        for name in ("alice", "0_-", 32 * "z"):
            turns = [gateway.begin(name, 20) for gateway in 20 * fleet.gateways]
            incarnations = {finish(turn) for turn in turns}
            check(len(incarnations) == 1, f"{name} has the sandboxes {incarnations}")
        pids = [pid for one in fleet.gateways for pid in children(one.process.pid)]
        check(pids, "no gateway has started a sandbox")
        for pid in pids:
            variables = pathlib.Path(f"/proc/{pid}/environ").read_bytes()
            check(b"TENURE_BUILD" not in variables, "a sandbox has the gateway's environment")
        fleet.stop_all()


def case_c_gateway_long_turn() -> None:
    """A turn outlasts the idle time of the gateway that has taken its sandbox meanwhile."""
    with workplace() as directory:
        fleet = Fleet(directory, IDLE_MS, IDLE_MS, IDLE_MS)
        first, second, third = fleet.gateways
        # The first turn outlasts the TTL too. The second is for a machine that is too slow for it.
        for name, work_ms in (("alice", 6000), ("bob", 30000)):
            turn = first.begin(name, work_ms)
            fleet.wait_for(name, "begin")
            taken = second.turn(name)
            # The reaper goes by name, so it has begun on the older sandbox when it stops this one.
            second.turn(f"{name}-witness")
            fleet.wait_for(f"{name}-witness", "stop")
            was_in_time = is_running(turn)
            incarnation = finish(turn)
            if was_in_time:
                break
        else:
            raise Skip("the machine is too busy to reap during a turn")
        check(taken == incarnation, "the second gateway has started another sandbox")

        fleet.wait_for(name, "stop")
        verbs = [verb for verb in fleet.verbs(name) if verb != "begin"]  # a slow start repeats that
        check(verbs == ["end", "end", "stop"], f"{name} has logged {verbs}")
        check(third.turn(name) != incarnation, "a turn has got the sandbox that was stopped")
        fleet.stop_all()


def case_c_gateway_adoption() -> None:
    """The sandbox of a killed gateway is adopted after the grace, and stopped when it is idle."""
    with workplace() as directory:
        fleet = Fleet(directory, NEVER_MS, IDLE_MS, IDLE_MS)
        first, second, _ = fleet.gateways
        first.turn("alice")
        owned_s = time.monotonic()
        owned = wait_until(lambda: second.leases("owner/"), "alice has an owner")
        first.process.kill()
        first.process.wait()

        def is_adopted() -> bool:
            nonlocal owned_s
            asked_s = time.monotonic()
            leases = second.leases("owner/")
            if leases == owned:
                owned_s = asked_s
            return bool(leases and leases != owned) or "stop" in fleet.verbs("alice")
        wait_until(is_adopted, "alice is adopted", HANG_S, 0.1)
        orphaned_s = time.monotonic() - owned_s
        check(orphaned_s > 0.99 * GRACE_S, f"alice was an orphan for only {orphaned_s:.1f} s")
        fleet.wait_for("alice", "stop")
        fleet.stop_all()


@pytest.mark.silence
def case_c_gateway_late_stop() -> None:
    """A reaper freezes beyond its marker's TTL, and its stop arrives during a newer turn."""
    with workplace() as directory, socket.socket(socket.AF_UNIX) as relay:
        fleet = Fleet(directory, IDLE_MS, NEVER_MS, NEVER_MS)
        first, second, _ = fleet.gateways
        incarnation = second.turn("alice")
        public = fleet.sandboxes / "alice/socket"
        hidden = public.rename(directory / "hidden")
        relay.settimeout(HANG_S)
        relay.bind(str(public))
        relay.listen()
        turn = first.begin("alice")
        while True:
            caller, _ = relay.accept()
            if (request := caller.recv(256)).startswith(b"stop"):
                break
            with caller:
                caller.sendall(answer(send(hidden, request)).encode())
        first.process.send_signal(signal.SIGSTOP)
        hidden.rename(public)
        finish(turn)
        wait_until(lambda: second.leases("sandbox/") == {}, "the marker ends", HANG_S, 0.1)

        begun = fleet.verbs("alice").count("begin")
        turn = second.begin("alice", 2000)
        fleet.wait_for("alice", "begin", begun + 1)
        with caller:
            said = answer(send(public, request))
        first.process.send_signal(signal.SIGCONT)
        check(said.startswith("refused"), f"the late stop is answered with {said!r}")
        check(finish(turn) == incarnation, "the newer turn has another sandbox")
        fleet.wait_serving()
        check(second.turn("alice") == incarnation, "the reaper has stopped alice after its freeze")
        fleet.stop_all()


def case_c_gateway_rollout() -> None:
    """A rollout keeps the gateways' 1, 1 and 8 sandboxes, and a full stop leaves none."""
    with workplace() as directory:
        fleet = Fleet(directory, NEVER_MS, NEVER_MS, NEVER_MS)

        def use_all() -> list[int]:
            return [fleet.gateways[min(n, 2)].turn(f"box-{n}") for n in range(10)]
        before = use_all()
        for gateway in fleet.gateways:
            fleet.stop(gateway)
            gateway.start()
            fleet.wait_serving()
        check(use_all() == before, "a rollout has replaced sandboxes")
        fleet.stop_all()


def case_c_gateway_drain() -> None:
    """In a full stop, the idle gateways keep the quorum for one that has a turn to finish."""
    with workplace() as directory:
        fleet = Fleet(directory, NEVER_MS, NEVER_MS, NEVER_MS)
        fleet.gateways[0].turn("warm")
        turn = fleet.gateways[2].begin("busy", 4000)  # longer than nodes stay without being asked
        fleet.wait_for("busy", "begin")
        fleet.stop_all()
        finish(turn)


def case_c_gateway_slow_stops() -> None:
    """A full stop leaves none of 100 sandboxes, though their stops add up to 50 s."""
    with workplace() as directory, contextlib.ExitStack() as relays:
        fleet = Fleet(directory, NEVER_MS, NEVER_MS, NEVER_MS)
        for n in range(100):
            fleet.gateways[n % 3].turn(f"box-{n}")
            relays.enter_context(slow_stop(fleet.sandboxes / f"box-{n}", 0.5))
        turn = fleet.gateways[2].begin("box-0", 4000)  # so the others leave all stops to this one
        fleet.wait_for("box-0", "begin", 2)
        fleet.stop_all()
        finish(turn)


def case_c_gateway_bad_arguments() -> None:
    """Each message names what is wrong."""
    program = f"{os.environ['TENURE_BUILD']}/example_gateway"
    with workplace() as directory:
        for arguments, cause in (
                ([], "usage: "),
                ([96 * "d", ".", "1"], "DIRECTORY must have 1 to 95 bytes"),
                ([".", 68 * "s", "1"], "SANDBOXES must have at most 67 bytes"),
                ([".", "missing", "1"], "missing: No such file or directory"),
                ([".", ".", "0"], 'IDLE_MS must be a positive number, not "0"'),
                ([".", ".", "-1"], 'IDLE_MS must be a positive number, not "-1"'),
                ([".", ".", "1", "--no-such-option"], "no-such-option")):
            done = subprocess.run([program, *arguments], cwd=directory, capture_output=True,
                                  text=True, timeout=HANG_S, check=False)
            check(done.returncode == 1 and cause in done.stderr, f"{arguments}: {done}")


def block_of(page: str, heading: str, language: str) -> str:
    """Returns the first block of that language under a heading of the manual."""
    text = pathlib.Path(ROOT, "docs", page).read_text("utf-8")
    return re.search(rf"^## {heading}$.*?^```{language}\n(.*?)^```", text, re.M | re.S)[1]


def run_on_installed_files(directory: pathlib.Path, commands: str) -> str:
    """Returns the commands' output. They get a network of their own, for their fixed ports."""
    build = pathlib.Path(os.environ["TENURE_BUILD"])
    # A library with a sanitizer needs that of the same compiler in the program too.
    cache = dict(re.findall(r"(?m)^(\w+):\w+=(.*)", (build / "CMakeCache.txt").read_text()))
    prefix = unshare("--net")
    for component in ("libtenure", "libtenure-node"):
        subprocess.run(["cmake", "--install", build, "--prefix", directory / "usr",
                        "--component", component], check=True, stdout=subprocess.DEVNULL)
    [library] = directory.rglob("libtenure-node.so")
    script = f"""ip link set lo up
        cc() {{ command {cache["CMAKE_C_COMPILER"]} {cache["CMAKE_C_FLAGS"]} "$@"; }}
        {commands}"""
    with open(directory / "said", "wb") as out, open(directory / "log", "wb") as log:
        subprocess.run([*prefix, "sh", "-ec", script], cwd=directory, stdin=subprocess.DEVNULL,
                       stdout=out, stderr=log, timeout=2 * HANG_S, check=True, env={
                           **os.environ, "PATH": f"{build}:{os.environ['PATH']}",
                           "PKG_CONFIG_PATH": f"{library.parent}/pkgconfig",
                           "LD_LIBRARY_PATH": str(library.parent)})
    return (directory / "said").read_text()


def case_manual_gateway_in_c() -> None:
    copy = "mkdir empty; cd empty; cp ../usr/share/doc/tenure/examples/gateway/* .\n"
    block = block_of("gateways.md", "A gateway in C", "sh")
    with workplace() as directory:
        said = run_on_installed_files(directory, copy + block)
        check(re.fullmatch(r"turn \d+ in sandbox (\d+): done\n(turn \d+ in sandbox \1: done\n){2}"
                           r"\1 stop \d+\n", said), f"the block prints {said!r}")
        wait_until(lambda: not children(), "the sandbox's process ends", HANG_S, 0.1)


def case_manual_embedded_node() -> None:
    """The threads of three servers print under one lock, so their tokens come in order."""
    section = "c.md", "Operating an embedded node"
    with workplace() as directory:
        (directory / "server.c").write_text(block_of(*section, "c"))
        said = run_on_installed_files(directory, block_of(*section, "sh"))
        tokens = [int(token) for token in re.findall(r"working with fencing token (\d+)", said)]
        check(len(tokens) > 12 and tokens == sorted(set(tokens)), f"the block prints {said!r}")
