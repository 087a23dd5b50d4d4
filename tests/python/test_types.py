"""The package's types, with the settings of its own pyproject.toml."""
import os
import subprocess
import sys

import pytest


@pytest.mark.pure
def test_types(pytestconfig):
    subprocess.run([sys.executable, "-m", "mypy", "--strict", "--cache-dir", os.devnull,
                    "-p", "tenure"], cwd=pytestconfig.rootpath / "client" / "python", check=True)
