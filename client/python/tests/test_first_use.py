"""What a new user meets: the default socket, errors that say what to do, a real node for tests."""

import asyncio
import os
import pickle
import signal
import subprocess
import sys

import pytest

import tenure
from keeper_bed import wait_for
from tenure import Client, InvalidError, UnavailableError, WrongTypeError, aio
from tenure.testing import RealNode


def test_both_clients_take_tenure_socket_unless_a_path_is_given(node, fake, monkeypatch):
    async def ask():
        async with aio.Client() as client:
            return await client.hello()

    monkeypatch.setenv("TENURE_SOCKET", node.socket_path)
    with Client() as client, Client(fake.path) as other:
        assert client.hello().values == asyncio.run(ask()).values
        assert other.take("a", ttl_ms=1000).ok and fake.methods() == ["take"]
    monkeypatch.setenv("TENURE_SOCKET", "")
    assert Client()._core._pool._path == b"/run/tenure/api.sock"


def test_a_python_without_msgpack_is_named_with_the_remedy():
    code = "import sys; sys.modules['msgpack'] = None; import tenure"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True,
                          cwd=os.path.dirname(tenure.__path__[0]))
    assert done.stderr.splitlines()[-1].startswith(
        f"ModuleNotFoundError: tenure needs msgpack, which {sys.executable} lacks; install it")


def test_a_missing_socket_is_named_with_the_reason_and_the_variable(tmp_path):
    with pytest.raises(UnavailableError, match="none: No such file.*TENURE_SOCKET"):
        Client(tmp_path / "none").hello(deadline_ms=10)


@pytest.mark.parametrize("call, text", [
    (lambda client: client.claim(42, ttl_ms=1000), "key .* expected str, got int .42."),
    (lambda client: client.claim(b"a", ttl_ms=1000), "key .* expected str, got bytes .b'a'."),
    (lambda client: client.claim("a", ttl_ms=99.5), "ttl_ms .* expected int, got float .99.5."),
    (lambda client: client.claim("a", ttl_ms=None), "ttl_ms .* expected int, got None"),
    (lambda client: client.claim("a", ttl_ms=10, meta="m"), "meta .* expected bytes, got str"),
    (lambda client: client.claim("a", ttl_ms=10, destroy=1), "destroy .* expected bool, got int"),
    (lambda client: client.claim_many("ab", ttl_ms=10), "keys .* got str"),
    (lambda client: client.list(prefix=1), "prefix .* expected str"),
    (lambda client: client.list(state=1), "state .* expected State or str"),
    (lambda client: client.list(namespace=object()), "namespace .* got object"),
    (lambda client: client.shutdown(client.owner_id), "keeper .* expected tenure.Keeper"),
    (lambda client: Client(5), "socket .* got int"),
    (lambda client: tenure.derive_id("a", 1), "parts .* got int"),
    (lambda client: tenure.Keeper(aio.Client()), "expected tenure.Client, got tenure.aio.Client"),
    (lambda client: aio.Keeper(client), "expected tenure.aio.Client"),
])
def test_a_wrong_type_is_called_one_and_is_still_invalid(fake, call, text):
    with pytest.raises(TypeError, match=text) as caught:
        call(Client(fake.path))
    error = pickle.loads(pickle.dumps(caught.value))
    assert isinstance(error, InvalidError) and error.code == error.status == "INVALID"
    assert "wrong type" in str(error) and fake.requests == []


def test_a_wrong_value_is_no_wrong_type(fake):
    with pytest.raises(InvalidError) as caught:
        Client(fake.path).claim("a", ttl_ms=9)
    assert not isinstance(caught.value, WrongTypeError)


@pytest.fixture
def installed(monkeypatch):
    monkeypatch.setenv("PATH", os.environ["TENURE_BUILD"])


@pytest.mark.slow
def test_a_real_node_keeps_its_leases_over_a_restart_and_leaves_nothing(installed):
    assert RealNode.is_installed()
    with RealNode() as node, Client(node.socket_path) as client:
        token = client.claim("box", ttl_ms=60_000).token
        node.stop()
        with pytest.raises(UnavailableError):
            client.hello(deadline_ms=10)
        node.start()
        assert client.owner("box").token == token
    assert not os.path.exists(os.path.dirname(node.socket_path))


def has_ended(pid):
    """Not by a pidfd, which conda-forge's Pythons lack."""
    try:
        with open(f"/proc/{pid}/stat") as stat:
            return stat.read().rpartition(")")[2].split()[0] == "Z"
    except (FileNotFoundError, ProcessLookupError):
        return True


@pytest.mark.slow
def test_a_real_node_outlasts_its_thread_but_not_its_process(installed):
    code = ("import threading, tenure.testing; node = tenure.testing.RealNode(); "
            "thread = threading.Thread(target=node.start); thread.start(); thread.join(); "
            "print(node.socket_path, node._process.pid, flush=True); input()")
    with subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, text=True,
                          stdout=subprocess.PIPE, cwd=os.path.dirname(tenure.__path__[0])) as test:
        path, pid = test.stdout.readline().split()
        with Client(path) as client:
            assert client.claim("box", ttl_ms=60_000).ok
        test.kill()
    try:
        wait_for(lambda: has_ended(pid), "the node ends")
    finally:
        if not has_ended(pid):
            os.kill(int(pid), signal.SIGKILL)


def test_a_real_node_that_does_not_start_says_why(installed, tmp_path):
    with pytest.raises(RuntimeError, match="(?s)exited with code.*no-such-option"):
        with RealNode(options=["--no-such-option"]):
            pass
    with pytest.raises(FileNotFoundError, match="MemoryNode"):
        RealNode(tmp_path / "tenured")
