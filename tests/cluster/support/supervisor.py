"""A supervisor that restarts whatever exits, as Kubernetes and `restart: always` do."""
import contextlib
import threading

from api import ApiError
from harness import check, wait_until

STOPPED = 3


class Supervisor(contextlib.AbstractContextManager):
    """Runs one node, and kills it at the end. A client asks each restarted process for a key."""

    def __init__(self, node):
        self.node, self.exit_codes, self.grants = node, [], []
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def __exit__(self, *_):
        self._is_over.set()
        self._thread.join()
        if self.node.process:
            self.node.kill()

    def await_stop(self):
        wait_until(lambda: self.exit_codes, f"node {self.node.number} stops", 40)

    def expect_stays_stopped(self, restarts=8):
        self.await_stop()
        wanted = len(self.exit_codes) + restarts
        wait_until(lambda: self.grants or len(self.exit_codes) >= wanted,
                   f"node {self.node.number} refuses {restarts} starts")
        check(not self.grants, f"node {self.node.number} has granted again: {self.grants}")
        check(set(self.exit_codes) == {STOPPED}, f"it has exited with {self.exit_codes}")

    def _run(self):
        node = self.node
        while not self._is_over.wait(0.01):
            if node.process is None:
                node.start()
            elif node.process.poll() is not None:
                self.exit_codes.append(node.process.returncode)
                node.process = None
                self._is_over.wait(0.1)
            elif self.exit_codes:
                with contextlib.suppress(ApiError, OSError), node.api() as api:
                    self.grants.append(api.take("probe", owner="probe", ttl_ms=1000,
                                                deadline_ms=500))
