"""Installs the package outside the checkout, as a user does, and runs the examples of its pages.

Each `python` block is a program of its own, or a file for pytest if it has tests. A `text` block
right after it is what it must print. The files that need a driver are in test_python_guide.py.
"""
import glob
import os
import re
import shutil
import subprocess
import sys
import tempfile

import pytest

from tenure.testing import RealNode

PAGES = ("docs/python.md", "docs/python-api.md", "docs/sandbox-pool.md", "docs/pool-reference.md",
         "client/python/README.md", "client/python/examples/README.md")
EXAMPLE = re.compile(r"```python\n(.*?)```\n(?:\n```text\n(.*?)```)?", re.DOTALL)
DRIVEN = ("# worker.py", "# service.py", "# conftest.py", "# test_report.py")
OFFLINE = ("--quiet", "--no-index", "--no-build-isolation", "--no-deps", "--no-cache-dir")


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, **options)
    assert done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"
    return done


def sources(root, folder):
    """What pip is given: a wheel, and the URL of a repository with the package as it is now."""
    repository = os.path.join(folder, "repository")
    package = os.path.join(repository, "client", "python")
    shutil.copytree(os.path.join(root, "client", "python"), package,
                    ignore=shutil.ignore_patterns("build", "*.egg-info", "__pycache__", ".*"))
    git = ("git", "-C", repository, "-c", "user.name=test", "-c", "user.email=test@localhost")
    for arguments in (("init",), ("add", "."), ("commit", "--no-gpg-sign", "-m", "package")):
        run(*git, *arguments)
    run(sys.executable, "-m", "pip", "wheel", *OFFLINE, "--wheel-dir", folder, package)
    [wheel] = glob.glob(os.path.join(folder, "*.whl"))
    return {"wheel": wheel, "git": f"git+file://{repository}#subdirectory=client/python"}


def check_installation(target, environment):
    shown = run(sys.executable, "-c", "import tenure; print(tenure.__file__)", env=environment,
                cwd=target).stdout
    assert shown.startswith(target), shown
    assert os.path.exists(os.path.join(target, "tenure", "py.typed"))
    [info] = glob.glob(os.path.join(target, "tenure-*.dist-info"))
    with open(os.path.join(info, "METADATA"), encoding="utf-8") as metadata:
        assert "License-Expression: Apache-2.0" in metadata.read()
    assert glob.glob(os.path.join(info, "**", "LICENSE"), recursive=True)


def run_example(code, output, folder, environment):
    path = os.path.join(folder, "example.py")
    with open(path, "w", encoding="utf-8") as file:
        file.write(code)
    runner = ("-m", "pytest", "-q") if "def test_" in code else ("-X", "dev")
    done = run(sys.executable, "-B", *runner, path, cwd=folder, env=environment)
    assert not re.search("Warning|Traceback|skipped", done.stdout + done.stderr), (code, done)
    assert not output or done.stdout == output, f"{code}\nprinted:\n{done.stdout}"


@pytest.mark.timeout(300)
def case_installed(pytestconfig):
    root = pytestconfig.rootpath
    examples = []
    for page in PAGES:
        with open(os.path.join(root, page), encoding="utf-8") as text:
            examples += [(code, output) for code, output in EXAMPLE.findall(text.read())
                         if not code.startswith(DRIVEN)]
    assert len(examples) >= 10
    build = os.environ["TENURE_BUILD"]
    with tempfile.TemporaryDirectory(prefix="tenure-") as folder:
        for name, source in sources(root, folder).items():
            target = os.path.join(folder, name)
            run(sys.executable, "-m", "pip", "install", *OFFLINE, "--target", target, source)
            with RealNode(os.path.join(build, "tenured")) as node:
                environment = {**os.environ, "PYTHONPATH": target, "PATH": build,
                               "TENURE_SOCKET": node.socket_path}
                check_installation(target, environment)
                for code, output in examples:
                    run_example(code, output, folder, environment)
    return f"{len(examples)} examples ran from a wheel and from a git URL"
