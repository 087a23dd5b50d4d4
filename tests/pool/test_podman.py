"""The Docker backend with Podman's own command, which keeps its containers in the test's folder."""
import os
import pathlib
import shlex
import shutil
import signal
import subprocess

import pytest

from engines import docker
from harness import Skip, check, wait_until
from test_containers import Bed, need_root

PREFIX = pathlib.Path(__file__).resolve().parents[2] / "build/conda/podman"


def make_podman(bed):
    """Returns the path of a command that has the bed's image."""
    need_root()
    if not shutil.which(PREFIX / "bin/podman"):
        raise Skip("no Podman; `scripts/setup --all` installs it")
    folder = pathlib.Path(bed.folder)
    words = [f"{PREFIX}/bin/podman", f"--conmon={PREFIX}/bin/conmon",
             f"--runtime={PREFIX}/bin/runc",
             f"--root={folder}/root", f"--runroot={folder}/run", f"--tmpdir={folder}/tmp",
             "--storage-driver=vfs", "--cgroup-manager=cgroupfs", "--events-backend=none"]
    program = folder / "podman"
    program.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
    program.chmod(0o755)
    docker("save", f"--output={folder}/image.tar", bed.engine.name)
    subprocess.run([program, "load", f"--signature-policy={PREFIX}/etc/containers/policy.json",
                    f"--input={folder}/image.tar"], check=True)
    bed.callback(subprocess.run, [program, "rm", "--all", "--force"], check=True)
    return str(program)


@pytest.mark.engine
@pytest.mark.timeout(180)
def case_a_container_that_was_killed_with_its_monitor_is_replaced():
    def serve():
        with pool.turn("alice", "chat") as turn:
            return turn.instance.incarnation

    with Bed() as bed:
        podman = make_podman(bed)
        # Podman's own default ulimits are higher than some test machines allow.
        pool = bed.pool(docker=[podman], port=None, network="none",
                        run_args=["--ulimit=nofile=1024", "--ulimit=nproc=4096"])
        first = serve()
        check(serve() == first, "a live sandbox was replaced")
        pids = subprocess.check_output(
            [podman, "inspect", "--format={{.State.ConmonPid}} {{.State.Pid}}", first], text=True)
        for pid in pids.split():
            os.kill(int(pid), signal.SIGKILL)
        wait_until(lambda: not os.path.exists(f"/proc/{pid}"), "the container has ended", 60, 0.1)
        check(serve() != first, "the turn has got the dead sandbox")
