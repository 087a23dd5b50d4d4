"""Plants a fault for each linter in a small tree: it is found, unless its file is excepted."""
import json
import os
import shutil
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
SKIPPED = 77
REDUNDANT = "static inline int same(int a) { return a == a; }\n"

# What is good for each linter, so that none is left without files.
GOOD = {
    "client/good.py": "def good() -> int:\n    return 1\n",
    "scripts/good": "#!/bin/sh\necho good\n",
    "tests/go/go.mod": "module x\n\ngo 1.19\n",
    "tests/x/test_x.c": '#include "bed.h"\n',
    "tests/x/bed.h": "",
}
# Linter, file, its content, a part of the finding (None: there is none).
CASES = [
    ("clang-tidy", "tests/x/test_x.c", REDUNDANT, "misc-redundant-expression"),
    ("clang-tidy", "tests/x/bed.h", REDUNDANT, "misc-redundant-expression"),
    ("clang-tidy", "client/examples/x.c", REDUNDANT, "misc-redundant-expression"),
    ("flake8", "tests/x/test_x.py", "import os\n", "F401"),
    ("flake8", "tests/x/run", "#!/usr/bin/python3\nimport os\n", "F401"),
    ("mypy", "scripts/x.py", "def untyped():\n    pass\n", "no-untyped-def"),
    ("mypy", "client/python/tests/x.py", "def untyped():\n    pass\n", None),
    ("shellcheck", "tests/x/run", "#!/bin/bash\necho $1\n", "SC2086"),
    ("go-vet", "tests/go/x.go", "package x\n\nfunc f(a int) { a = a }\n", "self-assignment"),
]


def lint(linter, files):
    with tempfile.TemporaryDirectory() as root:
        subprocess.run(["git", "init", "-q", root], check=True)
        shutil.copy(os.path.join(HERE, "..", "..", ".clang-tidy"), root)
        commands = [{"directory": root, "file": f"{root}/tests/x/test_x.c",
                     "command": f"cc -c {root}/tests/x/test_x.c"}]
        for path, text in {**GOOD, **files, "compile_commands.json": json.dumps(commands)}.items():
            os.makedirs(os.path.dirname(os.path.join(root, path)), exist_ok=True)
            with open(os.path.join(root, path), "w", encoding="utf-8") as file:
                file.write(text)
        return subprocess.run([os.path.join(HERE, "run"), "--root", root, linter], text=True,
                              env={**os.environ, "TENURE_BUILD": root}, capture_output=True,
                              check=False)


def play(linter, path, text, finding):
    seen = lint(linter, {path: text, "tests/lint/exceptions": f"[another]\n{path}\n"})
    if seen.returncode == SKIPPED:
        return " SKIPPED"
    excepted = lint(linter, {path: text, "tests/lint/exceptions": f"[{linter}]\n{path}\n"})
    is_right = seen.returncode == 1 and finding in seen.stdout if finding else seen.returncode == 0
    if is_right and excepted.returncode == 0:
        return "      OK"
    print(f"    {seen}\n    {excepted}")
    return " FAILED "


def main():
    states = []
    for case in CASES:
        name = f"lint__{case[0]}_on_{case[1]}"
        print(f"[ RUN      ] {name}")
        states.append(play(*case))
        print(f"[ {states[-1]} ] {name}")
    sys.exit(1 if " FAILED " in states else 0)


if __name__ == "__main__":
    main()
