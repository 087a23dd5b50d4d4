"""The steps before a release, and what runs them: `scripts/check --release [--list] [NAME...]`.

Without a NAME it runs each step that has not passed for this version yet. A NAME such as `sim` does
that for the steps below it. The full name of a step, such as `sim/faults`, runs it in any case.
Logs and results stay in build/check-release/VERSION. With uncommitted changes no result is kept.

A result outlasts later commits, so that one fix does not discard hours of results. --list shows the
commit of each, and how many files of code have changed since. Run a step again if it tests those.

A seeded step begins at a seed that depends on the commit, so each release plays new seeds.
A step cannot run if the machine lacks what it needs. TENURE_DEERFLOW_MAIN and
TENURE_DEERFLOW_RELEASE name checkouts of DeerFlow's main and of its latest release.
TENURE_PEERS has the benchmarks' options `--etcd PATH --redis PATH`. Give the newest versions, or
else the page compares Tenure with Debian's older ones.
The last line is `N passed, N failed, N skipped`; the exit code is 0 only if all steps have passed.
"""
import argparse
import contextlib
import dataclasses
import functools
import math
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
# What a seed of each mode of the simulator takes, with the check of its history.
SECONDS_PER_SEED = {
    "abandoned": 1.0, "accidents": 2.5, "asserts": 10, "calm": 1.2, "changes": 0.5, "emptied": 1.1,
    "faults": 1.7, "formation": 0.5, "keeper": 0.00025, "limits": 1.1, "orders": 1.6, "pauses": 1.6,
    "queues": 1.8, "reads": 2.5, "replay": 2.4, "stops": 0.8, "trouble": 0.5, "unequal": 0.8,
}

# The parts of scripts/check, with their minutes.
PARTS = {"builds": 15, "pure": 25, "real": 10, "sanitizers": 10, "own_core": 45, "static": 8,
         "counts": 5, "openssl_4": 5, "pythons": 10}
ENGINE_PARTS = {"engine": 25, "containers": 20}

Need = Callable[[], str]  # returns what the machine lacks, or an empty string


@dataclasses.dataclass(frozen=True)
class Step:
    """`command` is a line of bash, which runs in the root of the checkout. `minutes` is about how
    long it takes on two cores. `build` has a preset and its targets, unless the command sets the
    machine up and builds by itself."""

    name: str
    minutes: int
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


def deerflow(variable: str) -> str:
    has_checkout = os.path.isdir(os.environ.get(variable, ""))
    return "" if has_checkout else f"needs a checkout of DeerFlow in {variable}"


def first_seed(commit: str) -> int:
    return 1 + int(commit[:7], 16)


def simulator_steps(seed: int) -> Iterator[Step]:
    """Each mode with its long count."""
    text = (ROOT / "tests/sim/CMakeLists.txt").read_text("utf-8")
    for mode, count in re.findall(r"^tenure_case\((\w+) .*LONG (\d+)", text, re.MULTILINE):
        yield Step(f"sim/{mode}", math.ceil(int(count) * SECONDS_PER_SEED[mode] / 60),
                   f"tests/sim/run {mode} {count} {seed}", (), ("release", "sim", "keeper_sim"))


def deerflow_steps(version: str, seed: int) -> Iterator[Step]:
    variable = f"TENURE_DEERFLOW_{version.upper()}"
    checkout, need, debug = f'"${variable}"', functools.partial(deerflow, variable), ("dev", "all")
    yield Step(f"deerflow/{version}/suites", 35, f"tests/deerflow/run {checkout} --seed {seed}",
               (root, need), debug)
    yield Step(f"deerflow/{version}/pool", 1,
               f"tests/strict tests/pool -k provisioner --rounds long --deerflow={checkout}",
               (need,), debug)


def all_steps(seed: int) -> list[Step]:
    """The benchmarks come last, since they rewrite their page."""
    debug = ("dev", "all")
    return [
        Step("all", 60, "scripts/check --all", (root, engine)),
        *(Step(f"part/{name}", minutes, f"scripts/check --part {name}",
               (root, engine) if name in ENGINE_PARTS else (root,))
          for name, minutes in (PARTS | ENGINE_PARTS).items()),
        *(Step(f"container/{name}", 5, f"scripts/check --long container/{name}", (root, engine))
          for name in ("move", "upgrade", "redis")),
        *(Step(f"fresh/{name}", 15, f"scripts/check --long fresh/{name}", (root, engine))
          for name in ("bookworm", "trixie")),
        *(Step(f"package/{name}", minutes, f"scripts/check --long package/release_{name}", (root,))
          for name, minutes in (("glibcs", 6), ("kernel", 3), ("service", 2), ("twice", 5))),
        Step("package/dockerfile", 5, "scripts/check --long package/release_dockerfile",
             (root, engine)),
        Step("package/contents", 5, "scripts/check --long package/contents", (root,)),
        Step("package/debian", 20, "scripts/check --long package/debian", (root, engine)),
        *(Step(f"compat/{name}", minutes,
               f"tests/strict tests/compat -k '{cases}' --rounds long --seed {seed}",
               (root,), debug)
          for name, minutes, cases in (("mixed", 2, "case_mixed"),
                                       ("rest", 4, "not case_mixed"))),
        Step("python", 25, "tests/python/matrix --tags release", (), debug),
        *simulator_steps(seed),
        Step("searches", 5, "tests/search/run release"),
        Step("models", 20, "scripts/setup --ci && tests/spin/run release"),
        Step("disk", 7, f"tests/disk/run random 20000 {seed}", (), ("sim", "raft_disk_random")),
        Step("worst_table", 15, "tests/strict tests/cluster -k case_worst_table --rounds long -s",
             (), ("release", "tenured", "tenure")),
        Step("chaos/gateways", 10, f"tests/chaos/run gateways 10 --seed {seed}", (root, engine)),
        Step("pool/faults", 2,
             f"tests/strict tests/pool -k case_memory --rounds 10000 --seed {seed}",
             (root,), debug),
        Step("pool/search", 15, "scripts/setup && PYTHONPATH=client/python scripts/python "
             f"client/python/tests/days.py {seed} 2000"),
        *(Step(f"mutants/{group}", minutes, f"tests/mutants/run {group}", (root,), debug)
          for group, minutes in (("core", 30), ("disk", 4), ("clients", 7), ("python", 3))),
        Step("fuzz", 12, "tests/fuzz/run 1"),
        *deerflow_steps("main", seed),
        *deerflow_steps("release", seed),
        Step("bench/bounds", 20, "tests/bench/run bounds", (root, engine), debug),
        Step("bench/crowds", 20, "tests/bench/run crowds", (root,)),
        Step("bench/page", 35, "tests/bench/run $TENURE_PEERS", (root,)),
        Step("bench/outlast", 7,
             "tests/bench/run outlast $TENURE_PEERS && tests/bench/run outlast --page", (root,)),
    ]


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).strip()


def changes_since(commit: str) -> str:
    try:
        changed = git("diff", "--name-only", commit, "--", ":!*.md", ":!docs").splitlines()
    except subprocess.CalledProcessError:
        return "that commit is gone"
    return f"{len(changed)} changed in the code" if changed else "the same code"


class Results:
    """The last result of each step for this version. A step that was interrupted has none."""

    def __init__(self) -> None:
        self.commit = git("rev-parse", "HEAD")
        project = (ROOT / "CMakeLists.txt").read_text("utf-8")
        (version,) = re.findall(r"project\(tenure VERSION (\S+)", project)
        self.directory: pathlib.Path = ROOT / "build/check-release" / version

    def path(self, step: Step, suffix: str) -> pathlib.Path:
        return self.directory / f"{step.name.replace('/', '_')}.{suffix}"

    def is_commit_checked_out(self) -> bool:
        return git("rev-parse", "HEAD") == self.commit and not git("status", "--porcelain")

    def of(self, step: Step) -> str:
        path = self.path(step, "result")
        if not path.exists():
            return "not run"
        commit, result = path.read_text("utf-8").split(" ", 1)
        state, colon, detail = result.partition(":")
        return f"{state} at {commit[:8]} ({changes_since(commit)}){colon}{detail}"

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
            kept.write_text(f"{self.commit} {result}", "utf-8")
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
                        help="only print each step's name, minutes, result and command")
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
            result = results.of(step).partition(":")[0]
            print(f"{step.name:23} {step.minutes:3} min  {result:58} {step.command}")
        # Scripts take each line of standard output for a step.
        print(f"{sum(step.minutes for step in chosen)} minutes in all", file=sys.stderr)
        return 0
    ended = {}
    for step in chosen:
        print(f"== {step.name}: {step.command}", flush=True)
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
        sys.exit(main(all_steps(first_seed(git("rev-parse", "HEAD")))))
    except KeyboardInterrupt:
        sys.exit(130)
