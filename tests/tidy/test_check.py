"""scripts/check believes a runner only with its results. The build and ctest are stand-ins."""
import os
import pathlib
import shutil
import subprocess

import pytest

pytestmark = [pytest.mark.pure, pytest.mark.quick]
ROOT = pathlib.Path(__file__).parents[2]
PASSED = '<testsuite><testcase name="unit" status="run"/></testsuite>'


@pytest.mark.parametrize("results, code, last_line", [
    (PASSED, 0, "3 passed, 0 failed, 0 skipped"),
    (PASSED, 1, "3 passed, 2 failed, 0 skipped"),
    ("<testsuite/>", 0, "1 passed, 2 failed, 0 skipped"),
    (None, 0, "1 passed, 2 failed, 0 skipped")], ids=["passes", "crashes", "empty", "silent"])
def test_a_runner_that_has_not_run_to_its_end_fails(tmp_path, results, code, last_line):
    for path in ("scripts/check", "tests/summary"):
        (tmp_path / path).parent.mkdir()
        shutil.copy(ROOT / path, tmp_path / path)
    write = f"""while [ "$1" != --output-junit ]; do shift; done; echo '{results}' >"$2" """
    for name, text in {"setup": "", "cmake": "",
                       "ctest": f"{write if results else ''}\nexit {code}"}.items():
        (tmp_path / "scripts" / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / "scripts" / name).chmod(0o755)
    done = subprocess.run([tmp_path / "scripts/check", "--fast"], capture_output=True, text=True,
                          env={"PATH": f"{tmp_path}/scripts:{os.environ['PATH']}"}, check=False)
    assert done.stdout.splitlines()[-1] == last_line, done
    assert (done.returncode == 0) == (" 0 failed" in last_line), done
