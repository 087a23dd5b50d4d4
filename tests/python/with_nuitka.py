"""A caller that Nuitka has compiled. Only tests/python/matrix runs this, since it needs Nuitka."""
import os
import subprocess
import sys

import pytest

from harness import Cluster

CALLER = """
import contextlib, tenure

def in_generator(lock):
    with lock as lease:
        yield lease

def main():
    lock = tenure.Client().lock("job", ttl_ms=60_000, wait_ms=0)
    with lock as lease:
        assert lease.holds()
    assert all(lease.holds() for lease in in_generator(lock))
    with contextlib.ExitStack() as stack:
        assert stack.enter_context(lock).holds()
    lock.acquire().release()
    assert lock.acquire().holds()
    lock.release()
    print(__compiled__.module, lock.locked())
"""


@pytest.mark.timeout(600)
def case_nuitka(tmp_path, pytestconfig):
    (tmp_path / "caller.py").write_text(CALLER)
    subprocess.run([sys.executable, "-m", "nuitka", "--module", "--quiet", "caller.py"],
                   cwd=tmp_path, check=True)
    (tmp_path / "caller.py").unlink()
    with Cluster(1) as cluster:
        said = subprocess.check_output(
            [sys.executable, "-c", "import caller; caller.main()"], cwd=tmp_path, text=True,
            env={**os.environ, "TENURE_SOCKET": cluster.nodes[0].socket_path,
                 "PYTHONPATH": pytestconfig.rootpath / "client/python"})
    assert said == "True False\n"
