"""`scripts/check --release` in a repository of its own, with steps that only leave a trace."""
import pathlib
import re
import runpy
import shutil
import signal
import subprocess
import sys

import pytest

pytestmark = [pytest.mark.pure, pytest.mark.quick]
ROOT = pathlib.Path(__file__).parents[2]
RELEASE = runpy.run_path(ROOT / "scripts/release_steps.py")
PROGRAM = """
import os, signal, sys
from release_steps import Step, main
signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
os.environ["TENURE_BUILD"] = "/of/another/tree"
sys.exit(main([
    Step("one", 1, "echo one $TENURE_BUILD >>build/ran"),
    Step("group/two", 1, "echo two >>build/ran; [ ! -e build/broken ]"),
    Step("group/three", 1, "[ ! -e build/ctrl-c ] || { kill -INT $PPID; sleep 0.6; }; "
                           "echo three >>build/ran"),
    Step("lacking", 1, "echo lacking >>build/ran", [lambda: "needs a moon"]),
    Step("declining", 1, "echo 'skipped: no sun'; exit 77"),
    Step("unbuilt", 1, "echo unbuilt >>build/ran", build=("dev", "all")),  # it has no setup
]))
"""


class Checkout:
    def __init__(self, path):
        self.path = path
        (path / "scripts").mkdir()
        (path / "build").mkdir()
        (path / "CMakeLists.txt").write_text("project(tenure VERSION 1.0.0 LANGUAGES C)\n")
        (path / ".gitignore").write_text("build\n")
        shutil.copy(ROOT / "scripts/release_steps.py", path / "scripts")
        self.git("init")
        self.commit()

    def git(self, *arguments):
        subprocess.run(["git", "-c", "user.name=test", "-c", "user.email=test@example.org", "-c",
                        "commit.gpgsign=false", *arguments], cwd=self.path, check=True)

    def commit(self):
        self.git("add", ".")
        self.git("commit", "--allow-empty", "--no-verify", "--message", "next")

    def run(self, *arguments):
        """Returns the exit code, and the steps that have run."""
        trace = self.path / "build/ran"
        trace.write_text("")
        done = subprocess.run([sys.executable, "-B", "-c", PROGRAM, *arguments], text=True,
                              cwd=self.path / "scripts", capture_output=True, check=False)
        self.lines = done.stdout.splitlines()
        return done.returncode, trace.read_text().split()


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def test_it_goes_on_where_it_stopped_for_the_same_version(checkout):
    (checkout.path / "build/broken").touch()
    assert checkout.run("one", "group") == (1, ["one", "two", "three"])
    assert checkout.lines[-1] == "2 passed, 1 failed, 0 skipped"
    (checkout.path / "build/broken").unlink()
    assert checkout.run("group") == (0, ["two"])
    assert checkout.run("group/three") == (0, ["three"])
    checkout.commit()
    assert checkout.run("group") == (0, [])
    (checkout.path / "CMakeLists.txt").write_text("project(tenure VERSION 1.1.0 LANGUAGES C)\n")
    checkout.commit()
    assert checkout.run("group") == (0, ["two", "three"])


def test_the_list_shows_a_results_commit_and_the_code_that_has_changed_since(checkout):
    checkout.run("one")
    commit = subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], text=True,
                                     cwd=checkout.path).strip()
    for name, changes in (("README.md", "the same code"), ("fix.c", "1 changed in the code")):
        (checkout.path / name).touch()
        checkout.commit()
        checkout.run("--list", "one")
        assert f"passed in 0 min at {commit} ({changes})" in checkout.lines[0]


def test_a_step_that_cannot_run_is_named_and_fails_the_command(checkout):
    assert checkout.run() == (1, ["one", "two", "three"])
    assert checkout.lines[-1] == "3 passed, 1 failed, 2 skipped"
    assert checkout.run("one", "lacking", "declining") == (1, ["one"])
    assert checkout.lines[-3:] == ["lacking skipped: needs a moon", "declining skipped: no sun",
                                   "1 passed, 0 failed, 2 skipped"]


def test_a_pass_with_uncommitted_changes_does_not_count_for_the_commit(checkout):
    (checkout.path / "change").touch()
    assert checkout.run("group") == (0, ["two", "three"])
    (checkout.path / "change").unlink()
    assert checkout.run("group") == (0, ["two", "three"])


@pytest.mark.slow
def test_an_interrupted_step_cleans_up_and_has_no_result(checkout):
    checkout.run("group")
    (checkout.path / "build/ctrl-c").touch()
    assert checkout.run("group/three", "lacking") == (-signal.SIGINT, ["three"])
    (checkout.path / "build/ctrl-c").unlink()
    assert checkout.run("group") == (0, ["three"])


def test_a_list_or_an_unknown_name_runs_nothing(checkout):
    assert checkout.run("one", "gro") == (2, [])
    checkout.run("one")
    assert checkout.run("--list") == (0, [])
    assert [line.split()[:4] for line in checkout.lines[:2]] == [["one", "1", "min", "passed"],
                                                                 ["group/two", "1", "min", "not"]]
    assert len(checkout.lines) == 6


def test_each_long_case_of_the_packages_and_mode_of_the_simulator_is_a_step():
    commands = " ".join(step.command for step in RELEASE["all_steps"](1))
    cases = re.findall(r"long_only\n(?:@.*\n)*def case_(\w+)",
                       "".join(path.read_text("utf-8") for path in ROOT.glob("tests/package/*.py")))
    modes = re.findall(r"^#     ([a-z]+)  ", (ROOT / "tests/sim/run").read_text("utf-8"), re.M)
    wanted = [*(f"package/{case}" for case in cases),
              *(f"tests/sim/run {mode} " for mode in modes if mode != "modes")]
    assert cases and modes and [text for text in wanted if text not in commands] == []


def test_each_part_of_the_check_is_a_step():
    parts = re.findall(r"^part_(\w+)\(\)", (ROOT / "scripts/check").read_text("utf-8"), re.M)
    steps = [step.name for step in RELEASE["all_steps"](1) if step.name.startswith("part/")]
    assert sorted(steps) == sorted(f"part/{name}" for name in parts)


def test_a_release_fits_thirteen_hours():
    minutes = {step.name: step.minutes for step in RELEASE["all_steps"](1)}
    assert sum(minutes.values()) <= 780
    assert [name for name in minutes if minutes[name] > 45] == ["all"]


def test_seeded_steps_begin_at_a_seed_of_the_commit():
    seeds = [RELEASE["first_seed"](digit * 40) for digit in "0f"]
    assert 0 < seeds[0] < seeds[1]
    seeded = {step.name for step in RELEASE["all_steps"](seeds[1]) if str(seeds[1]) in step.command}
    assert seeded >= {"compat/mixed", "compat/rest", "disk", "pool/faults", "pool/search",
                      "sim/faults", "sim/keeper"}
