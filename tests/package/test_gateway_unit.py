"""A gateway under `tenure run` as a service of a real systemd, which signals every process."""
import contextlib
import platform
import re
import shutil
from pathlib import Path

import pytest

from harness import Cluster, Skip
from test_debian import APT, FOR_SYSTEMD, Machine, boot, require_image, run

# After SIGTERM it needs a second, and then its old lease and a new grant.
GATEWAY = """#!/bin/sh
stop() {
    trap '' TERM
    sleep 1
    tenure renew box --owner gateway && tenure teardown box --owner gateway -- echo torn down
    exit $?
}
trap stop TERM
tenure take box --owner gateway --ttl 1m
sleep 1000 &
wait
"""
UNIT = """[Service]
Environment=PATH=/mnt:/usr/bin LD_LIBRARY_PATH=/mnt
StateDirectory=gateway
RuntimeDirectory=gateway
StandardOutput=append:/run/gateway.log
ExecStart=/mnt/tenure run --stop-grace 90s --data /var/lib/gateway \\
    --socket /run/gateway/api.sock --listen 127.0.0.1:7420 -- gateway
"""


def copy_programs(cluster, folder):
    """Copies them with their libraries, except the C library, which the image has."""
    for name in ("tenure", "tenured"):
        program = shutil.copy(cluster.program(name), folder)
        for library in re.findall(r"=> (/\S+)", run("sh", "-c", 'ldd "$0" || :', program)):
            if not re.search(r"/lib[cm]\.so", library):
                shutil.copy(library, folder)


@pytest.mark.engine
@pytest.mark.timeout(900)  # It may have to make its image first.
def case_gateway_unit():
    """With the default KillMode, the command's teardown gets its grants."""
    system = platform.freedesktop_os_release()
    if system["ID"] != "debian":
        raise Skip("the programs of this build need the C library of a Debian")
    image = f"debian:{system['VERSION_CODENAME']}-slim"
    require_image(image)
    with Cluster(1, ready=False) as cluster:
        folder = Path(cluster.folder, "mnt")
        folder.mkdir()
        copy_programs(cluster, folder)
        (folder / "gateway.service").write_text(UNIT)
        (folder / "gateway").write_text(GATEWAY)
        (folder / "gateway").chmod(0o755)
        with contextlib.closing(Machine(image, folder, *FOR_SYSTEMD)) as machine:
            machine.sh(f"apt-get -q update; {APT} install systemd")
            machine.sh("cp /mnt/gateway.service /etc/systemd/system")
            boot(machine)
            machine.sh("systemctl start gateway")
            machine.wait_for("LD_LIBRARY_PATH=/mnt /mnt/tenure cluster init --voters 1 "
                             "--socket /run/gateway/api.sock")
            machine.wait_for("grep 'box GRANTED' /run/gateway.log")
            machine.sh("systemctl stop gateway")
            log = machine.sh("cat /run/gateway.log")
            assert "box RENEWED" in log and "torn down" in log, log
            shown = machine.sh("systemctl show -p KillMode -p Result gateway").split()
            assert sorted(shown) == ["KillMode=control-group", "Result=success"], log
