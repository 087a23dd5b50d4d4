"""Plays the manual's steps that upgrade the plugin, go back, and remove it.

DeerFlow's installer and loader are the real ones. They work on a project that has none of
DeerFlow's dependencies, so that uv needs only the two wheels that the test serves on loopback.
"""
import functools
import http.server
import importlib.metadata
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import threading
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from console import ROOT
from release import LAST
from ways import MANUAL, block

PROJECT = """
project = {name = "deer-flow", version = "0", requires-python = ">=3.12"}
dependency-groups = {extensions = []}
tool.uv.default-groups = ["extensions"]
"""
# DeerFlow's command, which its environment lacks if DeerFlow runs from its source.
COMMAND = f"""#!{sys.executable}
from deerflow.tui.cli import main
raise SystemExit(main())
"""
# The project must have msgpack itself, so the program imports it before it adds DeerFlow's path.
LOAD = f"""
import msgpack, site
site.addsitedir("{sysconfig.get_path('purelib')}")
import yaml
from deerflow.extensions.loader import ExtensionSpec, load_extensions
(entry,) = yaml.safe_load(open("../config.yaml"))["plugins"]
assert entry["required"] and not load_extensions([ExtensionSpec(**entry)])[1]
"""


@pytest.fixture(scope="module")
def variables(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """An environment in which uv finds msgpack and setuptools, repacked from DeerFlow's."""
    folder = tmp_path_factory.mktemp("wheels")
    for name in ("msgpack", "setuptools"):
        found = importlib.metadata.distribution(name)
        with zipfile.ZipFile(folder / f"{name}-{found.version}-py3-none-any.whl", "w") as wheel:
            for file in found.files or ():
                wheel.write(file.locate(), file)
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=folder)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        (folder / "uv").mkdir()
        (folder / "uv/uv.toml").write_text(
            f'no-index = true\nfind-links = ["http://127.0.0.1:{server.server_port}/"]\n')
        # Newer versions of uv build no environment on the Python of another, so they need its base.
        python = Path(sys.executable)
        (folder / "deerflow").write_text(COMMAND)
        (folder / "deerflow").chmod(0o755)
        yield {"PATH": f"{folder}:{python.parent}:{python.resolve().parent}:{os.environ['PATH']}",
               "XDG_CONFIG_HOME": str(folder), "UV_CACHE_DIR": str(folder / "cache"),
               "PYTHONPYCACHEPREFIX": sys.pycache_prefix or ""}
        server.shutdown()


@pytest.fixture(scope="module")
def releases(tmp_path_factory: pytest.TempPathFactory, variables: dict[str, str]) -> Path:
    """Has a directory for the "last" release and for "today", with its source and its wheel."""
    folder = tmp_path_factory.mktemp("releases")
    source = subprocess.check_output(
        ["git", "-C", ROOT, "archive", "--prefix=last/", LAST, "client/python"])
    subprocess.run(["tar", "-x", "-C", folder], input=source, check=True)
    shutil.copytree(f"{ROOT}/client/python", folder / "today/client/python")
    for release in list(folder.iterdir()):
        shutil.copytree(release / "client/python", release / "built")
        subprocess.run(["uv", "build", "-q", "--wheel", "-o", release, release / "built"],
                       env=variables, check=True)
    return folder


class Host:
    """The manual's reader has `~/deer-flow`, and one release in `~/tenure` and `$WHEEL`."""

    def __init__(self, home: Path, releases: Path, variables: dict[str, str]) -> None:
        self.home, self.releases = home, releases
        self.variables = {**variables, "HOME": str(home)}
        self.backend, self.config = home / "deer-flow/backend", home / "deer-flow/config.yaml"
        self.backend.mkdir(parents=True)
        (self.backend / "pyproject.toml").write_text(PROJECT)
        self.config.write_text("models: []\n")
        self.run("cd ~/deer-flow/backend; uv sync")

    def run(self, script: str) -> str:
        return subprocess.check_output(["sh", "-ec", script], cwd=self.home, env=self.variables,
                                       input="y\n", text=True)

    def play(self, release: str, *steps: str) -> None:
        """Runs the steps with that release, and checks that a gateway would load exactly it."""
        shutil.rmtree(self.home / "tenure", ignore_errors=True)
        shutil.copytree(self.releases / release / "client", self.home / "tenure/client")
        self.variables["WHEEL"] = str(next((self.releases / release).glob("*.whl")))
        for step in steps:
            self.run(step)
        loaded = self.run(block("__version__")).split()[1]
        assert sources(Path(loaded)) == sources(self.home / "tenure/client/python/tenure")
        subprocess.run([self.backend / ".venv/bin/python", "-c", LOAD], cwd=self.backend,
                       env=self.variables, check=True)


def sources(package: Path) -> dict[Path, bytes]:
    return {file.relative_to(package): file.read_bytes() for file in package.rglob("*.py")}


@pytest.fixture
def host(tmp_path: Path, releases: Path, variables: dict[str, str]) -> Host:
    return Host(tmp_path, releases, variables)


INSTALL, UPGRADE = block("extensions install"), block("extensions upgrade")
REMOVE = "cd ~/deer-flow/backend; " + re.findall(r"uv run [\w -]* remove tenure", MANUAL)[0]
WHEEL, REPLACE = block("uv pip install"), block("unzip")
ENTRY = f"cat > ~/deer-flow/config.yaml <<'END'\n{block('plugins:')}END"
SOURCE = WHEEL.replace('"$WHEEL"', "~/tenure/client/python")
COPY = 'uv pip install --target copy "$WHEEL"; cp -r copy/tenure copy/msgpack ~/deer-flow/backend'


@pytest.mark.parametrize("first, later", [(WHEEL, WHEEL), (SOURCE, WHEEL), (COPY, REPLACE)],
                         ids=["wheel", "source", "copy"])
def test_upgrade_and_back(host: Host, first: str, later: str) -> None:
    host.play("last", first, ENTRY)
    host.play("today", later)
    host.play("last", later)


def test_installer_upgrades_and_goes_back(host: Host) -> None:
    host.play("last", INSTALL)
    config = yaml.safe_load(host.config.read_text())
    config["plugins"][0]["config"] = {"allow_other_urls": True}
    host.config.write_text(yaml.safe_dump(config))
    host.play("today", UPGRADE)
    host.play("last", UPGRADE)
    assert yaml.safe_load(host.config.read_text()) == config
    host.play("last", REMOVE, WHEEL, ENTRY)


@pytest.mark.parametrize("first", [WHEEL, COPY], ids=["wheel", "copy"])
def test_change_to_the_installer_and_remove(host: Host, first: str) -> None:
    """The installer keeps the plugin's existing entry in config.yaml, and adds no second one."""
    host.play("last", first, ENTRY)
    host.play("today", "cd ~/deer-flow/backend; rm -rf tenure msgpack", INSTALL)
    host.run(REMOVE)
    assert yaml.safe_load(host.config.read_text())["plugins"] == []
