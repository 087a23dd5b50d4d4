"""A library obeys TENURE_NAMESPACE, but refuses one that `hold --namespace` has set."""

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


@pytest.mark.parametrize(("opener", "default"), OPENERS)
def test_the_option_of_hold_is_refused_with_the_cure(opener, default, monkeypatch):
    monkeypatch.setenv("TENURE_NAMESPACE_OPTION", "billing")
    with pytest.raises(InvalidError, match=f"pass namespace='billing'.* namespace='{default}'"):
        opener()


@pytest.mark.parametrize(("opener", "default"), OPENERS)
def test_a_given_or_equal_namespace_is_no_conflict(opener, default, monkeypatch, caplog):
    monkeypatch.setenv("TENURE_NAMESPACE_OPTION", "billing")
    opener(namespace=default)
    opener(namespace="billing")
    for value in (default, ""):
        monkeypatch.setenv("TENURE_NAMESPACE", value)
        opener()
    assert not caplog.records


@pytest.mark.slow
def test_a_job_under_hold_is_refused_the_namespace_of_its_option(monkeypatch):
    build = os.environ["TENURE_BUILD"]
    with RealNode(f"{build}/tenured") as node:  # The test node itself is not refused.
        purge_namespace(node.socket_path, "billing")
        monkeypatch.delenv("TENURE_NAMESPACE")
        done = subprocess.run(
            [f"{build}/tenure", "hold", "job", "--socket", node.socket_path, "--namespace",
             "billing", "--", sys.executable, "-c", PROGRAM],
            cwd=Path(tenure.__file__).parents[1],
            capture_output=True,
            text=True,
            check=False,
        )
    assert done.returncode == 1 and "pass namespace='billing'" in done.stderr


def test_a_job_under_hold_gets_the_namespace_of_its_environment():
    build = os.environ["TENURE_BUILD"]
    with RealNode(f"{build}/tenured") as node:
        done = subprocess.run(
            [f"{build}/tenure", "hold", "job", "--socket", node.socket_path, "--",
             sys.executable, "-c", PROGRAM],
            cwd=Path(tenure.__file__).parents[1],
            capture_output=True,
            text=True,
            check=False,
        )
    assert done.stdout == "billing\n"
