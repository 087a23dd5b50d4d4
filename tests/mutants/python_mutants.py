"""Tries the planted bugs of `python_list`. Each is put into a copy of the package, on which the
simulator that the list names then has to fail."""
import os
import re
import resource
import shutil
import subprocess
import sys
import tempfile

from plant import Change, replaced

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
CLIENT = os.path.join("client", "python")
CPU_SECONDS = 20


def failure_of(simulator: str, root: str, first: int, count: int) -> tuple[int, str] | None:
    """The first seed that fails on the package under `root`, and its error."""
    done = subprocess.run(
        [sys.executable, "-B", os.path.join(ROOT, CLIENT, "tests", simulator), str(first),
         str(count)],
        env=dict(os.environ, PYTHONPATH=os.path.join(root, CLIENT)),
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_CPU, (CPU_SECONDS, CPU_SECONDS)),
        capture_output=True, text=True, check=False)
    said = re.search(r"(?m)^seed (\d+)$", done.stderr)
    if done.returncode > 0 and not said:
        raise SystemExit(f"mutants: {simulator} has crashed: {done.stderr[-2000:]}")
    return (int(said[1]), done.stderr.splitlines()[-1].strip()) if said else None


def by_python_simulator(change: Change) -> str | None:
    """What the simulator says within CPU_SECONDS, or None."""
    with tempfile.TemporaryDirectory() as root:
        shutil.copytree(*(os.path.join(base, CLIENT, "tenure") for base in (ROOT, root)))
        with open(os.path.join(root, change.path), "r+", encoding="utf-8") as file:
            source = replaced(file.read(), change)
            file.seek(0)
            file.truncate()
            file.write(source)
        failure = failure_of(change.finding, root, 0, 1_000_000)
    if failure is None:
        return None
    seed, error = failure
    if failure_of(change.finding, ROOT, seed, 1):
        raise SystemExit(f"mutants: without any of them seed {seed} of {change.finding} fails")
    return f"{change.finding}, seed={seed}: {error}"
