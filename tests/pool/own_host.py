"""A machine of a test's own, made of namespaces, with its own engine, firewall and name server."""
import contextlib
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import uuid

from engines import docker, environment
from harness import Skip, check, wait_until
from test_containers import need_root

CGROUPS = pathlib.Path("/sys/fs/cgroup")
DROP_INS = "etc/systemd/system/docker.service.d"
# Process 1. What is written to /etc stays in the host's directory, and lasts through a reboot.
BOOT = """
mount -t tmpfs tmpfs /run
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/work" /etc
mount --bind boot_id /proc/sys/kernel/random/boot_id
ip link set lo up
"$0" -c "$1" >>lookups &
echo booted
while sleep 1000; do :; done
"""
# It listens on loopback, as systemd-resolved does, and says that no name exists.
NAME_SERVER = r"""
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("127.0.0.53", 53))
while True:
    query, asker = server.recvfrom(512)
    print(query, flush=True)
    server.sendto(query[:2] + b"\x81\x83" + query[4:], asker)
"""


class OwnHost(contextlib.AbstractContextManager):
    """Its engine gets that image from the real one. Its network leads nowhere."""

    def __init__(self, directory, image):
        need_root()
        if not shutil.which("dockerd"):
            raise Skip("dockerd is not installed")
        self.directory, self.image = pathlib.Path(directory), image
        self.cgroup = f"tenure-test-host-{uuid.uuid4().hex[:8]}"
        self.namespaces = self.engine = self.pid = None

    def __enter__(self):
        for name in ("etc/docker", "work"):
            (self.directory / name).mkdir(parents=True)
        (self.directory / "etc/resolv.conf").write_text("nameserver 127.0.0.53\n")
        (self.directory / "etc/docker/daemon.json").write_text("{}")
        docker("save", f"--output={self.directory}/image.tar", self.image)
        with contextlib.ExitStack() as stack:
            stack.push(self)
            self._boot()
            self.sh(f"docker load --input={self.directory}/image.tar")
            stack.pop_all()
        return self

    def __exit__(self, *_):
        self._halt()
        for root in (*CGROUPS.glob(self.cgroup), *CGROUPS.glob(f"*/{self.cgroup}")):
            for directory, _, _ in os.walk(root, topdown=False):
                os.rmdir(directory)

    def on(self):
        """The beginning of a command that runs on this host."""
        return ["nsenter", f"--target={self.pid}", "--mount", "--net", "--pid"]

    def sh(self, script, *arguments):
        done = subprocess.run([*self.on(), "sh", "-ec", script, "sh", *arguments], text=True,
                              capture_output=True, timeout=120, env=self.environment())
        check(done.returncode == 0, f"failed: {done}")
        return done.stdout.strip()

    def environment(self, **more):
        variables = environment(**more, DOCKER_CONFIG=str(self.directory))
        return {name: value for name, value in variables.items()
                if name not in ("DOCKER_HOST", "DOCKER_CONTEXT")}

    def lookups(self):
        return (self.directory / "lookups").read_text()

    def reboot(self):
        self._halt()
        self._boot()

    def restart_engine(self):
        self.sh("kill $(cat /run/docker.pid)")
        self.engine.wait(60)
        self._start_engine()

    def _boot(self):
        (self.directory / "boot_id").write_text(f"{uuid.uuid4()}\n")
        self.namespaces = subprocess.Popen(
            ["unshare", "--mount", "--net", "--pid", "--kill-child", "--mount-proc",
             "sh", "-ec", BOOT, sys.executable, NAME_SERVER],
            cwd=self.directory, stdout=subprocess.PIPE)
        check(self.namespaces.stdout.readline() == b"booted\n", "the host has not booted")
        parent = self.namespaces.pid
        self.pid = int(pathlib.Path(f"/proc/{parent}/task/{parent}/children").read_text())
        self._start_engine()

    def _start_engine(self):
        """Stands in for systemd, which first runs each ExecStartPre of the engine's unit."""
        for drop_in in (self.directory / DROP_INS).glob("*.conf"):
            for command in re.findall("(?m)^ExecStartPre=(.*)", drop_in.read_text()):
                self.sh(command)
        with open(self.directory / "engine.log", "ab") as log:
            self.engine = subprocess.Popen(
                [*self.on(), "dockerd", f"--data-root={self.directory}/engine",
                 "--storage-driver=vfs", "--exec-opt=native.cgroupdriver=cgroupfs",
                 f"--cgroup-parent=/{self.cgroup}"], stdout=log, stderr=log)
        wait_until(lambda: self.sh("docker ps >/dev/null && echo up || :"), "its engine", 120, 0.3)

    def _halt(self):
        """The end of process 1 ends all processes of the host."""
        if self.pid is not None:
            os.kill(self.pid, signal.SIGKILL)
            self.pid = None
        for process in filter(None, (self.engine, self.namespaces)):
            process.communicate(timeout=60)
        self.namespaces = self.engine = None
