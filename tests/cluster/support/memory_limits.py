"""Nodes with a memory limit each, as in containers.

A node runs in a cgroup of its own, without swap, and the kernel enforces the limit. Where no cgroup
can be made, the node gets the option `memory`, and its anonymous memory must stay below that.
Under a sanitizer it gets only the option, because its real memory then says nothing.
"""
import contextlib
import os
import pathlib
import threading
from collections.abc import Iterator

from harness import Cluster, Node, TestFailure, check
from node_process import memory_kib

MIB = 1 << 20
SAMPLE_PAUSE_S = 0.02


class MemoryExceeded(TestFailure):
    """A node has taken more than its limit."""


def is_sanitized(program: str) -> bool:
    code = pathlib.Path(program).read_bytes()
    return b"__asan_init" in code or b"__tsan_init" in code


class Cgroup:
    """A new memory cgroup of version 1 or 2. Raises OSError if the machine allows none."""

    def __init__(self, name: str, limit_mib: int) -> None:
        lines = pathlib.Path("/proc/self/cgroup").read_text(encoding="utf-8").splitlines()
        paths = {controller: path for _, names, path in (line.split(":", 2) for line in lines)
                 for controller in names.split(",")}
        limit = limit_mib * MIB
        if "memory" in paths:
            home = pathlib.Path(f"/sys/fs/cgroup/memory{paths['memory']}")
            settings = {"memory.limit_in_bytes": limit, "memory.swappiness": 0}
            swap_name, swap_limit = "memory.memsw.limit_in_bytes", limit
            self.events_name = "memory.oom_control"
        else:
            # Only the root can have both processes and children with limits.
            home = pathlib.Path("/sys/fs/cgroup")
            settings = {"memory.max": limit}
            swap_name, swap_limit = "memory.swap.max", 0
            self.events_name = "memory.events"
        self.path = home / name
        self.path.mkdir()
        try:
            if (self.path / swap_name).exists():
                settings[swap_name] = swap_limit
            for file, value in settings.items():
                with open(self.path / file, "r+", encoding="ascii") as setting:
                    setting.write(str(value))
        except OSError:
            self.remove()
            raise

    def command_prefix(self) -> list[str]:
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.path / "cgroup.procs")]

    def count_kills(self) -> int:
        lines = (self.path / self.events_name).read_text(encoding="ascii").splitlines()
        return int(dict(line.split() for line in lines)["oom_kill"])

    def remove(self) -> None:
        self.path.rmdir()


class MemoryLimit:
    """The limit of one node, across its restarts. Make it before the node starts."""

    def __init__(self, node: Node, limit_mib: int) -> None:
        self.node = node
        self.limit_mib = limit_mib
        self.peak_mib = 0
        self.cgroup = None
        self.is_sanitized = is_sanitized(node.cluster.program(node.program))
        if not self.is_sanitized:
            with contextlib.suppress(OSError):
                self.cgroup = Cgroup(f"tenure-test-{os.getpid()}-{node.port}", limit_mib)
        if self.cgroup:
            node.prefix = self.cgroup.command_prefix()
        else:
            node.options += ["--memory", f"{limit_mib}MiB"]

    def sample(self) -> None:
        # The node may be down, or may end at any moment.
        with contextlib.suppress(AttributeError, OSError, StopIteration):
            self.peak_mib = max(self.peak_mib, memory_kib(self.node, "RssAnon:") // 1024)

    def check_kept(self) -> None:
        name = f"node {self.node.number}"
        if self.cgroup and self.cgroup.count_kills():
            raise MemoryExceeded(f"{name} was killed for its memory")
        if not self.cgroup and not self.is_sanitized and self.peak_mib >= self.limit_mib:
            raise MemoryExceeded(f"{name} took {self.peak_mib} MiB")
        process = self.node.process
        check(process is None or process.poll() is None, f"{name} has ended by itself")


class LimitedCluster(Cluster):
    """Voters with the same memory limit. `limited_cluster` makes and starts them."""

    def __init__(self, limit_mib: int, count: int = 3, with_api: bool = False) -> None:
        super().__init__(count, ready=False, with_api=with_api)
        self.limits = [MemoryLimit(node, limit_mib) for node in self.nodes]

    def check_limits(self) -> None:
        for limit in self.limits:
            limit.check_kept()

    def describe_peaks(self) -> str:
        peaks = ", ".join(str(limit.peak_mib) for limit in self.limits)
        means = "cgroups" if self.limits[0].cgroup else "the option `memory`"
        return f"peaks of {peaks} MiB under {self.limits[0].limit_mib} MiB, with {means}"


@contextlib.contextmanager
def limited_cluster(limit_mib: int, count: int = 3,
                    with_api: bool = False) -> Iterator[LimitedCluster]:
    """The `with` block fails if a node has exceeded its limit."""
    cluster = LimitedCluster(limit_mib, count, with_api)
    has_ended = threading.Event()

    def sample() -> None:
        while not has_ended.wait(SAMPLE_PAUSE_S):
            for limit in cluster.limits:
                limit.sample()

    with contextlib.ExitStack() as undo:
        for limit in cluster.limits:
            if limit.cgroup:
                undo.callback(limit.cgroup.remove)
        undo.enter_context(cluster)
        undo.callback(has_ended.set)
        threading.Thread(target=sample, daemon=True).start()
        try:
            cluster.start()
            yield cluster
        finally:
            print(f"    {cluster.describe_peaks()}")
            cluster.check_limits()  # also after another failure, since a kill would be its cause
