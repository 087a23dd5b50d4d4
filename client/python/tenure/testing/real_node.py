"""A real ``tenured`` for tests: a cluster of one node in a temporary folder."""

from __future__ import annotations

import os
import shutil
import subprocess
import sysconfig
import tempfile
import time
from collections.abc import Sequence
from types import TracebackType

from tenure.client import Client
from tenure.errors import UnavailableError

_START_S = 60.0  # a first start syncs its disk several times, on a machine that may be busy
_STOP_S = 10.0
_LOG_LINES = 10

# Kills the node $0 and removes the folder $1 when its input closes, as it does however this process
# ends. PR_SET_PDEATHSIG would end the node with the thread that has started it.
_WATCHER = 'read -r _; kill -KILL "$0"; command -p rm -rf "$1"'


class RealNode:
    """Starts ``tenured`` on a socket of its own and a free port of loopback::

        @pytest.fixture(scope="session")
        def node():
            if not RealNode.is_installed():
                pytest.skip("tenured is not installed")
            with RealNode() as node:
                yield node

    Args:
        program: the path of ``tenured``; None: it is looked for on PATH, then where pip puts
            the programs of the wheel ``tenure-bin``, then in the sbin folders.
        options: more command-line options for it.
    """

    def __init__(
        self, program: str | os.PathLike[str] | None = None, *, options: Sequence[str] = ()
    ) -> None:
        found = _find("tenured" if program is None else os.fspath(program))
        if found is None:
            raise FileNotFoundError(
                f"cannot find the program {program or 'tenured'}; install Tenure, pass the path of "
                "tenured to RealNode, or use MemoryNode"
            )
        self._folder = tempfile.TemporaryDirectory(prefix="tenure-")
        self.socket_path = os.path.join(self._folder.name, "api.sock")
        self.log_path = os.path.join(self._folder.name, "log")
        data = os.path.join(self._folder.name, "data")
        self._command = [found, "--data", data, "--socket", self.socket_path]
        self._command += ["--listen", "127.0.0.1:0", "--voters", "1", "--reserve", "1MiB", *options]
        self._process: subprocess.Popen[bytes] | None = None
        self._watcher: subprocess.Popen[bytes] | None = None
        self._is_initialised = False

    @staticmethod
    def is_installed() -> bool:
        """Would ``RealNode()`` find ``tenured``?"""
        return _find("tenured") is not None

    def __enter__(self) -> RealNode:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def start(self) -> None:
        """Returns when the node serves; after ``stop`` it has its leases again. Raises RuntimeError
        with the end of its log if it does not start. Harmless if it runs."""
        if self._process is not None:
            return
        with open(self.log_path, "ab") as log:
            process = self._process = subprocess.Popen(
                self._command, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
            self._watcher = subprocess.Popen(
                ["/bin/sh", "-c", _WATCHER, str(process.pid), self._folder.name],
                stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True,
            )
        end_s = time.monotonic() + _START_S
        with Client(self.socket_path, namespace="default") as client:
            while not self._is_ready(client):
                if process.poll() is not None:
                    raise self._failure(f"exited with code {process.returncode}")
                if time.monotonic() > end_s:
                    raise self._failure(f"was not ready within {_START_S:.0f} s")
                time.sleep(0.01)

    def stop(self) -> None:
        """Shuts the node down and keeps its data. Harmless if it does not run."""
        process, self._process = self._process, None
        if process is None:
            return
        process.terminate()
        if self._watcher is not None:
            with self._watcher:
                self._watcher.kill()
        try:
            process.wait(_STOP_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()

    def close(self) -> None:
        """Stops the node and removes its folder; leaving the ``with`` block does."""
        self.stop()
        self._folder.cleanup()

    def _is_ready(self, client: Client) -> bool:
        if not os.path.exists(self.socket_path):
            return False
        try:
            if not self._is_initialised:
                client.cluster_init(voters=1, deadline_ms=int(_START_S * 1000) // 2)
                self._is_initialised = True
            return client.status().values["ready"] is True
        except UnavailableError:
            return False

    def _failure(self, what: str) -> RuntimeError:
        self.stop()
        with open(self.log_path, encoding="utf-8", errors="replace") as log:
            tail = "".join(log.readlines()[-_LOG_LINES:])
        return RuntimeError(f"{self._command[0]} {what}; its log ends with:\n{tail}")


def _find(program: str) -> str | None:
    """pip's folders are not on PATH in an environment that nobody has activated."""
    folders = (sysconfig.get_path("scripts"), sysconfig.get_path("scripts", "posix_user"),
               "/usr/local/sbin", "/usr/sbin")
    return shutil.which(program) or shutil.which(program, path=os.pathsep.join(folders))
