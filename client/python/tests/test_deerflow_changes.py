"""A change of DeerFlow that the plugin does not know stops a gateway or a script at its start.

Each test plants one change in a copy of the package `deerflow`. That is DeerFlow itself under
tests/deerflow/run, and elsewhere the stand-in of deerflow_shape.py.
"""

import importlib
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys

import pytest

import deerflow_shape

deerflow_shape.provide()

pytestmark = pytest.mark.slow

URL = "tenure+unix:///none.sock"
CLASS = "RedisOwnershipStore"
LOOK_UP = f"from .redis import {CLASS}"
ANNOUNCEMENT = "sandbox ownership is in Tenure"
PROGRAMS = {
    "gateway": "import app.gateway.app" if "TENURE_TEST_DEERFLOW" in os.environ else
               "import tenure.deerflow; tenure.deerflow.install_extension(None, None)",
    "script": "__file__ = 'script.py'; import tenure.deerflow; tenure.deerflow.install()",
}


class Copy:
    """Of the package. `restore` undoes the changes, so that its bytecode serves all tests."""

    def __init__(self, directory):
        self.directory, self.saved = directory, {}
        package = pathlib.Path(importlib.import_module("deerflow").__file__).parent
        shutil.copytree(package, directory / "deerflow")
        self.redis, self.provider = (
            directory / pathlib.Path(module.__file__).relative_to(package.parent) for module in
            (deerflow_shape.redis_module(), importlib.import_module(deerflow_shape.PROVIDER)))
        self.factory = self.redis.with_name("factory.py")

    def edit(self, path, old="", new="", end=""):
        text = path.read_text("utf-8")
        self.saved.setdefault(path, text)
        assert old in text, f"{path.name} no longer has {old!r}"
        path.write_text(f"{text.replace(old, new)}\n{end}\n", "utf-8")

    def move(self, path, name):
        self.edit(path)
        path.rename(path.with_name(name))

    def restore(self):
        while self.saved:
            path, text = self.saved.popitem()
            path.write_text(text, "utf-8")

    def start(self, program, url=URL):
        config = self.directory / "config.yaml"
        config.write_text(json.dumps({
            "plugins": [{"use": "tenure.deerflow:install_extension", "required": True}],
            "stream_bridge": None,
            "sandbox": {"use": f"{deerflow_shape.PROVIDER}:AioSandboxProvider",
                        "ownership": {"type": "redis", "redis_url": url, "key_prefix": "a"}}}))
        return subprocess.run(
            [sys.executable, "-c", f"import logging; logging.basicConfig(level='INFO'); {program}"],
            capture_output=True, text=True, check=False, cwd=self.directory,
            env={**os.environ, "PYTHONPATH": os.pathsep.join([str(self.directory), *sys.path]),
                 "DEER_FLOW_CONFIG_PATH": str(config), "DEER_FLOW_HOME": str(self.directory)})


@pytest.fixture(scope="module")
def package(tmp_path_factory):
    return Copy(tmp_path_factory.mktemp("planted"))


@pytest.fixture
def copy(package):
    yield package
    package.restore()


def moved_module(copy):
    copy.move(copy.redis, "redis_store.py")
    copy.edit(copy.factory, "from .redis ", "from .redis_store ")


def renamed_class(copy):
    copy.edit(copy.redis, CLASS, "RedisLeaseStore")
    copy.edit(copy.factory, CLASS, "RedisLeaseStore")


def new_method(copy):
    copy.edit(copy.redis, end=f"{CLASS}.transfer = lambda self, sandbox_id, heir: True")


def new_argument_of_the_class(copy):
    copy.edit(copy.factory, f"return {CLASS}(", f"return {CLASS}(region=None,")


def new_argument_of_a_method(copy):
    copy.edit(copy.redis, "def take(self, sandbox_id: str", "def take(self, sandbox_id, age=0")


def factory_that_keeps_the_class(copy):
    copy.edit(copy.factory, LOOK_UP, "pass", end=LOOK_UP)


def renamed_factory(copy):
    copy.edit(copy.provider, end="del make_sandbox_ownership_store")


@pytest.mark.parametrize("program", PROGRAMS)
@pytest.mark.parametrize("plant", [
    moved_module, renamed_class, new_method, new_argument_of_the_class, new_argument_of_a_method,
    factory_that_keeps_the_class, renamed_factory])
def test_change_stops_the_start_and_names_the_cure(copy, plant, program):
    plant(copy)
    done = copy.start(PROGRAMS[program])
    assert done.returncode != 0 and ANNOUNCEMENT not in done.stderr, done.stderr
    assert "upgrade the package tenure, or go back to the previous version" in done.stderr


@pytest.mark.parametrize("program", PROGRAMS)
def test_unchanged_copy_starts(copy, program):
    """A script has not chosen its URL yet, so it announces Tenure with its first store."""
    done = copy.start(PROGRAMS[program])
    assert done.returncode == 0, done.stderr
    assert (ANNOUNCEMENT in done.stderr) == (program == "gateway"), done.stderr


def test_change_stops_a_program_that_a_pth_file_has_prepared(copy):
    """Python prints an error of such a file, and then runs the program."""
    manual = (pathlib.Path(__file__).parents[3] / "docs/pool-reference.md").read_text("utf-8")
    (copy.directory / "tenure.pth").write_text(re.search(r"`(import os;.*?)`", manual)[1])
    renamed_class(copy)
    done = copy.start("import os, site; os.environ['USE_TENURE'] = '1'; site.addsitedir('.'); "
                      "print('started'); import deerflow.community.aio_sandbox; print('imported')")
    assert done.stdout == "started\n" and "upgrade the package" in done.stderr, done.stderr


def test_waiting_install_covers_a_program_that_imports_only_the_store(copy):
    package = deerflow_shape.redis_module().__package__
    done = copy.start(
        "import tenure.deerflow; tenure.deerflow.install()\n"
        f"from {package}.redis import {CLASS}\n"
        f"{CLASS}(owner_id='A', redis_url='redis://127.0.0.1:1/0', ttl_seconds=1)")
    assert "redis_url must be tenure+unix" in done.stderr, done.stderr


def test_waiting_install_stops_a_second_try_too(copy):
    renamed_class(copy)
    done = copy.start(
        "import contextlib, tenure.deerflow; tenure.deerflow.install()\n"
        f"with contextlib.suppress(Exception): import {deerflow_shape.PROVIDER}\n"
        f"import {deerflow_shape.redis_module().__name__}")
    assert "upgrade the package tenure" in done.stderr, done.stderr


def test_gateway_with_a_url_of_redis_does_not_start(copy):
    done = copy.start(PROGRAMS["gateway"], "redis://127.0.0.1:1/0")
    assert done.returncode != 0 and "redis_url must be tenure+unix" in done.stderr, done.stderr
