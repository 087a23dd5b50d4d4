"""The static programs of a release, from its tar files, images and wheels.

All cases are `engine`, so that the two builds happen once, and while no other test runs.
"""
import contextlib
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator

import pytest

from ephemeral_nodes import Sidecar, invite
from harness import Cluster, Node, Skip, check, wait_until
from node_reports import metric
from release_files import (MACHINES, PROGRAMS, Release, build_release, container, load_image,
                           require_debian, require_engine, unpack_packages, unpack_suite,
                           unpacked_command)
from test_debian import FOR_SYSTEMD, Machine, boot, check_lease, run
from test_installed_manual import check_manual
from test_unit import ROOT

pytestmark = [pytest.mark.engine, pytest.mark.timeout(1800)]
MB = 1_000_000
LOCKED = "only one of us runs"
HANG_S = 120
SNAPSHOT_WRITES = 500
# As on Fedora. glibc loads a module only when it comes to it, so these stand first.
NSSWITCH = "hosts: myhostname files dns\ngroup: systemd files\npasswd: systemd files\n"
# /init of the emulated machine, whose root is the image's.
INIT = r"""#!/bin/bash
export PATH=/usr/bin TENURE_SOCKET=/run/tenure/api.sock
mount -t proc proc /proc && mount -t devtmpfs dev /dev && ip link set lo up
echo secret-of-the-test >/run/password
tenured --redis 127.0.0.1:6379 --redis-password-file /run/password --reserve 1MiB &
for _ in $(seq 600); do [ -S $TENURE_SOCKET ] || sleep 0.1; done
tenure --deadline 60s cluster init --voters 1
tenure --deadline 60s hold report -- echo "locked on $(uname -m)"
exec 3<>/dev/tcp/127.0.0.1/6379
printf '*2\r\n$4\r\nAUTH\r\n$18\r\nsecret-of-the-test\r\n' >&3
printf '*3\r\n$4\r\nEVAL\r\n$12\r\nreturn 6 * 7\r\n$1\r\n0\r\n' >&3
read -r -t 60 _ <&3 && read -r -t 60 reply <&3 && echo "Lua says $reply"
poweroff -f
"""


@pytest.fixture(scope="session")
def native(tmp_path_factory: pytest.TempPathFactory) -> Release:
    return build_release(run("dpkg", "--print-architecture"), tmp_path_factory.mktemp("native"))


@pytest.fixture(scope="session")
def foreign(native: Release, tmp_path_factory: pytest.TempPathFactory) -> Release:
    [arch] = set(MACHINES) - {native.arch}
    return build_release(arch, tmp_path_factory.mktemp("foreign"))


def succeeds(*command: str | pathlib.Path) -> bool:
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def case_release_files(native: Release, foreign: Release) -> str:
    """Each tar file is small and complete, and its programs ask for no loader."""
    figures = []
    for release in (native, foreign):
        for name in PROGRAMS:
            headers = run("readelf", "--wide", "--program-headers", release.prefix / name)
            check("INTERP" not in headers and "file type is DYN" in headers,
                  f"{name} for {release.arch} is not static and position-independent")
        for name in ("share/man/man1/tenure.1", "share/man/man8/tenured.8",
                     "share/bash-completion/completions/tenure", "share/zsh/site-functions/_tenure",
                     "share/tenure/tenured.conf", "share/doc/tenure/licenses/LGPL-2.1",
                     "share/doc/tenure/licenses/libraft-dev.copyright"):
            check((release.prefix / name).is_file(), f"no {name} for {release.arch}")
        sources = (release.prefix / "share/doc/tenure/licenses/SOURCES").read_text()
        check("openssl=3.5." in sources and "glibc=2.41-" in sources,
              f"the libraries for {release.arch} are not Debian 13's: {sources}")
        check_manual(release.prefix / "share/doc/tenure")
        unit = (release.prefix / "lib/systemd/system/tenured.service").read_text()
        check("\nExecStart=/usr/local/bin/tenured " in unit, unit)
        tar, image = release.file("*-linux-*").stat().st_size, release.layer.stat().st_size
        figures.append(f"{release.arch}: tar file {tar / MB:.1f} MB, image {image / MB:.1f} MB")
        check(tar <= 11 * MB and image <= 32 * MB, figures[-1])
    return "; ".join(figures)


def case_release_quick(native: Release, build: pathlib.Path) -> str:
    """The quick cluster cases, in a build whose three programs are those of the tar file."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        folder = pathlib.Path(name)
        folder.chmod(0o755)  # some cases change their user
        for program in PROGRAMS:
            shutil.copy(native.prefix / program, folder)
        for path in build.iterdir():
            if not (folder / path.name).exists():
                (folder / path.name).symlink_to(path)
        said = run("env", f"TENURE_BUILD={folder}", "TENURE_STATIC=1", ROOT / "tests/strict",
                   ROOT / "tests/cluster", "-q", "-n", str(3 * len(os.sched_getaffinity(0))),
                   "--rounds", "quick", "-m", "real and quick", "-p", "no:cacheprovider")
    return said.splitlines()[-1]


def case_release_without_io_uring(native: Release, build: pathlib.Path) -> None:
    """A node serves where io_uring can be set up but not used. A sidecar does not even try it."""
    with Cluster(1, ready=False, build=native.prefix / "bin") as cluster:
        cluster.nodes[0].prefix = [build / "refusing_kernel", "io_uring_enter"]
        cluster.start()
        sidecar = Sidecar(cluster, invite(cluster, cluster.nodes[0]))
        sidecar.join()
        sidecar.serve("box")
        files = run("ls", "-l", f"/proc/{sidecar.process.pid}/fd")
        check("eventpoll" in files and "io_uring" not in files, f"the sidecar has {files}")


def join_by_name(release: Release, root: pathlib.Path, *options: str) -> None:
    """Three containers of that root and the programs find each other through the engine's DNS."""
    require_engine()
    shutil.copytree(release.prefix / "bin", root / "usr/bin", dirs_exist_ok=True)
    (root / "secret").write_text("a secret of the three nodes of this test\n")
    (root / "secret").chmod(0o600)
    name = f"tenure-names-{os.getpid()}"
    with contextlib.ExitStack() as stack:
        run("sh", "-c", 'tar -c -C "$0" . | docker import - "$1"', root, name)
        stack.callback(run, "docker", "rmi", name)
        run("docker", "network", "create", "--internal", name)
        stack.callback(run, "docker", "network", "rm", name)
        nodes = [stack.enter_context(container(
            "--network", name, "--network-alias", host, name, "/usr/bin/tenured", "--data=/data",
            "--socket=/api.sock", f"--name={host}", f"--advertise={host}:7420",
            "--join=a:7420,b:7420,c:7420", "--bootstrap-expect=3",
            "--bootstrap-secret-file=/secret", *options)) for host in "abc"]
        for node in nodes:
            wait_until(lambda: succeeds(
                "docker", "exec", node, "/usr/bin/tenure", "--socket=/api.sock", "claim", "box",
                "--owner=gateway"), f"a lease in {root.name}", HANG_S, 0.2)


def case_release_empty_root(native: Release, tmp_path: pathlib.Path) -> None:
    join_by_name(native, tmp_path)


@pytest.mark.long_only
def case_release_glibcs(native: Release, tmp_path: pathlib.Path) -> str:
    """A static glibc that loads a module of another glibc dies."""
    versions = []
    for suite in ("bullseye", "sid"):
        root = tmp_path / suite
        unpack_suite(suite, native.arch, root, "libc-bin", "libnss-myhostname", "libnss-systemd")
        (root / "etc/nsswitch.conf").write_text(NSSWITCH)
        (root / "etc/group").write_text("clients:x:77:\n")
        run("chroot", root, "getent", "hosts", "only-myhostname-knows.localhost")
        join_by_name(native, root, "--socket-group=clients")
        versions += re.findall(r"^libc6 (\S+)", (root / "packages").read_text(), re.MULTILINE)
    return ", ".join(versions)


def make_leader(cluster: Cluster, node: Node) -> None:
    wait_until(lambda: cluster.cli(node, "cluster", "transfer", f"n{node.number}")[0] == 0
               and cluster.leader() is node, f"node {node.number} leads", HANG_S, 0.2)


def send_snapshot(cluster: Cluster, sender: Node, receiver: Node) -> None:
    """The receiver misses more entries than the log keeps."""
    make_leader(cluster, sender)
    receiver.kill()
    with sender.api(HANG_S) as api:
        for number in range(SNAPSHOT_WRITES):
            api.result("claim", ns="default", key=f"{sender.number}-{number}", owner="gateway",
                       ttl_ms=3_600_000)
    receiver.start()
    cluster.wait_ready(deadline_s=HANG_S)
    cluster.digests()
    check(metric(receiver, "raft_snapshots_installed_total") > 0, "it caught up from the log")


def case_release_mixed(native: Release, foreign: Release) -> None:
    """One voter of the other architecture, under qemu: snapshots and failovers in both ways."""
    with Cluster(3, ["--snapshot-entries=100"], ready=False,
                 build=native.prefix / "bin") as cluster:
        ours, emulated, _ = cluster.nodes
        emulated.prefix = [f"qemu-{MACHINES[foreign.arch]}"]
        emulated.program = foreign.prefix / "bin/tenured"
        for node in cluster.nodes:
            node.options = [f"--name=n{node.number}"]
        cluster.start()
        send_snapshot(cluster, ours, emulated)
        send_snapshot(cluster, emulated, ours)
        for leader, other in ((emulated, ours), (ours, emulated)):
            make_leader(cluster, leader)
            leader.kill()
            wait_until(lambda: cluster.cli(other, "renew", "1-0", "--owner=gateway",
                                           "--ttl=1h")[0] == 0, "the lease is renewed", HANG_S)
            leader.start()
            cluster.wait_ready(deadline_s=HANG_S)
        cluster.digests()


@pytest.mark.long_only
def case_release_kernel(native: Release, foreign: Release, tmp_path: pathlib.Path) -> None:
    """qemu-user cannot run the Lua process, which needs seccomp, so this boots Debian's kernel."""
    arm64 = native if native.arch == "arm64" else foreign
    kernel, root = ROOT / "build/sysroot/kernel-arm64", tmp_path / "root"
    unpack_packages("arm64", kernel, "linux-image-cloud-arm64")
    for name in ("proc", "dev"):
        (root / name).mkdir(parents=True)
    run("tar", "-x", "-f", arm64.layer, "-C", root)
    (root / "init").write_text(INIT)
    (root / "init").chmod(0o755)
    run("sh", "-c", 'cd "$0" && find . | "$@" cpio -o -H newc >../initrd', root,
        *unpacked_command(ROOT / f"build/sysroot/{native.arch}-image", "busybox"))
    said = run("timeout", "900", "qemu-system-aarch64", "-machine", "virt", "-cpu", "cortex-a72",
               "-m", "512", "-nographic", "-nic", "none", "-no-reboot", "-monitor", "none",
               "-kernel", next(kernel.glob("boot/vmlinuz-*")), "-initrd", tmp_path / "initrd",
               "-append", "console=ttyAMA0 quiet panic=-1")
    check("locked on aarch64" in said and "Lua says :42" in said, said)


def code_block(heading: str, page: str = "docs/installing.md") -> str:
    """The first block of code after that heading."""
    found = re.search(rf"^#+ {heading}\n.*?^```\w+\n(.*?)^```", (ROOT / page).read_text(),
                      re.MULTILINE | re.DOTALL)
    assert found
    return found[1]


def lay_out_downloads(release: Release, folder: pathlib.Path) -> None:
    """The files of a release but the Debian packages, and the README's lock.py."""
    shutil.copytree(release.dist, folder)
    source = shutil.copytree(ROOT / "client/python", folder.parent / "python",
                             ignore=shutil.ignore_patterns("build", "tests", "*.egg-info"))
    run(sys.executable, "-m", "pip", "wheel", "--no-index", "--no-build-isolation", "--no-deps",
        "--no-cache-dir", "--wheel-dir", folder, source)
    (folder / "lock.py").write_text(code_block("Tenure", "README.md"))


def case_release_first_lock(native: Release, tmp_path: pathlib.Path) -> None:
    """The manual's ways with the tar file and with pip, as a plain user without a compiler."""
    lay_out_downloads(native, tmp_path / "downloads")
    (tmp_path / "Dockerfile").write_text(
        f"FROM {require_debian()}\nRUN apt-get update && apt-get install -y "
        "--no-install-recommends python3-venv python3-msgpack && ! command -v cc\n")
    image = run("sh", "-c", 'docker build -q -t tenure-reader - <"$0"', tmp_path / "Dockerfile")
    environment = "python3 -m venv --system-site-packages venv && . venv/bin/activate\n"
    real_node = ("import tenure, tenure.testing\n"
                 "with tenure.testing.RealNode() as node, tenure.Client(node.socket_path) as c:\n"
                 "    with c.lock('report', ttl_ms=10_000): print('RealNode serves')")
    for script, expected in (
            (code_block("From the tar file"), [LOCKED]),
            (f"{environment}{code_block('With pip')}deactivate\n"
             f"venv/bin/python -c {shlex.quote(real_node)}", [LOCKED, "RealNode serves"])):
        said = run("docker", "run", "--rm", "--init", "--network", "none", "-u", "4321:4321",
                   "-e", "HOME=/tmp", "-v", f"{tmp_path}/downloads:/mnt:ro", image.split()[-1],
                   "bash", "-ec", f"cp -r /mnt ~/downloads && cd ~/downloads\n"
                   f"{script.replace('amd64', native.arch)}")
        check(all(text in said for text in expected), said)


def case_release_wheels(native: Release, tmp_path: pathlib.Path) -> None:
    """The manual's shortest ways to the wheels, in a checkout that shares this one's build."""
    shutil.copytree(ROOT / "client/python", tmp_path / "client/python",
                    ignore=shutil.ignore_patterns("build", "tests", "*.egg-info"))
    (tmp_path / "build").mkdir()
    for shared in ("scripts", f"build/portable-{native.arch}"):
        (tmp_path / shared).symlink_to(ROOT / shared)
    os.chdir(tmp_path)
    pip = (f'pip() {{ {sys.executable} -m pip "$@" '
           "--no-index --no-build-isolation --no-cache-dir; }\n")
    run("sh", "-ec", pip + code_block("Only the wheels").replace("amd64", native.arch))
    wheels = sorted(path.name.split("-")[0] for path in tmp_path.glob("build/wheels/*"))
    check(wheels == ["tenure", "tenure_bin"], f"the wheels are {wheels}")
    if (ROOT / ".git").exists():
        [install] = re.findall(r'pip install "git.*', (ROOT / "docs/installing.md").read_text())
        run("env", f"URL=file://{ROOT}", "sh", "-c", f"{pip}{install} --no-deps --target site")
        check((tmp_path / "site/tenure/sandbox/pool.py").exists(), "git gave no client")


def case_release_docker_run(native: Release, tmp_path: pathlib.Path) -> None:
    """The manual's way with Docker. The printed URL serves the host, but only with the token."""
    require_engine()
    if succeeds("docker", "container", "inspect", "tenure-dev"):
        raise Skip("a container tenure-dev is there already")
    load, start, lock = code_block("With Docker").replace("amd64", native.arch).splitlines()
    shutil.copy(native.file("*-image-*"), tmp_path)
    os.chdir(tmp_path)
    run("sh", "-c", load)
    log, token = tmp_path / "log", tmp_path / "tenure.token"
    with open(log, "w") as output, subprocess.Popen(f"exec {start}", shell=True, stdout=output,
                                                    stderr=output) as node:
        try:
            wait_until(lambda: "export" in log.read_text() or node.poll() is not None, "the URL",
                       HANG_S)
            [url] = re.findall(r"export TENURE_SOCKET='(.*)'", log.read_text())
            check(LOCKED in run("sh", "-c", lock), "no lock in the container")
            said = run("env", f"TENURE_SOCKET={url}", f"PYTHONPATH={ROOT}/client/python",
                       sys.executable, "-c", code_block("Tenure", "README.md"))
            check(LOCKED in said, f"on the host: {said}")
            check(token.stat().st_mode & 0o077 == 0, "others can read the token")
            secret, _, root = token.read_text().partition("\n")
            token.write_text(f"{secret[:-8]}00000000\n{root}")
            refused = subprocess.run([native.prefix / "bin/tenure", f"--socket={url}", "count"],
                                     capture_output=True, text=True, check=False)
            check("DENIED" in refused.stdout + refused.stderr, f"with a wrong token: {refused}")
        finally:
            node.terminate()
            print(log.read_text())
    check(node.returncode == 0, f"the container exits with {node.returncode}")


def case_release_image(native: Release) -> None:
    """Under a user id that it does not know, the image serves, runs commands, and restarts."""
    load_image(native)
    with container("-u", "54321", "--read-only", "--cap-drop", "ALL", "--network", "none",
                   "--entrypoint", "tenure-dev", "tenure", "--log-level", "info") as node:
        def await_start(count: int) -> str:
            wait_until(lambda: run("docker", "logs", node).count("docker cp") == count,
                       "the node is ready", HANG_S, 0.1)
            return run("docker", "exec", node, "cat", "/var/lib/tenure/dev.token")

        token = await_start(1)
        run("docker", "exec", node, "tenure", "claim", "box", "--owner=gateway", "--ttl=1h")
        said = run("docker", "exec", node, "tenure", "hold", "job", "--", "/bin/sh", "-ec",
                   "echo a | awk 1 | sed s/a/b/ | gzip | zcat | grep b | xargs nice nohup true;"
                   "install -m 600 /etc/group /run/tenure/copy; flock /run/tenure/copy sync;"
                   "getent passwd tenure; find /etc -name group; printenv PATH; date;"
                   "timeout 0.1 sleep infinity || /usr/bin/env /bin/bash -c 'echo {1..3}'")
        check("1 2 3" in said, said)
        run("docker", "restart", node)
        check(await_start(2) == token, "a restart has changed the token")
        run("docker", "exec", node, "tenure", "--deadline=60s", "renew", "box", "--owner=gateway")


@contextlib.contextmanager
def systemd_machine(release: Release, suite: str, root: pathlib.Path) -> Iterator[Machine]:
    """A container under that suite's systemd, with no network and the release's files at /mnt."""
    require_engine()
    unpack_suite(suite, release.arch, root, "systemd", "base-files", "base-passwd", "bash",
                 "coreutils", "dash", "grep", "gzip", "mount", "passwd", "tar")
    for name in ("passwd", "group"):
        shutil.copy(root / f"usr/share/base-passwd/{name}.master", root / "etc" / name)
    (root / "etc/machine-id").touch()  # without it, systemd asks the questions of a first boot
    (root / "usr/local").mkdir(exist_ok=True)
    image = f"tenure-systemd-{os.getpid()}"
    with contextlib.ExitStack() as stack:
        run("sh", "-c", 'tar -c -C "$0" . | docker import - "$1"', root, image)
        stack.callback(run, "docker", "rmi", image)
        machine = Machine(image, release.dist, "--network=none", *FOR_SYSTEMD)
        stack.callback(machine.close)
        boot(machine)
        try:
            yield machine
        finally:
            print(machine.sh("journalctl -n 20 -u tenured"))


@pytest.mark.long_only
@pytest.mark.parametrize("suite", ["bullseye", "bookworm", "trixie"])
def case_release_service(native: Release, suite: str, tmp_path: pathlib.Path) -> str:
    """Installed as the manual says, the tar file's node serves and restarts under systemd. It also
    does so if the unit answers an unknown system call with EPERM, as older units do, or kills for
    it, which is systemd's default."""
    with systemd_machine(native, suite, tmp_path / suite) as machine:
        machine.sh(f"cd /mnt\n{code_block('Install the tar file').replace('amd64', native.arch)}")
        said = machine.sh("tenure --deadline 60s cluster init; "
                          "tenure --deadline 60s claim box --owner gateway --ttl 1h")
        [token] = [word for word in said.split() if word.startswith("token=")]
        before = machine.service("MainPID")
        machine.sh(f"kill -KILL {before}")
        wait_until(lambda: machine.service("MainPID") not in ("0", before), "a new process", HANG_S)
        check_lease(machine, token)
        for error in ("ENOSYS", "EPERM", ""):
            machine.sh(f"""unit=/etc/systemd/system/tenured.service.d; mkdir -p $unit
                printf '[Service]\\nSystemCallErrorNumber={error}\\n' >$unit/error.conf
                systemctl daemon-reload; systemctl restart tenured
                grep '^Seccomp:.2' /proc/$(systemctl show --value -p MainPID tenured)/status
                test $(stat -c %a /run/tenure/api.sock) = 660""")
            check_lease(machine, token)
        return f"systemd {machine.sh('systemctl --version').split()[1]}"


def follow_advice(command: str, folder: pathlib.Path) -> None:
    os.chdir(folder)
    try:
        run("sh", "-c", command)
        run("build/bin/tenure", "--socket=build/tour/1/api.sock", "--deadline=60s", "claim", "box")
    finally:
        succeeds("sh", "-c", "build/bin/tenure cluster dev --stop --dir build/tour")


def case_release_other_linux(native: Release, tmp_path: pathlib.Path) -> None:
    """The advice works, with the release's image in the place of its build."""
    load_image(native)
    build, _, rest = code_block("Static programs from Docker").partition(" && ")
    check(build == "docker build -t tenure .", build)
    follow_advice(rest, tmp_path)


def copy_source(folder: pathlib.Path) -> pathlib.Path:
    folder.mkdir()
    run("sh", "-c", 'cd "$0" && git ls-files -z | xargs -0 cp --parents -t "$1"', ROOT, folder)
    return folder


@pytest.mark.long_only
def case_release_dockerfile(native: Release, tmp_path: pathlib.Path) -> None:
    """Dockerfile gives the settings, files, modes and owners that the release's image has."""
    def describe() -> tuple[dict[str, object], str]:
        config = json.loads(run("docker", "inspect", "-f", "{{json .Config}}", "tenure"))
        files = run("docker", "run", "--rm", "-u", "0", "--entrypoint", "sh", "tenure", "-c",
                    "find /bin /usr /var /run /tmp | sort | xargs stat -c '%n %a %u:%g'")
        return {key: value for key, value in config.items() if value and key != "Image"}, files

    require_debian()
    follow_advice(code_block("Static programs from Docker"), copy_source(tmp_path / "source"))
    built = describe()
    load_image(native)
    check(built == describe(), f"{built}\ndiffers from the release's\n{describe()}")


@pytest.mark.long_only
def case_release_twice(native: Release, foreign: Release, tmp_path: pathlib.Path) -> None:
    source = copy_source(tmp_path / "another-directory")
    date = os.environ.get("SOURCE_DATE_EPOCH") or run("git", "-C", ROOT, "log", "-1",
                                                      "--format=%ct")
    (source / "build").mkdir()
    run("cp", "-a", ROOT / "build/sysroot", source / "build")
    for release in (native, foreign):
        run("env", "CCACHE_DISABLE=1", f"SOURCE_DATE_EPOCH={date}", source / "scripts/release",
            "--arch", release.arch)
        run("diff", "-r", release.dist, source / release.dist.relative_to(ROOT))
