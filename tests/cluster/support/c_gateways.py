"""Three copies of node/examples/gateway on loopback, and the processes that they leave."""
import contextlib
import ctypes
import os
import pathlib
import re
import secrets
import signal
import socket
import subprocess
from collections.abc import Iterator

from harness import Endpoint, check, free_port, wait_until
from manual_pages import temporary_folder

HANG_S = 60
PR_SET_CHILD_SUBREAPER = 36
REPORT = re.compile(r"Sanitizer|runtime error:")


def children(pid: int = 0) -> list[int]:
    """The living children of a process. This one gets the sandboxes whose gateway is gone."""
    found = []
    for path in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            state, parent = (path / "stat").read_bytes().rpartition(b")")[2].split()[:2]
            if int(parent) == (pid or os.getpid()) and state != b"Z":
                found.append(int(path.name))
    return found


@contextlib.contextmanager
def workplace() -> Iterator[pathlib.Path]:
    """A directory. No process that the block starts outlives it, even one in a session of its own.

    A sanitizer's report in a file named `log` fails the block.
    """
    def kill_children() -> bool:
        """A gateway looks dead before its threads have ended and handed its sandboxes over."""
        for pid in children():
            os.kill(pid, signal.SIGKILL)
        try:
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        except ChildProcessError:
            return True
        return False

    check(ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1) == 0, "cannot adopt orphans")
    with temporary_folder() as name:
        try:
            yield pathlib.Path(name)
        finally:
            wait_until(kill_children, "the processes end", HANG_S)
            logs = "".join(f"--- {path.relative_to(name)}\n{path.read_text(errors='replace')}"
                           for path in sorted(pathlib.Path(name).rglob("log")) if path.is_file())
            print(logs)
        check(not REPORT.search(logs), "a sanitizer has reported: see the logs")


def send(path: pathlib.Path, request: bytes) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    connection.settimeout(HANG_S)
    connection.connect(str(path))
    connection.sendall(request)
    return connection


def answer(connection: socket.socket) -> str:
    with connection, connection.makefile() as lines:
        return lines.readline()


def finish(turn: socket.socket) -> int:
    """Waits for a turn, which must succeed under protection. Returns the sandbox's incarnation."""
    said = answer(turn)
    done = re.fullmatch(r"turn \d+ in sandbox (\d+): done\n", said)
    check(done, f"a turn is answered with {said!r}")
    return int(done[1])


class Gateway(Endpoint):
    """One process. Its node answers at `socket_path`."""

    def __init__(self, directory: pathlib.Path, idle_ms: int, options: list[str]) -> None:
        directory.mkdir()
        self.directory = directory
        self.socket_path = str(directory / "tenure.sock")
        self.turns = directory / "turns.sock"
        self.command = [f"{os.environ['TENURE_BUILD']}/example_gateway", directory.name,
                        "sandboxes", str(idle_ms), *options]
        self.start()

    def start(self) -> None:
        self.turns.unlink(missing_ok=True)
        with open(self.directory / "log", "ab") as log:
            self.process = subprocess.Popen(self.command, cwd=self.directory.parent,
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def begin(self, name: str, work_ms: int = 0) -> socket.socket:
        return send(self.turns, f"{name} {work_ms}\n".encode())

    def turn(self, name: str) -> int:
        return finish(self.begin(name))

    def leases(self, prefix: str) -> dict[str, str] | None:
        """The owner of each key, or None while the cluster does not answer."""
        with self.api(HANG_S) as api:
            reply = api.call("list", prefix=prefix)
        return None if reply.error else {
            lease["key"]: lease["owner"] for lease in reply.result["leases"]}


class Fleet:
    """Gateways with these idle times, which serve when the constructor returns."""

    def __init__(self, directory: pathlib.Path, *idle_ms: int) -> None:
        self.sandboxes = directory / "sandboxes"
        self.sandboxes.mkdir()
        (directory / "secret").touch(0o600)
        (directory / "secret").write_text(secrets.token_hex(32))
        addresses = [f"127.0.0.1:{free_port()}" for _ in idle_ms]
        shared = ["--join", ",".join(addresses), "--bootstrap-expect", str(len(addresses)),
                  "--bootstrap-secret-file", "secret"]
        self.gateways = [Gateway(directory / f"gateway-{n}", ms, ["--advertise", address, *shared])
                         for n, (ms, address) in enumerate(zip(idle_ms, addresses), 1)]
        self.wait_serving()

    def wait_serving(self) -> None:
        def serves(gateway: Gateway) -> bool:
            check(gateway.process.poll() is None, f"{gateway.directory.name} has exited")
            return (gateway.turns.exists() and (gateway.status() or {}).get("role") == "voter"
                    and len(gateway.leases("gateway/") or {}) == len(self.gateways))
        wait_until(lambda: all(map(serves, self.gateways)), "all serve and vote", HANG_S, 0.1)

    def verbs(self, name: str) -> list[str]:
        """What the sandboxes of that name have done, by their own log."""
        path = self.sandboxes / name / "log"
        return re.findall(r"^\d+ (\w+) \d+$", path.read_text(), re.M) if path.exists() else []

    def wait_for(self, name: str, verb: str, count: int = 1) -> None:
        wait_until(lambda: self.verbs(name).count(verb) >= count,
                   f"{name} logs `{verb}` {count} times", HANG_S, 0.05)

    def stop(self, *gateways: Gateway) -> None:
        for gateway in gateways:
            gateway.process.terminate()
        codes = [gateway.process.wait(HANG_S) for gateway in gateways]
        check(not any(codes), f"the exit codes after SIGTERM are {codes}")

    def stop_all(self) -> None:
        """Signals the gateways that run together. No sandbox may be left."""
        self.stop(*(gateway for gateway in self.gateways if gateway.process.poll() is None))
        left = [path.name for path in self.sandboxes.iterdir()
                if path.is_dir() and self.verbs(path.name)[-1:] != ["stop"]]
        check(not left, f"a full stop leaves {sorted(left)}")
        wait_until(lambda: not children(), "the sandboxes' processes end", HANG_S, 0.1)
