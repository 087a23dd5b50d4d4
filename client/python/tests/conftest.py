"""What the tests of the Python client share: where things are, and a node to ask."""

from __future__ import annotations

import os
import uuid
from collections.abc import Iterator

import pytest

import faces
import virtual_time
from fake_node import FakeNode
from harness import Cluster, Node
from keeper_bed import Gateway
from nodes import KINDS, ROOT, Wire, running
from tenure import Client

pytest_generate_tests = faces.parametrize
pytest_collection_modifyitems = faces.drop_repeats
face, each_loop = faces.face, faces.each_loop
pytest_pyfunc_call = virtual_time.run_test
world = virtual_time.world


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    pluginmanager.import_plugin("suite")  # tests/suite.py


@pytest.fixture(scope="session")
def cluster() -> Iterator[Cluster]:
    """One real node for the whole run; tests keep apart by their namespaces."""
    with Cluster(1) as born:
        yield born


@pytest.fixture
def node(cluster: Cluster) -> Node:
    return cluster.nodes[0]


@pytest.fixture
def space(request: pytest.FixtureRequest) -> str:
    """A namespace of this test alone."""
    letters = (char if char.isalnum() else "-" for char in request.node.name.lower())
    return "".join(letters)[-64:].strip("-")


@pytest.fixture
def client(node: Node, space: str) -> Iterator[Client]:
    with Client(node.socket_path, namespace=space, owner="me") as made:
        yield made


@pytest.fixture
def fake(tmp_path: os.PathLike[str]) -> Iterator[FakeNode]:
    with FakeNode(os.path.join(tmp_path, "api.sock")) as made:
        yield made


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """A call waits long for the answer to its last attempt, which a busy machine sends late."""
    monkeypatch.setattr("tenure._internal.rpc.call.ANSWER_GRACE_NS", 20 * 10**9)


@pytest.fixture(scope="session", params=KINDS)
def socket_path(request: pytest.FixtureRequest) -> Iterator[str]:
    """A real node's, and that of one in memory: the contract holds for both."""
    with running(request.param) as path:
        yield path


@pytest.fixture
def wire(socket_path: str) -> Iterator[Wire]:
    connection = Wire(socket_path)
    yield connection
    connection.close()


@pytest.fixture
def ns() -> str:
    """A namespace that nobody used before, and short enough to be the beginning of another."""
    return f"t-{uuid.uuid4().hex}"


@pytest.fixture
def gateway(socket_path: str, ns: str) -> Iterator[Gateway]:
    """It keeps leases in a namespace of its own, and another one is after them."""
    with Gateway(socket_path, ns) as made:
        yield made


@pytest.fixture(scope="session")
def environment(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """For programs that import the package. They share a cache, since compiling it is slow."""
    paths = [os.path.join(ROOT, "client", "python"), os.environ.get("PYTHONPATH", "")]
    return {
        **os.environ,
        "PYTHONPATH": os.pathsep.join(filter(None, paths)),
        "PYTHONDONTWRITEBYTECODE": "",
        "PYTHONPYCACHEPREFIX": str(tmp_path_factory.mktemp("pyc")),
    }
