"""Each script answers -h and --help with its header, and refuses an unknown option, before it does
anything. They run without the programs that they could do something with, and without Python's
packages, as before the set-up."""
import fnmatch
import os
import pathlib
import re
import shutil
import subprocess

import pytest

pytestmark = [pytest.mark.pure, pytest.mark.quick]

ROOT = pathlib.Path(__file__).resolve().parents[2]
# Only dpkg, ctest or a test runs these.
NOT_FOR_PEOPLE = ("deploy/debian/rules", "tests/*/test_*.sh", "tests/client/check_library.sh",
                  "tests/cluster/support/*")
# These hand their options to tenured, Compose and nox, which refuse unknown ones.
WRAPPERS = ("deploy/image/tenure-dev", "tests/container/compose", "tests/python/matrix")


def find_scripts():
    for top in (".ci", "client/examples", "deploy", "scripts", "tests"):
        for path in sorted((ROOT / top).rglob("*")):
            name = str(path.relative_to(ROOT))
            if (path.is_file() and os.access(path, os.X_OK) and path.read_bytes()[:2] == b"#!" and
                    not any(fnmatch.fnmatch(name, pattern) for pattern in NOT_FOR_PEOPLE)):
                yield name


@pytest.mark.parametrize("name", list(find_scripts()))
def test_a_script_helps_and_refuses_before_it_acts(name, tmp_path):
    for tool in ("dirname", "nproc", "sed"):
        (tmp_path / tool).symlink_to(shutil.which(tool))
    (tmp_path / "sitecustomize.py").write_text(
        "import sys\nsys.path[:] = [one for one in sys.path if not one.endswith('-packages')]\n")
    environment = {"PATH": str(tmp_path), "PYTHONPATH": str(tmp_path),
                   "PYTHONDONTWRITEBYTECODE": "1", "SOURCE_DATE_EPOCH": "0"}

    def run(option):
        return subprocess.run([ROOT / name, option], cwd=tmp_path, input="", capture_output=True,
                              env=environment, text=True, timeout=60, check=False)

    first_line = (ROOT / name).read_text("utf-8").splitlines()[1].strip('#" ')
    for option in ("-h", "--help"):
        done = run(option)
        assert (done.returncode, done.stderr) == (0, "") and first_line in done.stdout
    if name not in WRAPPERS:
        done = run("--no-such-option")
        assert (done.returncode, done.stdout) == (2, "") and done.stderr
        assert not re.search("(:|command) not found", done.stderr)
