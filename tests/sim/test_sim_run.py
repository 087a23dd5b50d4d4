"""tests/sim/run claims only what was checked. Stubs stand in for the simulator and for Go."""
import os
import pathlib
import subprocess

import pytest

pytestmark = [pytest.mark.pure, pytest.mark.quick, pytest.mark.slow]

RUN = pathlib.Path(__file__).with_name("run")
STUBS = {
    "sim": '[ "$2" != --histories ] || : >"$3/sim-1.jsonl"',
    "go": 'case "$*" in $GO_FAILS) echo "$GO_SAYS" >&2; exit 1 ;; env*) echo ${GO:-go99} ;; esac',
    "checker": 'echo "$3: ${VERDICT:=good}: 1 operation"; [ $VERDICT = good ]',
}


@pytest.mark.parametrize("case, environment, code", [
    ("faults", {}, 0),
    ("pauses", {}, 0),
    ("faults", {"VERDICT": "BAD"}, 1),
    ("modes", {"VERDICT": "BAD"}, 1),
    ("faults", {"GO_FAILS": "build *"}, 1),
    ("faults", {"GO_FAILS": "mod *"}, 1),
    ("faults", {"GO_FAILS": "mod download", "GO_SAYS": "go.sum: checksum mismatch"}, 1),
    ("faults", {"GO": "go1.19.8"}, 77),
    ("faults", {"GO_FAILS": "mod download"}, 77),
    ("modes", {"GO_FAILS": "mod download"}, 77),
    ("faults", {"GO_FAILS": "mod download", "TENURE_WERROR": "1"}, 1),
], ids=str)
def test_only_checked_histories_pass(tmp_path, case, environment, code):
    for name, text in STUBS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    done = subprocess.run([RUN, case, "1"], capture_output=True, text=True, check=False, env={
        "PATH": f"{tmp_path}:{os.environ['PATH']}", "TENURE_BUILD": str(tmp_path), **environment})
    assert done.returncode == code, done.stdout + done.stderr
    assert ("every promise kept" in done.stdout) == (code == 0)
    assert ("linearizability was not checked" in done.stdout) == (code == 77)


@pytest.mark.parametrize("options", ["--orders", "--nodes 5 --reads", "--seed 7", "--minutes 1"])
def test_each_option_of_the_simulator_is_passed_on(tmp_path, options):
    for name, text in {**STUBS, "sim": 'echo "sim $*"; : >"$3/sim-1.jsonl"'}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    said = subprocess.check_output([RUN, *options.split()], text=True, env={
        "PATH": f"{tmp_path}:{os.environ['PATH']}", "TENURE_BUILD": str(tmp_path)})
    assert f" {options}\n" in said
