"""The packages in a fresh Debian: first without an init system, then under systemd."""
import contextlib
import os
import pathlib
import platform
import subprocess

import pytest

from harness import Skip, check, wait_until
from test_unit import ROOT, values_of

APT = "apt-get -q -y --no-install-recommends -o Dpkg::Use-Pty=0"
CONFIG = "/etc/tenure/tenured.conf"
# PID 1 waits, and then becomes systemd on the container's own part of the cgroup tree.
INIT = """until [ -e /run/boot ]; do sleep 0.2; done
mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec /lib/systemd/systemd --unit=basic.target"""
# These would configure the kernel, which is the host's.
MASKED = "systemd-sysctl systemd-binfmt systemd-modules-load proc-sys-fs-binfmt_misc.automount"
# systemd mounts file systems to confine a service.
FOR_SYSTEMD = ("--cgroupns=private", "--cap-add=SYS_ADMIN", "--security-opt=apparmor=unconfined",
               "--tmpfs", "/sys/fs/cgroup")


def run(*command):
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          timeout=3000, check=False)
    check(done.returncode == 0, f"{command[-1]}: exit {done.returncode}\n{done.stdout[-4000:]}")
    return done.stdout.strip()


class Machine:
    """A container of the bare image, with a folder of the host at /mnt."""

    def __init__(self, image, folder, *options):
        self.id = run("docker", "run", "-d", "-v", f"{folder}:/mnt:ro", "-v", "/var/lib",
                      "--tmpfs", "/run", "-e", "DEBIAN_FRONTEND=noninteractive",
                      "-e", "container=docker", *options, image, "sh", "-c", INIT).split()[-1]

    def close(self):
        run("docker", "rm", "-f", "-v", self.id)

    def sh(self, script):
        return run("docker", "exec", self.id, "bash", "-e", "-o", "pipefail", "-c", script)

    def succeeds(self, script):
        return subprocess.run(["docker", "exec", self.id, "sh", "-c", script], capture_output=True,
                              check=False).returncode == 0

    def wait_for(self, script):
        wait_until(lambda: self.succeeds(script), script, 60, 0.2)

    def service(self, name):
        return self.sh(f"systemctl show --value -p {name} tenured")


def require_image(image):
    if subprocess.run(["sh", "-c", "docker info"], capture_output=True, check=False).returncode:
        raise Skip("`docker info` fails")
    if subprocess.run([ROOT / "tests" / "container" / "base", image], check=False).returncode:
        raise Skip(f"there is no image {image}, and none could be made")


def build(suite, image):
    """Returns the folder with the packages for that release."""
    if "TENURE_PACKAGES" in os.environ:
        return os.environ["TENURE_PACKAGES"]
    if platform.freedesktop_os_release().get("VERSION_CODENAME") == suite:
        run(ROOT / "scripts" / "package")
        return ROOT / "build" / "packages"
    folder = ROOT / "build" / f"packages-{suite}"
    run("rm", "-rf", folder)
    folder.parent.mkdir(exist_ok=True)
    with contextlib.closing(Machine(image, ROOT, "-v", "/src", "--cpu-shares=256")) as machine:
        machine.sh("tar -C /mnt -c --exclude=./build --exclude=./.git . | tar -C /src -x; "
                   "/src/scripts/package")
        run("docker", "cp", f"{machine.id}:/src/build/packages", folder)
    return folder


def upgrade(machine):
    """To the same programs under a higher version, with a changed configuration file in place."""
    machine.sh(f"""echo '# ours' >>{CONFIG}; cd "$(mktemp -d)"; dpkg-deb -R /mnt/tenure_*.deb new
        sed -i '/^Version:/s/$/.1/' new/DEBIAN/control; dpkg-deb -Znone -b new new.deb
        {APT} install ./new.deb; dpkg-query -W tenure | grep '[.]1$'; grep '# ours' {CONFIG}""")


def check_lease(machine, token):
    machine.wait_for("tenure status --ready")
    said = machine.sh("tenure renew box --owner gateway --ttl 1h")
    check("RENEWED" in said and token in said.split(), f"the lease with {token}: {said}")


def check_without_init(machine):
    """Returns the token of a lease that stays in the data directory."""
    # A registry's image drops documents and forbids starting services; a real host does neither.
    machine.sh(f"""rm -f /etc/dpkg/dpkg.cfg.d/docker /usr/sbin/policy-rc.d; apt-get -q update
        {APT} install /mnt/*.deb; useradd -G tenure member; useradd stranger""")
    check(not machine.succeeds("grep -r backports /etc/apt/sources.list*"), "no backports")
    text = machine.sh("cat /lib/systemd/system/tenured.service")
    [user], [command], [folder] = (values_of(name, text)
                                   for name in ("User", "ExecStart", "RuntimeDirectory"))
    program, arguments = command.split(maxsplit=1)

    def start():
        machine.sh(f"""install -d -o {user} -g {user} /run/{folder}
            start-stop-daemon -S -b -m -p /run/node.pid -c {user} -a {program} -- {arguments}""")
        machine.wait_for(f"[ $(stat -c %U /run/{folder}/api.sock) = {user} ]")

    def stop():
        machine.sh("kill $(cat /run/node.pid); flock /var/lib/tenure/lock rm /run/node.pid")

    start()
    machine.sh("tenure cluster init --voters 1")
    said = machine.sh("runuser -u member -- tenure claim box --owner gateway --ttl 1h")
    [token] = [word for word in said.split() if word.startswith("token=")]
    check(not machine.succeeds("runuser -u stranger -- tenure owner box"), "a stranger is let in")
    check(not machine.succeeds("runuser -u member -- ls /var/lib/tenure"), "a client reads data")
    upgrade(machine)
    stop()
    start()
    check_lease(machine, token)
    check_clients(machine)
    stop()
    machine.sh(f"{APT} remove tenure; test -e {CONFIG}; {APT} purge tenure; test ! -e {CONFIG}")
    return token


def check_clients(machine):
    said = machine.sh(f"""{APT} install gcc libc6-dev pkgconf >/dev/null 2>&1; cd "$(mktemp -d)"
        examples=/usr/share/doc/tenure/examples
        cc $examples/stop.c -o stop $(pkg-config --cflags --libs tenure)
        cc $examples/stop.c -o static -static $(pkg-config --static --cflags --libs tenure)
        cc $examples/embed.c -o embed $(pkg-config --cflags --libs tenure-node)
        cc $examples/gateway/*.c -o gateway -pthread $(pkg-config --cflags --libs tenure-node)
        ./stop a true; ./static b true; ./embed . c --listen 127.0.0.1:0 >said &
        timeout 60 sh -c 'until [ -S tenure.sock ]; do sleep 0.2; done'
        tenure cluster init --voters 1 --socket tenure.sock
        timeout 60 sh -c 'until [ -s said ]; do sleep 0.2; done'; kill $!; wait $!; cat said""")
    wanted = ["a: stopped", "b: stopped", "c: GRANTED"]
    check(all(line in said.splitlines() for line in wanted), said)
    if not machine.succeeds("grep bookworm /etc/os-release"):  # which has no python3-tenure
        machine.sh("python3 -c 'import tenure; "
                   "assert tenure.Client().claim(\"d\", ttl_ms=1000).ok'")


def boot(machine):
    pid = run("docker", "inspect", "-f", "{{.State.Pid}}", machine.id)
    cgroups = pathlib.Path(f"/proc/{pid}/cgroup").read_text(encoding="ascii").splitlines()
    if not any(line.startswith("0::") and machine.id in line for line in cgroups):
        raise Skip("the steps under systemd cannot run: containers get no cgroup v2 here")
    machine.sh(f"systemctl mask {MASKED}; touch /run/boot")
    machine.wait_for("systemctl is-active basic.target")


def check_old_data(machine, token):
    """Data from before the package is left alone until the operator says so; then it is served."""
    said = machine.sh(f"chown -R root: /var/lib/tenure; {APT} install /mnt/tenure_*.deb")
    check("is masked" in said and machine.service("ActiveState") == "inactive", said)
    machine.sh("systemctl unmask tenured && systemctl enable --now tenured")
    check_lease(machine, token)
    machine.sh(f"""cd /proc/{machine.service('MainPID')}
        grep '^Seccomp:.2' status; grep ' / / ro,' mountinfo; test "$(stat -c %U .)" = tenure""")
    said = machine.sh("systemd-analyze verify tenured.service")
    check(not said, f"systemd-analyze verify: {said}")


def check_restarts(machine, token):
    machine.sh("touch /run/tenure/kept; systemctl restart tenured; test -e /run/tenure/kept")
    for event in (lambda: machine.sh("systemctl kill -s KILL tenured"), lambda: upgrade(machine)):
        before = machine.service("MainPID")
        event()
        wait_until(lambda: machine.service("MainPID") not in ("0", before), "a new process", 60)
        check_lease(machine, token)
    for code, path in (("2", CONFIG), ("3", "/var/lib/tenure/identity")):
        machine.sh(f"systemctl stop tenured; cp {path} /run/good; echo nonsense >{path}")
        check(not machine.succeeds("systemctl start tenured"), f"it starts with a bad {path}")
        machine.sh("sleep 3")  # longer than RestartSec
        found = [machine.service(name) for name in ("ExecMainStatus", "ActiveState", "NRestarts")]
        check(found == [code, "failed", "0"], f"with a bad {path}: {found}")
        machine.sh(f"cat /run/good >{path}; systemctl start tenured")
    check_lease(machine, token)
    machine.sh(f"{APT} purge tenure; test ! -e /run/tenure/api.sock")


def check_purge_unmasks(machine):
    """A purge removes the mask that the package made, and leaves that of an administrator."""
    left = "find /etc/systemd/system -name '*tenured*'"
    install = f"{APT} install /mnt/tenure_*.deb; test -L /etc/systemd/system/tenured.service"
    check(not machine.sh(left), f"left by a purge: {machine.sh(left)}")
    machine.sh(f"{install}; systemctl unmask tenured; systemctl mask tenured; {APT} purge tenure")
    check(machine.sh(left) == "/etc/systemd/system/tenured.service", machine.sh(left))
    machine.sh(f"systemctl unmask tenured; {install}; {APT} purge tenure; rm -r /var/lib/tenure")
    check(not machine.sh(left), f"left by a purge: {machine.sh(left)}")


def check_new_host_joins(machine):
    """As the manual has it: the service starts empty, and is then given a token."""
    machine.sh(f"""{APT} install /mnt/tenure_*.deb
        systemctl is-active tenured; systemctl is-enabled tenured
        systemd-run tenured --data /var/lib/first --socket /run/first.sock --listen 127.0.0.1:7430
        export TENURE_SOCKET=/run/first.sock; tenure cluster init; tenure cluster invite >/run/token
        install -o tenure -m 600 /run/token /etc/tenure/join-token
        sed -i 's/^# join_file/join_file/' {CONFIG}; systemctl restart tenured""")
    machine.wait_for("tenure take box --owner gateway --ttl 1m")
    machine.sh("rm /etc/tenure/join-token; systemctl restart tenured")
    machine.wait_for("tenure renew box --owner gateway")


def check_restore(machine):
    """As docs/backup.md has it for the package, from a file that only root can read."""
    machine.wait_for("cd; tenure snapshot save tenure.snap")
    machine.sh(f"""cd
        systemctl stop tenured; mv /var/lib/tenure /var/lib/tenure.old
        install -d -o tenure -g tenure -m 700 /var/lib/tenure
        tenure snapshot restore tenure.snap --wait-for-holders 0s
        sed -i 's/^join_file/# join_file/' {CONFIG}; systemctl start tenured""")
    machine.wait_for("tenure renew box --owner gateway --ttl 1h --reestablish")


@pytest.mark.engine
@pytest.mark.long_only
@pytest.mark.parametrize("suite", ["bookworm", "trixie"])
def case_debian(suite):
    image = f"debian:{suite}-slim"
    require_image(image)
    with contextlib.closing(Machine(image, build(suite, image), *FOR_SYSTEMD)) as machine:
        token = check_without_init(machine)
        machine.sh(f"{APT} install lintian systemd")
        findings = machine.sh("runuser -u stranger -- lintian --fail-on error /mnt/*.deb")
        boot(machine)
        check_old_data(machine, token)
        check_restarts(machine, token)
        check_purge_unmasks(machine)
        check_new_host_joins(machine)
        check_restore(machine)
        version = machine.sh("systemctl --version").split()[1]
    return f"passed, also under systemd {version}; lintian says: {findings or 'nothing'}"
