"""The packages, unpacked into a folder: that needs no container, and installs none of them."""
import os
import pathlib
import subprocess
import sys
import tempfile

import pytest

from harness import check, wait_until
from redis_port import Wire
from test_debian import run
from test_installed_manual import check_manual
from test_unit import ROOT


def check_lease(root, python_paths):
    """The command line claims a key, and the Python and C clients use the same node."""
    [libraries] = [path.parent for path in root.glob("usr/lib/*/libtenure.so")]
    socket = root / "api.sock"
    env = ("env", f"TENURE_SOCKET={socket}", f"LD_LIBRARY_PATH={libraries}")
    tenure = (*env, root / "usr/bin/tenure", "--deadline", "60s")
    with subprocess.Popen([root / "usr/bin/tenured", "--config", root / "etc/tenure/tenured.conf",
                           "--data", root / "data", "--socket", socket, "--listen", "127.0.0.1:0",
                           "--log-level", "error", "--redis", root / "redis.sock"]) as node:
        try:
            wait_until(socket.exists, "the node's socket", 60)
            run(*tenure, "cluster", "init", "--voters", "1")
            said = run(*tenure, "claim", "box", "--owner", "gateway", "--ttl", "1h")
            check("GRANTED" in said, said)
            with Wire(str(root / "redis.sock")) as wire:
                check(wire.ask("EVAL", "return 1", 0) == 1, "tenured does not find tenured-lua")
            for path in python_paths:
                said = run(*env, f"PYTHONPATH={path}", sys.executable, "-B", "-c",
                           "import tenure, tenure.aio, tenure.sandbox, tenure.testing; "
                           "print(tenure.__file__, tenure.Client().owner('box').owner)")
                check(said == f"{path}/tenure/__init__.py gateway", said)
            run("cc", root / "usr/share/doc/tenure/examples/stop.c", f"-I{root}/usr/include",
                f"-L{libraries}", "-ltenure", "-o", root / "stop")
            said = run(*env, root / "stop", "other", "true")
            check(said == "other: stopped", said)
        finally:
            node.terminate()
    check(node.returncode == 0, f"the node exits with {node.returncode}")


@pytest.mark.long_only
def case_contents():
    """TENURE_PACKAGES names a directory with packages that are built already."""
    if "TENURE_PACKAGES" not in os.environ:
        run(ROOT / "scripts" / "package")
    folder = pathlib.Path(os.environ.get("TENURE_PACKAGES", ROOT / "build" / "packages")).resolve()
    packages, [wheel] = list(folder.glob("*.deb")), folder.glob("*.whl")
    with tempfile.TemporaryDirectory() as root:
        [server] = folder.glob("tenure_*.deb")
        run("dpkg-deb", "-x", server, root)
        check_manual(pathlib.Path(root, "usr/share/doc/tenure"))
        for package in set(packages) - {server}:
            run("dpkg-deb", "-x", package, root)
        is_debian_12 = "-deb12_" in server.name
        check(any(folder.glob("python3-tenure_*.deb")) != is_debian_12,
              "python3-tenure is for each release but Debian 12, whose Python is too old")
        check_lease(pathlib.Path(root),
                    [wheel] if is_debian_12 else [wheel, f"{root}/usr/lib/python3/dist-packages"])
    return f"a lease served from {len(packages)} packages and the wheel"
