"""A checkout in which the pages of the manual are followed."""
import contextlib
import os
import pathlib
import re
import subprocess
import sys
import tempfile

from console import ROOT, Reader, Shell


def temporary_folder(name=None):
    return tempfile.TemporaryDirectory(prefix=name, dir=os.environ.get("TMPDIR", "/var/tmp"))


@contextlib.contextmanager
def checkout(cluster_folder, prefix=(), installed=True):
    """A shell in a checkout that has nothing but the Python package and what scripts/demo builds.

    With `installed`, it is in this test's virtual environment, has run the line of installing.md
    that puts both on its paths, and has moved to an empty directory, as a reader without a checkout
    would have. The checkout's path is longer than a socket's may be.
    """
    build = os.environ["TENURE_BUILD"]
    with temporary_folder(108 * "x") as source, temporary_folder() as empty:
        for link, target in (("build/dev", build), ("build/venv", sys.prefix),
                             ("client/python", f"{ROOT}/client/python"),
                             ("scripts/python", f"{ROOT}/scripts/python")):
            pathlib.Path(source, link).parent.mkdir(exist_ok=True)
            pathlib.Path(source, link).symlink_to(target)
        folder = empty if installed else source
        shell = Shell(prefix, folder, f"{sys.prefix}/bin:{os.defpath}" if installed else os.defpath)
        try:
            if installed:
                page = pathlib.Path(ROOT, "docs/installing.md").read_text("utf-8")
                export = re.search(r"export PATH=.*", page)[0]
                shell.run(f"cd '{source}'; {export}; cd '{empty}'")
            yield shell
        finally:
            shell.close()
            subprocess.run([f"{build}/tenure", "cluster", "dev", "--stop", "--dir",
                            f"{folder}/{cluster_folder}"], capture_output=True, timeout=60,
                           check=False)


def follow_tour(page, cluster_folder):
    """Returns the number of commands."""
    with checkout(cluster_folder, installed=page != "README.md") as shell:
        return Reader({"$": shell}).follow(page)
