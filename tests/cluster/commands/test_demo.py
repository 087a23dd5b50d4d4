"""The demo and the build, in folders and on terminals as readers have them."""
import json
import os
import pathlib
import re
import shlex
import signal
import subprocess
import sys

import pytest
from console import ROOT

pytestmark = pytest.mark.quick


@pytest.mark.slow
def test_the_demo_starts_with_a_long_tmpdir_and_ends_cleanly_on_ctrl_c(tmp_path):
    too_long_for_a_socket = tmp_path / (108 * "x")
    too_long_for_a_socket.mkdir()
    with subprocess.Popen(
            [sys.executable, "-u", f"{ROOT}/scripts/demo.py", os.environ["TENURE_BUILD"]],
            env={**os.environ, "TMPDIR": str(too_long_for_a_socket)}, text=True,
            stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            # A background job inherits an ignored SIGINT.
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL)) as demo:
        first_step = "".join(demo.stdout.readline() for _ in range(4))
        demo.send_signal(signal.SIGINT)
        errors = demo.communicate()[1]
    assert "3 nodes ready" in first_step
    assert (demo.returncode, errors) == (128 + signal.SIGINT, "")
    folder = re.search("data below (.*)", first_step)[1]
    assert not os.path.exists(folder)
    assert folder not in pathlib.Path("/proc/net/unix").read_text(errors="replace")


def configure(checkout, *options, **environment):
    """Returns the compiler's commands for a new checkout at that path, as lists of words."""
    checkout.mkdir()
    for entry in pathlib.Path(ROOT).iterdir():
        if entry.name != "build":
            (checkout / entry.name).symlink_to(entry)
    subprocess.run(["cmake", "--preset", "dev", *options], cwd=checkout, check=True,
                   env={**os.environ, **environment})
    units = json.loads((checkout / "build/dev/compile_commands.json").read_text())
    return [shlex.split(unit["command"]) for unit in units]


@pytest.mark.slow
@pytest.mark.pure
def test_the_build_uses_the_compiler_in_cc(tmp_path):
    commands = configure(tmp_path / "tenure", "-DTENURE_TESTS=OFF", CC="clang-22")
    assert {os.path.basename(words[0]) for words in commands} == {"clang-22"}


@pytest.mark.slow
@pytest.mark.pure
def test_the_build_passes_over_an_old_compiler(tmp_path):
    for name in ("cc", "gcc"):
        (tmp_path / name).write_text("#!/bin/sh\necho '#define __GNUC__ 14'\n")
        (tmp_path / name).chmod(0o755)
    commands = configure(tmp_path / "tenure", "-DTENURE_TESTS=OFF", CC="",
                         PATH=f"{tmp_path}:{os.environ['PATH']}")
    [compiler] = {words[0] for words in commands}
    assert not compiler.startswith(str(tmp_path))


@pytest.mark.slow
@pytest.mark.pure
def test_a_space_in_the_path_of_the_checkout_splits_no_option_of_the_compiler(tmp_path):
    checkout = tmp_path / "my checkouts"
    words = {word for command in configure(checkout) for word in command}
    assert str(checkout) in words
    assert [word for word in words if word.startswith("checkouts")] == []
