"""The steps before a release, and what runs them: `scripts/check --release [--list] [NAME...]`.

Without a NAME it runs each step that has not passed for this commit yet. A NAME such as `sim` does
that for the steps below it. The full name of a step, such as `sim/faults`, runs it in any case.
Logs and results stay in build/check-release/COMMIT. With uncommitted changes no result is kept.

A step cannot run if the machine lacks what it needs. TENURE_DEERFLOW names a checkout of DeerFlow.
The last line is `N passed, N failed, N skipped`; the exit code is 0 only if all steps have passed.
"""
import argparse
import contextlib
import dataclasses
import os
import pathlib
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence

ROOT = pathlib.Path(__file__).resolve().parents[1]
SKIPPED = 77  # the exit code of a command that says it cannot run here
TAIL_LINES = 40

Need = Callable[[], str]  # returns what the machine lacks, or an empty string


@dataclasses.dataclass(frozen=True)
class Step:
    """`command` is a line of bash, which runs in the root of the checkout. `build` has a preset and
    its targets, unless the command sets the machine up and builds by itself."""

    name: str
    command: str
    needs: Sequence[Need] = ()
    build: Sequence[str] = ()

    def script(self) -> str:
        if not self.build:
            return self.command
        preset, *targets = self.build
        return " && ".join((
            "scripts/setup --all", "scripts/setup --with-raft-source", f"cmake --preset {preset}",
            f"cmake --build --preset {preset} --target {' '.join(targets)}",
            f"export TENURE_BUILD=$PWD/build/{preset}", self.command))


def root() -> str:
    return "" if os.geteuid() == 0 else "needs root"


def engine() -> str:
    done = subprocess.run("docker info", shell=True, capture_output=True, check=False)
    return "" if done.returncode == 0 else "needs Docker, and `docker info` fails"


def deerflow() -> str:
    has_checkout = os.path.isdir(os.environ.get("TENURE_DEERFLOW", ""))
    return "" if has_checkout else "needs a checkout of DeerFlow in TENURE_DEERFLOW"


def simulator_steps() -> Iterator[Step]:
    """Each mode with its long count."""
    text = (ROOT / "tests/sim/CMakeLists.txt").read_text("utf-8")
    for mode, count in re.findall(r"^tenure_case\((\w+) .*LONG (\d+)", text, re.MULTILINE):
        yield Step(f"sim/{mode}", f"tests/sim/run {mode} {count}", (),
                   ("release", "sim", "keeper_sim"))


def all_steps() -> list[Step]:
    """The benchmarks come last, since they rewrite their page."""
    debug, checkout = ("dev", "all"), '"$TENURE_DEERFLOW"'
    return [
        Step("all", "scripts/check --all --require engine", (root, engine)),
        *(Step(f"package/{name}", f"scripts/check --long package/release_{name}", (root,))
          for name in ("glibcs", "kernel", "service", "twice")),
        Step("package/dockerfile", "scripts/check --long package/release_dockerfile",
             (root, engine)),
        Step("package/contents", "scripts/check --long package/contents", (root,)),
        Step("package/debian", "scripts/check --long package/debian", (root, engine)),
        Step("compat/formats", "tests/strict tests/compat", (root,), debug),
        Step("compat/releases", "tests/strict tests/compat --rounds long", (root,), debug),
        Step("python", "tests/python/matrix --tags release", (), debug),
        *simulator_steps(),
        Step("searches", "tests/search/run release"),
        Step("models", "scripts/setup --ci && tests/spin/run release"),
        Step("disk", "scripts/check --long disk/random"),
        Step("pool", "tests/strict tests/pool -k case_memory --rounds 10000", (root,), debug),
        Step("mutants", "tests/mutants/run", (root,), debug),
        Step("fuzz", "tests/fuzz/run 5"),
        Step("deerflow/suites", f"tests/deerflow/run {checkout}", (root, deerflow), debug),
        Step("deerflow/provisioner",
             f"tests/strict tests/pool -k provisioner --rounds long --deerflow={checkout}",
             (deerflow,), debug),
        Step("bench/bounds", "tests/bench/run bounds", (root, engine), debug),
        Step("bench/crowds", "tests/bench/run crowds", (root,)),
        Step("bench/page", "tests/bench/run && tests/bench/run outlast && "
             "tests/bench/run outlast --page", (root,)),
    ]


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).strip()


class Results:
    """The result of each step at the checkout's commit. A step that was interrupted has none."""

    def __init__(self) -> None:
        self.commit = git("rev-parse", "HEAD")
        self.directory = ROOT / "build/check-release" / self.commit

    def path(self, step: Step, suffix: str) -> pathlib.Path:
        return self.directory / f"{step.name.replace('/', '_')}.{suffix}"

    def is_commit_checked_out(self) -> bool:
        return git("rev-parse", "HEAD") == self.commit and not git("status", "--porcelain")

    def of(self, step: Step) -> str:
        path = self.path(step, "result")
        return path.read_text("utf-8") if path.exists() else "not run"

    def run(self, step: Step) -> str:
        """Returns the result: `passed`, `failed` or `skipped`, and then a detail."""
        self.directory.mkdir(parents=True, exist_ok=True)
        kept = self.path(step, "result") if self.is_commit_checked_out() else None
        if kept:
            kept.unlink(missing_ok=True)
        else:
            print("   the checkout has changes, so this result is not kept", flush=True)
        lack = next(filter(None, (need() for need in step.needs)), "")
        result = f"skipped: {lack}" if lack else run_command(step.script(), self.path(step, "log"))
        if kept:
            kept.write_text(result, "utf-8")
        return result


@contextlib.contextmanager
def deferred_interrupt() -> Iterator[None]:
    """Raises KeyboardInterrupt only at the end of the block. Ctrl-C reaches the step too, and
    `subprocess` would kill it 0.25 s later, while it is still stopping its nodes."""
    received: list[int] = []
    handler = signal.signal(signal.SIGINT, lambda number, _: received.append(number))
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, handler)
    if received:
        raise KeyboardInterrupt


def run_command(command: str, log: pathlib.Path) -> str:
    """No step inherits TENURE_BUILD, or it could check another tree's programs."""
    print(f"   its output goes to {log.relative_to(ROOT)}", flush=True)
    environment = {name: value for name, value in os.environ.items() if name != "TENURE_BUILD"}
    began_s = time.monotonic()
    with log.open("wb") as output, deferred_interrupt():
        code = subprocess.call(["bash", "-c", command], cwd=ROOT, env=environment, stdout=output,
                               stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT)
    tail = log.read_text("utf-8", "replace").splitlines()[-TAIL_LINES:] or [""]
    if code == 0:
        return f"passed in {(time.monotonic() - began_s) / 60:.0f} min"
    if code == SKIPPED:
        return f"skipped: {tail[-1].removeprefix('skipped: ')}"
    print(*tail, sep="\n")
    return f"failed with exit code {code}: see {log.relative_to(ROOT)}"


def is_below(step: Step, name: str) -> bool:
    return f"{step.name}/".startswith(f"{name}/")


def main(steps: Sequence[Step]) -> int:
    parser = argparse.ArgumentParser(prog="scripts/check --release", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--list", action="store_true",
                        help="only print each step's name, result and command")
    parser.add_argument("names", nargs="*", metavar="NAME")
    options = parser.parse_args()
    for name in options.names:
        if not any(is_below(step, name) for step in steps):
            parser.error(f"there is no step {name}; --list prints them")
    chosen = [step for step in steps
              if not options.names or any(is_below(step, name) for name in options.names)]
    results = Results()
    if options.list:
        for step in chosen:
            print(f"{step.name:21} {results.of(step).partition(':')[0]:24} {step.command}")
        return 0
    ended = {}
    for step in chosen:
        print(f"== {step.name}", flush=True)
        has_passed = results.of(step).startswith("passed") and step.name not in options.names
        ended[step.name] = f"{results.of(step)}, earlier" if has_passed else results.run(step)
        print(f"   {ended[step.name]}", flush=True)
    names = {state: [name for name, result in ended.items() if result.startswith(state)]
             for state in ("passed", "failed", "skipped")}
    print("== result", *(f"{name} {ended[name]}" for name in names["skipped"] + names["failed"]),
          ", ".join(f"{len(each)} {state}" for state, each in names.items()), sep="\n")
    return int(len(names["passed"]) < len(chosen))


if __name__ == "__main__":
    try:
        sys.exit(main(all_steps()))
    except KeyboardInterrupt:
        sys.exit(130)
