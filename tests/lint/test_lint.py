"""Plants a fault for each linter in a small tree: it is found, unless its file is excepted."""
import json
import os
import shutil
import subprocess
import tempfile

import pytest

pytestmark = pytest.mark.pure

HERE = os.path.dirname(os.path.abspath(__file__))
SKIPPED = 77
GIT = ("git", "-c", "user.name=test", "-c", "user.email=test@localhost")
REDUNDANT = "static inline int same(int a) { return a == a; }\n"

# What is good for each linter, so that none is left without files.
GOOD = {
    "client/good.py": "def good() -> int:\n    return 1\n",
    "scripts/good": "#!/bin/sh\necho good\n",
    "tests/go/go.mod": "module x\n\ngo 1.27.0\n",
    "tests/x/test_x.c": '#include "bed.h"\n',
    "tests/x/bed.h": "",
}
# Linter, file, its content, a part of the finding (None: there is none).
CASES = [
    ("clang-tidy", "tests/x/test_x.c", REDUNDANT, "misc-redundant-expression"),
    ("clang-tidy", "tests/x/bed.h", REDUNDANT, "misc-redundant-expression"),
    ("clang-tidy", "client/examples/x.c", REDUNDANT, "misc-redundant-expression"),
    ("ruff", "tests/x/test_x.py", "import os\n", "unused-import"),
    ("ruff", "tests/x/run", "#!/usr/bin/env python3\nimport os\n", "unused-import"),
    ("ruff", "tests/x/test_y.py", "a=1\n", "missing-whitespace-around-operator"),
    ("mypy", "scripts/x.py", "def untyped():\n    pass\n", "no-untyped-def"),
    ("mypy", "client/python/tests/x.py", "def untyped():\n    pass\n", None),
    ("shellcheck", "tests/x/run", "#!/bin/bash\necho $1\n", "SC2086"),
    ("go-vet", "tests/go/x.go", "package x\n\nfunc f(a int) { a = a }\n", "self-assignment"),
    ("go-vet", "tests/go/x.go", "package x\n\nvar a  = 1\n", "+var a = 1"),
    ("eslint", "tests/x/x.mjs", "const unused = 1;\n", "no-unused-vars"),
    ("eslint", "node/x.js", "document.title = process.title;\n", "'process' is not defined"),
    ("eslint", "node/y.js", "document.title = 1;\n", None),
    ("tsc", "client/node/x.mjs", "export const same = (untyped) => untyped;\n", "TS7006"),
    ("javac", "client/examples/X.java", "class X { java.util.List raw; }\n", "rawtypes"),
    ("javac", "tests/x/redis_clients/X.java", "import redis.clients.jedis.Jedis;\n", None),
]


def lint(linter, files, *options, commit=False):
    with tempfile.TemporaryDirectory() as root:
        subprocess.run(["git", "init", "-q", root], check=True)
        shutil.copy(os.path.join(HERE, "..", "..", ".clang-tidy"), root)
        commands = [{"directory": root, "file": f"{root}/tests/x/test_x.c",
                     "command": f"cc -c {root}/tests/x/test_x.c"}]
        for path, text in {**GOOD, **files, "compile_commands.json": json.dumps(commands)}.items():
            os.makedirs(os.path.dirname(os.path.join(root, path)), exist_ok=True)
            with open(os.path.join(root, path), "w", encoding="utf-8") as file:
                file.write(text)
        subprocess.run([*GIT, "add", "." if commit else ".clang-tidy"], cwd=root, check=True)
        subprocess.run([*GIT, "commit", "-q", "--no-gpg-sign", "-m", "x"], cwd=root, check=True)
        return subprocess.run([os.path.join(HERE, "run"), "--root", root, linter, *options],
                              env={**os.environ, "TENURE_BUILD": root}, capture_output=True,
                              text=True, check=False)


@pytest.mark.parametrize("linter, path, text, finding", CASES,
                         ids=[f"{case[0]}-{case[1]}" for case in CASES])
def test_a_planted_fault_is_found_unless_excepted(linter, path, text, finding):
    seen = lint(linter, {path: text, "tests/lint/exceptions": f"[another]\n{path}\n"})
    if seen.returncode == SKIPPED:
        pytest.skip(seen.stdout)
    assert seen.returncode == 1 and finding in seen.stdout if finding else seen.returncode == 0
    assert lint(linter, {path: text, "tests/lint/exceptions": f"[{linter}]\n{path}\n"}
                ).returncode == 0


def test_changed_leaves_out_what_is_committed(monkeypatch):
    monkeypatch.setenv("TENURE_WERROR", "1")
    files = {"tests/x/test_x.py": "import os\n", "tests/lint/exceptions": ""}
    assert lint("ruff", files, "--changed").returncode == 1
    assert lint("ruff", files, "--changed", commit=True).returncode == 0
    assert lint("ruff", files, commit=True).returncode == 1


def test_findings_in_changed_files_only_warn_a_user(monkeypatch):
    monkeypatch.delenv("TENURE_WERROR", raising=False)
    seen = lint("ruff", {"x.py": "import os\n", "tests/lint/exceptions": ""}, "--changed")
    assert seen.returncode == SKIPPED and "unused-import" in seen.stdout
