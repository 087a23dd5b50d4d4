"""A limit on the processor time of one process, as a container has."""
import contextlib
import pathlib
from collections.abc import Iterator

from harness import Skip

PERIOD_US = 100_000  # the kernel's default


@contextlib.contextmanager
def cpu_limit(pid: int, cores: float) -> Iterator[None]:
    """Keeps the process in a new cgroup, or skips the case if that is impossible."""
    lines = pathlib.Path(f"/proc/{pid}/cgroup").read_text(encoding="utf-8").splitlines()
    paths = {name: path for _, names, path in (line.split(":", 2) for line in lines)
             for name in names.split(",")}
    controller, quota = ("cpu", "cpu.cfs_quota_us") if "cpu" in paths else ("", "cpu.max")
    home = pathlib.Path(f"/sys/fs/cgroup/{controller}{paths.get(controller, '')}")
    # In version 2, only the root can have both processes and children with limits.
    group = (home if controller else pathlib.Path("/sys/fs/cgroup")) / f"tenure-test-{pid}"
    with contextlib.ExitStack() as undo:
        try:
            group.mkdir()
            undo.callback(group.rmdir)
            (group / quota).write_text(str(round(cores * PERIOD_US)))
            (group / "cgroup.procs").write_text(str(pid))
        except OSError as error:
            raise Skip(f"needs a cgroup with a CPU limit: {error}") from error
        undo.callback((home / "cgroup.procs").write_text, str(pid))
        yield
