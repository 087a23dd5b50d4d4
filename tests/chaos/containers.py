"""The cluster of docker-compose.yml on disks of its own, and the hands that reach into it.

Everything is in one folder, whose name has this process' id, and in containers and volumes of that
name; leaving the `with` block removes all of it. What a run left behind that was killed itself is
removed by the next one.
"""
import contextlib
import fcntl
import glob
import itertools
import os
import shutil
import signal
import struct
import subprocess
import sys
from datetime import datetime
from typing import NamedTuple

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "cluster/support"))
from harness import Endpoint, check, leader_of, wait_until  # noqa: E402

COMPOSE = os.path.join(HERE, "..", "container", "compose")
PREFIX = os.path.join(os.environ.get("TMPDIR", "/var/tmp"), "tenure-chaos-")
DISK_BYTES = 256 << 20  # sparse; libraft prepares 8 MiB segments, the node keeps 64 MiB back
USER = 1000  # of the image
FIFREEZE, FITHAW, FS_IOC_SHUTDOWN = 0xC0045877, 0xC0045878, 0x8004587D
SHUTDOWN_WITHOUT_FLUSH = 2


class Layout(NamedTuple):
    """What keeps two clusters apart, and what they change of docker-compose.yml."""
    name: str  # its containers are NAME-1 to NAME-3
    network: str  # the first three bytes of all addresses
    overrides: tuple
    supervised: str = ""  # the daemon's name, if the entrypoint starts it as a child


COMPOSE_ALONE = Layout("tenure", "10.207.42", ("override.yml",))
WITH_GATEWAYS = Layout("tenure-gateway", "10.207.43", ("override.yml", "gateways.yml"),
                       "example_gateway")


def run(*command, **options):
    """Runs a command to its end and returns what it printed; a failure is one of the test."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False,
                          **options)
    check(done.returncode == 0, f"{' '.join(command)}: exit {done.returncode}: {done.stderr}")
    return done.stdout.strip()


def children_of(pid):
    with open(f"/proc/{pid}/task/{pid}/children", encoding="ascii") as children:
        return [int(child) for child in children.read().split()]


class Disk:
    """A file with an ext4 file system on a loop device."""

    def __init__(self, folder, number):
        self.image = os.path.join(folder, f"disk-{number}")
        self.mount_point = os.path.join(folder, f"mount-{number}")
        self.device = ""

    def create(self):
        with open(self.image, "wb") as file:
            file.truncate(DISK_BYTES)
        os.mkdir(self.mount_point)
        self.device = run("losetup", "-f", "--show", self.image)
        self.empty()

    def empty(self):
        """As new, with nobody on it."""
        run("mkfs.ext4", "-q", "-F", "-m", "0", "-E", f"root_owner={USER}:{USER}", self.device)

    def is_in_use(self):
        """Anywhere: a process with mounts of its own, begun meanwhile, has this one, too.

        As long as it is, the next mount gets the same file system, broken or without power."""
        return os.path.exists(f"/sys/fs/ext4/{os.path.basename(self.device)}")

    @contextlib.contextmanager
    def mounted(self):
        """The same file system at a second place, whether its node is up or not."""
        run("mount", "-t", "ext4", self.device, self.mount_point)
        try:
            yield self.mount_point
        finally:
            run("umount", self.mount_point)

    def control(self, request, argument=0):
        """An ioctl on the file system as a whole."""
        with self.mounted() as path:
            folder = os.open(path, os.O_RDONLY)
            try:
                fcntl.ioctl(folder, request, struct.pack("i", argument))
            finally:
                os.close(folder)

    def break_down(self):
        """The kernel meets an error in the file system, which is read-only from then on."""
        with open(f"/sys/fs/ext4/{os.path.basename(self.device)}/trigger_fs_error", "w",
                  encoding="ascii") as trigger:
            trigger.write("a disk that fails\n")

    def repair(self):
        """As its owner would: yes to everything, since -p leaves broken lists of orphans to people.

        Exit code 1 says that errors were corrected."""
        done = subprocess.run(["fsck.ext4", "-y", "-f", self.device], capture_output=True,
                              text=True, timeout=60, check=False)
        check(done.returncode in (0, 1), f"{self.device} can't be repaired: {done.stdout}")


class Container(Endpoint):
    """One node: its container, its daemon, its network."""

    def __init__(self, folder, number, layout):
        self.number = number
        self.name = f"{layout.name}-{number}"
        self.service = f"tenure-{number}"  # as compose calls it
        self.address = f"{layout.network}.{10 + number}"
        self.folder = os.path.join(folder, f"run-{number}")
        self.socket_path = os.path.join(self.folder, "api.sock")
        self.disk = Disk(folder, number)
        self.supervised = layout.supervised
        self.earlier_log = b""  # of containers that were replaced

    def log(self):
        """What the daemon has said."""
        said = subprocess.run(["docker", "logs", self.name], stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, timeout=60, check=False)
        return self.earlier_log + said.stdout

    def _first_pid(self):
        """Of docker-init, whose first child is the entrypoint; 0 while the container is down."""
        return int(run("docker", "inspect", "-f", "{{.State.Pid}}", self.name))

    def started_s(self):
        """When the engine started it last, by the wall clock."""
        at = run("docker", "inspect", "-f", "{{.State.StartedAt}}", self.name)
        return datetime.fromisoformat(at[:23].rstrip("Z") + "+00:00").timestamp()

    def daemon_pid(self):
        """The daemon, as this machine numbers it; None while it is down."""
        with contextlib.suppress(OSError, IndexError):
            pid = children_of(self._first_pid())[0]
            if self.supervised:
                pid = children_of(pid)[0]
                with open(f"/proc/{pid}/comm", encoding="ascii") as name:
                    return pid if name.read().strip() == self.supervised else None
            return pid
        return None

    def send_signal(self, number):
        """Returns the daemon that got it."""
        pid = wait_until(self.daemon_pid, f"{self.name} runs")
        os.kill(pid, number)
        return pid

    def in_network(self, *command):
        """Runs a command of this machine in the node's network."""
        first = wait_until(self._first_pid, f"{self.name} is up")
        run("nsenter", "-t", str(first), "-n", *command)

    def shift_clock(self, seconds):
        """Its wall clock is off by so much from now on."""
        path = os.path.join(self.folder, "wall_shift")
        with open(path + ".new", "wb") as file:
            file.write(struct.pack("=q", seconds))
        os.chmod(path + ".new", 0o644)
        os.rename(path + ".new", path)

    def create(self, build):
        self.disk.create()
        os.mkdir(self.folder)
        os.chown(self.folder, USER, USER)
        shutil.copy(os.path.join(build, "wall_clock.so"), self.folder)
        self.shift_clock(0)


class Deployment:
    """Three nodes that are ready when the `with` block is entered."""

    def __init__(self, layout):
        self.layout = layout
        self.folder = f"{PREFIX}{os.getpid()}"
        self.nodes = [Container(self.folder, number, layout) for number in (1, 2, 3)]
        self.hosts = itertools.count(20)  # of the network, that nobody had yet

    def __enter__(self):
        try:
            os.mkdir(self.folder)
            if self.layout is WITH_GATEWAYS:
                os.mkdir(f"{self.folder}/sandboxes")
                os.chown(f"{self.folder}/sandboxes", USER, USER)
            for node in self.nodes:
                node.create(os.environ["TENURE_BUILD"])
            self._compose("up", "-d", "--no-build")
            wait_until(self._is_formed, "three voters that are ready")
        except BaseException:
            self.__exit__(*sys.exc_info())
            raise
        return self

    def __exit__(self, *_):
        # A signal that comes meanwhile is heard when everything is gone.
        signals = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM, signal.SIGINT})
        try:
            remove(self.folder)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, signals)

    def _compose(self, *command):
        environment = {f"CHAOS_DISK_{node.number}": node.disk.device for node in self.nodes}
        environment |= {f"CHAOS_ADDRESS_{node.number}": node.address for node in self.nodes}
        environment |= {"CHAOS_FOLDER": self.folder, "CHAOS_NETWORK": self.layout.network}
        overrides = [f"--file={os.path.join(HERE, name)}" for name in self.layout.overrides]
        run(COMPOSE, "-p", os.path.basename(self.folder), *overrides, *command,
            env={**os.environ, **environment})

    def _is_formed(self):
        return all(node.is_ready() for node in self.nodes) and \
            self.nodes[0].status()["voters"] == len(self.nodes)

    def leader(self):
        return wait_until(lambda: leader_of(self.nodes), "a leader")

    def url(self, token_file):
        """Of the network ports, at the addresses that the nodes have now."""
        hosts = ",".join(node.address for node in self.nodes)
        return f"tenure://{hosts}?token_file={token_file}"

    def move(self, nodes):
        """These are started again with their data, at addresses that nobody had before."""
        for node in nodes:
            node.earlier_log = node.log()
            node.address = f"{self.layout.network}.{next(self.hosts)}"
        self._compose("up", "-d", "--no-build", "--no-deps", *[node.service for node in nodes])

    def save_logs(self, stem):
        """What the nodes and sandboxes have said, in files STEM-NAME.log."""
        for node in self.nodes:
            with open(f"{stem}-{node.name}.log", "wb") as log:
                log.write(node.log())
        for path in glob.glob(f"{self.folder}/sandboxes/*/log"):
            shutil.copy(path, f"{stem}-sandbox-{os.path.basename(os.path.dirname(path))}.log")


def remove(folder):
    """Removes all that belongs to the run with that folder, as far as it was made."""
    name = os.path.basename(folder)
    label = f"label=com.docker.compose.project={name}"
    attached = run("losetup", "-a").splitlines()
    devices = [line.split(":")[0] for line in attached if f"{folder}/disk-" in line]
    for device in devices:
        thaw(folder, device)
    for listed, which, removed in (
            (("ps", "-aq"), label, ("rm", "-f", "-v")),
            (("ps", "-aq"), f"label=tenure.pool={name}", ("rm", "-f", "-v")),
            (("images", "--format={{.Repository}}"), f"reference={name}[_\\-]*", ("rmi",)),
            (("volume", "ls", "-q"), label, ("volume", "rm", "-f")),
            (("network", "ls", "-q"), label, ("network", "rm"))):
        found = run("docker", *listed, "--filter", which).split()
        if found:
            run("docker", *removed, *found)
    for point in glob.glob(f"{folder}/mount-*"):
        if os.path.ismount(point):
            run("umount", point)
    for device in devices:
        run("losetup", "-d", device)
    shutil.rmtree(folder, ignore_errors=True)


def thaw(folder, device):
    """A frozen file system would hold up whoever ends the node on it."""
    with open("/proc/self/mounts", encoding="utf-8") as mounts:
        points = [line.split()[1] for line in mounts if line.startswith(device + " ")]
    for point in points[:1]:
        with contextlib.suppress(OSError):
            opened = os.open(point, os.O_RDONLY)
            try:
                fcntl.ioctl(opened, FITHAW, struct.pack("i", 0))
            finally:
                os.close(opened)


def sweep():
    """Removes what runs have left that were killed before they could do so."""
    for folder in glob.glob(PREFIX + "*"):
        pid = folder.removeprefix(PREFIX)
        if pid.isdigit() and not os.path.exists(f"/proc/{pid}"):
            remove(folder)
