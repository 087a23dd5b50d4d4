"""tests/spin/run passes a search only if it ended as its row expects."""
import pathlib
import subprocess

import pytest

pytestmark = [pytest.mark.pure, pytest.mark.quick, pytest.mark.slow]

RUN = pathlib.Path(__file__).with_name("run")
# Counts to STEPS, and breaks the rule SMALL at 5 if it is CHECKED.
MODEL = """#include "rules.pml"
hidden byte SMALL;
int count;
byte table[2];
active proctype counter() {
    do
    :: count < STEPS -> count++; require(SMALL, !CHECKED || count < 5); table[INDEX] = 0
    :: else -> break
    od
}
"""


@pytest.mark.parametrize("row, code, said", [
    ("holds STEPS=9 CHECKED=0 INDEX=0", 0, "holds: ok"),
    ("SMALL STEPS=9 CHECKED=1 INDEX=0", 0, "SMALL: ok"),
    ("holds STEPS=9 CHECKED=1 INDEX=0", 1, "SMALL: FAILED"),
    ("SMALL STEPS=9 CHECKED=0 INDEX=0", 1, "holds: FAILED"),
    ("OTHER STEPS=9 CHECKED=1 INDEX=0", 1, "SMALL: FAILED"),
    ("holds STEPS=400000 CHECKED=0 INDEX=0", 1, "cut off: max search depth too small"),
    ("holds STEPS=9 CHECKED=0 INDEX=count", 1, "invalid array index"),
    ("holds STEPS=9", 1, "spin failed"),
    ("holds STEPS=9 CHECKED=0 INDEX=0 NO_LIMIT", 1, "does not know NO_LIMIT"),
], ids=str)
def test_only_the_expected_end_passes(tmp_path, row, code, said):
    (tmp_path / "counter.pml").write_text(MODEL)
    (tmp_path / "counter.searches").write_text(f"ci count {row}\n")
    done = subprocess.run([RUN, "ci", "--directory", tmp_path], capture_output=True, text=True,
                          check=False)
    assert done.returncode == code, done.stdout + done.stderr
    assert said in done.stdout + done.stderr


def test_a_name_without_searches_fails():
    done = subprocess.run([RUN, "ci", "nothing"], capture_output=True, text=True, check=False)
    assert done.returncode == 2 and "no search" in done.stderr
