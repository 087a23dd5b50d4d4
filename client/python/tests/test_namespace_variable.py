"""A client ignores TENURE_NAMESPACE, and warns if that may surprise."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import tenure


@pytest.mark.parametrize(
    ("variable", "client", "warnings"),
    [
        ("billing", "Client()", 1),
        ("billing", "aio.Client()", 1),
        ("billing", "Client(namespace='default')", 0),
        ("default", "Client()", 0),
        ("", "Client()", 0),
    ],
)
def test_a_client_without_a_namespace_warns_once(variable, client, warnings):
    program = f"from tenure import Client, aio; {client}; print({client}.namespace)"
    done = subprocess.run(
        [sys.executable, "-c", program],
        cwd=Path(tenure.__file__).parents[1],
        env={**os.environ, "TENURE_NAMESPACE": variable},
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout == "default\n"
    assert done.stderr.count("TENURE_NAMESPACE") == warnings
