"""A library refuses a TENURE_NAMESPACE that it would ignore, unless `hold --namespace` set it."""

import os
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
import tenure
from tenure import Client, InvalidError, aio
from tenure._deerflow_store import RaftOwnershipStore
from tenure.sandbox import AsyncPool, DockerBackend, Pool
from tenure.testing import RealNode, purge_namespace

OPENERS = [
    (Client, "default"),
    (aio.Client, "default"),
    (partial(RaftOwnershipStore, owner_id="a", socket_path="unused", ttl_seconds=9), "default"),
    (partial(Pool, DockerBackend("unused")), "sandboxes"),
    (partial(AsyncPool, DockerBackend("unused")), "sandboxes"),
]


@pytest.fixture(autouse=True)
def billing(monkeypatch):
    monkeypatch.setenv("TENURE_NAMESPACE", "billing")


@pytest.mark.parametrize(("opener", "default"), OPENERS)
def test_another_namespace_is_refused_with_the_cure(opener, default):
    with pytest.raises(InvalidError, match=f"pass namespace='billing'.* namespace='{default}'"):
        opener()


@pytest.mark.parametrize(("opener", "default"), OPENERS)
def test_a_given_or_equal_namespace_is_no_conflict(opener, default, monkeypatch, caplog):
    opener(namespace=default)
    opener(namespace="billing")
    for value in (default, ""):
        monkeypatch.setenv("TENURE_NAMESPACE", value)
        opener()
    assert not caplog.records


@pytest.mark.slow
def test_a_job_under_hold_is_warned_once(monkeypatch):
    program = "from tenure import Client, aio; aio.Client(); print(Client().namespace)"
    build = os.environ["TENURE_BUILD"]
    with RealNode(f"{build}/tenured") as node:  # The test node itself is not refused.
        purge_namespace(node.socket_path, "billing")
        monkeypatch.delenv("TENURE_NAMESPACE")
        done = subprocess.run(
            [f"{build}/tenure", "hold", "job", "--socket", node.socket_path, "--namespace",
             "billing", "--", sys.executable, "-c", program],
            cwd=Path(tenure.__file__).parents[1],
            capture_output=True,
            text=True,
            check=True,
        )
    assert done.stdout == "default\n"
    assert done.stderr.count("TENURE_NAMESPACE") == 1


def test_a_job_under_hold_is_refused_the_namespace_of_its_environment():
    build = os.environ["TENURE_BUILD"]
    with RealNode(f"{build}/tenured") as node:
        done = subprocess.run(
            [f"{build}/tenure", "hold", "job", "--socket", node.socket_path, "--",
             sys.executable, "-c", "import tenure; tenure.Client()"],
            cwd=Path(tenure.__file__).parents[1],
            capture_output=True,
            text=True,
            check=False,
        )
    assert done.returncode == 1 and "pass namespace='billing'" in done.stderr
