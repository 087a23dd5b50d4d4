"""What scripts/release makes for one architecture, and the containers in which tests try it."""
import contextlib
import dataclasses
import pathlib
import subprocess
import tempfile
from collections.abc import Iterator

from harness import Skip
from test_debian import run
from test_unit import ROOT

MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
PROGRAMS = ("bin/tenure", "bin/tenured", "libexec/tenure/tenured-lua")


@dataclasses.dataclass(frozen=True)
class Release:
    arch: str
    dist: pathlib.Path
    prefix: pathlib.Path  # the unpacked tar file

    def file(self, pattern: str) -> pathlib.Path:
        [path] = self.dist.glob(pattern)
        return path

    @property
    def layer(self) -> pathlib.Path:
        return self.dist.parent / "layer.tar"


def build_release(arch: str, folder: pathlib.Path) -> Release:
    """Compiles only what has changed, and unpacks the tar file into the folder."""
    run(ROOT / "scripts/release", "--arch", arch)
    release = Release(arch, ROOT / f"build/portable-{arch}/dist", folder)
    run("tar", "-x", "-f", release.file("*-linux-*"), "-C", folder, "--strip-components=1")
    return release


def require_engine() -> None:
    if subprocess.run("docker info", shell=True, capture_output=True, check=False).returncode != 0:
        raise Skip("`docker info` fails")


def load_image(release: Release) -> None:
    require_engine()
    run("docker", "load", "-i", release.file("*-image-*"))


def require_debian() -> str:
    """Returns the name of a bare image of Debian 13."""
    require_engine()
    image = "debian:trixie-slim"
    if subprocess.run([ROOT / "tests/container/base", image], check=False).returncode != 0:
        raise Skip(f"there is no image {image}, and none could be made")
    return image


@contextlib.contextmanager
def container(*arguments: str | pathlib.Path) -> Iterator[str]:
    """`docker run` in the background. A failure of the block prints the container's log."""
    name = run("docker", "run", "-d", *arguments).split()[-1]
    try:
        yield name
    except BaseException:
        print(run("docker", "logs", "--tail", "20", name))
        raise
    finally:
        run("docker", "rm", "-f", "-v", name)


def unpack_packages(arch: str, target: pathlib.Path, *packages: str,
                    sources: pathlib.Path = ROOT / "build/sysroot/sources") -> None:
    """Debian's packages with their dependencies, by default from the suite of the release."""
    run("bash", "-c", '. "$1" && unpack_packages "${@:2}"', "bash", ROOT / "scripts/setup", arch,
        target, sources, *packages)


def unpack_suite(suite: str, arch: str, target: pathlib.Path, *packages: str) -> None:
    """The same from another suite, at this machine's mirror."""
    mirror = run("bash", "-c", '. "$0" && mirror', ROOT / "tests/fresh/roots.sh")
    with tempfile.TemporaryDirectory() as sources:
        pathlib.Path(sources, "debian.list").write_text(
            "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] "
            f"{mirror} {suite} main\n")
        unpack_packages(arch, target, *packages, sources=pathlib.Path(sources))


def unpacked_command(root: pathlib.Path, name: str) -> list[pathlib.Path | str]:
    """Runs a program of unpacked packages with their C library, which may be newer than ours."""
    [loader] = root.glob("usr/lib/*-linux-gnu/ld-linux*")
    return [loader, "--library-path", loader.parent, root / "usr/bin" / name]
