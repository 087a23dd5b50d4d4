"""A PostgreSQL server, from the programs that `scripts/setup --all` unpacks."""
import contextlib
import glob
import os
import shutil
import subprocess

from console import ROOT
from harness import Skip, wait_until
from manual_pages import temporary_folder

SERVERS = f"{ROOT}/build/servers"


@contextlib.contextmanager
def postgresql():
    """Runs a server that has only a unix socket; yields the directories of programs and socket."""
    if not glob.glob(f"{SERVERS}/usr/lib/postgresql/*/bin/postgres"):
        raise Skip("no PostgreSQL in build/servers; `scripts/setup --all` unpacks it")
    with temporary_folder() as folder:
        # PostgreSQL refuses to run as root, and another user may not be able to read the checkout.
        user = "nobody" if os.geteuid() == 0 else None
        for part in ("usr/lib/postgresql", "usr/share/postgresql"):
            shutil.copytree(f"{SERVERS}/{part}", f"{folder}/{part}", symlinks=True,
                            ignore=shutil.ignore_patterns("bitcode", "man"))
        if user:
            shutil.chown(folder, user)
        programs = max(glob.glob(f"{folder}/usr/lib/postgresql/*/bin"))
        options = {"user": user, "cwd": folder, "env": {}, "stdout": subprocess.DEVNULL}
        subprocess.run([f"{programs}/initdb", "--no-sync", "--auth=trust", "-U", "postgres",
                        "--encoding=UTF8", "data"], timeout=120, check=True, **options)
        with subprocess.Popen([f"{programs}/postgres", "-D", "data", "-F", "-h", "", "-k", folder,
                               "-c", "log_min_messages=panic"], **options) as server:
            try:
                ready = [f"{programs}/pg_isready", "-h", folder, "-U", "postgres"]
                wait_until(lambda: subprocess.call(ready, **options) == 0, "PostgreSQL answers")
                yield programs, folder
            finally:
                server.terminate()
