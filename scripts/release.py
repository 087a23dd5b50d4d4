"""Builds a release into build/dist: for amd64 and arm64 a tar file, an image and a wheel of static
programs; the Debian packages; the Python and Node.js clients; the Helm chart; and SHA256SUMS.

It runs on Debian 12 or 13, installs what it needs with scripts/setup, and needs no Docker. On both,
the static programs get Debian 13's libraries, from build/sysroot: delete that directory to get
their newest versions. The same commit, compiler and Debian packages give the same tar files, images
and wheels of programs.

scripts/release starts this file. On Debian 12 that may be with Python 3.11, so use nothing newer.
"""
import argparse
import base64
import gzip
import hashlib
import io
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
import zipfile
from typing import NamedTuple

ROOT = pathlib.Path(__file__).resolve().parents[1]
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}  # Debian's names, and those of `uname -m`
PROGRAMS = ("bin/tenure", "bin/tenured", "libexec/tenure/tenured-lua")
# The image's other programs. After the first two, those that Debian's BusyBox lacks.
UTILITIES = ("busybox", "bash", "comm", "flock", "getent", "install", "join", "nice", "nohup",
             "printenv", "split")
LICENSES = "share/doc/tenure/licenses"
# The texts that Debian's copyright files refer to.
COMMON_LICENSES = ("Apache-2.0", "GPL-2", "GPL-3", "LGPL-2.1", "LGPL-3")
SECOND_NS = 1_000_000_000
# As the last stage of Dockerfile has it; the case package/dockerfile compares the two.
IMAGE_CONFIG = {
    "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
    "User": "1000:1000",
    "Volumes": {"/run/tenure": {}, "/var/lib/tenure": {}},
    "ExposedPorts": {"7420/tcp": {}, "7420/udp": {}, "7421/tcp": {}, "7422/tcp": {}},
    "StopSignal": "SIGTERM",
    "Healthcheck": {"Test": ["CMD", "tenure", "--deadline", "2s", "status", "--ready"],
                    "Interval": 2 * SECOND_NS, "Timeout": 3 * SECOND_NS,
                    "StartPeriod": 10 * SECOND_NS, "Retries": 5},
    "Entrypoint": ["tenured"],
}


class Entry(NamedTuple):
    """A member of an archive: a file with that content, a link to that path, or a directory."""
    content: bytes | str | None
    mode: int = 0o644
    uid: int = 0


Tree = dict[str, Entry]


def output_of(*command: str | pathlib.Path) -> str:
    return subprocess.run(command, check=True, text=True, stdout=subprocess.PIPE).stdout.strip()


def read_version() -> str:
    found = re.search(r"^project\(tenure VERSION (\S+)", (ROOT / "CMakeLists.txt").read_text(),
                      re.MULTILINE)
    assert found
    return found[1]


def read_date() -> int:
    """The time of the commit. A source without git, as in `docker build`, gets the present."""
    if "SOURCE_DATE_EPOCH" in os.environ:
        return int(os.environ["SOURCE_DATE_EPOCH"])
    if (ROOT / ".git").exists():
        return int(output_of("git", "-C", ROOT, "log", "-1", "--format=%ct"))
    return int(time.time())


VERSION = read_version()
DATE = read_date()


def sysroot_of(arch: str) -> pathlib.Path:
    subprocess.run([ROOT / "scripts/setup", "--portable", arch], check=True)
    return ROOT / "build/sysroot" / arch


def build_programs(arch: str, sysroot: pathlib.Path, work: pathlib.Path) -> Tree:
    """Returns what CMake installs, by its path below the prefix."""
    triplet = f"{MACHINES[arch]}-linux-gnu"
    libraries = sysroot / "usr/lib" / triplet
    stage = work / "stage"
    environment = {**os.environ, "SOURCE_DATE_EPOCH": str(DATE), "DESTDIR": "", "LDFLAGS": "",
                   "PKG_CONFIG_SYSROOT_DIR": str(sysroot), "PKG_CONFIG_PATH": "",
                   "PKG_CONFIG_LIBDIR": f"{libraries}/pkgconfig:{sysroot}/usr/share/pkgconfig"}
    options = ["TENURE_PORTABLE=ON", "TENURE_TESTS=OFF", "CMAKE_SYSTEM_NAME=Linux",
               "CMAKE_C_COMPILER=clang-22", f"CMAKE_C_COMPILER_TARGET={triplet}",
               f"CMAKE_SYSROOT={sysroot}", "CMAKE_C_FLAGS=",
               "CMAKE_FIND_ROOT_PATH_MODE_LIBRARY=ONLY", "CMAKE_FIND_ROOT_PATH_MODE_PACKAGE=ONLY",
               "CMAKE_FIND_ROOT_PATH_MODE_PROGRAM=NEVER"]
    # Unpacked files have their packages' dates, so ninja would not see that they have changed. And
    # CMake would forget the other options if it got another compiler.
    stamp, inputs = work / "inputs", "\n".join([(sysroot / "packages").read_text(), *options])
    if not stamp.exists() or stamp.read_text() != inputs:
        shutil.rmtree(work, ignore_errors=True)
        work.mkdir()
        stamp.write_text(inputs)
    shutil.rmtree(stage, ignore_errors=True)
    install = ["cmake", "--install", str(work), "--prefix", str(stage), "--strip", "--component"]
    print(f"release: building for {arch}, with the log in {work.relative_to(ROOT)}/log", flush=True)
    with open(work / "log", "w") as log:
        for command in (
                ["cmake", "--preset", "release", "-B", str(work), *(f"-D{it}" for it in options)],
                ["cmake", "--build", str(work), "-j", str(len(os.sched_getaffinity(0))),
                 "--target", "tenure", "tenured"],
                [*install, "tenure"], [*install, "tenure-doc"]):
            if subprocess.run(command, cwd=ROOT, env=environment, stdout=log,
                              stderr=log).returncode != 0:
                tail = (work / "log").read_text().splitlines()[-40:]
                sys.exit("\n".join([*tail, "release: the build failed, see above"]))
    files = {str(path.relative_to(stage)): path for path in stage.rglob("*") if path.is_file()}
    return {name: Entry(path.read_bytes(), 0o755 if path.stat().st_mode & 0o100 else 0o644)
            for name, path in files.items()}


def collect_licenses(*sysroots: pathlib.Path) -> Tree:
    """The copyright file of each package that scripts/setup asked for, and in SOURCES its source
    package. Nothing is shipped of the packages that only came with those."""
    files = {name: pathlib.Path("/usr/share/common-licenses", name) for name in COMMON_LICENSES}
    files["LICENSE"] = ROOT / "LICENSE"
    shipped = set()
    for sysroot in sysroots:
        sources = dict(line.split() for line in (sysroot / "packages").read_text().splitlines())
        for name in (sysroot / "wanted").read_text().split():
            files[f"{name}.copyright"] = sysroot / "usr/share/doc" / name / "copyright"
            shipped.add(f"{sources[name]}\n")
    return {"SOURCES": Entry("".join(sorted(shipped)).encode()),
            **{name: Entry(path.read_bytes()) for name, path in files.items()}}


def below(directory: str, tree: Tree) -> Tree:
    return {f"{directory}/{name}": entry for name, entry in tree.items()}


def pack_tar(tree: Tree) -> bytes:
    """Adds the directories that the tree implies. Nothing of this machine gets into the result."""
    parents = {str(parent): Entry(None, 0o755)
               for name in tree for parent in pathlib.PurePath(name).parents[:-1]}
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for name, (content, mode, uid) in sorted((parents | tree).items()):
            member = tarfile.TarInfo(name)
            member.mode, member.uid, member.mtime = mode, uid, DATE
            if isinstance(content, bytes):
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))
            else:
                member.type = tarfile.DIRTYPE if content is None else tarfile.SYMTYPE
                member.linkname = content or ""
                archive.addfile(member)
    return packed.getvalue()


def compress(data: bytes) -> bytes:
    return gzip.compress(data, compresslevel=6, mtime=0)


def make_tar_file(installed: Tree, sysroot: pathlib.Path) -> bytes:
    """Its one directory has the layout of /usr/local."""
    unit = (ROOT / "deploy/debian/tenure.tenured.service").read_bytes()
    return compress(pack_tar(below(f"tenure-{VERSION}", {
        **installed, **below(LICENSES, collect_licenses(sysroot)),
        "lib/systemd/system/tenured.service": Entry(unit.replace(b"/usr/", b"/usr/local/")),
        "share/tenure/tenured.conf": Entry((ROOT / "deploy/debian/tenured.conf").read_bytes()),
    })))


def collect_utilities(arch: str, packages: pathlib.Path) -> Tree:
    """The shells and utilities, with their loader and shared libraries."""
    tree: Tree = {}
    missing = [f"usr/bin/{name}" for name in UTILITIES]
    while missing:
        if (name := missing.pop()) in tree:
            continue
        # A library of a package may be an absolute link, which means a file of the packages.
        path = packages / name
        if path.is_symlink() and path.readlink().is_absolute():
            path = packages / path.readlink().relative_to("/")
        tree[name] = Entry(path.read_bytes(), 0o755)
        headers = output_of("env", "LC_ALL=C", "readelf", "--dynamic", "--program-headers", path)
        missing += re.findall(r"program interpreter: /(.*)]", headers)
        missing += [f"lib/{MACHINES[arch]}-linux-gnu/{library}"
                    for library in re.findall(r"Shared library: \[(?!ld-)(.*)]", headers)]
    # BusyBox has the same commands on each architecture, and only this machine's runs here. It
    # gets its own loader, because the machine's C library may be too old for it.
    native = pathlib.Path(f"{sysroot_of(output_of('dpkg', '--print-architecture'))}-image")
    [loader] = native.glob("usr/lib/*-linux-gnu/ld-linux*")
    commands = output_of(loader, "--library-path", loader.parent, native / "usr/bin/busybox",
                         "--list").split()
    return {f"usr/bin/{name}": Entry("busybox", 0o777) for name in commands} | tree


def make_image_layer(arch: str, installed: Tree, sysroot: pathlib.Path) -> bytes:
    """The image's whole file system."""
    packages = pathlib.Path(f"{sysroot}-image")
    accounts = packages / "usr/share/base-passwd"
    return pack_tar({
        **collect_utilities(arch, packages),
        **{name: Entry("usr/bin", 0o777) for name in ("bin", "sbin")},
        "usr/bin/tenure-dev": Entry((ROOT / "deploy/image/tenure-dev").read_bytes(), 0o755),
        **{f"usr/{name}": installed[name] for name in PROGRAMS},
        **below(f"usr/{LICENSES}", collect_licenses(sysroot, packages)),
        "etc/passwd": Entry((accounts / "passwd.master").read_bytes()
                            + b"tenure:x:1000:1000::/var/lib/tenure:/usr/sbin/nologin\n"),
        "etc/group": Entry((accounts / "group.master").read_bytes() + b"tenure:x:1000:\n"),
        "root": Entry(None, 0o700),
        "tmp": Entry(None, 0o1777),
        "var/tmp": Entry(None, 0o1777),
        "var/run": Entry("/run", 0o777),
        # Docker and OpenShift give the group 0 to a user id that the image does not know.
        "var/lib/tenure": Entry(None, 0o770, uid=1000),
        "run/tenure": Entry(None, 0o775, uid=1000),
        "run/tenure-join": Entry(None, 0o770, uid=1000),
    })


def make_image(arch: str, layer: bytes) -> bytes:
    """In the format of `docker save`."""
    created = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(DATE))
    layer_id = hashlib.sha256(layer).hexdigest()
    config = json.dumps({
        "architecture": arch, "os": "linux", "created": created, "config": IMAGE_CONFIG,
        "history": [{"created": created, "created_by": "scripts/release"}],
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{layer_id}"]}}).encode()
    config_name = f"{hashlib.sha256(config).hexdigest()}.json"
    manifest = [{"Config": config_name, "Layers": [f"{layer_id}/layer.tar"],
                 "RepoTags": [f"tenure:{VERSION}", "tenure:latest"]}]
    return compress(pack_tar({"manifest.json": Entry(json.dumps(manifest).encode()),
                              config_name: Entry(config), f"{layer_id}/layer.tar": Entry(layer)}))


def wheel_platforms(arch: str) -> list[str]:
    """A static program runs beside any C library."""
    return [f"{libc}_{MACHINES[arch]}" for libc in ("manylinux2014", "musllinux_1_1")]


def make_wheel(arch: str, installed: Tree, sysroot: pathlib.Path) -> bytes:
    """pip puts the three programs side by side into the environment's bin."""
    info = f"tenure_bin-{VERSION}.dist-info"
    tags = "".join(f"Tag: py3-none-{platform}\n" for platform in wheel_platforms(arch))
    tree = {
        **{f"tenure_bin-{VERSION}.data/scripts/{os.path.basename(name)}": installed[name]
           for name in PROGRAMS},
        **below(f"{info}/licenses", collect_licenses(sysroot)),
        f"{info}/METADATA": Entry(
            f"Metadata-Version: 2.1\nName: tenure-bin\nVersion: {VERSION}\n"
            "Summary: The node and the command line of Tenure, as static programs\n"
            "License: Apache-2.0, with libraries under the LGPL and other licences\n"
            "Description-Content-Type: text/markdown\n\n"
            "`tenured` and `tenure`, of the lease service Tenure. The Python client is the package "
            "`tenure`.\n".encode()),
        f"{info}/WHEEL": Entry("Wheel-Version: 1.0\nGenerator: scripts/release\n"
                               f"Root-Is-Purelib: false\n{tags}".encode()),
    }
    packed, record = io.BytesIO(), ""
    with zipfile.ZipFile(packed, "w") as archive:
        def add(name: str, content: bytes, mode: int) -> None:
            member = zipfile.ZipInfo(name, time.gmtime(DATE)[:6])
            member.external_attr = (0o100000 | mode) << 16
            archive.writestr(member, content, zipfile.ZIP_DEFLATED)

        for name, (content, mode, _) in tree.items():
            assert isinstance(content, bytes)
            add(name, content, mode)
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=")
            record += f"{name},sha256={digest.decode()},{len(content)}\n"
        add(f"{info}/RECORD", f"{record}{info}/RECORD,,\n".encode(), 0o644)
    return packed.getvalue()


def make_chart() -> bytes:
    """In the format of `helm package`, which also stores a link as the file that it points to."""
    chart = ROOT / "deploy/helm/tenure"
    files = {str(path.relative_to(chart)): path for path in chart.rglob("*") if path.is_file()}
    files["LICENSE"] = ROOT / "LICENSE"
    return compress(pack_tar({f"tenure/{name}": Entry(path.read_bytes())
                              for name, path in files.items()}))


def pack_node_client(out: pathlib.Path) -> None:
    """Packs a copy, because npm generates files beside the sources, and tests pack in parallel."""
    with tempfile.TemporaryDirectory() as copy:
        shutil.copytree(ROOT / "client/node", copy, dirs_exist_ok=True,
                        ignore=shutil.ignore_patterns("node_modules", "dist"))
        os.symlink(ROOT / "client/node/node_modules", f"{copy}/node_modules")
        output_of("npm", "pack", "--offline", "--ignore-scripts=false", "--loglevel=error",
                  "--pack-destination", out, copy)


def release_architecture(arch: str) -> pathlib.Path:
    """Returns the directory with the three files. Dockerfile unpacks layer.tar beside it."""
    sysroot, work = sysroot_of(arch), ROOT / f"build/portable-{arch}"
    installed = build_programs(arch, sysroot, work)
    layer = make_image_layer(arch, installed, sysroot)
    (work / "layer.tar").write_bytes(layer)
    out = work / "dist"
    shutil.rmtree(out, ignore_errors=True)
    out.mkdir()
    (out / f"tenure-{VERSION}-linux-{arch}.tar.gz").write_bytes(make_tar_file(installed, sysroot))
    (out / f"tenure-{VERSION}-image-{arch}.tar.gz").write_bytes(make_image(arch, layer))
    (out / f"tenure_bin-{VERSION}-py3-none-{'.'.join(wheel_platforms(arch))}.whl").write_bytes(
        make_wheel(arch, installed, sysroot))
    return out


def release_all() -> pathlib.Path:
    """Returns the directory of the release. It has SHA256SUMS only if it is complete."""
    out = ROOT / "build/dist"
    shutil.rmtree(out, ignore_errors=True)
    for arch in MACHINES:
        shutil.copytree(release_architecture(arch), out, dirs_exist_ok=True)
    print("release: building the Debian packages, with the log in build/packaging/log", flush=True)
    output_of(ROOT / "scripts/package")
    shutil.copytree(ROOT / "build/packages", out, dirs_exist_ok=True,
                    ignore=shutil.ignore_patterns("debug"))
    (out / f"tenure-{VERSION}.tgz").write_bytes(make_chart())
    pack_node_client(out)
    (out / "SHA256SUMS").write_text("".join(
        f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n"
        for path in sorted(out.iterdir())))
    return out


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/release", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--arch", choices=MACHINES, help="build only this architecture's tar file, "
                        "image and wheel, into build/portable-ARCH/dist")
    arch = parser.parse_args().arch
    try:
        out = release_architecture(arch) if arch else release_all()
    except subprocess.CalledProcessError as error:
        sys.exit(f"release: {error.cmd[0]} failed, see above")
    for path in sorted(out.iterdir()):
        print(f"{path.stat().st_size / 1e6:5.1f} MB  {path.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
