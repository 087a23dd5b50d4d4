"""Finds a Go toolchain that can build a module."""
import os
import pathlib
import re
import shutil
import subprocess
import sys


class Unusable(Exception):
    """The module cannot be built on this machine, and why."""


def version_in(text, pattern):
    found = re.search(rf"{pattern}(\d+)\.(\d+)", text, re.MULTILINE)
    return (int(found[1]), int(found[2])) if found else (0, 0)


def find_go(package):
    """Returns the first `go` that is new enough for the package's module, and has fetched what
    that needs."""
    directory = pathlib.Path(package).resolve()
    files = [path / "go.mod" for path in (directory, *directory.parents)]
    needed = version_in(next((f.read_text("utf-8") for f in files if f.exists()), ""), "^go ")
    for place in (*os.get_exec_path(), "/usr/local/go/bin"):
        go = shutil.which("go", path=place)
        if go and version_in(subprocess.getoutput(f"cd / && '{go}' version"), " go") >= needed:
            if subprocess.run([go, "list", "-deps", "-test", "."], cwd=directory, check=False,
                              capture_output=True).returncode and \
                    subprocess.run([go, "mod", "download"], cwd=directory, check=False,
                                   capture_output=True).returncode:
                raise Unusable(f"the modules of {directory.name} cannot be fetched")
            return go
    raise Unusable(f"{directory.name} needs Go {needed[0]}.{needed[1]} or later")


if __name__ == "__main__":
    try:
        print(find_go(sys.argv[1]))
    except Unusable as error:
        sys.exit(str(error))
