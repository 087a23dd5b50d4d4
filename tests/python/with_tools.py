"""The package under today's builders, installers and type checkers. Only tests/python/matrix runs
this, since it needs them."""
import os
import pathlib
import re
import sys

import pytest

from test_installed import EXAMPLE, PAGES, check_installation, run, sources

ROOT = pathlib.Path(__file__).resolve().parents[2]
PACKAGE = ROOT / "client/python"
CHECKERS = {"mypy": ("mypy", "--check-untyped-defs"), "ty": ("ty", "check"),
            "pyright": ("pyright", "--pythonpath", sys.executable)}
# What programs do with the blocking client's methods, besides calling them.
USES = """
import typing
import tenure

class Owners(typing.Protocol):
    def owner(self, key: str) -> tenure.Lease | None: ...

class Logging(tenure.Client):
    def release(self, key: str, **options: typing.Any) -> tenure.Outcome:
        return super().release(key, **options)

def retry[**P, T](function: typing.Callable[P, T]) -> typing.Callable[P, T]:
    return function

tenure.Client.take = retry(tenure.Client.take)  # type: ignore[method-assign]  # ty: ignore
client = Logging()
owners: Owners = client
typing.assert_type(tenure.Client.claim(client, "job", ttl_ms=1000), tenure.Outcome)
typing.assert_type(client.claim("job", ttl_ms=1000), tenure.Outcome)
typing.assert_type(next(client.leases()), tenure.Lease)
"""


@pytest.fixture
def source(tmp_path):
    return sources(ROOT, tmp_path)


def test_archives_build_without_a_deprecation(source, tmp_path):
    built = run(sys.executable, "-m", "build", "--no-isolation", "--outdir", tmp_path / "dist",
                tmp_path / "repository/client/python")
    assert not re.search("deprecat", built.stdout + built.stderr, re.IGNORECASE), built
    assert len(archives := list((tmp_path / "dist").iterdir())) == 2
    run("twine", "check", "--strict", *archives)
    run("uv", "pip", "install", "--target", tmp_path / "target", *tmp_path.glob("dist/*.tar.gz"))
    check_installation(f"{tmp_path}/target", {"PYTHONPATH": f"{tmp_path}/target"})


def test_builds_with_the_oldest_setuptools_that_it_allows(source, tmp_path):
    [oldest] = re.findall(r'"setuptools>=([\d.]+)"', (PACKAGE / "pyproject.toml").read_text())
    python = tmp_path / "old/bin/python"
    run("uv", "venv", "--python", sys.executable, tmp_path / "old")
    run("uv", "pip", "install", "--python", python, f"setuptools=={oldest}")
    run("uv", "pip", "install", "--python", python, "--no-build-isolation", "--no-cache",
        "--no-deps", "--target", tmp_path / "target", source["git"])
    check_installation(f"{tmp_path}/target", {"PYTHONPATH": f"{tmp_path}/target"})


@pytest.mark.parametrize("kind", ["wheel", "git"])
@pytest.mark.parametrize("installer", ["pip", "uv pip"])
def test_installs(source, tmp_path, installer, kind):
    run(*installer.split(), "install", "--target", tmp_path / "target", source[kind])
    check_installation(f"{tmp_path}/target", {"PYTHONPATH": f"{tmp_path}/target"})


@pytest.mark.timeout(300)
@pytest.mark.parametrize("checker", CHECKERS)
def test_examples_of_the_manual_have_right_types(checker, tmp_path):
    (tmp_path / "uses.py").write_text(USES)
    for page in ("README.md", *PAGES[:4]):
        for number, (code, _) in enumerate(EXAMPLE.findall((ROOT / page).read_text("utf-8"))):
            (tmp_path / f"{re.sub('[^a-zA-Z]', '_', page)}_{number}.py").write_text(code)
    assert len(files := list(tmp_path.iterdir())) >= 15
    run(*CHECKERS[checker], *files, cwd=tmp_path, env={**os.environ, "PYTHONPATH": PACKAGE})
