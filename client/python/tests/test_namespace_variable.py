"""A library that is given no namespace obeys TENURE_NAMESPACE, also under `tenure hold`."""

import os
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
import tenure
from tenure import Client, aio
from tenure.deerflow._store import RaftOwnershipStore
from tenure.sandbox import AsyncPool, DockerBackend, Pool
from tenure.testing import RealNode

PROGRAM = "import tenure; print(tenure.Client().namespace)"
OPENERS = [
    (Client, "default"),
    (aio.Client, "default"),
    (partial(RaftOwnershipStore, owner_id="a", socket_path="unused", ttl_seconds=9), "default"),
    (partial(Pool, DockerBackend("unused", network="none")), "sandboxes"),
    (partial(AsyncPool, DockerBackend("unused", network="none")), "sandboxes"),
]


def namespace_of(opened):
    if isinstance(opened, Pool):
        opened = opened._pool
    return getattr(opened, "_client", opened).namespace


@pytest.fixture(autouse=True)
def billing(monkeypatch):
    monkeypatch.setenv("TENURE_NAMESPACE", "billing")


@pytest.mark.parametrize(("opener", "default"), OPENERS)
def test_the_variable_is_obeyed_unless_a_namespace_is_given(opener, default, monkeypatch):
    assert namespace_of(opener()) == "billing"
    assert namespace_of(opener(namespace=default)) == default
    monkeypatch.setenv("TENURE_NAMESPACE", "")
    assert namespace_of(opener()) == default


@pytest.mark.parametrize(("option", "used"), [([], "billing"), (["--namespace", "shop"], "shop")])
def test_a_job_under_hold_gets_the_namespace_of_hold(option, used):
    build = os.environ["TENURE_BUILD"]
    with RealNode(f"{build}/tenured") as node:
        done = subprocess.run(
            [f"{build}/tenure", "hold", "job", "--socket", node.socket_path, *option, "--",
             sys.executable, "-c", PROGRAM],
            cwd=Path(tenure.__file__).parents[1],
            capture_output=True,
            text=True,
            check=False,
        )
    assert done.stdout == f"{used}\n", done.stderr
