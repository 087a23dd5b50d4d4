"""DeerFlow's local Docker backend, which its provider uses unless it has a provisioner.

Its sandboxes publish ports on loopback, so the test starts an engine of its own inside the suite's
network namespace. The image has nothing but the stand-in, and gets Python from the host.
"""
import os
import shutil
import subprocess
import sys
import tarfile

import pytest

from chats import Turn, ended_turns
from gateway_fleet import HERE, Fleet
from harness import wait_until
from manual_pages import temporary_folder
from ways import Plugin


def running():
    """A container's short id is its host name, and so its incarnation."""
    return set(subprocess.check_output(["docker", "ps", "-aq"], text=True).split())


@pytest.fixture
def engine(monkeypatch):
    if os.geteuid() != 0 or not shutil.which("dockerd"):
        pytest.fail("needs root and dockerd", pytrace=False)
    with temporary_folder() as folder:
        monkeypatch.setenv("DOCKER_HOST", f"unix://{folder}/docker.sock")
        with open(f"{folder}/daemon.json", "w") as file:
            file.write("{}")
        with subprocess.Popen(
                ["unshare", "--mount", "dockerd", "--host", os.environ["DOCKER_HOST"],
                 "--config-file", file.name, "--data-root", f"{folder}/data",
                 "--exec-root", f"{folder}/run", "--pidfile", f"{folder}/pid", "--log-level=error",
                 "--containerd-namespace", f"tenure-{os.getpid()}"]) as daemon:
            try:
                wait_until(lambda: subprocess.run(["docker", "info"], capture_output=True)
                           .returncode == 0, "the engine answers", 60, 0.5)
                yield folder
            finally:
                daemon.terminate()


@pytest.fixture
def image(engine):
    with tarfile.open(f"{engine}/image.tar", "w") as tar:
        tar.add(HERE / "stand_ins.py", "sandbox.py")
        for name in filter(os.path.islink, ("/lib", "/lib64")):
            tar.add(name)
    python = os.path.realpath(sys.executable)
    subprocess.run(["docker", "import", "--change", f'CMD ["{python}", "/sandbox.py"]',
                    tar.name, "stand-in"], check=True)
    return "stand-in"


def test_containers_outlive_their_gateways_and_are_reaped(image):
    mounts = [{"host_path": path, "container_path": path, "read_only": True}
              for path in sorted({"/usr", os.path.realpath(sys.base_prefix)})]
    with Fleet(Plugin, image=image, mounts=mounts) as fleet:
        fleet.callback(fleet.print_logs)
        stopped, killed, survivor = fleet.start().gateways
        with fleet.keeping_idle():
            moving, idle, orphan, other = ended_turns([stopped, stopped, killed, survivor])
            assert running() == {moving.sandbox, idle.sandbox, orphan.sandbox, other.sandbox}
            killed.kill()
            turn = Turn(survivor, moving.thread, commands=None).begun()
            stopped.stop()
        wait_until(lambda: idle.sandbox not in running(), "a stop tears the gateway's sandbox down")
        fleet.way.kill_leader(fleet.gateways)
        fleet.wait_reaped(lambda: orphan.sandbox in running())
        assert turn.served().sandbox == moving.sandbox
        fleet.wait_reaped(running)
