"""docs/recipes.md works as written. A recipe that needs more than a shell has its own case."""
import contextlib
import glob
import json
import os
import shutil
import subprocess

import pytest

from console import ROOT, Reader
from harness import Skip, check, wait_until
from hosts import Network
from test_manual import checkout, temporary_folder

PAGE = "docs/recipes.md"
ELECTION = "An election from another host"
FENCING = "Fence writes to a database"
SERVERS = f"{ROOT}/build/servers"


@pytest.mark.timeout(180)
def case_recipes():
    """Every section that has no case of its own."""
    with checkout("build/recipes") as shell:
        count = Reader({"$": shell}).follow(PAGE, wanted=lambda at: at not in (ELECTION, FENCING))
    return f"{count} commands"


@pytest.mark.quick
@pytest.mark.timeout(180)
def case_recipes_election():
    with Network(2) as network, checkout("build/shared", network.on(0)) as first, \
            checkout("build/shared", network.on(1)) as second:
        os.symlink(f"{first.folder}/build/shared/client.token", f"{second.folder}/client.token")
        reader = Reader({"host1$": first, "host2$": second})
        return f"{reader.follow(PAGE, wanted=lambda at: at == ELECTION)} commands"


@contextlib.contextmanager
def postgresql():
    """Runs a server that has only a unix socket; yields the command that points a shell at it."""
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
                        "data"], timeout=120, check=True, **options)
        with subprocess.Popen([f"{programs}/postgres", "-D", "data", "-F", "-h", "", "-k", folder,
                               "-c", "log_min_messages=panic"], **options) as server:
            try:
                ready = [f"{programs}/pg_isready", "-h", folder, "-U", "postgres"]
                wait_until(lambda: subprocess.call(ready, **options) == 0, "PostgreSQL answers")
                yield f"export PATH={programs}:$PATH PGHOST={folder} PGUSER=postgres PSQL_PAGER="
            finally:
                server.terminate()


@pytest.mark.timeout(180)
def case_recipes_fencing():
    """The page's last command shows that the stale holder's write was refused."""
    with postgresql() as connect, checkout("build/recipes") as shell:
        shell.run(connect)
        count = Reader({"$": shell}).follow(PAGE, wanted=lambda at: at in ("", FENCING))
        stored = shell.run('psql -Atc "SELECT body FROM reports"')
        check(stored == (0, ["fresh"]), f"the row has {stored}")
    return f"{count} commands"


@pytest.mark.quick
@pytest.mark.timeout(180)
def case_dev_remote():
    """`cluster dev --remote` refuses what cannot work, and keeps its URL and token on a restart."""
    with Network(2) as network, checkout("dev", network.on(0)) as shell:
        def expect(arguments, code, words):
            got, lines = shell.run(f"build/dev/tenure {arguments}")
            check(got == code and words in "\n".join(lines), f"{arguments}: {got}, {lines}")
            return lines

        start, stop = "cluster dev 1 --dir dev", "cluster dev --stop --dir dev"
        for ip in ("10.77.0.9", "0.0.0.0", "host1", "10.77.0.1:7422", "''"):
            expect(f"{start} --remote {ip}", 2, "--remote")
        expect(f"{start} --remote 10.77.0.1 --no-tls", 2, "--no-tls")
        check(not os.path.exists(f"{shell.folder}/dev"), "a refused command has left files")
        expect(f"{start} --api", 0, "network ports: 127.0.0.1:")
        expect(f"{start} --remote 10.77.0.1", 3, "use --stop first")
        for _ in range(2):
            expect(stop, 0, "stopped 1")
            expect(f"{start} --remote 10.77.0.1", 0, "tenure://10.77.0.1:7422?")
            expect("take job --namespace any --deadline 1m "
                   "--socket 'tenure://10.77.0.1?token_file=dev/client.token'", 0, "GRANTED")
        policy = json.loads(expect("access show --json --socket dev/1/api.sock", 0, "dev")[0])
        check([row["kind"] for row in policy["policy"]].count("token") == 1, f"{policy}")
        check(os.stat(f"{shell.folder}/dev/client.token").st_mode & 0o777 == 0o600, "not secret")
