"""Which skips fail a run of scripts/check."""
import pathlib
import subprocess

import pytest

from harness import leave_out

pytestmark = [pytest.mark.pure, pytest.mark.quick]
SUMMARY = pathlib.Path(__file__).parents[1] / "summary"
JUNIT = """<testsuites><testsuite><testcase classname="go" name="case_client">
<skipped type="pytest.{kind}" message="{reason}"/></testcase></testsuite></testsuites>"""


def last_line(path, *options):
    done = subprocess.run([SUMMARY, *options, path], capture_output=True, text=True, check=False)
    assert (done.returncode == 0) == (" 0 failed" in done.stdout), done
    return done.stdout.splitlines()[-1]


@pytest.mark.parametrize("kind, reason, failing", [
    ("skip", "go needs Go 1.27 or later", ("ci", "all")),
    ("skip", "there is no image of Debian", ("ci", "all")),
    ("skip", "no uvicorn; `scripts/setup --all` installs it", ("ci", "all")),
    ("skip", "a static node cannot load a library", ("ci",)),
    ("skip", "the machine is too busy: the candidate has not fallen behind", ()),
    ("xfail", "it raises", ())])
def test_only_a_listed_skip_passes_a_strict_run(tmp_path, kind, reason, failing):
    path = tmp_path / "step.xml"
    path.write_text(JUNIT.format(kind=kind, reason=reason))
    assert last_line(path) == "0 passed, 0 failed, 1 skipped"
    for scope in ("ci", "all"):
        failed = int(scope in failing)
        assert last_line(path, "--strict", scope) == (
            f"0 passed, {failed} failed, {1 - failed} skipped")


def test_a_client_that_was_left_out_is_a_skip(tmp_path, monkeypatch):
    monkeypatch.setenv("TENURE_STEPS", str(tmp_path / "steps"))
    leave_out("the Go client", "go needs\nGo 1.27 or later")
    assert last_line(tmp_path / "steps") == "0 passed, 0 failed, 1 skipped"
    assert last_line(tmp_path / "steps", "--strict", "ci") == "0 passed, 1 failed, 0 skipped"


@pytest.mark.parametrize("output, printed", [
    ("[ RUN      ] a\n[       OK ] a\nno zsh", ["skipped: step unit: no zsh", "1 passed"]),
    ("[ RUN      ] a\nno zsh\n[  SKIPPED ] a", ["skipped: step unit a: no zsh", "0 passed"])])
def test_a_program_that_skips_a_part_says_why(tmp_path, output, printed):
    path = tmp_path / "step.xml"
    path.write_text(f"""<testsuite><testcase name="unit" status="notrun">
        <skipped message="SKIP_RETURN_CODE=77"/><system-out>{output}</system-out>
        </testcase></testsuite>""")
    said = subprocess.run([SUMMARY, path], capture_output=True, text=True, check=True).stdout
    assert said == "\n".join(printed) + ", 0 failed, 1 skipped\n"


@pytest.mark.parametrize("body, code, printed", [
    ("pass", 0, "1 passed, 0 failed, 0 skipped"),
    ("assert False", 1, "0 passed, 1 failed, 0 skipped"),
    ("pytest.skip('no io_uring here')", 0, "0 passed, 0 failed, 1 skipped"),
    ("pytest.skip('this clone does not have the commit')", 1, "0 passed, 1 failed, 0 skipped"),
    ("print('skipped a without Go', file=open(os.environ['TENURE_STEPS'], 'a'))", 1,
     "1 passed, 1 failed, 0 skipped"),
    ("pytest.exit('halfway')", 2, "halfway")],
    ids=["passes", "fails", "listed", "unlisted", "left_out", "interrupted"])
def test_a_step_of_the_release_allows_the_same_skips(tmp_path, body, code, printed):
    (tmp_path / "test_step.py").write_text(f"import os, pytest\ndef test_step(): {body}\n")
    done = subprocess.run([SUMMARY.with_name("strict"), "test_step.py"], cwd=tmp_path,
                          capture_output=True, text=True, check=False)
    assert done.returncode == code and printed in done.stdout, done


@pytest.mark.parametrize("step, failed", [("share-dev-pytest", 0), ("slow-quick-pytest", 1)])
def test_only_the_share_of_ci_may_lack_a_program(tmp_path, step, failed):
    path = tmp_path / f"{step}.xml"
    path.write_text(JUNIT.format(kind="skip", reason="no haproxy; `scripts/setup --all` has it"))
    assert last_line(path, "--strict", "ci") == f"0 passed, {failed} failed, {1 - failed} skipped"
