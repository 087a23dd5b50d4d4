"""scripts/check believes a runner only with its results. The build and ctest are stand-ins."""
import os
import pathlib
import re
import shutil
import subprocess
import sys

import pytest

pytestmark = [pytest.mark.pure, pytest.mark.quick]
ROOT = pathlib.Path(__file__).parents[2]
PASSED = '<testsuite><testcase name="unit" status="run"/></testsuite>'
SKIPPED = ('<testsuite><testcase name="unit"><skipped message="SKIP_RETURN_CODE=77"/>'
           '<system-out>no cgroup v2 here</system-out></testcase></testsuite>')


def last_line_of(tree, arguments, results, code=0):
    for path in ("scripts/check", "scripts/python", "tests/summary", "tests/README.md",
                 "tests/cluster/support/go_toolchain.py"):
        (tree / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / path, tree / path)
    (tree / "build").mkdir()
    (tree / "build/venv").symlink_to(sys.prefix)
    listing = """case "$*" in *-N) echo "Test #1: sim/calm:long"; exit ;; esac"""
    write = f"""while [ "$1" != --output-junit ]; do shift; done; echo '{results}' >"$2" """
    for name, text in {"setup": "", "cmake": "",
                       "ctest": f"{listing}\n{write if results else ''}\nexit {code}"}.items():
        (tree / "scripts" / name).write_text(f"#!/bin/sh\n{text}\n")
        (tree / "scripts" / name).chmod(0o755)
    done = subprocess.run([tree / "scripts/check", *arguments], capture_output=True, text=True,
                          env={"PATH": f"{tree}/scripts:{os.environ['PATH']}"}, check=False)
    last_line = done.stdout.splitlines()[-1]
    assert (done.returncode == 0) == (" 0 failed" in last_line), done
    return last_line


@pytest.mark.parametrize("results, code, last_line", [
    (PASSED, 0, "2 passed, 0 failed, 0 skipped"),
    (PASSED, 1, "2 passed, 1 failed, 0 skipped"),
    ("<testsuite/>", 0, "1 passed, 1 failed, 0 skipped"),
    (None, 0, "1 passed, 1 failed, 0 skipped")], ids=["passes", "crashes", "empty", "silent"])
def test_a_runner_that_has_not_run_to_its_end_fails(tmp_path, results, code, last_line):
    assert last_line_of(tmp_path, ["--part", "counts"], results, code) == last_line


@pytest.mark.parametrize("results, last_line", [
    (PASSED, "1 passed, 0 failed, 0 skipped"),
    (SKIPPED, "0 passed, 1 failed, 1 skipped")], ids=["passes", "skips"])
def test_a_long_case_passes_only_if_it_has_run(tmp_path, results, last_line):
    assert last_line_of(tmp_path, ["--long", "sim/calm"], results) == last_line


@pytest.mark.parametrize("scope", ["--ci", "--all"])
def test_an_old_go_fails_before_the_first_build(tmp_path, scope):
    (tmp_path / "go.mod").write_text("go 99.0\n")
    assert last_line_of(tmp_path, [scope], PASSED) == "0 passed, 1 failed, 0 skipped"
    assert "needs Go 99.0" in (tmp_path / "build/check/go-toolchain.log").read_text()


def test_each_keyword_selects_a_case():
    """pytest accepts a term of -k that matches nothing, so a renamed case would drop out."""
    selections = re.findall(r'(tests/\w+)[\s\\]+-k "([^"]+)"', (ROOT / "scripts/check").read_text())
    assert selections
    for directory, terms in selections:
        names = [f"{path.name} {case}" for path in (ROOT / directory).rglob("test_*.py")
                 for case in re.findall(r"^def (case_\w+)", path.read_text("utf-8"), re.MULTILINE)]
        for term in terms.split(" or "):
            assert any(term in name for name in names), term
